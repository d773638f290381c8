//! The fair queue's scheduling logic, without I/O: time is an argument, and the waiter type is generic.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use portcullis_model::TenantId;

/// How long slots stay shared after requests of different tenants have arrived.
const SHARED_FOR: Duration = Duration::from_secs(1);
/// How long a tenant counts as a neighbour after its last request.
const NEIGHBOUR_FOR: Duration = Duration::from_mins(1);
/// The maximum number of waiters per tenant.
const WAITING_MAX: usize = 10_000;

/// The slot limits of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SlotLimits {
    pub(crate) all: usize,
    /// The limit for a tenant without competition. Below the total, so that another tenant finds a slot immediately.
    pub(crate) alone: usize,
    /// The limit while a neighbour is idle. It bounds the work that the neighbour's next request finds ahead of it.
    pub(crate) beside_idle: usize,
    /// The limit for each tenant under contention.
    pub(crate) shared: usize,
}

/// A request's weight and priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cost {
    /// The number of slots that it takes, capped at the shared limit.
    pub(crate) slots: usize,
    pub(crate) priority: Priority,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    Normal,
    /// It takes turns with its tenant's normal requests, within the same limit, so that a flood of either kind starves nobody.
    High,
    /// Like `High`, with a turn of its own, so that a single ban does not wait for a list of bans.
    Single,
    /// It goes ahead of its tenant's normal requests, and may use the uncontended limit.
    Urgent,
}

/// Assigns slots to tenants round-robin, and in arrival order within a tenant.
#[derive(Debug)]
pub(crate) struct Queue<W> {
    slots: SlotLimits,
    taken: usize,
    /// Only the tenants that hold slots or wait for them.
    lines: HashMap<TenantId, Line<W>>,
    /// The tenants with waiters, in round-robin order.
    round_robin: VecDeque<TenantId>,
    arrivals: Arrivals,
    /// Leaves out `system`, whose background writes would give every tenant a neighbour.
    neighbours: Arrivals,
}

/// Notices when consecutive requests come from different tenants.
#[derive(Debug, Default)]
struct Arrivals {
    last: Option<TenantId>,
    last_at: Duration,
    alternated_at: Option<Duration>,
    /// The last arrival of any tenant but the last one.
    other_at: Option<Duration>,
}

impl Arrivals {
    fn note(&mut self, now: Duration, tenant: &TenantId) {
        if self.last.as_ref() != Some(tenant) && self.last.replace(tenant.clone()).is_some() {
            self.alternated_at = Some(now);
            self.other_at = Some(self.last_at);
        }
        self.last_at = now;
    }
}

/// One tenant's slots and waiters.
#[derive(Debug)]
struct Line<W> {
    taken: usize,
    /// The waiters, by [`Priority::lane`].
    lanes: [VecDeque<(Cost, W)>; LANES],
    /// The lane whose turn is next.
    turn: usize,
}

const LANES: usize = 3;

impl Priority {
    fn lane(self) -> usize {
        match self {
            Self::Single => 0,
            Self::High | Self::Urgent => 1,
            Self::Normal => 2,
        }
    }
}

impl<W> Default for Line<W> {
    fn default() -> Self {
        Self { taken: 0, lanes: std::array::from_fn(|_| VecDeque::new()), turn: 0 }
    }
}

impl<W> Line<W> {
    fn waiting(&self) -> usize {
        self.lanes.iter().map(VecDeque::len).sum()
    }

    /// Returns the number of waiters that a new request would follow.
    fn ahead_of(&self, cost: Cost) -> usize {
        if cost.priority == Priority::Normal { self.waiting() } else { self.lanes[cost.priority.lane()].len() }
    }

    fn first(&self) -> Option<Cost> {
        let front = |lane: usize| self.lanes[lane % LANES].front().map(|(cost, _)| *cost);
        let urgent = front(Priority::Urgent.lane()).filter(|cost| cost.priority == Priority::Urgent);
        urgent.or_else(|| (self.turn..self.turn + LANES).find_map(front))
    }

