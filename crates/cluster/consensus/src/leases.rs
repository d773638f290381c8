//! Read leases for one group on one node. Connects the rules of `portcullis-lease` to the log, the state and the
//! network.
//!
//! The log store reports appends, truncations and commits, the state machine reports applied entries, and other nodes
//! send [`LeaseMessage`]s. Each event is passed to the rules under one lock, and the result is published to readers before the
//! lock is released. Reads take no lock.
//!
//! Entries are applied only once they are visible, so the state never contains anything that must not be served.

pub(crate) mod backlog;
mod commit;
mod direct;
pub(crate) mod drive;
mod exchange;
mod leading;
mod message;
mod pending;
mod published;
mod status;
mod waiting;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use portcullis_fault::{Point, Points};
use portcullis_lease::read::{self, Began, NotLeased};
use portcullis_lease::{
    Agreement, Configuration, Disagreement, Epoch, Fault, Faults, Holder, Leader, LogShape, Position, Promise, Reading,
    Refusal, Stored, Voter,
};
use portcullis_model::{NodeId, Region};
use portcullis_storage::state;
use tokio::sync::{Notify, watch};

use crate::clock::Clock;
use crate::contact::Contact;
use crate::delay::Applying;
use crate::log_sizes::LogSizes;
use crate::transport::Transport;
use crate::types::{Acked, Peer};
use crate::verdict::Verdict;

use backlog::Tail;
pub use direct::Awaited;
use direct::ForwardedWrites;
pub(crate) use direct::Listing;
#[cfg(test)]
pub(crate) use message::Direct;
pub(crate) use message::LeaseMessage;
pub use message::Ticket;
pub(crate) use pending::Pending;
use published::PublishedReadState;
pub use published::{ReadWatermark, View};
pub use status::{LeaseCounts, LeaseStatus, Unsettled};

/// The number of applied entries that are kept to detect changes made while a response was being computed.
const APPLIED_KEPT: u64 = 256;
/// The maximum number of commit times kept. Beyond it, the last one stands in for all later commits.
const COMMITS_MAX: usize = 16_384;

pub(crate) struct Leases {
    me: u64,
    clock: Arc<dyn Clock>,
    transport: Arc<dyn Transport>,
    /// Enabled mutants. Empty outside of test builds.
    faults: Faults,
    pub(crate) points: Points,
    pub(crate) contact: Contact,
    pub(crate) verdict: Verdict,
    pub(crate) applying: Applying,
    pub(crate) sizes: LogSizes,
    /// The highest index that any leader has reported as committed.
    leader_commit: AtomicU64,
    long_backlog_bytes: u64,
    core: Mutex<Core>,
    shown: PublishedReadState,
    /// The highest index that this node knows to be visible.
    visible: watch::Sender<u64>,
    /// The last entry that a declaration proved committed before openraft reported it.
    inferred_commit: watch::Sender<Option<Position>>,
    stopped: watch::Sender<bool>,
    /// Whether no entry has been committed yet in the last term that this node led, or in a later one.
    awaits_commit: watch::Sender<bool>,
    members: ArcSwap<Members>,
    /// Wakes the driver to request a lease immediately.
    ask_now: Arc<Notify>,
    /// Wakes the driver when an entry is committed but not declared visible.
    stalled: Arc<Notify>,
    counts: status::Counters,
}

/// The leader and the members, as last observed.
#[derive(Debug, Default)]
struct Members {
    leader: Option<u64>,
    peers: BTreeMap<u64, Peer>,
}

