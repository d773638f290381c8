//! Profile-guided optimisation: builds an instrumented binary, trains it with the benchmarks, and builds again with its profile.
//!
//! A profile fits one commit only, so none is checked in. Code that the training never runs is optimised for size.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, ensure};

use crate::cargo::Cargo;
use crate::{build, files, subprocess, toolchain, tools};

/// Together they cover every API for checks, TLS, caveats, locks, lookups, writes of each size, deletions, restarts and the
/// decision log.
const TRAINING: &str = "--scale-down 10 checks protocols mix footprint decisions";
/// These groups otherwise need other products.
const TRAINING_AGAINST_ITSELF: &str = "--scale-down 10 lookups writes bulk";
/// Parts of the symbols of functions that only a node runs: those that apply a command and answer a check.
const TRAINED: [&str; 2] = ["5Store5apply", "15portcullis_node4read"];

/// Returns the path of the stripped binary, which has its symbols beside it.
pub(crate) fn build(root: &Path) -> Result<PathBuf> {
    let profdata = profdata()?;
    let cargo = Cargo::prepare_release(root)?;
    let folder = cargo.target().join("pgo");
    files::create_empty_dir(&folder)?;
    let built = build::with_flag(&cargo, "-Cprofile-generate", &["portcullis", "portcullis-bench"])?;
    let raw = train(&built, &folder)?;
    let merged = folder.join("merged.profdata");
    toolchain::output(Command::new(&profdata).arg("merge").arg("--output").arg(&merged).arg(raw))?;
    for function in TRAINED {
        let shown =
            toolchain::output(Command::new(&profdata).args(["show", "--counts", "--function", function]).arg(&merged))?;
        ensure!(has_run(&shown), "the nodes left no profile of `{function}`: check that they stop cleanly");
    }
    let built = build::with_flag(&cargo, &format!("-Cprofile-use={}", merged.display()), &["portcullis"])?;
    build::stripped(&built.join("portcullis"))
}

/// Returns the raw profile of `portcullis`.
fn train(built: &Path, folder: &Path) -> Result<PathBuf> {
    // All processes of one binary add to one file, which is named by the binary's signature.
    let pattern = folder.join("%m.profraw");
    let portcullis = built.join("portcullis");
    toolchain::output(Command::new(&portcullis).arg("--version").env("LLVM_PROFILE_FILE", &pattern))?;
    let raw = std::fs::read_dir(folder)?.next().context("the instrumented binary wrote no profile")??.path();
    for (groups, against) in [(TRAINING, None), (TRAINING_AGAINST_ITSELF, Some(&portcullis))] {
        let mut bench = Command::new(built.join("portcullis-bench"));
        bench.arg("--portcullis").arg(&portcullis).args(groups.split(' ')).env("LLVM_PROFILE_FILE", &pattern);
        if let Some(against) = against {
            bench.arg("--against").arg(against);
        }
        bench.stdout(std::io::stderr());
        subprocess::finish(bench).context("the training failed")?;
    }
    Ok(raw)
}

fn has_run(shown: &str) -> bool {
    let mut counts = shown.lines().filter_map(|line| line.trim().strip_prefix("Block counts:"));
    counts.any(|counts| counts.contains(|digit| matches!(digit, '1'..='9')))
}

/// Returns the `llvm-profdata` of the compiler's LLVM, because the raw format changes between versions.
fn profdata() -> Result<PathBuf> {
    let rustc = |arguments: &[&str]| toolchain::output(Command::new("rustc").args(arguments));
    let of_rustup = Path::new(rustc(&["--print", "target-libdir"])?.trim()).with_file_name("bin/llvm-profdata");
    if of_rustup.is_file() {
        return Ok(of_rustup);
    }
    let described = rustc(&["-vV"])?;
    let version =
        described.lines().find_map(|line| line.strip_prefix("LLVM version: ")).context("rustc names no LLVM")?;
    let install = |folder: &Path| tools::install_conda(&folder.join("tools"), &[&format!("llvm-tools={version}")]);
    let folder = tools::installed("llvm-tools", version.as_bytes(), install)
        .context("`--pgo` needs llvm-profdata: run `rustup component add llvm-tools`, or install micromamba")?;
    Ok(folder.join("tools/bin/llvm-profdata"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_that_is_only_listed_has_not_run() {
        let shown = |counts| {
            format!(
                "  _ZN5Store5apply:\n    Hash: 0x12\n    Counters: 2\n    Block counts: {counts}\nTotal functions: 9"
            )
        };
        assert!(has_run(&shown("[0, 40]")) && !has_run(&shown("[0, 0]")) && !has_run("Functions shown: 0"));
    }
}
