//! Scans CEL, without parsing it, to find where a caveat body ends.

use crate::token::is_letter;

/// A lexical fragment of CEL.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fragment {
    /// A name, a number, a string literal, a comment, or whitespace.
    Opaque,
    Sign(char),
}

/// Returns the offset of the `}` that closes the body, or `None` if there is none.
pub(crate) fn body_end(text: &str) -> Option<usize> {
    let mut open = 0_usize;
    for (at, fragment) in (Fragments { text, at: 0 }) {
        match fragment {
            Fragment::Sign('{') => open += 1,
            Fragment::Sign('}') if open == 0 => return Some(at),
            Fragment::Sign('}') => open -= 1,
            Fragment::Opaque | Fragment::Sign(_) => {}
        }
    }
    None
}

/// Returns the offset of the next line after `from` that appears to start a definition or caveat.
pub(crate) fn next_item(text: &str, from: usize) -> usize {
    let rest = &text[from..];
    let begins = ["\ndefinition ", "\ncaveat "].into_iter().filter_map(|word| rest.find(word));
    begins.min().map_or(text.len(), |at| from + at)
}

struct Fragments<'t> {
    text: &'t str,
    at: usize,
}

impl Iterator for Fragments<'_> {
    /// The start offset and the fragment.
    type Item = (usize, Fragment);

    fn next(&mut self) -> Option<Self::Item> {
        let start = self.at;
        let rest = &self.text[start..];
        let first = rest.chars().next()?;
        let (length, fragment) = if is_letter(first) {
            let word = rest.find(|letter| !is_letter(letter)).unwrap_or(rest.len());
            let raw = matches!(&rest[..word], "r" | "R" | "rb" | "rB" | "Rb" | "RB" | "br" | "bR" | "Br" | "BR");
            match rest[word..].chars().next() {
                Some('"' | '\'') if raw => (word + quoted(&rest[word..], true), Fragment::Opaque),
                _ => (word, Fragment::Opaque),
            }
        } else if matches!(first, '"' | '\'') {
            (quoted(rest, false), Fragment::Opaque)
        } else if rest.starts_with("//") {
            (rest.find('\n').unwrap_or(rest.len()), Fragment::Opaque)
        } else if first.is_whitespace() {
            (first.len_utf8(), Fragment::Opaque)
        } else {
            (first.len_utf8(), Fragment::Sign(first))
        };
        self.at += length;
        Some((start, fragment))
    }
}

/// Returns the length of a string literal. An unterminated one runs to the end of the line or, if triple-quoted, of the
/// text.
fn quoted(text: &str, raw: bool) -> usize {
    let quote = &text[..1];
    let (close, lines) = match text.get(..3) {
        Some(triple) if triple.bytes().all(|byte| byte == quote.as_bytes()[0]) => (triple, true),
        _ => (quote, false),
    };
    let mut at = close.len();
    while let Some(letter) = text[at..].chars().next() {
        if text[at..].starts_with(close) {
            return at + close.len();
        }
        if letter == '\n' && !lines {
            return at;
        }
        at += letter.len_utf8();
        if letter == '\\' && !raw {
            at += text[at..].chars().next().filter(|next| lines || *next != '\n').map_or(0, char::len_utf8);
        }
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn braces_in_strings_and_comments_are_ignored() {
        for (body, rest) in [
            ("a == 1 ", "} definition user {}"),
            ("a == {'b': {'c': 1}}", "}"),
            ("a == '}' && b == \"}\"", "}"),
            ("a == '\\'}' ", "}"),
            ("a == r'\\' ", "} b == '}'"),
            ("a == '''}\n}''' || a == \"\"\"}\"\"\"", "}"),
            ("a // }\n", "}"),
            ("", "}"),
        ] {
            assert_eq!(body_end(&format!("{body}{rest}")), Some(body.len()), "{body}");
        }
        for endless in ["a == 1", "{ }", "'''}", "a // }", "'\\"] {
            assert_eq!(body_end(endless), None, "{endless}");
        }
    }
}
