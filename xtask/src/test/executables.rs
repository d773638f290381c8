//! Builds the test executables once and runs them directly, because cargo cannot give them different arguments or leave
//! one out.

use std::ffi::OsString;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use cargo_metadata::Message;

use crate::cargo::{self, Cargo};
use crate::{subprocess, toolchain};

/// The executable that tests real processes.
pub(super) const BLACK_BOX: &str = "black_box";
/// Names the binary that black-box tests start.
pub(super) const BINARY_VARIABLE: &str = "PORTCULLIS_BIN";

/// Black-box tests mostly wait, and their harness limits how many clusters run at once.
const BLACK_BOX_THREADS_PER_CORE: usize = 6;
/// Names the folder of validation files that are not in the tree. Tests that need it report when it is not set.
const CONFORMANCE_VARIABLE: &str = "PORTCULLIS_CONFORMANCE";
/// The default for that folder, relative to the checkout.
const CONFORMANCE_DEFAULT: &str = "../shared/conformance";

/// The test executables of one build.
pub(super) struct Executables {
    all: Vec<Executable>,
    environment: Vec<(&'static str, OsString)>,
}

struct Executable {
    target: String,
    path: PathBuf,
    package_folder: PathBuf,
}

impl Executables {
    /// Builds the targets that these cargo arguments select.
    pub(super) fn build(cargo: &Cargo, checkout: &Path, targets: &[&str]) -> Result<Self> {
        let mut command = cargo.workspace_command("build");
        command.args(targets).arg("--message-format=json-render-diagnostics").stdout(Stdio::piped());
        let mut child = command.spawn().context("cannot start cargo")?;
        let messages = BufReader::new(child.stdout.take().context("cargo has no output")?);
        let mut all = Vec::new();
        for message in Message::parse_stream(messages) {
            if let Message::CompilerArtifact(artifact) = message.context("cannot read cargo's messages")?
                && let Some(path) = artifact.executable
                && artifact.profile.test
            {
                let package_folder = artifact.manifest_path.with_file_name("").into();
                all.push(Executable { target: artifact.target.name, path: path.into(), package_folder });
            }
        }
        let status = child.wait().context("cannot wait for cargo")?;
        ensure!(status.success(), "the build ended with {status}");
        all.sort_by(|a, b| (&a.package_folder, &a.target).cmp(&(&b.package_folder, &b.target)));

        let mut environment = cargo.exports().to_vec();
        environment.push((BINARY_VARIABLE, cargo.binary("portcullis").into()));
        if std::env::var_os(CONFORMANCE_VARIABLE).is_none()
            && let Ok(folder) = checkout.join(CONFORMANCE_DEFAULT).canonicalize()
        {
            environment.push((CONFORMANCE_VARIABLE, folder.into()));
        }
        Ok(Self { all, environment })
    }

    /// Runs every executable except the black-box tests, even after a failure.
    pub(super) fn run_unit_tests(&self, filters: &[&str]) -> Result<()> {
        let mut failed = Vec::new();
        for executable in self.all.iter().filter(|executable| executable.target != BLACK_BOX) {
            eprintln!("-- {}", executable.target);
            if !subprocess::status(self.prepare(executable).args(filters))?.success() {
                failed.push(executable.target.as_str());
            }
        }
        ensure!(failed.is_empty(), "tests failed in {}", failed.join(", "));
        Ok(())
    }

    /// Prepares a run of the black-box tests.
    pub(super) fn black_box(&self, filters: &[&str]) -> Result<Command> {
        let mut command = self.command(BLACK_BOX)?;
        if std::env::var_os("RUST_TEST_THREADS").is_none() {
            let cores = std::thread::available_parallelism().map_or(1, usize::from);
            command.env("RUST_TEST_THREADS", (cores * BLACK_BOX_THREADS_PER_CORE).to_string());
        }
        command.args(filters);
        Ok(command)
    }

    /// Fails if the filters select no test, which would otherwise look like a pass.
    pub(super) fn require_match(&self, filters: &[&str]) -> Result<()> {
        if filters.is_empty() || filters.contains(&"--list") {
            return Ok(());
        }
        for executable in &self.all {
            let listed = toolchain::output(self.prepare(executable).arg("--list").args(filters))?;
            if listed.lines().any(|line| line.ends_with(": test")) {
                return Ok(());
            }
        }
        anyhow::bail!("no test matches `{}`; give a part of a test's name, or `--list` to see them", filters.join(" "))
    }

    /// Prepares a run of the executable of this target.
    fn command(&self, target: &str) -> Result<Command> {
        let found = self.all.iter().find(|executable| executable.target == target);
        Ok(self.prepare(found.with_context(|| format!("cargo built no test `{target}`"))?))
    }

    /// Sets the working directory and the manifest folder as `cargo test` does.
    fn prepare(&self, executable: &Executable) -> Command {
        let mut command = Command::new(&executable.path);
        cargo::clean_environment(&mut command);
        command.current_dir(&executable.package_folder).env("CARGO_MANIFEST_DIR", &executable.package_folder);
        command.envs(self.environment.iter().map(|(name, value)| (name, value)));
        command
    }
}
