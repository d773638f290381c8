//! Runs a real kube-apiserver and kubectl against the authorization webhook.

use std::process::Command;

use anyhow::Result;

use crate::cargo::Cargo;
use crate::subprocess;

pub(super) fn run(cargo: &Cargo) -> Result<()> {
    let tools = super::deploy::tools()?;
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("python3");
    tests.arg("-B").arg(cargo.root().join("tests/interop/kubernetes_authorization.py"));
    tests.arg(cargo.binary("portcullis")).arg(tools);
    subprocess::finish(tests)
}
