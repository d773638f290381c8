//! A machine's failpoint hook. It counts the failpoints that the node passes, and can crash the machine, pause it or
//! inject an error at one of them.
//!
//! A crash at a failpoint preserves the disk exactly as it is at that moment. The node keeps running for the rest of
//! the step, but nothing that it does reaches its disk, the network or its clients ([`FailpointHook::is_dead`]). It is removed
//! once the step is over.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use portcullis_fault::{Hook, HookAction as Told, Kind, Point, Points};

use crate::disk::Disk;
use crate::passed::Passed;

/// The action at a failpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailpointAction {
    /// The machine crashes.
    Die,
    /// The task pauses for this many milliseconds. If the failpoint cannot wait, the whole process pauses.
    Hold(u64),
    /// The current operation fails, if the failpoint supports it.
    Fail,
}

/// A failpoint that has fired and that the simulation has yet to handle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fired {
    /// The failpoint.
    pub point: Point,
    /// The action.
    pub deed: FailpointAction,
}

/// The failpoint state of one machine.
pub struct FailpointHook {
    folder: PathBuf,
    disk: Arc<Disk>,
    dead: AtomicBool,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    counts: Passed,
    armed: Option<Armed>,
    /// The true time until which every task waits at a failpoint.
    held: BTreeMap<Point, Duration>,
    sprung: Option<Fired>,
    /// The failpoint at which an error was injected, after which the node may exit.
    failed_at: Option<Point>,
}

struct Armed {
    point: Point,
    deed: FailpointAction,
    /// The number of passes to skip before firing.
    skips: u64,
}

impl FailpointHook {
    /// Creates the failpoint state for a machine with this data directory and disk.
    pub fn new(folder: &Path, disk: &Arc<Disk>) -> Arc<Self> {
        let (folder, disk) = (folder.to_owned(), Arc::clone(disk));
        Arc::new(Self { folder, disk, dead: AtomicBool::new(false), state: Mutex::default() })
    }

    /// Returns the failpoint handle to pass to a node.
    pub fn points(self: &Arc<Self>) -> Points {
        Points::with_hook(Arc::clone(self) as Arc<_>)
    }

    /// Arms a failpoint to fire after it has been passed `skips` times.
    pub fn arm(&self, point: Point, deed: FailpointAction, skips: u64) {
        self.state().armed = Some(Armed { point, deed, skips });
    }

    /// Makes every task that reaches a failpoint wait until a true time. Another failpoint may be armed meanwhile.
    pub fn hold_until(&self, point: Point, end: Duration) {
        self.state().held.insert(point, end);
    }

    /// Disarms the failpoint.
    pub fn disarm(&self) {
        self.state().armed = None;
    }

    /// Whether the machine has crashed and has not been restarted.
    pub fn is_dead(&self) -> bool {
        self.dead.load(Ordering::Relaxed)
    }

    /// Crashes the machine and saves its disk image. Nothing that the node does afterwards has any effect.
    pub fn die(&self) {
        if !self.dead.swap(true, Ordering::Relaxed) {
            Disk::freeze(&self.folder);
        }
    }

    /// Marks the machine as started.
    pub fn revive(&self) {
        self.dead.store(false, Ordering::Relaxed);
        self.state().failed_at = None;
    }

    /// Returns the failpoint at which an error was injected, after which the node may exit.
    pub fn failed_at(&self) -> Option<Point> {
        self.state().failed_at
    }

    /// Takes the failpoint that has fired since the last call, if any.
    pub fn take_sprung(&self) -> Option<Fired> {
        self.state().sprung.take()
    }

    /// Records that the node has exited because of an error injected at a failpoint.
    pub fn ended(&self, point: Point) {
        self.die();
        self.state().sprung = Some(Fired { point, deed: FailpointAction::Die });
    }

    /// Returns how often each failpoint was passed.
    pub fn counts(&self) -> Passed {
        self.state().counts.clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("INVARIANT: nothing panics while holding the trap")
    }

    fn is_armed_at(&self, point: Point) -> bool {
        self.state().armed.as_ref().is_some_and(|armed| armed.point == point)
    }

    /// Counts a pass of a failpoint and returns the action to take.
    fn passed(&self, point: Point) -> Option<FailpointAction> {
        let mut state = self.state();
        let State { counts, armed, .. } = &mut *state;
        let count = counts.count(point);
        count.passed += 1;
        let armed_here = armed.as_mut().filter(|armed| armed.point == point)?;
        if armed_here.skips > 0 {
            armed_here.skips -= 1;
            return None;
        }
        let deed = armed_here.deed;
        *armed = None;
        count.struck += 1;
        if deed == FailpointAction::Fail {
            state.failed_at = Some(point);
        }
        state.sprung = Some(Fired { point, deed });
        Some(deed)
    }
}

impl Hook for FailpointHook {
    fn pass(&self, point: Point) -> Told {
        if self.is_dead() {
            return Told::Wait(Box::pin(std::future::pending()));
        }
        if point == Point::LogBatchBeforeSync && self.is_armed_at(Point::LogBatchSynced) {
            self.disk.begins_sync(&self.folder);
        }
        match self.passed(point) {
            Some(FailpointAction::Fail) => Told::Fail,
            Some(FailpointAction::Hold(ms)) if point.kind() == Kind::Waits => {
                // Only this task waits, so the simulation has nothing to handle.
                self.state().sprung = None;
                Told::Wait(Box::pin(crate::time::pass(Duration::from_millis(ms))))
            }
            Some(FailpointAction::Hold(_)) => Told::Nothing,
            None => {
                let left = self.state().held.get(&point).and_then(|end| end.checked_sub(turmoil::sim_elapsed()?));
                left.map_or(Told::Nothing, |left| Told::Wait(Box::pin(crate::time::pass(left))))
            }
            Some(FailpointAction::Die) => {
                self.die();
                if point == Point::LogBatchSynced {
                    self.disk.tear_sync(&self.folder);
                }
                Told::Wait(Box::pin(std::future::pending()))
            }
        }
    }
}
