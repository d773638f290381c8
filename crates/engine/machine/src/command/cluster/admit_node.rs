use portcullis_model::{NodeId, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, WriteSet};

/// Admits a node id, once. A node that lost its disk has lost its votes, so it must not rejoin under the same id. Only
/// for clusters without node authentication; otherwise see [`AdmitByToken`](crate::command::AdmitByToken).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdmitNode {
    pub node: NodeId,
}

impl AdmitNode {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if !context.state.trust()?.authorities.is_empty() {
            return Err(Refusal::JoinTokenRequired(self.node).into());
        }
        self.admit(context)
    }

    pub(crate) fn admit<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if context.state.is_retired(self.node)? {
            return Err(Refusal::NodeRetired(self.node).into());
        }
        if context.state.is_admitted(self.node)? {
            return Err(Refusal::NodeAdmitted(self.node).into());
        }
        Ok(((), vec![Effect::AdmitNode(self.node)]))
    }
}
