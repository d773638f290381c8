//! `tidy`: rules on files and words that no compiler checks. Each rule is a function from the tree to its findings.

mod crate_docs;
mod doctests;
pub(crate) mod links;
mod machine_paths;
mod modules;
mod old_rules;
mod size;
mod waits;
mod words;

use crate::tree::{Finding, Tree};

const RULES: &[fn(&Tree) -> Vec<Finding>] = &[
    size::check,
    words::check,
    waits::check,
    modules::check,
    old_rules::check,
    crate_docs::check,
    machine_paths::check,
    links::check,
    crate::docs::check_index,
    doctests::check,
];

/// Applies every rule.
pub(crate) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings: Vec<Finding> = RULES.iter().flat_map(|rule| rule(tree)).collect();
    findings.sort();
    findings
}
