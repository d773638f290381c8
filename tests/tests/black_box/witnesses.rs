//! A witness that has stored a tree head detects a rolled-back or rewritten audit log.

use std::fs;
use std::path::Path;

use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, requests, wait};
use serde_json::Value;

use crate::checks::make_viewer;
use crate::endpoint::Endpoint;
use crate::serving::copy_folder;
use crate::shell::{CommandOutput, run_in};

/// Runs the witness once against all nodes, with additional arguments.
async fn run_witness(cluster: &Cluster, folder: &Path, key: &str, more: &[&str]) -> anyhow::Result<CommandOutput> {
    let endpoints: Vec<&str> = cluster.up().iter().map(|id| cluster.node(*id).client_address.as_str()).collect();
    let (endpoints, folder) = (endpoints.join(","), folder.display().to_string());
    let args = ["audit", "witness", "--once", "--dir", &folder, "--key", key];
    run_in(&[("PORTCULLIS_ENDPOINT", &endpoints)], &[&args, more].concat()).await
}

async fn head(cluster: &Cluster) -> anyhow::Result<v1::TreeHead> {
    Ok(cluster.client(1).get_tree_head(v1::GetTreeHeadRequest::default()).await?.head.unwrap_or_default())
}

async fn make_roles(cluster: &Cluster, prefix: &str, count: usize) -> anyhow::Result<()> {
    for nth in 0..count {
        cluster.client(1).create_role(requests::role(&format!("{prefix}{nth}"), ["document#view"])).await?;
    }
    Ok(())
}

/// Restarts the cluster's only node from an older copy of its data.
async fn restore(cluster: &mut Cluster, copy: &Path) -> anyhow::Result<()> {
    let data_dir = cluster.node(1).data_dir.clone();
    assert!(cluster.terminate(1).await?.success());
    fs::remove_dir_all(&data_dir)?;
    copy_folder(copy, &data_dir)?;
    cluster.restart(1).await
}

