//! Explores every interleaving and memory ordering of two threads: a read, and a holder whose lease expires and is
//! renewed.
//!
//! A read loads two cells, each stored and loaded separately, and the clocks. Stores to the cells may be observed late
//! but time may not, so the clocks and the index declared visible elsewhere are guarded by a lock.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use loom::sync::atomic::AtomicU64 as LoomU64;
use loom::sync::{Arc, Mutex};
use loom::thread;
use portcullis_lease::read::{Mark, Published, begin, begin_with_mutants};
use portcullis_lease::{Fault, Faults, Limit, Position, Reading};

/// When the lease expires, before and after its renewal. Between expiry and renewal, a write is declared visible
/// without this holder.
const FIRST_END: u64 = 100;
const SECOND_END: u64 = 200;

/// The state that the two threads share.
struct Shared {
    expiry: LoomU64,
    registered: LoomU64,
    outside: Mutex<Outside>,
}

/// The time, and the index that a leader on another node has declared visible.
struct Outside {
    now: u64,
    declared: u64,
}

/// One read's access to the shared state.
struct Loads {
    shared: Arc<Shared>,
    /// The declared index at the time of the last load.
    declared: Cell<u64>,
}

impl Loads {
    /// Reads the clocks. Every load calls this, because it happens at some point in time.
    fn time(&self) -> u64 {
        let outside = self.shared.outside.lock().expect("nobody panics");
        self.declared.set(outside.declared);
        outside.now
    }
}

impl Published for Loads {
    type View = Mark;

    fn expiry(&self) -> Option<Limit> {
        self.time();
        Some(Limit::new(at(0), Duration::from_millis(self.shared.expiry.load(Ordering::Acquire))))
    }

    fn view(&self) -> Mark {
        self.time();
        Mark { base: 0, visible: 0, registered: Position::new(1, self.shared.registered.load(Ordering::Acquire)) }
    }

    fn now(&self) -> Reading {
        at(self.time())
    }
}

fn at(millis: u64) -> Reading {
    let time = Duration::from_millis(millis);
    Reading { boot: time, raw: time, monotonic: time }
}

/// The holder's thread: its lease expires, an entry is declared visible without it, it registers the entry, and its
/// lease is renewed.
fn lapse_and_renew(shared: &Shared) {
    shared.outside.lock().expect("nobody panics").now = FIRST_END;
    shared.outside.lock().expect("nobody panics").declared = 1;
    shared.registered.store(1, Ordering::Release);
    shared.expiry.store(SECOND_END, Ordering::Release);
}

/// Performs one read, in the correct load order or a mutant's, and checks the result.
fn check_order(faults: Option<Faults>) {
    let outside = Mutex::new(Outside { now: 0, declared: 0 });
    let shared = Arc::new(Shared { expiry: LoomU64::new(FIRST_END), registered: LoomU64::new(0), outside });
    let holder = thread::spawn({
        let shared = Arc::clone(&shared);
        move || lapse_and_renew(&shared)
    });
    let loads = Loads { shared, declared: Cell::new(0) };
    loads.time();
    let declared_before = loads.declared.get();
    let begun = faults.map_or_else(|| begin(&loads), |faults| begin_with_mutants(&loads, faults));
    if let Ok((began, _)) = begun {
        let registered = began.registered().index;
        assert!(registered >= declared_before, "a read misses what was declared before it began");
        assert!(registered >= loads.declared.get(), "an answer leaves although its end was declared");
    }
    holder.join().expect("the holder does not panic");
}

/// Checks all interleavings, and that each mutant of the load order is detected. Prints a row for each.
pub(crate) fn hold() -> bool {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    let runs = |faults: Option<Faults>| {
        RUNS.store(0, Ordering::Relaxed);
        let explored = catch_unwind(AssertUnwindSafe(|| {
            loom::model(move || {
                RUNS.fetch_add(1, Ordering::Relaxed);
                check_order(faults);
            });
        }));
        (explored.is_ok(), RUNS.load(Ordering::Relaxed))
    };
    println!("{:<26} {:>9}", "order of looks", "orders");
    let (valid, orders) = runs(None);
    println!("{:<26} {orders:>9}{}", "lease, View, clock", if valid { "" } else { "  FAILED" });
    // A mutant is detected by a panic, whose message need not be printed.
    std::panic::set_hook(Box::new(|_| {}));
    let broken = [Fault::ViewBeforeExpiry, Fault::ClockBeforeExpiry].map(|fault| {
        let (passed, orders) = runs(Some(Faults::plant(fault)));
        let noticed = if passed { "NOT NOTICED" } else { "noticed" };
        println!("{:<26} {orders:>9}  {noticed}", format!("{fault:?}"));
        !passed
    });
    drop(std::panic::take_hook());
    println!();
    valid && broken.iter().all(|noticed| *noticed)
}
