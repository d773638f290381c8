//! Tests this build against the data of releases, recorded in `tests/releases`. See `docs/internals/testing.md`.

mod data;
mod killed;
mod minimum_version;
mod server;
mod shards;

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
