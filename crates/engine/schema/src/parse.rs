//! A recursive descent parser with error recovery.
//!
//! After an error it skips to the next keyword that starts a declaration (`relation`, `permission`, `definition` or
//! `caveat`, which are reserved) or to a closing brace, so that each mistake is reported once and the rest of the text
//! is still parsed.
//!
//! Whitespace only separates tokens. Precedence is as in SpiceDB (`ComputeExpressionOperators` in its parser): `+`
//! binds tighter than `&`, and `&` tighter than `-`.

mod caveat;
mod comments;
mod expression;
pub(crate) mod header;
mod member;

use portcullis_caveat::Edition;
use portcullis_model::TypeName;

use crate::caveat::scan;
use crate::excerpt::Diagnostics;
use crate::location::Location;
use crate::problem::ProblemKind;
use crate::syntax::{Block, BlockMember, File, Item};
use crate::token::{Token, TokenKind, Tokens};

/// The features that `use` can enable, each with the first edition that has it.
const FEATURES: [(&str, Edition); 7] = [
    ("expiration", Edition::V8),
    ("grants", Edition::V9),
    ("import", Edition::V8),
    ("openfga", Edition::V10),
    ("partial", Edition::V8),
    ("self", Edition::V8),
    ("typechecking", Edition::V8),
];

/// Reserved words, which cannot be names.
const RESERVED: [&str; 6] = ["definition", "caveat", "relation", "permission", "nil", "with"];

/// The reserved words that start a declaration.
const STARTS: [&str; 4] = ["definition", "caveat", "relation", "permission"];

/// Returns the features that `use` can enable in `edition`.
pub(crate) fn features(edition: Edition) -> impl Iterator<Item = &'static str> {
    FEATURES.into_iter().filter(move |(_, since)| *since <= edition).map(|(name, _)| name)
}

/// Parses a schema. Invalid parts are reported to `found` and omitted from the result.
pub(crate) fn parse(edition: Edition, text: &str, found: &mut Diagnostics) -> File {
    let mut tokens = Tokens::of(text);
    let current = tokens.next(found);
    let mut parser = Parser {
        edition,
        text,
        tokens,
        current,
        end: Location::default(),
        found,
        file: File::default(),
        depth: 0,
        leaves: Vec::new(),
        mixed: Location::default(),
    };
    parser.file();
    parser.file
}

struct Parser<'t, 'f> {
    edition: Edition,
    text: &'t str,
    tokens: Tokens<'t>,
    /// The lookahead token.
    current: Token,
    /// The location of the last consumed token.
    end: Location,
    found: &'f mut Diagnostics,
    file: File,
    /// The number of open parentheses.
    depth: usize,
    /// The locations of the leaves of the current expression.
    leaves: Vec<Location>,
    /// The location where the current expression mixes operators without parentheses.
    mixed: Location,
}

/// Whether a name is being declared or referenced.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Naming {
    Declared,
    Mentioned,
}

/// A parse error that has already been reported. The caller must skip ahead to recover.
struct NeedsRecovery;

type Parsed<T> = Result<T, NeedsRecovery>;

