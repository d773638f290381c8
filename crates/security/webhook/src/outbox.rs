//! The delivery queue of one endpoint.
//!
//! Events are delivered in log order. A failed event is retried with backoff and blocks the events after it; after the
//! maximum number of attempts it becomes a dead letter and delivery continues. A dead letter is redelivered only on
//! request, out of order and with one attempt per request, so that an event that the endpoint never accepts does not
//! block the others again.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use portcullis_model::{DeadLetter, EventKind, EventPlace, Revision, Timestamp};

/// The maximum backoff before the second attempt. It doubles with each attempt.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
/// The maximum backoff between any two attempts.
const PAUSE_MAX: Duration = Duration::from_mins(5);
/// The longest wait that an endpoint can ask for.
const RETRY_AFTER_MAX: Duration = Duration::from_hours(1);
/// The number of log entries without events after which progress is recorded anyway, so that the next leader has little
/// to reread. Idle clusters write nothing.
const IDLE_ENTRIES_MAX: u64 = 100_000;

/// An event awaiting delivery.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiting<E> {
    /// The event's position in the log.
    pub place: EventPlace,
    pub kind: EventKind,
    pub at: Timestamp,
    pub attempts: u32,
    pub event: E,
}

/// The undelivered events of one endpoint. Times are monotonic, from an arbitrary start.
#[derive(Debug)]
pub struct Outbox<E> {
    attempts_max: u32,
    /// Events in log order. More are read only when it is empty.
    waiting: VecDeque<Waiting<E>>,
    /// Dead letters whose redelivery was requested.
    again: VecDeque<Waiting<E>>,
    /// The queue that was selected last.
    last_source: Source,
    /// The end of the backoff for the first waiting event.
    paused_until: Duration,
    /// The end of the wait that the endpoint asked for, which applies to all events.
    retry_not_before: Duration,
    /// The position up to which the log has been read.
    read: EventPlace,
    notes: Progress,
    /// The revision of the last recorded progress.
    noted: Revision,
    /// Whether any event has been delivered or dead-lettered since then.
    has_settled: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Source {
    Log,
    Again,
}

/// The next action for the outbox's owner.
#[derive(Debug, PartialEq, Eq)]
pub enum Next<'a, E> {
    /// Deliver this event, and report the result with [`Outbox::settle`].
    Deliver(&'a Waiting<E>),
    /// Wait until this time.
    Wait(Duration),
    /// Read more of the log: no event is waiting.
    Read,
}

/// A failed attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    pub error: String,
    /// How long the endpoint wants no further request.
    pub retry_after: Option<Duration>,
}

/// The outcome of a delivery attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Settled {
    Delivered,
    /// The event will be retried.
    Later,
    /// The event became a dead letter.
    GivenUp,
}

/// Delivery progress to persist for the next leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Every event up to and including this position was delivered or dead-lettered.
    pub upto: EventPlace,
    /// New dead letters, or `None` for dead letters that were redelivered successfully.
    pub letters: BTreeMap<EventPlace, Option<DeadLetter>>,
}

impl Progress {
    /// Merges in later progress.
    pub fn add(&mut self, later: Self) {
        self.upto = self.upto.max(later.upto);
        self.letters.extend(later.letters);
    }
}

impl<E> Outbox<E> {
    /// Creates the outbox of an endpoint whose events are settled through `upto`. An event becomes a dead letter after
    /// `attempts_max` attempts.
    pub fn new(upto: EventPlace, attempts_max: u32) -> Self {
        Self {
            attempts_max,
            waiting: VecDeque::new(),
            again: VecDeque::new(),
            last_source: Source::Log,
            paused_until: Duration::ZERO,
            retry_not_before: Duration::ZERO,
            read: upto,
            notes: Progress { upto, letters: BTreeMap::new() },
            noted: upto.revision,
            has_settled: false,
        }
    }

