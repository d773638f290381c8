//! The leader's side: grants leases and declares entries visible (R3, R5).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use portcullis_fault::{Fault, Faults};

use crate::clock::{Reading, Wait};
use crate::confirmation::LeadershipConfirmation;
use crate::direct_ack::Listed;
use crate::fence::Fence;
use crate::grant::{Grant, Refusal, Release, Request};
use crate::log::{Epoch, LogShape, Position};
use crate::parameters::Parameters;
use crate::quarantine::Quarantine;
use crate::session::Session;

/// The maximum number of entries by which a holder's base may lag the commit index.
pub const BASE_BEHIND_MAX: u64 = 10_000;
/// Append times are recorded at a resolution of the lag divided by this, which bounds the number of records.
const APPEND_STEPS: u32 = 16;

/// The lease state of one leader in one epoch. A leader that is re-elected or restarted starts with a new value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leader {
    epoch: Epoch,
    parameters: Parameters,
    fence: Fence,
    roster: BTreeSet<u64>,
    authority: LeadershipConfirmation,
    /// The leader's log. Its own View has registered all of it, because registration is part of the append.
    log: LogShape,
    /// The newest entry known to be committed.
    committed: Position,
    visible: u64,
    /// The highest index listed for a direct acknowledgement.
    listed: u64,
    sessions: BTreeMap<(u64, u64), Session>,
    /// For each node, the incarnation and request number up to which a release has voided its requests.
    released: BTreeMap<u64, (u64, u64)>,
    /// Append times, oldest first. Each applies to the entries from its index on.
    appends: VecDeque<(u64, Reading)>,
    quarantine: Quarantine,
    faults: Faults,
}

impl Leader {
    /// Begins an epoch. `log` is the leader's log, and `visible` is the highest index that it knows to be declared
    /// visible.
    pub fn new(
        epoch: Epoch,
        parameters: Parameters,
        roster: BTreeSet<u64>,
        fence: Fence,
        log: LogShape,
        visible: u64,
    ) -> Self {
        Self {
            epoch,
            parameters,
            fence,
            roster,
            authority: LeadershipConfirmation::default(),
            log,
            committed: Position::default(),
            visible,
            listed: 0,
            sessions: BTreeMap::new(),
            released: BTreeMap::new(),
            appends: VecDeque::new(),
            quarantine: Quarantine::default(),
            faults: Faults::default(),
        }
    }

    pub fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// Whether some committed entries are not yet declared visible.
    pub fn is_blocked(&self) -> bool {
        self.committed.index > self.visible
    }

    /// Returns the node and remaining time of each session that the leader has not yet seen end.
    pub fn sessions(&self, now: &Reading) -> impl Iterator<Item = (u64, Duration)> {
        self.sessions.iter().map(|((node, _), session)| (*node, session.expires.left(now)))
    }

    /// Returns the remaining fence time (R8).
    pub fn fence_left(&self, now: &Reading) -> Duration {
        self.fence.left(now)
    }

    /// Returns the highest index declared visible.
    pub fn visible(&self) -> u64 {
        self.visible
    }

    /// Begins a Confirm round (R2); see [`crate::round::Rounds::begin`].
    pub fn begin_round(&mut self, now: Reading, voters: Vec<BTreeSet<u64>>) -> u64 {
        self.authority.begin(now, voters)
    }

    /// Records at `now` that `voter`, whose persisted vote is the committed vote of this epoch, confirmed round
    /// `number` (R2). Returns whether that completed the round.
    pub fn confirmed(&mut self, now: &Reading, number: u64, voter: u64) -> bool {
        self.authority.confirmed(now, number, voter)
    }

    /// Returns whether the leader must still wait for leases of older epochs before it declares anything visible (R8).
    pub fn is_fenced(&self, now: &Reading) -> bool {
        !self.fence.is_over(now)
    }

    /// Returns whether a reply to round `number` would still be used. A driver may abandon the others.
    pub fn awaits(&self, number: u64) -> bool {
        self.authority.awaits(number)
    }

    /// Adopts the roster from an applied entry. A removed node gets no more leases, but the leader still waits for its
    /// session (R10).
    pub fn rostered(&mut self, roster: BTreeSet<u64>) {
        if self.faults.has(Fault::RemovedSessionEnds) {
            self.sessions.retain(|(node, _), _| roster.contains(node));
        }
        self.roster = roster;
    }

