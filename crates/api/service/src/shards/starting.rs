//! Calls that reach a node before it knows whether there are shards, because it has just started or joined.
//!
//! A node without shards does not route calls. Suppose that it joins a restored root, and admits a check in `acme` while it is empty.
//! Its state arrives, and the check reads a copy of `acme` from before that tenant moved to a shard. So a call about a tenant waits
//! here until the node has its state, and is routed afterwards.

use std::any::type_name;
use std::time::Duration;

use http::HeaderMap;
use portcullis_node::{ServeState, WriteError};
use portcullis_wire::v1;
use tokio::time::Instant;

use super::routing::Home;
use crate::auth::required_permissions::{RequiresPermissions, SYSTEM};
use crate::call::with_leader_hint;
use crate::{Error, Request, Service, error, reason};

const RETRY_PAUSE: Duration = Duration::from_millis(20);
const UPGRADE_WAIT: Duration = Duration::from_secs(1);

impl Service {
    /// Returns whether a message may be about a tenant in another shard. Other calls must work without a leader, so they do not wait.
    pub(crate) fn may_belong_to_shard(&self, message: &mut dyn RequiresPermissions, headers: &HeaderMap) -> bool {
        // Without authentication, `WhoAmI` reads nothing.
        if !self.callers.are_authenticated() && message.type_name() == type_name::<v1::WhoAmIRequest>() {
            return false;
        }
        if message.tenant_field().is_some() {
            return true;
        }
        match message.home() {
            Home::OfRights => message.over(headers) != SYSTEM,
            Home::Tenant(_) => true,
            // A handler that routes its call later also makes it wait.
            Home::Named(_) | Home::Selected | Home::Shard(_) | Home::Nearest | Home::Later => false,
        }
    }

    /// Waits until the node knows whether there are shards. A caller without a credential is refused instead.
    pub(crate) async fn learn_of_shards<T>(
        &self,
        request: &Request<T>,
        is_read: bool,
        deadline: Instant,
    ) -> Result<(), Error> {
        if self.awaits_state() {
            self.require_credential(&request.headers, request.connection.as_ref()).await?;
        }
        self.learn_of_shards_for_anybody(is_read, deadline).await
    }

    /// Like [`Self::learn_of_shards`], for a call that needs no credential.
    pub(crate) async fn learn_of_shards_for_anybody(&self, is_read: bool, deadline: Instant) -> Result<(), Error> {
        let shards = self.node.shards();
        match shards.serve_state() {
            ServeState::Empty => self.wait_for_state(is_read, deadline).await?,
            ServeState::Forming
            | ServeState::Upgrading
            | ServeState::AwaitsRunningShards(_)
            | ServeState::AwaitsLostShards(_) => {}
            // Neither can answer from an outdated copy: the first has none, and the second answers nothing.
            ServeState::Ready | ServeState::Superseded => return Ok(()),
        }
        if !self.is_sharded() {
            self.wait_for_upgrade(deadline).await?;
            shards.learn_of_shards(deadline).await?;
        }
        Ok(())
    }

    /// Fails while the active version is below the minimum. A leader raises it at once, so a call that races `cluster init` waits.
    pub(crate) async fn wait_for_upgrade(&self, deadline: Instant) -> Result<(), Error> {
        let deadline = deadline.min(Instant::now() + UPGRADE_WAIT);
        while let Err(upgrading) = self.node.shards().require_upgraded() {
            if self.node.leader().is_none() || Instant::now() + RETRY_PAUSE >= deadline {
                return Err(reason::NOT_FRESH.error(format!("this node is upgrading: {upgrading}")));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
        Ok(())
    }

    /// Fails with the error that the call would get from a node that has a state, but no leader.
    async fn wait_for_state(&self, is_read: bool, deadline: Instant) -> Result<(), Error> {
        while self.awaits_state() {
            let Err(stale) = self.node.prove_fresh(deadline).await else { break };
            if self.is_sharded() {
                break;
            }
            // A read fails at once without a leader, and authorizing a caller is a read. Only a write keeps waiting.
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
        Ok(())
    }

    /// A node outside the root stays empty, and routes by its directory instead.
    fn awaits_state(&self) -> bool {
        self.node.shards().serve_state() == ServeState::Empty && !self.is_sharded()
    }
}
