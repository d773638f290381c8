//! Reaches the decision logs of the shard's members. Their requests and replies are opaque here.

use std::time::Duration;

use futures::future::BoxFuture;
use portcullis_consensus::{NodeStatus, Traffic};
use portcullis_model::{NodeId, Object, Revision};
use portcullis_storage::codec;
use portcullis_storage::state::CompletedErasure;

use crate::facets::History;
use crate::internal::{Answer, Message};
use crate::read::view::ViewError;

/// The longest wait for a member that is alive. It reads at a low priority, in turn with other tenants.
const REPLY_TIMEOUT: Duration = Duration::from_mins(1);
const PING_EVERY: Duration = Duration::from_millis(250);

/// Answers a request to this replica's decision log.
pub type DecisionLogReader = Box<dyn Fn(String) -> BoxFuture<'static, Option<String>> + Send + Sync>;

impl History<'_> {
    pub fn serve_decision_log(self, reader: DecisionLogReader) {
        let _ = self.node.decision_log.set(reader);
    }

    /// Returns a member's reply, or `None` if it is down or cannot answer.
    pub async fn ask_decision_log(self, id: NodeId, request: String) -> Option<String> {
        let answer = if id == self.node.id() {
            self.answer_from_decision_log(request).await
        } else {
            let member = self.node.group_status().nodes.into_iter().find(|member| member.id == id)?;
            let message = codec::encode(&Message::DecisionLog(request));
            // A reply can have a megabyte, which on a slow link must not delay lease messages and forwarded revocations.
            let answer = self.node.group.enqueue(id, &member.peer, Traffic::LargeWrites, message, REPLY_TIMEOUT);
            tokio::select! {
                biased;
                answer = answer => codec::decode(&answer.ok()?).ok()?,
                () = self.until_silent(&member) => return None,
            }
        };
        if let Answer::DecisionLog(reply) = answer { Some(reply) } else { None }
    }

    /// Returns once a member has missed two pings in a row.
    async fn until_silent(self, member: &NodeStatus) {
        let mut missed = 0;
        while missed < 2 {
            tokio::time::sleep(PING_EVERY).await;
            missed = if self.node.fetch_status(member).await.is_some() { 0 } else { missed + 1 };
        }
    }

    pub(crate) async fn answer_from_decision_log(self, request: String) -> Answer {
        let reply = match self.node.decision_log.get() {
            Some(reader) => reader(request).await,
            None => None,
        };
        reply.map_or_else(|| Answer::Failed("the decision log cannot be read".to_owned()), Answer::DecisionLog)
    }

    /// Returns whether this replica cannot have decided anything before this process.
    pub fn started_empty(self) -> bool {
        self.node.started_empty
    }

    /// Returns the subjects that are being erased, and the revision of the last completed erasure, or 0.
    pub fn erasure_progress(self) -> Result<(Vec<Object>, Revision), ViewError> {
        // In this order, an erasure that ends meanwhile is in both results instead of neither.
        let unfinished = self.unfinished_erasures()?.iter().map(|erasure| erasure.subject().clone()).collect();
        Ok((unfinished, self.node.reader.last_erasure().map_err(|error| ViewError::failed(&error))?))
    }

    pub fn take_completed_erasures(self) -> Vec<CompletedErasure> {
        self.node.reader.take_completed_erasures()
    }
}
