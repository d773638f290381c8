//! Watchers that move between nodes. Each must receive every change exactly once and in order, on any node.
//!
//! A watcher resumes from its last position. One that was disconnected for longer than the history retention must start
//! over, as in production; its events before and after that are checked separately.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use portcullis_machine::Effect;
use portcullis_model::{ConsistencyToken, GroupId, Revision, TenantId};
use portcullis_node::{Node, ViewError, WatchError, WatchEvent, WatchFilter, Watched};
use tokio::time::Instant;

use crate::host::Host;
use crate::time::{TICK, pass};
use crate::world::{Phase, World};

/// The number of watchers.
pub const WATCHERS: usize = 2;
/// How long a node may take to start a watch.
const BEGIN_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval between checkpoints.
const CHECKPOINT_EVERY: Duration = Duration::from_millis(200);
/// How long a watcher waits before it tries the same node again.
const AGAIN: Duration = Duration::from_millis(50);

/// The events that a watcher received since it last started over.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchSegment {
    /// The revision after which the watch started.
    pub from: u64,
    /// The revision up to which all events were delivered.
    pub upto: u64,
    /// The revision and effects of each change received.
    pub told: Vec<(u64, Vec<String>)>,
}

/// All watchers.
#[derive(Default)]
pub struct Watchers {
    all: Mutex<[One; WATCHERS]>,
}

#[derive(Default)]
struct One {
    /// The node that the watcher is connected to.
    node: u64,
    /// The number of moves between nodes. Events from a watch before the latest move are ignored.
    moves: u64,
    stretches: Vec<WatchSegment>,
}

impl Watchers {
    /// Moves a watcher to a node.
    pub fn send(&self, nth: usize, node: u64) {
        let one = &mut self.all()[nth];
        (one.node, one.moves) = (node, one.moves + 1);
    }

    /// Returns the events that each watcher received.
    pub fn told(&self) -> Vec<Vec<WatchSegment>> {
        self.all().iter().map(|one| one.stretches.clone()).collect()
    }

    /// Whether every watcher has received all events up to a revision.
    pub fn have_reached(&self, revision: u64) -> bool {
        self.all().iter().all(|one| one.stretches.last().is_some_and(|stretch| stretch.upto >= revision))
    }

    /// Returns a watcher's move count, if it is connected to `node`.
    fn is_at(&self, nth: usize, node: u64) -> Option<u64> {
        let one = &self.all()[nth];
        (one.node == node).then_some(one.moves)
    }

    fn position(&self, nth: usize) -> Option<u64> {
        self.all()[nth].stretches.last().map(|stretch| stretch.upto)
    }

    fn begin(&self, nth: usize, moves: u64, from: u64) {
        let one = &mut self.all()[nth];
        if one.moves == moves {
            one.stretches.push(WatchSegment { from, upto: from, told: Vec::new() });
        }
    }

    fn tell(&self, nth: usize, moves: u64, event: &WatchEvent) {
        let one = &mut self.all()[nth];
        if one.moves != moves {
            return;
        }
        let Some(stretch) = one.stretches.last_mut() else { return };
        stretch.upto = event.position().0;
        if let WatchEvent::Commit(commit) = event {
            let effects = commit.effects.iter().map(described).collect();
            stretch.told.push((commit.revision.0, effects));
        }
    }

    fn all(&self) -> MutexGuard<'_, [One; WATCHERS]> {
        self.all.lock().expect("INVARIANT: nothing panics while holding the watchers")
    }
}

/// Serves the watchers that connect to a node.
pub(crate) fn serve(world: &Arc<World>, host: &Arc<Host>, node: &Arc<Node>) {
    for nth in 0..WATCHERS {
        let (world, host, node) = (Arc::clone(world), Arc::clone(host), Arc::clone(node));
        tokio::spawn(async move {
            loop {
                if let Some(moves) = world.watchers.is_at(nth, host.id)
                    && world.phase() != Phase::Forming
                    && !host.is_suspended()
                {
                    watch(&world, &host, &node, nth, moves).await;
                }
                pass(AGAIN).await;
            }
        });
    }
}

