//! Rejects the ways to disable a check that Clippy has no lint for.

use crate::source;
use crate::tree::{Finding, Tree};

const FORBIDDEN: &[(&str, &str)] = &[
    ("#[ignore", "fix the test or delete it"),
    ("#![allow(", "suppress a lint only by `#![expect(…, reason = \"…\")]`"),
    (", allow(", "also in `cfg_attr`, suppress a lint only by `expect(…, reason = \"…\")`"),
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust() {
        let code = source::bare(text);
        for (word, remedy) in FORBIDDEN {
            let places = source::find_words(&code, word);
            findings.extend(places.map(|at| Finding::at(path, &code, at, format!("`{word}`: {remedy}"))));
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disabled_checks_are_found_outside_comments_and_strings() {
        for (text, expected) in [
            ("#[test]\n#[ignore]\nfn f() {}", 1),
            ("#[ignore = \"slow\"]", 1),
            ("#![allow(clippy::all, reason = \"a\")]", 1),
            ("#![cfg_attr(test, allow(dead_code, reason = \"a\"))]", 1),
            ("// #[ignore]\nlet a = \"#![allow(x)]\";", 0),
        ] {
            assert_eq!(check(&Tree::of(&[("a.rs", text)])).len(), expected, "{text}");
        }
    }
}
