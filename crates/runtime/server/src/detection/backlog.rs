//! The changes that wait for `self-expansion`, the only rule that reads the state and can therefore be slow.
//!
//! Each tenant has its own queue, and the queues take turns. Nothing is dropped for lack of room: a queue holds only
//! revisions, which merge into ranges when there are too many.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};

use portcullis_machine::Change;
use portcullis_model::{Revision, TenantId};
use tokio::time::Instant;

/// The number of spans above which a queue extends its last span instead of adding one.
const SPANS_MAX: usize = 50_000;
/// The most spans in one turn.
const TURN_SPANS_MAX: usize = 256;
/// The most concurrent turns.
const TURNS_MAX: usize = 16;
/// The number of concurrent turns at which slow queues wait. The other turns are reserved for tenants that keep up.
const SLOW_TURNS_MAX: usize = 2;

/// Names a queue. Replayed changes have their own, so that they do not delay new ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) tenant: TenantId,
    pub(super) is_replay: bool,
}

/// The tenant's changes after `after`, up to `upto`.
#[derive(Clone)]
pub(super) struct Span {
    pub(super) after: Revision,
    pub(super) upto: Revision,
    /// The only change of the span, while the node's cache of recent records has it.
    pub(super) cached: Weak<Change>,
    since: Instant,
}

/// INVARIANT: no queue is empty, and its key is in `ready`, in `slow`, or with the caller of [`Backlog::start`].
#[derive(Default)]
pub(super) struct Backlog {
    queues: BTreeMap<Key, VecDeque<Span>>,
    ready: VecDeque<Key>,
    slow: VecDeque<Key>,
    spans: usize,
}

impl Backlog {
    pub(super) fn push(&mut self, change: &Arc<Change>, is_replay: bool) {
        let queue = self.queues.entry(Key { tenant: change.tenant.clone(), is_replay }).or_insert_with_key(|key| {
            let turns = if is_replay { &mut self.slow } else { &mut self.ready };
            turns.push_back(key.clone());
            VecDeque::new()
        });
        if self.spans >= SPANS_MAX
            && queue.len() > 1
            && let Some(last) = queue.back_mut()
        {
            last.upto = change.revision;
            last.cached = Weak::new();
            return;
        }
        self.spans += 1;
        queue.push_back(Span {
            after: Revision(change.revision.0.saturating_sub(1)),
            upto: change.revision,
            cached: Arc::downgrade(change),
            since: Instant::now(),
        });
    }

    /// Returns the next turn, if one may start beside those that are `running`. Its queue then waits for [`Self::finish`].
    pub(super) fn start(&mut self, running: usize) -> Option<(Key, Vec<Span>)> {
        let key = if running < SLOW_TURNS_MAX && !self.slow.is_empty() {
            self.slow.pop_front()?
        } else if running < TURNS_MAX {
            self.ready.pop_front()?
        } else {
            return None;
        };
        let spans = self.queues.get(&key)?.iter().take(TURN_SPANS_MAX).cloned().collect();
        Some((key, spans))
    }

    /// Ends a turn that judged the changes up to `reached`.
    pub(super) fn finish(&mut self, key: Key, reached: Revision, was_slow: bool) {
        let Some(queue) = self.queues.get_mut(&key) else { return };
        let judged = queue.partition_point(|span| span.upto <= reached);
        self.spans -= judged;
        queue.drain(..judged);
        if queue.capacity() > 4 * queue.len() {
            queue.shrink_to_fit();
        }
        let Some(first) = queue.front_mut() else {
            self.queues.remove(&key);
            return;
        };
        first.after = first.after.max(reached);
        let turns = if was_slow || key.is_replay { &mut self.slow } else { &mut self.ready };
        turns.push_back(key);
    }

    /// Returns when each span was queued.
    pub(super) fn queued_at(&self) -> impl Iterator<Item = Instant> {
        self.queues.values().flatten().map(|span| span.since)
    }

    /// Returns, for each queue, the revision up to which it is judged, and since when its next change has waited.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Revision, Instant)> {
        self.queues.values().filter_map(VecDeque::front).map(|span| (span.after, span.since))
    }
}

#[cfg(test)]
mod tests {
    use portcullis_machine::command::CompactHistory;
    use portcullis_machine::{Command, Outcome};
    use portcullis_model::{Actor, Timestamp, Verified};

    use super::*;

    fn change(tenant: &str, revision: u64) -> Arc<Change> {
        Arc::new(Change {
            revision: Revision(revision),
            tenant: tenant.parse().unwrap(),
            actor: Actor { caller: "user:ann".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed },
            reason: None,
            at: Timestamp(0),
            salt: [1; 16],
            metadata: None,
            command: Command::CompactHistory(CompactHistory { floor: Revision(0) }),
            result: Ok(Outcome::Done),
            repeats: None,
            effects: Vec::new(),
        })
    }

    #[test]
    fn a_backlog_is_bounded_and_loses_nothing() {
        let mut backlog = Backlog::default();
        let last = SPANS_MAX as u64 + 5_000;
        for revision in 1..=last {
            backlog.push(&change("busy", revision), false);
        }
        assert_eq!(backlog.spans, SPANS_MAX);
        let mut reached = Revision(0);
        while let Some((key, spans)) = backlog.start(0) {
            assert_eq!(spans[0].after, reached);
            reached = spans[spans.len() - 1].upto.min(Revision(reached.0 + 200));
            backlog.finish(key, reached, true);
        }
        assert_eq!((reached.0, backlog.spans), (last, 0));
    }

    #[test]
    fn slow_tenants_leave_turns_to_the_others() {
        let mut backlog = Backlog::default();
        for nth in 1..=100 {
            backlog.push(&change(&format!("busy{nth}"), nth), false);
            let (key, _) = backlog.start(SLOW_TURNS_MAX).unwrap();
            backlog.finish(key, Revision(0), true);
        }
        assert!(backlog.start(SLOW_TURNS_MAX).is_none());
        backlog.push(&change("quiet", 101), false);
        assert_eq!(backlog.start(SLOW_TURNS_MAX).unwrap().0.tenant.to_string(), "quiet");
    }
}
