use portcullis_model::{ClusterId, NodeId, Tenant, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Sets the cluster id and creates the built-in tenants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Initialise {
    /// The cluster id, generated at random by the initialising node.
    pub cluster: ClusterId,
    /// The initialising node, which this command admits.
    pub node: NodeId,
}

impl Initialise {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        let may_add = vec![Touch::Tenant(TenantId::default_tenant()), Touch::Tenant(TenantId::system())];
        WriteSet { may_add, may_remove: Vec::new() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        if context.state.cluster()?.is_some() {
            return Err(Refusal::AlreadyInitialised.into());
        }
        let tenant = |id| Effect::PutTenant(Tenant { id, created: context.revision });
        let effects = vec![
            Effect::Cluster(self.cluster),
            Effect::AdmitNode(self.node),
            tenant(TenantId::default_tenant()),
            tenant(TenantId::system()),
        ];
        Ok(((), effects))
    }
}
