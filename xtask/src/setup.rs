//! `setup`: installs the tools needed to build RocksDB and its bindings.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};

use crate::{subprocess, toolchain};

/// The folders where clang-sys, and therefore bindgen, looks for libclang on Linux. `*` is a wildcard.
const LIBCLANG_FOLDERS: &[&str] = &[
    "/opt/rh/llvm-toolset-*/root/usr/lib*",
    "/usr/local/llvm*/lib*",
    "/usr/local/lib*/*/*",
    "/usr/local/lib*/*",
    "/usr/local/lib*",
    "/usr/lib*/*/*",
    "/usr/lib*/*",
    "/usr/lib*",
];

/// The locations of clang's built-in headers, such as `stddef.h`, which libclang needs to parse RocksDB's header.
const CLANG_HEADERS: &[&str] =
    &["/usr/lib*/llvm-*/lib*/clang/*/include", "/usr/lib*/clang/*/include", "/usr/local/lib*/clang/*/include"];

/// The version known to work with our bindgen, preferred where the distribution has it.
const PREFERRED_LIBCLANG: u32 = 14;

/// Installs the missing tools, or fails with the command that installs them.
pub(crate) fn ensure_tools() -> Result<()> {
    let missing = missing();
    if missing.is_empty() {
        return Ok(());
    }
    let names = missing.iter().map(|tool| tool.name()).collect::<Vec<_>>().join(", ");
    eprintln!("xtask: missing: {names}");
    if !runs(Command::new("apt-get").arg("--version")) {
        bail!("{names} cannot be installed from here without apt-get; install them with this system's package manager");
    }
    let mut packages = packages(&missing)?;
    let Some(prefix) = root_prefix()? else {
        bail!("{names} must be installed first: sudo {}", install_line(&packages.unwrap_or_else(fallback)));
    };
    if packages.is_none() {
        subprocess::finish(command(prefix, &["apt-get", "update"]))?;
        packages = self::packages(&missing)?;
    }
    let packages = packages.context("no package libclang1-NN is known to apt; add the distribution's repositories")?;
    let line = install_line(&packages);
    subprocess::finish(command(prefix, &line.split(' ').collect::<Vec<_>>()))?;
    let missing = self::missing();
    if let Some(tool) = missing.first() {
        bail!("{} is still missing after `{line}`", tool.name());
    }
    Ok(())
}

/// Installs the programs with which the harness partitions nodes, cuts their power and changes their clocks, if that needs no password.
/// Without them, the harness reports the faults that it skips.
pub(crate) fn try_install_fault_tools() -> Result<()> {
    try_install("nftables", &["nft", "iptables"], "partitions")?;
    try_install("xfsprogs", &["xfs_io"], "power failures")?;
    try_install("faketime", &["faketime"], "clock faults")
}

fn try_install(package: &str, programs: &[&str], faults: &str) -> Result<()> {
    if programs.iter().any(|program| Command::new(program).arg("--version").output().is_ok()) {
        return Ok(());
    }
    let Some(prefix) = root_prefix()? else { return Ok(()) };
    if !runs(Command::new("apt-get").arg("--version")) {
        return Ok(());
    }
    let line = install_line(&[package.to_owned()]);
    let install = || subprocess::finish(command(prefix, &line.split(' ').collect::<Vec<_>>()));
    // A fresh system may have no package lists yet.
    if install().is_err()
        && subprocess::finish(command(prefix, &["apt-get", "update"])).and_then(|()| install()).is_err()
    {
        eprintln!("xtask: {package} cannot be installed; {faults} are skipped");
    }
    Ok(())
}

/// Returns the prefix that runs a command as root, or `None` if that would prompt for a password.
fn root_prefix() -> Result<Option<&'static [&'static str]>> {
    if toolchain::output(Command::new("id").arg("-u"))?.trim() == "0" {
        return Ok(Some(&[]));
    }
    Ok(runs(Command::new("sudo").args(["-n", "true"])).then_some(&["sudo", "-n"]))
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Tool {
    Libclang,
    Cxx,
    Git,
}

impl Tool {
    fn name(self) -> &'static str {
        match self {
            Self::Libclang => "libclang with its headers",
            Self::Cxx => "a C++ compiler",
            Self::Git => "git",
        }
    }
}

fn missing() -> Vec<Tool> {
    let mut missing = Vec::new();
    if !has_libclang() {
        missing.push(Tool::Libclang);
    }
    if toolchain::cxx_version().is_err() {
        missing.push(Tool::Cxx);
    }
    if !runs(Command::new("git").arg("--version")) {
        missing.push(Tool::Git);
    }
    missing
}

fn has_libclang() -> bool {
    // If `LIBCLANG_PATH` is set, assume that this libclang can find its own headers.
    if let Some(path) = std::env::var_os("LIBCLANG_PATH").map(PathBuf::from) {
        return path.is_file() || holds_libclang(&path);
    }
    let libraries = LIBCLANG_FOLDERS.iter().flat_map(|pattern| expand(pattern));
    let mut headers = CLANG_HEADERS.iter().flat_map(|pattern| expand(pattern));
    libraries.into_iter().any(|folder| holds_libclang(&folder))
        && headers.any(|folder| folder.join("stddef.h").is_file())
}