struct Core {
    holder: Holder,
    leader: Option<Leader>,
    /// The newest entry that this node knows to be committed.
    committed: Position,
    /// The epoch and the index of the newest `Visible` message. The entry at that index may be of an earlier epoch.
    declaration: (Epoch, u64),
    /// Commit indexes that are not yet applied, with the time of each commit.
    commits: VecDeque<(u64, Reading)>,
    /// The last term that this node led.
    led: u64,
    voter: Voter,
    promises: Promises,
    /// The lease configuration as of the visible entries.
    configuration: Configuration,
    /// Whether unapplied entries keep this leader from granting with the configured parameters.
    grants_less: bool,
    /// The nodes that may hold leases under that configuration.
    roster: BTreeSet<u64>,
    /// The last epoch for which this node has reported that it holds no older lease.
    dropped: Epoch,
    /// The tail of the log: all unapplied entries and some applied ones.
    entries: imbl::Vector<Arc<Pending>>,
    catching_up: Option<backlog::CatchingUp>,
    state: Arc<state::View>,
    /// Why the last lease request was refused.
    refusal: Option<Refusal>,
    /// Tracks whether this node's clocks disagree too much for it to hold a lease.
    agreement: Agreement,
    disagreement: Option<Disagreement>,
    /// Whether this node is stopping and no longer requests leases.
    is_leaving: bool,
    /// Since when a committed entry has been waiting to be declared visible.
    stalled_since: Option<Reading>,
    /// The writes for which this node is the forwarder.
    forwarded: ForwardedWrites,
    /// The durable position that this node last reported.
    stored: Option<Stored>,
    /// Since when appended entries have been waiting for the disk, and how long the last ones waited.
    syncs: (Option<Reading>, Duration),
    /// The nodes that watch this node's registered and durable positions, with the time of each watch request.
    watchers: BTreeMap<u64, Reading>,
}

/// The lease configuration stored in a state.
#[derive(Debug)]
pub(crate) struct Configured {
    pub(crate) configuration: Configuration,
    /// The nodes that have joined and have not been removed.
    pub(crate) members: BTreeSet<u64>,
}

/// The promises carried by the votes of one term.
#[derive(Debug, Default)]
struct Promises {
    term: u64,
    votes: BTreeMap<u64, Promise>,
}

/// A node's initial lease state.
pub(crate) struct Origin {
    pub(crate) me: NodeId,
    pub(crate) incarnation: u64,
    /// The term of the vote on disk.
    pub(crate) term: u64,
    /// The last applied entry. Only visible entries are ever applied.
    pub(crate) applied: Position,
    pub(crate) tail: Tail,
    pub(crate) long_backlog_bytes: u64,
    pub(crate) state: Arc<state::View>,
    pub(crate) configured: Configured,
    pub(crate) faults: Faults,
}

impl Leases {
    pub(crate) fn new(
        origin: Origin,
        clock: Arc<dyn Clock>,
        transport: Arc<dyn Transport>,
        points: Points,
    ) -> Arc<Self> {
        let Origin { me, incarnation, term, applied, tail, long_backlog_bytes, state, configured, faults } = origin;
        let Tail { positions, entries: known, is_long, sizes, .. } = tail;
        let log = LogShape::ending_at(applied);
        let mut holder = Holder::new(me.0, incarnation, log, Epoch(term), applied.index, applied.index);
        holder = holder.with_mutants(faults);
        for position in positions {
            holder.appended(position);
        }
        let target = holder.registration().entry.index;
        if faults.has(Fault::ServeAboveVisible) {
            holder.declared(holder.registration().entry.index);
        }
        let Configured { configuration, members } = configured;
        let overlay = Mutex::default();
        let view = View { state: Arc::clone(&state), mark: holder.mark(), entries: known.clone(), overlay };
        let core = Core {
            holder,
            leader: None,
            committed: Position::default(),
            declaration: (Epoch(0), 0),
            commits: VecDeque::new(),
            led: 0,
            voter: Voter::default().with_mutants(faults),
            promises: Promises::default(),
            roster: configuration.roster().of(members),
            grants_less: false,
            configuration,
            dropped: Epoch(0),
            entries: known,
            catching_up: is_long.then(|| backlog::CatchingUp { target, since: clock.read() }),
            state,
            refusal: None,
            agreement: Agreement::default(),
            disagreement: None,
            is_leaving: false,
            stalled_since: None,
            forwarded: ForwardedWrites::new(faults),
            stored: None,
            syncs: (None, Duration::ZERO),
            watchers: BTreeMap::new(),
        };
        let (visible, _) = watch::channel(core.holder.visible());
        let (stopped, _) = watch::channel(false);
        Arc::new(Self {
            me: me.0,
            shown: PublishedReadState::new(view, Arc::clone(&clock)),
            clock,
            transport,
            faults,
            points,
            contact: Contact::new(),
            verdict: Verdict::default(),
            applying: Applying::default(),
            sizes,
            leader_commit: AtomicU64::new(0),
            long_backlog_bytes,
            core: Mutex::new(core),
            visible,
            inferred_commit: watch::Sender::new(None),
            stopped,
            awaits_commit: watch::Sender::new(false),
            members: ArcSwap::default(),
            ask_now: Arc::default(),
            stalled: Arc::default(),
            counts: status::Counters::default(),
        })
    }

