//! Installs pinned third-party programs into the cache.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::{cache, cargo, files, subprocess, toolchain};

/// Returns a folder of the cache that `install` has filled. It is filled again whenever `versions` changes.
pub(crate) fn installed(name: &str, versions: &[u8], install: impl FnOnce(&Path) -> Result<()>) -> Result<PathBuf> {
    let folder = cache::root()?.join(name);
    let _lock = files::lock(&folder.with_added_extension("lock"), &format!("installs {name}"))?;
    // The marker is written last, so an interrupted installation is repeated.
    if !is_installed(name, versions)? {
        eprintln!("xtask: installing {name} into `{}`", folder.display());
        files::create_empty_dir(&folder)?;
        install(&folder)?;
        files::write(&folder.join("installed.txt"), versions)?;
    }
    Ok(folder)
}

/// Whether [`installed`] would find these versions in the cache.
pub(crate) fn is_installed(name: &str, versions: &[u8]) -> Result<bool> {
    let folder = cache::root()?.join(name);
    let has_versions = std::fs::read(folder.join("installed.txt")).is_ok_and(|installed| installed == versions);
    // An environment keeps the interpreter that created it, which may be too old for today's scripts.
    let version = |program: &Path| toolchain::output(Command::new(program).arg("--version")).ok();
    let has_other_python =
        || folder.join("python").exists() && version(&python(&folder)) != version("python3".as_ref());
    Ok(has_versions && !has_other_python())
}

/// Installs a tool from crates.io into the cache, and returns its binary. It is built without optimisation, because it runs briefly.
pub(crate) fn cargo_tool(name: &str, version: &str) -> Result<PathBuf> {
    let folder = installed(name, version.as_bytes(), |folder| {
        let mut install = Command::new(toolchain::cargo());
        cargo::clean_environment(&mut install);
        install.args(["install", "--locked", "--debug", "--no-default-features"]);
        install.args(["--config", "profile.dev.debug=false", "--version", version, name, "--root"]).arg(folder);
        install.env_remove("CARGO_BUILD_BUILD_DIR").env_remove("CARGO_TARGET_DIR");
        subprocess::finish(install)
    })?;
    Ok(folder.join("bin").join(name))
}

/// Returns a program from conda-forge. Without micromamba, it returns the one on the path in any version, or `None`.
pub(crate) fn conda_tool(name: &str, version: &str) -> Result<Option<PathBuf>> {
    let cached = format!("conda-{name}");
    if !is_on_path("micromamba") && !is_installed(&cached, version.as_bytes())? {
        return Ok(is_on_path(name).then(|| PathBuf::from(name)));
    }
    let install = |folder: &Path| install_conda(&folder.join("tools"), &[&format!("{name}={version}")]);
    let folder = installed(&cached, version.as_bytes(), install)
        .with_context(|| format!("cannot install {name} {version} from conda-forge"))?;
    Ok(Some(folder.join("tools/bin").join(name)))
}

pub(crate) fn is_on_path(program: &str) -> bool {
    toolchain::output(Command::new(program).arg("--version")).is_ok()
}

/// Installs the locked npm packages of the suite in `source` into `folder`.
pub(crate) fn install_npm(folder: &Path, source: &Path) -> Result<()> {
    for name in ["package.json", "package-lock.json"] {
        files::copy(&source.join(name), &folder.join(name))?;
    }
    let mut npm = Command::new("npm");
    npm.args(["ci", "--silent", "--ignore-scripts", "--no-audit"]).current_dir(folder);
    subprocess::finish(npm)
}

/// Installs packages from conda-forge. Their programs are then in `prefix/bin`.
pub(crate) fn install_conda(prefix: &Path, packages: &[&str]) -> Result<()> {
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--channel", "conda-forge", "--prefix"]).arg(prefix).args(packages);
    subprocess::finish(create)
}

/// Creates a Python environment in `folder` with the packages of a requirements file.
pub(crate) fn install_python(folder: &Path, requirements: &Path) -> Result<()> {
    let mut create = Command::new("python3");
    create.args(["-m", "venv"]).arg(folder.join("python"));
    subprocess::finish(create)?;
    let mut pip = Command::new(python(folder));
    pip.args(["-m", "pip", "install", "--quiet", "--disable-pip-version-check", "-r"]).arg(requirements);
    subprocess::finish(pip)
}

/// Returns the interpreter of the environment that [`install_python`] created.
pub(crate) fn python(folder: &Path) -> PathBuf {
    folder.join("python/bin/python")
}
