//! The term `granted`, and schemas that are compiled ahead of their write, on three nodes.

use portcullis_tests::Cluster;

use crate::schemas::write_schema;
use crate::shell::{CommandOutput, run_in};

const PLAIN: &str = "definition user {}
    definition document { relation viewer: user relation banned: user permission view = viewer - banned }";

#[tokio::test(flavor = "multi_thread")]
async fn granted_applies_exclusions_to_grants() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    let folder = tempfile::tempdir()?;
    let (plain, safe) = (folder.path().join("plain.zed"), folder.path().join("safe.zed"));
    std::fs::write(&plain, PLAIN)?;
    std::fs::write(&safe, format!("use grants {}", PLAIN.replace("viewer - banned", "(viewer + granted) - banned")))?;
    let (plain, safe) = (plain.display().to_string(), safe.display().to_string());
    let run = async |node: u64, args: &[&str]| -> anyhow::Result<CommandOutput> {
        run_in(&[("PORTCULLIS_ENDPOINT", &cluster.node(node).client_address)], args).await
    };
    run(1, &["schema", "write", &plain]).await?.done();
    run(2, &["role", "create", "reader", "--permission", "document#view"]).await?.done();
    for user in ["user:ann", "user:bob"] {
        run(1, &["grant", user, "reader", "document:plan"]).await?.done();
    }
    run(1, &["relationship", "create", "document:plan#banned@user:bob"]).await?.done();
    let check = |user| ["check", user, "view", "document:plan"];
    assert!(run(3, &check("user:bob")).await?.stdout.starts_with("DENY"));
    run(2, &["schema", "write", &safe]).await?.done();
    for node in 1..=3 {
        assert!(run(node, &check("user:ann")).await?.stdout.starts_with("ALLOW"));
        assert!(run(node, &check("user:bob")).await?.stdout.starts_with("DENY"));
    }
    run(1, &["lock", "add", "document:plan#view", "--reason", "test"])
        .await?
        .assert_refused(&["computes from `granted`"]);
    cluster.finish()
}

/// These schemas take long enough that the leader has the other nodes compile them too.
#[tokio::test(flavor = "multi_thread")]
async fn large_schemas_are_written_through_every_node() -> anyhow::Result<()> {
    let cluster = Cluster::start(3).await?;
    for node in 1..=3 {
        let mut schema = "use partial definition user {} partial common {".to_owned();
        schema.extend((0..100).map(|n| format!(" relation r{node}_{n}: user")));
        schema.push('}');
        schema.extend((0..100).map(|n| format!(" definition d{n} {{ ...common }}")));
        write_schema(&cluster, node, &schema).await?;
        schema.push_str(" definition broken { relation owner: unknown }");
        let refused = write_schema(&cluster, node, &schema).await.expect_err("a type is not defined");
        assert_eq!(refused.reason(), "SCHEMA_INVALID");
    }
    cluster.finish()
}
