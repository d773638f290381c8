//! A recovered root takes the nodes and shards that it lacks from the directories of other nodes.
//!
//! It asks every node that it knows outside the root, and commits the differences to the newest directory. That may
//! name further nodes, so it repeats this until it learns nothing new (V2).

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::join_all;
use portcullis_consensus::Peer;
use portcullis_machine::command::RetireNode;
use portcullis_machine::shard::Registration;
use portcullis_machine::shard::recovery::{Reconcile, RootRecovery};
use portcullis_model::{NodeId, TrustBundle};
use portcullis_storage::ROOT_GROUP;
use tokio::time::Instant;

use super::STEP_TIMEOUT;
use crate::facets::Shards;
use crate::shards::{Directory, Reply, Request, ShardError};

const ASK_TIMEOUT: Duration = Duration::from_secs(2);

impl Shards<'_> {
    /// Returns whether the root has learnt anything, so that there may be more nodes to ask. A node of each running shard must answer.
    pub(super) async fn adopt_newest_directory(self) -> Result<bool, ShardError> {
        let own = self.node.process.directory();
        let recovery = self.root_recovery()?;
        let ask =
            |(id, _): (NodeId, &Peer)| self.call_node(id, ROOT_GROUP, Request::Directory, Instant::now() + ASK_TIMEOUT);
        let mut failures = BTreeMap::new();
        let mut all = Vec::new();
        for ((id, _), reply) in own.outside().zip(join_all(own.outside().map(ask)).await) {
            match reply {
                Ok(Reply::Directory(Some(directory), _)) => all.push(directory),
                Ok(_) => drop(failures.insert(id, ShardError::UnexpectedReply)),
                Err(error) => drop(failures.insert(id, error)),
            }
        }
        let newest = all.into_iter().filter(|it| recovery.may_lack(it.revision)).max_by_key(|it| it.revision);
        if let Some(newest) = &newest
            && self.adopt_differences(&own, newest).await?
        {
            return Ok(true);
        }
        for shard in own.shards().filter(|shard| recovery.running.contains(&shard.name)) {
            // This is `None` if any member has answered, which is enough.
            let errors: Option<Vec<&ShardError>> = shard.members.keys().map(|member| failures.get(member)).collect();
            if let Some(ShardError::Unreachable { why, .. }) = errors.and_then(|errors| errors.first().copied()) {
                return Err(self.unreachable(shard.id, why));
            }
        }
        Ok(false)
    }

    async fn adopt_differences(self, own: &Directory, newest: &Directory) -> Result<bool, ShardError> {
        let me = self.node.id();
        let deadline = Instant::now() + STEP_TIMEOUT;
        let mut hosted = newest.shards().filter(|shard| shard.members.contains_key(&me));
        // An empty replica under a member's id would have lost its votes.
        if newest.retired.contains(&me) || hosted.any(|shard| !self.node.process.folder_of(shard.id).exists()) {
            let why =
                format!("node id {me} was taken after this state: restore it again with an id that was never used");
            self.node.fail_permanently(why.clone());
            return Err(ShardError::Failed(why));
        }
        // The root may have given a shard up, or taken it back, since that directory.
        let is_later = |theirs: &&portcullis_machine::shard::Shard| {
            own.shards
                .get(&theirs.id)
                .is_none_or(|ours| ours != *theirs && !ours.is_deleted() && ours.incarnation <= theirs.incarnation)
        };
        let shards: Vec<_> = newest.shards.values().filter(is_later).cloned().collect();
        let others = newest.nodes.iter().filter(|(id, _)| **id != me && !own.retired.contains(id));
        let changed = others.filter(|(id, peer)| own.nodes.get(id) != Some(peer)).map(|(id, peer)| (*id, peer.clone()));
        let nodes: Vec<_> =
            changed.map(|(node, Peer { peer, client, region })| Registration { node, peer, client, region }).collect();
        let retired: Vec<NodeId> = newest.retired.difference(&own.retired).copied().collect();
        let differs = !shards.is_empty() || !nodes.is_empty() || !retired.is_empty() || newest.version > own.version;
        if differs {
            self.commit(Reconcile::Directory { shards, nodes, retired, version: newest.version }, deadline).await?;
        }
        if newest.trust.authorities != own.trust.authorities && !newest.trust.authorities.is_empty() {
            let authorities = newest.trust.authorities.clone();
            self.commit(Reconcile::Authorities(TrustBundle { authorities, ..TrustBundle::default() }), deadline)
                .await?;
        }
        Ok(differs)
    }

    /// Those that host a shard stay listed until `cluster remove-node` replaces them there.
    pub(super) async fn retire_former_members(self, recovery: &RootRecovery) -> Result<(), ShardError> {
        let directory = self.node.process.directory();
        let is_idle = |id: &NodeId| directory.shards().all(|shard| !shard.members.contains_key(id));
        for (node, _) in directory.outside().filter(|(id, _)| recovery.former.contains(id) && is_idle(id)) {
            self.commit(RetireNode { node }, Instant::now() + STEP_TIMEOUT).await?;
        }
        Ok(())
    }
}