impl<'t> Parser<'t, '_> {
    fn file(&mut self) {
        loop {
            match (self.current.kind, self.word()) {
                (TokenKind::End, _) => break,
                (TokenKind::Semicolon, _) => self.advance(),
                (_, Some("use")) => self.try_or_skip(Self::use_feature),
                (_, Some("definition")) => self.try_or_skip(|parser| {
                    let block = parser.block()?;
                    parser.file.items.extend(block.map(Item::Definition));
                    Ok(())
                }),
                (_, Some("partial")) => self.try_or_skip(Self::partial),
                (_, Some("caveat")) => self.try_or_skip(Self::caveat),
                (_, Some("import")) => self.import(),
                (TokenKind::At, _) => self.try_or_skip(Self::decorator),
                _ => self.stray(),
            }
            self.item_ends();
        }
        self.file_ends();
    }

    /// Reports and skips a token that cannot start a top-level item.
    fn stray(&mut self) {
        self.unexpected_at(self.current.location, "`definition`, `caveat`, `partial` or `use`");
        self.advance();
        self.skip_item();
    }

    fn try_or_skip(&mut self, parse: impl FnOnce(&mut Self) -> Parsed<()>) {
        if parse(self).is_err() {
            self.skip_item();
        }
    }

    /// Skips to the next top-level item, ignoring the contents of braces.
    fn skip_item(&mut self) {
        while self.current.kind != TokenKind::End && !self.item_begins() {
            if self.current.kind == TokenKind::BraceOpen {
                let start = self.current.location.span().end;
                let end = scan::body_end(&self.text[start..]);
                self.tokens.jump(end.map_or_else(|| scan::next_item(self.text, start), |length| start + length + 1));
            }
            self.advance();
        }
    }

    fn item_begins(&self) -> bool {
        matches!(self.word(), Some("definition" | "caveat"))
            || (self.uses("partial") && self.is_word("partial"))
            || self.is_word("use")
    }

    /// Skips to the next opening brace or top-level item.
    fn skip_to_brace(&mut self) {
        while !matches!(self.current.kind, TokenKind::BraceOpen | TokenKind::End) && !self.item_begins() {
            self.advance();
        }
    }

    /// Skips to the next declaration or the end of the block.
    fn skip(&mut self) {
        while self.current.kind != TokenKind::End {
            match self.word() {
                Some(word) if STARTS.contains(&word) => return,
                _ if matches!(self.current.kind, TokenKind::BraceClose | TokenKind::Ellipsis) => return,
                _ => self.advance(),
            }
        }
    }

    fn use_feature(&mut self) -> Parsed<()> {
        self.advance();
        let Some(word) = self.word().filter(|word| !RESERVED.contains(word)) else {
            return Err(self.unexpected("a feature such as `expiration` or `self`"));
        };
        let name = word.to_owned();
        let location = self.current.location;
        self.advance();
        let late = self.file.items.iter().any(|item| !matches!(item, Item::Partial(_)));
        match features(self.edition).find(|feature| *feature == name) {
            None => drop(self.found.add(location, ProblemKind::UnknownFeature { name })),
            Some(feature) => {
                if !self.file.features.insert(feature) {
                    self.found.add(location, ProblemKind::DuplicateUse { name });
                } else if late {
                    self.found.add(location, ProblemKind::LateUse { name });
                }
            }
        }
        Ok(())
    }

    fn partial(&mut self) -> Parsed<()> {
        if !self.uses("partial") {
            self.found.add(self.current.location, ProblemKind::NotInUse { what: "`partial`", feature: "partial" });
        }
        let block = self.block()?;
        self.file.items.extend(block.map(Item::Partial));
        Ok(())
    }

    fn import(&mut self) {
        self.found.add(self.current.location, ProblemKind::Import);
        self.advance();
        if matches!(self.current.kind, TokenKind::Text) {
            self.advance();
        } else {
            self.skip_item();
        }
    }

    fn decorator(&mut self) -> Parsed<()> {
        self.found.add(self.current.location, ProblemKind::Decorator);
        Err(NeedsRecovery)
    }

    /// Parses a definition or partial. Returns `None` if its name is invalid.
    fn block(&mut self) -> Parsed<Option<Block>> {
        let doc = self.doc_before();
        self.advance();
        let (name, location) = if let Ok((name, location)) = self.path(Naming::Declared, "a name") {
            (self.checked(location, TypeName::new(&name)), location)
        } else {
            self.skip_to_brace();
            (None, self.end)
        };
        let open = self.current;
        self.expect(TokenKind::BraceOpen, "`{`")?;
        let mut block = (doc, Vec::new());
        self.block_begins(&mut block.0);
        while !matches!(self.current.kind, TokenKind::BraceClose | TokenKind::End) {
            match self.word() {
                Some("definition" | "caveat") => break,
                _ => self.members(&mut block.1),
            }
        }
        self.block_ends(&mut block.0, &mut block.1);
        match self.current.kind {
            TokenKind::BraceClose => self.advance(),
            TokenKind::End => {
                let found = "the end of the text".to_owned();
                self.found.add(open.location, ProblemKind::Unexpected { found, expected: "a `}` for this `{`" });
            }
            _ => self.unexpected_at(self.current.location, "`relation`, `permission` or `}`"),
        }
        let (doc, members) = block;
        Ok(name.map(|name| Block { name, location, doc, members }))
    }

    /// Parses the next member of a block, if one starts here.
    fn members(&mut self, members: &mut Vec<BlockMember>) {
        let member = match (self.current.kind, self.word()) {
            (TokenKind::Semicolon, _) => return self.advance(),
            (_, Some("relation")) => self.relation(),
            (_, Some("permission")) => self.permission(),
            (TokenKind::Ellipsis, _) => self.spread(),
            (TokenKind::At, _) => self.decorator().map(|()| None),
            _ => {
                self.unexpected_at(self.current.location, "`relation`, `permission` or `}`");
                self.advance();
                Err(NeedsRecovery)
            }
        };
        if let Ok(member) = member {
            members.extend(member);
        } else {
            // Consume a decorator's `@` so that it is not reported again.
            self.accept(TokenKind::At);
            self.skip();
        }
        self.member_ends(members.last_mut());
    }

    /// Returns the current token if it is a word.
    fn word(&self) -> Option<&'t str> {
        (self.current.kind == TokenKind::Word).then(|| &self.text[self.current.location.span()])
    }

    fn is_word(&self, word: &str) -> bool {
        self.word() == Some(word)
    }

    fn uses(&self, feature: &str) -> bool {
        self.file.features.contains(feature)
    }

    fn advance(&mut self) {
        self.end = self.current.location;
        // Stop parsing once the problem limit is reached.
        if self.found.is_full() {
            self.tokens.jump(self.text.len());
        }
        self.current = self.tokens.next(self.found);
    }

    fn accept(&mut self, kind: TokenKind) -> bool {
        let accepted = self.current.kind == kind;
        if accepted {
            self.advance();
        }
        accepted
    }

    fn expect(&mut self, kind: TokenKind, expected: &'static str) -> Parsed<()> {
        if self.accept(kind) { Ok(()) } else { Err(self.unexpected(expected)) }
    }

    /// Reports a missing token. After a line break, the error points to the end of the previous token and not to the
    /// next line.
    fn unexpected(&mut self, expected: &'static str) -> NeedsRecovery {
        let end = self.end.span().end;
        let start = self.current.location.span().start;
        let missing = end > 0 && self.text[end..start].contains('\n');
        self.unexpected_at(if missing { Location::new(end, end) } else { self.current.location }, expected);
        NeedsRecovery
    }

    fn unexpected_at(&mut self, location: Location, expected: &'static str) {
        let found = match self.current.kind {
            TokenKind::End => "the end of the text".to_owned(),
            _ => format!("`{}`", shortened(&self.text[self.current.location.span()])),
        };
        self.found.add(location, ProblemKind::Unexpected { found, expected });
    }

    fn name(&mut self, naming: Naming, expected: &'static str) -> Parsed<(&'t str, Location)> {
        let Some(word) = self.word() else { return Err(self.unexpected(expected)) };
        let location = self.current.location;
        if self.is_reserved(word) {
            // In a reference, a declaration keyword means that the name is missing and the next declaration has begun.
            if naming == Naming::Mentioned && STARTS.contains(&word) {
                return Err(self.unexpected(expected));
            }
            self.found.add(location, ProblemKind::ReservedWord { word: word.to_owned() });
        }
        self.advance();
        Ok((word, location))
    }

    fn is_reserved(&self, word: &str) -> bool {
        RESERVED.contains(&word)
            || (!matches!(word, "grants" | "openfga") && self.uses(word))
            || (word == "granted" && self.uses("grants"))
            || (word == "and" && self.uses("expiration"))
    }

    /// Parses a name with optional prefixes: `acme/document`.
    fn path(&mut self, naming: Naming, expected: &'static str) -> Parsed<(String, Location)> {
        let (first, mut location) = self.name(naming, expected)?;
        let mut path = first.to_owned();
        while self.accept(TokenKind::Slash) {
            let (next, end) = self.name(Naming::Mentioned, "a name after `/`")?;
            path.push('/');
            path.push_str(next);
            location = location.to(end);
        }
        Ok((path, location))
    }

    /// Reports the error if a name is invalid.
    fn checked<T>(&mut self, location: Location, name: Result<T, portcullis_model::NameError>) -> Option<T> {
        name.map_err(|error| self.found.add(location, error)).ok()
    }
}

/// Truncates long text for use in a message.
fn shortened(text: &str) -> &str {
    const SHOWN_MAX: usize = 40;
    text.char_indices().nth(SHOWN_MAX).map_or(text, |(at, _)| &text[..at])
}
