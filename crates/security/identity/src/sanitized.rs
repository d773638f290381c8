//! Sanitizes caller-supplied text for messages.

use std::fmt;

/// The maximum number of a caller's characters quoted in a message.
const CHARACTERS_MAX: usize = 80;

/// Caller-supplied text, truncated and escaped to printable ASCII, because messages reach logs and terminals and the
/// caller is not authenticated yet.
#[derive(Clone, PartialEq, Eq)]
pub struct Sanitized(Box<str>);

impl Sanitized {
    /// Truncates and escapes a text.
    pub fn new(text: &str) -> Self {
        let mut printed = String::new();
        for (index, letter) in text.chars().enumerate() {
            if index == CHARACTERS_MAX {
                printed.push('…');
                break;
            }
            match letter {
                ' '..='~' => printed.push(letter),
                _ => printed.extend(letter.escape_default()),
            }
        }
        Self(printed.into())
    }
}

impl fmt::Display for Sanitized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl fmt::Debug for Sanitized {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_is_truncated_and_escaped() {
        assert_eq!(Sanitized::new("a b").to_string(), "a b");
        assert_eq!(Sanitized::new("a\u{1b}[2J\n\u{202e}").to_string(), r"a\u{1b}[2J\n\u{202e}");
        assert_eq!(Sanitized::new(&"x".repeat(81)).to_string(), format!("{}…", "x".repeat(80)));
    }
}
