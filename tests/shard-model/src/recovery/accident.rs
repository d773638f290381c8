//! Loses shards and restores them, as the guide to recovering shards says.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use portcullis_machine::command::{RestoreCluster, Succession};
use portcullis_machine::removal::{Reapplication, Removals, Survey};
use portcullis_machine::shard::recovery::{AwaitShards, Gap, ReclaimShard, Reconcile, RecoverGroup};
use portcullis_machine::shard::{Records, Shard, ShardCommand};
use portcullis_machine::{Change, Command};
use portcullis_model::{GroupId, Revision, TenantId};

use super::cluster::{CLUSTER, Cluster, Group, NODE, ROOT, actor};
use super::properties::{Expected, Violation};

#[derive(Clone, Debug, Default)]
pub(super) struct Accident {
    /// The lost shards in the order of their restores, each with the index of its backup.
    pub(super) restores: Vec<(GroupId, usize)>,
    /// Whether the root's backup is a point in its archive, whose later removals are reapplied.
    pub(super) reapplies: bool,
    /// Whether a right is revoked between the restores.
    pub(super) revokes_meanwhile: bool,
    /// Whether the root is restored a second time, while some shards run and it waits for others.
    pub(super) repeats: bool,
}

/// Begins a recovery of the root while a shard is away, and ends it before it can finish. The other shards have then copied from a
/// root that never heard what the absent one knows.
pub(super) fn abandon_recovery(cluster: &mut Cluster, backup: usize, absent: GroupId) -> Result<(), Violation> {
    cluster.note(format!("restore the root without shard {absent}, and lose it again"));
    let listed = cluster.root().shards().unwrap();
    let [root, away] = [ROOT, absent].map(|shard| cluster.groups.remove(&shard).unwrap());
    let backups = cluster.history[&ROOT].clone();
    let mut restored = Group::clone(&backups[backup]);
    let succession = succeed(cluster, &mut restored, ROOT);
    restore_root(cluster, restored, succession, &listed, None);
    cluster.settle()?;
    // The next accident loses this root, which until then tells what should survive.
    cluster.groups.extend([(ROOT, root), (absent, away)]);
    cluster.history.insert(ROOT, backups);
    Ok(())
}

impl Accident {
    pub(super) fn happen(&self, cluster: &mut Cluster) -> Result<(), Violation> {
        cluster.note(format!("{self:?}"));
        let before = cluster.clone();
        let listed = before.root().shards().unwrap();
        let mut survivors = before.groups.clone();
        survivors
            .extend(self.restores.iter().map(|(shard, backup)| (*shard, Rc::clone(&before.history[shard][*backup]))));
        // An archive does not reach back across a restore.
        let archive = &before.groups[&ROOT];
        let reapplies = self.reapplies && archive.gaps == survivors[&ROOT].gaps;
        let mut expected = Expected::new(&before, &survivors, reapplies);
        cluster.groups.retain(|shard, _| self.restores.iter().all(|(lost, _)| lost != shard));

        let waits = self.restores[0].0 == ROOT && self.restores.len() > 1 && !cluster.groups.is_empty();
        let repeated = if self.repeats && waits { self.restores.first() } else { None };
        for (shard, backup) in repeated.into_iter().chain(&self.restores) {
            cluster.groups.remove(shard);
            // The later backups do not continue this history, and a restore does not choose them again.
            cluster.history.get_mut(shard).unwrap().truncate(backup + 1);
            let mut group = Group::clone(&survivors[shard]);
            cluster.note(format!("restore shard {shard}"));
            let succession = succeed(cluster, &mut group, *shard);
            if *shard == ROOT {
                restore_root(cluster, group, succession, &listed, reapplies.then_some(archive));
            } else {
                assert!(group.step(recovery(succession)));
                cluster.groups.insert(*shard, Rc::new(group));
                let name = listed.iter().find(|listed| listed.id == *shard).unwrap().name.clone();
                let reclaim =
                    ReclaimShard { id: *shard, name, regions: [].into(), node: NODE, incarnation: succession.first };
                assert!(cluster.propose(ROOT, ShardCommand::ReclaimShard(reclaim)), "{}", cluster.trace());
            }
            cluster.settle()?;
            expected.check_undisputed(cluster)?;
            if self.revokes_meanwhile {
                let known = cluster.groups[&ROOT].removals.clone();
                cluster.revoke();
                expected.removals.extend(cluster.groups[&ROOT].removals.difference(&known).cloned());
                cluster.settle()?;
            }
        }
        expected.check(cluster)
    }
}

