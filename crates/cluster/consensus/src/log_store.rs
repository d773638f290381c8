//! Implements openraft's log store on our log. Every change to the log is reported to the leases first.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::Arc;

use bytes::Bytes;
use openraft::entry::RaftEntry;
use openraft::storage::{IOFlushed, LogState, RaftLogReader, RaftLogStorage};
use openraft::{EntryPayload, OptionalSend, alias};
use portcullis_fault::Point;
use portcullis_storage::log;
use tokio::sync::oneshot;

use crate::convert::{self, log_id, position, vote, wire_vote};
use crate::leases::Leases;
use crate::leases::backlog::Tail;
use crate::peer::{Position, WireVote};
use crate::types::{Entry, LogId, Proposal, Types, Vote};

/// How many bytes of entries are read for one message to a follower; one entry always is. A follower acknowledges nothing of a
/// message before it has all of it, so larger ones would make entries travel in convoys and leave the link idle in between.
pub(crate) const READ_BYTES_MAX: usize = 32 * 1_024;
/// How many entries are fetched from the log at a time, at most. Their size is not known beforehand.
const FETCH_ENTRIES_MAX: u64 = 64;
/// The same at a start.
const TAIL_STEP: u8 = 32;

/// A group's log store, which is also its log reader. Cheap to clone; all clones share one log.
#[derive(Clone)]
pub(crate) struct LogStore {
    log: log::Log,
    leases: Arc<Leases>,
}

impl LogStore {
    pub(crate) fn new(log: log::Log, leases: Arc<Leases>) -> Self {
        Self { log, leases }
    }

    pub(crate) fn last_index(&self) -> Option<u64> {
        self.log.bounds().last.map(|last| last.index)
    }

    /// The positions at those of `indexes` that are in the log. Empty if `leader` is no longer this node's vote, because the entries
    /// might then be another leader's.
    pub(crate) fn positions(&self, leader: WireVote, indexes: impl Iterator<Item = u64>) -> io::Result<Vec<Position>> {
        let mut positions = Vec::new();
        for index in indexes {
            positions.extend(self.log.entries(index..index + 1)?.first().map(|entry| stored_position(entry.id)));
        }
        if self.log.vote().map(loaded_vote) != Some(leader) {
            positions.clear();
        }
        Ok(positions)
    }

    /// Reads consecutive entries from the start of `range` until they exceed [`READ_BYTES_MAX`].
    fn read_batch(&self, mut range: Range<u64>) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut step = 1;
        while !range.is_empty() {
            let end = range.end.min(range.start + step);
            for entry in self.log.entries(range.start..end)? {
                bytes += entry.payload.len();
                // A purge or a truncation between two fetches leaves a gap, or entries that do not belong together.
                let follows =
                    |last: &Entry| last.log_id < loaded_id(entry.id) && last.log_id.index + 1 == entry.id.index;
                if entries.last().is_some_and(|last| bytes > READ_BYTES_MAX || !follows(last)) {
                    return Ok(entries);
                }
                entries.push(loaded_entry(&entry)?);
            }
            range.start = end;
            step = (step * 2).min(FETCH_ENTRIES_MAX);
        }
        Ok(entries)
    }
}

impl RaftLogReader<Types> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        self.log.entries(half_open(&range))?.iter().map(loaded_entry).collect()
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read_batch(start..end.min(self.last_index().map_or(0, |last| last + 1)))
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.log.vote().map(|stored| vote(loaded_vote(stored))))
    }
}

