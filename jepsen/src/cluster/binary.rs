//! The binary under test.

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};

/// The environment variable that locates the binary if the flag is absent.
const VARIABLE: &str = "PORTCULLIS_BIN";

/// Returns the path of `portcullis` from the flag, else the environment, else this program's directory.
pub fn find(flag: Option<&Path>) -> anyhow::Result<PathBuf> {
    let beside = || Some(std::env::current_exe().ok()?.parent()?.join("portcullis"));
    let path = flag.map(Path::to_path_buf).or_else(|| std::env::var_os(VARIABLE).map(PathBuf::from)).or_else(beside);
    let path = path.with_context(|| format!("specify the `portcullis` binary with --binary or {VARIABLE}"))?;
    if !path.is_file() {
        bail!("there is no binary at `{}`: specify it with --binary or {VARIABLE}", path.display());
    }
    Ok(path.canonicalize()?)
}
