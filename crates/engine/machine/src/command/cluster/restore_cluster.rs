use std::collections::BTreeMap;

use portcullis_lease::Roster;
use portcullis_model::{CertificateAuthority, ClusterId, NodeId, Revision, TenantId, TrustBundle, limit};
use serde::{Deserialize, Serialize};

use crate::apply::is_expired;
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet};

/// Gives a restored state a new cluster id and a single member. It is never proposed: it is applied to a data folder that
/// no node has opened yet.
///
/// The store also forgets which node ids were admitted or retired, because the nodes that had them belong to the previous
/// cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreCluster {
    pub cluster: ClusterId,
    /// The only member.
    pub node: NodeId,
    /// How the new cluster continues the previous one.
    pub succession: Succession,
    /// The trusted certificate authorities, with their keys encrypted for the new cluster id.
    pub authorities: Vec<CertificateAuthority>,
}

/// The point at which a cluster took over the state of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Succession {
    /// Its id in the names of its backups, which differs from the cluster id in a shard and after a recovery.
    pub previous: ClusterId,
    /// The last revision that the previous cluster is known to have committed.
    pub committed: Revision,
    /// The last revision that was taken over. The previous cluster may have replaced those after `committed`.
    pub last: Revision,
    /// The first revision of the new cluster, which is above any that the previous one can have reached.
    pub first: Revision,
}

impl RestoreCluster {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        // The shards would keep serving under the old cluster's rights.
        if let Some(shard) = crate::shard::live(context.state)?.into_iter().find(|shard| !shard.members.is_empty()) {
            return Err(crate::shard::Refusal::NotConfirmed(shard.name).into());
        }
        Ok(((), restart_group(context, self.cluster, self.node, self.authorities.clone())?))
    }
}

/// Returns the effects that leave a group with a single member, and without anything that its earlier ones could use.
pub(crate) fn restart_group<S: State>(
    context: &Context<'_, S>,
    cluster: ClusterId,
    node: NodeId,
    authorities: Vec<CertificateAuthority>,
) -> Result<Vec<Effect>, Stop> {
    let mut effects = vec![Effect::Cluster(cluster), Effect::AdmitNode(node)];
    let trust = TrustBundle { authorities, join_tokens: BTreeMap::new() };
    if trust != context.state.trust()? {
        effects.push(Effect::Trust(Box::new(trust)));
    }
    let leases = context.state.leases()?;
    if *leases.roster() != Roster::Everyone {
        let everyone = leases.changed(leases.parameters(), Roster::Everyone, context.revision.0);
        effects.push(Effect::Leases(Box::new(everyone)));
    }
    effects.extend(forget_joins(context)?);
    Ok(effects)
}

/// Evicts the idempotency records of nodes, with which a repeated join request would succeed without being admitted.
fn forget_joins<S: State>(context: &Context<'_, S>) -> Result<Vec<Effect>, Stop> {
    let count = context.state.idempotency_record_count(context.tenant)?;
    let records = context.state.oldest_idempotency_records(context.tenant, usize::try_from(count).unwrap_or(0))?;
    // Every command evicts excess and expired records itself.
    let excess = usize::from(count >= limit::IDEMPOTENCY_KEYS_MAX);
    let live = records.into_iter().skip(excess).filter(|(_, record)| !is_expired(record, context.clock));
    let of_nodes = live.filter(|(key, _)| key.caller.to_string().starts_with("node:"));
    Ok(of_nodes
        .map(|(key, record)| Effect::Forget {
            tenant: key.tenant,
            caller: key.caller,
            key: key.key,
            revision: record.revision,
        })
        .collect())
}