impl RaftLogStorage<Types> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let log::Bounds { purged, last } = self.log.bounds();
        Ok(LogState { last_purged_log_id: purged.map(loaded_id), last_log_id: last.map(loaded_id) })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &alias::VoteOf<Types>) -> io::Result<()> {
        let WireVote { term, node, committed } = wire_vote(vote);
        let vote = log::Vote { term, node, committed };
        self.leases.points.wait(Point::VoteBeforeSave).await;
        flushed(|done| self.log.save_vote(vote, done)).await?;
        self.leases.points.wait(Point::VoteSaved).await;
        self.leases.voted(term);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.leases.committed(leased(stored_id(&committed)));
        }
        Ok(())
    }

    /// Always `None`: committed entries are applied only once a leader has declared them visible.
    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(None)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut registered = Vec::new();
        let mut awaited = Vec::new();
        let stored = |entry: Entry| {
            let id = stored_id(&entry.log_id());
            if id.index > 0 {
                registered.push((leased(id), command(&entry)));
            }
            if let EntryPayload::Normal(Proposal { proposing: Some(proposing), .. }) = &entry.payload {
                awaited.push((Arc::clone(proposing), leased(id)));
            }
            log::Entry { id, payload: convert::payload(&entry).into() }
        };
        let entries: Vec<log::Entry> = entries.into_iter().map(stored).collect();
        self.leases.sizes.appended(entries.iter().map(|entry| (entry.id.index, entry.payload.len())));
        // openraft issues votes and appends in the order in which it decided on them. So this is the vote under which
        // it accepted these entries, and any newer vote reaches the disk after them.
        let vote = self.log.vote().filter(|vote| vote.committed);
        let leader = vote.map(|vote| vote.node);
        self.leases.appended(&registered, leader);
        for (proposing, entry) in awaited {
            // An entry is appended only once on the node that proposed it.
            let _ = proposing.appended.set(entry);
        }
        self.leases.points.wait(Point::LogAppendRegistered).await;
        let last = registered.last().map(|(last, _)| *last);
        let leases = Arc::clone(&self.leases);
        let flushed = move |written: io::Result<()>| {
            let stored = if written.is_ok() { last } else { None };
            leases.points.pass(Point::LogAppendBeforeCallback);
            callback.io_completed(written);
            leases.points.pass(Point::LogAppendCalledBack);
            if let (Some(last), Some(vote)) = (stored, vote) {
                leases.stored(last, vote.term, vote.node);
            }
        };
        self.log.append(entries, Box::new(flushed));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let index = last.map(|last| last.index);
        self.leases.truncated_after(index.unwrap_or(0));
        self.leases.points.wait(Point::LogTruncateBefore).await;
        flushed(|done| self.log.truncate_after(index, done)).await?;
        self.leases.points.wait(Point::LogTruncateDone).await;
        Ok(())
    }

    async fn purge(&mut self, id: LogId) -> io::Result<()> {
        let id = stored_id(&id);
        self.leases.purged(leased(id));
        self.leases.sizes.purged(id.index);
        self.leases.points.wait(Point::LogPurgeBefore).await;
        flushed(|done| self.log.purge(id, done)).await?;
        self.leases.points.wait(Point::LogPurgeDone).await;
        Ok(())
    }
}

/// Submits an operation and waits until it is on disk.
async fn flushed(ask: impl FnOnce(log::Done)) -> io::Result<()> {
    let (sender, done) = oneshot::channel();
    // The receiver may have stopped waiting.
    ask(Box::new(move |written| drop(sender.send(written))));
    done.await.map_err(|_| io::Error::other("the log writer has stopped"))?
}

/// Converts a log ID to a lease position. Entry 0 only establishes the first member, so for leases the log starts after
/// it.
pub(crate) fn leased(id: log::LogId) -> portcullis_lease::Position {
    portcullis_lease::Position::new(id.term, id.index)
}

fn command(entry: &Entry) -> Option<Bytes> {
    match &entry.payload {
        EntryPayload::Normal(proposal) => Some(proposal.command.clone()),
        EntryPayload::Blank | EntryPayload::Membership(_) => None,
    }
}

/// Returns the entries after `applied`, which are registered at startup.
pub(crate) fn tail(log: &log::Log, applied: u64, long_bytes: u64) -> io::Result<Tail> {
    let mut tail = Tail::default();
    let log::Bounds { purged, last } = log.bounds();
    let end = last.map_or(0, |last| last.index + 1);
    // Reading the applied entries would slow the start, so they count with an even share of the log's files.
    let first = purged.map_or(0, |purged| purged.index + 1);
    let stats = log.stats().read();
    let share = stats.sst_bytes.unwrap_or(0) / end.saturating_sub(first).max(1);
    tail.sizes.appended((first..end.min(applied + 1)).map(|index| (index, usize::try_from(share).unwrap_or(0))));
    for start in (first.max(applied + 1)..end).step_by(TAIL_STEP.into()) {
        for stored in log.entries(start..start + u64::from(TAIL_STEP))? {
            tail.sizes.appended([(stored.id.index, stored.payload.len())]);
            tail.push(leased(stored.id), command(&loaded_entry(&stored)?), long_bytes);
        }
    }
    Ok(tail)
}

fn loaded_entry(stored: &log::Entry) -> io::Result<Entry> {
    convert::entry(stored_position(stored.id), &stored.payload).map_err(io::Error::other)
}

fn half_open(range: &impl RangeBounds<u64>) -> Range<u64> {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(before) => before + 1,
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(last) => last + 1,
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    start..end
}

pub(crate) fn stored_id(id: &LogId) -> log::LogId {
    let Position { term, index } = position(id);
    log::LogId { term, index }
}

pub(crate) fn loaded_id(id: log::LogId) -> LogId {
    log_id(stored_position(id))
}

fn stored_position(id: log::LogId) -> Position {
    Position { term: id.term, index: id.index }
}

fn loaded_vote(stored: log::Vote) -> WireVote {
    WireVote { term: stored.term, node: stored.node, committed: stored.committed }
}