    /// Enqueues the endpoint's next events, in log order. `reached` is the revision up to which the log was read.
    /// Events at or before the previous position are skipped.
    pub fn take(&mut self, events: impl IntoIterator<Item = Waiting<E>>, reached: Revision) {
        let read = self.read;
        self.waiting.extend(events.into_iter().filter(|event| event.place > read));
        self.read = self.read.max(EventPlace::end_of(reached));
        self.pass();
    }

    /// Enqueues dead letters for redelivery, skipping those already queued.
    pub fn enqueue_redeliveries(&mut self, events: impl IntoIterator<Item = Waiting<E>>) {
        for event in events {
            if self.again.iter().all(|other| other.place != event.place) {
                self.again.push_back(event);
            }
        }
    }

    /// Returns the oldest undelivered event, excluding redeliveries.
    pub fn first(&self) -> Option<&Waiting<E>> {
        self.waiting.front()
    }

    /// Returns the next action.
    pub fn next(&mut self, now: Duration) -> Next<'_, E> {
        if now < self.retry_not_before {
            return Next::Wait(self.retry_not_before);
        }
        let is_due = !self.waiting.is_empty() && now >= self.paused_until;
        // Alternate between the two queues so that neither starves the other.
        let may_redeliver = !is_due || self.last_source == Source::Log;
        let is_again = may_redeliver && !self.again.is_empty();
        self.last_source = if is_again { Source::Again } else { Source::Log };
        match if is_again { self.again.front() } else { self.waiting.front() } {
            Some(event) if is_again || is_due => Next::Deliver(event),
            Some(_) => Next::Wait(self.paused_until),
            None => Next::Read,
        }
    }

    /// Records the result of the attempt last returned by [`next`](Self::next); an error describes why delivery failed.
    /// `chance` is a random number for backoff jitter, and `at` is the wall-clock time.
    pub fn settle(&mut self, result: Result<(), Failure>, now: Duration, chance: u64, at: Timestamp) -> Settled {
        if let Err(Failure { retry_after: Some(wait), .. }) = result {
            self.retry_not_before = now + wait.min(RETRY_AFTER_MAX);
        }
        let last_source = self.last_source;
        let max = self.attempts_max;
        let queue = if last_source == Source::Again { &mut self.again } else { &mut self.waiting };
        let Some(event) = queue.front_mut() else { return Settled::Delivered };
        event.attempts = event.attempts.saturating_add(1);
        let Waiting { place, kind, attempts, .. } = *event;
        if result.is_err() && last_source == Source::Log && attempts < max {
            self.paused_until = now + pause(attempts, chance);
            return Settled::Later;
        }
        queue.pop_front();
        self.has_settled = true;
        let settled = match result {
            Ok(()) if last_source == Source::Log => Settled::Delivered,
            Ok(()) => {
                self.notes.letters.insert(place, None);
                Settled::Delivered
            }
            Err(Failure { error, .. }) => {
                let letter = DeadLetter { place, kind, attempts, error, at, is_due: false };
                self.notes.letters.insert(place, Some(letter));
                Settled::GivenUp
            }
        };
        if last_source == Source::Log {
            self.paused_until = Duration::ZERO;
            let ends_change = self.waiting.front().is_none_or(|next| next.place.revision > place.revision);
            self.notes.upto = if ends_change { EventPlace::end_of(place.revision) } else { place };
            self.pass();
        }
        settled
    }

    /// Returns the progress since the last call, if it is worth persisting.
    pub fn take_progress(&mut self) -> Option<Progress> {
        let passed = self.notes.upto.revision.0 - self.noted.0;
        if !self.has_settled && passed <= IDLE_ENTRIES_MAX {
            return None;
        }
        self.has_settled = false;
        self.noted = self.notes.upto.revision;
        Some(Progress { upto: self.notes.upto, letters: std::mem::take(&mut self.notes.letters) })
    }

    /// Advances the progress to the read position if no event is waiting.
    fn pass(&mut self) {
        if self.waiting.is_empty() {
            self.notes.upto = self.read;
        }
    }
}

