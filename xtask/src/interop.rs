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
mod previous_release;
mod prometheus;
mod proxies;
mod scim;
mod services;
pub(crate) mod spicedb_gateway;
pub(crate) mod stock_clients;
pub(crate) mod sync;
mod zed;

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::cargo::Cargo;
use crate::tools::{install_python, installed, python};
use crate::{differential, files, sdk, subprocess, test};

struct Suite {
    name: &'static str,
    /// What the suite cannot install by itself, besides Python.
    needs: &'static str,
    run: fn(&Cargo) -> Result<()>,
}

const SUITES: &[Suite] = &[
    Suite { name: "authzed-python", needs: "", run: authzed_python },
    Suite { name: "spicedb", needs: "npm", run: spicedb },
    Suite { name: "authzed-node", needs: "Node.js 26", run: authzed_node::run },
    Suite { name: "zed", needs: "Go 1.27", run: zed::run },
    Suite { name: "http", needs: "Node.js 26", run: http::run },
    Suite { name: "spicedb-gateway", needs: "Go 1.27", run: spicedb_gateway::run },
    Suite { name: "openfga", needs: "Go 1.27, Node.js 26", run: openfga::run },
    Suite { name: "kubernetes", needs: "micromamba, openssl", run: kubernetes::run },
    Suite { name: "sdk", needs: "Go 1.27, Node.js 26, Java 25, Maven", run: sdk::scenarios },
    Suite { name: "application", needs: "a PostgreSQL server", run: sdk::application },
    Suite { name: "spring", needs: "a PostgreSQL server, Java 25, Maven", run: |cargo| sdk::SPRING.test(cargo) },
    Suite { name: "java-clients", needs: "Java 25, Maven", run: |cargo| sdk::JAVA_CLIENTS.test(cargo) },
    Suite { name: "lists", needs: "a PostgreSQL server, Go 1.27, Node.js 26", run: sdk::lists },
    Suite {
        name: "previous-release",
        needs: "a PostgreSQL server, Go 1.27, Node.js 26, Java 25, Maven",
        run: previous_release::run,
    },
    Suite { name: "services", needs: "Go 1.27, Node.js 26", run: services::run },
    Suite { name: "proxies", needs: "micromamba, apt-get, OpenSSL 3", run: proxies::run },
    Suite { name: "agents", needs: "", run: sdk::agents },
    Suite { name: "oidc-provider", needs: "Node.js 26, openssl", run: oidc::oidc_provider },
    Suite { name: "keycloak", needs: "Node.js 26, Java 25, Maven", run: oidc::keycloak },
    Suite { name: "shared-signals", needs: "Node.js 26, Java 25, Maven", run: oidc::shared_signals },
    Suite { name: "scim", needs: "", run: scim::run },
    Suite { name: "console", needs: "Node.js 26, chromium, openssl", run: console::run },
    Suite { name: "openssl", needs: "OpenSSL 3", run: openssl },
    Suite { name: "prometheus", needs: "apt-get", run: prometheus::run },
    Suite { name: "stock-clients", needs: "Go 1.27", run: stock_clients::run },
    Suite { name: "backup", needs: "micromamba, openssl, root or user namespaces", run: backup::run },
    Suite { name: "broker", needs: "a PostgreSQL server, pgbouncer, micromamba, openssl, jq", run: broker::run },
    Suite { name: "sync", needs: "a PostgreSQL server, pgbouncer, micromamba, openssl", run: sync::run },
    Suite {
        name: "deploy",
        needs: "root, micromamba, buildah, ip, nft, openssl, cc, containerd, runc, iptables, CNI plugins, cgroup v1",
        run: deploy::run,
    },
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

/// Lists the suites and what each needs.
pub(crate) fn list() -> String {
    let lines: Vec<String> = SUITES.iter().map(|suite| format!("  {:<16} {}", suite.name, suite.needs)).collect();
    format!("`interop` runs these suites, which need Python 3.15 with `venv`, and:\n{}", lines.join("\n"))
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
            .context("cannot install the Python client; it needs Python 3.15 with `venv`, and access to PyPI")?;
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
    fn the_list_says_what_a_suite_needs() {
        assert!(list().lines().any(|line| line.split_whitespace().eq(["spicedb", "npm"])));
    }

    #[test]
    fn an_unknown_suite_is_an_error_that_lists_the_known_ones() {
        assert_eq!(select(None).unwrap().len(), SUITES.len());
        assert_eq!(select(Some("spicedb")).unwrap().len(), 1);
        let error = select(Some("spice")).err().unwrap().to_string();
        assert!(error.contains("`spice`") && error.contains("authzed-python, spicedb"), "{error}");
    }
}
