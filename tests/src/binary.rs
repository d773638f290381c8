//! The binary under test.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, bail, ensure};

/// Names the binary. `cargo xtask test` sets it.
const VARIABLE: &str = "PORTCULLIS_BIN";

/// Returns the path of `portcullis`: the one in the environment, or else the one that cargo built with the tests.
pub fn portcullis() -> anyhow::Result<PathBuf> {
    if let Some(path) = std::env::var_os(VARIABLE).map(PathBuf::from) {
        if !path.is_file() {
            bail!("{VARIABLE}: `{}` is not a file: name the binary `portcullis`, or unset it", path.display());
        }
        return Ok(std::path::absolute(path)?);
    }
    // A test executable is `PROFILE/deps/NAME`. With a separate build folder, the binary is in the target folder instead.
    let test = std::env::current_exe()?;
    let profile = test.ancestors().nth(2).context("the test executable is not in a profile's folder")?;
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().context("the package has no parent folder")?;
    let target = root.join(std::env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let candidates =
        [profile.join("portcullis"), target.join(profile.file_name().unwrap_or_default()).join("portcullis")];
    candidates.into_iter().find(|path| path.is_file()).with_context(|| {
        format!("`portcullis` is not built: run `cargo test` or `cargo xtask test --black-box`, or set {VARIABLE}")
    })
}

/// Copies `portcullis` into a folder, for a user who may not be able to read the original. The libraries that it loads from the
/// cache are copied too, so set `LD_LIBRARY_PATH` to the folder.
pub fn copy_to(folder: &Path) -> anyhow::Result<PathBuf> {
    let (original, copy) = (portcullis()?, folder.join("portcullis"));
    // If this process wrote the copy, a child of another test could inherit the open file and prevent its execution.
    ensure!(Command::new("cp").arg(&original).arg(&copy).status()?.success(), "cannot copy `{}`", original.display());
    let Some(cache) = std::env::var_os("ROCKSDB_RPATH") else { return Ok(copy) };
    let libraries = String::from_utf8(Command::new("ldd").arg(&original).output()?.stdout)?;
    for line in libraries.lines() {
        if let Some((name, rest)) = line.trim().split_once(" => ")
            && let Some((path, _address)) = rest.rsplit_once(" (")
            && Path::new(path).starts_with(&cache)
        {
            std::fs::copy(path, folder.join(name))?;
        }
    }
    Ok(copy)
}
