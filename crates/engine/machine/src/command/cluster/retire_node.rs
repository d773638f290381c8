use portcullis_model::{NodeId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet, shard};

/// Permanently retires a node id, so that a node that was removed or lost its disk cannot rejoin under it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RetireNode {
    pub node: NodeId,
}

impl RetireNode {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if context.state.is_retired(self.node)? {
            return Err(Refusal::NodeRetired(self.node).into());
        }
        let node = self.node;
        if let Some(shard) = shard::live(context.state)?.into_iter().find(|shard| shard.members.contains_key(&node)) {
            return Err(shard::Refusal::NodeInUse { node, shard: shard.name }.into());
        }
        Ok(((), vec![Effect::RetireNode(self.node)]))
    }
}
