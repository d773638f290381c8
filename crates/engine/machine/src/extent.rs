//! Which log entries a tenant depends on.
//!
//! The outcome of a tenant's command follows from that tenant, from `system` and from the log's time. It can therefore be computed
//! without the entries of other tenants, however long those take. An entry that has no [`Extent`] is a *barrier*: it may change
//! anything, so nothing is computed past it.
//!
//! INVARIANT: a command reads and changes no tenant outside its extent. The leader compares every outcome that it has computed in
//! this way with the one from `apply`.

use std::collections::BTreeSet;

use portcullis_model::{Actor, Reason, TenantId, Timestamp};
use serde::Deserialize;

use crate::command::declaration::Scope;
use crate::elevation::Elevation;
use crate::shard::ShardCommand;
use crate::{Command, Envelope, Head, Idempotency, Precondition, Stamp, Touch, since};

/// What an entry may read and change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The tenants besides `system`, which every entry may read.
    tenants: BTreeSet<TenantId>,
    changes_system: bool,
    /// The time to which it advances the log, even if it is refused.
    pub stamp: Timestamp,
}

/// The fields of an [`Envelope`] up to its stamp. Decoding them costs the same for a command of any size.
#[derive(Deserialize)]
pub struct Preamble {
    head: Head,
    _actor: Actor,
    _reason: Option<Reason>,
    _idempotency: Option<Idempotency>,
    preconditions: Vec<Precondition>,
    stamp: Stamp,
}

/// Selects, from consecutive entries, those that a tenant depends on.
#[derive(Clone, Debug)]
pub struct EntryFilter {
    included: BTreeSet<TenantId>,
    /// The tenants whose rows are out of date, because an entry was skipped.
    skipped: BTreeSet<TenantId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selected {
    Skip,
    Apply,
    /// The entry reads a tenant that was skipped. That tenant is now included, and the caller must begin again at the first entry.
    Restart,
}

impl Extent {
    /// Returns the extent of an entry, or `None` for a barrier.
    pub fn of(envelope: &Envelope) -> Option<Self> {
        let Envelope { version, tenant, idempotency, preconditions, stamp, command, .. } = envelope;
        // These read what earlier ones wrote, so none may be selected, as it would be for its key or its preconditions.
        let is_about_history = matches!(command, Command::CompactHistory(_) | Command::PruneChanges(_));
        if is_about_history && (idempotency.is_some() || !preconditions.is_empty()) {
            return None;
        }
        let mut changed = if *tenant == TenantId::system() { changed_from_system(command)? } else { BTreeSet::new() };
        if *tenant != TenantId::system() || idempotency.is_some() {
            changed.insert(tenant.clone());
        }
        Self::new(*version, changed, preconditions, *stamp)
    }

    /// Like [`Self::of`], for an entry outside `system`. Returns `None` for any other.
    pub fn of_preamble(Preamble { head, preconditions, stamp, .. }: &Preamble) -> Option<Self> {
        Self::new(head.version, [head.only_tenant()?.clone()].into(), preconditions, *stamp)
    }

    fn new(
        version: u32,
        mut tenants: BTreeSet<TenantId>,
        preconditions: &[Precondition],
        stamp: Stamp,
    ) -> Option<Self> {
        // Before that version, handlers relied on facts that no precondition states.
        if version < since::ADMISSION {
            return None;
        }
        let changes_system = tenants.contains(&TenantId::system());
        tenants.extend(preconditions.iter().filter_map(Precondition::tenant).cloned());
        tenants.remove(&TenantId::system());
        Some(Self { tenants, changes_system, stamp: Timestamp(stamp.reading_ms) })
    }

    pub fn changes_system(&self) -> bool {
        self.changes_system
    }
}

/// Returns the tenants that a command in `system` may change.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new command of the cluster is a barrier, which is always safe")]
fn changed_from_system(command: &Command) -> Option<BTreeSet<TenantId>> {
    let system = TenantId::system();
    Some(match command {
        // No other command reads the history.
        Command::CompactHistory(_) | Command::PruneChanges(_) => BTreeSet::new(),
        Command::StartGrants(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::ExpireGrants(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::ExpireRelationships(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::ExpireLocks(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::Elevate(Elevation::ExpireRequests(it)) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::Elevate(Elevation::CompleteReview(it)) => [it.tenant.clone()].into(),
        Command::NoteDeliveries(it) => it.webhooks.keys().map(|(tenant, _)| tenant.clone()).collect(),
        Command::CreateTenant(it) => [system, it.id.clone()].into(),
        Command::CreateStore(it) => [system, it.tenant.id.clone()].into(),
        Command::ConfigureTenant(it) => [system, it.id.clone()].into(),
        Command::DeleteTenant(it) => [system, it.id.clone()].into(),
        Command::Shard(step) => match &**step {
            ShardCommand::StampTime(_) => BTreeSet::new(),
            ShardCommand::BlockCaller(_) => [system].into(),
            ShardCommand::CopySystem(_) => {
                command.write_set(&system).may_remove.iter().map(Touch::tenant).chain([&system]).cloned().collect()
            }
            _ => return None,
        },
        _ => match command.declaration().scope {
            Scope::Tenant | Scope::Rights => [system].into(),
            Scope::Cluster | Scope::Shard => return None,
        },
    })
}

impl EntryFilter {
    pub fn new(tenant: &TenantId) -> Self {
        Self { included: [tenant.clone()].into(), skipped: BTreeSet::new() }
    }

    pub fn may_skip(&self, entry: &Extent) -> bool {
        !entry.changes_system && entry.tenants.is_disjoint(&self.included)
    }

    /// Decides about the next entry.
    pub fn select(&mut self, entry: &Extent) -> Selected {
        if self.may_skip(entry) {
            self.skipped.extend(entry.tenants.iter().cloned());
            return Selected::Skip;
        }
        self.included.extend(entry.tenants.iter().cloned());
        if entry.tenants.is_disjoint(&self.skipped) {
            return Selected::Apply;
        }
        self.skipped.clear();
        Selected::Restart
    }
}
