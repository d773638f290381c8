//! The root's folder is put back from a snapshot that is older than the shards' copies of `system`.

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;

use super::super::{HOST, ROOT, id_of};
use super::Drill;
use crate::serving::copy_folder;
use crate::shell::assert_refused_in_time;

/// More revisions than the root needs to restart and to revoke a key.
const LOST_WRITES: usize = 20;

#[tokio::test(flavor = "multi_thread")]
async fn a_shard_confirms_and_deletes_nothing_until_a_reverted_root_is_recovered() -> anyhow::Result<()> {
    let (mut drill, leaked) = start_reverted().await?;
    let revoke = format!("key revoke {}", id_of(&leaked));
    // The root is first behind the shards' position, and then beyond it.
    for writes in [0, 3 * LOST_WRITES] {
        advance_root(&drill, writes).await?;
        for line in [revoke.clone(), format!("--tenant system grant service:s{writes} reader tenant:acme")] {
            let write = async || drill.run(&format!("{line} --timeout 2s")).await;
            assert_refused_in_time(&["not yet in force"], write).await?;
        }
        until_alarm_is(&drill, true).await?;
    }

    put_back(&mut drill)?;
    let flags = format!("--data-dir {} --running-shards eu,us --confirm-others-stopped", drill.data_dir(ROOT));
    drill.must(&format!("cluster force-new {flags}")).await?;
    drill.sharded.cluster.restart_unready(ROOT)?;
    drill.until_done(&revoke).await?;
    drill.until_refuses(&leaked.key, HOST).await?;
    assert!(drill.allows("newer", "alice").await?);
    until_alarm_is(&drill, false).await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn recovering_both_the_root_and_a_shard_chooses_the_history_of_the_root() -> anyhow::Result<()> {
    let (mut drill, leaked) = start_reverted().await?;
    advance_root(&drill, 3 * LOST_WRITES).await?;
    drill.force("root", "--running-shards eu,us").await?;
    drill.until_done("role list").await?;
    let revoke = format!("key revoke {}", id_of(&leaked));
    assert_refused_in_time(&["not yet in force"], async || drill.run(&format!("{revoke} --timeout 2s")).await).await?;
    until_alarm_is(&drill, true).await?;

    for shard in ["eu", "us"] {
        drill.force(shard, &format!("--shard {shard}")).await?;
    }
    drill.until_refuses(&leaked.key, HOST).await?;
    drill.until_done("--tenant system grant service:later reader tenant:acme").await?;
    assert!(drill.allows("acme", "alice").await?);
    until_alarm_is(&drill, false).await?;
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reverted_root_deletes_no_shard_that_seems_empty() -> anyhow::Result<()> {
    let (drill, _) = start_reverted().await?;
    until_alarm_is(&drill, true).await?;
    drill.run("shard delete us").await?.assert_refused(&["ROOT_REVERTED"]);
    drill.sharded.cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_root_that_is_older_than_its_only_shard_confirms_no_revocation() -> anyhow::Result<()> {
    let mut drill = Drill::start("").await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    for line in ["tenant delete acme", "shard delete eu", "shard delete us"] {
        drill.until_done(line).await?;
    }
    drill.lose("root")?;
    copy_folder(drill.data_dir(ROOT).as_ref(), &drill.folder.path().join("snapshot"))?;
    drill.sharded.cluster.restart(ROOT).await?;
    drill.must(&format!("shard create newer --nodes {HOST} --timeout 25s")).await?;
    put_back(&mut drill)?;
    drill.sharded.cluster.restart(ROOT).await?;
    let revoke = format!("key revoke {} --timeout 2s", id_of(&leaked));
    let is_refused = async || Ok(drill.run(&revoke).await?.stderr.contains("ROOT_REVERTED"));
    wait::until_true("the root to hear of the shard", WAIT_TIMEOUT, is_refused).await?;
    drill.sharded.cluster.finish()
}

/// Returns a cluster whose root has forgotten the tenant `newer`, and a key that is older than the snapshot.
async fn start_reverted() -> anyhow::Result<(Drill, v1::CreateApiKeyResponse)> {
    let mut drill = Drill::start("").await?;
    let leaked = drill.sharded.holder("service:leaked", "reader").await?;
    drill.lose("root")?;
    copy_folder(drill.data_dir(ROOT).as_ref(), &drill.folder.path().join("snapshot"))?;
    drill.sharded.cluster.restart(ROOT).await?;
    advance_root(&drill, LOST_WRITES).await?;
    drill.create("newer", "eu").await?;
    drill.must("--tenant system grant service:other reader tenant:newer").await?;
    put_back(&mut drill)?;
    drill.sharded.cluster.restart(ROOT).await?;
    Ok((drill, leaked))
}

fn put_back(drill: &mut Drill) -> anyhow::Result<()> {
    drill.lose("root")?;
    std::fs::remove_dir_all(drill.data_dir(ROOT))?;
    copy_folder(&drill.folder.path().join("snapshot"), drill.data_dir(ROOT).as_ref())
}

/// Makes writes that wait for no shard.
async fn advance_root(drill: &Drill, writes: usize) -> anyhow::Result<()> {
    for number in 0..writes {
        drill.must(&format!("role create role-{number} --permission document#view")).await?;
    }
    Ok(())
}

async fn until_alarm_is(drill: &Drill, is_raised: bool) -> anyhow::Result<()> {
    wait::until_true("the alarm to change", WAIT_TIMEOUT, async || {
        let status = drill.sharded.run(HOST, "shard status eu").await?;
        Ok(!status.stdout.is_empty() && format!("{status:?}").contains("ROOT_REVERTED") == is_raised)
    })
    .await
}
