//! Conversions between openraft's types and ours.

use std::time::Duration;

use openraft::EntryPayload;
use openraft::entry::RaftEntry;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use portcullis_storage::codec::{self, DecodeError};

use crate::peer::{Append, AppendAnswer, Ballot, BallotAnswer, Payload, Position, WireEntry, WireMembership, WireVote};
use crate::types::{Entry, LogId, Membership, Proposal, Types, Vote};

#[derive(Debug, thiserror::Error)]
pub enum ConvertError {
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A membership names a voter that is not among its nodes.
    #[error("the membership is malformed: {0}")]
    Membership(String),
}

pub(crate) fn position(id: &LogId) -> Position {
    Position { term: id.committed_leader_id().term, index: id.index }
}

pub(crate) fn log_id(position: Position) -> LogId {
    LogId::new_term_index(position.term, position.index)
}

pub(crate) fn wire_vote(vote: &Vote) -> WireVote {
    WireVote { term: vote.leader_id.term, node: vote.leader_id.voted_for, committed: vote.committed }
}

pub(crate) fn vote(vote: WireVote) -> Vote {
    if vote.committed { Vote::new_committed(vote.term, vote.node) } else { Vote::new(vote.term, vote.node) }
}

pub(crate) fn wire_membership(membership: &Membership) -> WireMembership {
    WireMembership {
        voters: membership.get_joint_config().clone(),
        nodes: membership.nodes().map(|(id, peer)| (*id, peer.clone())).collect(),
    }
}

pub(crate) fn membership(wire: WireMembership) -> Result<Membership, ConvertError> {
    Membership::new(wire.voters, wire.nodes).map_err(|error| ConvertError::Membership(error.to_string()))
}

/// Encodes an entry's payload for the log and the wire.
pub(crate) fn payload(entry: &Entry) -> Vec<u8> {
    codec::encode(&match &entry.payload {
        EntryPayload::Blank => Payload::Blank,
        EntryPayload::Normal(proposal) => Payload::Command(proposal.command.clone()),
        EntryPayload::Membership(membership) => Payload::Membership(wire_membership(membership)),
    })
}

pub(crate) fn entry(position: Position, payload: &[u8]) -> Result<Entry, ConvertError> {
    let payload = match codec::decode(payload)? {
        Payload::Blank => EntryPayload::Blank,
        Payload::Command(bytes) => EntryPayload::Normal(Proposal::new(bytes)),
        Payload::Membership(wire) => EntryPayload::Membership(membership(wire)?),
    };
    Ok(Entry::new(log_id(position), payload))
}

pub(crate) fn wire_append(request: &AppendEntriesRequest<Types>) -> Append {
    let wire_entry = |entry: &Entry| WireEntry { position: position(&entry.log_id()), payload: payload(entry) };
    Append {
        vote: wire_vote(&request.vote),
        previous: request.prev_log_id.as_ref().map(position),
        entries: request.entries.iter().map(wire_entry).collect(),
        // The commit index of a later term would not apply to this stream's entries.
        committed: request.leader_commit.as_ref().map(position).filter(|id| id.term <= request.vote.leader_id.term),
    }
}

pub(crate) fn append(wire: &Append) -> Result<AppendEntriesRequest<Types>, ConvertError> {
    let entries = wire.entries.iter().map(|wire| entry(wire.position, &wire.payload));
    Ok(AppendEntriesRequest {
        vote: vote(wire.vote),
        prev_log_id: wire.previous.map(log_id),
        entries: entries.collect::<Result<_, _>>()?,
        leader_commit: wire.committed.map(log_id),
    })
}

/// Returns the entry up to which the logs match if a request succeeds.
pub(crate) fn last_id(request: &AppendEntriesRequest<Types>) -> Option<LogId> {
    request.entries.last().map_or(request.prev_log_id, |entry| Some(entry.log_id))
}

pub(crate) fn wire_append_answer(answer: &AppendResult<Types>, last: Option<LogId>) -> AppendAnswer {
    match answer {
        Ok(matched) if *matched == last => AppendAnswer::Success,
        Ok(matched) => AppendAnswer::Partial(matched.as_ref().map(position)),
        Err(AppendError::Conflict { .. }) => AppendAnswer::Conflict,
        Err(AppendError::HigherVote(vote)) => AppendAnswer::HigherVote(wire_vote(vote)),
    }
}

/// Completes an answer with the bounds of its request. Returns `None` for an answer that no node gives to that request.
pub(crate) fn append_result(
    wire: &AppendAnswer,
    previous: Option<LogId>,
    last: Option<LogId>,
) -> Option<AppendResult<Types>> {
    match wire {
        AppendAnswer::Success => Some(Ok(last)),
        AppendAnswer::Partial(_) => None,
        AppendAnswer::Conflict => Some(Err(AppendError::Conflict { log_id: previous?, hint: None })),
        AppendAnswer::HigherVote(higher) => Some(Err(AppendError::HigherVote(vote(*higher)))),
    }
}

pub(crate) fn ballot(request: &VoteRequest<Types>) -> Ballot {
    Ballot {
        vote: wire_vote(&request.vote),
        last: request.last_log_id.as_ref().map(position),
        transfer: request.leadership_transfer_from.is_some(),
    }
}

pub(crate) fn vote_request(wire: &Ballot) -> VoteRequest<Types> {
    VoteRequest::new(vote(wire.vote), wire.last.map(log_id))
}

pub(crate) fn ballot_answer(answer: &VoteResponse<Types>, silent: Duration) -> BallotAnswer {
    BallotAnswer {
        vote: wire_vote(&answer.vote),
        granted: answer.vote_granted,
        last: answer.last_log_id.as_ref().map(position),
        silent_ns: u64::try_from(silent.as_nanos()).unwrap_or(0),
    }
}

pub(crate) fn vote_response(wire: &BallotAnswer) -> VoteResponse<Types> {
    VoteResponse::new(vote(wire.vote), wire.last.map(log_id), wire.granted)
}
