//! The leader's side of leases: confirming leadership and declaring entries visible (R2, R5, R8).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use portcullis_fault::Point;
use portcullis_lease::{AssumedBounds, Epoch, Fault, Fence, Leader, Promise, Reading};

use super::message::LeaseMessage;
use super::{Configured, Core, Leases, Promises};

/// How often the leader logs that a holder is blocking writes.
const LOG_EVERY: Duration = Duration::from_secs(1);

impl Leases {
    /// Records the promise that came with a vote for this node (R8).
    pub(crate) fn promised(&self, term: u64, voter: u64, silent: Duration) {
        let mut core = self.core();
        let received = self.clock.read();
        // A promise from another election says nothing about the leaders that the voter has supported since.
        if core.promises.term != term {
            core.promises = Promises { term, votes: BTreeMap::new() };
        }
        self.points.pass(Point::LeasePromiseReceived);
        core.promises.votes.insert(voter, Promise { received, silent });
    }

    /// Starts leading (R8). `voters` are the voter sets of the effective membership, two if it is joint. Returns
    /// whether this node has only now started to lead in this term.
    pub(crate) fn lead(&self, term: u64, voters: &[BTreeSet<u64>]) -> bool {
        let mut core = self.core();
        let now = self.clock.read();
        // A leader that started over in the same epoch would forget the leases that it has granted.
        if term <= core.led {
            return false;
        }
        core.led = term;
        self.note_awaited_commit(&core);
        let me = self.me;
        let assumed_bounds = core.assumed_bounds();
        let terms = assumed_bounds.terms();
        let parameters = core.configuration.parameters();
        // A node is a member for as long as it may hold a lease: it is removed only after its session has ended.
        let mut holding: BTreeSet<u64> = self.members.load().peers.keys().copied().collect();
        holding
            .retain(|node| !self.faults.has(Fault::FenceForgetsHolders) || voters.iter().any(|set| set.contains(node)));
        let own = Promise { received: now, silent: core.voter.silent(&now) };
        let mut ballots = BTreeMap::from([(me, own)]);
        if core.promises.term == term {
            ballots.extend(std::mem::take(&mut core.promises.votes));
        }
        // Promises may shorten the fence only if they come from a majority. A smaller set may miss every voter that
        // confirmed the previous leader's last round, so the fence is then measured from now.
        let elected = portcullis_lease::round::is_majority(voters, &ballots.keys().copied().collect());
        let granted: Vec<Promise> = ballots.into_values().collect();
        let fence = match Fence::promised(&granted, terms, holding.clone()) {
            Some(shortened) if elected => shortened,
            Some(_) | None => Fence::new(&now, terms, holding),
        };
        tracing::info!(term, fenced_for = ?fence.left(&now), "this node became the leader");
        core.voter.led();
        let log = core.holder.log().clone();
        let leader = Leader::new(Epoch(term), parameters, core.roster.clone(), fence, log, core.holder.visible());
        let leader = leader.with_mutants(self.faults);
        // The epoch's first entry may have been committed before this call.
        let committed = core.committed;
        core.leader.insert(leader).committed(committed);
        self.points.pass(Point::LeaseLeadBegun);
        // The log may hold an unapplied shorter lease length, and later leaders may wait only for that length. It must
        // take effect before the lock is released and the first lease is granted.
        core.grant_as_configured();
        self.declare(&mut core);
        true
    }

    /// Whether this node is a leader that is waiting out the leases of earlier leaders, or is not the leader.
    pub(crate) fn is_fenced(&self) -> bool {
        let core = self.core();
        let now = self.clock.read();
        core.leader.as_ref().is_none_or(|leader| leader.is_fenced(&now))
    }

    /// Returns the highest index that forwarders may have acknowledged based on this leader's listings (R5b). Returns
    /// `None` if this node has no leader state for `term`.
    pub(crate) fn answerable(&self, term: u64) -> Option<u64> {
        let core = self.core();
        core.leader.as_ref().filter(|leader| leader.epoch() == Epoch(term)).map(Leader::answerable)
    }

    pub(super) fn step_down(&self) {
        let mut core = self.core();
        let now = self.clock.read();
        core.leader = None;
        // A leader supports itself until it steps down, so its next promise must be measured from here (R8).
        core.voter.stepped_down(now);
        core.stalled_since = None;
    }

    /// Begins a Confirm round. `began_at` must have been read before this node checked its own vote (R2).
    pub(crate) fn begin_round(&self, began_at: Reading, term: u64, voters: Vec<BTreeSet<u64>>) -> Option<u64> {
        let mut core = self.core();
        let leader = core.leader.as_mut().filter(|leader| leader.epoch() == Epoch(term))?;
        let number = leader.begin_round(began_at, voters);
        self.points.pass(Point::LeaseRoundBegun);
        Some(number)
    }

