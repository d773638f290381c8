//! The clients in `sdk/` and the example application. Each has scripts that install their own tools into a folder of the cache.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cargo::Cargo;
use crate::{cache, files, subprocess, toolchain};

/// A folder in another language than Rust, with a script `check.sh`.
pub(crate) struct Package {
    pub(crate) name: &'static str,
    folder: &'static str,
    /// A command that succeeds if the language is installed.
    probe: &'static [&'static str],
    pub(crate) needs: &'static str,
}

const PYTHON_PROBE: &[&str] = &["python3", "-c", "import ensurepip"];
const PYTHON: Package =
    Package { name: "python", folder: "sdk/python", probe: PYTHON_PROBE, needs: "Python with `venv`" };
const GO: Package = Package { name: "go", folder: "sdk/go", probe: &["go", "version"], needs: "Go" };
const TYPESCRIPT: Package =
    Package { name: "node", folder: "sdk/typescript", probe: &["npm", "--version"], needs: "Node.js with npm" };
const APPLICATION: Package = Package { name: "example", folder: "examples/documents", ..PYTHON };
pub(crate) const PACKAGES: [Package; 4] = [PYTHON, GO, TYPESCRIPT, APPLICATION];

impl Package {
    pub(crate) fn has_toolchain(&self) -> bool {
        toolchain::output(Command::new(self.probe[0]).args(&self.probe[1..])).is_ok()
    }

    /// Runs one of its scripts with the binary that is already built. Returns the script's folder in the cache.
    pub(crate) fn run(&self, cargo: &Cargo, checkout: &Path, script: &str) -> Result<PathBuf> {
        let folder = cache::root()?.join(format!("sdk-{}", self.name));
        let _lock = files::lock(&folder.with_added_extension("lock"), &format!("tests `{}`", self.folder))?;
        std::fs::create_dir_all(&folder)?;
        let mut command = Command::new(checkout.join(self.folder).join(script));
        command.arg(&folder).env("PORTCULLIS_BIN", cargo.binary("portcullis"));
        subprocess::finish(command)?;
        Ok(folder)
    }
}

/// Installs each client as its users would, and runs the shared scenarios on all of them.
pub(crate) fn scenarios(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis", "--bin", "sdk-driver"])?;
    let install = |package: Package| package.run(cargo, cargo.root(), "driver.sh");
    let python = install(PYTHON)?;
    let drivers = [
        ("rust", cargo.binary("sdk-driver")),
        ("python", python.join("driver")),
        ("python-async", python.join("driver-async")),
        ("go", install(GO)?.join("driver")),
        ("typescript", install(TYPESCRIPT)?.join("driver")),
    ];
    let mut runner = Command::new("python3");
    runner.arg("-B").arg(cargo.root().join("tests/interop/sdk/run.py")).arg(cargo.binary("portcullis"));
    for (name, driver) in drivers {
        let mut argument = OsString::from(format!("{name}="));
        argument.push(driver);
        runner.arg(argument);
    }
    subprocess::finish(runner)
}

/// Tests the example application against PostgreSQL.
pub(crate) fn application(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    APPLICATION.run(cargo, cargo.root(), "test.sh").map(drop)
}
