//! Chooses the nodes of a new shard and the shard of a new tenant.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_consensus::Peer;
use portcullis_machine::shard::{Phase, Shard};
use portcullis_model::{NodeId, Region};
use portcullis_node::Directory;

/// Returns up to `count` nodes of the regions. Each is from the region with the fewest chosen so far, and has the fewest shards.
pub(super) fn nodes(
    directory: &Directory,
    all: &BTreeMap<NodeId, Peer>,
    regions: &BTreeSet<Region>,
    count: usize,
) -> BTreeSet<NodeId> {
    let region = |id: &NodeId| all.get(id).and_then(|peer| peer.region.as_ref());
    let mut chosen = BTreeSet::new();
    while chosen.len() < count {
        let free = all.keys().filter(|id| !chosen.contains(*id) && region(id).is_some_and(|it| regions.contains(it)));
        let beside = |id: &NodeId| chosen.iter().filter(|other| region(other) == region(id)).count();
        let Some(next) = free.min_by_key(|id| (beside(id), directory.load(**id))) else { break };
        chosen.insert(*next);
    }
    chosen
}

/// Returns the shard with the fewest tenants among those that are restricted to the region. Any other may get a node elsewhere.
pub(super) fn shard<'a>(directory: &'a Directory, region: &Region) -> Option<&'a Shard> {
    let within = directory.shards().filter(|shard| shard.state == Phase::Serving && shard.regions.iter().eq([region]));
    within.min_by_key(|shard| directory.tenants.values().filter(|id| **id == shard.id).count())
}