fn succeed(cluster: &mut Cluster, group: &mut Group, shard: GroupId) -> Succession {
    cluster.recoveries += 1;
    // Like the time in microseconds, this is above every earlier revision.
    let first = Revision(cluster.recoveries * 10_u64.pow(13));
    let last = std::mem::replace(&mut group.revision, first);
    group.gaps.insert(Gap { shard, after: last, before: first });
    let succession = Succession { previous: CLUSTER, committed: last, last, first };
    group.successions.push(succession);
    succession
}

fn restore_root(
    cluster: &mut Cluster,
    mut root: Group,
    succession: Succession,
    listed: &[Shard],
    archive: Option<&Rc<Group>>,
) {
    let names = |is_running: bool| -> BTreeSet<String> {
        let live = listed.iter().filter(|shard| !shard.is_deleted());
        live.filter(|shard| cluster.groups.contains_key(&shard.id) == is_running).map(|it| it.name.clone()).collect()
    };
    let (running, lost) = (names(true), names(false));
    let keeps_cluster = !running.is_empty();
    let known = archive.map_or(succession.committed, |archive| archive.revision);
    let nodes = keeps_cluster.then(Vec::new);
    assert!(root.step(ShardCommand::AwaitShards(AwaitShards { known, running, lost, nodes, former: [].into() })));
    if keeps_cluster {
        assert!(root.step(recovery(succession)));
        // The nodes of the running shards have the last directory.
        let own: BTreeMap<GroupId, Shard> = root.state.shards().unwrap().into_iter().map(|it| (it.id, it)).collect();
        let is_later =
            |it: &&Shard| own.get(&it.id).is_none_or(|ours| !ours.is_deleted() && ours.incarnation <= it.incarnation);
        let shards = listed.iter().filter(is_later).cloned().collect();
        let directory = Reconcile::Directory { shards, nodes: Vec::new(), retired: Vec::new(), version: 0 };
        assert!(root.step(ShardCommand::Reconcile(directory)));
    } else {
        let restore = RestoreCluster { cluster: CLUSTER, node: NODE, succession, authorities: Vec::new() };
        assert!(root.apply(&TenantId::system(), Command::RestoreCluster(Box::new(restore))));
    }
    if let Some(archive) = archive {
        reapply(&mut root, archive, succession.last);
    }
    cluster.groups.insert(ROOT, Rc::new(root));
}

fn recovery(succession: Succession) -> ShardCommand {
    ShardCommand::RecoverGroup(RecoverGroup { cluster: CLUSTER, node: NODE, succession, series: CLUSTER })
}

fn reapply(root: &mut Group, archive: &Group, point: Revision) {
    let later = || archive.log.iter().filter(|change| change.revision > point);
    let mut survey = Survey::default();
    later().for_each(|change| survey.add(change));
    let mut removals = Removals::new(survey);
    for change in later() {
        let found = removals.of(&root.state, change).unwrap();
        root.revision.0 += 1;
        let new = Reapplication { revision: root.revision, at: change.at, actor: actor() };
        let effects = Removals::reapplied(&root.state, change, &found, &new).unwrap();
        root.record(Change { revision: new.revision, effects, ..Change::clone(change) });
    }
    root.removals.extend(archive.removals.iter().cloned());
}
