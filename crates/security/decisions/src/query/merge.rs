//! Orders the matches of all members by time, and collects their gaps.

use std::collections::{BTreeMap, VecDeque};

use portcullis_model::{NodeId, Timestamp};

use super::{Cause, Filter, Found, Gap, Outline, Period, Reply, Request};

/// How far an entry can precede the one before it, because a check reads the clock before it joins the queue.
const DISORDER_MS: u64 = 1_000;
/// The number of waiting matches at which a member that is ahead is not read further.
const AHEAD_MAX: usize = 1_000;
/// The number of waiting matches at which the oldest are returned anyway. Only a clock that jumps leads to this.
const WAITING_MAX: usize = 200_000;

pub struct Merge {
    pub filter: Filter,
    sources: BTreeMap<NodeId, Source>,
    waiting: BTreeMap<(Timestamp, NodeId, u64), Found>,
    gaps: Vec<Gap>,
}

/// A member that has segments left.
struct Source {
    /// INVARIANT: it is not empty.
    segments: VecDeque<(u64, Period)>,
    from: u64,
    /// The time that its reading has reached.
    reached: Timestamp,
}

impl Merge {
    /// Starts with each current member's outline, or the reason why it has none.
    pub fn new(filter: Filter, outlines: &BTreeMap<NodeId, Result<Outline, Cause>>) -> Self {
        let mut merge = Self { filter, sources: BTreeMap::new(), waiting: BTreeMap::new(), gaps: Vec::new() };
        for (node, outline) in outlines {
            let outline = match outline {
                Ok(outline) => outline,
                Err(cause) => {
                    merge.add_gap(*node, Period::ALWAYS, *cause);
                    continue;
                }
            };
            merge.gaps.extend(&outline.gaps);
            if let Some((_, first)) = outline.segments.first() {
                let segments = outline.segments.iter().copied().collect();
                merge.sources.insert(*node, Source { segments, from: 0, reached: first.since });
            }
        }
        for (node, period) in lost_logs(outlines) {
            merge.add_gap(node, period, Cause::Removed);
        }
        merge
    }

    /// Returns the next reads, which may run at once. Each reply goes to [`Self::add`].
    pub fn reads(&self) -> Vec<(NodeId, Request)> {
        let slowest = self.sources.values().map(|source| source.reached).min();
        let is_due = |source: &Source| Some(source.reached) == slowest || self.waiting.len() < AHEAD_MAX;
        let read = |source: &Source| Request::Read {
            filter: self.filter.clone(),
            segment: source.segments[0].0,
            from: source.from,
        };
        self.sources.iter().filter(|(_, source)| is_due(source)).map(|(node, source)| (*node, read(source))).collect()
    }

    /// Takes a member's reply, or `None` if it gave none. It is then not asked again.
    pub fn add(&mut self, node: NodeId, reply: Option<Reply>) {
        let Some(mut source) = self.sources.remove(&node) else { return };
        let segment = source.segments[0].1;
        let Some(Reply::Part(part)) = reply else {
            let rest = source.segments.iter().fold(segment, |all, (_, next)| all.with(next.since).with(next.until));
            return self.add_gap(node, rest, Cause::Unreachable);
        };
        if let Some(period) = part.withheld {
            self.add_gap(node, period, Cause::UnknownErasure);
        }
        if let Some(cause) = part.failure {
            self.add_gap(node, segment, cause);
        }
        source.from = part.next.unwrap_or(0);
        source.reached = part.found.last().map_or(source.reached, |last| last.time);
        self.waiting.extend(part.found.into_iter().map(|found| ((found.time, node, found.number), found)));
        if part.next.is_none() {
            source.segments.pop_front();
            let Some((_, next)) = source.segments.front() else { return };
            source.reached = next.since;
        }
        self.sources.insert(node, source);
    }

    pub fn add_gap(&mut self, node: NodeId, period: Period, cause: Cause) {
        let period = self.filter.relevant().and_then(|relevant| period.within(relevant));
        self.gaps.extend(period.map(|period| Gap { node, period, cause }));
    }

    /// Returns the oldest match, unless a member may still have an older one.
    pub fn pop(&mut self) -> Option<Found> {
        let is_full = self.waiting.len() > WAITING_MAX;
        let oldest = self.waiting.first_entry()?;
        let is_settled = self.sources.values().all(|source| oldest.key().0.plus_ms(DISORDER_MS) < source.reached);
        (is_settled || is_full).then(|| oldest.remove())
    }

    pub fn take_gaps(&mut self) -> Vec<Gap> {
        std::mem::take(&mut self.gaps)
    }

    pub fn is_done(&self) -> bool {
        self.sources.is_empty() && self.waiting.is_empty() && self.gaps.is_empty()
    }
}

/// Returns the nodes that have left the shard with their logs, each with a period that covers its membership.
fn lost_logs(outlines: &BTreeMap<NodeId, Result<Outline, Cause>>) -> BTreeMap<NodeId, Period> {
    let mut lost: BTreeMap<NodeId, Period> = BTreeMap::new();
    for (node, period) in outlines.values().flatten().flat_map(|outline| &outline.members) {
        let until = match outlines.get(node) {
            None => Some(period.until),
            // A node that has come back to a shard has lost its earlier log.
            Some(Ok(own)) if period.until < Timestamp::MAX => own.created.map(|created| created.min(period.until)),
            Some(_) => None,
        };
        if let Some(until) = until.filter(|until| period.since <= *until) {
            let known = lost.entry(*node).or_insert(Period::at(until));
            *known = known.with(period.since).with(until);
        }
    }
    lost
}
