//! Classifies characters alike in every build.
//!
//! The standard library follows each new version of Unicode. U+0558 is a letter to Rust 1.100 and not to Rust 1.95, so nodes from
//! the two compilers would disagree about where an erased name ends, and store different states. These functions keep the answers of
//! Rust 1.95 (Unicode 17), which built the releases up to 0.5.0.
//!
//! INVARIANT: no answer changes without a new cluster version.

mod tables;

/// Returns whether a character is a letter or a number.
pub fn is_alphanumeric(letter: char) -> bool {
    if letter.is_ascii() { letter.is_ascii_alphanumeric() } else { contains(tables::ALPHANUMERIC, letter) }
}

/// Returns the character itself if it is printable, and otherwise an escape such as `\n` or `\u{200b}`.
pub fn escape(letter: char) -> String {
    match letter {
        '\0' => "\\0".to_owned(),
        _ if contains(tables::ESCAPED, letter) => letter.escape_default().to_string(),
        _ => letter.to_string(),
    }
}

fn contains(inversion_list: &[u32], letter: char) -> bool {
    inversion_list.partition_point(|edge| *edge <= u32::from(letter)) % 2 == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the number of matching characters, and the sum of their code points.
    fn summary(matches: impl Fn(char) -> bool) -> (usize, u64) {
        let members: Vec<u64> = ('\0'..=char::MAX).filter(|letter| matches(*letter)).map(u64::from).collect();
        (members.len(), members.iter().sum())
    }

    #[test]
    fn the_sets_are_those_of_rust_1_95() {
        assert_eq!(summary(is_alphanumeric), (149_106, 16_342_306_863));
        assert_eq!(summary(|letter| contains(tables::ESCAPED, letter)), (954_589, 603_549_585_991));
    }

    /// `trim` and `split_whitespace` are used freely. A compiler that fails this test needs a table for them too.
    #[test]
    fn the_compiler_has_the_white_space_of_rust_1_95() {
        assert_eq!(summary(char::is_whitespace), (25, 141_586));
    }

    #[test]
    fn only_unprintable_characters_and_quotes_are_escaped() {
        let escaped = ['\0', '\n', '\'', '$', 'é', '\u{200b}', '\u{20c2}', '\u{3164}'].map(escape);
        assert_eq!(escaped, [r"\0", r"\n", r"\'", "$", "é", r"\u{200b}", r"\u{20c2}", "\u{3164}"]);
    }
}