/// Delivers events to a watcher until it moves or this node can no longer serve it.
async fn watch(world: &World, host: &Host, node: &Arc<Node>, nth: usize, moves: u64) {
    let watchers = &world.watchers;
    let (tenant, filter) = (TenantId::default_tenant(), WatchFilter::default());
    let asked = Watched { tenant, filter, checkpoint_every: CHECKPOINT_EVERY };
    let position = watchers.position(nth);
    let since = position.map(|upto| ConsistencyToken { group: GroupId::FIRST, revision: Revision(upto) });
    let begun = node.watches().watch(asked.clone(), since, Instant::now() + BEGIN_TIMEOUT).await;
    let begun = match begun {
        Err(WatchError::View(ViewError::NotRetained { .. })) => {
            node.watches().watch(asked, None, Instant::now() + BEGIN_TIMEOUT).await.map(|watcher| (watcher, true))
        }
        begun => begun.map(|watcher| (watcher, position.is_none())),
    };
    let Ok((mut watcher, is_new)) = begun else { return };
    if host.trap.is_dead() {
        return;
    }
    if is_new {
        watchers.begin(nth, moves, watcher.position().0);
    }
    while watchers.is_at(nth, host.id) == Some(moves) {
        // Time out periodically to check whether the watcher has moved. Cancelling the call loses no event.
        let Ok(event) = tokio::time::timeout(AGAIN, watcher.next()).await else { continue };
        let Ok(event) = event else { return };
        if host.trap.is_dead() {
            return;
        }
        while host.is_suspended() {
            pass(TICK).await;
        }
        watchers.tell(nth, moves, &event);
    }
}

/// Returns the violations in the events that watchers received. `written` holds the revisions of the acknowledged
/// writes.
pub fn check(told: &[Vec<WatchSegment>], written: &[u64]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut all: BTreeMap<u64, &Vec<String>> = BTreeMap::new();
    for (revision, effects) in told.iter().flatten().flat_map(|stretch| &stretch.told) {
        if *all.entry(*revision).or_insert(effects) != effects {
            wrong.push(format!("watchers received different effects for revision {revision}"));
        }
    }
    for (nth, stretch) in told.iter().enumerate().flat_map(|(nth, stretches)| stretches.iter().map(move |s| (nth, s))) {
        let WatchSegment { from, upto, told } = stretch;
        let revisions: Vec<u64> = told.iter().map(|(revision, _)| *revision).collect();
        if !revisions.is_sorted_by(|one, next| one < next) {
            wrong.push(format!("watcher {nth} received events out of order or twice after {from}: {revisions:?}"));
        }
        let within = |revision: &&u64| **revision > *from && **revision <= *upto;
        let known = all.keys().filter(within).chain(written.iter().filter(within));
        for revision in known.filter(|revision| !revisions.contains(revision)) {
            wrong.push(format!("watcher {nth} missed revision {revision}, between {from} and {upto}"));
        }
    }
    wrong
}

fn described(effect: &Effect) -> String {
    format!("{effect:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stretch(from: u64, upto: u64, revisions: &[u64]) -> Vec<WatchSegment> {
        let told = revisions.iter().map(|revision| (*revision, vec![format!("effect of {revision}")])).collect();
        vec![WatchSegment { from, upto, told }]
    }

    #[test]
    fn watchers_that_received_the_same_events_pass() {
        assert_eq!(check(&[stretch(3, 9, &[5, 7, 9]), stretch(6, 8, &[7])], &[2, 5, 7, 9, 12]), Vec::<String>::new());
    }

    #[test]
    fn gaps_and_repeats_are_found() {
        assert_eq!(
            check(&[stretch(3, 9, &[5, 9]), stretch(4, 9, &[5, 7, 9])], &[]).len(),
            1,
            "the other watcher received it"
        );
        assert_eq!(check(&[stretch(3, 9, &[5, 9])], &[7]).len(), 1, "it was acknowledged");
        assert_eq!(check(&[stretch(3, 9, &[5, 5, 9])], &[]).len(), 1);
        assert_eq!(check(&[stretch(3, 9, &[9, 5])], &[]).len(), 1);
        let mut other = stretch(3, 9, &[5]);
        other[0].told[0].1 = Vec::new();
        assert_eq!(check(&[stretch(3, 9, &[5]), other], &[]).len(), 1);
    }
}
