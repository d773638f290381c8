//! The drills of the guide to recovering shards, on a secured cluster.

mod losses;
mod rehearsal;
mod removals;
mod reverted_root;
mod sequences;
mod serve_states;
mod waiting_root;
mod whole_cluster;

use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;
use tempfile::TempDir;

use super::{HOST, ROOT, Sharded, id_of};
use crate::shell::{CommandOutput, assert_refused_in_time, run_in};

/// A cluster with the shards `eu` and `us`, each on one node, whose lost nodes are replaced under new ids.
struct Drill {
    sharded: Sharded,
    /// Holds the backups, and stands for `DIR` in commands.
    folder: TempDir,
    /// The node of each shard.
    nodes: BTreeMap<&'static str, u64>,
    next_id: u64,
}

impl Drill {
    async fn start(schedule: &str) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir()?;
        let dir = folder.path().display().to_string();
        let recipient = run_in(&[], &["backup", "keygen", &format!("{dir}/key")]).await?.stdout;
        let flags = format!("--backup-recipient {recipient} {schedule}").replace("DIR", &dir);
        let sharded = Sharded::start(1, 1, &flags.split_whitespace().collect::<Vec<_>>()).await?;
        sharded.must(ROOT, "shard create us --nodes 3 --timeout 25s").await?;
        Ok(Self { sharded, folder, nodes: [("root", ROOT), ("eu", HOST), ("us", 3)].into(), next_id: 4 })
    }

    async fn run(&self, line: &str) -> anyhow::Result<CommandOutput> {
        self.sharded.run(self.nodes["root"], &line.replace("DIR", &self.folder.path().display().to_string())).await
    }

    async fn must(&self, line: &str) -> anyhow::Result<String> {
        let output = self.run(line).await?;
        ensure!(output.status == Some(0), "`{line}`: {output:?}");
        Ok(output.stdout)
    }

    async fn until_done(&self, line: &str) -> anyhow::Result<()> {
        let succeeds = async || Ok(self.run(line).await?.status == Some(0));
        if wait::until_true(&format!("`{line}` to succeed"), WAIT_TIMEOUT, succeeds).await.is_err() {
            self.must(line).await?;
        }
        Ok(())
    }

    async fn until_archived(&self) -> anyhow::Result<()> {
        wait::until_true("every change to be archived", WAIT_TIMEOUT, async || {
            let status = self.run("backup status -o json").await?;
            Ok(status.status == Some(0) && status.stdout.matches(r#""archiveLag":"0s""#).count() == self.nodes.len())
        })
        .await
    }

    /// Returns whether a user may view the plan in a tenant, once that answers. No earlier answer is skipped.
    async fn allows(&self, tenant: &str, user: &str) -> anyhow::Result<bool> {
        let client = self.sharded.cluster.client(self.nodes["root"]).for_tenant(tenant);
        let decide = async || Ok(client.check(super::views(user)).await.ok());
        let answer = wait::until(&format!("`{tenant}` to answer"), WAIT_TIMEOUT, decide).await?;
        Ok(answer.decision() == portcullis_client::v1::Decision::Allow)
    }

    /// Fails if a node accepts a revoked key at any time before it refuses it.
    async fn until_refuses(&self, key: &str, node: u64) -> anyhow::Result<()> {
        wait::until_true(&format!("node {node} to refuse the key"), WAIT_TIMEOUT, async || {
            let reason = self.sharded.refusal(key, node).await?;
            ensure!(!reason.is_empty(), "node {node} accepts a revoked key");
            Ok(reason == "UNAUTHENTICATED")
        })
        .await
    }

    fn data_dir(&self, node: u64) -> String {
        self.sharded.cluster.data_dir(node).display().to_string()
    }

    fn lose(&mut self, shard: &str) -> anyhow::Result<u64> {
        self.sharded.cluster.kill(self.nodes[shard]).map(|()| self.nodes[shard])
    }

    /// Adds a node for a lost shard.
    async fn add_node(&mut self, shard: &'static str) -> anyhow::Result<u64> {
        let (id, region) = (self.next_id, if shard == "eu" { "eu-west" } else { "us-east" });
        self.next_id += 1;
        self.sharded.cluster.add_node_without_root_at(id, self.nodes["root"], region).await?;
        self.nodes.insert(shard, id);
        Ok(id)
    }

    async fn restore(&mut self, shard: &'static str, source: &str) -> anyhow::Result<()> {
        let node = self.add_node(shard).await?;
        let flags = format!("--identity-file DIR/key --data-dir {} --confirm-others-stopped", self.data_dir(node));
        self.must(&format!("backup restore {source} --shard {shard} {flags}")).await.map(drop)
    }

    async fn restore_root(&mut self, source: &str, shards: &str) -> anyhow::Result<()> {
        let id = self.next_id;
        self.next_id += 1;
        let flags = format!("--identity-file DIR/key --data-dir {} --node-id {id}", self.data_dir(id));
        self.must(&format!("backup restore {source} {flags} {shards} --confirm-others-stopped")).await?;
        let lost = self.nodes.insert("root", id).context("there is no root")?;
        self.sharded.cluster.launch_restored(id, lost)
    }

    async fn force(&mut self, shard: &str, flags: &str) -> anyhow::Result<String> {
        let node = self.lose(shard)?;
        let common = format!("--data-dir {} --identity-file DIR/key --confirm-others-stopped", self.data_dir(node));
        let printed = self.must(&format!("cluster force-new {common} {flags}")).await?;
        self.sharded.cluster.restart_unready(node).map(|()| printed)
    }

    async fn shard_of(&self, tenant: &str) -> anyhow::Result<String> {
        let shown: serde_json::Value =
            serde_json::from_str(&self.must(&format!("tenant get {tenant} -o json")).await?)?;
        Ok(shown["shard"].as_str().context("no shard")?.to_owned())
    }

    /// Creates a tenant in which `user:alice` may view the plan.
    async fn create(&self, tenant: &str, shard: &str) -> anyhow::Result<()> {
        self.must(&format!("tenant create {tenant} --shard {shard}")).await?;
        self.must(&format!("--tenant {tenant} role create viewer --permission document#view")).await?;
        self.must(&format!("--tenant {tenant} grant user:alice viewer document:plan --id g1")).await.map(drop)
    }
}

const ARCHIVED: &str = "--backup-to DIR/main --shard-backup-to eu=DIR/eu --archive-changes";

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_shard_is_restored_from_its_own_location_while_the_others_serve() -> anyhow::Result<()> {
    let mut drill = Drill::start(ARCHIVED).await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    drill.must("--tenant acme grant user:bob viewer document:plan").await?;
    drill.must("--tenant acme revoke g1").await?;
    drill.until_archived().await?;
    let status = drill.must("backup status").await?;
    assert!(["/main\n", "/eu\n", "/main/shards/us\n"].iter().all(|location| status.contains(location)), "{status}");
    assert!(drill.must("backup verify DIR/eu --identity-file DIR/key").await?.contains("shard            eu"));
    drill.must("backup verify DIR/main --identity-file DIR/key").await?;

    let old = drill.lose("eu")?;
    assert_refused_in_time(&["not yet in force"], async || {
        drill.run(&format!("key revoke {} --timeout 2s", id_of(&leaked))).await
    })
    .await?;
    let status = drill.run("backup status --timeout 2s").await?;
    assert!(status.status == Some(2) && status.stderr.contains("shard `eu`"), "{status:?}");
    let restore = format!("backup restore --identity-file DIR/key --data-dir {}", drill.data_dir(3));
    for (flags, refusal) in [
        ("DIR/eu --shard eu", "--confirm-others-stopped"),
        ("DIR/eu --shard eu --confirm-others-stopped", "not in the regions"),
        ("DIR/eu --shard us --confirm-others-stopped", "is of shard `eu`"),
        ("DIR/main --shard us --confirm-others-stopped", "is of the root"),
        ("DIR/main/shards/us --shard us --confirm-others-stopped", "has data of shard `us`"),
        ("DIR/eu --node-id 9", "give `--shard eu`"),
    ] {
        drill.run(&format!("{restore} {flags}")).await?.assert_refused(&[refusal]);
    }
    drill.restore("eu", "DIR/eu").await?;
    drill.until_refuses(&leaked.key, drill.nodes["eu"]).await?;
    assert!(drill.allows("acme", "bob").await? && !drill.allows("acme", "alice").await?);
    drill.must("--tenant acme grant user:carol viewer document:plan").await?;

    // The old member is a majority of its own, and still has the key.
    drill.sharded.cluster.restart_unready(old)?;
    let has_stopped = async || Ok(drill.sharded.cluster.node(old).log().contains("recovered without this node"));
    wait::until_true("the old replica to stop", WAIT_TIMEOUT, has_stopped).await?;
    drill.until_refuses(&leaked.key, old).await?;
    drill.until_done(&format!("shard add-node eu {old}")).await?;
    assert!(drill.sharded.may_view(&drill.sharded.admin, old, "carol").await??);
    drill.until_archived().await?;
    drill.must("backup verify DIR/eu --identity-file DIR/key").await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_is_forced_from_a_survivor_or_given_up() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.create("beta", "us").await?;
    let keys = drill.must("audit keys --shard eu").await?;
    let key = keys.split_whitespace().find(|word| word.starts_with("portcullis/")).context("no key")?;
    let witness = format!("audit witness --once --dir DIR/heads --key {key}");
    drill.must(&format!("{witness} --shard eu")).await?;
    let lost = drill.add_node("eu").await?;
    drill.must(&format!("shard add-node eu {lost}")).await?;
    drill.lose("eu")?;
    drill.nodes.insert("eu", HOST);
    let printed = drill.force("eu", "--shard eu").await?;
    assert!(drill.allows("acme", "alice").await?);
    let (_, accept) = printed.split_once("witnesses with:").context("no flags for witnesses")?;
    drill.must(&format!("{witness} {accept}")).await?;
    drill.must("--tenant acme revoke g1").await?;
    drill.must(&format!("cluster remove-node {lost}")).await?;

    let old = drill.lose("us")?;
    let node = drill.add_node("us").await?;
    let flags = format!("--data-dir {} --shard us --confirm-others-stopped", drill.data_dir(node));
    drill.run(&format!("cluster force-new {flags}")).await?.assert_refused(&["has no data of shard `us`"]);
    drill.must(&format!("cluster force-new {flags} --empty")).await?;
    assert!(!drill.allows("beta", "alice").await?);
    drill.must("tenant delete beta").await?;
    drill.must("shard delete us").await?;

    // The old member is a majority of its own, and the root no longer writes to it.
    drill.must(&format!("cluster remove-node {old}")).await?;
    drill.sharded.cluster.restart_unready(old)?;
    drill.sharded.cluster.until_ended(old).await?;
    let force = format!("cluster force-new --data-dir {} --shard us --confirm-others-stopped", drill.data_dir(old));
    drill.run(&force).await?.assert_refused(&["lacks the revocations since"]);
    drill.sharded.cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_root_takes_back_what_its_shards_have_seen() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    drill.create("moved", "root").await?;
    drill.create("deleted", "us").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must(&format!("key revoke {}", id_of(&leaked))).await?;
    let later = drill.sharded.holder("service:later", "reader").await?;
    drill.must("tenant move moved --to eu").await?;
    drill.must("--tenant moved revoke g1").await?;
    drill.must("tenant delete deleted").await?;
    drill.must("shard create late --nodes 3").await?;
    drill.create("new", "late").await?;

    let old = drill.lose("root")?;
    let restore = "backup restore DIR/root.pcb --identity-file DIR/key --data-dir DIR/refused";
    for (flags, refusal) in [
        ("--node-id 9", "not named the shards eu,us"),
        ("--node-id 9 --running-shards eu --confirm-others-stopped", "the shards us"),
        ("--node-id 9 --running-shards eu,us", "--confirm-others-stopped"),
        ("--node-id 2 --running-shards eu,us --confirm-others-stopped", "has used node id 2"),
        ("--node-id 9 --running-shards eu,us --confirm-others-stopped --to 5", "`--to` cannot"),
    ] {
        drill.run(&format!("{restore} {flags}")).await?.assert_refused(&[refusal]);
    }
    assert!(drill.sharded.may_view(&later.key, HOST, "alice").await??);
    drill.restore_root("DIR/root.pcb", "--running-shards eu,us").await?;
    assert!(!drill.allows("moved", "alice").await?, "the root serves its old copy");
    assert!(drill.allows("new", "alice").await?);
    assert_eq!((drill.shard_of("moved").await?, drill.shard_of("new").await?), ("eu".into(), "late".into()));
    drill.run("tenant get deleted").await?.assert_refused(&["does not exist"]);
    let root = drill.nodes["root"];
    assert_ne!(drill.sharded.run_by(&leaked.key, root, "whoami").await?.status, Some(0));
    drill.must("--tenant system role create written --permission tenant#read").await?;
    drill.until_refuses(&leaked.key, HOST).await?;
    assert!(drill.sharded.may_view(&later.key, HOST, "alice").await??);
    drill.must(&format!("key revoke {}", id_of(&later))).await?;
    assert_eq!(drill.sharded.refusal(&later.key, HOST).await?, "UNAUTHENTICATED");

    for _ in 0..2 {
        drill.sharded.cluster.restart_unready(old)?;
        assert_eq!(drill.sharded.cluster.until_ended(old).await?.code(), Some(2));
    }
    assert!(drill.sharded.cluster.node(old).log().contains("the root was recovered without this node"));
    drill.must("tenant move moved --to root").await?;
    drill.sharded.cluster.finish_unchecked();
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_whole_cluster_is_restored_from_backups_of_different_times() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    drill.create("from-root", "root").await?;
    drill.create("too-late", "eu").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("backup create DIR/eu.pcb --shard eu").await?;
    for tenant in ["acme", "from-root"] {
        drill.must(&format!("tenant move {tenant} --to us")).await?;
        drill.must(&format!("--tenant {tenant} revoke g1")).await?;
    }
    drill.must(&format!("key revoke {}", id_of(&leaked))).await?;
    drill.must("backup create DIR/us.pcb --shard us").await?;
    drill.must("tenant move too-late --to us").await?;
    for shard in ["root", "eu", "us"] {
        drill.lose(shard)?;
    }

    drill.restore_root("DIR/root.pcb", "--lost-shards eu,us").await?;
    drill.until_done("shard list").await?;
    drill.restore("eu", "DIR/eu.pcb").await?;
    for tenant in ["acme", "from-root"] {
        let check = format!("--tenant {tenant} check user:alice view document:plan --timeout 2s");
        drill.run(&check).await?.assert_refused(&["cannot be reached"]);
    }
    drill.restore("us", "DIR/us.pcb").await?;
    drill.until_refuses(&leaked.key, drill.nodes["eu"]).await?;
    for (tenant, shard, allows) in [("acme", "us", false), ("from-root", "us", false), ("too-late", "eu", true)] {
        assert_eq!(drill.allows(tenant, "alice").await?, allows, "{tenant}");
        assert_eq!(drill.shard_of(tenant).await?, shard);
    }
    // A move fails to start where an old copy has remained.
    drill.must("tenant move acme --to eu").await?;
    drill.must("tenant move from-root --to root").await?;
    assert!(!drill.allows("acme", "alice").await? && !drill.allows("from-root", "alice").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_source_keeps_a_tenant_until_the_destination_has_backed_it_up() -> anyhow::Result<()> {
    let mut drill = Drill::start("--backup-to DIR/main --shard-backup-to eu=DIR/key/eu").await?;
    drill.must("tenant move acme --to us").await?;
    drill.lose("us")?;
    drill.restore("us", "DIR/main/shards/us").await?;
    assert!(drill.allows("acme", "alice").await?);

    // The location of `eu` is below a file, so the move cannot finish, and the source still has the tenant when `eu` is lost.
    drill.sharded.start_move("eu").await?;
    drill.sharded.until_move_says("do not have the tenant yet").await?;
    drill.run("tenant delete acme").await?.assert_refused(&["move"]);
    drill.lose("eu")?;
    let node = drill.add_node("eu").await?;
    let flags = format!("--data-dir {} --shard eu --empty --confirm-others-stopped", drill.data_dir(node));
    drill.must(&format!("cluster force-new {flags}")).await?;
    assert!(drill.allows("acme", "alice").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recovered_root_neither_lifts_a_lock_nor_gives_old_data_to_a_new_owner() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    let locked = drill.sharded.holder("service:eve", "reader").await?;
    drill.create("reused", "root").await?;
    drill.must("--tenant system lock add service:eve --reason r --id incident --for 4s").await?;
    drill.must("backup create DIR/root.pcb").await?;
    let is_over = async || Ok(drill.sharded.refusal(&locked.key, HOST).await?.is_empty());
    wait::until_true("the lock to end", WAIT_TIMEOUT, is_over).await?;
    drill.until_done("--tenant system lock add service:eve --reason r --id incident").await?;
    drill.must("tenant delete reused").await?;
    drill.must("tenant create reused").await?;
    drill.must("--tenant system grant service:new reader tenant:reused").await?;
    let new = crate::callers::key_of(drill.sharded.cluster.client(ROOT), "service:new").await?;
    for shard in ["root", "us"] {
        drill.lose(shard)?;
    }

    // With every shard named as lost, the root runs for a while before it merges.
    drill.restore_root("DIR/root.pcb", "--lost-shards eu,us,mistyped --keep-nodes").await?;
    drill.until_done("shard delete mistyped").await?;
    let has_expired = async || Ok(!drill.must("--tenant system lock list").await?.contains("incident"));
    wait::until_true("the old lock to expire", WAIT_TIMEOUT, has_expired).await?;
    let node = drill.add_node("us").await?;
    let flags = format!("--data-dir {} --shard us --empty --confirm-others-stopped", drill.data_dir(node));
    drill.must(&format!("cluster force-new {flags}")).await?;
    assert!(!drill.allows("reused", "alice").await?, "the new tenant has the data of the old one");
    drill.until_done("--tenant system role create written --permission tenant#read").await?;
    assert_eq!(drill.sharded.refusal(&locked.key, HOST).await?, "PERMISSION_DENIED");
    let check = "--tenant reused check user:alice view document:plan";
    assert!(drill.sharded.run_by(&new.key, drill.nodes["root"], check).await?.stdout.contains("DENY"));
    assert!(drill.sharded.cluster.node(drill.nodes["root"]).log().contains("starts empty"));
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn rights_from_after_the_backup_can_still_be_ended_in_a_recovered_root() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.must("--tenant system relationship create group:oncall#member@user:ann").await?;
    let policy = "--role reader --scope tenant:acme --who group:oncall#member --max 1h --strict";
    drill.must(&format!("--tenant system entitlement create read {policy}")).await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("--tenant system --as user:ann request create read --reason work").await?;
    drill.must("--tenant system grant user:bob reader tenant:acme --session s").await?;
    drill.lose("root")?;
    drill.restore_root("DIR/root.pcb", "--running-shards eu,us").await?;
    drill.until_done("--tenant system check user:bob read tenant:acme").await?;
    drill.until_done("--tenant system revoke --session s").await?;
    for user in ["ann", "bob"] {
        let checked = drill.run(&format!("--tenant system check user:{user} read tenant:acme")).await?;
        assert_eq!(checked.status, Some(1), "{user}: {checked:?}");
    }
    assert!(drill.sharded.cluster.node(drill.nodes["root"]).log().contains("its access request is lost"));
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_recovery_of_the_root_keeps_deletions_and_revocations() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.create("gone", "root").await?;
    drill.must("--tenant system grant user:bob reader tenant:acme --id bob").await?;
    drill.must("--tenant system grant user:eve reader tenant:acme").await?;
    drill.must("--tenant system lock add group:out#member --reason r").await?;
    let holder = drill.sharded.holder("service:app", "reader").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("tenant delete gone").await?;
    // Only the shard that is then lost copies this revocation.
    let lagging = drill.lose("eu")?;
    drill.run("--tenant system revoke bob --timeout 3s").await?;
    drill.run("--tenant system relationship create group:out#member@user:eve --timeout 3s").await?;
    drill.until_done("backup create DIR/us.pcb --shard us").await?;
    for shard in ["root", "us"] {
        drill.lose(shard)?;
    }
    drill.sharded.cluster.restart_unready(lagging)?;
    for is_last in [false, true] {
        drill.restore_root("DIR/root.pcb", "--running-shards eu --lost-shards us").await?;
        // A shard has copied from this root once a write to `system` no longer waits for it.
        let has_copied = async || {
            let written = drill.run("--tenant system grant user:x reader tenant:system --timeout 3s").await?;
            Ok(written.stderr.contains("cannot be reached: us;"))
        };
        wait::until_true("`eu` to copy from the root", WAIT_TIMEOUT, has_copied).await?;
        if !is_last {
            drill.lose("root")?;
        }
    }
    let rotate = format!("key rotate {}", holder.key.split('_').nth(1).context("the key has no id")?);
    drill.sharded.run_by(&holder.key, drill.nodes["root"], &rotate).await?.assert_refused(&["administer"]);
    drill.restore("us", "DIR/us.pcb").await?;
    drill.until_done("tenant create recovered").await?;
    assert_eq!(drill.run("--tenant system check user:eve read tenant:acme").await?.status, Some(1));
    drill.run("tenant get gone").await?.assert_refused(&["does not exist"]);
    assert_eq!(drill.run("--tenant system check user:bob read tenant:acme").await?.status, Some(1));
    drill.must("--tenant system check user:x read tenant:system").await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_before_a_tenant_arrived_is_refused() -> anyhow::Result<()> {
    let mut drill = Drill::start(ARCHIVED).await?;
    drill.create("beta", "us").await?;
    drill.until_archived().await?;
    let beta = drill.sharded.cluster.client(ROOT).for_tenant("beta");
    let before = beta.create_grant(crate::checks::may_view("bob", "plan")).await?.position.unwrap_or_default().revision;
    drill.must("tenant move acme --to us").await?;
    drill.must("--tenant beta revoke g1").await?;
    drill.until_archived().await?;
    drill.lose("us")?;
    let source = format!("DIR/main/shards/us --to {before} --reapply all");
    let refused = drill.restore("us", &source).await.unwrap_err();
    assert!(refused.to_string().contains("tenant `acme` moved to this shard"), "{refused}");
    drill.restore("us", &format!("{source} --without-later-arrivals")).await?;
    assert!(drill.allows("beta", "bob").await? && !drill.allows("beta", "alice").await?);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_disputed_tenant_waits_for_the_other_lost_shard_while_the_rest_serves() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.create("stays", "eu").await?;
    drill.must("backup create DIR/eu.pcb --shard eu").await?;
    drill.must("backup create DIR/us.pcb --shard us").await?;
    drill.must("tenant move acme --to us").await?;
    let revoked: serde_json::Value = serde_json::from_str(&drill.must("--tenant acme revoke g1 -o json").await?)?;
    let token = revoked["position"]["token"].as_str().context("no token")?;
    for shard in ["eu", "us"] {
        drill.lose(shard)?;
    }

    drill.restore("us", "DIR/us.pcb").await?;
    let check = "--tenant acme check user:alice view document:plan --timeout 2s";
    let waits = async || Ok(drill.run(check).await?.stderr.contains("waits for a recovery"));
    wait::until_true("the tenant to be disputed", WAIT_TIMEOUT, waits).await?;
    drill.run("tenant move acme --to root").await?.assert_refused(&["waits for a recovery"]);
    drill.until_done("tenant create new --shard us").await?;

    drill.restore("eu", "DIR/eu.pcb").await?;
    assert!(drill.allows("stays", "alice").await? && drill.allows("acme", "alice").await?);
    assert_eq!(drill.shard_of("acme").await?, "eu");
    let fresh = format!("{check} --consistency at-least-as-fresh --token {token}");
    assert_refused_in_time(&["may be lost"], async || drill.run(&fresh).await).await?;
    drill.must("tenant move acme --to us").await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_name_that_was_used_again_gives_no_access_to_the_old_tenant_or_shard() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("backup create DIR/eu.pcb --shard eu").await?;
    drill.must("tenant delete acme").await?;
    drill.must("tenant create acme --shard eu").await?;
    let second = drill.sharded.holder("service:second", "reader").await?;
    drill.must("shard delete us").await?;
    drill.must("shard create us --nodes 3").await?;
    drill.create("late", "us").await?;
    drill.must("backup create DIR/us.pcb --shard us").await?;
    for shard in ["root", "eu", "us"] {
        drill.lose(shard)?;
    }

    drill.restore_root("DIR/root.pcb", "--lost-shards eu,us").await?;
    drill.until_done("shard list").await?;
    drill.restore("us", "DIR/us.pcb").await?;
    drill.restore("eu", "DIR/eu.pcb").await?;
    assert!(drill.allows("late", "alice").await? && !drill.allows("acme", "alice").await?);
    assert!(!drill.sharded.may_view(&second.key, drill.nodes["eu"], "alice").await??);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_that_was_not_named_brings_back_only_the_dropped_tenants() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    drill.create("moved", "root").await?;
    drill.must("shard delete us").await?;
    drill.must("backup create DIR/root.pcb").await?;
    drill.must("shard create us --nodes 3").await?;
    drill.create("own", "us").await?;
    drill.must("tenant move moved --to us").await?;
    drill.must("--tenant system role create copied --permission tenant#read").await?;
    for shard in ["eu", "us"] {
        drill.must(&format!("backup create DIR/{shard}.pcb --shard {shard}")).await?;
    }
    for shard in ["root", "eu", "us"] {
        drill.lose(shard)?;
    }

    drill.restore_root("DIR/root.pcb", "--lost-shards eu").await?;
    drill.until_done("shard list").await?;
    drill.restore("eu", "DIR/eu.pcb").await?;
    drill.until_done("tenant delete moved").await?;
    drill.restore("us", "DIR/us.pcb").await?;
    assert!(drill.allows("own", "alice").await?);
    drill.run("tenant get moved").await?.assert_refused(&["does not exist"]);
    drill.sharded.cluster.finish()
}
