//! Calls at a restored root that has yet to hear from a shard.

use futures::channel::mpsc;
use futures::{Stream, TryStreamExt, stream};
use portcullis_client::{Client, v1};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;

use super::Drill;
use crate::credentials::write;
use crate::shards::joining::{delay, with_key};
use crate::shards::{HOST, views};

pub(super) const WAITS: &str = "has yet to hear from these shards: eu";

impl Drill {
    /// Loses `eu` and the root, and restores the root. `shards` is the restore's flag for `eu`.
    pub(super) async fn wait_for_eu(&mut self, shards: &str) -> anyhow::Result<()> {
        self.must("backup create DIR/eu.pcb --shard eu").await?;
        self.lose("eu")?;
        self.lose("root")?;
        self.restore_root("DIR/root.pcb", &format!("{shards} eu")).await?;
        let waits = async || Ok(self.run("--tenant other role list --timeout 1s").await?.stderr.contains(WAITS));
        wait::until_true("the root to wait for `eu`", WAIT_TIMEOUT, waits).await
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_whom_a_lost_shard_has_locked_cannot_use_the_roots_old_copy() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.must("tenant move acme --to root").await?;
    let carol = drill.sharded.holder("user:carol", "admin").await?.key;
    let dave = drill.sharded.holder("user:dave", "admin").await?.key;
    drill.must("--tenant system grant user:erin reader tenant:acme --id erin").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("tenant move acme --to eu").await?;
    drill.must("--tenant acme lock add user:carol --reason left").await?;
    drill.wait_for_eu("--lost-shards").await?;

    let root = drill.nodes["root"];
    let lines = [
        "--tenant system grant user:mallory admin tenant:acme",
        "--tenant system grants list --scope tenant:acme",
        "--tenant acme audit tail --shard root",
        "--tenant system revoke erin",
    ];
    for line in lines {
        drill.sharded.run_by(&carol, root, &format!("{line} --timeout 1s")).await?.assert_refused(&[WAITS]);
    }
    // No tenant can suspend the cluster's administrator.
    drill.must("--tenant system grants list --scope tenant:acme").await?;

    drill.restore("eu", "DIR/eu.pcb").await?;
    assert!(drill.allows("acme", "alice").await?);
    for line in lines {
        drill.sharded.run_by(&carol, root, line).await?.assert_refused(&["user:carol"]);
        let control = drill.sharded.run_by(&dave, root, line).await?;
        assert_eq!(control.status, Some(0), "{control:?}");
    }
    drill.sharded.cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stale_check_does_not_read_the_roots_old_copy_as_the_recovery_ends() -> anyhow::Result<()> {
    let mut drill = Drill::without_us().await?;
    drill.create("moved", "root").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("tenant move moved --to eu").await?;
    drill.must("--tenant moved revoke g1").await?;
    drill.wait_for_eu("--lost-shards").await?;
    let root = drill.lose("root")?;
    drill.sharded.cluster.restart_adjusted(root, delay("state.batch.written").await?)?;
    drill.until_done("shard list").await?;

    let mode = Some(v1::consistency::Mode::MinimizeLatency(true));
    let consistency = Some(v1::Consistency { mode });
    let question = v1::CheckRequest { tenant: "moved".to_owned(), consistency, ..views("alice") };
    // The client would pause between its attempts, and could miss the moment.
    let checks = v1::authorization_client::AuthorizationClient::new(drill.sharded.cluster.client(root).channel());
    let admin = drill.sharded.admin.clone();
    let denied = wait::closely_until_true("`moved` to answer", 2 * WAIT_TIMEOUT, async || {
        let Ok(answer) = checks.clone().check(with_key(question.clone(), &admin)?).await else { return Ok(false) };
        anyhow::ensure!(answer.get_ref().decision() == v1::Decision::Deny, "the root answers from its backup");
        Ok(true)
    });
    futures::try_join!(denied, drill.restore("eu", "DIR/eu.pcb"))?;
    drill.sharded.cluster.finish_unchecked();
    Ok(())
}

fn reader(document: &str) -> v1::ImportRelationshipsRequest {
    v1::ImportRelationshipsRequest {
        relationships: vec![format!("document:{document}#view@user:bob")],
        ..<_>::default()
    }
}

async fn import(
    client: Client,
    messages: impl Stream<Item = v1::ImportRelationshipsRequest> + Send + 'static,
) -> Result<(), portcullis_client::Error> {
    client.import_relationships(messages).await?.try_for_each(async |_| Ok(())).await
}

#[tokio::test(flavor = "multi_thread")]
async fn an_import_that_outlasts_a_recovery_does_not_lose_its_keys_default_tenant() -> anyhow::Result<()> {
    for shards in ["--running-shards", "--lost-shards"] {
        let mut drill = Drill::without_us().await?;
        write(drill.folder.path(), "a.zed", "definition user {}\ndefinition document {\n relation view: user\n}")?;
        for tenant in ["acme", "default"] {
            drill.must(&format!("--tenant {tenant} schema write DIR/a.zed")).await?;
        }
        drill.must("backup create DIR/root.pcb").await?;
        let key = drill.must("key create user:root --default-tenant acme").await?;
        drill.wait_for_eu(shards).await?;

        let client = drill.sharded.cluster.node(drill.nodes["root"]).client_of(key.trim())?;
        let (sender, messages) = mpsc::unbounded();
        let early = tokio::spawn(import(client.clone(), messages));
        if shards == "--lost-shards" {
            drill.restore("eu", "DIR/eu.pcb").await?;
        } else {
            drill.sharded.cluster.restart_unready(HOST)?;
        }
        drill.until_done("tenant create recovered").await?;
        // This fails if the import has been refused.
        sender.unbounded_send(reader("early")).ok();
        drop(sender);
        let early = early.await?;
        assert!(drill.allows("acme", "alice").await?);
        import(client, stream::iter([reader("late")])).await?;

        assert_eq!(drill.must("--tenant default relationship export").await?, "", "{shards}");
        let imported = drill.must("--tenant acme relationship export").await?;
        assert!(imported.contains("document:late"), "{shards}: {imported}");
        assert_eq!(imported.contains("document:early"), early.is_ok(), "{shards}: {early:?}");
        drill.sharded.cluster.finish_unchecked();
    }
    Ok(())
}
