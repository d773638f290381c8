//! The root of the checkout and its cargo metadata.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use cargo_metadata::{Metadata, MetadataCommand};

use crate::toolchain;

/// Returns the root folder of the checkout.
///
/// `cargo run` passes the location of xtask's manifest at run time. If the binary is started directly, the compile-time
/// path is used.
pub(crate) fn root() -> PathBuf {
    let manifest_dir = std::env::var_os("CARGO_MANIFEST_DIR").map(PathBuf::from);
    let manifest_dir = manifest_dir.unwrap_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")));
    // INVARIANT: xtask's manifest is one folder below the root.
    manifest_dir.parent().expect("xtask is a folder of the checkout").to_path_buf()
}

/// Reads the dependency graph as Cargo.lock resolves it for this machine's target.
pub(crate) fn metadata(root: &Path) -> Result<Metadata> {
    MetadataCommand::new()
        .manifest_path(root.join("Cargo.toml"))
        .other_options(["--filter-platform".to_owned(), toolchain::target()?])
        .exec()
        .with_context(|| format!("cargo metadata failed in `{}`; fix the manifest that it reports", root.display()))
}
