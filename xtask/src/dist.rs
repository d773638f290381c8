//! `dist`: packages a binary as a tarball, a `.deb` and optionally an image, with the Helm chart, separate debug symbols and
//! checksums, in `target/dist`.
//!
//! The binary generates its own man pages and completions. The contents of the `.deb` are listed in
//! `crates/portcullis/Cargo.toml`.

mod notices;
mod pgo;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};
use data_encoding::HEXLOWER;
use sha2::{Digest, Sha256};

use crate::{build, cargo, files, subprocess, toolchain, tools, workspace};

const BINARY_BYTES_MAX: u64 = 120_000_000;
const CARGO_DEB_VERSION: &str = "3.8.0";
/// Each shell, and the name under which it looks for completions.
const COMPLETIONS: &[(&str, &str)] = &[("bash", "portcullis"), ("zsh", "_portcullis"), ("fish", "portcullis.fish")];
/// Files and folders of the checkout that the tarball contains.
const DOCUMENTS: &[&str] = &[
    "README.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "LICENSE",
    "docs",
    "deploy/portcullis.service",
    "deploy/node.toml",
    "deploy/container",
    "deploy/compose/compose.yaml",
    "deploy/helm",
];

/// The files in `target/dist`.
pub(crate) struct Packages {
    pub(crate) deb: PathBuf,
    others: Vec<PathBuf>,
}

impl Packages {
    pub(crate) fn print(&self) {
        for path in std::iter::once(&self.deb).chain(&self.others) {
            println!("{}", path.display());
        }
    }
}

/// Builds the binary that the flags ask for, and packages it.
pub(crate) fn command(root: &Path, flags: &[&str]) -> Result<Packages> {
    let others: Vec<&str> = flags.iter().copied().filter(|flag| *flag != "--image").collect();
    let binary = match others[..] {
        [] => build::with_symbols(root)?,
        ["--pgo"] => pgo::build(root)?,
        ["--binary", binary] => binary.into(),
        _ => bail!(
            "unknown arguments `{}`; `dist` takes `--image`, and either `--pgo` or `--binary FILE`",
            others.join(" ")
        ),
    };
    run(root, &binary, flags.contains(&"--image"))
}

/// Packages a binary. Its debug symbols are either in the binary or in a file `BINARY.debug` beside it.
pub(crate) fn run(root: &Path, binary: &Path, with_image: bool) -> Result<Packages> {
    ensure!(binary.is_file(), "`{}` is not a file; give the path of a `portcullis` binary", binary.display());
    let binary = std::path::absolute(binary)?;
    let version = version_of(&binary)?;
    let name = format!("portcullis-{version}-{}", toolchain::target()?);
    // cargo-deb reads generated files from the `release` folder of its target folder.
    let work = root.join("target/dist-work");
    let staged = work.join("release");
    files::create_empty_dir(&work)?;
    let staged_symbols = stage(root, &binary, &staged)?;

    let output = root.join("target/dist");
    files::create_empty_dir(&output)?;
    let symbols = output.join(format!("{name}.debug"));
    std::fs::rename(staged_symbols, &symbols).with_context(|| format!("cannot write `{}`", symbols.display()))?;
    let deb = deb(root, &work, &version, &output)?;
    let mut others = vec![symbols, chart(root, &version, &output)?];
    if with_image {
        others.push(image(root, &staged.join("portcullis"), &version, &output.join(format!("{name}.image.tar")))?);
    }
    others.push(tarball(root, &staged, &name, &output)?);
    let checksums = output.join("SHA256SUMS");
    files::write(&checksums, checksum_lines(std::iter::once(&deb).chain(&others))?)?;
    others.push(checksums);
    files::remove_dir(&work)?;
    Ok(Packages { deb, others })
}

fn version_of(binary: &Path) -> Result<String> {
    let printed = toolchain::output(Command::new(binary).arg("--version"));
    let version = printed.ok().and_then(|printed| Some(printed.strip_prefix("portcullis ")?.trim().to_owned()));
    version.with_context(|| {
        format!(
            "`{}` is not a `portcullis` binary that runs here; build one with `cargo xtask build`",
            binary.display()
        )
    })
}

/// Writes the stripped binary and the generated files to a folder, and returns the path of the debug symbols.
fn stage(root: &Path, binary: &Path, folder: &Path) -> Result<PathBuf> {
    let stripped = folder.join("portcullis");
    if build::symbols_of(binary).is_file() {
        files::copy(binary, &stripped)?;
        files::copy(&build::symbols_of(binary), &build::symbols_of(&stripped))?;
    } else {
        build::split_symbols(binary, &stripped)?;
    }
    check_size(&stripped)?;
    for (shell, file) in COMPLETIONS {
        let script = toolchain::output(Command::new(&stripped).args(["completion", shell]))?;
        files::write(&folder.join("completions").join(file), script)?;
    }
    let man = folder.join("man");
    toolchain::output(Command::new(&stripped).arg("man").arg(&man))?;
    toolchain::output(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&man))?;
    files::write(&folder.join("THIRD-PARTY-NOTICES"), notices::text(&workspace::metadata(root)?)?)?;
    Ok(build::symbols_of(&stripped))
}

