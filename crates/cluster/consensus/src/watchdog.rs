//! Makes a leader that cannot commit give way to another.
//!
//! Raft replaces a leader only when its heartbeats stop. Heartbeats are small and need no reply, so they still arrive over links that
//! carry no entries, or carry them in one direction only, and keep voters from electing a leader that could commit. The watchdog
//! notices that this leader makes no progress, and silences it: no grants, proposals, Confirm rounds, entries or heartbeats. The voters
//! then elect another, and this node votes as any other does.
//!
//! openraft cannot step down without a higher term, and a higher term would disturb that election. So the node stays leader of its term,
//! where it still raises alarms. It probes the voters with a request that does not restart their election timers, and resumes if a
//! majority answers and nobody has taken over, because it may be the only node with every entry.
//!
//! Progress means commits and Confirm rounds, never visibility: another leader would have to wait for the same leases. No lease rule
//! depends on this module.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use openraft::ServerState;
use openraft::async_runtime::watch::WatchReceiver;
use portcullis_lease::round::is_majority;
use portcullis_lease::{Fault, Faults};
use portcullis_model::NodeId;
use portcullis_storage::codec;
use tokio::time::Instant;

use crate::confirm::Confirmer;
use crate::followers::Followers;
use crate::peer::Request;
use crate::timing::Timing;
use crate::verdict::Cause;

/// Starts to watch this node whenever it leads, until the group ends.
pub(crate) fn start(confirmer: &Arc<Confirmer>, followers: &Arc<Followers>, timing: Timing) {
    if confirmer.leases.faults().has_gates() {
        tokio::spawn(watch(Arc::downgrade(confirmer), Arc::clone(followers), timing));
    }
}

async fn watch(confirmer: Weak<Confirmer>, followers: Arc<Followers>, timing: Timing) {
    let mut watchdog = Watchdog::default();
    loop {
        tokio::time::sleep(timing.heartbeat).await;
        let Some(confirmer) = confirmer.upgrade() else { return };
        let leases = &confirmer.leases;
        let verdict = &confirmer.leases.verdict;
        let Some(sample) = sample(&confirmer, &followers, timing) else {
            verdict.silent_in.store(0, Ordering::Relaxed);
            continue;
        };
        let term = sample.term;
        match watchdog.observe(&sample, timing, leases.length(), leases.faults()) {
            Some(Change::GiveWay(cause)) => {
                let problem = match cause {
                    Cause::Unconfirmed => "no majority of the voters answers this leader",
                    Cause::Stalled => {
                        "no majority of the voters accepts this leader's entries; check its links and its disk"
                    }
                };
                tracing::warn!(term, problem, "this leader cannot commit, and gives way to another");
                let is_demoted = !leases.faults().has(Fault::StalledLeaderReturns);
                *verdict.gave_way() = is_demoted.then(|| (Instant::now(), cause));
            }
            Some(Change::Resume) => {
                tracing::info!(term, "no other leader has taken over and a majority answers, so this leader resumes");
            }
            None => {}
        }
        verdict.silent_in.store(if watchdog.silence.is_some() { term } else { 0 }, Ordering::Relaxed);
        if verdict.is_giving_way() {
            probe(&confirmer, &followers, term, timing.election());
        }
    }
}

/// Finds out which members answer, without restarting their election timers as a heartbeat would. A member of any release that does not
/// lead answers this request without doing anything.
fn probe(confirmer: &Confirmer, followers: &Arc<Followers>, term: u64, timeout: Duration) {
    let membership = confirmer.raft.server_metrics().borrow_watched().membership_config.clone();
    for (id, peer) in membership.nodes().filter(|(id, _)| **id != confirmer.me) {
        let id = *id;
        let followers = Arc::clone(followers);
        let sent_at = Instant::now();
        let reply = confirmer.transport.call(NodeId(id), &peer.peer, codec::encode(&Request::ReadIndex), timeout);
        tokio::spawn(async move {
            if reply.await.is_ok() {
                followers.with(term, id, |follower| follower.replied(sent_at, Instant::now()));
            }
        });
    }
}

