//! Polls the nodes to track the leader and the read lease holders.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use portcullis_client::{Client, v1};

use crate::history::{Record, Sample, Seen};
use crate::recorder::Recorder;
use crate::schedule::Situation;

/// The polling interval per node.
const PAUSE: Duration = Duration::from_millis(200);
/// The timeout for one poll.
pub const TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why a lock cannot be poisoned.
const UNBROKEN: &str = "INVARIANT: nothing panics while holding it";

/// The latest observed status of each node.
pub struct Observer {
    nodes: u64,
    seen: Mutex<BTreeMap<u64, Seen>>,
    /// The operator alarms that each node last reported.
    alarms: Mutex<BTreeMap<u64, Vec<String>>>,
}

impl Observer {
    /// Starts polling each node with its own client, until the runtime shuts down.
    pub fn start(recorder: &Arc<Recorder>, clients: BTreeMap<u64, Client>) -> Arc<Self> {
        let observer = Arc::new(Self { nodes: clients.len() as u64, seen: Mutex::default(), alarms: Mutex::default() });
        for (node, client) in clients {
            let (observer, recorder) = (Arc::clone(&observer), Arc::clone(recorder));
            tokio::spawn(async move {
                loop {
                    let (seen, alarms) = look(node, &client).await.unzip();
                    recorder.record(&Record::Sample(Sample { node, at_us: recorder.now_us(), seen: seen.clone() }));
                    observer.note(node, seen);
                    observer.alarms.lock().expect(UNBROKEN).insert(node, alarms.unwrap_or_default());
                    tokio::time::sleep(PAUSE).await;
                }
            });
        }
        observer
    }

    /// Returns the last known roles.
    pub fn situation(&self) -> Situation {
        situation(self.nodes, &self.seen.lock().expect(UNBROKEN))
    }

    /// Returns the highest visible index that any node has reported.
    pub fn visible(&self) -> u64 {
        let seen = self.seen.lock().expect(UNBROKEN);
        seen.values().map(|seen| seen.visible).max().unwrap_or_default()
    }

    /// Returns the highest term that any node has reported.
    pub fn term(&self) -> u64 {
        let seen = self.seen.lock().expect(UNBROKEN);
        seen.values().map(|seen| seen.term).max().unwrap_or_default()
    }

    /// Returns whether a node's last response included an alarm with this name.
    pub fn raises(&self, node: u64, name: &str) -> bool {
        let alarms = self.alarms.lock().expect(UNBROKEN);
        alarms.get(&node).is_some_and(|alarms| alarms.iter().any(|alarm| alarm.starts_with(name)))
    }

    /// Discards a node's last observed status.
    pub fn forget(&self, node: u64) {
        self.note(node, None);
    }

    fn note(&self, node: u64, seen: Option<Seen>) {
        let mut all = self.seen.lock().expect(UNBROKEN);
        match seen {
            Some(seen) => all.insert(node, seen),
            None => all.remove(&node),
        };
    }
}

async fn look(node: u64, client: &Client) -> Option<(Seen, Vec<String>)> {
    let status = client.status(v1::StatusRequest {}).await.ok()?;
    let own = status.nodes.iter().find(|other| other.id == node)?;
    let holds = own.lease.as_ref().is_some_and(|lease| lease.held);
    let leader = Some(status.leader).filter(|leader| *leader != 0);
    Some((Seen { leader, term: status.term, holds, visible: own.visible }, own.alarms.clone()))
}

/// The leader is the node that claims leadership in the highest term. Other nodes may still name a former leader.
fn situation(nodes: u64, seen: &BTreeMap<u64, Seen>) -> Situation {
    let leading = seen.iter().filter(|(node, seen)| seen.leader == Some(**node));
    let leader = leading.max_by_key(|(_, seen)| seen.term).map(|(node, _)| *node);
    let holders = seen.iter().filter(|(_, seen)| seen.holds).map(|(node, _)| *node).collect();
    Situation { nodes, leader, holders }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_leader_has_the_highest_term_and_holders_are_self_reported() {
        let seen = |leader, term, holds| Seen { leader, term, holds, visible: 0 };
        let mut all =
            BTreeMap::from([(1, seen(Some(1), 3, true)), (2, seen(Some(2), 4, true)), (3, seen(Some(9), 5, false))]);
        assert_eq!(situation(3, &all), Situation { nodes: 3, leader: Some(2), holders: BTreeSet::from([1, 2]) });
        all.remove(&2);
        assert_eq!(situation(3, &all).leader, Some(1), "a deposed leader that does not know it is the best guess");
    }
}
