//! Externally scheduled writes, in place of the writer thread. The scheduler decides when data reaches the disk, which
//! lets a simulation control when a sync completes and what a crash loses.

use std::collections::VecDeque;
use std::fmt;
use std::sync::{Arc, Mutex};

use super::Done;
use super::writer::{Operation, Work, batch};

/// How writes are executed.
#[derive(Clone, Default)]
pub enum Writing {
    /// On the log's own writer thread.
    #[default]
    Thread,
    /// By an external scheduler, which receives each [`WritePermit`] through this callback. It must not take the turn before
    /// the callback returns.
    Turns(Arc<dyn Fn(WritePermit) + Send + Sync>),
}

impl fmt::Debug for Writing {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Thread => "Thread",
            Self::Turns(_) => "Turns",
        })
    }
}

/// A permit to write one batch, consisting of the operations queued when it is taken. At most one exists at a time.
/// Dropping it stops all writing, simulating a machine crash.
pub struct WritePermit(Arc<Turns>);

impl WritePermit {
    /// Writes the batch and calls the completion callbacks.
    pub fn take(self) {
        let turns = &self.0;
        let operations = {
            let mut queue = turns.queue();
            let first = queue.operations.pop_front();
            first.map(|first| batch(first, || queue.operations.pop_front()))
        };
        let written = {
            let mut work = turns.work.lock().expect("INVARIANT: nothing panics while writing");
            work.execute(operations.unwrap_or_default())
        };
        for (done, written) in written {
            done(written);
        }
        let again = {
            let mut queue = turns.queue();
            queue.is_under_way = !queue.operations.is_empty();
            queue.is_under_way
        };
        if again {
            (turns.begin)(Self(Arc::clone(turns)));
        }
    }
}

/// The queue of operations that wait for a turn. It is unbounded, because a caller blocked on a full queue could be the
/// scheduler itself.
pub(super) struct Turns {
    begin: Arc<dyn Fn(WritePermit) + Send + Sync>,
    queue: Mutex<Queue>,
    work: Mutex<Work>,
}

#[derive(Default)]
struct Queue {
    operations: VecDeque<(Operation, Done)>,
    /// Whether a turn is outstanding.
    is_under_way: bool,
}

impl Turns {
    pub(super) fn new(work: Work, begin: Arc<dyn Fn(WritePermit) + Send + Sync>) -> Arc<Self> {
        Arc::new(Self { begin, queue: Mutex::default(), work: Mutex::new(work) })
    }

    pub(super) fn submit(self: &Arc<Self>, operation: Operation, done: Done) {
        let begins = {
            let mut queue = self.queue();
            queue.operations.push_back((operation, done));
            !std::mem::replace(&mut queue.is_under_way, true)
        };
        if begins {
            (self.begin)(WritePermit(Arc::clone(self)));
        }
    }

    fn queue(&self) -> std::sync::MutexGuard<'_, Queue> {
        self.queue.lock().expect("INVARIANT: nothing panics while holding the queue")
    }
}
