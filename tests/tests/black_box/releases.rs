//! Tests this build against the data and interfaces of releases, recorded in `tests/releases`. See
//! `docs/internals/testing.md`.

mod data;
mod interface;
mod server;
mod shards;

#[path = "../../releases/1439a51e/names.rs"]
mod names_1439a51e;
#[path = "../../releases/3bd89b92/names.rs"]
mod names_3bd89b92;
#[path = "../../releases/7b660416/names.rs"]
mod names_7b660416;
#[path = "../../releases/80c24293/names.rs"]
mod names_80c24293;
#[path = "../../releases/8c7dcba/names.rs"]
mod names_8c7dcba;
#[path = "../../releases/1439a51e/program.rs"]
mod program_1439a51e;
#[path = "../../releases/3bd89b92/program.rs"]
mod program_3bd89b92;
#[path = "../../releases/7b660416/program.rs"]
mod program_7b660416;
#[path = "../../releases/80c24293/program.rs"]
mod program_80c24293;
#[path = "../../releases/8c7dcba/program.rs"]
mod program_8c7dcba;

use std::path::{Path, PathBuf};

use portcullis_client::v1;
use portcullis_tests::{Cluster, requests};

/// Returns the folder of each recorded release.
fn recorded() -> anyhow::Result<Vec<PathBuf>> {
    let mut releases = Vec::new();
    for entry in std::fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("releases"))? {
        releases.extend(Some(entry?.path()).filter(|path| path.is_dir()));
    }
    anyhow::ensure!(!releases.is_empty(), "no release is recorded");
    Ok(releases)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_8c7dcba_works() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let server = server::Server::initialised(folder.path()).await?;
    program_8c7dcba::run(&server.endpoint).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_1439a51e_works() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let server = server::Server::initialised(folder.path()).await?;
    program_1439a51e::run(&server.endpoint).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_7b660416_works() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let server = server::Server::initialised(folder.path()).await?;
    program_7b660416::run(&server.endpoint).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_3bd89b92_works() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let server = server::Server::initialised(folder.path()).await?;
    program_3bd89b92::run(&server.endpoint).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_80c24293_works() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let server = server::Server::initialised(folder.path()).await?;
    program_80c24293::run(&server.endpoint).await
}

#[tokio::test(flavor = "multi_thread")]
async fn diagnostics_are_not_stored_but_reach_the_caller_and_its_retry() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let schema = "definition user { relation friend: usr }".to_owned();
    let request = v1::WriteSchemaRequest { schema, options: requests::idempotency_key("once"), ..Default::default() };
    // The first call is applied and the others are retries, at the leader and at the followers.
    for node in 1..=3 {
        let refused = cluster.client(node).write_schema(request.clone()).await.unwrap_err();
        assert_eq!(refused.reason(), "SCHEMA_INVALID");
        let message = refused.to_string();
        assert!(message.contains("`user`?") && message.contains("line 1, column 36"), "{message}");
    }
    cluster.agreed_hash().await?;
    cluster.finish()
}