/// Returns the backoff after `attempts` attempts: exponential with full jitter, so that a recovering endpoint does not
/// receive all retries at once.
fn pause(attempts: u32, chance: u64) -> Duration {
    let longest = PAUSE_FIRST.saturating_mul(2_u32.saturating_pow(attempts.saturating_sub(1))).min(PAUSE_MAX);
    let longest_ms = u64::try_from(longest.as_millis()).unwrap_or(u64::MAX);
    Duration::from_millis(chance % (longest_ms + 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    const ATTEMPTS: u32 = 3;
    const NOON: Timestamp = Timestamp(5);

    fn place(revision: u64, effect: u32) -> EventPlace {
        EventPlace { revision: Revision(revision), effect }
    }

    fn event(revision: u64, effect: u32) -> Waiting<String> {
        let (place, event) = (place(revision, effect), format!("{revision}.{effect}"));
        Waiting { place, kind: EventKind::RoleChanged, at: Timestamp(0), attempts: 0, event }
    }

    fn outbox(events: &[(u64, u32)], reached: u64) -> Outbox<String> {
        let mut outbox = Outbox::new(EventPlace::end_of(Revision(1)), ATTEMPTS);
        outbox.take(events.iter().map(|(revision, effect)| event(*revision, *effect)), Revision(reached));
        outbox
    }

    fn seconds(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    /// Attempts the event that is due at `now`, and returns it with the outcome.
    fn deliver(outbox: &mut Outbox<String>, now: Duration, result: Result<(), &str>) -> (String, Settled) {
        let next_event = match outbox.next(now) {
            Next::Deliver(event) => event.event.clone(),
            other => panic!("{other:?}"),
        };
        (
            next_event,
            outbox.settle(
                result.map_err(|error| Failure { error: error.to_owned(), retry_after: None }),
                now,
                u64::MAX,
                NOON,
            ),
        )
    }

    #[test]
    fn events_are_delivered_in_order_and_progress_is_recorded() {
        let mut outbox = outbox(&[(2, 0), (2, 3), (4, 0)], 9);
        assert_eq!(outbox.take_progress(), None, "nothing was delivered");
        for (expected, upto) in
            [("2.0", place(2, 0)), ("2.3", EventPlace::end_of(Revision(2))), ("4.0", EventPlace::end_of(Revision(9)))]
        {
            assert_eq!(deliver(&mut outbox, seconds(0), Ok(())), (expected.to_owned(), Settled::Delivered));
            assert_eq!(outbox.take_progress(), Some(Progress { upto, letters: BTreeMap::new() }));
        }
        assert_eq!(outbox.next(seconds(0)), Next::Read);
        outbox.take([], Revision(10));
        assert_eq!(outbox.take_progress(), None, "entries without events record no progress");
        outbox.take([], Revision(10 + IDLE_ENTRIES_MAX));
        let upto = EventPlace::end_of(Revision(10 + IDLE_ENTRIES_MAX));
        assert_eq!(outbox.take_progress().map(|notes| notes.upto), Some(upto), "unless there are many");
    }

    #[test]
    fn a_new_leader_skips_events_up_to_the_recorded_position() {
        let mut outbox = Outbox::new(place(4, 1), ATTEMPTS);
        outbox.take([event(4, 0), event(4, 1), event(4, 2), event(5, 0)], Revision(5));
        assert_eq!(deliver(&mut outbox, seconds(0), Ok(())).0, "4.2");
        assert_eq!(deliver(&mut outbox, seconds(0), Ok(())).0, "5.0");
    }

    #[test]
    fn a_failed_event_blocks_later_ones_until_it_is_dead_lettered() {
        let mut outbox = outbox(&[(2, 0), (3, 0)], 3);
        assert_eq!(deliver(&mut outbox, seconds(0), Err("no")), ("2.0".to_owned(), Settled::Later));
        let Next::Wait(until) = outbox.next(seconds(0)) else { panic!("it waits") };
        assert!(until <= seconds(1) && outbox.take_progress().is_none());
        assert_eq!(deliver(&mut outbox, seconds(1), Err("no")), ("2.0".to_owned(), Settled::Later));
        assert_eq!(deliver(&mut outbox, seconds(3), Err("never")), ("2.0".to_owned(), Settled::GivenUp));
        let (kind, error) = (EventKind::RoleChanged, "never".to_owned());
        let letter = DeadLetter { place: place(2, 0), kind, attempts: 3, error, at: NOON, is_due: false };
        let letters = [(place(2, 0), Some(letter))].into();
        assert_eq!(outbox.take_progress(), Some(Progress { upto: EventPlace::end_of(Revision(2)), letters }));
        assert_eq!(deliver(&mut outbox, seconds(3), Ok(())), ("3.0".to_owned(), Settled::Delivered));
    }

    #[test]
    fn retry_after_delays_every_event_for_at_most_an_hour() {
        for (requested, waited) in [(90, 90), (u64::MAX, 3_600)] {
            let mut outbox = outbox(&[(7, 0)], 7);
            assert!(matches!(outbox.next(seconds(0)), Next::Deliver(_)));
            let failure = Failure { error: "busy".to_owned(), retry_after: Some(seconds(requested)) };
            outbox.settle(Err(failure), seconds(0), 0, NOON);
            outbox.enqueue_redeliveries([event(2, 0)]);
            assert_eq!(outbox.next(seconds(waited - 1)), Next::Wait(seconds(waited)));
            assert!(matches!(outbox.next(seconds(waited)), Next::Deliver(_)));
        }
    }

    #[test]
    fn a_dead_letter_is_tried_once_per_request_alternating_with_new_events() {
        let mut outbox = outbox(&[(7, 0), (8, 0)], 8);
        let again = || [event(2, 0), event(3, 0)].map(|event| Waiting { attempts: 12, ..event });
        outbox.enqueue_redeliveries(again());
        outbox.enqueue_redeliveries(again());
        assert_eq!(deliver(&mut outbox, seconds(0), Ok(())), ("2.0".to_owned(), Settled::Delivered));
        assert_eq!(deliver(&mut outbox, seconds(0), Err("no")), ("7.0".to_owned(), Settled::Later));
        assert_eq!(deliver(&mut outbox, seconds(0), Err("no")), ("3.0".to_owned(), Settled::GivenUp));
        let notes = outbox.take_progress().unwrap();
        assert_eq!(notes.upto, EventPlace::end_of(Revision(1)), "progress does not pass a waiting event");
        assert_eq!(notes.letters[&place(2, 0)], None);
        assert_eq!(notes.letters[&place(3, 0)].as_ref().map(|letter| letter.attempts), Some(13));
        assert!(matches!(outbox.next(seconds(0)), Next::Wait(_)));
        assert_eq!(deliver(&mut outbox, seconds(1), Ok(())).0, "7.0");
    }

    #[test]
    fn merging_progress_keeps_the_furthest_position_and_all_letters() {
        let mut notes = Progress { upto: place(4, 0), letters: [(place(2, 0), None)].into() };
        notes.add(Progress { upto: place(3, 0), letters: [(place(3, 0), None)].into() });
        assert_eq!((notes.upto, notes.letters.len()), (place(4, 0), 2));
    }

    #[test]
    fn backoff_grows_to_five_minutes_with_full_jitter() {
        let longest = |attempts| {
            let pauses = (0..=300_000).step_by(500).map(|chance| pause(attempts, chance));
            pauses.max().unwrap_or_default()
        };
        assert_eq!([1, 2, 3, 9, 10, 40].map(longest), [1, 2, 4, 256, 300, 300].map(seconds));
        assert_eq!(pause(40, 0), seconds(0));
    }
}
