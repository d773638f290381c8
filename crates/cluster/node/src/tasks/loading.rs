//! Reports which members still load their tenants.

use futures::future::join_all;
use portcullis_model::NodeId;
use portcullis_storage::codec;
use portcullis_storage::state::LoadProgress;

use crate::facets::Monitor;
use crate::internal::{Answer, Message};

impl Monitor<'_> {
    pub fn load_progress(self) -> LoadProgress {
        self.node.reader.load_progress()
    }

    /// Leaves out the members that do not answer.
    pub async fn loading_members(self) -> Vec<(NodeId, LoadProgress)> {
        let node = self.node;
        let members = node.group_status().nodes;
        let asked = members.iter().map(async |member| {
            if member.id == node.id() {
                return Some((member.id, self.load_progress()));
            }
            let timeout = node.process.config.timing.query_timeout();
            let answer =
                node.group.call(member.id, &member.peer, codec::encode(&Message::Loading), timeout).await.ok()?;
            if let Answer::Loading(left) = codec::decode(&answer).ok()? { Some((member.id, left)) } else { None }
        });
        join_all(asked).await.into_iter().flatten().filter(|(_, left)| left.tenants > 0).collect()
    }
}
