//! Models a read as separate loads, with other steps interleaved between any two.

use std::cell::RefCell;

use portcullis_lease::read::{self, Began, Mark, Marked, NotLeased, Published};
use portcullis_lease::{Faults, Limit, Position, Reading};

/// A read in progress on one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Read {
    pub(crate) key: u8,
    /// What had been acknowledged when the read was invoked: the highest index, and the last entry for its key.
    pub(crate) floor: u64,
    pub(crate) floor_of_key: u64,
    pub(crate) stage: Stage,
    /// A result that awaits revalidation.
    pub(crate) ready: Option<Ready>,
}

/// A result that must be revalidated before it is sent.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Ready {
    pub(crate) value: u64,
    pub(crate) base: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    Loading(Loads),
    Waiting(Began),
}

/// The values loaded so far.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Loads {
    pub(crate) taken: usize,
    pub(crate) expiry: Option<Limit>,
    pub(crate) view: Option<View>,
    pub(crate) now: Option<Reading>,
}

/// The part of a View that a read of one key sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct View {
    pub(crate) mark: Mark,
    /// The last entry of the key in the state.
    pub(crate) value: u64,
    /// The last pending entry of the key, zero for none.
    pub(crate) pending: u64,
    /// Whether the log contains everything that was acknowledged when the read was invoked.
    pub(crate) has_floor: bool,
}

impl Marked for View {
    fn mark(&self) -> Mark {
        self.mark
    }
}

/// One of a read's loads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Load {
    Expiry,
    View,
    Clock,
}

impl Read {
    pub(crate) fn age(&mut self, by: &Reading) {
        if let Stage::Loading(loads) = &mut self.stage {
            loads.expiry = loads.expiry.map(|expiry| expiry.aged(by));
            loads.now = loads.now.map(|now| now.aged(by));
        }
    }
}

impl Loads {
    /// Runs the production decision on the loaded values.
    pub(crate) fn begin(&self, faults: Faults) -> Result<(Began, View), NotLeased> {
        read::begin_with_mutants(self, faults)
    }
}

impl Published for Loads {
    type View = View;

    fn expiry(&self) -> Option<Limit> {
        self.expiry
    }

    fn view(&self) -> View {
        self.view.expect("looked at")
    }

    fn now(&self) -> Reading {
        self.now.expect("looked at")
    }
}

/// Returns the order in which the code under test performs a read's loads.
pub(crate) fn order(faults: Faults) -> Vec<Load> {
    let recorder = Recorder::default();
    // Only the order of the loads matters here, not the result.
    let _ = read::begin_with_mutants(&recorder, faults);
    recorder.0.into_inner()
}

#[derive(Default)]
struct Recorder(RefCell<Vec<Load>>);

impl Published for Recorder {
    type View = Mark;

    fn expiry(&self) -> Option<Limit> {
        self.0.borrow_mut().push(Load::Expiry);
        None
    }

    fn view(&self) -> Mark {
        self.0.borrow_mut().push(Load::View);
        Mark { base: 0, visible: 0, registered: Position::default() }
    }

    fn now(&self) -> Reading {
        self.0.borrow_mut().push(Load::Clock);
        Reading::default()
    }
}
