//! Which log entries a tenant depends on.
//!
//! The outcome of a tenant's command follows from that tenant, from `system` and from the log's time. It can therefore be computed
//! without the entries of other tenants, however long those take. An entry that has no [`Extent`] is a *barrier*: it may change
//! anything, so nothing is computed past it.
//!
//! INVARIANT: a command reads and changes no tenant outside its extent. The leader compares every outcome that it has computed in
//! this way with the one from `apply`.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Actor, Reason, Revision, TenantId, Timestamp};
use serde::Deserialize;

use crate::command::declaration::Scope;
use crate::elevation::Elevation;
use crate::shard::ShardCommand;
use crate::{Command, Envelope, Head, Idempotency, NotSuspended, Precondition, Stamp, Touch, old_rules};

/// What an entry may read and change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Extent {
    /// The tenants besides `system`, which every entry may read.
    tenants: BTreeSet<TenantId>,
    /// The tenants of which it tests only that they have not changed in some way after a revision, at which it was authorized.
    dated: BTreeMap<TenantId, Revision>,
    changes_system: bool,
    /// Whether it may change which shard has a tenant.
    pub changes_placements: bool,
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
    /// The tenants whose rows are out of date, each with the last entry that was skipped.
    skipped: BTreeMap<TenantId, Revision>,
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
        let is_about_history =
            matches!(command, Command::CompactHistory(_) | Command::PruneChanges(_) | Command::PruneAudit(_));
        if is_about_history && (idempotency.is_some() || !preconditions.is_empty()) {
            return None;
        }
        let mut changed = if *tenant == TenantId::system() { changed_from_system(command)? } else { BTreeSet::new() };
        if *tenant != TenantId::system() || idempotency.is_some() {
            changed.insert(tenant.clone());
        }
        let changes_placements = matches!(command, Command::Shard(step)
            if matches!(**step, ShardCommand::PlaceTenant(_) | ShardCommand::ReleaseTenant(_)));
        Some(Self { changes_placements, ..Self::new(*version, changed, preconditions, *stamp)? })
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
        if version < old_rules::ADMISSION {
            return None;
        }
        let changes_system = tenants.contains(&TenantId::system());
        let mut dated = BTreeMap::new();
        for precondition in preconditions {
            if let Precondition::HoldingsSince(tenant, since)
            | Precondition::NotSuspended(NotSuspended { tenant, since, .. }) = precondition
            {
                let earliest: &mut Revision = dated.entry(tenant.clone()).or_insert(*since);
                *earliest = (*since).min(*earliest);
            } else {
                tenants.extend(precondition.tenant().cloned());
            }
        }
        tenants.remove(&TenantId::system());
        Some(Self { tenants, dated, changes_system, changes_placements: false, stamp: Timestamp(stamp.reading_ms) })
    }

    /// Returns whether the entry may change a tenant.
    pub fn concerns(&self, tenant: &TenantId) -> bool {
        if *tenant == TenantId::system() { self.changes_system } else { self.tenants.contains(tenant) }
    }
}

/// Returns the tenants that a command in `system` may change.
#[expect(clippy::wildcard_enum_match_arm, reason = "a new command of the cluster is a barrier, which is always safe")]
fn changed_from_system(command: &Command) -> Option<BTreeSet<TenantId>> {
    let system = TenantId::system();
    Some(match command {
        // No other command reads the history.
        Command::CompactHistory(_) | Command::PruneChanges(_) | Command::PruneAudit(_) => BTreeSet::new(),
        Command::StartGrants(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::ExpireGrants(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::ExpireRelationships(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::ExpireLocks(it) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::Elevate(Elevation::ExpireRequests(it)) => it.due.iter().map(|due| due.tenant.clone()).collect(),
        Command::Elevate(Elevation::CompleteReview(it)) => [it.tenant.clone()].into(),
        Command::NoteDeliveries(it) => it.webhooks.keys().map(|(tenant, _)| tenant.clone()).collect(),
        Command::ConfigureLeases(_)
        | Command::SettleLeases(_)
        | Command::SetLeaderPreference(_)
        | Command::SetHistoryRetention(_) => [system].into(),
        Command::CreateTenant(it) => [system, it.id.clone()].into(),
        Command::CreateStore(it) => [system, it.tenant.id.clone()].into(),
        Command::ConfigureTenant(it) => [system, it.id.clone()].into(),
        Command::DeleteTenant(it) => [system, it.id.clone()].into(),
        Command::Shard(step) => match &**step {
            ShardCommand::StampTime(_) => BTreeSet::new(),
            ShardCommand::PlaceTenant(it) => [system, it.id.clone()].into(),
            ShardCommand::ReleaseTenant(it) => [system, it.id.clone()].into(),
            ShardCommand::BlockCaller(_) => [system].into(),
            ShardCommand::CopySystem(_) if !command.may_change_rules() => {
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
        Self { included: [tenant.clone()].into(), skipped: BTreeMap::new() }
    }

    pub fn may_skip(&self, entry: &Extent) -> bool {
        !entry.changes_system && entry.tenants.is_disjoint(&self.included)
    }

    /// Decides about the next entry, which is at `revision`.
    pub fn select(&mut self, revision: Revision, entry: &Extent) -> Selected {
        if self.may_skip(entry) {
            self.skipped.extend(entry.tenants.iter().map(|tenant| (tenant.clone(), revision)));
            return Selected::Skip;
        }
        // An authorization has taken the entries up to its date into account, so those cannot make it fail.
        let outdated = entry.dated.iter().filter(|(tenant, since)| self.skipped.get(*tenant) > Some(*since));
        let needed: Vec<&TenantId> = outdated.map(|(tenant, _)| tenant).chain(&entry.tenants).collect();
        self.included.extend(needed.iter().copied().cloned());
        if !needed.iter().any(|tenant| self.skipped.contains_key(*tenant)) {
            return Selected::Apply;
        }
        self.skipped.clear();
        Selected::Restart
    }
}

impl Command {
    /// Returns whether a barrier certainly leaves every authorization valid. Others can invalidate one in ways that their write set does
    /// not show, as the first shard does.
    pub fn keeps_rights(&self) -> bool {
        matches!(
            self,
            Self::AdmitNode(_)
                | Self::RetireNode(_)
                | Self::AdmitByToken(_)
                | Self::CreateJoinToken(_)
                | Self::RevokeJoinToken(_)
                | Self::InstallAuthority(_)
                | Self::RotateSigningKey(_)
                | Self::WitnessHead(_)
        ) || matches!(self, Self::Shard(step) if matches!(**step, ShardCommand::RegisterNode(_)))
    }
}
