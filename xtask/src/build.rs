//! `build` and `install`: the release binary. `dist` compiles it again, with line tables.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{files, subprocess, toolchain};

/// The release profile plus debug symbols.
const SYMBOLS_PROFILE: &str = "release-symbols";
/// Every release build selects these packages. Cargo unifies the features of the selected packages, so a different selection
/// would recompile dependencies.
const PACKAGES: [&str; 6] =
    ["--package", "portcullis", "--package", "portcullis-jepsen", "--package", "portcullis-bench"];

/// Builds `portcullis` and returns the path of the stripped binary.
pub(crate) fn portcullis(root: &Path) -> Result<PathBuf> {
    binary(root, "portcullis")
}

/// Builds `portcullis` with line tables, and returns the path of a stripped copy that has its symbols beside it.
pub(crate) fn with_symbols(root: &Path) -> Result<PathBuf> {
    stripped(&compile(root, SYMBOLS_PROFILE, "portcullis")?)
}

/// Builds binaries with line tables and a further flag of the compiler, and returns their folder.
pub(crate) fn with_flag(cargo: &Cargo, flag: &str, names: &[&str]) -> Result<PathBuf> {
    let target = toolchain::target()?;
    let flags = [toolchain::rustflags(cargo.root(), &target)?, vec![flag.to_owned()]].concat();
    // With a target, the flags do not reach build scripts and macros.
    let mut command = cargo.command(["build", "--locked", "--profile", SYMBOLS_PROFILE, "--target", &target]);
    command.args(PACKAGES).args(names.iter().flat_map(|name| ["--bin", name]));
    command.env("CARGO_ENCODED_RUSTFLAGS", flags.join("\x1f"));
    subprocess::finish(command)?;
    Ok(cargo.target().join(target).join(SYMBOLS_PROFILE))
}

/// Returns the path of a stripped copy of `portcullis` that has its symbols beside it.
pub(crate) fn stripped(built: &Path) -> Result<PathBuf> {
    let stripped = built.with_file_name("stripped").join("portcullis");
    split_symbols(built, &stripped)?;
    Ok(stripped)
}

/// Builds `portcullis` and the fault-injection harness, and returns the path of the former.
pub(crate) fn all(root: &Path) -> Result<PathBuf> {
    let portcullis = portcullis(root)?;
    binary(root, "jepsen")?;
    Ok(portcullis)
}

/// Builds `portcullis` and copies it to the folder that `cargo install` uses.
pub(crate) fn install(root: &Path) -> Result<()> {
    let folder = install_folder(|name| std::env::var_os(name).filter(|value| !value.is_empty()))?;
    let installed = folder.join("portcullis");
    files::replace(&portcullis(root)?, &installed)?;
    println!("Installed {}", installed.display());
    if !std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()).any(|entry| entry == folder) {
        println!("To put it on the path:\n  {}", crate::env::path_export(&folder));
    }
    Ok(())
}

/// Returns the path of the separate debug symbols of a binary.
pub(crate) fn symbols_of(binary: &Path) -> PathBuf {
    binary.with_added_extension("debug")
}

/// Writes a stripped copy of a binary, and its debug symbols beside the copy, where debuggers look for them.
pub(crate) fn split_symbols(binary: &Path, stripped: &Path) -> Result<()> {
    let symbols = symbols_of(stripped);
    let temporary = stripped.with_added_extension("partial");
    // The copy creates the folder. Renaming it at the end leaves a running binary untouched.
    files::copy(binary, &temporary)?;
    let mut extract = Command::new("objcopy");
    extract.args(["--only-keep-debug", "--compress-debug-sections"]).arg(binary).arg(&symbols);
    subprocess::finish(extract).context("cannot extract debug symbols; `objcopy` is in the package binutils")?;
    let mut strip = Command::new("objcopy");
    strip.args(["--strip-all", "--add-gnu-debuglink"]).arg(&symbols).arg(&temporary);
    subprocess::finish(strip)?;
    std::fs::rename(&temporary, stripped).with_context(|| format!("cannot replace `{}`", stripped.display()))
}

/// Builds a stripped release binary, and returns its path.
pub(crate) fn binary(root: &Path, name: &str) -> Result<PathBuf> {
    compile(root, "release", name)
}

fn compile(root: &Path, profile: &str, name: &str) -> Result<PathBuf> {
    let cargo = Cargo::prepare_release(root)?;
    cargo.run(["build", "--locked", "--profile", profile, "--bin", name].into_iter().chain(PACKAGES))?;
    Ok(cargo.target().join(profile).join(name))
}

fn install_folder(variable: impl Fn(&str) -> Option<OsString>) -> Result<PathBuf> {
    let root = variable("CARGO_INSTALL_ROOT").or_else(|| variable("CARGO_HOME")).map(PathBuf::from);
    let root = root.or_else(|| variable("HOME").map(|home| Path::new(&home).join(".cargo")));
    Ok(root.context("HOME is not set; set CARGO_INSTALL_ROOT to the folder above `bin`")?.join("bin"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(variables: &[(&str, &str)]) -> Option<String> {
        let lookup = |name: &str| variables.iter().find(|(known, _)| *known == name).map(|(_, value)| value.into());
        install_folder(lookup).ok().map(|folder| folder.display().to_string())
    }

    #[test]
    fn the_install_folder_is_that_of_cargo_install() {
        assert_eq!(check(&[("HOME", "/h")]).unwrap(), "/h/.cargo/bin");
        assert_eq!(check(&[("HOME", "/h"), ("CARGO_HOME", "/c")]).unwrap(), "/c/bin");
        assert_eq!(check(&[("CARGO_HOME", "/c"), ("CARGO_INSTALL_ROOT", "/i")]).unwrap(), "/i/bin");
        assert_eq!(check(&[]), None);
    }
}
