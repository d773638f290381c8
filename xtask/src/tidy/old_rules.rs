//! Keeps the rules of old cluster versions to the crates that apply stored logs. No other code may depend on such a version, because
//! no node serves at it.

use crate::source;
use crate::tree::{Finding, Tree};

const ALLOWED: &[&str] =
    &["crates/engine/machine/", "crates/engine/caveat/", "crates/engine/schema/", "crates/cluster/storage/", "xtask/"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.rust().filter(|(path, _)| !ALLOWED.iter().any(|folder| path.starts_with(folder))) {
        let code = source::bare(text);
        let remedy = "`old_rules` is only for applying stored logs: assume that `VERSION_MIN` is active";
        let places = source::find_words(&code, "old_rules");
        findings.extend(places.map(|at| Finding::at(path, &code, at, remedy.to_owned())));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_crates_that_apply_logs_name_old_rules() {
        for (path, expected) in [("crates/cluster/storage/src/a.rs", 0), ("crates/cluster/node/src/a.rs", 1)] {
            assert_eq!(check(&Tree::of(&[(path, "use portcullis_machine::old_rules;")])).len(), expected, "{path}");
        }
    }
}
