//! Nodes with identical settings form one cluster, and never a second one.

use std::collections::BTreeSet;

use anyhow::Context;
use portcullis_client::v1;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;

use crate::fleet::Fleet;

const FLAGS: &str = "--tls --bootstrap-expect 3 --bootstrap-peers NET.1,NET.2,NET.3 --authority-file DIR/secrets/authority.pem \
     --bootstrap-secret-file DIR/secrets/secret --bootstrap-admin-key-file DIR/secrets/admin.key";
const NODES: [(char, u8); 3] = [('a', 1), ('b', 2), ('c', 3)];

async fn fleet() -> anyhow::Result<Fleet> {
    let fleet = Fleet::new().await?;
    assert_eq!(fleet.run(1, "cluster bootstrap-files DIR/secrets").await?.status, Some(0));
    Ok(fleet)
}

fn has_credentials(fleet: &Fleet, name: char) -> bool {
    fleet.read(&format!("DIR/{name}/tls/papers.json")).is_some()
}

fn ids(status: &v1::StatusResponse) -> BTreeSet<u64> {
    status.nodes.iter().map(|node| node.id).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_cluster_forms_despite_crashes_and_replaces_a_lost_founder() -> anyhow::Result<()> {
    let mut fleet = fleet().await?;
    // A majority is not enough, and a node with another secret is not counted.
    std::fs::write(fleet.expand("DIR/other"), "0123456789abcdef0123456789abcdef")?;
    fleet.start('a', 1, FLAGS)?;
    fleet.start('b', 2, FLAGS)?;
    fleet.start('c', 3, &FLAGS.replace("secrets/secret", "other"))?;
    for name in ['a', 'b'] {
        fleet
            .until_logged(name, "2 of 3 nodes answer, and a new cluster needs all; `NET.3:8623`: it has another")
            .await?;
    }
    assert!(!NODES.iter().any(|(name, _)| has_credentials(&fleet, *name)));

    // The founder crashes as soon as it has decided. The others do not take over.
    fleet.start('c', 3, FLAGS)?;
    let (founder, host) = wait::until("a founder", WAIT_TIMEOUT, async || {
        Ok(NODES.into_iter().find(|(name, _)| has_credentials(&fleet, *name)))
    })
    .await?;
    fleet.start(founder, host, FLAGS)?;
    // All crash again in the middle of the admissions.
    wait::until_true("an admission", WAIT_TIMEOUT, async || {
        Ok(NODES.iter().any(|(name, _)| *name != founder && has_credentials(&fleet, *name)))
    })
    .await?;
    for (name, host) in NODES {
        fleet.start(name, host, FLAGS)?;
    }
    let formed = fleet.until_voters(&[1, 2, 3]).await?;
    // A node that crashed while it joined has a new ID.
    let listed = |status: &v1::StatusResponse| ids(status).iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    for shard in ["one", "two"] {
        fleet.run(1, &format!("shard create {shard} --nodes {}", listed(&formed))).await?.done();
    }
    fleet.run(1, "tenant create kept --shard two").await?.done();

    // The founder loses its volume while the others are unreachable.
    for (name, _) in NODES {
        fleet.kill(name)?;
    }
    fleet.wipe(founder)?;
    fleet.start(founder, host, FLAGS)?;
    fleet.until_logged(founder, "1 of 3 nodes answer").await?;
    assert!(!has_credentials(&fleet, founder));
    for (name, host) in NODES.into_iter().filter(|(name, _)| *name != founder) {
        fleet.start(name, host, FLAGS)?;
    }
    fleet.until_logged(founder, "this node is a voter").await?;
    let replaced = fleet.until_voters(&[1, 2, 3]).await?;
    assert_eq!(replaced.cluster_id, formed.cluster_id);
    assert!(ids(&formed).contains(&1) && !ids(&replaced).contains(&1), "{replaced:?}");
    assert!(fleet.run(host, "tenant list").await?.done().contains("kept"));
    let shards = fleet.run(host, "shard list -o csv").await?.done();
    assert_eq!(shards.matches(&format!("\"{}\"", listed(&replaced))).count(), 3, "{shards}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn empty_nodes_join_a_restored_cluster_and_follow_new_addresses() -> anyhow::Result<()> {
    let mut fleet = fleet().await?;
    fleet.start('a', 1, &FLAGS.replace("expect 3", "expect 1").replace(",NET.2,NET.3", ""))?;
    let original = fleet.until_voters(&[1]).await?;
    fleet.run(1, "tenant create kept").await?.done();
    let recipient = fleet.run(1, "backup keygen DIR/identity").await?.done();
    let created = fleet.run(1, &format!("backup create DIR/backup --recipient {recipient}")).await?;
    assert_eq!(created.status, Some(0), "{created:?}");
    fleet.wipe('a')?;

    let flags = format!("{FLAGS} --bootstrap-join-only --bootstrap-replace-after-s 1");
    for (name, host) in NODES {
        fleet.start(name, host, &flags)?;
    }
    fleet.until_logged('a', "all nodes are empty, and").await?;
    fleet.kill('a')?;
    let restored =
        fleet.run(1, "backup restore DIR/backup --data-dir DIR/a --node-id 7 --identity-file DIR/identity").await?;
    assert_eq!(restored.status, Some(0), "{restored:?}");
    fleet.start('a', 1, FLAGS)?;
    let joined = fleet.until_voters(&[1, 2, 3]).await?;
    assert!(ids(&joined).contains(&7) && joined.cluster_id != original.cluster_id, "{joined:?}");

    // All nodes move at once. The client verifies that a certificate has the new address.
    let flags = flags.replace("NET.1,NET.2,NET.3", "NET.11,NET.12,NET.13,NET.14");
    for (name, _) in NODES {
        fleet.kill(name)?;
    }
    for (name, host) in NODES {
        fleet.start(name, host + 10, &flags)?;
    }
    let moved = fleet.until_voters(&[12, 11, 13]).await?;
    assert_eq!(ids(&moved), ids(&joined));

    // A spare takes the place of a voter only once that is silent.
    fleet.start('d', 14, &flags.replace("after-s 1", "after-s 3"))?;
    fleet.until_logged('d', "the cluster has its 3 voters").await?;
    fleet.wipe('a')?;
    let replaced = fleet.until_voters(&[14, 12, 13]).await?;
    assert_eq!(replaced.nodes.iter().map(|node| node.id).max().context("no nodes")?, 3);
    assert!(fleet.run(14, "tenant list").await?.done().contains("kept"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_settings_are_refused_before_a_cluster_exists() -> anyhow::Result<()> {
    let fleet = fleet().await?;
    fleet.run(1, "cluster bootstrap-files DIR/secrets").await?.assert_refused(&["exists"]);
    std::fs::write(fleet.expand("DIR/weak"), "x".repeat(40))?;
    let serve =
        format!("serve --data-dir DIR/a --listen NET.1:8620 --peer-listen NET.1:8621 --http-listen NET.1:8622 {FLAGS}");
    for (old, new, says) in [
        ("--tls", "", "add `--tls`"),
        ("--tls", "--tls --node-id 1", "remove `--node-id`"),
        ("--tls", "--tls --join NET.2:8620", "remove `--join`"),
        ("--tls", "--tls --advertise http://a", "`http://a` is not a host"),
        ("--tls", "--tls --advertise a:8621", "--advertise-peer"),
        ("--bootstrap-expect 3", "", "add `--bootstrap-expect N`"),
        ("expect 3", "expect 0", "`0` is not a number of voters"),
        ("secrets/secret", "weak", "too easy to guess"),
        ("secrets/admin.key", "weak", "not an API key"),
        ("authority.pem", "ca.crt", "private key"),
    ] {
        fleet.run(1, &serve.replace(old, new)).await?.assert_refused(&[says]);
    }
    assert!(!has_credentials(&fleet, 'a'));
    Ok(())
}
