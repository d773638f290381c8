//! Reads (R7): the order in which a read loads the lease expiry, the View and the clock, and what it may then return.
//!
//! Correctness depends on that order. If the expiry is loaded first and still holds at a later clock reading, the lease
//! was valid when the View was loaded in between. In any other order, the lease may have expired, and a write been
//! declared visible, before or after the View was loaded.

use portcullis_fault::{Fault, Faults};

use crate::clock::{Limit, Reading};
use crate::log::Position;

/// A reader's inputs: the values that the holder publishes, each read with one atomic load.
pub trait Published {
    /// The published state, whose [`Mark`] gives its position in the log.
    type View: Marked;

    /// Loads the expiry, or `None` if there is no usable lease. See [`crate::Holder::expiry`].
    fn expiry(&self) -> Option<Limit>;

    /// Loads the View.
    fn view(&self) -> Self::View;

    /// Reads the clocks.
    fn now(&self) -> Reading;
}

/// A value that has a position in the log.
pub trait Marked {
    /// Returns the position.
    fn mark(&self) -> Mark;
}

/// The position of a View in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Mark {
    /// The state includes every entry up to this index, and all of them are visible.
    pub base: u64,
    /// The highest index known to be visible.
    pub visible: u64,
    /// The last registered entry. The entries after `base` up to this one are pending in the View.
    pub registered: Position,
}

impl Marked for Mark {
    fn mark(&self) -> Mark {
        *self
    }
}

/// The node has no lease under which a read would be linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, thiserror::Error)]
#[error("this node holds no usable read lease")]
pub struct NotLeased;

/// A read in progress. It must take into account every entry that was registered when it began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Began {
    registered: Position,
    waits_for: u64,
    faults: Faults,
}

/// Begins a read. The returned View may serve it immediately if no pending entry could change the result.
pub fn begin<P: Published>(published: &P) -> Result<(Began, P::View), NotLeased> {
    begin_with_mutants(published, Faults::default())
}

/// Like [`begin`], with the mutants in `faults` enabled.
pub fn begin_with_mutants<P: Published>(published: &P, faults: Faults) -> Result<(Began, P::View), NotLeased> {
    // Only mutants load anything early.
    let early_clock = faults.has(Fault::ClockBeforeExpiry).then(|| published.now());
    let early_view = faults.has(Fault::ViewBeforeExpiry).then(|| published.view());
    // A renewal loaded after the View could vouch for a View from a time when this node had no lease.
    let expiry = published.expiry();
    let view = early_view.unwrap_or_else(|| published.view());
    // The clock comes last, so that a pause between the loads counts against the lease.
    let now = early_clock.unwrap_or_else(|| published.now());
    if !expiry.is_some_and(|expiry| expiry.holds(&now) || faults.has(Fault::NoExpiry)) {
        return Err(NotLeased);
    }
    let Mark { registered, visible, base } = view.mark();
    let waits_for = match faults {
        faults if faults.has(Fault::NoWait) => base,
        faults if faults.has(Fault::WaitForVisible) => visible,
        // Any registered entry may already be acknowledged to its writer, even if this node has not heard that it is
        // visible.
        _ => registered.index,
    };
    Ok((Began { registered, waits_for, faults }, view))
}

impl Began {
    /// Returns whether the read may be served from `view` while ignoring all of its pending entries.
    ///
    /// This no longer requires a lease, because the entries in `view` became visible after the read began. The wait for
    /// these entries ends even if new ones keep arriving.
    pub fn may_ignore_pending_of(&self, view: &Mark) -> bool {
        view.base >= self.waits_for
    }

    /// Returns the last entry that was registered when the read began. The result does not take later entries into
    /// account.
    pub fn registered(&self) -> Position {
        self.registered
    }

    /// Returns the consistency token: the index that a later read must reach to be no older than a result from `view`
    /// could have been. Every entry that may have been visible on any node when the read began is registered on this
    /// one.
    pub fn token(&self, view: &Mark) -> u64 {
        if self.faults.has(Fault::TokenAtBase) { view.base } else { view.base.max(self.registered.index) }
    }
}

/// Revalidates a read just before its response is sent. In the returned View, no entry above the base that the result
/// was computed from may affect the data that it depends on. If one does, or there is no lease, the read must restart.
pub fn emit<P: Published>(published: &P) -> Result<P::View, NotLeased> {
    emit_with_mutants(published, Faults::default())
}

/// Like [`emit`], with the mutants in `faults` enabled.
pub fn emit_with_mutants<P: Published>(published: &P, faults: Faults) -> Result<P::View, NotLeased> {
    begin_with_mutants(published, faults).map(|(_, view)| view)
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use super::*;

    /// Published values that a test sets, and that record the order of the loads.
    struct Scripted {
        expiry: Cell<Option<Limit>>,
        mark: Cell<Mark>,
        now: Cell<u64>,
        loads: RefCell<Vec<&'static str>>,
    }

    impl Published for Scripted {
        type View = Mark;

        fn expiry(&self) -> Option<Limit> {
            self.loads.borrow_mut().push("expiry");
            self.expiry.get()
        }

        fn view(&self) -> Mark {
            self.loads.borrow_mut().push("view");
            self.mark.get()
        }

        fn now(&self) -> Reading {
            self.loads.borrow_mut().push("clock");
            at(self.now.get())
        }
    }

    fn at(millis: u64) -> Reading {
        let time = Duration::from_millis(millis);
        Reading { boot: time, raw: time, monotonic: time }
    }

    fn published(now: u64) -> Scripted {
        Scripted {
            expiry: Cell::new(Some(Limit::new(at(0), Duration::from_millis(100)))),
            mark: Cell::new(Mark { base: 3, visible: 3, registered: Position::new(1, 5) }),
            now: Cell::new(now),
            loads: RefCell::default(),
        }
    }

    #[test]
    fn r7_the_expiry_is_loaded_first_and_the_clock_last() {
        let state = published(99);
        assert!(begin(&state).is_ok());
        assert!(emit(&state).is_ok());
        assert_eq!(*state.loads.borrow(), ["expiry", "view", "clock", "expiry", "view", "clock"]);
    }

    #[test]
    fn r7_no_read_is_served_without_a_lease() {
        let state = published(100);
        assert_eq!(begin(&state).err(), Some(NotLeased));
        assert_eq!(emit(&state).err(), Some(NotLeased));
        state.now.set(0);
        state.expiry.set(None);
        assert_eq!(begin(&state).err(), Some(NotLeased));
    }

    #[test]
    fn r7_a_read_waits_only_for_the_entries_registered_when_it_began() {
        let (began, view) = begin(&published(0)).unwrap();
        assert!(!began.may_ignore_pending_of(&view));
        assert!(!began.may_ignore_pending_of(&Mark { base: 4, visible: 4, registered: Position::new(1, 9) }));
        assert!(began.may_ignore_pending_of(&Mark { base: 5, visible: 5, registered: Position::new(1, 9) }));
        assert_eq!(began.token(&view), 5);
        assert_eq!(began.token(&Mark { base: 7, visible: 7, registered: Position::new(1, 9) }), 7);
    }
}
