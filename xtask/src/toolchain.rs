//! Detects the compilers, their versions and their flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde::Deserialize;

/// Returns the cargo that started xtask, so that the selected toolchain is preserved.
pub(crate) fn cargo() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

/// The C++ compiler, chosen as the crate `cc` chooses it on Linux.
pub(crate) fn cxx() -> OsString {
    std::env::var_os("CXX").filter(|cxx| !cxx.is_empty()).unwrap_or_else(|| "c++".into())
}

/// The first line of the C++ compiler's `--version`.
pub(crate) fn cxx_version() -> Result<String> {
    let cxx = cxx();
    first_line(Command::new(&cxx).arg("--version"))
        .with_context(|| format!("cannot run the C++ compiler `{}`; install g++ or set CXX", cxx.display()))
}

/// The target triple that cargo builds for by default.
pub(crate) fn target() -> Result<String> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let text = output(Command::new(rustc).arg("-vV")).context("cannot run rustc; install Rust with rustup")?;
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    Ok(host.context("`rustc -vV` did not print a host")?.to_owned())
}

/// The `rustflags` that `.cargo/config.toml` sets for a target triple.
pub(crate) fn rustflags(root: &Path, target: &str) -> Result<Vec<String>> {
    let path = root.join(".cargo/config.toml");
    let text = std::fs::read_to_string(&path).with_context(|| format!("cannot read `{}`", path.display()))?;
    parse_rustflags(&text, target).with_context(|| format!("cannot parse `{}`", path.display()))
}

#[derive(Deserialize, Default)]
#[serde(default)]
struct Config {
    build: Table,
    target: BTreeMap<String, Table>,
}

#[derive(Deserialize, Default)]
struct Table {
    rustflags: Option<Vec<String>>,
}

/// As in cargo, the flags of a target replace those of `[build]`.
fn parse_rustflags(config: &str, target: &str) -> Result<Vec<String>> {
    let mut config: Config = toml::from_str(config)?;
    let of_target = config.target.remove(target).and_then(|table| table.rustflags);
    Ok(of_target.or(config.build.rustflags).unwrap_or_default())
}

fn first_line(command: &mut Command) -> Result<String> {
    let text = output(command)?;
    Ok(text.lines().next().unwrap_or_default().trim().to_owned())
}

/// Runs a command and returns what it prints.
pub(crate) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("cannot run `{}`", command.get_program().display()))?;
    if !output.status.success() {
        bail!("{command:?} ended with {}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim());
    }
    String::from_utf8(output.stdout).with_context(|| format!("{command:?} printed text that is not UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rustflags_of_a_target_replace_those_of_the_build_table() {
        let config = "[build]\nrustflags = [\"--cfg\", \"b\"]\n[target.x]\nrustflags = [\"-Ca\"]\n";
        assert_eq!(parse_rustflags(config, "x").unwrap(), ["-Ca"]);
        assert_eq!(parse_rustflags(config, "y").unwrap(), ["--cfg", "b"]);
        assert!(parse_rustflags("[alias]\n", "x").unwrap().is_empty());
        assert!(parse_rustflags("[build]\nrustflags = 3\n", "x").is_err());
    }

    #[test]
    fn x86_flags_do_not_reach_other_targets() {
        let flags = |target| rustflags(&crate::workspace::root(), target).unwrap();
        let (x86, arm) = (flags("x86_64-unknown-linux-gnu"), flags("aarch64-unknown-linux-gnu"));
        assert!(x86[0].starts_with("-Ctarget-feature="));
        assert_eq!(x86[1..], arm);
    }
}
