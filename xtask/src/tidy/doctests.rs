//! Libraries without examples set `doctest = false`, which saves a rustdoc run each. An example in such a library would
//! never be compiled.

use crate::tree::{Finding, Tree};

/// Code block attributes that rustdoc treats as Rust.
const RUST_ATTRIBUTES: &[&str] = &["", "rust", "no_run", "should_panic", "compile_fail"];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (folder, manifest) in tree.packages() {
        if !manifest.lines().any(|line| line.trim() == "doctest = false") {
            continue;
        }
        let sources = format!("{folder}/src/");
        for (path, text) in tree.rust().filter(|(path, _)| path.starts_with(&sources)) {
            findings.extend(first_example(text).map(|line| Finding {
                path: path.to_owned(),
                line,
                text: format!("this example is never compiled; remove `doctest = false` from {folder}/Cargo.toml"),
            }));
        }
    }
    findings
}

/// Returns the line of the first Rust code block in a doc comment.
fn first_example(text: &str) -> Option<usize> {
    let fences = text.lines().zip(1..).filter_map(|(line, number)| {
        let comment = line.trim().strip_prefix("///").or_else(|| line.trim().strip_prefix("//!"))?;
        Some((comment.trim().strip_prefix("```")?, number))
    });
    let mut openings = fences.step_by(2);
    let example = openings.find(|(info, _)| info.split(',').any(|word| RUST_ATTRIBUTES.contains(&word.trim())));
    example.map(|(_, number)| number)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(manifest: &str, text: &str) -> usize {
        check(&Tree::of(&[("a/Cargo.toml", manifest), ("a/src/lib.rs", text)])).len()
    }

    #[test]
    fn an_example_needs_doctests() {
        let off = "[package]\n[lib]\ndoctest = false\n";
        assert_eq!(findings(off, "//! ```text\n//! a\n//! ```\n"), 0);
        assert_eq!(findings(off, "//! ```text\n//! ```\n/// ```\n/// f();\n/// ```\n"), 1);
        assert_eq!(findings(off, "/// ```no_run\n/// ```\n"), 1);
        assert_eq!(findings("[package]\n", "/// ```\n/// ```\n"), 0);
    }
}