    /// Adopts the parameters from an applied entry. Leases already granted keep their length.
    pub fn configured(&mut self, parameters: Parameters) {
        self.parameters = parameters;
    }

    /// Records an entry appended to the leader's log, after the leader's own View has registered it (R1).
    pub fn appended(&mut self, now: Reading, entry: Position) {
        self.log.append(entry);
        let step = self.parameters.lag() / APPEND_STEPS;
        if !self.faults.has_gates() {
            return;
        }
        // Entries within one step share a record. That overstates their age, which can only refuse a lease early.
        if self.appends.back().is_none_or(|(_, at)| now.eager_since(at).is_none_or(|age| age >= step)) {
            self.appends.push_back((entry.index, now));
        }
        self.forget_appends(&now);
    }

    /// Records that everything up to `entry` is committed.
    pub fn committed(&mut self, entry: Position) {
        self.committed = self.committed.max(entry);
    }

    /// Records that a node has persisted a vote of at least this epoch and holds no lease of an older one (R8).
    pub fn dropped_older(&mut self, node: u64) {
        self.fence.dropped_by(node);
    }

    /// Records that a holder has registered everything up to `entry` (R1).
    pub fn registered(&mut self, node: u64, incarnation: u64, entry: Position) {
        // A holder without a session blocks nothing, and reports its position again with its next request.
        if let Some(session) = self.sessions.get_mut(&(node, incarnation)) {
            session.registers(entry, self.faults);
        }
    }

    /// Grants or refuses a lease (R3). The session is recorded before the grant is sent.
    pub fn request(&mut self, now: &Reading, request: Request) -> Result<Grant, Refusal> {
        let length = self.may_grant(now, &request)?;
        let margin = !self.faults.has(Fault::NoDrift);
        // The session must outlast the lease even if the holder's clock is slow by the whole drift bound.
        let expires = Wait::new(now, if margin { self.parameters.drift().longest(length) } else { length });
        let Request { node, incarnation, number, registered, .. } = request;
        let fresh = Session { expires, granted: number, registered, blocking: None };
        let session = self.sessions.entry((node, incarnation)).or_insert(fresh);
        if !self.faults.has(Fault::SessionNotProlonged) {
            // An earlier grant may end later than this one, so a session is never shortened.
            session.expires = session.expires.and(expires);
        }
        session.granted = session.granted.max(number);
        // This makes up for a registration message that was lost.
        session.registers(registered, self.faults);
        Ok(Grant { epoch: self.epoch, incarnation, number, length, barrier: self.barrier(), visible: self.visible })
    }

    fn barrier(&self) -> Position {
        if self.faults.has(Fault::BarrierAtVisible) {
            return self.log.at(self.visible).unwrap_or_default();
        }
        // The visible index would not do: later entries may already be listed for a direct acknowledgement that does
        // not wait for this holder (R5b).
        self.log.last()
    }

    fn may_grant(&mut self, now: &Reading, request: &Request) -> Result<Duration, Refusal> {
        let Request { node, incarnation, number, .. } = *request;
        if !self.roster.contains(&node) && !self.faults.has(Fault::GrantToRemoved) {
            return Err(Refusal::NotRostered { node });
        }
        // A delayed or duplicated request must not revive or extend a session, which would block writes for no lease in
        // return.
        let voided = self.released.get(&node).is_some_and(|released| (incarnation, number) <= *released);
        if voided || self.sessions.get(&(node, incarnation)).is_some_and(|session| number <= session.granted) {
            return Err(Refusal::Stale { node, number });
        }
        // Every write waits for every holder, so a lease for a lagging node would slow the whole cluster.
        if let Err(refusal) = self.keeps_up(now, request) {
            self.quarantine.interrupted(node);
            return Err(refusal);
        }
        let left = self.quarantine.requested((node, incarnation), now, &self.parameters);
        if !left.is_zero() {
            return Err(Refusal::Quarantined { node, left });
        }
        // A newer leader's fence covers one lease length from the start of the confirmed round, so only the rest is
        // granted (R2).
        self.authority.left(now, self.parameters.length()).ok_or(Refusal::Unconfirmed)
    }

