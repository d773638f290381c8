//! Seeded sequences of moves, revocations and recoveries. Shards are restored from their archives, and the root from a backup that
//! lacks the whole sequence, so everything that it knows afterwards comes from them.

use anyhow::{Context, ensure};
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::wait;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use super::{ARCHIVED, Drill};
use crate::callers::{key_of, right};
use crate::shards::id_of;

const STEPS: usize = 4;

#[derive(Clone, Copy, Debug)]
enum RecoveryKind {
    Restore(&'static str),
    Force(&'static str),
    RestoreRoot,
    ForceRoot,
    RootAnd(&'static str),
    Whole,
}

async fn run(drill: &mut Drill, rng: &mut StdRng, taken: &mut Vec<RecoveryKind>) -> anyhow::Result<()> {
    let mut keys = Vec::new();
    for index in 0..STEPS {
        drill.sharded.cluster.client(1).create_grant(right(&format!("service:s{index}"), "reader", "acme")).await?;
        keys.push(key_of(drill.sharded.cluster.client(1), &format!("service:s{index}")).await?);
        drill.must(&format!("--tenant acme grant user:u{index} viewer document:plan --id u{index}")).await?;
    }
    let mut root_backup = "DIR/first.pcb".to_owned();
    drill.must(&format!("backup create {root_backup}")).await?;
    for index in 0..STEPS {
        let [shard, other] = if rng.random() { ["eu", "us"] } else { ["us", "eu"] };
        let to = if rng.random() { shard } else { other };
        move_tenant(drill, to).await?;
        drill.must(&format!("--tenant acme revoke u{index}")).await?;
        drill.must(&format!("key revoke {}", id_of(&keys[index]))).await?;
        drill.until_archived().await?;
        let steps = [
            RecoveryKind::Restore(shard),
            RecoveryKind::Force(shard),
            RecoveryKind::RestoreRoot,
            RecoveryKind::ForceRoot,
            RecoveryKind::RootAnd(shard),
            RecoveryKind::Whole,
        ];
        let step = *steps.choose(rng).unwrap();
        taken.push(step);
        take(drill, step, &root_backup).await?;
        for node in drill.nodes.values() {
            drill.until_refuses(&keys[index].key, *node).await?;
        }
        for (user, key) in keys.iter().enumerate() {
            ensure!(drill.allows("acme", &format!("u{user}")).await? == (user > index), "user {user}");
            let is_accepted = drill.sharded.refusal(&key.key, drill.nodes[to]).await?.is_empty();
            ensure!(is_accepted == (user > index), "key {user}");
        }
        drill.until_done(&format!("shard status {shard}")).await?;
        drill.until_done(&format!("shard status {other}")).await?;
        ensure!(drill.shard_of("acme").await? == to);
        if let RecoveryKind::Whole = step {
            root_backup = format!("DIR/after-{index}.pcb");
            drill.must(&format!("backup create {root_backup}")).await?;
        }
    }
    Ok(())
}

/// Waits only while a recovery has the previous move listed again. Any other failure ends the test.
async fn move_tenant(drill: &Drill, to: &str) -> anyhow::Result<()> {
    wait::until_true("the previous move to finish", WAIT_TIMEOUT, async || {
        let moved = drill.run(&format!("tenant move acme --to {to} --timeout 25s")).await?;
        ensure!(moved.status == Some(0) || moved.stderr.contains("is being moved: wait"), "{moved:?}");
        Ok(moved.status == Some(0))
    })
    .await
}

async fn take(drill: &mut Drill, step: RecoveryKind, root_backup: &str) -> anyhow::Result<()> {
    let lost = match step {
        RecoveryKind::Force(shard) => return drill.force(shard, &format!("--shard {shard}")).await.map(drop),
        RecoveryKind::ForceRoot => return drill.force("root", "--running-shards eu,us").await.map(drop),
        RecoveryKind::RestoreRoot => vec!["root"],
        RecoveryKind::Restore(shard) => vec![shard],
        RecoveryKind::RootAnd(shard) => vec!["root", shard],
        RecoveryKind::Whole => vec!["root", "eu", "us"],
    };
    lost.iter().try_for_each(|shard| drill.lose(shard).map(drop))?;
    let flag = |shard: &str| {
        let node = drill.sharded.cluster.node(drill.nodes[shard]);
        let running = format!("--running-shards {shard} --running-node {}={}", node.id, node.peer_address);
        if lost.contains(&shard) { format!("--lost-shards {shard}") } else { running }
    };
    let flags = format!("--no-archive {} {}", flag("eu"), flag("us"));
    for shard in lost {
        match shard {
            "root" => {
                drill.restore_root(root_backup, &flags).await?;
                drill.until_done("shard list").await?;
            }
            "eu" => drill.restore(shard, "DIR/eu").await?,
            _ => drill.restore(shard, "DIR/main/shards/us").await?,
        }
    }
    Ok(())
}

/// Each step of a sequence restores a shard or the root.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn no_sequence_of_recoveries_loses_a_revocation_or_a_tenant() -> anyhow::Result<()> {
        for seed in 1..=std::env::var("RECOVERY_SEEDS").map_or(Ok(1), |count| count.parse())? {
            let (mut drill, mut taken) = (Drill::start(ARCHIVED).await?, Vec::new());
            let result = run(&mut drill, &mut StdRng::seed_from_u64(seed), &mut taken).await;
            result.with_context(|| format!("seed {seed}: {taken:?}"))?;
            drill.sharded.cluster.finish()?;
        }
        Ok(())
    }
}
