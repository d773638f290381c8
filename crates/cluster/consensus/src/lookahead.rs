//! Lets the leader decide something about the state just before an entry that it is about to propose.
//!
//! That state is the applied one, changed by the pending entries, and by the proposals that are still on their way to the log. So each
//! proposal is announced here before it is sent to Raft, and stays listed until it is registered or dropped, even if its caller gives up.
//! A [`Lookahead`] begins with those that are listed, then loads the View, and from then on receives every announcement.
//!
//! INVARIANT: a proposal with a lookahead is sent under the lock of the announcements, only if it has examined all that it received, and
//! only in the term of its View. So it has seen every entry that precedes it. Other proposals never wait for more than that one send.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, Weak};

use bytes::Bytes;
use portcullis_lease::{Fault, Faults, Position};
use portcullis_machine::Touch;
use portcullis_model::TenantId;
use portcullis_storage::resident::PendingOverlay;
use portcullis_storage::state;
use tokio::sync::SetOnce;

use crate::group::Group;
use crate::leases::{Pending, View};

/// A command that this node proposes.
pub(crate) struct Proposing {
    pub(crate) command: Bytes,
    /// Receives the entry's position once it is registered.
    pub(crate) appended: SetOnce<Position>,
    entry: OnceLock<Arc<Pending>>,
}

#[derive(Default)]
pub(crate) struct Announcements(Mutex<Listed>);

#[derive(Default)]
struct Listed {
    proposals: VecDeque<Weak<Proposing>>,
    inboxes: Vec<Weak<Inbox>>,
}

struct Inbox {
    tenant: TenantId,
    entries: Mutex<Vec<Arc<Pending>>>,
}

/// A tenant's state, and all that may change it before the next entry of this leader.
pub struct Lookahead {
    view: Arc<View>,
    inbox: Arc<Inbox>,
    /// The announcements that have been taken from the inbox.
    taken: Vec<Arc<Pending>>,
    faults: Faults,
}

/// What a proposal was decided on.
pub struct ProposalBasis<'a> {
    pub lookahead: &'a mut Lookahead,
    /// Whether the decision may depend on an item, which is also told whether it may be removed rather than added.
    pub matters: &'a (dyn Fn(&Touch, bool) -> bool + Sync),
    /// Whether the decision is still recent enough.
    pub is_recent: &'a (dyn Fn() -> bool + Sync),
}

impl Proposing {
    pub(crate) fn new(command: Bytes) -> Arc<Self> {
        Arc::new(Self { command, appended: SetOnce::new(), entry: OnceLock::new() })
    }

    fn entry(&self) -> &Arc<Pending> {
        self.entry.get_or_init(|| Pending::new(Position::default(), Some(self.command.clone())))
    }
}

impl Announcements {
    pub(crate) fn announce(&self, proposing: &Arc<Proposing>) {
        lock(&self.0).add(proposing);
    }

    /// Calls `send` unless a proposal that may revoke the basis comes first. Returns its result, or `None` if nothing was sent.
    pub(crate) fn send_on<T>(
        &self,
        ProposalBasis { lookahead, matters, is_recent }: ProposalBasis<'_>,
        proposing: &Arc<Proposing>,
        send: impl FnOnce(u64) -> Option<T>,
    ) -> Option<T> {
        let is_blind = lookahead.faults.has(Fault::GuardNotRevalidated);
        // Examining a large entry takes long, so it happens outside the lock.
        while (is_blind || !lookahead.may_be_revoked(matters)) && is_recent() {
            let mut listed = lock(&self.0);
            if lock(&lookahead.inbox.entries).is_empty() || is_blind {
                let result = send(lookahead.view.mark().registered.epoch.0)?;
                listed.add(proposing);
                return Some(result);
            }
        }
        None
    }
}

impl Listed {
    fn add(&mut self, proposing: &Arc<Proposing>) {
        while self.proposals.pop_front_if(|first| unregistered(first).is_none()).is_some() {}
        self.proposals.push_back(Arc::downgrade(proposing));
        self.inboxes.retain(|inbox| inbox.upgrade().map(|inbox| inbox.receive(proposing)).is_some());
    }
}

fn unregistered(proposal: &Weak<Proposing>) -> Option<Arc<Proposing>> {
    proposal.upgrade().filter(|proposal| !proposal.appended.initialized())
}

impl Inbox {
    fn receive(&self, proposing: &Proposing) {
        if proposing.entry().may_change(&self.tenant) {
            lock(&self.entries).push(Arc::clone(proposing.entry()));
        }
    }
}

impl Group {
    pub fn look_ahead(&self, tenant: &TenantId) -> Lookahead {
        let faults = self.leases.faults();
        let inbox = Arc::new(Inbox { tenant: tenant.clone(), entries: Mutex::default() });
        let mut listed = lock(&self.announcements.0);
        for proposing in listed.proposals.iter().filter_map(unregistered) {
            // Raft and this loop hold the only other references.
            let is_cancelled = || Arc::strong_count(&proposing) <= 2;
            if !(faults.has(Fault::GuardIgnoresQueued) || faults.has(Fault::GuardIgnoresCancelled) && is_cancelled()) {
                inbox.receive(&proposing);
            }
        }
        listed.inboxes.retain(|inbox| inbox.strong_count() > 0);
        listed.inboxes.push(Arc::downgrade(&inbox));
        drop(listed);
        // A proposal that is no longer listed is in any View that is loaded afterwards.
        Lookahead { view: self.newest(), inbox, taken: Vec::new(), faults }
    }
}

impl Lookahead {
    pub fn state(&self) -> &Arc<state::View> {
        &self.view.state
    }

    pub fn last_registered(&self) -> u64 {
        self.view.mark().registered.index
    }

    /// Returns the pending-write overlay of the entries and of the proposals so far, if there are any.
    pub fn overlay(&mut self) -> Option<Arc<PendingOverlay>> {
        self.taken.append(&mut lock(&self.inbox.entries));
        (self.view.pending() > 0 || !self.taken.is_empty())
            .then(|| self.view.overlay_with(&self.inbox.tenant, &self.taken))
    }

    /// Returns whether a proposal since the last call, or since the last overlay, may turn an allow into a denial.
    fn may_be_revoked(&mut self, matters: &dyn Fn(&Touch, bool) -> bool) -> bool {
        let examined = self.taken.len();
        self.taken.append(&mut lock(&self.inbox.entries));
        let tenant = &self.inbox.tenant;
        let is_ignored = |entry: &Pending| {
            self.faults.has(Fault::GuardIgnoresAdditions)
                && entry.write_set_in(tenant).is_some_and(|write_set| write_set.may_remove.is_empty())
        };
        self.taken[examined..].iter().any(|entry| {
            self.view.takes_away(entry, tenant, &self.taken) && entry.may_touch(tenant, matters) && !is_ignored(entry)
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("INVARIANT: nothing panics while holding the announcements")
}
