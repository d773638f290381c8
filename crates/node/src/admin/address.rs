//! Finds out which process answers at this node's registered peer address.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use portcullis_consensus::Peer;
use portcullis_model::NodeId;
use portcullis_storage::codec;

use crate::internal::Message;
use crate::node::Node;

/// The process that answers at an address under this node's id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occupant {
    /// This process.
    ThisProcess,
    /// Another process, so one of the two runs on a copy of the data folder.
    OtherProcess,
    /// Nothing answers, or a different node does.
    Nobody,
}

impl Node {
    /// Returns the members according to this node's log. Unlike the status, it is accurate right after the start.
    pub async fn members(&self) -> BTreeMap<NodeId, Peer> {
        self.group.members().await
    }

    /// Calls this node's id at its registered address. Such calls go nowhere else, so the process that receives one is there.
    pub async fn probe_own_address(&self, registered: &Peer) -> Occupant {
        let (message, timeout) = (codec::encode(&Message::MayLead), self.config.timing.query_timeout());
        let answered = self.group.call(self.id(), registered, message, timeout).await.is_ok();
        if self.was_called_by_own_id.load(Ordering::Acquire) {
            Occupant::ThisProcess
        } else if answered {
            Occupant::OtherProcess
        } else {
            Occupant::Nobody
        }
    }
}
