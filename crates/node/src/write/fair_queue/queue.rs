//! The fair queue's scheduling logic, without I/O: time is an argument, and the waiter type is generic.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use portcullis_model::TenantId;

/// How long slots stay shared after requests of different tenants have arrived.
const SHARED_FOR: Duration = Duration::from_secs(1);
/// The maximum number of waiters per tenant.
const WAITING_MAX: usize = 10_000;

/// The slot limits of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Places {
    /// The total number of slots.
    pub(crate) all: usize,
    /// The limit for a tenant without competition. Below the total, so that another tenant finds a slot immediately.
    pub(crate) alone: usize,
    /// The limit for each tenant under contention.
    pub(crate) shared: usize,
}

/// A request's weight and priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Turn {
    /// The number of slots that it takes, capped at the shared limit.
    pub(crate) places: usize,
    /// Whether it goes ahead of its tenant's other requests, and may use the uncontended limit.
    pub(crate) urgent: bool,
}

/// Assigns slots to tenants round-robin, and in arrival order within a tenant.
#[derive(Debug)]
pub(crate) struct Queue<W> {
    places: Places,
    taken: usize,
    lines: HashMap<TenantId, Line<W>>,
    /// The tenants with waiters, in round-robin order.
    turns: VecDeque<TenantId>,
    /// The tenant of the last arrival, and until when slots are shared.
    last: Option<TenantId>,
    shared_until: Duration,
}

/// One tenant's slots and waiters.
#[derive(Debug)]
struct Line<W> {
    taken: usize,
    urgent: VecDeque<(Turn, W)>,
    others: VecDeque<(Turn, W)>,
}

impl<W> Default for Line<W> {
    fn default() -> Self {
        Self { taken: 0, urgent: VecDeque::new(), others: VecDeque::new() }
    }
}

impl<W> Line<W> {
    fn waiting(&self) -> usize {
        self.urgent.len() + self.others.len()
    }

    fn first(&self) -> Option<Turn> {
        self.urgent.front().or(self.others.front()).map(|(turn, _)| *turn)
    }
}

impl<W> Queue<W> {
    pub(crate) fn new(places: Places) -> Self {
        let lines = HashMap::new();
        let turns = VecDeque::new();
        let shared_until = Duration::ZERO;
        Self { places, taken: 0, lines, turns, last: None, shared_until }
    }

    /// Takes slots for a request if enough are available and no waiter of its tenant is ahead of it.
    pub(crate) fn enter(&mut self, now: Duration, tenant: &TenantId, turn: Turn) -> bool {
        if self.last.as_ref() != Some(tenant) && self.last.replace(tenant.clone()).is_some() {
            self.shared_until = now + SHARED_FOR;
        }
        let (turn, places) = (self.fitted(turn), self.places_for(now, turn));
        let line = self.lines.entry(tenant.clone()).or_default();
        let is_first = if turn.urgent { line.urgent.is_empty() } else { line.waiting() == 0 };
        let fits = self.taken + turn.places <= self.places.all && line.taken + turn.places <= places;
        if is_first && fits {
            line.taken += turn.places;
            self.taken += turn.places;
        }
        is_first && fits
    }

    /// Enqueues a waiter, or returns it if the tenant has too many. Urgent waiters are always accepted.
    pub(crate) fn wait(&mut self, tenant: &TenantId, turn: Turn, who: W) -> Result<(), W> {
        let turn = self.fitted(turn);
        let line = self.lines.entry(tenant.clone()).or_default();
        if !turn.urgent && line.waiting() >= WAITING_MAX {
            return Err(who);
        }
        if line.waiting() == 0 {
            self.turns.push_back(tenant.clone());
        }
        if turn.urgent { &mut line.urgent } else { &mut line.others }.push_back((turn, who));
        Ok(())
    }

    /// Releases a request's slots.
    pub(crate) fn leave(&mut self, tenant: &TenantId, turn: Turn) {
        let places = self.fitted(turn).places;
        self.taken -= places;
        let line = self.lines.get_mut(tenant).expect("INVARIANT: a tenant that releases slots has taken them");
        line.taken -= places;
        if line.taken == 0 && line.waiting() == 0 {
            self.lines.remove(tenant);
        }
    }

    /// Takes slots for the next waiter. Call this until it returns `None`.
    pub(crate) fn next(&mut self, now: Duration) -> Option<(TenantId, Turn, W)> {
        for _ in 0..self.turns.len() {
            let tenant = self.turns.pop_front()?;
            let line = self.lines.get(&tenant).expect("INVARIANT: the tenant has a waiter");
            let turn = line.first().expect("INVARIANT: the tenant has a waiter");
            let places = self.places_for(now, turn);
            // The tenant keeps its turn, so that smaller requests cannot starve it.
            if self.taken + turn.places > self.places.all {
                self.turns.push_front(tenant);
                return None;
            }
            let line = self.lines.get_mut(&tenant).expect("INVARIANT: it was there just now");
            if line.taken + turn.places > places {
                self.turns.push_back(tenant);
                continue;
            }
            let (_, who) = line.urgent.pop_front().or_else(|| line.others.pop_front())?;
            line.taken += turn.places;
            self.taken += turn.places;
            if line.waiting() > 0 {
                self.turns.push_back(tenant.clone());
            }
            return Some((tenant, turn, who));
        }
        None
    }

    /// Caps a request's weight at the shared limit.
    fn fitted(&self, turn: Turn) -> Turn {
        Turn { places: turn.places.clamp(1, self.places.shared), ..turn }
    }