    /// Locks the mutable state. Clocks are read under this lock so that no reading is older than an earlier one.
    fn core(&self) -> MutexGuard<'_, Core> {
        self.core.lock().expect("INVARIANT: nothing panics while holding the leases")
    }

    /// Begins a read (R7).
    pub(crate) fn begin(&self) -> Result<(Began, Arc<View>), NotLeased> {
        read::begin_with_mutants(&self.shown, self.faults).map(|(began, view)| (began, view.0))
    }

    /// Revalidates the lease before a response is sent (R7).
    pub(crate) fn emit(&self) -> Result<Arc<View>, NotLeased> {
        read::emit_with_mutants(&self.shown, self.faults).map(|view| view.0)
    }

    /// Returns the enabled mutants. Empty outside of test builds.
    pub(crate) fn faults(&self) -> Faults {
        self.faults
    }

    /// Returns the newest visible state, for reads that need no lease.
    pub(crate) fn newest(&self) -> Arc<View> {
        self.shown.newest()
    }

    /// Returns the last entry of this node's log that is known to be committed. A View that is loaded afterwards has it.
    pub(crate) fn committed_index(&self) -> u64 {
        let core = self.core();
        // openraft may report a commit before it hands over the entries.
        if core.holder.log().at(core.committed.index) == Some(core.committed) { core.committed.index } else { 0 }
    }

    /// Returns the log entries from `first` to `last`, each with its command if it has one. Returns `None` if any of
    /// them is no longer or not yet known here, or if `last` or `before` is not in the log.
    pub(crate) fn registered(
        &self,
        before: Option<Position>,
        first: u64,
        last: Position,
    ) -> Option<Vec<(Position, Option<Bytes>)>> {
        let core = self.core();
        let is_there = |entry: &Position| core.holder.log().at(entry.index) == Some(*entry);
        if !before.iter().chain([&last]).all(is_there) {
            return None;
        }
        let last = last.index;
        // The entries are contiguous.
        let offset = first.checked_sub(core.entries.front()?.position().index)?;
        let entries = core.entries.skip(usize::try_from(offset).ok()?.min(core.entries.len()));
        let known = entries.iter().take_while(|entry| entry.position().index <= last).filter(|entry| entry.is_known());
        let known: Vec<_> = known.map(|entry| (entry.position(), entry.command())).collect();
        (known.len() as u64 == (last + 1).saturating_sub(first)).then_some(known)
    }

    /// Registers entries that are being appended, before anything acknowledges them (R1). `leader` is the node that
    /// proposed them, if the vote on disk names one.
    pub(crate) fn appended(&self, entries: &[(Position, Option<Bytes>)], leader: Option<u64>) {
        let mut core = self.core();
        let now = self.clock.read();
        let had_lease = core.holder.expiry().is_some_and(|expiry| expiry.holds(&now));
        let mut registered = None;
        if let Some((first, _)) =
            entries.first().filter(|(first, _)| core.holder.registration().entry.index + 1 < first.index)
        {
            // The entries before the first entry of a log are unknown.
            core.entries.push_back(Pending::unknown(Position { index: first.index - 1, ..*first }));
        }
        for (position, command) in entries {
            registered = Some(core.holder.appended(*position));
            let is_hidden =
                |command: &Bytes| self.faults.has(Fault::MoveFenceUndeclared) && pending::is_move_step(command);
            let entry = Pending::new(*position, command.clone().filter(|command| !is_hidden(command)));
            if entry.is_large() {
                // `APPLIED_KEPT` such entries would take gigabytes. A response with an older watermark is evaluated again.
                let base = core.state.revision.0;
                let last = core.entries.iter().rposition(|old| old.is_large() && old.position().index < base);
                core.entries = core.entries.skip(last.map_or(0, |offset| offset + 1));
            }
            core.entries.push_back(entry);
        }
        let Some(registered) = registered else { return };
        self.bound_backlog(&mut core, entries[0].0.index, had_lease, now);
        core.syncs.0.get_or_insert(now);
        if !self.faults.has(Fault::AckBeforeRegister) {
            self.show(&core, true);
        }
        self.points.pass(Point::LeaseRegistrationBeforeSend);
        let Core { leader: leads, .. } = &mut *core;
        // An entry of another epoch comes from another leader.
        if leads.as_ref().is_some_and(|leads| entries.iter().any(|(position, _)| position.epoch != leads.epoch())) {
            *leads = None;
        }
        match leads {
            Some(leads) => {
                for (position, _) in entries {
                    leads.appended(now, *position);
                }
                leads.registered(registered.node, registered.incarnation, registered.entry);
            }
            None => self.send_to_leader(leader, &LeaseMessage::Registered(registered)),
        }
        core.forwarded.registered(registered);
        self.send_to_watchers(&mut core, &LeaseMessage::Registered(registered), leader);
        self.infer_commit(&core);
        let newest = core.holder.registration().entry.epoch;
        if newest > core.dropped {
            self.drop_older(&mut core, newest, leader);
        }
    }

    /// Records that the log is on disk up to `last`, as appended by `leader` in `term` (R5b).
    pub(crate) fn stored(&self, last: Position, term: u64, leader: u64) {
        let mut core = self.core();
        let now = self.clock.read();
        let took = core.syncs.0.map_or(Duration::ZERO, |since| now.lazy_since(&since));
        core.syncs = ((last < core.holder.registration().entry).then_some(now), took);
        let Some(stored) = Stored::new(self.me, Some(Epoch(term)), last, self.faults) else { return };
        core.stored = Some(stored);
        self.points.pass(Point::LeaseStoredBeforeSend);
        core.forwarded.stored(stored);
        self.send_to_watchers(&mut core, &LeaseMessage::Stored(stored), Some(leader));
    }

    /// Unregisters entries that will be replaced by another leader's (R1).
    pub(crate) fn truncated_after(&self, index: u64) {
        let mut core = self.core();
        core.leader = None;
        core.holder.truncated_after(index);
        let mut removed = None;
        while core.entries.back().is_some_and(|entry| entry.position().index > index) {
            removed = core.entries.pop_back();
        }
        // A placeholder may also stand for entries that remain.
        let last = core.holder.registration().entry;
        let known = core.entries.back().map_or(0, |entry| entry.position().index).max(core.state.revision.0);
        if let Some(placeholder) = removed.filter(|_| known < last.index) {
            let shortened = Pending::folded(last, core.state.revision.0, [&placeholder].into_iter());
            core.entries.push_back(shortened);
        }
        self.note_progress(&mut core);
        self.show(&core, true);
    }

    /// Records that the log now starts after `last`. If the log did not reach that far, a snapshot will supply the
    /// missing entries, and until then their contents are unknown (R11).
    pub(crate) fn purged(&self, last: Position) {
        let mut core = self.core();
        if core.holder.registration().entry.index >= last.index {
            return;
        }
        core.leader = None;
        core.holder.skipped_to(last);
        core.entries = imbl::Vector::unit(Pending::unknown(last));
        self.show(&core, true);
        self.note_visible(&core);
    }

    /// Records that a vote is on disk (R4).
    pub(crate) fn voted(&self, term: u64) {
        self.core().holder.voted(Epoch(term));
    }

    /// Records the commit position and declares visible whatever the rules allow (R5).
    pub(crate) fn committed(&self, committed: Position) {
        let mut core = self.core();
        if committed > core.committed {
            core.committed = committed;
            self.note_awaited_commit(&core);
            let now = self.clock.read();
            if core.commits.len() < COMMITS_MAX {
                core.commits.push_back((committed.index, now));
            } else if let Some((index, _)) = core.commits.back_mut() {
                *index = committed.index;
            }
        }
        self.points.pass(Point::LeaseCommitNoted);
        if let Some(leader) = &mut core.leader {
            leader.committed(committed);
            self.declare(&mut core);
        }
    }

    /// Fills in the time from commit to visibility for each entry. Must be called before the entries are reported as
    /// applied.
    pub(crate) fn took_since_commit<'a>(&self, answered: impl Iterator<Item = (u64, &'a mut Acked)>) {
        let core = self.core();
        let now = self.clock.read();
        for (index, acked) in answered {
            let offset = core.commits.partition_point(|(upto, _)| *upto < index);
            let after_commit = core.commits.get(offset).map(|(_, at)| now.lazy_since(at));
            *acked = Acked::Everywhere { after_commit };
        }
    }

    /// Publishes an applied state (R6) and adopts its lease configuration, if that has changed.
    pub(crate) fn applied(&self, state: Arc<state::View>, configured: Option<Configured>) {
        self.applied_within(&mut self.core(), state, configured);
    }

    fn applied_within(&self, core: &mut Core, state: Arc<state::View>, configured: Option<Configured>) {
        if let Some(configured) = configured {
            // Must happen before the base moves past the entries that changed the configuration. Otherwise a change
            // would be in neither the configuration nor the unapplied entries, and would be ignored.
            core.configure(configured);
        }
        let base = state.revision.0;
        core.holder.published(base);
        core.state = state;
        self.note_progress(core);
        while core.commits.front().is_some_and(|(index, _)| *index <= base) {
            core.commits.pop_front();
        }
        if core.grants_less {
            core.grant_as_configured();
        }
        while core.entries.front().is_some_and(|entry| entry.position().index + APPLIED_KEPT <= base) {
            core.entries.pop_front();
        }
        self.show(core, true);
    }

    /// Records that a snapshot up to `index` was received, which proves that index visible (R11).
    pub(crate) fn proved_visible(&self, index: u64) {
        let mut core = self.core();
        core.holder.declared(index);
        self.show(&core, false);
        self.note_visible(&core);
    }

    /// Publishes the state of an installed snapshot (R11).
    pub(crate) fn installed(&self, last: Position, state: Arc<state::View>, configured: Configured) {
        let mut core = self.core();
        core.leader = None;
        core.holder.installed(last);
        // The individual entries that the snapshot covers beyond the log are unknown.
        core.entries.retain(|entry| entry.position().index > last.index);
        // A later placeholder already stands for them.
        if core.entries.front().is_none_or(|entry| entry.position().index == last.index + 1) {
            core.entries.push_front(Pending::unknown(last));
        }
        self.applied_within(&mut core, state, Some(configured));
        self.note_visible(&core);
    }

    /// Records that this node is supporting a leader by replying to a Confirm round, an append or a snapshot (R8). Must
    /// be called before the node's vote is checked.
    pub(crate) fn helps(&self) {
        let mut core = self.core();
        core.voter.answered(self.clock.read());
    }

    /// Returns the time since this node last supported a leader, to be sent with a persisted vote (R8).
    pub(crate) fn silent(&self) -> Duration {
        let core = self.core();
        self.points.pass(Point::LeasePromiseBeforeSend);
        core.voter.silent(&self.clock.read())
    }

    /// Publishes the lease expiry to readers, and a new View if `is_new`.
    fn show(&self, core: &Core, is_new: bool) {
        let view = || View {
            state: Arc::clone(&core.state),
            mark: core.holder.mark(),
            entries: self.pending(core),
            overlay: Mutex::default(),
        };
        self.shown.show(is_new.then(view), core.holder.expiry().filter(|_| core.catching_up.is_none()));
    }

    /// Returns the entries that reads must take into account.
    fn pending(&self, core: &Core) -> imbl::Vector<Arc<Pending>> {
        if !self.faults.has(Fault::PendingAboveApplied) {
            return core.entries.clone();
        }
        // Nothing is applied here before it is visible, so the mutant uses the commit index in place of the applied
        // index.
        let is_committed = |entry: &&Arc<Pending>| entry.position().index <= core.committed.index;
        core.entries.skip(core.entries.iter().take_while(is_committed).count())
    }

    fn note_visible(&self, core: &Core) {
        let visible = core.holder.visible();
        self.visible.send_if_modified(|known| {
            let rises = visible > *known;
            *known = visible.max(*known);
            rises
        });
    }

    pub(crate) fn region(&self) -> Option<Region> {
        self.members.load().peers.get(&self.me).and_then(|peer| peer.region.clone())
    }

    /// Records the current leader and members.
    fn met(&self, members: Members) {
        let leader = members.leader;
        if self.members.swap(Arc::new(members)).leader != leader {
            if leader.is_some() {
                self.contact.record();
            }
            self.ask_now.notify_one();
        }
    }
}
