//! Finds the `use` and `import` statements of a file, for callers that combine several files into one schema.

use std::ops::Range;

use crate::caveat::scan;
use crate::excerpt::Diagnostics;
use crate::token::{TokenKind, Tokens};

/// A statement that a file cannot keep once it is part of a larger text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Header<'t> {
    /// `use FEATURE`, before the first definition or caveat.
    Use(&'t str),
    /// `import "PATH"`.
    Import(&'t str),
}

/// Returns the statements with their byte ranges, in source order. Invalid text is skipped, and left for `compile` to report.
pub fn headers(text: &str) -> Vec<(Header<'_>, Range<usize>)> {
    let mut tokens = Tokens::of(text);
    let mut ignored = Diagnostics::new();
    let mut found = Vec::new();
    let mut previous = 0..0;
    let mut item = "";
    let mut depth = 0_usize;
    let mut has_items = false;
    loop {
        let token = tokens.next(&mut ignored);
        let span = token.location.span();
        let before = &text[previous.clone()];
        let current = &text[span.clone()];
        match token.kind {
            TokenKind::End => return found,
            TokenKind::BraceOpen if depth == 0 && item == "caveat" => {
                let Some(length) = scan::body_end(&text[span.end..]) else { return found };
                tokens.jump(span.end + length + 1);
            }
            TokenKind::BraceOpen => depth += 1,
            TokenKind::BraceClose => depth = depth.saturating_sub(1),
            _ if depth > 0 => {}
            TokenKind::Word if before == "use" && !has_items => {
                found.push((Header::Use(current), previous.start..span.end));
            }
            TokenKind::Text if before == "import" => {
                found.push((Header::Import(&current[1..current.len() - 1]), previous.start..span.end));
            }
            TokenKind::Word if matches!(current, "definition" | "caveat" | "partial") => {
                item = current;
                has_items |= current != "partial";
            }
            _ => {}
        }
        previous = span;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_top_level_statements_are_found() {
        let text = r#"use import use partial
            // import "comment.zed"
            import "a.zed"
            caveat c(import string) { import == """ } import "b.zed" """ }
            definition d { /* don't */ relation use: d }
            use late
            import 'sub/c.zed'"#;
        let found = headers(text);
        let statements: Vec<Header<'_>> = found.iter().map(|(header, _)| *header).collect();
        let expected =
            [Header::Use("import"), Header::Use("partial"), Header::Import("a.zed"), Header::Import("sub/c.zed")];
        assert_eq!(statements, expected);
        assert_eq!(&text[found[2].1.clone()], "import \"a.zed\"");
    }
}
