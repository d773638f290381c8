//! Follows a write's trace from the node that received it to the leader, and through replication.

use std::pin::pin;

use portcullis_consensus::{Ack, Acked, ProposalBasis, ProposeError, Proposed, Ticket};
use portcullis_machine::Envelope;
use portcullis_model::NodeId;

use crate::facets::Writes;
use crate::internal::{Answer, Message};
use crate::span::{Context, Kind, Span, Value};
use crate::write::write_request::WriteRequest;

/// Returns the message that forwards a write, as part of the trace of `span`.
pub(super) fn forwarding(write_request: &WriteRequest, ticket: Option<Ticket>, span: &Span) -> Message {
    let write_request = Box::new(write_request.clone());
    match span.context() {
        Some(parent) => Message::TracedWrite(write_request, ticket, parent),
        None => Message::Write(write_request, ticket),
    }
}

impl Writes<'_> {
    /// Handles a forwarded write as part of the sender's trace.
    pub(crate) async fn write_in_trace(
        self,
        from: NodeId,
        write_request: WriteRequest,
        ticket: Option<Ticket>,
        parent: Context,
    ) -> Answer {
        let mut span = Span::of_peer("write.lead", parent);
        span.set("portcullis.from", Value::Number(from.0));
        let written = pin!(self.write_as_leader(write_request, ticket.map(|ticket| (from, ticket))));
        span.within(written).await
    }

    /// Proposes an entry, in a span that lasts until it is acknowledged.
    pub(super) async fn replicate(
        self,
        envelope: &Envelope,
        ack: Ack,
        taken_by: Option<(NodeId, Ticket)>,
        basis: Option<ProposalBasis<'_>>,
        when_delayed: &(dyn Fn(u64) + Sync),
    ) -> Result<Proposed, ProposeError> {
        let mut span = Span::child("write.replicate", Kind::Internal);
        let proposed = self.node.group.propose_watched(envelope, ack, taken_by, basis, when_delayed).await;
        match &proposed {
            Ok(Proposed { reply, acked }) => {
                span.set("portcullis.revision", Value::Number(reply.revision.0));
                if let Acked::Everywhere { after_commit: Some(waited) } = acked {
                    let waited_us = u64::try_from(waited.as_micros()).unwrap_or_default();
                    span.set("portcullis.visible_after_commit_us", Value::Number(waited_us));
                }
            }
            Err(ProposeError::NotLeader { .. }) => span.fail("this node is not the leader"),
            Err(ProposeError::Outdated) => span.fail("a guard must be evaluated again"),
            Err(ProposeError::Unknown | ProposeError::Stopped) => span.fail("the outcome is unknown"),
        }
        proposed
    }
}
