//! `interop`: tests against programs that are too heavy for `test`.
//!
//! Each suite installs pinned versions into the cache, and fails if it cannot.

mod authzed_node;
mod backup;
mod broker;
mod console;
mod deploy;
mod http;
mod kubernetes;
mod oidc;
pub(crate) mod openfga;
mod prometheus;
mod proxies;
mod scim;
mod services;
pub(crate) mod spicedb_gateway;
pub(crate) mod stock_clients;
mod zed;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::Cargo;
use crate::tools::{install_python, installed, python};
use crate::{differential, files, sdk, subprocess, test};

struct Suite {
    name: &'static str,
    run: fn(&Cargo) -> Result<()>,
}

const SUITES: &[Suite] = &[
    Suite { name: "authzed-python", run: authzed_python },
    Suite { name: "spicedb", run: spicedb },
    Suite { name: "authzed-node", run: authzed_node::run },
    Suite { name: "zed", run: zed::run },
    Suite { name: "http", run: http::run },
    Suite { name: "spicedb-gateway", run: spicedb_gateway::run },
    Suite { name: "openfga", run: openfga::run },
    Suite { name: "kubernetes", run: kubernetes::run },
    Suite { name: "sdk", run: sdk::scenarios },
    Suite { name: "application", run: sdk::application },
    Suite { name: "services", run: services::run },
    Suite { name: "proxies", run: proxies::run },
    Suite { name: "oidc-provider", run: oidc::oidc_provider },
    Suite { name: "keycloak", run: oidc::keycloak },
    Suite { name: "shared-signals", run: oidc::shared_signals },
    Suite { name: "scim", run: scim::run },
    Suite { name: "console", run: console::run },
    Suite { name: "openssl", run: openssl },
    Suite { name: "prometheus", run: prometheus::run },
    Suite { name: "stock-clients", run: stock_clients::run },
    Suite { name: "backup", run: backup::run },
    Suite { name: "broker", run: broker::run },
    Suite { name: "deploy", run: deploy::run },
];

/// Runs the suite with this name, or all of them.
pub(crate) fn run(root: &Path, name: Option<&str>) -> Result<()> {
    let suites = select(name)?;
    let cargo = Cargo::prepare(root)?;
    let mut failed = Vec::new();
    for suite in suites {
        eprintln!("\n== {}", suite.name);
        match (suite.run)(&cargo) {
            Ok(()) => eprintln!("== {}: ok", suite.name),
            Err(error) => {
                eprintln!("== {}: FAILED: {error:#}", suite.name);
                failed.push(suite.name);
            }
        }
    }
    ensure!(failed.is_empty(), "failed: {}", failed.join(", "));
    Ok(())
}

fn select(name: Option<&str>) -> Result<Vec<&'static Suite>> {
    let selected: Vec<&Suite> = SUITES.iter().filter(|suite| name.is_none_or(|name| name == suite.name)).collect();
    if selected.is_empty() {
        let names: Vec<&str> = SUITES.iter().map(|suite| suite.name).collect();
        bail!("unknown interop suite `{}`; choose one of {}", name.unwrap_or_default(), names.join(", "));
    }
    Ok(selected)
}

/// Runs the Python examples of the documentation with SpiceDB's official client.
fn authzed_python(cargo: &Cargo) -> Result<()> {
    let requirements = cargo.root().join("tests/interop/authzed-python.txt");
    let folder =
        installed("authzed-python", &files::read(&requirements)?, |folder| install_python(folder, &requirements))
            .context(
                "cannot install the Python client; it needs Python 3.11 or later with `venv`, and access to PyPI",
            )?;
    let mut tests = test::black_box(cargo, &["secured_walkthrough::", "quickstart"])?;
    tests.env("PORTCULLIS_INTEROP_PYTHON", python(&folder));
    subprocess::finish(tests)
}

/// Verifies the certificates of a real node with the system's OpenSSL.
fn openssl(cargo: &Cargo) -> Result<()> {
    cargo.build(&["--bin", "portcullis"])?;
    let mut tests = Command::new("bash");
    tests.arg(cargo.root().join("tests/interop/openssl.sh")).arg(cargo.binary("portcullis"));
    subprocess::finish(tests)
}

/// Compares the evaluator with SpiceDB's on random schemas and relationships.
fn spicedb(cargo: &Cargo) -> Result<()> {
    let status = differential::run(cargo, &[])?;
    ensure!(status.success(), "the comparison with SpiceDB ended with {status}");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_suite_is_an_error_that_lists_the_known_ones() {
        assert_eq!(select(None).unwrap().len(), SUITES.len());
        assert_eq!(select(Some("spicedb")).unwrap().len(), 1);
        let error = select(Some("spice")).err().unwrap().to_string();
        assert!(error.contains("`spice`") && error.contains("authzed-python, spicedb"), "{error}");
    }
}
