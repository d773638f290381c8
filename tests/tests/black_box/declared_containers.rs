//! Grants and locks follow `portcullis_parent`, on every node and in every kind of read.

use portcullis_client::v1;
use portcullis_tests::Cluster;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::requests::question;
use tokio::time::timeout;

use crate::schemas::write_schema;
use crate::shell::{CommandOutput, run_in};

/// No arrow follows the containers, so only the declarations connect the types.
const SCHEMA: &str = "definition user {} definition org {}
    definition folder { relation org: org permission portcullis_parent = org }
    definition doc { relation folder: folder relation viewer: user permission view = viewer permission portcullis_parent = folder }";

async fn run(cluster: &Cluster, node: u64, line: &str) -> anyhow::Result<CommandOutput> {
    let words: Vec<&str> = line.split(' ').collect();
    run_in(&[("PORTCULLIS_ENDPOINT", &cluster.node(node).client_address)], &words).await
}

async fn furnish(cluster: &Cluster) -> anyhow::Result<()> {
    write_schema(cluster, 1, SCHEMA).await?;
    for line in [
        "relationship create folder:f#org@org:acme doc:a#folder@folder:f doc:a#viewer@user:bob doc:b#viewer@user:bob",
        "role create reader --permission doc#view",
        "grant user:ann reader org:acme",
    ] {
        run(cluster, 1, line).await?.done();
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_role_and_a_lock_reach_everything_inside() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    furnish(&cluster).await?;
    for (line, expected) in [
        ("lookup resources user:ann view doc", "doc:a\n"),
        ("lookup resources user:bob view doc --within org:acme", "doc:a\n"),
        ("lookup subjects view doc:a user", "user:ann\nuser:bob\n"),
    ] {
        assert_eq!(run(&cluster, 2, line).await?.done(), expected, "{line}");
    }
    let explained = run(&cluster, 3, "check user:ann view doc:a --explain").await?.done();
    assert!(explained.contains("org:acme is the parent of folder:f"), "{explained}");

    run(&cluster, 1, "lock add org:acme --id unpaid --reason unpaid").await?.done();
    let item = question("user:bob", "view", "doc:b").item;
    let mut watch = cluster.client(3).watch_check(v1::WatchCheckRequest { item, ..Default::default() });
    assert_eq!(watch.changed().await?.decision(), v1::Decision::Allow);
    run(&cluster, 2, "relationship create doc:b#folder@folder:f --ack quorum").await?.assert_refused(&["under a lock"]);
    run(&cluster, 2, "relationship create doc:b#folder@folder:f").await?.done();
    for node in 1..=3 {
        assert_eq!(
            cluster.client(node).check(question("user:bob", "view", "doc:b")).await?.decision(),
            v1::Decision::Deny
        );
    }
    timeout(WAIT_TIMEOUT, watch.denied()).await??;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn no_side_effect_lifts_a_lock() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    furnish(&cluster).await?;
    run(&cluster, 1, "lock add org:acme --id unpaid --reason unpaid").await?.done();
    for flag in ["--dry-run", "--reason left"] {
        let listed = run(&cluster, 1, &format!("offboard org:acme -o csv {flag}")).await?;
        assert!(listed.status == Some(0) && listed.stdout.contains("kept,folder:f#org@org:acme"), "{listed:?}");
    }
    run(&cluster, 1, "relationship delete-object folder:f")
        .await?
        .assert_refused(&["`unpaid`", "doc:a#folder@folder:f"]);
    let dropped = write_schema(&cluster, 1, &SCHEMA.replace("= folder", "= nil")).await;
    assert_eq!(dropped.expect_err("the lock depends on it").reason(), "WOULD_LIFT_LOCK");
    assert_eq!(run(&cluster, 1, "lookup resources user:bob view doc").await?.done(), "doc:b\n");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_malformed_declaration_is_refused() -> anyhow::Result<()> {
    let cluster = Cluster::start(1).await?;
    let schema = SCHEMA.replace("portcullis_parent = folder", "portcullis_parent = folder->org");
    let refused = cluster.client(1).write_schema(v1::WriteSchemaRequest { schema, ..Default::default() }).await;
    assert_eq!(refused.unwrap_err().reason(), "SCHEMA_INVALID");
    cluster.finish()
}
