//! The clocks of a simulated machine. They have arbitrary offsets and their own rates, and can be slewed, stepped and
//! stopped.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use portcullis_consensus::clock::{Clock, Reading};
use portcullis_model::Timestamp;

use crate::time::TrueTime;

/// Two machines may drift apart by one percent, so each may be off by slightly less than half of that.
pub const PPM_MAX: i64 = 4_900;

/// The true wall time at the start of the simulation, in milliseconds since 1970.
const WALL_MS: i64 = 1_700_000_000_000;

/// One of the clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockKind {
    /// `CLOCK_BOOTTIME`.
    Boot,
    /// `CLOCK_MONOTONIC_RAW`.
    Raw,
    /// `CLOCK_MONOTONIC`.
    Monotonic,
    /// The wall clock.
    Wall,
}

/// The kind of pause, which determines the clocks that keep running.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PauseKind {
    /// The process was stopped: all clocks kept running.
    Process,
    /// The machine was suspended: only `CLOCK_BOOTTIME` and the wall clock kept running.
    Machine,
}

/// The clocks of one machine.
pub struct Clocks {
    truth: Arc<TrueTime>,
    state: Mutex<State>,
}

#[derive(Clone, Copy)]
struct State {
    /// The true time at which the clocks had the values in `hands`.
    anchor: Duration,
    /// Each clock's value in nanoseconds, in the order of [`ClockKind`].
    hands: [i128; 4],
    /// How much faster than true time each clock runs, in parts per million.
    ppm: [i64; 4],
    stands: bool,
}

impl Clocks {
    /// Creates clocks that are offset by `offset` and run faster than true time by `ppm`.
    pub fn new(truth: Arc<TrueTime>, offset: Duration, ppm: i64) -> Arc<Self> {
        let start = |base: Duration| i128::try_from(base.as_nanos()).expect("INVARIANT: it is small");
        let hands = [start(offset * 3), start(offset * 2), start(offset), i128::from(WALL_MS) * 1_000_000];
        let state = State { anchor: truth.now(), hands, ppm: [ppm; 4], stands: false };
        Arc::new(Self { truth, state: Mutex::new(state) })
    }

    /// Returns the true wall time `now_ms` milliseconds after the start of the simulation.
    pub fn true_wall(now_ms: u64) -> Timestamp {
        Timestamp(WALL_MS).plus_ms(now_ms)
    }

    /// Sets the wall clock so that its error is `off_ms` milliseconds.
    pub fn set_wall(&self, off_ms: i64) {
        let now = i128::try_from(self.truth.now().as_nanos()).expect("INVARIANT: it is small");
        self.at_present().hands[ClockKind::Wall as usize] = now + i128::from(WALL_MS + off_ms) * 1_000_000;
    }

    /// Changes the rate of all clocks.
    pub fn run_at(&self, ppm: i64) {
        let mut state = self.at_present();
        state.ppm = [ppm; 4];
    }

    /// Changes the rate of `CLOCK_MONOTONIC`, as a time daemon may.
    pub fn steer(&self, ppm: i64) {
        let mut state = self.at_present();
        state.ppm[ClockKind::Monotonic as usize] = state.ppm[ClockKind::Raw as usize] + ppm;
    }

    /// Steps one clock.
    pub fn jump(&self, hand: ClockKind, by_ms: i64) {
        let mut state = self.at_present();
        let hand = &mut state.hands[hand as usize];
        *hand = (*hand + i128::from(by_ms) * 1_000_000).max(0);
    }

    /// Steps all elapsed-time clocks.
    pub fn jump_all(&self, by_ms: i64) {
        for hand in [ClockKind::Boot, ClockKind::Raw, ClockKind::Monotonic] {
            self.jump(hand, by_ms);
        }
    }

    /// Freezes the clock readings until [`Clocks::go_on`].
    pub fn stand_still(&self) {
        self.at_present().stands = true;
    }

    /// Resumes the clocks. Each includes the pause only if it would on a real machine.
    pub fn go_on(&self, stood: PauseKind) {
        let mut state = self.state();
        let still = state.hands;
        state.stands = false;
        drop(state);
        let mut state = self.at_present();
        if stood == PauseKind::Machine {
            state.hands[ClockKind::Raw as usize] = still[ClockKind::Raw as usize];
            state.hands[ClockKind::Monotonic as usize] = still[ClockKind::Monotonic as usize];
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("INVARIANT: nothing panics while holding the clocks")
    }

    /// Returns the state, advanced to the current time.
    fn at_present(&self) -> MutexGuard<'_, State> {
        let now = self.truth.now();
        let mut state = self.state();
        if !state.stands {
            // Within a step, hosts run one after another, so another host's time may be a little later.
            let passed = i128::try_from(now.saturating_sub(state.anchor).as_nanos()).expect("INVARIANT: it is small");
            let State { hands, ppm, .. } = &mut *state;
            for (hand, ppm) in hands.iter_mut().zip(ppm) {
                *hand += passed + passed * i128::from(*ppm) / 1_000_000;
            }
            state.anchor = state.anchor.max(now);
        }
        state
    }

    fn hand(state: &State, hand: ClockKind) -> Duration {
        Duration::from_nanos(u64::try_from(state.hands[hand as usize]).unwrap_or(0))
    }
}

impl Clock for Clocks {
    fn read(&self) -> Reading {
        let state = self.at_present();
        let hand = |hand| Self::hand(&state, hand);
        Reading { boot: hand(ClockKind::Boot), raw: hand(ClockKind::Raw), monotonic: hand(ClockKind::Monotonic) }
    }

    fn wall(&self) -> Timestamp {
        let wall = Self::hand(&self.at_present(), ClockKind::Wall).as_millis();
        Timestamp(i64::try_from(wall).unwrap_or(i64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn clocks(ppm: i64) -> (Arc<TrueTime>, Arc<Clocks>) {
        let truth = Arc::new(TrueTime::default());
        (Arc::clone(&truth), Clocks::new(truth, SECOND * 100, ppm))
    }

    #[test]
    fn clocks_run_at_their_rates() {
        let (truth, clocks) = clocks(4_000);
        let start = clocks.read();
        truth.begin_step(SECOND);
        clocks.steer(-80_000);
        truth.begin_step(SECOND * 2);
        let now = clocks.read();
        assert_eq!(now.eager_since(&start), Some(Duration::from_millis(2_008)));
        assert_eq!(now.lazy_since(&start), Duration::from_millis(1_928));
    }

    #[test]
    fn only_the_boot_clock_measures_a_suspension() {
        let (truth, clocks) = clocks(0);
        let start = clocks.read();
        clocks.stand_still();
        truth.begin_step(SECOND);
        assert_eq!(clocks.read(), start);
        clocks.go_on(PauseKind::Machine);
        let woken = clocks.read();
        assert_eq!(woken.boot, start.boot + SECOND);
        assert_eq!(woken.raw, start.raw);
        clocks.stand_still();
        truth.begin_step(SECOND * 2);
        clocks.go_on(PauseKind::Process);
        assert_eq!(clocks.read().lazy_since(&woken), SECOND);
    }

    #[test]
    fn clocks_can_be_stepped() {
        let (_, clocks) = clocks(0);
        let start = clocks.read();
        clocks.jump_all(-500);
        assert_eq!(clocks.read().eager_since(&start), None);
    }
}
