//! Runs the previous release's guides, examples and SDK tests against today's binary.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::{self, Cargo};
use crate::previous_release::{COMMIT, export};
use crate::{cache, files, subprocess, test, tools};

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let folder = cache::root()?.join("releases").join(COMMIT).join("suite");
    let _lock = files::lock(&folder.with_extension("lock"), "tests the previous release")?;
    let source = folder.join("source");
    export(cargo.root(), COMMIT, &source)?;
    let requirements = source.join("examples/python/requirements.txt");
    let install = |folder: &Path| tools::install_python(folder, &requirements);
    let packages = tools::installed("previous-services", &files::read(&requirements)?, install).context(
        "cannot install the Python example's packages; they need Python 3.15 with `venv`, and access to PyPI",
    )?;
    let black_box = test::black_box(cargo, &[])?;

    let mut suite = Command::new("python3");
    suite.arg("-B").arg(cargo.root().join("tests/interop/previous_release.py"));
    suite.arg(&source).arg(folder.join("cache")).arg(black_box.get_program()).arg(tools::python(&packages));
    // The suite starts both the black-box tests and cargo.
    cargo::clean_environment(&mut suite);
    suite.envs(black_box.get_envs().filter_map(|(name, value)| Some((name, value?))));
    suite.env_remove("CARGO_MANIFEST_DIR");
    subprocess::finish(suite)
}

#[cfg(test)]
mod tests {
    use crate::previous_release::VERSION;
    use crate::workspace;

    /// Returns the entries that do not quote the steps for upgrading from `version`.
    fn without_step<'a>(breaks: &'a str, changelog: &str, version: &str) -> Vec<&'a str> {
        let heading = format!("\n### Upgrading from {version}\n");
        let rest = changelog.split_once(heading.as_str()).map_or("", |(_, rest)| rest);
        let steps = rest.split("\n#").next().unwrap_or_default().split_whitespace().collect::<Vec<_>>().join(" ");
        let has_step =
            |entry: &str| entry.split(" | ").nth(2).is_some_and(|step| !step.is_empty() && steps.contains(step));
        breaks.lines().filter(|line| !line.is_empty() && !line.starts_with('#') && !has_step(line)).collect()
    }

    #[test]
    fn every_intended_break_has_an_upgrade_step() {
        let read = |path: &str| std::fs::read_to_string(workspace::root().join(path)).unwrap();
        let breaks = read("tests/interop/intended-breaks.txt");
        let missing = without_step(&breaks, &read("CHANGELOG.md"), VERSION);
        assert!(missing.is_empty(), "\"Upgrading from {VERSION}\" in CHANGELOG.md has no step for {missing:#?}");
    }

    #[test]
    fn only_the_steps_from_the_previous_release_count() {
        let changelog = "\n### Upgrading from 2\n\n* Call `a`\n  instead.\n\n### Upgrading from 1\n\n* Call `b`.\n";
        let breaks = "# A comment.\n\ngo | A | Call `a` instead\ngo | B | Call `b`\ngo | C\ngo | D | ";
        assert_eq!(without_step(breaks, changelog, "2"), ["go | B | Call `b`", "go | C", "go | D | "]);
        assert_eq!(without_step(breaks, changelog, "3").len(), 4);
    }
}
