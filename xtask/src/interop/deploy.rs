//! Builds the container image, runs the Compose file's command lines, and follows the Kubernetes guide under a kubelet.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::{subprocess, tools};

const PACKAGES: [&str; 7] = [
    "kubernetes-server=1.34.3",
    "kubernetes-node=1.34.3",
    "kubernetes-client=1.34.3",
    "kubernetes-helm=4.2.0",
    "etcd=3.4.16",
    "coredns=1.8.4",
    "docker-compose=5.5.1",
];

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let tools = tools()?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("python3");
    tests.arg("-B").arg(cargo.root().join("tests/interop/deploy/suite.py"));
    tests.arg(cargo.binary("portcullis")).arg(tools);
    subprocess::finish(tests)
}

/// Installs Kubernetes, Helm and Compose if necessary, and returns the folder of their binaries.
pub(super) fn tools() -> Result<PathBuf> {
    let folder = tools::installed("deploy", PACKAGES.join(" ").as_bytes(), install)
        .context("cannot install Kubernetes, Helm and Compose; they need `micromamba`, and access to conda-forge")?;
    Ok(folder.join("tools/bin"))
}

fn install(folder: &Path) -> Result<()> {
    tools::install_conda(&folder.join("tools"), &PACKAGES)
}