/// Returns `None` unless this node leads.
fn sample(confirmer: &Confirmer, followers: &Followers, timing: Timing) -> Option<Sample> {
    if confirmer.raft.server_metrics().borrow_watched().state != ServerState::Leader {
        return None;
    }
    let metrics = confirmer.raft.metrics().borrow_watched().clone();
    // Leadership may have ended since the first check, which only saves followers the clone.
    if metrics.state != ServerState::Leader {
        return None;
    }
    let matched = metrics.replication.as_ref()?;
    let term = metrics.current_term;
    let membership = metrics.membership_config.membership();
    let voter = |id: u64| {
        let matched = matched.get(&id).copied().flatten().map_or(0, |entry| entry.index);
        let chunks =
            membership.get_node(&id).map_or(0, |peer| confirmer.transport.chunks_delivered(NodeId(id), &peer.peer));
        let (snapshot_chunks, answered_sent_at) =
            followers.with(term, id, |follower| (follower.snapshot_pieces, follower.answered_sent_at()));
        let answers = id == confirmer.me
            || answered_sent_at.is_some_and(|at| at.elapsed() <= timing.election_max + timing.heartbeat);
        (id, Voter { matched, progress: matched + chunks + snapshot_chunks, answers })
    };
    Some(Sample {
        me: confirmer.me,
        term,
        last_log: metrics.last_log_index.unwrap_or(0),
        committed: metrics.local_committed.map_or(0, |entry| entry.index),
        rounds_begun: confirmer.rounds.load(Ordering::Relaxed),
        rounds_confirmed: confirmer.confirmed.load(Ordering::Relaxed),
        sets: membership.get_joint_config().clone(),
        voters: membership.voter_ids().map(voter).collect(),
    })
}

/// A leader's progress at one moment.
#[derive(Clone, Debug, Default)]
struct Sample {
    me: u64,
    term: u64,
    last_log: u64,
    committed: u64,
    rounds_begun: u64,
    rounds_confirmed: u64,
    /// The voter sets: two during a change.
    sets: Vec<BTreeSet<u64>>,
    voters: BTreeMap<u64, Voter>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Voter {
    /// The last index that it has on disk.
    matched: u64,
    /// Changes whenever it accepts an entry, or a part of a large entry or of a snapshot.
    progress: u64,
    /// Whether it answers quickly enough for a Confirm round.
    answers: bool,
}

impl Sample {
    fn has_majority(&self, counts: impl Fn(u64, &Voter) -> bool) -> bool {
        let counted = self.voters.iter().filter(|(id, voter)| counts(**id, voter));
        is_majority(&self.sets, &counted.map(|(id, _)| *id).collect())
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    GiveWay(Cause),
    Resume,
}

/// Decides from one sample in each heartbeat interval. It counts samples and reads no clock, so that a pause of this process is not
/// mistaken for a failure of its links.
#[derive(Debug, Default)]
struct Watchdog {
    term: u64,
    /// The counts of confirmed and of begun rounds when a round was last confirmed.
    rounds: (u64, u64),
    unconfirmed_for: Duration,
    /// While entries wait: the commit index, the last index when the wait began, and the length of the wait.
    waiting: Option<(u64, u64, Duration)>,
    /// Each voter's progress, and how long it has been unchanged.
    idle: BTreeMap<u64, (u64, Duration)>,
    /// While this leader is silent: why, and the time until it may resume.
    silence: Option<(Cause, Duration)>,
}

impl Watchdog {
    fn observe(&mut self, sample: &Sample, timing: Timing, lease: Duration, faults: Faults) -> Option<Change> {
        let fresh =
            Self { term: sample.term, rounds: (sample.rounds_confirmed, sample.rounds_begun), ..Self::default() };
        if self.term != sample.term {
            *self = fresh;
            return None;
        }
        if let Some((cause, left)) = &mut self.silence {
            *left = left.saturating_sub(timing.heartbeat);
            // Entries that were on their way have been stored after all, as slow disks do. An election would only add to the delay.
            let has_caught_up = *cause == Cause::Stalled && sample.committed >= sample.last_log;
            if !(left.is_zero() || has_caught_up) || !sample.has_majority(|_, voter| voter.answers) {
                return None;
            }
            *self = fresh;
            return Some(Change::Resume);
        }
        self.count(sample, timing.heartbeat);
        // The next leader's fence takes one lease from here. Half a lease leaves time for its first write within two.
        let patience = (lease / 2).max(timing.election_max * 5 / 3);
        let cause = self.cause(sample, patience).filter(|cause| match cause {
            Cause::Unconfirmed => !faults.has(Fault::UnconfirmedLeaderStays),
            Cause::Stalled => !faults.has(Fault::StalledLeaderStays),
        })?;
        if !sample.has_majority(|id, _| id != sample.me) {
            // Every majority includes this node, so no other leader could do better.
            return None;
        }
        // If rounds go unanswered, heartbeats may still be on their way, and each postpones the election.
        self.silence = Some((cause, timing.election() * if cause == Cause::Unconfirmed { 2 } else { 1 }));
        Some(Change::GiveWay(cause))
    }

