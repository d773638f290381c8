//! Heartbeats whose replies may take longer than the interval between them.
//!
//! openraft sends a follower no heartbeat while it waits for a reply, so one lost reply could start an election. A heartbeat
//! therefore stays in flight after its call has returned, and its reply stands in for a later one.
//! That only affects liveness: reads and leases rest on Confirm rounds, not on heartbeats.

use std::sync::Arc;
use std::time::Duration;

use openraft::RPCTypes;
use openraft::errors::RPCError;
use openraft::network::RPCOption;
use openraft::raft::AppendEntriesRequest;

use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::convert;
use crate::link::Link;
use crate::peer::{AppendAnswer, Request, Response};
use crate::types::Types;

/// How long a heartbeat stays in flight.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

type Reply = Result<AppendAnswer, RPCError<Types>>;

/// The heartbeats in flight to one follower, all of one term.
#[derive(Default)]
pub(crate) struct Heartbeats {
    in_flight: JoinSet<Reply>,
}

impl Heartbeats {
    /// Sends a heartbeat and returns its reply or, if that is late, the newest reply to an earlier one.
    pub(crate) async fn send(
        &mut self,
        link: &Arc<Link>,
        request: &AppendEntriesRequest<Types>,
        option: &RPCOption,
    ) -> Reply {
        let deadline = Instant::now() + option.soft_ttl();
        let heartbeat = Request::Append(convert::wire_append(request));
        let own = self.in_flight.spawn(exchange(Arc::clone(link), request.vote.leader_id.term, heartbeat)).id();
        let mut newest = None;
        while let Ok(Some(Ok((id, reply)))) =
            tokio::time::timeout_at(deadline, self.in_flight.join_next_with_id()).await
        {
            if id == own {
                return reply;
            }
            newest = Some(reply);
        }
        newest.unwrap_or_else(|| Err(link.timed_out(RPCTypes::AppendEntries, option.soft_ttl())))
    }
}

async fn exchange(link: Arc<Link>, term: u64, heartbeat: Request) -> Reply {
    let sent_at = Instant::now();
    if link.leases.verdict.is_silent(term) {
        return Err(link.unusable("gets no heartbeats while this leader gives way"));
    }
    let response = link.call(RPCTypes::AppendEntries, heartbeat, REPLY_TIMEOUT).await;
    link.leases.round_trip(link.to, sent_at.elapsed());
    let Response::Append(answer) = response? else { return Err(link.unexpected_reply()) };
    // A heartbeat names the last entry that the follower acknowledged, so a conflict means that its log has reverted.
    let is_reverted = answer == AppendAnswer::Conflict;
    link.follower(term, |follower| {
        follower.replied(sent_at, Instant::now());
        follower.is_reverted = is_reverted;
    });
    if is_reverted { Err(link.reverted()) } else { Ok(answer) }
}
