//! The lexer.

use portcullis_model::unicode;

use crate::excerpt::Diagnostics;
use crate::location::Location;
use crate::problem::ProblemKind;

/// A word, string or punctuation token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Token {
    pub(crate) kind: TokenKind,
    pub(crate) location: Location,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TokenKind {
    Word,
    Text,
    BraceOpen,
    BraceClose,
    ParenOpen,
    ParenClose,
    Pipe,
    Plus,
    Minus,
    And,
    Slash,
    Equals,
    Colon,
    Semicolon,
    Comma,
    Hash,
    Star,
    Dot,
    Ellipsis,
    Arrow,
    Less,
    Greater,
    At,
    End,
}

/// The source location of a comment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Comment {
    pub(crate) location: Location,
    /// Whether the token before it is on the same line.
    pub(crate) trails: bool,
}

/// Punctuation. Where two share a prefix, the longer comes first.
const SIGNS: [(&str, TokenKind); 21] = [
    ("...", TokenKind::Ellipsis),
    ("->", TokenKind::Arrow),
    ("{", TokenKind::BraceOpen),
    ("}", TokenKind::BraceClose),
    ("(", TokenKind::ParenOpen),
    (")", TokenKind::ParenClose),
    ("|", TokenKind::Pipe),
    ("+", TokenKind::Plus),
    ("-", TokenKind::Minus),
    ("&", TokenKind::And),
    ("/", TokenKind::Slash),
    ("=", TokenKind::Equals),
    (":", TokenKind::Colon),
    (";", TokenKind::Semicolon),
    (",", TokenKind::Comma),
    ("#", TokenKind::Hash),
    ("*", TokenKind::Star),
    (".", TokenKind::Dot),
    ("<", TokenKind::Less),
    (">", TokenKind::Greater),
    ("@", TokenKind::At),
];

pub(crate) struct Tokens<'t> {
    text: &'t str,
    at: usize,
    /// Comments before the last token read that have not been attached to a declaration yet.
    pub(crate) comments: Vec<Comment>,
}

impl<'t> Tokens<'t> {
    pub(crate) fn of(text: &'t str) -> Self {
        Self { text, at: 0, comments: Vec::new() }
    }

    /// Continues lexing at the offset `to`.
    pub(crate) fn jump(&mut self, to: usize) {
        self.at = to;
    }

    /// Returns the next token. Invalid input is reported and skipped.
    pub(crate) fn next(&mut self, found: &mut Diagnostics) -> Token {
        let mut same_line = true;
        loop {
            let rest = &self.text[self.at..];
            let Some(first) = rest.chars().next() else { return self.token(TokenKind::End, 0) };
            if first.is_whitespace() {
                same_line &= first != '\n';
                self.at += first.len_utf8();
            } else if rest.starts_with("//") || rest.starts_with("/*") {
                self.comment(rest, same_line && self.at > 0, found);
            } else if is_letter(first) {
                let length = rest.find(|letter| !is_letter(letter)).unwrap_or(rest.len());
                return self.token(TokenKind::Word, length);
            } else if let Some((sign, kind)) = SIGNS.iter().find(|(sign, _)| rest.starts_with(sign)) {
                return self.token(*kind, sign.len());
            } else if let Some(length) = quoted(rest) {
                return self.token(TokenKind::Text, length);
            } else {
                self.skip_strange(rest, first, found);
            }
        }
    }

    /// Skips to the next possible token and reports the skipped text as one problem.
    fn skip_strange(&mut self, rest: &str, first: char, found: &mut Diagnostics) {
        let ends =
            |letter: char| letter.is_whitespace() || is_letter(letter) || "{}()|+-&/=:;,#*.<>@\"'".contains(letter);
        let after = first.len_utf8();
        let length = rest[after..].find(ends).map_or(rest.len(), |length| after + length);
        found.add(Location::new(self.at, self.at + length), ProblemKind::UnexpectedCharacter { found: first });
        self.at += length;
    }

    fn comment(&mut self, rest: &str, trails: bool, found: &mut Diagnostics) {
        let length = if rest.starts_with("//") {
            rest.find(['\n', '\r']).unwrap_or(rest.len())
        } else if let Some(end) = rest[2..].find("*/") {
            2 + end + 2
        } else {
            found.add(Location::new(self.at, self.at + 2), ProblemKind::UnterminatedComment);
            self.at = self.text.len();
            return;
        };
        self.comments.push(Comment { location: Location::new(self.at, self.at + length), trails });
        self.at += length;
    }

    fn token(&mut self, kind: TokenKind, length: usize) -> Token {
        let location = Location::new(self.at, self.at + length);
        self.at += length;
        Token { kind, location }
    }
}

/// Accepts any Unicode letter, so that a non-ASCII one is reported as an invalid name and not as an unexpected
/// character.
pub(crate) fn is_letter(letter: char) -> bool {
    letter == '_' || unicode::is_alphanumeric(letter)
}

/// Returns the length of a single-line string literal.
fn quoted(rest: &str) -> Option<usize> {
    let quote = rest.chars().next().filter(|quote| matches!(quote, '"' | '\''))?;
    let end = rest[1..].find([quote, '\n'])?;
    rest[1 + end..].starts_with(quote).then_some(end + 2)
}