    fn count(&mut self, sample: &Sample, interval: Duration) {
        if self.rounds.0 != sample.rounds_confirmed {
            self.rounds = (sample.rounds_confirmed, sample.rounds_begun);
            self.unconfirmed_for = Duration::ZERO;
        } else if self.rounds.1 != sample.rounds_begun {
            self.unconfirmed_for += interval;
        }
        self.waiting = match self.waiting {
            _ if sample.last_log <= sample.committed => None,
            Some((committed, goal, waited)) if committed == sample.committed => {
                Some((committed, goal, waited + interval))
            }
            Some(_) | None => Some((sample.committed, sample.last_log, Duration::ZERO)),
        };
        let idle = |(id, voter): (&u64, &Voter)| {
            let unchanged = self.idle.get(id).filter(|(progress, _)| *progress == voter.progress);
            (*id, (voter.progress, unchanged.map_or(Duration::ZERO, |(_, idle_for)| *idle_for + interval)))
        };
        self.idle = sample.voters.iter().map(idle).collect();
    }

    fn cause(&self, sample: &Sample, patience: Duration) -> Option<Cause> {
        let is_stalled = self.waiting.is_some_and(|(_, goal, waited)| {
            let is_receiving = |id| self.idle.get(&id).is_some_and(|(_, idle_for)| *idle_for < patience);
            waited >= patience && !sample.has_majority(|id, voter| voter.matched >= goal || is_receiving(id))
        });
        // A leader that is cut off stalls too, at about the same time.
        if self.unconfirmed_for >= if is_stalled { patience / 2 } else { patience } {
            return Some(Cause::Unconfirmed);
        }
        is_stalled.then_some(Cause::Stalled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const STALLED: Change = Change::GiveWay(Cause::Stalled);
    const UNCONFIRMED: Change = Change::GiveWay(Cause::Unconfirmed);

    /// Samples a leader ten times a second for five seconds. `change` alters a confirmed leader with ten committed entries. Returns the
    /// tenths of a second at which the watchdog decides something.
    fn check(voters: u64, change: impl Fn(u64, &mut Sample)) -> Vec<(u64, Change)> {
        let mut watchdog = Watchdog::default();
        let observe = |tenth| {
            let mut sample = Sample {
                me: 1,
                term: 1,
                last_log: 10,
                committed: 10,
                rounds_begun: tenth,
                rounds_confirmed: tenth,
                sets: vec![(1..=voters).collect()],
                voters: (1..=voters).map(|id| (id, Voter { matched: 10, progress: 10, answers: true })).collect(),
            };
            change(tenth, &mut sample);
            Some((tenth, watchdog.observe(&sample, Timing::LAN, Duration::from_secs(2), Faults::default())?))
        };
        (0..50).filter_map(observe).collect()
    }

    fn append(sample: &mut Sample) {
        sample.last_log = 11;
        sample.voters.insert(1, Voter { matched: 11, progress: 11, answers: true });
    }

    #[test]
    fn a_leader_that_commits_or_has_nothing_to_commit_stays() {
        assert_eq!(check(3, |_, _| {}), []);
        assert_eq!(check(3, |tenth, sample| (sample.last_log, sample.committed) = (100, 10 + tenth / 9)), []);
        assert_eq!(check(3, |_, sample| (sample.rounds_begun, sample.rounds_confirmed) = (1, 1)), [], "rare rounds");
    }

    #[test]
    fn a_stalled_leader_gives_way_and_resumes_if_nobody_takes_over() {
        assert_eq!(check(3, |_, sample| append(sample)), [(11, STALLED), (29, Change::Resume), (40, STALLED)]);
        assert_eq!(check(2, |_, sample| append(sample)), [], "the other voter is no majority");
    }

    #[test]
    fn a_stalled_leader_resumes_as_soon_as_all_its_entries_commit() {
        let late = check(3, |tenth, sample| {
            append(sample);
            sample.committed += u64::from(tenth >= 15);
        });
        assert_eq!(late, [(11, STALLED), (15, Change::Resume)]);
    }

    #[test]
    fn a_large_entry_on_its_way_to_a_majority_is_progress() {
        let receiving = |voters| {
            check(voters, |tenth, sample| {
                append(sample);
                sample.voters.insert(2, Voter { matched: 10, progress: tenth / 7, answers: true });
            })
        };
        assert_eq!(receiving(3), []);
        assert_eq!(receiving(5)[0], (11, STALLED));
    }

    #[test]
    fn a_leader_without_a_majority_is_silent_until_one_answers() {
        let cut_off = check(5, |tenth, sample| {
            if tenth < 48 {
                append(sample);
                sample.rounds_confirmed = 0;
                sample.voters.iter_mut().for_each(|(id, voter)| voter.answers = *id <= 2);
            }
        });
        assert_eq!(cut_off, [(10, UNCONFIRMED), (48, Change::Resume)]);
    }
}