    /// Records a voter's confirmation for a Confirm round (R2).
    pub(crate) fn confirmed(&self, term: u64, number: u64, voter: u64) {
        let mut core = self.core();
        let now = self.clock.read();
        // Round numbers belong to one epoch. A late reply from an earlier term must not complete a round of this one.
        let Some(leader) = core.leader.as_mut().filter(|leader| leader.epoch() == Epoch(term)) else { return };
        let is_first = leader.sessions(&now).next().is_none();
        let is_proved = leader.confirmed(&now, number, voter);
        if is_proved {
            self.points.pass(Point::LeaseRoundProved);
        }
        if is_proved && is_first {
            // Holders that were refused earlier can retry without waiting for their next renewal.
            let note = LeaseMessage::Visible { epoch: leader.epoch(), visible: leader.visible() };
            self.broadcast(&note);
            self.ask_now.notify_one();
        }
    }

    /// Records how long a node took to answer a heartbeat, or to fail to (R10).
    pub(crate) fn round_trip(&self, node: u64, took: Duration) {
        if let Some(leader) = &mut self.core().leader {
            leader.round_trip(node, took);
        }
    }

    pub(super) fn declare(&self, core: &mut Core) {
        let now = self.clock.read();
        let Some(leader) = &mut core.leader else { return };
        let declared = leader.declare(&now);
        let epoch = leader.epoch();
        if leader.is_blocked() {
            core.stalled_since.get_or_insert(now);
            // No message announces that a session or the fence has expired, so `declare_late` has to poll.
            self.stalled.notify_one();
        } else {
            core.stalled_since = None;
        }
        let Some(visible) = declared else { return };
        self.points.pass(Point::LeaseVisibleDeclared);
        // The broadcast skips this node, whose state machine waits for the same declaration.
        core.holder.declared(visible);
        self.show(core, false);
        self.note_visible(core);
        self.broadcast(&LeaseMessage::Visible { epoch, visible });
        self.points.pass(Point::LeaseVisibleSent);
    }

    /// Declares visible whatever the rules now allow, and logs what blocks the rest. `logged_at` is the time of the last
    /// such log message.
    pub(super) fn declare_or_log(&self, logged_at: Option<Reading>) -> Option<Reading> {
        let mut core = self.core();
        let now = self.clock.read();
        self.declare(&mut core);
        let (Some(leader), Some(since)) = (&core.leader, core.stalled_since) else { return logged_at };
        let waited = now.lazy_since(&since);
        // Every write waits briefly for the holders. Only a wait beyond the allowed lag is worth a warning.
        if waited < core.configuration.parameters().lag()
            || logged_at.is_some_and(|logged_at| now.lazy_since(&logged_at) < LOG_EVERY)
        {
            return logged_at;
        }
        for (node, left) in leader.blocked_by(&now, leader.visible() + 1) {
            self.counts.stalled_by(node);
            tracing::warn!(node, ?waited, lease_left = ?left, "a lease holder is blocking writes");
        }
        if leader.is_fenced(&now) {
            tracing::warn!(?waited, left = ?leader.fence_left(&now), "writes are waiting for the previous leader's leases to expire");
        }
        Some(now)
    }
}

impl Core {
    /// Adopts the lease configuration of the applied state (R8, R10).
    pub(super) fn configure(&mut self, configured: Configured) {
        let Configured { configuration, members } = configured;
        self.roster = configuration.roster().of(members);
        self.configuration = configuration;
        if let Some(leader) = &mut self.leader {
            leader.rostered(self.roster.clone());
        }
        self.grant_as_configured();
    }

    /// On the leader, sets the grant parameters to the configured ones, as far as unapplied entries allow (R8).
    pub(super) fn grant_as_configured(&mut self) {
        let configured = self.configuration.parameters();
        let parameters = self.assumed_bounds().granted_by(configured);
        // Makes each later apply repeat this step. The limiting entry may be refused, and then no change of
        // configuration would restore the parameters.
        self.grants_less = parameters != configured;
        if let Some(leader) = &mut self.leader {
            leader.configured(parameters);
        }
    }

    /// Returns the lease bounds that this node must assume as leader. They cover the applied state and every later
    /// entry, because earlier leaders may have applied those entries (R8).
    fn assumed_bounds(&self) -> AssumedBounds {
        let applied = self.holder.mark().base;
        let later = self.entries.iter().filter(|entry| entry.position().index > applied);
        later.fold(self.configuration.assumed_bounds(), |assumed_bounds, entry| entry.widen(assumed_bounds))
    }
}
