//! Decides which calls a replica may answer in each [`ServeState`].

use portcullis_fault::Fault;
use portcullis_machine::VERSION_MIN;
use portcullis_machine::shard::Refusal;
use portcullis_model::TenantId;
use portcullis_storage::state::ServeState;

use super::ShardError;
use crate::facets::Shards;

/// The data that a call reads or changes.
#[derive(Clone, Copy, Debug)]
pub enum CallScope<'a> {
    /// The group itself, and the credentials and rights of callers.
    Group,
    Tenant(&'a TenantId),
    /// Any tenant or key, because the call has not been routed.
    AnyTenant,
}

/// Why a replica must not answer a call.
#[derive(Debug, thiserror::Error)]
enum Obstacle {
    #[error("it has not copied `system` yet, or waits for another lost shard")]
    Forming,
    #[error("{}", Refusal::AwaitsShards(.0.clone()))]
    AwaitsShards(Vec<String>),
    #[error(transparent)]
    Upgrading(Upgrading),
    #[error("it was recovered without this node")]
    Superseded,
}

/// The replica's active version is below [`VERSION_MIN`].
#[derive(Debug, thiserror::Error)]
#[error(
    "its data is from before cluster version {VERSION_MIN}, and is served once a leader has raised the version: start a \
     majority of the voters with this release, the root's first"
)]
pub struct Upgrading;

impl Shards<'_> {
    pub fn require_upgraded(self) -> Result<(), Upgrading> {
        if self.serve_state() == ServeState::Upgrading { Err(Upgrading) } else { Ok(()) }
    }

    pub fn serve_state(self) -> ServeState {
        let node = self.node;
        if node.is_superseded() {
            return ServeState::Superseded;
        }
        let published = node.reader.serve_state();
        if node.process.faults.has(Fault::ServesWhileForming)
            && published == ServeState::Forming
            && matches!(node.reader.cluster(), Ok(Some(_)))
        {
            return ServeState::Ready;
        }
        published
    }

    /// Fails while this replica must not answer a call.
    ///
    /// An empty replica passes, and its state may arrive at any time. So a caller that has waited for a read asks again afterwards.
    pub fn may_serve(self, scope: CallScope<'_>) -> Result<(), ShardError> {
        let group = self.node.group_id;
        if let CallScope::Tenant(tenant) = scope
            && self.node.reader.view().resident.is_withheld(tenant)
        {
            return Err(self.unreachable(group, &Refusal::Disputed(tenant.clone())));
        }
        decide(self.serve_state(), scope).map_err(|obstacle| self.unreachable(group, &obstacle))
    }
}

fn decide(state: ServeState, scope: CallScope<'_>) -> Result<(), Obstacle> {
    match state {
        // An empty replica has no data that could be outdated, and must answer the calls that create or join a cluster.
        ServeState::Empty | ServeState::Ready => Ok(()),
        ServeState::Forming => Err(Obstacle::Forming),
        ServeState::AwaitsRunningShards(shards) => Err(Obstacle::AwaitsShards(shards)),
        ServeState::Upgrading => match scope {
            // An operator needs the status, and a recovering root needs the answers of its shards.
            CallScope::Group => Ok(()),
            CallScope::Tenant(_) | CallScope::AnyTenant => Err(Obstacle::Upgrading(Upgrading)),
        },
        ServeState::AwaitsLostShards(shards) => match scope {
            CallScope::Group => Ok(()),
            // These two cannot move, so no shard has a newer copy.
            CallScope::Tenant(tenant) if matches!(tenant.as_str(), "system" | "default") => Ok(()),
            CallScope::Tenant(_) | CallScope::AnyTenant => Err(Obstacle::AwaitsShards(shards)),
        },
        ServeState::Superseded => Err(Obstacle::Superseded),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_state_serves_only_the_calls_whose_data_is_current() {
        let [system, default, acme]: [TenantId; 3] = ["system", "default", "acme"].map(|name| name.parse().unwrap());
        let calls = [
            CallScope::Group,
            CallScope::Tenant(&system),
            CallScope::Tenant(&default),
            CallScope::Tenant(&acme),
            CallScope::AnyTenant,
        ];
        let eu = || vec!["eu".to_owned()];
        for (state, expected) in [
            (ServeState::Empty, [true, true, true, true, true]),
            (ServeState::Forming, [false, false, false, false, false]),
            (ServeState::AwaitsRunningShards(eu()), [false, false, false, false, false]),
            (ServeState::Upgrading, [true, false, false, false, false]),
            (ServeState::AwaitsLostShards(eu()), [true, true, true, false, false]),
            (ServeState::Ready, [true, true, true, true, true]),
            (ServeState::Superseded, [false, false, false, false, false]),
        ] {
            assert_eq!(calls.map(|scope| decide(state.clone(), scope).is_ok()), expected, "{state:?}");
        }
    }
}
