//! Evaluates SPDX licence expressions.

use std::iter::Peekable;
use std::str::SplitWhitespace;

/// Returns whether the allowed licences satisfy an expression. A malformed one is never satisfied.
pub(super) fn is_satisfied(expression: &str, allowed: &[&str]) -> bool {
    // Older manifests write a slash for OR.
    let spaced = expression.replace('(', " ( ").replace(')', " ) ").replace('/', " OR ");
    let mut parser = Parser { words: spaced.split_whitespace().peekable(), allowed };
    parser.any() == Some(true) && parser.words.next().is_none()
}

struct Parser<'a> {
    words: Peekable<SplitWhitespace<'a>>,
    allowed: &'a [&'a str],
}

impl Parser<'_> {
    fn any(&mut self) -> Option<bool> {
        let mut is_satisfied = self.all()?;
        while self.words.next_if_eq(&"OR").is_some() {
            is_satisfied |= self.all()?;
        }
        Some(is_satisfied)
    }

    fn all(&mut self) -> Option<bool> {
        let mut is_satisfied = self.term()?;
        while self.words.next_if_eq(&"AND").is_some() {
            is_satisfied &= self.term()?;
        }
        Some(is_satisfied)
    }

    fn term(&mut self) -> Option<bool> {
        let word = self.words.next()?;
        if word == "(" {
            let is_satisfied = self.any()?;
            return self.words.next_if_eq(&")").map(|_| is_satisfied);
        }
        // A plus also offers later versions, so the named one satisfies it.
        let mut name = word.trim_end_matches('+').to_owned();
        if self.words.next_if_eq(&"WITH").is_some() {
            name = format!("{name} WITH {}", self.words.next()?);
        }
        Some(self.allowed.contains(&name.as_str()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expressions_follow_the_precedence_of_spdx() {
        let check = |expression| is_satisfied(expression, &["A", "B WITH E"]);
        for satisfied in ["A", "A+", "X OR A", "X/A", "A OR X AND Y", "(X OR A) AND A", "B WITH E"] {
            assert!(check(satisfied), "{satisfied}");
        }
        for other in ["X", "A AND X", "(A OR X) AND Y", "B", "A WITH E", "", "A OR", "(A", "A X"] {
            assert!(!check(other), "{other}");
        }
    }
}
