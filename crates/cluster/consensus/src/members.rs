//! The members of a group, and the addresses at which they are reached.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use portcullis_model::NodeId;
use portcullis_storage::codec;

use crate::error::CallError;
use crate::group::{Group, application_reply};
use crate::membership::{self, MembershipError};
use crate::peer::{Position, Request, WireMembership};
use crate::types::Peer;

/// Decodes the members of a stored membership. Returns no members for `None`, and fails if the bytes are malformed.
pub fn decode_members(stored: Option<&[u8]>) -> io::Result<BTreeMap<NodeId, Peer>> {
    let Some(bytes) = stored else { return Ok(BTreeMap::new()) };
    let (_, membership): (Position, WireMembership) = codec::decode(bytes).map_err(io::Error::other)?;
    Ok(membership.nodes.into_iter().map(|(id, peer)| (NodeId(id), peer)).collect())
}

impl Group {
    /// Returns the address to which this node sends the messages for a member.
    pub fn route(&self, id: NodeId, registered: &Peer) -> String {
        self.routes.get(id).map_or_else(|| registered.peer.clone(), |address| address.to_string())
    }

    /// Sends all messages for a member to `address`, until its registered address changes or this node restarts.
    pub fn redirect(&self, id: NodeId, address: &str) {
        self.routes.set(id, address);
    }

    /// Sends a small application-layer message to exactly this address; see [`crate::Transport::probe`].
    pub fn probe(
        &self,
        to: NodeId,
        address: &str,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let message = codec::encode(&Request::Application(body));
        self.routes.transport.probe(to, address, message, timeout).map(application_reply).boxed()
    }

    /// Replaces a member's addresses and region. Leader only.
    pub fn update(&self, node: NodeId, peer: Peer) -> BoxFuture<'_, Result<(), MembershipError>> {
        async move { membership::update(&self.raft, node, peer).await }.boxed()
    }

    /// Returns the longest time for which a lease that was granted now, or under the previous configuration, may be used.
    pub fn lease_length_max(&self) -> Duration {
        self.leases.length_max()
    }

    /// Returns the members according to the log, or none if the group has stopped. The status lags behind it at start-up.
    pub fn members(&self) -> BoxFuture<'_, BTreeMap<NodeId, Peer>> {
        let members = self.raft.with_raft_state(|state| {
            let nodes = state.membership_state.effective().membership().nodes();
            nodes.map(|(id, peer)| (NodeId(*id), peer.clone())).collect::<BTreeMap<_, _>>()
        });
        members.map(Result::unwrap_or_default).boxed()
    }

    /// Like [`Self::members`], for the voters: one set, or the old and the new one during a change.
    pub fn voters(&self) -> BoxFuture<'_, Vec<BTreeSet<NodeId>>> {
        let voters = self.raft.with_raft_state(|state| {
            let sets = state.membership_state.effective().membership().get_joint_config();
            sets.iter().map(|set| set.iter().copied().map(NodeId).collect()).collect::<Vec<BTreeSet<_>>>()
        });
        voters.map(Result::unwrap_or_default).boxed()
    }
}
