//! Calls that reach a node before it knows whether there are shards, because it has just started or joined.
//!
//! Such a call could go on unrouted, and read or change a restored root's outdated copy of a tenant. So it waits for the node's state,
//! and fails if that does not arrive.

use std::any::type_name;
use std::time::Duration;

use http::HeaderMap;
use portcullis_node::WriteError;
use portcullis_wire::v1;
use tokio::time::Instant;

use super::routing::Home;
use crate::auth::required_permissions::{RequiresPermissions, SYSTEM};
use crate::call::with_leader_hint;
use crate::{Error, Request, Service, error};

const RETRY_PAUSE: Duration = Duration::from_millis(20);

impl Service {
    /// Returns whether a message must wait, because it may be about a tenant in another shard. Calls about the cluster must work
    /// without a leader. A handler that routes its call also makes it wait.
    pub(crate) fn may_belong_to_shard(&self, message: &mut dyn RequiresPermissions, headers: &HeaderMap) -> bool {
        // Without authentication, it reads nothing.
        if !self.callers.are_authenticated() && message.type_name() == type_name::<v1::WhoAmIRequest>() {
            return false;
        }
        message.tenant_field().is_some()
            || match message.home() {
                Home::OfRights => message.over(headers) != SYSTEM,
                Home::Tenant(_) => true,
                Home::Named(_) | Home::Selected | Home::Shard(_) | Home::Nearest | Home::Later => false,
            }
    }

    /// Makes the node find out whether there are shards. A caller without a credential is refused instead of waiting for the state.
    pub(crate) async fn learn_of_shards<T>(
        &self,
        request: &Request<T>,
        is_read: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.lacks_state() {
            self.require_credential(&request.headers, request.connection.as_ref()).await?;
        }
        self.learn_of_shards_for_anybody(is_read, deadline).await
    }

    /// Like [`Self::learn_of_shards`], for a call that needs no credential.
    pub(crate) async fn learn_of_shards_for_anybody(&self, is_read: bool, deadline: Instant) -> Result<(), Error> {
        while self.lacks_state()
            && let Err(stale) = self.node.prove_fresh(deadline).await
            && !self.is_sharded()
        {
            // The errors are those of a node that has a state but no leader. There, authorizing a caller is a read, and a write waits
            // for a leader until its deadline.
            if is_read || self.callers.are_authenticated() {
                return Err(with_leader_hint(&self.node, error::view(&stale)));
            }
            if Instant::now() + RETRY_PAUSE >= deadline {
                let unwritten =
                    if self.node.cluster().is_some() { WriteError::NoLeader } else { WriteError::NoCluster };
                return Err(with_leader_hint(&self.node, error::write(&unwritten)));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        let shards = self.node.shards();
        if !shards.has_learnt_of_shards() {
            shards.learn_of_shards(deadline).await?;
        }
        Ok(())
    }

    fn lacks_state(&self) -> bool {
        let shards = self.node.shards();
        !shards.has_learnt_of_shards() && !shards.has_state()
    }
}
