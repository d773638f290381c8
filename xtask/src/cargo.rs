//! The one place that starts cargo, in the environment that every build of this workspace needs.
//!
//! Intermediate artefacts go to the cache, so that a fresh clone compiles its own crates only; final binaries stay in
//! `target` of the checkout. `.cargo/config.toml` says how checkouts are kept apart in the shared folder.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::rocksdb::{self, Library};
use crate::{cache, setup, subprocess, toolchain, workspace};

/// Every development build selects the whole workspace and these features, which enable fault injection and test support. Cargo unifies the
/// features of what it builds together, so any other selection would compile the same crates again.
const FEATURES: &str = "portcullis/planted-faults,portcullis-lease/planted-faults,portcullis-sim/mutants,\
    portcullis-machine/test-support,portcullis-eval/test-support,portcullis-storage/test-support";

/// The feature of the binaries that only `interop` and `failover` run.
pub(crate) const TOOLS: &str = "portcullis-tests/tools";

/// Variables of the caller that would change what is built: they override `.cargo/config.toml`, move the results, or
/// describe xtask's own package to build scripts that watch them.
const DROPPED: &[&str] = &[
    "CARGO_BUILD_RUSTFLAGS",
    "CARGO_BUILD_TARGET",
    "CARGO_BUILD_TARGET_DIR",
    "CARGO_ENCODED_RUSTFLAGS",
    "OUT_DIR",
    "ROCKSDB_COMPILE",
    "ROCKSDB_RPATH",
    "ROCKSDB_STATIC",
    "RUSTC_WORKSPACE_WRAPPER",
    "RUSTFLAGS",
];
const DROPPED_PREFIXES: &[&str] = &["CARGO_BIN_", "CARGO_CRATE_", "CARGO_MANIFEST_", "CARGO_PKG_", "CARGO_PRIMARY_"];

/// Cargo, ready to build this workspace.
pub(crate) struct Cargo {
    root: PathBuf,
    exports: Vec<(&'static str, OsString)>,
}

impl Cargo {
    /// Installs what test builds need.
    pub(crate) fn prepare(root: &Path) -> Result<Self> {
        setup::ensure_tools()?;
        Self::linking(root, rocksdb::for_tests(root, &workspace::metadata(root)?)?)
    }

    /// Installs what release builds need, and compiles RocksDB if it is not cached.
    pub(crate) fn prepare_release(root: &Path) -> Result<Self> {
        setup::ensure_tools()?;
        Self::linking(root, rocksdb::for_releases(root, &workspace::metadata(root)?)?)
    }

    fn linking(root: &Path, rocksdb: Library) -> Result<Self> {
        let mut exports = vec![("CARGO_BUILD_BUILD_DIR", cache::root()?.join("build").into_os_string())];
        exports.extend(match rocksdb {
            // `.cargo/rustc` turns the second variable into a linker argument.
            Library::Shared(folder) => [("ROCKSDB_LIB_DIR", folder.clone().into()), ("ROCKSDB_RPATH", folder.into())],
            Library::Static(folder) => [("ROCKSDB_LIB_DIR", folder.into()), ("ROCKSDB_STATIC", "1".into())],
        });
        Ok(Self { root: root.to_path_buf(), exports })
    }

    /// The variables that make a plain `cargo` build like xtask does.
    pub(crate) fn exports(&self) -> &[(&'static str, OsString)] {
        &self.exports
    }

    /// The root of the workspace.
    pub(crate) fn root(&self) -> &Path {
        &self.root
    }

    /// The folder for final artefacts.
    pub(crate) fn target(&self) -> PathBuf {
        self.root.join("target")
    }

    /// The path of a binary of the development build.
    pub(crate) fn binary(&self, name: &str) -> PathBuf {
        self.target().join("debug").join(name)
    }

    /// Builds the development targets that these arguments select.
    pub(crate) fn build(&self, targets: &[&str]) -> Result<()> {
        let mut command = self.workspace_command("build");
        // Cargo adds the features of dev-dependencies only if it is asked for tests, benchmarks or examples, and without them
        // it would compile most crates again. The workspace has no example targets, so this selects nothing more.
        // Without `portcullis`, it would give a dependency of macros another profile, with the same result.
        command.args(targets).args(["--examples", "--bin", "portcullis"]);
        subprocess::finish(command)
    }

    /// Prepares a cargo subcommand with the packages and features of the development build.
    pub(crate) fn workspace_command(&self, subcommand: &str) -> Command {
        self.command([subcommand, "--locked", "--workspace", "--features", FEATURES])
    }

    /// Runs cargo and waits; an exit code other than zero is an error.
    pub(crate) fn run<'a>(&self, args: impl IntoIterator<Item = &'a str>) -> Result<()> {
        subprocess::finish(self.command(args))
    }

    /// Prepares a cargo command in the root of the checkout.
    pub(crate) fn command<'a>(&self, args: impl IntoIterator<Item = &'a str>) -> Command {
        let mut command = Command::new(toolchain::cargo());
        command.args(args).current_dir(&self.root);
        clean_environment(&mut command);
        command.env("CARGO_TARGET_DIR", self.target());
        command.envs(self.exports.iter().map(|(name, value)| (name, value)));
        command
    }
}

/// Removes the inherited variables that would change a build.
pub(crate) fn clean_environment(command: &mut Command) {
    for (name, _) in std::env::vars_os() {
        if name.to_str().is_some_and(is_dropped) {
            command.env_remove(name);
        }
    }
}

fn is_dropped(name: &str) -> bool {
    DROPPED.contains(&name) || DROPPED_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn variables_that_change_the_build_do_not_reach_cargo() {
        for name in ["RUSTFLAGS", "CARGO_PKG_VERSION", "CARGO_MANIFEST_DIR", "RUSTC_WORKSPACE_WRAPPER"] {
            assert!(is_dropped(name), "{name}");
        }
        for name in ["PATH", "CARGO_HOME", "CARGO_NET_OFFLINE", "CARGO_TERM_COLOR", "RUSTUP_TOOLCHAIN"] {
            assert!(!is_dropped(name), "{name}");
        }
    }
}