fn holds_libclang(folder: &Path) -> bool {
    let Ok(entries) = folder.read_dir() else { return false };
    entries.flatten().any(|entry| is_libclang(&entry.file_name().to_string_lossy()) && entry.path().is_file())
}

/// Whether clang-sys would load a library with this file name. `libclang-cpp` has a different interface.
fn is_libclang(name: &str) -> bool {
    let Some((stem, version)) = name.split_once(".so") else { return false };
    let known = stem == "libclang" || stem.strip_prefix("libclang-").is_some_and(is_version);
    known && (version.is_empty() || version.strip_prefix('.').is_some_and(is_version))
}

fn is_version(text: &str) -> bool {
    !text.is_empty() && text.split('.').all(|part| part.parse::<u32>().is_ok())
}

/// Lists the folders that match an absolute pattern whose parts may hold one `*` each.
fn expand(pattern: &str) -> Vec<PathBuf> {
    let mut found = vec![PathBuf::from("/")];
    for part in pattern.split('/').filter(|part| !part.is_empty()) {
        found = match part.split_once('*') {
            None => found.into_iter().map(|folder| folder.join(part)).filter(|folder| folder.is_dir()).collect(),
            Some((start, end)) => found.iter().flat_map(|folder| children(folder, start, end)).collect(),
        };
    }
    found
}

fn children(folder: &Path, start: &str, end: &str) -> Vec<PathBuf> {
    let Ok(entries) = folder.read_dir() else { return Vec::new() };
    let paths = entries.flatten().filter(|entry| {
        let name = entry.file_name();
        let name = name.to_string_lossy();
        name.starts_with(start) && name.ends_with(end) && entry.path().is_dir()
    });
    paths.map(|entry| entry.path()).collect()
}

/// Returns the Debian packages that provide these tools, or `None` if apt knows no libclang, which `apt-get update` may
/// fix.
fn packages(missing: &[Tool]) -> Result<Option<Vec<String>>> {
    let mut packages = Vec::new();
    for tool in missing {
        match tool {
            Tool::Libclang => {
                let known = toolchain::output(Command::new("apt-cache").args(["pkgnames", "libclang1-"]))?;
                let Some(version) = choose_libclang(&known) else { return Ok(None) };
                packages.extend(libclang_packages(version));
            }
            Tool::Cxx => packages.push("g++".to_owned()),
            Tool::Git => packages.push("git".to_owned()),
        }
    }
    Ok(Some(packages))
}

fn fallback() -> Vec<String> {
    let mut packages = Vec::from(libclang_packages(PREFERRED_LIBCLANG));
    packages.push("g++".to_owned());
    packages
}

fn libclang_packages(version: u32) -> [String; 2] {
    [format!("libclang1-{version}"), format!("libclang-common-{version}-dev")]
}

fn choose_libclang(package_names: &str) -> Option<u32> {
    let versions = package_names.lines().filter_map(|name| name.trim().strip_prefix("libclang1-")?.parse::<u32>().ok());
    let versions: BTreeSet<u32> = versions.collect();
    versions.get(&PREFERRED_LIBCLANG).or_else(|| versions.last()).copied()
}

fn install_line(packages: &[String]) -> String {
    format!("apt-get install -y --no-install-recommends {}", packages.join(" "))
}

fn command(prefix: &[&str], words: &[&str]) -> Command {
    let mut all = prefix.iter().chain(words);
    // INVARIANT: every caller passes a program.
    let mut command = Command::new(all.next().expect("a command has a program"));
    command.args(all).env("DEBIAN_FRONTEND", "noninteractive");
    // The stdout of xtask is reserved for output that other programs read.
    command.stdout(std::io::stderr());
    command
}

fn runs(command: &mut Command) -> bool {
    command.output().is_ok_and(|output| output.status.success())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn libclang_is_recognized_by_the_names_that_bindgen_loads() {
        for name in ["libclang.so", "libclang.so.1", "libclang-14.so", "libclang-14.so.14.0.6", "libclang.so.18.1"] {
            assert!(is_libclang(name), "{name}");
        }
        for name in ["libclang-cpp.so.14", "libclang.a", "libclang.so.txt", "libclangBasic.so", "libclang-.so"] {
            assert!(!is_libclang(name), "{name}");
        }
    }

    #[test]
    fn the_known_version_is_preferred_to_the_newest() {
        assert_eq!(choose_libclang("libclang1-9\nlibclang1-14\nlibclang1-19\nlibclang1-14-dbgsym"), Some(14));
        assert_eq!(choose_libclang("libclang1-9\nlibclang1-18\nlibclang1-17t64"), Some(18));
        assert_eq!(choose_libclang(""), None);
    }

    #[test]
    fn patterns_expand_over_folders_only() {
        assert!(expand("/us*/lib*").contains(&PathBuf::from("/usr/lib")));
        assert!(expand("/etc/passwd/*").is_empty());
    }
}
