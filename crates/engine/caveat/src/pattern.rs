//! Patterns for `matches`: RE2 syntax, matched in time linear in the input.
//!
//! The regex engine is of the same family and accepts nearly the same syntax. `re2` translates the differences.

mod alphabet;
mod budget;
mod re2;
use std::fmt;

use regex_automata::meta::Regex;
use regex_automata::nfa::thompson::{Compiler, Config, NFA};
use regex_automata::util::syntax;

use self::alphabet::Alphabet;
pub(crate) use self::budget::Budget;
use crate::edition::Edition;
use crate::error::PatternProblem;
use crate::limit;

#[cfg(test)]
thread_local! {
    /// The number of patterns that the engine has parsed on this thread.
    pub(crate) static PARSED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// A compiled pattern.
#[derive(Clone)]
pub(crate) struct Pattern {
    source: Box<str>,
    regex: Regex,
    /// The encoding of text that `regex` expects, if it is not UTF-8.
    alphabet: Option<Alphabet>,
    states: u64,
    memory_bytes: usize,
}

impl Pattern {
    /// Compiles a pattern. Fails if its automaton needs more than `max` bytes, or the budget runs out.
    pub(crate) fn new(edition: Edition, source: &str, max: usize, budget: &mut Budget) -> Result<Self, PatternProblem> {
        let length = source.len();
        let longest = limit::PATTERN_BYTES_MAX;
        if length > longest {
            return Err(PatternProblem::TooLong { length, max: longest });
        }
        let syntax = syntax::Config::new().nest_limit(limit::PATTERN_NESTING_MAX);
        let mut parse = |translated: String| -> Result<_, PatternProblem> {
            budget.charge_parsing(&translated)?;
            #[cfg(test)]
            PARSED.set(PARSED.get() + 1);
            Ok(syntax::parse_with(&translated, &syntax).ok())
        };
        let is_current = edition >= Edition::V9;
        let parsed =
            if is_current && let Some(translated) = re2::translated(source) { parse(translated)? } else { None };
        let parsed = match parsed {
            Some(parsed) => parsed,
            None => parse(crate::old_rules::pattern::translated(source))?.ok_or(PatternProblem::Syntax)?,
        };
        budget.charge_alphabet(&parsed)?;
        let alphabet = if is_current { Alphabet::of(&parsed) } else { None };
        let parsed = match &alphabet {
            Some(alphabet) => alphabet.rewritten(&parsed),
            None => parsed,
        };
        let automaton = Compiler::new()
            .configure(Config::new().nfa_size_limit(Some(max)).utf8(alphabet.is_none()))
            .build_from_hir(&parsed)
            .ok();
        budget.charge_automaton(automaton.as_ref().map_or(max, NFA::memory_usage))?;
        let automaton = automaton.ok_or(PatternProblem::TooLarge { max })?;
        let config = Regex::config()
            .nfa_size_limit(Some(max))
            .hybrid_cache_capacity(limit::PATTERN_MEMORY_BYTES_MAX)
            .utf8_empty(alphabet.is_none())
            .onepass(false)
            .dfa(false);
        let regex =
            Regex::builder().configure(config).build_from_hir(&parsed).map_err(|_| PatternProblem::TooLarge { max })?;
        let states = automaton.states().len() as u64;
        let memory_bytes = automaton.memory_usage();
        Ok(Self { source: source.into(), regex, alphabet, states, memory_bytes })
    }

    /// Returns whether the pattern matches anywhere in `text`.
    pub(crate) fn is_in(&self, text: &str) -> bool {
        match &self.alphabet {
            Some(alphabet) if !text.is_ascii() => self.regex.is_match(alphabet.encoded(text).as_slice()),
            Some(_) | None => self.regex.is_match(text),
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    pub(crate) fn states(&self) -> u64 {
        self.states
    }
}

impl fmt::Debug for Pattern {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.source, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pattern(source: &str) -> Result<Pattern, PatternProblem> {
        Pattern::new(Edition::LATEST, source, limit::PATTERN_MEMORY_BYTES_MAX, &mut { Budget::LIMITED })
    }

    #[test]
    fn patterns_follow_re2_semantics() {
        for (source, text, found) in [
            ("b", "abc", true),
            ("^b", "abc", false),
            (r"^\d+$", "123", true),
            (r"^\d+$", "١٢٣", false),
            (r"^\w+$", "é", false),
            (r"\bfoo\b", "a foo b", true),
            (r"\bfoo\b", "éfooé", true),
            (r"^[\w.]+@[a-z]+\.com$", "a.b@c.com", true),
            (r"^[^\d]$", "1", false),
            (r"^[\D]$", "x", true),
            (r"^[[&&a]+$", "[&a", true),
            ("^[]a]+$", "]a", true),
            ("^[^]a]+$", "b", true),
            ("^[[:alpha:]]+$", "abc", true),
            (r"^[\w.-]+$", "a-b.c", true),
            (r"^[\w-]+$", "a-b", true),
            ("^[+--]+$", "+,-", true),
            ("^[a&&b]+$", "a&b", true),
            ("(?i)^ABC$", "abc", true),
            (r"^\pL+$", "é", true),
            (".", "é", true),
            (r"\\d", r"\d", true),
            ("^(a|b){2,3}$", "abab", false),
            ("^.{0,255}$", "é", true),
        ] {
            assert_eq!(pattern(source).unwrap().is_in(text), found, "{source} in {text}");
        }
    }

    #[test]
    fn syntax_that_differs_from_the_engine_follows_re2() {
        for (source, text, found) in [
            ("^/u/{id}$", "/u/{id}", true),
            ("^a{,2}$", "a{,2}", true),
            ("^a{1, 2}$", "aa", false),
            ("^a{01}$", "a{01}", true),
            ("^a{2,}}$", "aaa}", true),
            (r"^\Qa.b*\E+$", "a.b**", true),
            (r"^\Qa.b", "axb", false),
            (r"^\<a", "a", false),
            (r"^\<a\>$", "<a>", true),
            (r"\b{start}", "a{start}", true),
            (r"a\B", "aé", false),
            (r"^\101\0\x42\x{43}$", "A\0BC", true),
            (r"^\p{^Greek}\P{^Greek}$", "aβ", true),
            (r"^[\d-x]+$", "1-x", true),
            ("^[a-c-e]+$", "b-e", true),
            ("^[[:a]+$", "[:a", true),
            ("^(?P<n>a)(?P<n>b)(?<1>c)$", "abc", true),
            (r"^\pL{1,64}$", "Zoë李", true),
            (r"^\pL{1,64}$", "a€", false),
            (r"^[\pL\pN]{1000}$", "é", false),
            ("(?i)^straße é$", "STRAẞE É", true),
            ("^[^é].$", "èé", true),
            ("^[^é].$", "éè", false),
            // These are not RE2, and keep the meaning that they have in stored schemas.
            ("(?x)^a [b c]$", "a ", false),
            (r"^\u00e9$", "é", true),
        ] {
            assert_eq!(pattern(source).unwrap().is_in(text), found, "{source} in {text}");
        }
    }

    #[test]
    fn a_pattern_with_more_letters_than_the_alphabet_has_still_matches() {
        let word: String = ('一'..).take(200).collect();
        let compiled = pattern(&format!("^{word}$")).unwrap();
        assert!(compiled.alphabet.is_none() && compiled.is_in(&word) && !compiled.is_in(&word[3..]));
    }

    #[test]
    fn version_8_keeps_its_patterns() {
        let old =
            |source| Pattern::new(Edition::V8, source, limit::PATTERN_MEMORY_BYTES_MAX, &mut { Budget::UNLIMITED });
        assert!(old(r"^\<a").unwrap().is_in("a"));
        for refused in ["^/u/{id}$", r"\Qa\E", r"^\pL{1,64}$"] {
            assert!(old(refused).is_err(), "{refused}");
        }
    }

    #[test]
    fn invalid_patterns_report_the_right_problem() {
        for bad in ["(", "[a", "\\", "(?=a)", r"(a)\1"] {
            assert_eq!(pattern(bad).unwrap_err(), PatternProblem::Syntax, "{bad}");
        }
        let large = PatternProblem::TooLarge { max: limit::PATTERN_MEMORY_BYTES_MAX };
        assert_eq!(pattern("(a{200}){200}").unwrap_err(), large);
        assert!(matches!(pattern(&"a".repeat(1_025)).unwrap_err(), PatternProblem::TooLong { .. }));
        assert_eq!(pattern(&"(".repeat(1_000)).unwrap_err(), PatternProblem::Syntax);
    }
}
