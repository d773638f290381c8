//! Authentication with tokens from real `OpenID` Connect providers. The tests are the scripts in `tests/interop/oidc`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::tools::installed;
use crate::{files, subprocess};

const SCRIPTS: &str = "tests/interop/oidc";
const KEYCLOAK_VERSION: &str = "26.7.3";

/// Tests against the npm package `oidc-provider`.
pub(super) fn oidc_provider(cargo: &Cargo) -> Result<()> {
    let scripts = cargo.root().join(SCRIPTS);
    let folder = installed("oidc-provider", &files::read(&scripts.join("package-lock.json"))?, |folder| {
        for name in ["package.json", "package-lock.json"] {
            files::copy(&scripts.join(name), &folder.join(name))?;
        }
        let mut npm = Command::new("npm");
        npm.args(["ci", "--ignore-scripts", "--no-audit", "--no-fund"]).current_dir(folder);
        subprocess::finish(npm)
    })
    .context("cannot install `oidc-provider`; it needs Node.js 26, and access to npm")?;
    run_script(cargo, "oidc-provider.mjs", &folder)
}

/// Tests against Keycloak.
pub(super) fn keycloak(cargo: &Cargo) -> Result<()> {
    with_keycloak(cargo, "keycloak.mjs")
}

/// Receives the security events of Keycloak.
pub(super) fn shared_signals(cargo: &Cargo) -> Result<()> {
    with_keycloak(cargo, "shared-signals.mjs")
}

fn with_keycloak(cargo: &Cargo, script: &str) -> Result<()> {
    let folder = installed("keycloak", KEYCLOAK_VERSION.as_bytes(), |folder| {
        let mut maven = Command::new("mvn");
        maven.args(["--quiet", "--batch-mode", "dependency:copy", "-DoutputDirectory=."]).current_dir(folder);
        maven.arg("--ignore-transitive-repositories");
        maven.arg(format!("-Dartifact=org.keycloak:keycloak-quarkus-dist:{KEYCLOAK_VERSION}:tar.gz"));
        subprocess::finish(maven)?;
        let mut tar = Command::new("tar");
        tar.arg("-xzf").arg(format!("keycloak-quarkus-dist-{KEYCLOAK_VERSION}.tar.gz")).current_dir(folder);
        subprocess::finish(tar)
    })
    .context("cannot install Keycloak; it needs Maven, and access to Maven Central")?;
    run_script(cargo, script, &folder.join(format!("keycloak-{KEYCLOAK_VERSION}")))
}

fn run_script(cargo: &Cargo, script: &str, provider: &Path) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    let mut node = Command::new("node");
    node.arg(cargo.root().join(SCRIPTS).join(script)).arg(cargo.binary("portcullis")).arg(provider);
    subprocess::finish(node)
}
