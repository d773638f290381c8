//! Tests the files in `deploy/monitoring` with promtool and a real Prometheus.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{subprocess, tools};

/// Unpacks the distribution's packages, because installing them would start a service. Debian 13 packages promtool separately.
const UNPACK: &str = r#"
for package in prometheus promtool; do
    [ -x "usr/bin/$package" ] && continue
    apt-get download "$package"
    dpkg-deb --extract "$package"_*.deb .
done"#;

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let folder = tools::installed("prometheus", UNPACK.as_bytes(), install)
        .context("cannot fetch Prometheus; it needs Debian or Ubuntu, after `apt-get update`")?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("python3");
    tests.arg(cargo.root().join("tests/interop/prometheus.py"));
    tests.arg(cargo.binary("portcullis")).arg(folder.join("usr/bin"));
    subprocess::finish(tests)
}

fn install(folder: &Path) -> Result<()> {
    let mut unpack = Command::new("sh");
    unpack.args(["-ec", UNPACK]).current_dir(folder);
    subprocess::finish(unpack)
}