    fn keeps_up(&self, now: &Reading, request: &Request) -> Result<(), Refusal> {
        let Request { node, registered, base, .. } = *request;
        let behind = self.committed.index.saturating_sub(base);
        if behind > BASE_BEHIND_MAX {
            return Err(Refusal::BaseBehind { node, behind });
        }
        match self.unacknowledged(now, registered) {
            Some(since) if since > self.parameters.lag() => Err(Refusal::NoProgress { node, since }),
            Some(_) | None => Ok(()),
        }
    }

    /// Records how long a node took to answer a heartbeat. Between writes, only this shows that a quarantined node is still slow (R10).
    pub fn round_trip(&mut self, node: u64, took: Duration) {
        if took > self.parameters.lag() {
            self.quarantine.interrupted(node);
        }
    }

    /// Returns the nodes on the roster that ask for leases and are refused because they blocked writes, each with the time for which it
    /// must be healthy (R10).
    pub fn quarantined(&self, now: &Reading) -> impl Iterator<Item = (u64, Duration)> {
        self.quarantine.refused(now).filter(|(node, _)| self.roster.contains(node))
    }

    /// Returns the age of the first entry that a holder has not registered, to within one step. Returns `None` if it
    /// has registered all entries.
    fn unacknowledged(&self, now: &Reading, registered: Position) -> Option<Duration> {
        if registered >= self.log.last() {
            return None;
        }
        // An index from another epoch says nothing about this log, so the holder is taken to lack all of it.
        let next = if registered.epoch == self.epoch { registered.index + 1 } else { 0 };
        let before = self.appends.iter().rev().find(|(index, _)| *index <= next);
        let (_, at) = before.or_else(|| self.appends.front())?;
        // If a clock went backwards, the holder counts as lagging, because refusing is always safe.
        Some(now.eager_since(at).unwrap_or(Duration::MAX))
    }

    /// Ends a session that its holder has released, unless a later request has been granted (R4).
    ///
    /// The holder has voided every request up to the given number, so a grant for one of them that is still in flight
    /// is void too.
    pub fn released(&mut self, release: Release) {
        let Release { node, incarnation, up_to } = release;
        let key = (node, incarnation);
        if self
            .sessions
            .get(&key)
            .is_some_and(|session| self.faults.has(Fault::LateRelease) || session.granted <= up_to)
        {
            self.sessions.remove(&key);
        }
        // The release may have overtaken a request, which `may_grant` must then refuse.
        let voided = self.released.entry(node).or_default();
        *voided = (*voided).max((incarnation, up_to));
    }

    /// Returns the listing to send to the forwarder: the nodes that must acknowledge `entry` before the forwarder may
    /// acknowledge the write (R5b). `voters` are the voter sets of the effective membership (two if it is joint), read
    /// after the append.
    ///
    /// Returns `None` unless the entry has been appended in this epoch. A lease granted after the append is unusable
    /// until its holder has the entry, but one granted between a listing and the append would be missed. Also returns
    /// `None` while fenced, because the leases of older epochs are unknown. The write then waits until the entry is
    /// visible.
    pub fn listed(&mut self, now: &Reading, entry: Position, voters: Vec<BTreeSet<u64>>) -> Option<Listed> {
        let is_appended = entry.epoch == self.epoch && self.log.at(entry.index) == Some(entry);
        if self.is_fenced(now) && !self.faults.has(Fault::ListedWhileFenced)
            || !is_appended && !self.faults.has(Fault::ListedBeforeAppend)
        {
            return None;
        }
        // Recorded before the listing is sent, because the write may be acknowledged before this leader learns of the
        // commit.
        self.listed = self.listed.max(entry.index);
        Some(Listed { entry, sessions: self.live(now), voters })
    }

    /// Returns the node and incarnation of every unexpired session.
    pub fn live(&self, now: &Reading) -> BTreeSet<(u64, u64)> {
        let live = self.sessions.iter().filter(|(_, session)| !session.expires.is_over(now));
        live.map(|(holder, _)| *holder).collect()
    }

    /// Returns the highest index that forwarders may have acknowledged based on this leader's listings, with or without
    /// its knowledge (R5b). A read index from this leader must be at least this high.
    pub fn answerable(&self) -> u64 {
        if self.faults.has(Fault::FreshAsCommitted) { 0 } else { self.listed }
    }

