//! Decides which replication alarms are raised. Time is an argument.

use std::collections::BTreeMap;
use std::time::Duration;

use portcullis_consensus::{PeerProgress, Replication, Timing};
use portcullis_model::NodeId;
use tokio::time::Instant;

use super::ReplicationAlarm;

/// How long a condition must last before its alarm is raised.
const GRACE: Duration = Duration::from_secs(5);
/// The period over which a follower has to reduce its backlog. The largest entry takes about this long at 2 Mbit/s.
const CATCH_UP_PERIOD: Duration = Duration::from_secs(20);

/// The history that the alarms of one term depend on.
#[derive(Debug, Default)]
pub(super) struct Monitor {
    term: u64,
    /// The commit index while later entries are waiting, and when it last advanced.
    stuck: Option<(u64, Instant)>,
    peers: BTreeMap<NodeId, Peer>,
}

#[derive(Debug)]
struct Peer {
    first_seen: Instant,
    too_far_since: Option<Instant>,
    /// The start of the current catch-up period: its time, the leader's last index, and the follower's progress.
    period: (Instant, u64, PeerProgress),
    is_lagging: bool,
}

impl Monitor {
    /// Returns the alarms that are raised at `now`.
    pub(super) fn evaluate(
        &mut self,
        now: Instant,
        timing: Timing,
        replication: &Replication,
    ) -> Vec<ReplicationAlarm> {
        if self.term != replication.term {
            *self = Self { term: replication.term, ..Self::default() };
        }
        self.peers.retain(|id, _| replication.peers.iter().any(|peer| peer.id == *id));
        let mut alarms = Vec::new();
        let mut voters = 1;
        let mut reachable_voters = 1;
        for progress in &replication.peers {
            let period = (now, replication.last_log, progress.clone());
            let new = Peer { first_seen: now, too_far_since: None, period, is_lagging: false };
            let peer = self.peers.entry(progress.id).or_insert(new);
            let silent_for = progress.silent_for.unwrap_or(now - peer.first_seen);
            voters += usize::from(progress.votes);
            if silent_for >= GRACE {
                let remedy = if progress.snapshot_pieces > 0 {
                    "wait if its log says that it is loading a snapshot, and otherwise check its process and its network"
                } else {
                    "check the node's process and its network"
                };
                let problem = format!("no reply for {} s: {remedy}", silent_for.as_secs());
                alarms.push(alarm(progress.id, "MEMBER_UNREACHABLE", problem));
                // It gets a full period to catch up once it is back.
                peer.period = (now, replication.last_log, progress.clone());
                peer.is_lagging = false;
                peer.too_far_since = None;
                continue;
            }
            reachable_voters += usize::from(progress.votes && !progress.is_reverted);
            alarms.extend(peer.log_alarm(now, replication.last_log, progress));
            alarms.extend(peer.distance_alarm(now, timing, progress));
        }
        alarms.extend(self.commit_alarm(now, replication, reachable_voters, voters));
        alarms
    }

    fn commit_alarm(
        &mut self,
        now: Instant,
        replication: &Replication,
        reachable: usize,
        voters: usize,
    ) -> Option<ReplicationAlarm> {
        let Replication { leader, last_log, committed, .. } = *replication;
        let since = self.stuck.filter(|(index, _)| *index == committed).map_or(now, |(_, since)| since);
        self.stuck = (last_log > committed).then_some((committed, since));
        let problem = if reachable * 2 <= voters {
            format!("only {reachable} of {voters} voters are available, so no write can commit: restore a majority")
        } else if self.stuck.is_some() && now - since >= GRACE {
            let waiting = last_log - committed;
            let seconds = (now - since).as_secs();
            format!(
                "nothing has committed for {seconds} s, with {waiting} in the log: check the voters' links and disks"
            )
        } else {
            return None;
        };
        Some(alarm(leader, "COMMITS_STALLED", problem))
    }
}

impl Peer {
    fn log_alarm(&mut self, now: Instant, last_log: u64, progress: &PeerProgress) -> Option<ReplicationAlarm> {
        let (since, goal, before) = &self.period;
        let behind = last_log.saturating_sub(progress.acknowledged);
        let has_gained =
            behind < goal.saturating_sub(before.acknowledged) || progress.snapshot_pieces > before.snapshot_pieces;
        let has_reached_goal = progress.acknowledged >= *goal;
        if has_reached_goal || now - *since >= CATCH_UP_PERIOD {
            self.is_lagging = !has_reached_goal && !has_gained;
            self.period = (now, last_log, progress.clone());
        }
        if progress.is_reverted {
            let problem = format!(
                "the node acknowledged entry {} and no longer has it, so it probably runs on an old copy of its data folder: \
                 remove it with `cluster remove-node {}`, and join an empty folder under a new id",
                progress.acknowledged, progress.id
            );
            return Some(alarm(progress.id, "LOG_REVERTED", problem));
        }
        let problem = format!(
            "{behind} entries behind and not catching up: check the node's link and disk, or reduce the write \
         rate"
        );
        self.is_lagging.then(|| alarm(progress.id, "FOLLOWER_LAGGING", problem))
    }