/// Holds release builds to the size limit. A development build may be larger, and is packaged with a warning.
fn check_size(binary: &Path) -> Result<()> {
    let bytes = std::fs::metadata(binary)?.len();
    eprintln!("xtask: the stripped binary has {bytes} bytes");
    if toolchain::output(Command::new(binary).arg("version"))?.contains("test build") {
        eprintln!("xtask: warning: this is a test build with fault hooks; do not publish these packages");
        return Ok(());
    }
    ensure!(
        bytes <= BINARY_BYTES_MAX,
        "the stripped binary has {bytes} bytes, and the limit is {BINARY_BYTES_MAX}; package a release build, or make it smaller"
    );
    Ok(())
}

fn deb(root: &Path, work: &Path, version: &str, output: &Path) -> Result<PathBuf> {
    let mut command = Command::new(tools::cargo_tool("cargo-deb", CARGO_DEB_VERSION)?);
    cargo::clean_environment(&mut command);
    command.args(["--package", "portcullis", "--locked", "--no-build", "--no-strip"]);
    command.args(["--compress-system", "--compress-type", "gz", "--deb-version", &format!("{version}-1")]);
    command.arg("--output").arg(output).current_dir(root).env("CARGO_TARGET_DIR", work);
    // `toolchain::output` would hide warnings.
    let finished = command.stderr(std::process::Stdio::inherit()).output().context("cannot start cargo-deb")?;
    ensure!(finished.status.success(), "cargo-deb ended with {}", finished.status);
    let printed = String::from_utf8_lossy(&finished.stdout);
    Ok(printed.lines().next_back().context("cargo-deb did not print the path of the package")?.into())
}

/// Adds the documents to the staged folder and archives it under `name`.
fn tarball(root: &Path, staged: &Path, name: &str, output: &Path) -> Result<PathBuf> {
    toolchain::output(Command::new("cp").args(["-R", "--parents"]).args(DOCUMENTS).arg(staged).current_dir(root))?;
    let folder = staged.with_file_name(name);
    std::fs::rename(staged, &folder).with_context(|| format!("cannot create `{}`", folder.display()))?;
    let tarball = output.join(format!("{name}.tar.gz"));
    archive(&folder.with_file_name(""), name, &tarball)?;
    Ok(tarball)
}

/// Packages the Helm chart, which is an archive of its folder.
fn chart(root: &Path, version: &str, output: &Path) -> Result<PathBuf> {
    let chart = output.join(format!("portcullis-{version}.tgz"));
    archive(&root.join("deploy/helm"), "portcullis", &chart)?;
    Ok(chart)
}

/// Builds the container image, and saves it as a file for `docker load` or `podman load`.
fn image(root: &Path, binary: &Path, version: &str, file: &Path) -> Result<PathBuf> {
    let tag = format!("localhost/portcullis:{version}");
    let mut build = Command::new(root.join("deploy/container/build.sh"));
    build.arg(binary).arg(&tag).arg(file).stdout(std::io::stderr());
    subprocess::finish(build)
        .context("cannot build the image; it needs buildah, or BUILDER=podman or BUILDER=docker")?;
    Ok(file.to_owned())
}

fn archive(parent: &Path, name: &str, file: &Path) -> Result<()> {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--gzip", "--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mode=u+w,go=rX"]);
    tar.arg("--file").arg(file).arg("--directory").arg(parent).arg(name);
    subprocess::finish(tar)
}

/// Returns checksums in the format that `sha256sum --check` reads.
fn checksum_lines<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> Result<String> {
    let mut lines = String::new();
    for path in paths {
        let name = path.file_name().context("a package has no file name")?;
        writeln!(lines, "{}  {}", HEXLOWER.encode(&Sha256::digest(files::read(path)?)), name.display())?;
    }
    Ok(lines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::Scratch;

    #[test]
    fn checksums_have_the_format_of_sha256sum() {
        let scratch = Scratch::new("checksum-test").unwrap();
        let path = scratch.0.join("a.deb");
        files::write(&path, "abc").unwrap();
        let expected = "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad  a.deb\n";
        assert_eq!(checksum_lines([&path]).unwrap(), expected);
    }

    #[test]
    fn a_file_that_is_not_portcullis_is_refused() {
        let scratch = Scratch::new("dist-test").unwrap();
        let path = scratch.0.join("notes.txt");
        let error = || run(&scratch.0, &path, false).err().unwrap().to_string();
        assert!(error().contains("notes.txt` is not a file"), "{}", error());
        files::write(&path, "text").unwrap();
        assert!(error().contains("cargo xtask build"), "{}", error());
    }
}
