//! A store survives restarts, restores and exports.

use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, wait};

use super::api::Api;
use super::{Sample, USERS, must};
use crate::point_in_time::until_archived;
use crate::tenant_export::run;

/// Replaces the data of the only node with a restore.
async fn restore(cluster: &mut Cluster, arguments: &str) -> anyhow::Result<()> {
    cluster.kill(1)?;
    cluster.wipe(1)?;
    let target = cluster.node(1).data_dir.display();
    must(cluster, &format!("backup|restore|{arguments}|--node-id|1|--data-dir|{target}")).await;
    cluster.restart(1).await
}

/// Asserts that an exclusion of the older model still counts as a removal, which no quota refuses.
async fn assert_knows_older_exclusions(cluster: &Cluster, sample: &Sample) -> anyhow::Result<()> {
    must(cluster, &format!("tenant|quota|{}|--relationships|1", sample.store.id)).await;
    sample.older.write("doc:a#banned@user:ann").await?.ok();
    assert!(!sample.older.allows("doc:a#can_view@user:ann", "").await?);
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_survives_a_restart_and_a_restore() -> anyhow::Result<()> {
    let (mut cluster, folder) = (Cluster::start(1).await?, tempfile::tempdir()?);
    let sample = Sample::create(&Api::of(&cluster, 1)).await?;
    let (changes, token) = sample.store.changes("").await?;
    assert!(cluster.terminate(1).await?.success());
    cluster.restart(1).await?;
    sample.assert_intact().await?;

    let file = folder.path().join("backup").display().to_string();
    must(&cluster, &format!("backup|create|{file}")).await;
    sample.store.write("doc:a#viewer@user:bob").await?.ok();
    let (later, lost) = sample.store.changes(&token).await?;
    assert_eq!(later, ["+doc:a#viewer@user:bob"]);
    restore(&mut cluster, &file).await?;
    sample.assert_intact().await?;
    assert_eq!(sample.store.changes("").await?.0, changes);
    assert_knows_older_exclusions(&cluster, &sample).await?;
    // A reader that has seen a lost change must start again.
    let continued = sample.store.get(&format!("/changes?continuation_token={lost}")).await?;
    continued.assert_refused(400, "invalid_continuation_token");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_exported_store_is_imported_as_a_store() -> anyhow::Result<()> {
    let (source, folder) = (Cluster::start(1).await?, tempfile::tempdir()?);
    let sample = Sample::create(&Api::of(&source, 1)).await?;
    let file = folder.path().join("store.jsonl").display().to_string();
    must(&source, &format!("tenant|export|{}|{file}", sample.store.id)).await;
    let target = source.start_beside(1).await?;
    must(&target, &format!("tenant|import|{file}")).await;
    let copy = sample.at(&Api::of(&target, 1));
    copy.assert_intact().await?;
    assert_eq!(copy.store.api.get("").await?.ok(), sample.store.api.get("").await?.ok());
    assert_eq!(
        copy.store.get("/authorization-models").await?.ok(),
        sample.store.get("/authorization-models").await?.ok()
    );
    assert_knows_older_exclusions(&target, &copy).await?;
    source.finish()?;
    target.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_to_an_earlier_point_repeats_later_models_and_removals() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let backups = folder.path().join("backups").display().to_string();
    let mut cluster = Cluster::start_with(1, &["--backup-to", &backups, "--archive-changes"]).await?;
    let has_backup = async || Ok(run(&cluster, "backup|status").await.status == Some(0));
    wait::until_true("the first backup", WAIT_TIMEOUT, has_backup).await?;
    let api = Api::of(&cluster, 1);
    let (Sample { store, older, newest }, doomed) = (Sample::create(&api).await?, api.create_store("doomed").await?);
    let (point, _) = cluster.agreed_hash().await?;

    store.write("doc:a#viewer@user:bob").await?.ok();
    older.write("doc:a#banned@user:ann").await?.ok();
    let narrower = store.add_model("doc#viewer: [user with gate]\n doc#can_view: viewer").await?;
    store.delete("doc:a#viewer@group:eng#member doc:a#viewer@user:eve").await?.ok();
    doomed.remove().await?;
    until_archived(&cluster).await?;
    restore(&mut cluster, &format!("{backups}|--to|{point}|--reapply|all")).await?;

    assert_eq!(api.stores().await?, [store.id.as_str()]);
    assert_eq!(older.viewers(USERS).await?, "cat");
    assert_eq!(newest.viewers(USERS).await?, "ann cat olga");
    assert_eq!(store.viewers(USERS).await?, "cat");
    assert!(narrower.allows("doc:a#can_view@user:cat", "").await?);
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reader_of_changes_that_has_caught_up_outlasts_pruning() -> anyhow::Result<()> {
    let folder = tempfile::tempdir()?;
    let flags = format!(
        "--history-retention-s 1 --change-retention-s 1 --archive-changes --backup-to {}/backups",
        folder.path().display()
    );
    let mut cluster = Cluster::start(1).await?;
    let Sample { store, .. } = Sample::create(&Api::of(&cluster, 1)).await?;
    let (revision, _) = cluster.agreed_hash().await?;
    let (_, token) = store.changes("").await?;
    cluster.kill(1)?;
    cluster.set_flags(1, &flags.split(' ').collect::<Vec<_>>());
    cluster.restart(1).await?;
    // The start of history advances only past deletions.
    for verb in ["create", "delete"] {
        must(&cluster, &format!("relationship|{verb}|group:eng#member@user:ann")).await;
    }
    let is_pruned =
        async || Ok(cluster.node(1).gauge("portcullis_changes_pruned_revision").await.is_ok_and(|it| it >= revision));
    wait::until_true("the changes to be pruned", 2 * WAIT_TIMEOUT, is_pruned).await?;
    assert_eq!(store.changes(&token).await?, (Vec::new(), token));
    assert_eq!(store.get("/changes").await?.status, 400, "a new reader must not miss the pruned changes");
    cluster.finish()
}