    /// Advances the visible index as far as the rules allow (R5). Returns the new index if it increased.
    pub fn declare(&mut self, now: &Reading) -> Option<u64> {
        // Expired sessions go first, or an unreachable holder would block writes forever.
        self.end_sessions(now);
        self.watch_sessions(now);
        // A commit index from an older epoch may be below what that epoch's leader declared visible.
        if self.committed.epoch != self.epoch || !(self.fence.is_over(now) || self.faults.has(Fault::NoFence)) {
            return None;
        }
        let mut visible = self.committed.index.min(self.log.last().index);
        // A majority is not enough: each holder serves reads alone, so the slowest one sets the bound.
        if !self.faults.has(Fault::NoSessions) {
            for session in self.sessions.values() {
                visible = visible.min(session.allows(self.epoch, self.faults)?);
            }
        }
        // A new session may be behind the visible index. Its barrier keeps it from serving, so nothing is taken back.
        if visible <= self.visible {
            return None;
        }
        self.visible = visible;
        Some(visible)
    }

    fn end_sessions(&mut self, now: &Reading) {
        if self.faults.has(Fault::SessionByEitherClock) {
            return self.sessions.retain(|_, session| !session.expires.is_over_by_either(now));
        }
        let Self { sessions, quarantine, epoch, parameters, faults, .. } = self;
        sessions.retain(|holder, session| {
            let is_over = session.expires.is_over(now);
            // `blocking` may be out of date: the holder may have registered that entry since.
            if is_over && session.blocking.is_some_and(|(index, _)| session.lacks(*epoch, index, *faults)) {
                quarantine.lost(*holder, now, parameters);
            }
            !is_over
        });
    }

    /// Tracks which holders are blocking which entries (R3). A holder that blocks nothing when its session expires is
    /// not penalised, because it may have been stopped harmlessly.
    fn watch_sessions(&mut self, now: &Reading) {
        if !self.faults.has_gates() || self.committed.epoch != self.epoch {
            return;
        }
        let lag = self.parameters.lag();
        let committed = self.committed.index;
        for (holder, session) in &mut self.sessions {
            // The shorter measurement keeps a jump of one clock from being blamed on the holder.
            let delay = session.caught_up(self.epoch, self.faults).map(|since| now.lazy_since(&since));
            if let Some(delay) = delay.filter(|delay| *delay > lag) {
                self.quarantine.slow(*holder, delay, now, &self.parameters);
            }
            if session.lacks(self.epoch, committed, self.faults) {
                // The oldest wait is kept, or each new commit would restart the measurement.
                session.blocking.get_or_insert((committed, *now));
            }
        }
    }

    /// Drops state that is obsolete at `now`. This affects no decision and may be called at any time.
    pub fn forget(&mut self, now: &Reading) {
        self.end_sessions(now);
        self.fence.forget(now);
        self.authority.forget(now, self.parameters.length());
        self.forget_appends(now);
        self.quarantine.forget(now);
    }

    /// Keeps only one append older than the lag, since a holder that lacks it has already lagged too long.
    fn forget_appends(&mut self, now: &Reading) {
        let lag = self.parameters.lag();
        let too_old = |at: &Reading| now.eager_since(at).is_some_and(|age| age > lag);
        while self.appends.get(1).is_some_and(|(_, at)| too_old(at)) {
            self.appends.pop_front();
        }
    }

    /// Shifts all times into the past; see [`Reading::aged`].
    pub fn aged(mut self, by: &Reading) -> Self {
        self.fence = self.fence.aged(by);
        self.authority = self.authority.aged(by);
        self.quarantine = self.quarantine.aged(by);
        for session in self.sessions.values_mut() {
            session.aged(by);
        }
        for (_, at) in &mut self.appends {
            *at = at.aged(by);
        }
        self
    }

    /// Enables the mutants in `faults`.
    pub fn with_mutants(self, faults: Faults) -> Self {
        let authority = self.authority.with_mutants(faults);
        let quarantine = self.quarantine.with_mutants(faults);
        Self { authority, quarantine, faults, ..self }
    }

    /// Returns the holders that keep `index` from being declared visible, with their remaining session times.
    pub fn blocked_by(&self, now: &Reading, index: u64) -> impl Iterator<Item = (u64, Duration)> {
        let live = self.sessions.iter().filter(|(_, session)| !session.expires.is_over(now));
        let lacking = live.filter(move |(_, session)| session.lacks(self.epoch, index, self.faults));
        lacking.map(|((node, _), session)| (*node, session.expires.left(now)))
    }
}

#[cfg(test)]
mod tests;