    fn places_for(&self, now: Duration, turn: Turn) -> usize {
        if turn.urgent || now >= self.shared_until { self.places.alone } else { self.places.shared }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLACES: Places = Places { all: 10, alone: 8, shared: 3 };
    const ONE: Turn = Turn { places: 1, urgent: false };
    const URGENT: Turn = Turn { places: 1, urgent: true };
    const START: Duration = Duration::from_secs(100);

    fn tenant(name: &str) -> TenantId {
        name.parse().unwrap()
    }

    /// Submits `count` requests of a tenant. Those without a slot wait under their index. Returns how many were
    /// admitted immediately.
    fn come(queue: &mut Queue<usize>, now: Duration, name: &str, count: usize) -> usize {
        let waits = |nth: &usize| {
            let entered = queue.enter(now, &tenant(name), ONE);
            entered || queue.wait(&tenant(name), ONE, *nth).is_err()
        };
        (0..count).filter(waits).count()
    }

    fn next(queue: &mut Queue<usize>, now: Duration) -> Option<(String, usize)> {
        queue.next(now).map(|(tenant, _, who)| (tenant.to_string(), who))
    }

    #[test]
    fn a_tenant_alone_leaves_room_for_another() {
        let mut queue = Queue::new(PLACES);
        assert_eq!(come(&mut queue, START, "loud", 100), 8);
        assert_eq!(come(&mut queue, START, "quiet", 1), 1, "it gets a slot immediately");
        assert_eq!(next(&mut queue, START), None);
        // From now on, both have a share.
        for _ in 0..5 {
            queue.leave(&tenant("loud"), ONE);
            assert_eq!(next(&mut queue, START), None);
        }
        queue.leave(&tenant("loud"), ONE);
        assert_eq!(next(&mut queue, START), Some(("loud".to_owned(), 8)), "in arrival order");
        assert_eq!(next(&mut queue, START), None);
        // Once the other tenant has been idle for a while, the uncontended limit applies again.
        let later = START + SHARED_FOR;
        let let_in = std::iter::from_fn(|| next(&mut queue, later)).count();
        assert_eq!(let_in, 5);
    }

    #[test]
    fn tenants_take_turns() {
        let mut queue = Queue::new(Places { all: 3, alone: 2, shared: 1 });
        let come = |queue: &mut _, name, count| come(queue, START, name, count);
        assert_eq!([come(&mut queue, "a", 9), come(&mut queue, "b", 3), come(&mut queue, "c", 2)], [2, 1, 0]);
        let mut order = Vec::new();
        let mut inside = VecDeque::from(["a", "a", "b"].map(str::to_owned));
        while let Some(gone) = inside.pop_front() {
            queue.leave(&tenant(&gone), ONE);
            while let Some((name, _)) = next(&mut queue, START) {
                inside.push_back(name.clone());
                order.push(name);
            }
        }
        assert_eq!(order.len(), 7 + 2 + 2);
        // Light tenants finish soon, however much the heavy one requests.
        let last_of = |name: &str| order.iter().rposition(|one| one == name).unwrap();
        assert!(last_of("b") <= 6 && last_of("c") <= 6, "{order:?}");
        assert_eq!((queue.taken, queue.lines.len(), queue.turns.len()), (0, 0, 0));
    }

    #[test]
    fn urgent_requests_go_first_and_use_the_uncontended_limit() {
        let mut queue = Queue::new(PLACES);
        assert_eq!(come(&mut queue, START, "quiet", 1), 1);
        assert_eq!(come(&mut queue, START, "loud", 9), 3);
        let loud = tenant("loud");
        let at_once = (0..9).filter(|_| queue.enter(START, &loud, URGENT)).count();
        assert_eq!(at_once, 5, "up to the uncontended limit");
        queue.wait(&loud, URGENT, 77).unwrap();
        assert!(!queue.enter(START, &loud, URGENT), "an earlier urgent request is waiting");
        queue.leave(&loud, URGENT);
        assert_eq!(next(&mut queue, START), Some(("loud".to_owned(), 77)));
        assert_eq!(next(&mut queue, START), None);
    }

    #[test]
    fn a_large_request_is_not_starved() {
        let mut queue = Queue::new(Places { all: 4, alone: 4, shared: 3 });
        let large = Turn { places: 1_000, urgent: false };
        assert_eq!(come(&mut queue, START, "small", 9), 4);
        assert!(!queue.enter(START, &tenant("large"), large));
        queue.wait(&tenant("large"), large, 50).unwrap();
        let mut left = 0;
        let found = loop {
            queue.leave(&tenant("small"), ONE);
            left += 1;
            match next(&mut queue, START) {
                Some((name, who)) if name == "large" => break who,
                _ => {}
            }
        };
        assert_eq!((found, queue.taken), (50, 4));
        assert!(left <= 4, "smaller requests starve it: {left}");
    }

    #[test]
    fn waiters_are_limited_except_urgent_ones() {
        let mut queue = Queue::new(PLACES);
        let loud = tenant("loud");
        for nth in 0..WAITING_MAX {
            queue.wait(&loud, ONE, nth).unwrap();
        }
        assert_eq!(queue.wait(&loud, ONE, 5), Err(5));
        assert_eq!(queue.wait(&tenant("quiet"), ONE, 5), Ok(()));
        assert_eq!(queue.wait(&loud, URGENT, 6), Ok(()));
    }
}
