//! Patterns as cluster version 8 reads them: RE2's ASCII classes, and otherwise the syntax of the regex engine.
//!
//! INVARIANT: this translation does not change. Later editions use it for stored patterns that are not valid RE2.

/// Translates a pattern to the engine's syntax.
pub(crate) fn translated(source: &str) -> String {
    let mut pattern = String::with_capacity(source.len() + 16);
    let mut letters = source.chars().peekable();
    // Inside a character class, the number of items since its `[`.
    let mut class: Option<usize> = None;
    while let Some(letter) = letters.next() {
        match (letter, class) {
            ('\\', _) => {
                match letters.next() {
                    Some('d') => pattern.push_str("[0-9]"),
                    Some('D') => pattern.push_str("[^0-9]"),
                    Some('w') => pattern.push_str("[0-9A-Za-z_]"),
                    Some('W') => pattern.push_str("[^0-9A-Za-z_]"),
                    Some('s') => pattern.push_str(r"[\t\n\x0c\r ]"),
                    Some('S') => pattern.push_str(r"[^\t\n\x0c\r ]"),
                    Some('b') if class.is_none() => pattern.push_str(r"(?-u:\b)"),
                    Some(other) => pattern.extend(['\\', other]),
                    None => pattern.push('\\'),
                }
                class = class.map(|length| length + 1);
            }
            ('[', None) => {
                pattern.push('[');
                class = Some(0);
                if letters.next_if_eq(&'^').is_some() {
                    pattern.push('^');
                }
            }
            // A `]` at the start of a class is a literal.
            (']', Some(length)) if length > 0 => {
                pattern.push(']');
                class = None;
            }
            ('[', Some(length)) if letters.peek() == Some(&':') => {
                pattern.push('[');
                for inner in letters.by_ref() {
                    pattern.push(inner);
                    if inner == ']' {
                        break;
                    }
                }
                class = Some(length + 1);
            }
            (letter, Some(length)) => {
                // The engine treats `--` as set difference.
                if matches!(letter, '[' | ']' | '&' | '~') || (letter == '-' && pattern.ends_with('-')) {
                    pattern.push('\\');
                }
                pattern.push(letter);
                class = Some(length + 1);
            }
            (letter, None) => pattern.push(letter),
        }
    }
    pattern
}
