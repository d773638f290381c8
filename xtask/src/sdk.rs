//! The clients in `sdk/` and the example application. Each has scripts that install their own tools into a folder of the cache.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::Result;

use crate::cargo::{Cargo, TOOLS};
use crate::passes::Passes;
use crate::steps::Outcome;
use crate::{cache, files, subprocess, toolchain};

/// A folder in another language than Rust, with a script `check.sh`.
pub(crate) struct Package {
    pub(crate) name: &'static str,
    folder: &'static str,
    /// The paths outside its folder that its checks read.
    inputs: &'static [&'static str],
    /// A command that succeeds if the language is installed, and prints its version.
    probe: &'static [&'static str],
    needs: &'static str,
}

const PYTHON: Package = Package {
    name: "python",
    folder: "sdk/python",
    inputs: &["proto/", "examples/python/", "tests/interop/sdk/", "ruff.toml"],
    probe: &["python3", "-c", "import ensurepip, sys; print(sys.version)"],
    needs: "Python with `venv`",
};
const GO: Package = Package {
    name: "go",
    folder: "sdk/go",
    inputs: &["proto/", "examples/go/", "tests/interop/sdk/"],
    probe: &["go", "version"],
    needs: "Go",
};
const TYPESCRIPT: Package = Package {
    name: "node",
    folder: "sdk/typescript",
    inputs: &["proto/", "examples/typescript/", "tests/interop/sdk/"],
    probe: &["npm", "version"],
    needs: "Node.js with npm",
};
const JAVA: Package = Package {
    name: "java",
    folder: "sdk/java",
    inputs: &["proto/", "tests/interop/sdk/"],
    probe: &["mvn", "--batch-mode", "--version"],
    needs: "Java 25 with Maven 3.10",
};
const APPLICATION: Package =
    Package { name: "example", folder: "examples/documents", inputs: &["proto/", "sdk/python/"], ..PYTHON };
pub(crate) const PACKAGES: [Package; 5] = [PYTHON, GO, TYPESCRIPT, JAVA, APPLICATION];
/// The recipes for lists. Their tests need PostgreSQL, so only `interop` runs them.
pub(crate) const LISTS: Package = Package {
    name: "lists",
    folder: "tests/interop/lists",
    inputs: &["proto/", "sdk/", "examples/lists/", "examples/documents/"],
    probe: &["sh", "-c", "python3 -m ensurepip --version && go version && npm version"],
    needs: "Python with `venv`, Go, and Node.js with npm",
};
/// The example MCP server. Its tests need Envoy, so only `interop` runs them.
pub(crate) const AGENTS: Package =
    Package { name: "agents", folder: "tests/interop/agents", inputs: &["examples/agents/"], ..PYTHON };
/// The Spring example. Its test needs PostgreSQL, so only `interop` runs it.
pub(crate) const SPRING: Package = Package {
    name: "spring",
    folder: "examples/spring",
    inputs: &["proto/", "sdk/java/", "docs/integrate/clients.md"],
    ..JAVA
};
/// The tests of SpiceDB's and OpenFGA's own Java clients.
pub(crate) const JAVA_CLIENTS: Package =
    Package { name: "java-clients", folder: "tests/interop/java_clients", inputs: &["proto/", "sdk/java/"], ..JAVA };

impl Package {
    /// Builds the server, and runs the tests of a package that only `interop` runs.
    pub(crate) fn test(&self, cargo: &Cargo) -> Result<()> {
        cargo.build(&["--bin", "portcullis"])?;
        self.run(cargo, cargo.root(), "check.sh", &["test"]).map(drop)
    }

    /// Runs one part of `check.sh`: `lint` or `test`.
    pub(crate) fn check(&self, cargo: &Cargo, checkout: &Path, part: &str) -> Result<Outcome> {
        if self.toolchain().is_err() {
            return Ok(Outcome::Skipped(format!("it needs {}", self.needs)));
        }
        self.run(cargo, checkout, "check.sh", &[part]).map(|_| Outcome::Passed)
    }

    /// Like [`Package::check`], unless that has passed with the same files and toolchain.
    pub(crate) fn check_if_changed(&self, cargo: &Cargo, checkout: &Path, part: &str) -> Result<Outcome> {
        let inputs = [&[self.folder], self.inputs].concat();
        let passes = Passes::of(checkout, &inputs, &self.toolchain().unwrap_or_default())?;
        passes.run(part, || self.check(cargo, checkout, part))
    }

    fn toolchain(&self) -> Result<String> {
        toolchain::output(Command::new(self.probe[0]).args(&self.probe[1..]))
    }

    /// Runs one of its scripts with the binary that is already built. Returns the script's folder in the cache.
    fn run(&self, cargo: &Cargo, checkout: &Path, script: &str, args: &[&str]) -> Result<PathBuf> {
        let folder = cache::root()?.join(format!("sdk-{}", self.name));
        let _lock = files::lock(&folder.with_added_extension("lock"), &format!("tests `{}`", self.folder))?;
        std::fs::create_dir_all(&folder)?;
        let mut command = Command::new(checkout.join(self.folder).join(script));
        command.arg(&folder).args(args);
        // `lint` builds no binary. If it named one, a script that needs it would fail only with an empty cache.
        if args != ["lint"] {
            command.env("PORTCULLIS_BIN", cargo.binary("portcullis"));
        }
        subprocess::finish(command)?;
        Ok(folder)
    }
}

/// Installs each client as its users would, and runs the shared scenarios on all of them.
pub(crate) fn scenarios(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis", "--bin", "sdk-driver", "--features", TOOLS])?;
    let install = |package: Package| package.run(cargo, cargo.root(), "driver.sh", &[]);
    let python = install(PYTHON)?;
    let drivers = [
        ("rust", cargo.binary("sdk-driver")),
        ("python", python.join("driver")),
        ("python-async", python.join("driver-async")),
        ("go", install(GO)?.join("driver")),
        ("typescript", install(TYPESCRIPT)?.join("driver")),
        ("java", install(JAVA)?.join("driver")),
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

/// Compares each client's lists with a check of each row, through its recipe for an ORM.
pub(crate) fn lists(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    LISTS.run(cargo, cargo.root(), "check.sh", &[]).map(drop)
}

/// Runs the guide to AI agents with a real MCP server, an MCP client and Envoy.
pub(crate) fn agents(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    AGENTS.run(cargo, cargo.root(), "check.sh", &[]).map(drop)
}

/// Tests the example application against PostgreSQL.
pub(crate) fn application(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    APPLICATION.run(cargo, cargo.root(), "test.sh", &[]).map(drop)
}