    fn pop(&mut self) -> Option<W> {
        let priority = self.first()?.priority;
        if priority != Priority::Urgent {
            self.turn = (priority.lane() + 1) % LANES;
        }
        self.lanes[priority.lane()].pop_front().map(|(_, who)| who)
    }
}

impl<W> Queue<W> {
    pub(crate) fn new(slots: SlotLimits) -> Self {
        let lines = HashMap::new();
        let round_robin = VecDeque::new();
        Self { slots, taken: 0, lines, round_robin, arrivals: Arrivals::default(), neighbours: Arrivals::default() }
    }

    /// Takes slots for a request if enough are available and no waiter of its tenant is ahead of it.
    pub(crate) fn acquire(&mut self, now: Duration, tenant: &TenantId, cost: Cost) -> bool {
        self.arrivals.note(now, tenant);
        self.note_neighbour(now, tenant);
        let slots = self.slots_for(now, cost);
        let cost = self.fitted(cost);
        let line = self.lines.entry(tenant.clone()).or_default();
        let is_first = line.ahead_of(cost) == 0;
        let fits = self.taken + cost.slots <= self.slots.all && line.taken + cost.slots <= slots;
        if is_first && fits {
            line.taken += cost.slots;
            self.taken += cost.slots;
        }
        is_first && fits
    }

    /// Counts a tenant as a neighbour of the others.
    pub(crate) fn note_neighbour(&mut self, now: Duration, tenant: &TenantId) {
        if *tenant != TenantId::system() {
            self.neighbours.note(now, tenant);
        }
    }

    /// Enqueues a waiter, or returns it if the tenant has too many. Urgent waiters are always accepted.
    pub(crate) fn wait(&mut self, tenant: &TenantId, cost: Cost, who: W) -> Result<(), W> {
        let cost = self.fitted(cost);
        let line = self.lines.entry(tenant.clone()).or_default();
        if cost.priority != Priority::Urgent && line.ahead_of(cost) >= WAITING_MAX {
            return Err(who);
        }
        if line.waiting() == 0 {
            self.round_robin.push_back(tenant.clone());
        }
        line.lanes[cost.priority.lane()].push_back((cost, who));
        Ok(())
    }

    /// Releases a request's slots.
    pub(crate) fn release(&mut self, tenant: &TenantId, cost: Cost) {
        let slots = self.fitted(cost).slots;
        self.taken -= slots;
        let line = self.lines.get_mut(tenant).expect("INVARIANT: a tenant that releases slots has taken them");
        line.taken -= slots;
        if line.taken == 0 && line.waiting() == 0 {
            self.lines.remove(tenant);
        }
    }

    /// Takes slots for the next waiter. Call this until it returns `None`.
    pub(crate) fn next(&mut self, now: Duration) -> Option<(TenantId, Cost, W)> {
        for _ in 0..self.round_robin.len() {
            let tenant = self.round_robin.pop_front()?;
            let line = self.lines.get(&tenant).expect("INVARIANT: the tenant has a waiter");
            let cost = line.first().expect("INVARIANT: the tenant has a waiter");
            let slots = self.slots_for(now, cost);
            // The tenant keeps its turn, so that smaller requests cannot starve it.
            if self.taken + cost.slots > self.slots.all {
                self.round_robin.push_front(tenant);
                return None;
            }
            let line = self.lines.get_mut(&tenant).expect("INVARIANT: it was there just now");
            if line.taken + cost.slots > slots {
                self.round_robin.push_back(tenant);
                continue;
            }
            let who = line.pop()?;
            line.taken += cost.slots;
            self.taken += cost.slots;
            if line.waiting() > 0 {
                self.round_robin.push_back(tenant.clone());
            }
            return Some((tenant, cost, who));
        }
        None
    }

    /// Caps a request's weight at the shared limit.
    fn fitted(&self, cost: Cost) -> Cost {
        Cost { slots: cost.slots.clamp(1, self.slots.shared), ..cost }
    }