#[tokio::test(flavor = "multi_thread")]
async fn heads_are_kept_and_published_while_the_log_grows() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(3).await?;
    let (folder, endpoint) = (tempfile::tempdir()?, Endpoint::open().await?);
    let (key, url) = (head(&cluster).await?.public_key, endpoint.url());
    for nth in 0..3 {
        make_roles(&cluster, &format!("r{nth}-"), 3).await?;
        let ran = run_witness(&cluster, folder.path(), &key, &["--publish", &url]).await?;
        assert_eq!(ran.status, Some(0), "{ran:?}");
        assert!(ran.stdout.contains("leaves, shown by"), "{ran:?}");
    }
    let published: Vec<String> = endpoint.taken().into_iter().map(|taken| taken.body).collect();
    assert_eq!(published.len(), 3);
    assert!(published.iter().all(|body| body.starts_with("portcullis/")), "{published:?}");
    // A node that is down is reported, but raises no alarm.
    let (leader, down) = (cluster.leader().await?, cluster.followers().await?[0]);
    let address = cluster.node(down).client_address.clone();
    let endpoints = format!("{},{address}", cluster.node(leader).client_address);
    cluster.kill(down)?;
    let args = ["audit", "witness", "--once", "--dir", &folder.path().display().to_string(), "--key", &key];
    let ran = run_in(&[("PORTCULLIS_ENDPOINT", &endpoints)], &args).await?;
    assert_eq!(ran.status, Some(0), "{ran:?}");
    assert!(ran.stdout.contains(&format!("{address} does not answer")), "{ran:?}");
    // Heads signed with another key raise an alarm until that key is supplied too.
    cluster.restart(down).await?;
    let next = wait::until("another key to sign", WAIT_TIMEOUT, async || {
        // Rotation is refused until all nodes are known to support it.
        Ok(cluster.client(leader).rotate_signing_key(v1::RotateSigningKeyRequest::default()).await.ok())
    })
    .await?
    .public_key;
    for _ in 0..2 {
        let ran = run_witness(&cluster, folder.path(), &key, &[]).await?;
        assert_eq!(ran.status, Some(1), "{ran:?}");
        assert!(ran.stdout.contains("not signed by key"), "{ran:?}");
    }
    let ran = run_witness(&cluster, folder.path(), &key, &["--key", &next]).await?;
    assert_eq!(ran.status, Some(0), "{ran:?}");
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rolled_back_or_rewritten_log_raises_an_alarm() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    make_viewer(cluster.client(1)).await?;
    let (data_dir, copies) = (cluster.node(1).data_dir.clone(), tempfile::tempdir()?);
    assert!(cluster.terminate(1).await?.success());
    copy_folder(&data_dir, copies.path())?;
    cluster.restart(1).await?;
    make_roles(&cluster, "kept", 20).await?;
    let (key, size) = (head(&cluster).await?.public_key, head(&cluster).await?.tree_size);
    let witnesses = [tempfile::tempdir()?, tempfile::tempdir()?];
    for folder in &witnesses {
        assert_eq!(run_witness(&cluster, folder.path(), &key, &[]).await?.status, Some(0));
    }

    restore(&mut cluster, copies.path()).await?;
    assert!(head(&cluster).await?.tree_size < size, "the copy is older");
    let ran = run_witness(&cluster, witnesses[0].path(), &key, &[]).await?;
    assert_eq!(ran.status, Some(1), "{ran:?}");
    assert!(ran.stdout.starts_with("ALARM: ") && ran.stdout.contains("rolled back"), "{ran:?}");
    assert_eq!(ran.stdout.lines().count(), 1, "{ran:?}");

    // A log that has regrown past its old size is detected too.
    make_roles(&cluster, "other", 40).await?;
    assert!(head(&cluster).await?.tree_size > size);
    let ran = run_witness(&cluster, witnesses[1].path(), &key, &["-o", "json"]).await?;
    assert_eq!(ran.status, Some(1), "{ran:?}");
    let cried: Value = serde_json::from_str(ran.stdout.trim_end())?;
    assert!(cried["alarm"].as_str().is_some_and(|alarm| alarm.contains("rewritten or forked")), "{cried}");
    let evidence: Value = serde_json::from_slice(&fs::read(cried["evidence"].as_str().unwrap_or_default())?)?;
    assert!(evidence["kept"]["treeSize"].as_u64() >= Some(size), "{evidence}");
    assert!(evidence["shown"].as_str().is_some_and(|shown| shown.starts_with("portcullis/")), "{evidence}");
    // The alarm persists, whatever the nodes report later.
    assert_eq!(run_witness(&cluster, witnesses[0].path(), &key, &[]).await?.status, Some(1));
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_witness_detects_tampering_from_heads_kept_by_another_cluster() -> anyhow::Result<()> {
    let mut cluster = Cluster::start(1).await?;
    let keeper = cluster.start_beside(1).await?;
    make_viewer(cluster.client(1)).await?;
    let (data_dir, copies) = (cluster.node(1).data_dir.clone(), tempfile::tempdir()?);
    assert!(cluster.terminate(1).await?.success());
    copy_folder(&data_dir, copies.path())?;
    cluster.restart(1).await?;

    let (key, folder) = (head(&cluster).await?.public_key, tempfile::tempdir()?);
    let publish = ["--publish", &format!("portcullis://{}", keeper.node(1).client_address)];
    wait::until("another cluster to keep a head", WAIT_TIMEOUT, async || {
        // Publishing is refused until the other cluster's nodes are known to support it.
        Ok((run_witness(&cluster, folder.path(), &key, &publish).await?.status == Some(0)).then_some(()))
    })
    .await?;
    let kept = async || {
        let answer = keeper.client(1).list_witnessed_heads(v1::ListWitnessedHeadsRequest::default()).await?;
        anyhow::Ok(answer.heads.into_iter().map(|head| head.tree_size).collect::<Vec<_>>())
    };
    make_roles(&cluster, "kept", 20).await?;
    let ran = run_witness(&cluster, folder.path(), &key, &publish).await?;
    assert_eq!(ran.status, Some(0), "{ran:?}");
    let size = head(&cluster).await?.tree_size;
    assert_eq!(kept().await?, [size]);

    // Each witness is new and has no stored heads.
    restore(&mut cluster, copies.path()).await?;
    let ran = run_witness(&cluster, tempfile::tempdir()?.path(), &key, &publish).await?;
    assert_eq!(ran.status, Some(1), "{ran:?}");
    assert!(ran.stdout.contains("ALARM: ") && ran.stdout.contains("rolled back"), "{ran:?}");
    make_roles(&cluster, "other", 40).await?;
    let ran = run_witness(&cluster, tempfile::tempdir()?.path(), &key, &publish).await?;
    assert_eq!(ran.status, Some(1), "{ran:?}");
    assert!(ran.stdout.contains("ALARM: ") && ran.stdout.contains("rewritten or forked"), "{ran:?}");
    assert_eq!(kept().await?, [size]);
    let tail = run_in(&[("PORTCULLIS_ENDPOINT", &keeper.node(1).client_address)], &["audit", "tail"]).await?;
    assert!(tail.stdout.contains("WitnessHead  refused"), "{tail:?}");
    cluster.finish()?;
    keeper.finish()
}
