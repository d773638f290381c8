//! Changes the log and the state of a node that is not running, to repair it or make it the only voter of a new group.
//!
//! Every function blocks on disk I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use portcullis_machine::Envelope;
use portcullis_model::NodeId;
use portcullis_storage::codec;
use portcullis_storage::log::{self, Log, LogId};
use portcullis_storage::state::Store;

use crate::members::decode_members;
use crate::peer::{Payload, Position, WireMembership};
use crate::state_machine::envelope;
use crate::types::Peer;

const READ_ENTRIES: u64 = 64;

/// Applies every entry of the log that the state lacks, whether or not it was committed. Calls `before` with each index.
pub fn apply_remaining(log: &Log, store: &mut Store, before: &mut dyn FnMut(u64)) -> io::Result<()> {
    let end = log.bounds().last.map_or(0, |last| last.index + 1);
    let mut next = store.applied().map_or(0, |applied| applied.index + 1);
    while next < end {
        let until = end.min(next + READ_ENTRIES);
        for log::Entry { id, payload } in log.entries(next..until)? {
            before(id.index);
            let applied = match codec::decode(&payload).map_err(io::Error::other)? {
                Payload::Blank => store.apply_blank(id),
                Payload::Command(command) => store.apply(id, envelope(&command)?).map(drop),
                Payload::Membership(membership) => store.apply_membership(id, stored(id, &membership)),
            };
            applied.map_err(io::Error::other)?;
        }
        next = until;
    }
    store.publish().map_err(io::Error::other)
}

pub fn command_at(log: &Log, index: u64) -> io::Result<Option<Envelope>> {
    let Some(entry) = log.entries(index..index + 1)?.pop() else { return Ok(None) };
    match codec::decode(&entry.payload).map_err(io::Error::other)? {
        Payload::Command(command) => envelope(&command).map(Some),
        Payload::Blank | Payload::Membership(_) => Ok(None),
    }
}

/// Replaces the command of an entry. Every replica that has the entry needs the same replacement.
pub fn replace_command(log: Log, index: u64, envelope: &Envelope) -> io::Result<()> {
    log.replace_payload(index, codec::encode(&Payload::Command(codec::encode(envelope).into())).into())
}

/// Returns the members as of the last applied entry.
pub fn members(store: &Store) -> io::Result<BTreeMap<NodeId, Peer>> {
    decode_members(store.membership())
}

/// Applies an entry that makes `node` the only member. It has no address until [`register_address`] is called.
pub fn make_sole_voter(store: &mut Store, id: LogId, node: NodeId) -> io::Result<()> {
    store.apply_membership(id, stored(id, &sole_voter(node, Peer::default()))).map_err(io::Error::other)
}

/// Makes an empty log begin after `applied`, as it would after installing a snapshot.
pub fn begin_log(log: &Log, applied: LogId, node: NodeId) -> io::Result<()> {
    flushed(|done| log.save_vote(log::Vote { term: applied.term, node: node.0, committed: false }, done))?;
    flushed(|done| log.purge(applied, done))
}

/// Appends the address of a sole voter that has none yet. The node commits the entry once it has elected itself.
pub fn register_address(log: &Log, store: &Store, node: NodeId, peer: Peer) -> io::Result<()> {
    let Some(applied) = store.applied().filter(|applied| log.bounds().last == Some(*applied)) else { return Ok(()) };
    if members(store)? != BTreeMap::from([(node, Peer::default())]) {
        return Ok(());
    }
    let payload = codec::encode(&Payload::Membership(sole_voter(node, peer))).into();
    let entry = log::Entry { id: LogId { index: applied.index + 1, ..applied }, payload };
    flushed(|done| log.append(vec![entry], done))
}

fn sole_voter(node: NodeId, peer: Peer) -> WireMembership {
    WireMembership { voters: vec![BTreeSet::from([node.0])], nodes: BTreeMap::from([(node.0, peer)]) }
}

fn stored(id: LogId, membership: &WireMembership) -> Vec<u8> {
    codec::encode(&(Position { term: id.term, index: id.index }, membership))
}

fn flushed(ask: impl FnOnce(log::Done)) -> io::Result<()> {
    let (sender, done) = std::sync::mpsc::channel();
    ask(Box::new(move |written| drop(sender.send(written))));
    done.recv().map_err(|_| io::Error::other("the log writer has stopped"))?
}
