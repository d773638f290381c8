//! The files and the binary of the last release, from git history. The rolling upgrade starts from the binary, which is built once
//! and then cached.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{cache, files, subprocess, toolchain};

/// The commit of the last release.
pub(crate) const COMMIT: &str = "98de3763";
/// Its version, as the changelog names it.
#[cfg(test)]
pub(crate) const VERSION: &str = "0.6.0";
const WRAPPER: &str = ".cargo/rustc";

/// The release runs only for a minute under a light load, so optimising it would cost far more than it saves.
const PROFILE: &[&str] =
    &["profile.dev.opt-level=0", "profile.dev.incremental=false", "profile.dev.package.\"*\".opt-level=0"];

/// Returns the path of the released binary, building it from the history of `checkout` if it is not cached.
pub(crate) fn binary(checkout: &Path) -> Result<PathBuf> {
    let folder = cache::root()?.join("releases").join(COMMIT);
    let binary = folder.join("portcullis");
    let _lock = files::lock(&folder.with_extension("lock"), "builds the last release")?;
    if binary.is_file() {
        return Ok(binary);
    }
    let source = folder.join("source");
    export(checkout, COMMIT, &source)?;
    eprintln!("xtask: building release {COMMIT} into `{}`", folder.display());
    // The release's own wrapper does not pass on the location of a shared RocksDB.
    files::copy(&checkout.join(WRAPPER), &source.join(WRAPPER))?;
    let cargo = Cargo::prepare(&source)?;
    let settings = PROFILE.iter().flat_map(|setting| ["--config", setting]);
    cargo.run(["build", "--locked", "--workspace", "--bin", "portcullis"].into_iter().chain(settings))?;
    files::replace(&cargo.binary("portcullis"), &binary)?;
    files::remove_dir(&source)?;
    Ok(binary)
}

/// Writes the files of a commit to a folder.
pub(crate) fn export(checkout: &Path, commit: &str, folder: &Path) -> Result<()> {
    let git = || {
        let mut git = Command::new("git");
        git.current_dir(checkout);
        git
    };
    toolchain::output(git().args(["cat-file", "-e", &format!("{commit}^{{commit}}")])).with_context(|| {
        format!("the released commit `{commit}` is not in this clone; if it is shallow, run `git fetch --unshallow`")
    })?;
    files::create_empty_dir(folder)?;
    let archive = folder.join("source.tar");
    toolchain::output(git().args(["archive", "--output"]).arg(&archive).arg(commit))?;
    let mut unpack = Command::new("tar");
    unpack.arg("-xf").arg(&archive).current_dir(folder);
    subprocess::finish(unpack)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Scratch;

    #[test]
    fn a_commit_is_exported_and_a_missing_one_names_the_remedy() {
        let scratch = Scratch::new("export-test").unwrap();
        let (clone, exported) = (scratch.0.join("clone"), scratch.0.join("exported"));
        files::write(&clone.join("src/lib.rs"), "released").unwrap();
        for args in ["init", "add .", "-c user.name=a -c user.email=a@b -c commit.gpgsign=false commit -m release"] {
            let mut git = Command::new("git");
            // Inside a git hook, these name the repository under test.
            git.env_remove("GIT_DIR").env_remove("GIT_INDEX_FILE");
            toolchain::output(git.args(args.split(' ')).current_dir(&clone)).unwrap();
        }
        export(&clone, "HEAD", &exported).unwrap();
        assert_eq!(files::read(&exported.join("src/lib.rs")).unwrap(), b"released");
        let error = export(&clone, "0123456", &exported).unwrap_err().to_string();
        assert!(error.contains("`0123456`") && error.contains("git fetch --unshallow"), "{error}");
    }
}
