//! Describes one node's log from the summaries of its segments.

#![expect(clippy::disallowed_methods, clippy::disallowed_types, reason = "this file does the crate's input and output")]

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use portcullis_model::{NodeId, Timestamp};

use super::{Cause, Filter, Gap, Outline, Period};
use crate::entry::Start;
use crate::folder;
use crate::queue::{Open, lock};
use crate::summary::Summary;

/// How long a query waits for the decisions that are still queued.
const WRITER_TIMEOUT: Duration = Duration::from_secs(3);
const WRITER_POLL: Duration = Duration::from_millis(5);
/// How much older than the last written entry a queued decision can be, and how late a change of members is noticed.
const DELAY_MS: u64 = 2_000;
/// The difference between a node's clock and the leader's for which a search by a grant's window allows.
const SKEW_MS: u64 = 5 * 60_000;

/// Waits until the writer has handled everything from before this call, and returns its open segment. `None` if it does not.
pub(super) fn await_writer(open: &Open) -> Option<u64> {
    let began = Instant::now();
    while began.elapsed() < WRITER_TIMEOUT {
        if let Some(written) = lock(&open.written).filter(|written| written.upto >= began) {
            return Some(written.segment);
        }
        std::thread::sleep(WRITER_POLL);
    }
    None
}

pub(super) fn of(open: &Open, filter: &Filter) -> Outline {
    let written = await_writer(open);
    let segments = folder::segments(&open.folder).unwrap_or_default();
    let last = segments.last().map(|segment| segment.ordinal);
    let mut builder =
        Builder { node: open.node, filter, outline: Outline::default(), previous: None, members: BTreeMap::new() };
    let mut is_damaged = false;
    for segment in &segments {
        match Summary::of(segment, Some(segment.ordinal) != last) {
            Ok(summary) => builder.add(segment.ordinal, summary, std::mem::take(&mut is_damaged)),
            Err(error) => is_damaged |= error.kind() != std::io::ErrorKind::NotFound,
        }
    }
    builder.finish(written, is_damaged)
}

struct Builder<'a> {
    node: NodeId,
    filter: &'a Filter,
    outline: Outline,
    /// The last readable segment. Its end may be known only from the next.
    previous: Option<(u64, Summary)>,
    /// Since when each node has been a member.
    members: BTreeMap<u64, Timestamp>,
}

impl Builder<'_> {
    /// `follows_damage` says that a segment since the previous one is unreadable.
    fn add(&mut self, ordinal: u64, summary: Summary, follows_damage: bool) {
        let begun = summary.begun;
        let (before, ended) = self.close_previous(begun);
        let start = summary.setup.as_ref().and_then(|setup| setup.start);
        let since_previous = Period::at(begun).with(ended);
        if ordinal != before + 1 {
            let cause = if follows_damage { Cause::Unreadable } else { Cause::Pruned };
            self.gap(since_previous.with(ended.minus_ms(DELAY_MS).max(Timestamp::MIN)), cause);
        } else if let Some(last) = summary.missing_since {
            self.gap(Period::at(begun).with(last.minus_ms(DELAY_MS)), Cause::Interrupted);
        } else if start == Some(Start::Resumed) || (ordinal == 1 && start.is_none()) {
            self.gap(since_previous, Cause::NotRecording);
        }
        if start == Some(Start::New) {
            self.outline.created = Some(begun);
        }
        for (period, count) in &summary.drops {
            self.gap(*period, Cause::Dropped(*count));
        }
        if let Some(setup) = &summary.setup {
            for (node, since) in self.members.extract_if(.., |node, _| !setup.members.contains(node)) {
                self.outline.members.push((NodeId(node), Period::at(begun).with(since)));
            }
            // A node may have joined at any time that this log does not cover.
            let is_first = self.members.is_empty() && self.outline.members.is_empty();
            let joined = if is_first { Timestamp::MIN } else { ended.min(begun).minus_ms(DELAY_MS) };
            for node in &setup.members {
                self.members.entry(*node).or_insert(joined);
            }
        }
        self.previous = Some((ordinal, summary));
    }

    /// Plans the previous segment, now that the next is known to begin at `next`. Returns its ordinal and the time of its end.
    fn close_previous(&mut self, next: Timestamp) -> (u64, Timestamp) {
        let Some((ordinal, summary)) = self.previous.take() else { return (0, Timestamp::MIN) };
        let Summary { begun, setup, mut period, mut ended, elevated, .. } = summary;
        if next == Timestamp::MAX {
            period.until = next;
        }
        if let Some(setup) = setup {
            match self.outline.policies.last_mut() {
                Some((last, policy)) if *policy == setup.policy => *last = last.with(period.until),
                Some(_) | None => self.outline.policies.push((period, setup.policy)),
            }
        } else {
            // It does not say what was recorded. If the clock has stepped back, its entries can have any time.
            period =
                if next < begun { Period::ALWAYS } else { Period { since: begun.minus_ms(DELAY_MS), until: next } };
            ended = next;
            self.gap(period, Cause::OlderFormat);
        }
        let may_have_grant = self.filter.grant.as_ref().is_none_or(|grant| match elevated {
            Some(elevated) if grant.is_elevated && next != Timestamp::MAX => elevated.contains(&grant.id),
            Some(_) | None => {
                let Period { since, until } = grant.window;
                period.within(Period { since: since.minus_ms(SKEW_MS), until: until.plus_ms(SKEW_MS) }).is_some()
            }
        });
        if may_have_grant && period.within(self.filter.period).is_some() {
            self.outline.segments.push((ordinal, period));
        }
        (ordinal, ended)
    }

    /// `written` is the writer's open segment, unless it is stuck.
    fn finish(mut self, written: Option<u64>, is_damaged: bool) -> Outline {
        let (last, ended) = self.close_previous(Timestamp::MAX);
        let rest = Period { since: ended.minus_ms(DELAY_MS).max(Timestamp::MIN), until: Timestamp::MAX };
        match written {
            None => self.gap(rest, Cause::Interrupted),
            // A later segment may be so new that it is still empty.
            Some(open) if last < open => self.gap(rest, if is_damaged { Cause::Unreadable } else { Cause::Pruned }),
            Some(_) => {}
        }
        let remaining =
            self.members.into_iter().map(|(node, since)| (NodeId(node), Period { since, until: Timestamp::MAX }));
        self.outline.members.extend(remaining);
        self.outline
    }

    fn gap(&mut self, period: Period, cause: Cause) {
        let Some(period) = self.filter.relevant().and_then(|relevant| period.within(relevant)) else { return };
        match self.outline.gaps.last_mut() {
            Some(last)
                if last.cause == cause
                    && !matches!(cause, Cause::Dropped(_))
                    && last.period.within(period).is_some() =>
            {
                last.period = last.period.with(period.since).with(period.until);
            }
            Some(_) | None => self.outline.gaps.push(Gap { node: self.node, period, cause }),
        }
    }
}