    fn distance_alarm(&mut self, now: Instant, timing: Timing, progress: &PeerProgress) -> Option<ReplicationAlarm> {
        let max = timing.round_trip_max();
        // Hysteresis keeps the alarm from flapping when the round trip is near the limit.
        let threshold = if self.too_far_since.is_some() { max * 9 / 10 } else { max };
        let round_trip = progress.round_trip.filter(|round_trip| *round_trip > threshold);
        self.too_far_since = round_trip.map(|_| self.too_far_since.unwrap_or(now));
        let round_trip = round_trip?;
        if self.too_far_since.is_none_or(|since| now - since < GRACE) {
            return None;
        }
        let remedy = if timing == Timing::LAN { "start every node with `--wide-area`" } else { "move the node closer" };
        let problem = format!(
            "the round trip to the leader is {} ms, and elections are reliable up to {} ms: {remedy}",
            round_trip.as_millis(),
            max.as_millis()
        );
        Some(alarm(progress.id, "ROUND_TRIP_TOO_LONG", problem))
    }
}

fn alarm(node: NodeId, name: &str, description: String) -> ReplicationAlarm {
    ReplicationAlarm { node, name: name.to_owned(), description }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Evaluates once a second for a minute. `change` alters a healthy, busy cluster of three voters at each second. Returns every
    /// change of the alarms, with its second.
    fn check(change: impl Fn(u64, &mut Replication)) -> Vec<(u64, String)> {
        let (mut monitor, start) = (Monitor::default(), Instant::now());
        let mut changes: Vec<(u64, String)> = Vec::new();
        for second in 0..60 {
            let peer = |id| PeerProgress {
                id: NodeId(id),
                votes: true,
                round_trip: Some(Duration::from_millis(1)),
                silent_for: Some(Duration::ZERO),
                acknowledged: 1_000 + second * 100 - 5,
                behind_bytes: 500,
                snapshot_pieces: 0,
                is_reverted: false,
            };
            let (last_log, peers) = (1_000 + second * 100, vec![peer(2), peer(3)]);
            let mut replication = Replication { leader: NodeId(1), term: 1, last_log, committed: last_log - 5, peers };
            change(second, &mut replication);
            let alarms = monitor.evaluate(start + Duration::from_secs(second), Timing::LAN, &replication);
            let names: Vec<String> = alarms.iter().map(|alarm| format!("{} {}", alarm.name, alarm.node)).collect();
            if changes.last().map_or("", |(_, last)| last) != names.join(", ") {
                changes.push((second, names.join(", ")));
            }
        }
        changes
    }

    fn raised(alarms: &str, from: u64, until: u64) -> Vec<(u64, String)> {
        vec![(from, alarms.to_owned()), (until, String::new())]
    }

    #[test]
    fn a_busy_or_idle_cluster_has_no_alarm() {
        assert_eq!(check(|_, _| {}), []);
        let idle = check(|_, replication| {
            (replication.last_log, replication.committed) = (7, 7);
            replication.peers.iter_mut().for_each(|peer| peer.acknowledged = 7);
        });
        assert_eq!(idle, []);
    }

    #[test]
    fn silent_members_are_unreachable_and_a_lost_majority_stalls_commits() {
        let silent = |count: usize| {
            check(|second, replication| {
                if second >= 40 {
                    return;
                }
                for peer in replication.peers.iter_mut().take(count) {
                    (peer.silent_for, peer.acknowledged) = (None, 0);
                }
            })
        };
        assert_eq!(silent(1), raised("MEMBER_UNREACHABLE 2", 5, 40));
        assert_eq!(silent(2), raised("MEMBER_UNREACHABLE 2, MEMBER_UNREACHABLE 3, COMMITS_STALLED 1", 5, 40));
    }

    #[test]
    fn a_commit_index_that_stands_still_is_a_stall() {
        let stalled = check(|second, replication| {
            if (10..30).contains(&second) {
                replication.committed = 1_950;
            }
        });
        assert_eq!(stalled, raised("COMMITS_STALLED 1", 15, 30));
    }

    #[test]
    fn a_follower_lags_unless_it_catches_up_or_receives_a_snapshot() {
        let follower = |progress: fn(u64) -> (u64, u64)| {
            check(|second, replication| {
                let peer = &mut replication.peers[1];
                if second < 50 {
                    (peer.acknowledged, peer.snapshot_pieces) = progress(second);
                }
            })
        };
        assert_eq!(follower(|second| (second * 10, 0)), raised("FOLLOWER_LAGGING 3", 20, 50));
        assert_eq!(follower(|second| (second * 110, 0)), []);
        assert_eq!(follower(|second| (0, second)), []);
    }

    #[test]
    fn a_reverted_log_is_reported_at_once() {
        let reverted = check(|second, replication| replication.peers[0].is_reverted = (3..9).contains(&second));
        assert_eq!(reverted, raised("LOG_REVERTED 2", 3, 9));
    }

    #[test]
    fn a_round_trip_around_the_limit_raises_one_alarm() {
        let far = check(|second, replication| {
            let ms = if second < 30 { [155, 145][usize::from(second % 2 == 1)] } else { 100 };
            replication.peers[0].round_trip = Some(Duration::from_millis(ms));
        });
        assert_eq!(far, raised("ROUND_TRIP_TOO_LONG 2", 5, 30));
    }
}
