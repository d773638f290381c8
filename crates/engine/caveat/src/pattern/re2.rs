//! Translates RE2 syntax to that of the regex engine.
//!
//! In RE2, `\d`, `\w`, `\s`, `\b` and `\B` are ASCII-only, a brace that starts no repetition is a literal, every escaped
//! punctuation character is a literal, `\Q…\E` quotes text, and classes have no set operations.

/// Returns the pattern in the engine's syntax, or `None` if it uses syntax that RE2 lacks. The engine finds other errors.
pub(super) fn translated(source: &str) -> Option<String> {
    let mut translator = Translator { rest: source, pattern: String::with_capacity(source.len() + 16) };
    while !translator.rest.is_empty() {
        translator.item()?;
    }
    Some(translator.pattern)
}

const CLASSES: [(&str, &str); 6] = [
    (r"\d", "[0-9]"),
    (r"\D", "[^0-9]"),
    (r"\w", "[0-9A-Za-z_]"),
    (r"\W", "[^0-9A-Za-z_]"),
    (r"\s", r"[\t\n\x0c\r ]"),
    (r"\S", r"[^\t\n\x0c\r ]"),
];

const ASSERTIONS: [(&str, &str); 4] = [(r"\A", r"\A"), (r"\z", r"\z"), (r"\b", r"(?-u:\b)"), (r"\B", r"(?-u:\B)")];

struct Translator<'s> {
    rest: &'s str,
    pattern: String,
}

impl<'s> Translator<'s> {
    fn item(&mut self) -> Option<()> {
        if self.replace(&ASSERTIONS) || self.named_class()? {
            return Some(());
        }
        if self.accept(r"\Q") {
            let quoted = self.until(r"\E").unwrap_or_else(|| std::mem::take(&mut self.rest));
            quoted.chars().for_each(|letter| self.literal(letter));
        } else if self.accept("[") {
            self.class()?;
        } else if self.accept("(?P<") || self.accept("(?<") {
            // Nothing is captured, so the name is dropped. The engine would reject some names, and repeated ones.
            let name = self.until(">")?;
            if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_') {
                return None;
            }
            self.pattern.push('(');
        } else if self.accept("(?") {
            if !self.rest.trim_start_matches(['i', 'm', 's', 'U', '-']).starts_with([':', ')']) {
                return None;
            }
            self.pattern.push_str("(?");
        } else if let Some(length) = repetition(self.rest) {
            self.copy(length);
        } else if self.rest.starts_with(['\\', '{', '}']) {
            let letter = self.letter()?;
            self.literal(letter);
        } else {
            let letter = self.take()?;
            self.pattern.push(letter);
        }
        Some(())
    }

    /// Translates a bracketed class after its `[`.
    fn class(&mut self) -> Option<()> {
        let open = if self.accept("^") { "[^" } else { "[" };
        self.pattern.push_str(open);
        // A `]` at the start is a literal.
        loop {
            if let Some(end) = self.rest.strip_prefix("[:").and_then(|name| name.find(":]")) {
                self.copy(end + 4);
            } else if !self.named_class()? {
                let first = self.letter()?;
                self.literal(first);
                if !self.rest.starts_with("-]") && self.accept("-") {
                    let last = self.letter()?;
                    self.pattern.push('-');
                    self.literal(last);
                }
            }
            if self.accept("]") {
                self.pattern.push(']');
                return Some(());
            }
        }
    }

    /// Translates a class such as `\d` or `\p{Greek}`, and returns whether there was one.
    fn named_class(&mut self) -> Option<bool> {
        let is_negated = self.accept(r"\P");
        if !is_negated && !self.accept(r"\p") {
            return Some(self.replace(&CLASSES));
        }
        let name = if self.accept("{") { self.until("}")?.to_owned() } else { self.take()?.to_string() };
        let (name, is_negated) = name.strip_prefix('^').map_or((name.as_str(), is_negated), |name| (name, !is_negated));
        self.pattern.extend([if is_negated { r"\P{" } else { r"\p{" }, name, "}"]);
        Some(true)
    }

    /// Reads one character, which may be escaped.
    fn letter(&mut self) -> Option<char> {
        if !self.accept("\\") {
            return self.take();
        }
        let octal = self.rest.bytes().take(3).take_while(|digit| (b'0'..=b'7').contains(digit)).count();
        // A single digit other than 0 would be a backreference.
        if octal > 1 || self.rest.starts_with('0') {
            return code(self.split(octal)?, 8);
        }
        match self.take()? {
            'x' if self.accept("{") => code(self.until("}")?, 16),
            'x' => code(self.split(2)?, 16),
            'a' => Some('\x07'),
            'f' => Some('\x0c'),
            'n' => Some('\n'),
            'r' => Some('\r'),
            't' => Some('\t'),
            'v' => Some('\x0b'),
            other => (other.is_ascii() && !other.is_ascii_alphanumeric()).then_some(other),
        }
    }

    fn literal(&mut self, letter: char) {
        regex_syntax::escape_into(letter.encode_utf8(&mut [0; 4]), &mut self.pattern);
    }

    fn replace(&mut self, table: &[(&str, &str)]) -> bool {
        let Some((_, translation)) = table.iter().find(|(source, _)| self.accept(source)) else { return false };
        self.pattern.push_str(translation);
        true
    }

    fn copy(&mut self, length: usize) {
        let copied = self.split(length);
        self.pattern.extend(copied);
    }

    fn accept(&mut self, prefix: &str) -> bool {
        self.rest.starts_with(prefix) && self.split(prefix.len()).is_some()
    }

    fn take(&mut self) -> Option<char> {
        let letter = self.rest.chars().next()?;
        self.split(letter.len_utf8()).map(|_| letter)
    }

    fn split(&mut self, length: usize) -> Option<&'s str> {
        let (taken, rest) = self.rest.split_at_checked(length)?;
        self.rest = rest;
        Some(taken)
    }

    /// Consumes the text up to and including `end`, and returns the part before it.
    fn until(&mut self, end: &str) -> Option<&'s str> {
        let (taken, rest) = self.rest.split_once(end)?;
        self.rest = rest;
        Some(taken)
    }
}

/// Returns the length of the `{n}`, `{n,}` or `{n,m}` that `text` starts with.
fn repetition(text: &str) -> Option<usize> {
    let (counts, _) = text.strip_prefix('{')?.split_once('}')?;
    let is_count = |count: &str| {
        count == "0"
            || (!count.is_empty() && !count.starts_with('0') && count.bytes().all(|digit| digit.is_ascii_digit()))
    };
    let (min, max) = counts.split_once(',').unwrap_or((counts, ""));
    (is_count(min) && (max.is_empty() || is_count(max))).then_some(counts.len() + 2)
}

fn code(digits: &str, radix: u32) -> Option<char> {
    // `from_str_radix` accepts a sign, which is no digit.
    if digits.starts_with('+') {
        return None;
    }
    let number = u32::from_str_radix(digits, radix).ok()?;
    char::from_u32(number)
}
