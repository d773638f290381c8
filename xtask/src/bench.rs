//! `bench`: measures the release binary beside its references, and rewrites the comparison in `docs/reference/benchmarks.md`.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result};

use crate::cargo::Cargo;
use crate::interop::{openfga, spicedb_gateway};
use crate::tools::installed;
use crate::{build, files, subprocess};

const ETCD: &str = "go.etcd.io/etcd/server/v3@v3.7.4";
/// The server's own `main` package cannot be installed, because its module replaces dependencies.
const ETCD_MAIN: &str = r#"package main

import (
	"os"

	"go.etcd.io/etcd/server/v3/etcdmain"
)

func main() { etcdmain.Main(os.Args) }
"#;

/// Runs the groups of measurements that `args` name, or all. `tests/bench` parses the arguments.
pub(crate) fn run(cargo: &Cargo, args: &[&str]) -> Result<()> {
    let mut bench = Command::new(build::binary(cargo.root(), "portcullis-bench")?);
    bench
        .arg("--portcullis")
        .arg(build::portcullis(cargo.root())?)
        .arg("--docs")
        .arg(cargo.root().join("docs/reference"))
        .args(args);
    let has_peers = !args.iter().any(|arg| matches!(arg.split('=').next(), Some("--against" | "--baseline")));
    let is_wanted =
        |group| has_peers && (args.contains(&group) || args.first().is_none_or(|first| first.starts_with('-')));
    if is_wanted("writes") {
        bench.arg("--etcd").arg(etcd().context("cannot build etcd; it needs Go and access to the Go module proxy")?);
    }
    if is_wanted("alternatives") || is_wanted("lookups") {
        bench.arg("--spicedb").arg(spicedb_gateway::server()?);
    }
    if is_wanted("alternatives") || is_wanted("writes") {
        bench.arg("--openfga").arg(openfga::installed(cargo)?.join("openfga"));
    }
    subprocess::finish(bench)
}

fn etcd() -> Result<PathBuf> {
    let folder = installed("etcd", ETCD.as_bytes(), |folder| {
        files::write(&folder.join("main.go"), ETCD_MAIN.as_bytes())?;
        for args in [&["mod", "init", "etcd"][..], &["get", ETCD], &["mod", "tidy"], &["build", "-o", "etcd", "."]] {
            let mut go = Command::new("go");
            go.args(args).current_dir(folder).env("CGO_ENABLED", "0");
            subprocess::finish(go)?;
        }
        Ok(())
    })?;
    Ok(folder.join("etcd"))
}
