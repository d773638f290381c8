//! `lint`: the static checks of every language. All of them run, because their findings are independent.

mod pypi;

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result, bail};

use crate::cargo::{Cargo, TOOLS};
use crate::mirror::Mirror;
use crate::steps::Steps;
use crate::tree::{Finding, Tree};
use crate::{deny, layering, model, sdk, subprocess, tidy, workspace};

/// Runs the checks, prints a summary, and fails if any failed. It never writes to the tree.
pub(crate) fn run(checkout: &Path, args: &[&str]) -> Result<ExitCode> {
    let mirror = match args {
        [] => None,
        ["--mirror"] => Some(Mirror::of(checkout)?),
        _ => bail!("unknown arguments `{}`; `lint` takes only --mirror", args.join(" ")),
    };
    let cargo = Cargo::prepare(mirror.as_ref().map_or(checkout, |mirror| &mirror.root))?;
    let tree = Tree::read(checkout)?;
    let mut steps = Steps::default();
    steps.check("format", || cargo.run(["fmt", "--all", "--check"]));
    steps.check("layering", || no_findings(&layering::check(&workspace::metadata(checkout)?, &tree)?));
    steps.check("tidy", || no_findings(&tidy::check(&tree)));
    steps.run("deny", || deny::step(checkout));
    steps.run("ruff", || pypi::ruff(checkout));
    steps.run("sqlfluff", || pypi::sqlfluff(checkout));
    for package in sdk::PACKAGES.iter().chain([&sdk::LISTS, &sdk::AGENTS, &sdk::SPRING, &sdk::JAVA_CLIENTS]) {
        steps.run(package.name, || package.check_if_changed(&cargo, checkout, "lint"));
    }
    steps.check("clippy", || clippy(&cargo, mirror.is_some()));
    Ok(steps.finish())
}

/// Runs clippy with the profile and features of the tests, so that build scripts and macros are compiled once.
///
/// Clippy replaces the wrapper that keeps checkouts apart (`.cargo/config.toml`), so cargo would reuse the result of another
/// checkout. Cargo reruns clippy when its arguments change, so one argument names the checkout.
fn clippy(cargo: &Cargo, is_mirror: bool) -> Result<()> {
    let checkout = cargo.root().to_str().context("the path of the checkout is not UTF-8; move it")?;
    let mut command = cargo.workspace_command("clippy");
    command.args([
        "--all-targets",
        "--test",
        model::TARGET,
        "--features",
        TOOLS,
        "--",
        "-D",
        "warnings",
        "--check-cfg",
        "cfg(checkout, values(any()))",
    ]);
    if is_mirror {
        // Incremental state pays only for small edits in quick succession.
        command.env("CARGO_INCREMENTAL", "0");
    }
    command.arg("--cfg").arg(format!("checkout={checkout:?}"));
    subprocess::finish(command)
}

fn no_findings(findings: &[Finding]) -> Result<()> {
    for finding in findings {
        eprintln!("{finding}");
    }
    match findings.len() {
        0 => Ok(()),
        1 => bail!("1 finding"),
        count => bail!("{count} findings"),
    }
}