    fn slots_for(&self, now: Duration, cost: Cost) -> usize {
        if cost.priority == Priority::Urgent {
            self.slots.alone
        } else if self.arrivals.alternated_at.is_some_and(|at| now < at + SHARED_FOR) {
            self.slots.shared
        } else if self.neighbours.other_at.is_some_and(|at| now < at + NEIGHBOUR_FOR) {
            self.slots.beside_idle
        } else {
            self.slots.alone
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: SlotLimits = SlotLimits { all: 10, alone: 8, beside_idle: 5, shared: 3 };
    const ONE: Cost = Cost { slots: 1, priority: Priority::Normal };
    const URGENT: Cost = Cost { slots: 1, priority: Priority::Urgent };
    const START: Duration = Duration::from_secs(100);

    fn tenant(name: &str) -> TenantId {
        name.parse().unwrap()
    }

    /// Submits `count` requests of a tenant. Those without a slot wait under their index. Returns how many were
    /// admitted immediately.
    fn come(queue: &mut Queue<usize>, now: Duration, name: &str, count: usize) -> usize {
        let waits = |nth: &usize| {
            let entered = queue.acquire(now, &tenant(name), ONE);
            entered || queue.wait(&tenant(name), ONE, *nth).is_err()
        };
        (0..count).filter(waits).count()
    }

    fn next(queue: &mut Queue<usize>, now: Duration) -> Option<(String, usize)> {
        queue.next(now).map(|(tenant, _, who)| (tenant.to_string(), who))
    }

    #[test]
    fn a_tenant_alone_leaves_room_for_another() {
        let mut queue = Queue::new(LIMITS);
        assert_eq!(come(&mut queue, START, "loud", 100), 8);
        assert_eq!(come(&mut queue, START, "quiet", 1), 1, "it gets a slot immediately");
        assert_eq!(next(&mut queue, START), None);
        // From now on, both have a share.
        for _ in 0..5 {
            queue.release(&tenant("loud"), ONE);
            assert_eq!(next(&mut queue, START), None);
        }
        queue.release(&tenant("loud"), ONE);
        assert_eq!(next(&mut queue, START), Some(("loud".to_owned(), 8)), "in arrival order");
        assert_eq!(next(&mut queue, START), None);
        // The limit rises in two steps while the other tenant stays idle.
        let mut let_in = |idle_for| std::iter::from_fn(|| next(&mut queue, START + idle_for)).count();
        assert_eq!([let_in(SHARED_FOR), let_in(NEIGHBOUR_FOR / 2), let_in(NEIGHBOUR_FOR)], [2, 0, 3]);
    }

    #[test]
    fn neither_system_nor_a_long_idle_tenant_is_a_neighbour() {
        for (other, at) in [("system", START), ("quiet", Duration::ZERO)] {
            let mut queue = Queue::new(LIMITS);
            assert_eq!(come(&mut queue, at, other, 1), 1);
            assert_eq!(come(&mut queue, START, "loud", 100), 3);
            assert_eq!(std::iter::from_fn(|| next(&mut queue, START + SHARED_FOR)).count(), 5, "{other}");
        }
    }

    #[test]
    fn a_request_that_skips_the_queue_limits_only_other_tenants() {
        for (revoking, admitted) in [("quiet", 5), ("loud", 8), ("system", 8)] {
            let mut queue = Queue::new(LIMITS);
            queue.note_neighbour(START, &tenant(revoking));
            assert_eq!(come(&mut queue, START, "loud", 100), admitted, "{revoking}");
        }
    }

    #[test]
    fn tenants_take_turns() {
        let mut queue = Queue::new(SlotLimits { all: 3, alone: 2, beside_idle: 2, shared: 1 });
        let come = |queue: &mut _, name, count| come(queue, START, name, count);
        assert_eq!([come(&mut queue, "a", 9), come(&mut queue, "b", 3), come(&mut queue, "c", 2)], [2, 1, 0]);
        let mut order = Vec::new();
        let mut inside = VecDeque::from(["a", "a", "b"].map(str::to_owned));
        while let Some(gone) = inside.pop_front() {
            queue.release(&tenant(&gone), ONE);
            while let Some((name, _)) = next(&mut queue, START) {
                inside.push_back(name.clone());
                order.push(name);
            }
        }
        assert_eq!(order.len(), 7 + 2 + 2);
        // Light tenants finish soon, however much the heavy one requests.
        let last_of = |name: &str| order.iter().rposition(|one| one == name).unwrap();
        assert!(last_of("b") <= 6 && last_of("c") <= 6, "{order:?}");
        assert_eq!((queue.taken, queue.lines.len(), queue.round_robin.len()), (0, 0, 0));
    }

    #[test]
    fn urgent_requests_go_first_and_use_the_uncontended_limit() {
        let mut queue = Queue::new(LIMITS);
        assert_eq!(come(&mut queue, START, "quiet", 1), 1);
        assert_eq!(come(&mut queue, START, "loud", 9), 3);
        let loud = tenant("loud");
        let mut at_once = 0;
        for _ in 0..9 {
            if queue.acquire(START, &loud, URGENT) {
                at_once += 1;
            }
        }
        assert_eq!(at_once, 5, "up to the uncontended limit");
        queue.wait(&loud, URGENT, 77).unwrap();
        assert!(!queue.acquire(START, &loud, URGENT), "an earlier urgent request is waiting");
        queue.release(&loud, URGENT);
        assert_eq!(next(&mut queue, START), Some(("loud".to_owned(), 77)));
        assert_eq!(next(&mut queue, START), None);
    }

    #[test]
    fn high_and_normal_requests_take_turns() {
        let mut queue = Queue::new(LIMITS);
        let high = Cost { priority: Priority::High, ..ONE };
        for (nth, cost) in [ONE, ONE, high, high, high, high].into_iter().enumerate() {
            queue.wait(&tenant("loud"), cost, nth).unwrap();
        }
        let order: Vec<_> = std::iter::from_fn(|| next(&mut queue, START)).map(|(_, nth)| nth).collect();
        assert_eq!(order, [2, 0, 3, 1, 4, 5]);
    }

    #[test]
    fn single_requests_overtake_high_ones_and_starve_nobody() {
        let mut queue = Queue::new(LIMITS);
        let [high, single] = [Priority::High, Priority::Single].map(|priority| Cost { priority, ..ONE });
        for (nth, cost) in [ONE, high, high, high, single, single].into_iter().enumerate() {
            queue.wait(&tenant("loud"), cost, nth).unwrap();
        }
        let order: Vec<_> = std::iter::from_fn(|| next(&mut queue, START)).map(|(_, nth)| nth).collect();
        assert_eq!(order, [4, 1, 0, 5, 2, 3]);
    }

    #[test]
    fn a_large_request_is_not_starved() {
        let mut queue = Queue::new(SlotLimits { all: 4, alone: 4, beside_idle: 4, shared: 3 });
        let large = Cost { slots: 1_000, priority: Priority::Normal };
        assert_eq!(come(&mut queue, START, "small", 9), 4);
        assert!(!queue.acquire(START, &tenant("large"), large));
        queue.wait(&tenant("large"), large, 50).unwrap();
        let mut left = 0;
        let found = loop {
            queue.release(&tenant("small"), ONE);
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
        let mut queue = Queue::new(LIMITS);
        let loud = tenant("loud");
        for nth in 0..WAITING_MAX {
            queue.wait(&loud, ONE, nth).unwrap();
        }
        assert_eq!(queue.wait(&loud, ONE, 5), Err(5));
        assert_eq!(queue.wait(&tenant("quiet"), ONE, 5), Ok(()));
        assert_eq!(queue.wait(&loud, URGENT, 6), Ok(()));
        assert_eq!(queue.wait(&loud, Cost { priority: Priority::High, ..ONE }, 7), Ok(()));
    }
}
