//! SpiceDB's rules for line breaks, which this language does not have.
//!
//! There, a line break after a word, `)`, `}` or `*` ends a statement, and every member of a definition must be ended
//! by such a line break or by `;`.

use crate::caveat::scan;
use crate::excerpt::Diagnostics;
use crate::token::{TokenKind, Tokens};

/// The words that start a statement outside a definition.
const ITEMS: [&str; 4] = ["use", "definition", "caveat", "partial"];

/// Returns whether SpiceDB accepts the line breaks and semicolons of a valid schema.
pub fn has_spicedb_layout(text: &str) -> bool {
    let mut tokens = Tokens::of(text);
    let mut ignored = Diagnostics::new();
    let mut previous = TokenKind::End;
    let mut previous_end = 0;
    let mut is_in_block = false;
    let mut is_in_caveat = false;
    loop {
        let token = tokens.next(&mut ignored);
        if token.kind == TokenKind::End {
            return true;
        }
        let span = token.location.span();
        let word = &text[span.clone()];
        let breaks = |text: &str| text.matches(['\n', '\r']).count();
        let commented: usize = tokens.comments.drain(..).map(|comment| breaks(&text[comment.location.span()])).sum();
        let is_on_new_line = breaks(&text[previous_end..span.start]) > commented;
        let is_ended_by_line = is_on_new_line
            && matches!(previous, TokenKind::Word | TokenKind::ParenClose | TokenKind::BraceClose | TokenKind::Star);
        let is_ended = is_ended_by_line || matches!(previous, TokenKind::BraceOpen | TokenKind::Semicolon);
        let is_valid = match token.kind {
            TokenKind::Semicolon => is_in_block || !is_ended,
            TokenKind::BraceClose => is_ended,
            TokenKind::Ellipsis if previous != TokenKind::Hash => is_ended,
            TokenKind::Word if matches!(word, "relation" | "permission") => is_ended,
            TokenKind::Word if !is_in_block && ITEMS.contains(&word) => true,
            _ => !is_ended_by_line,
        };
        if !is_valid {
            return false;
        }
        previous = token.kind;
        previous_end = span.end;
        match token.kind {
            TokenKind::Word if word == "caveat" => is_in_caveat = true,
            // The body is CEL, in which line breaks mean nothing.
            TokenKind::BraceOpen if is_in_caveat => {
                let Some(length) = scan::body_end(&text[span.end..]) else { return false };
                previous = TokenKind::BraceClose;
                previous_end = span.end + length + 1;
                is_in_caveat = false;
                tokens.jump(previous_end);
            }
            TokenKind::BraceOpen => is_in_block = true,
            TokenKind::BraceClose => is_in_block = false,
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{compile, print};

    #[test]
    fn layouts_that_spicedb_refuses_are_recognized() {
        for (text, expected) in [
            ("definition user {} definition doc {}", true),
            ("definition user { relation boss: user; }", true),
            ("definition user { relation boss: user // who\n}", true),
            ("definition user {\r\n relation boss: user |\n user:*\n permission see = (boss)\n};", true),
            ("caveat open(day int) { day > 0\n && day < 6 }\ndefinition user {}", true),
            ("definition user { relation boss: user }", false),
            ("definition user { relation boss: user /*\n*/ }", false),
            ("definition user { relation boss: user permission see = boss\n}", false),
            ("definition user {\n relation boss: user\n | user:*\n}", false),
            ("definition user\n{}", false),
            ("definition user {};;", false),
            ("caveat open(\nday int\n) { day > 0 }", false),
        ] {
            assert_eq!(has_spicedb_layout(text), expected, "{text}");
            assert!(has_spicedb_layout(&print(&compile(text).unwrap())), "{text}");
        }
    }
}
