//! Rejects generic file and folder names that do not describe their contents.

use crate::tree::{Finding, Tree};

const GENERIC_NAMES: &[&str] = &["common", "helper", "helpers", "misc", "util", "utils"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let nameless = tree.rust().filter_map(|(path, _)| {
        let stem = path.strip_suffix(".rs").unwrap_or(path);
        let name = stem.split('/').find(|part| GENERIC_NAMES.contains(part))?;
        Some(Finding::file(path, format!("`{name}` is too generic; name the file after its contents")))
    });
    nameless.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generic_file_and_folder_names_are_found() {
        let paths = ["a/src/utils.rs", "a/tests/common/mod.rs", "a/src/helpers.rs"];
        assert_eq!(check(&Tree::of(&paths.map(|path| (path, "")))).len(), 3);
        let paths = ["a/src/commons.rs", "a/src/utility_model.rs", "docs/common.md"];
        assert!(check(&Tree::of(&paths.map(|path| (path, "")))).is_empty());
    }
}
