//! Checks that the non-test code of pure crates uses no impure APIs.

use crate::source;
use crate::tidy;
use crate::tree::{Finding, Tree};

/// APIs that access a clock, the environment, a file or a socket, or that start a thread or process.
const IMPURE_WORDS: &[&str] = &[
    "::now()",
    "Instant::now",
    "SystemTime::now",
    "SystemTime",
    "std::env",
    "std::fs",
    "std::net",
    "std::process",
    "std::thread",
    "std::time::Instant",
];

/// Scans pure crates, and partly pure crates except for their exempt files.
pub(super) fn check(tree: &Tree, pure: &[&str], rimmed: &[(&str, &[&str])]) -> Vec<Finding> {
    let tests = tidy::test_files(tree);
    let mut findings = Vec::new();
    for (folder, manifest) in tree.packages() {
        let is = |name: &str| manifest.contains(&format!("name = \"{name}\""));
        let rim = match rimmed.iter().find(|(name, _)| is(name)) {
            Some((_, rim)) => *rim,
            None if pure.iter().any(|name| is(name)) => &[],
            None => continue,
        };
        let rim: Vec<String> = rim.iter().map(|file| format!("{folder}/{file}")).collect();
        let gone = rim.iter().filter(|path| tree.text(path).is_none());
        findings.extend(gone.map(|path| Finding::file(path, "does not exist; remove it from xtask/src/layering.rs")));
        let inside = format!("{folder}/src/");
        let is_pure =
            |path: &str| path.starts_with(&inside) && !tests.contains(path) && !rim.iter().any(|file| file == path);
        for (path, text) in tree.rust().filter(|(path, _)| is_pure(path)) {
            findings.extend(scan(path, text));
        }
    }
    findings
}

fn scan(path: &str, text: &str) -> Vec<Finding> {
    let code = source::without_tests(&source::bare(text));
    let mut findings: Vec<Finding> = Vec::new();
    let mut report = |at: usize, word: &str| {
        let finding =
            Finding::at(path, &code, at, format!("a pure crate must not use `{word}`; take the value as an argument"));
        // Several rules may match the same word.
        if findings.iter().all(|other| other.line != finding.line) {
            findings.push(finding);
        }
    };
    for word in IMPURE_WORDS {
        source::find_words(&code, word).for_each(|at| report(at, word));
    }
    for (name, at) in imported_from_std(&code) {
        if matches!(name, "env" | "fs" | "net" | "process" | "thread" | "Instant") {
            report(at, name);
        }
    }
    findings
}

/// Returns the names inside the braces of `use std::{…}` and `use std::time::{…}`.
fn imported_from_std(code: &str) -> Vec<(&str, usize)> {
    let mut names = Vec::new();
    for start in ["std::{", "std::time::{"] {
        for (at, _) in code.match_indices(start) {
            let open = at + start.len();
            let end = code[open..].find(';').map_or(code.len(), |length| open + length);
            let mut from = open;
            for name in code[open..end].split(|letter| !source::is_ident(letter)) {
                names.push((name, from));
                from += name.len() + 1;
            }
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: (&str, &str) = ("crates/engine/eval/Cargo.toml", "[package]\nname = \"portcullis-eval\"\n");

    fn lines(text: &str) -> Vec<usize> {
        let tree = Tree::of(&[MANIFEST, ("crates/engine/eval/src/lib.rs", text)]);
        check(&tree, &["portcullis-eval"], &[]).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn clocks_files_sockets_threads_and_environment_are_found() {
        assert_eq!(lines("fn f() {\n    let t = Instant::now();\n}"), [2]);
        assert_eq!(lines("use std::time::{Duration, Instant};"), [1]);
        assert_eq!(lines("use std::time::SystemTime;"), [1]);
        assert_eq!(lines("let a = std::env::var(\"A\");"), [1]);
        assert_eq!(lines("\n\nuse std::fs::File;"), [3]);
        assert_eq!(lines("use std::{fmt, net};"), [1]);
        assert_eq!(lines("std::thread::spawn(f);"), [1]);
        assert_eq!(lines("let t = jiff::Timestamp::now();"), [1]);
    }

    #[test]
    fn value_types_tests_and_comments_are_allowed() {
        assert!(lines("use std::time::Duration;\nuse std::{fmt, str};\n").is_empty());
        assert!(lines("//! Never calls Instant::now.\nconst A: &str = \"std::fs\";").is_empty());
        assert!(lines("#[cfg(test)]\nmod tests { fn f() { std::fs::read(\"a\"); } }").is_empty());
    }

    #[test]
    fn a_test_module_in_its_own_file_is_exempt() {
        let root = ("crates/engine/eval/src/lib.rs", "#[cfg(test)]\nmod tests;\n");
        let tests = ("crates/engine/eval/src/tests.rs", "use std::fs::File;\n");
        assert!(check(&Tree::of(&[MANIFEST, root, tests]), &["portcullis-eval"], &[]).is_empty());
        let root = ("crates/engine/eval/src/lib.rs", "mod tests;\n");
        assert_eq!(check(&Tree::of(&[MANIFEST, root, tests]), &["portcullis-eval"], &[]).len(), 1);
    }

    #[test]
    fn an_exempt_file_is_skipped_but_must_exist() {
        let root = ("crates/engine/eval/src/lib.rs", "mod rim;\nuse std::fs::File;\n");
        let rim = ("crates/engine/eval/src/rim.rs", "use std::fs::File;\n");
        let found =
            |files: &[(&str, &str)]| check(&Tree::of(files), &[], &[("portcullis-eval", &["src/rim.rs"])]).len();
        assert_eq!(found(&[MANIFEST, root, rim]), 1);
        assert_eq!(found(&[MANIFEST, root]), 2);
    }

    #[test]
    fn other_crates_are_not_checked() {
        let manifest = ("crates/cluster/node/Cargo.toml", "[package]\nname = \"portcullis-node\"\n");
        let tree = Tree::of(&[manifest, ("crates/cluster/node/src/lib.rs", "use std::fs::File;\n")]);
        assert!(check(&tree, &["portcullis-eval"], &[]).is_empty());
    }
}
