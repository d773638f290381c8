//! Records the git commit for `portcullis version`, and sets linker options.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The paths, relative to the workspace, whose uncommitted changes make the binary differ from its commit.
const SOURCES: [&str; 4] = ["crates", "proto", "Cargo.toml", "Cargo.lock"];

fn main() {
    println!("cargo::rerun-if-env-changed=PORTCULLIS_COMMIT");
    // A build from a source archive has no repository, so its packager may name the commit.
    let commit = std::env::var("PORTCULLIS_COMMIT").ok().or_else(from_git);
    println!("cargo::rustc-env=PORTCULLIS_BUILD_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    // Many crates instantiate the same generic functions. Only on this target is the default linker one that can merge them.
    let is = |name, value| std::env::var(name).is_ok_and(|found| found == value);
    if is("PROFILE", "release") && is("TARGET", "x86_64-unknown-linux-gnu") && uses_bundled_linker() {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
        // Merges strings that end alike.
        println!("cargo::rustc-link-arg-bins=-Wl,-O2");
    }
}

/// Returns whether the toolchain ships its own linker, which a distribution's may not, and no other is configured.
fn uses_bundled_linker() -> bool {
    let flags = std::env::var("CARGO_ENCODED_RUSTFLAGS").unwrap_or_default();
    if std::env::var_os("RUSTC_LINKER").is_some() || flags.contains("link") {
        return false;
    }
    let libraries = std::env::var_os("RUSTC")
        .and_then(|rustc| Command::new(rustc).args(["--print", "target-libdir"]).output().ok());
    libraries.is_some_and(|output| {
        Path::new(String::from_utf8_lossy(&output.stdout).trim()).join("../bin/gcc-ld/ld.lld").exists()
    })
}

fn from_git() -> Option<String> {
    let root = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR")?).parent()?.parent()?.to_owned();
    // Without this test, sources unpacked inside another repository would report that repository's commit.
    if !root.join(".git").exists() {
        return None;
    }
    let branch = git(&root, &["symbolic-ref", "--quiet", "HEAD"]);
    let references = ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref());
    let references = references.filter_map(|name| git(&root, &["rev-parse", "--git-path", name]));
    // Cargo would rerun this script on every build if it watched a missing file.
    for path in references.chain(SOURCES.map(String::from)).map(|path| root.join(path)).filter(|path| path.exists()) {
        println!("cargo::rerun-if-changed={}", path.display());
    }
    let commit = git(&root, &["rev-parse", "--short=12", "HEAD"])?;
    let changes = git(&root, &[&["status", "--porcelain", "--"], &SOURCES[..]].concat())?;
    Some(if changes.is_empty() { commit } else { format!("{commit}-modified") })
}

fn git(root: &Path, args: &[&str]) -> Option<String> {
    let output = Command::new("git").arg("--no-optional-locks").args(args).current_dir(root).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
