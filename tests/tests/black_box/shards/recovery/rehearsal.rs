//! What an operator runs before relying on a backup.

use super::{ARCHIVED, Drill};

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_is_restored_without_the_webhooks_of_a_deleted_tenant() -> anyhow::Result<()> {
    let mut drill = Drill::start(&format!("{ARCHIVED} --webhook-allow 127.0.0.1/32")).await?;
    let silent = std::net::TcpListener::bind("127.0.0.1:0")?;
    drill.must(&format!("--tenant acme webhook create hook --url http://{}/hook", silent.local_addr()?)).await?;
    drill.must("tenant delete acme").await?;
    drill.until_archived().await?;
    drill.lose("eu")?;
    let node = drill.add_node("eu").await?;
    let flags = format!("--identity-file DIR/key --data-dir {} --confirm-others-stopped", drill.data_dir(node));
    let restored = drill.must(&format!("backup restore DIR/eu --shard eu --without-webhooks {flags} -o json")).await?;
    assert!(restored.contains(r#""webhooks":0"#), "{restored}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn verifying_the_root_names_the_shards_that_it_leaves_out() -> anyhow::Result<()> {
    let drill = Drill::start(ARCHIVED).await?;
    drill.until_archived().await?;
    let root = drill.run("backup verify DIR/main --identity-file DIR/key -o json").await?;
    assert!(root.stdout.contains(r#""unverifiedShards":["eu","us"]"#), "{root:?}");
    assert!(root.status == Some(0) && root.stderr.contains("shard `eu` was not verified"), "{root:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn every_rotation_is_listed_as_a_later_change() -> anyhow::Result<()> {
    let drill = Drill::start(ARCHIVED).await?;
    let holder = drill.sharded.holder("service:app", "reader").await?;
    drill.until_archived().await?;
    let verified = drill.must("backup verify DIR/main --identity-file DIR/key -o json").await?;
    let verified: serde_json::Value = serde_json::from_str(&verified)?;
    for line in [&format!("key rotate {}", super::id_of(&holder)), "audit rotate-key", "cluster authority rotate"] {
        drill.must(line).await?;
    }
    drill.until_archived().await?;
    let flags = "--identity-file DIR/key --data-dir DIR/new --node-id 9 --lost-shards eu,us --reapply all";
    let listed = drill.must(&format!("backup restore DIR/main {flags} --to {}", verified["archiveRevision"])).await?;
    for text in ["rotated API key", "rotated the audit signing key", "installed a certificate authority"] {
        assert!(listed.contains(text), "{listed}");
    }
    Ok(())
}
