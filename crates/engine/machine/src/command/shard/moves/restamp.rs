//! Translates the revisions in a moved tenant's rows to revisions of the destination.
//!
//! Later writes need higher revisions than the moved rows, and the destination's log may be far shorter than the source's. So most
//! revisions become equal. Decisions compare them only with those of entitlements and webhooks, and each of those is a threshold at
//! which the translation rises by one. A revision that is lower than its translation stays, which keeps the same order.
//!
//! The last change of a role or a grant is not translated, because callers name it in preconditions. It becomes a version number, which
//! may be above the destination's revision.
//!
//! INVARIANT: a threshold arrives no later than any row with a revision at or above it, so a revision has only one translation.
//!
//! INVARIANT: each change of a role or a grant raises its version, so a precondition on an earlier state of it never holds.

use portcullis_model::{AccessRequest, Revision, TenantId, Timestamp};

use super::{Arrival, Transfer};
use crate::command::Context;
use crate::elevation::Put;
use crate::{Effect, Outcome, Read, State, WebhookEffect, fencing, idp, inert_effect, old_rules};

/// As the first threshold, says that revisions below their translation stay. The cluster version cannot say that, because it may
/// rise during a copy.
pub(super) const NEVER_RAISES: Revision = Revision(0);

#[derive(Clone, Copy)]
pub(super) struct Translation<'a>(pub(super) &'a Transfer);

impl Effect {
    /// Returns whether a move copies this effect of the source as a row.
    pub fn moves_with(&self, tenant: &TenantId) -> bool {
        let stays = matches!(
            self,
            Self::Webhook { .. }
                | Self::HoldingsReduced(..)
                | Self::Alert { .. }
                | Self::TokenGroups { .. }
                | Self::Move { .. }
                | Self::PutTenant(_)
                | Self::DropTenant(_)
        );
        !stays && self.describe().tenant == Some(tenant)
    }

    /// Returns the revisions that its record compares with those of other records, as thresholds. A grant belongs to an entitlement
    /// or a webhook if it was created after it, and a request is current if it has its entitlement's last revision. A
    /// request that was closed at that revision was closed by that change.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other record's revision is compared with another's")]
    pub fn thresholds(&self) -> Vec<Revision> {
        let after = |revision: Revision| Revision(revision.0.saturating_add(1));
        match self {
            Self::Elevation { put: Put::Entitlement(entitlement), .. } => {
                vec![after(entitlement.created), entitlement.modified, after(entitlement.modified)]
            }
            Self::Webhook { effect: WebhookEffect::Put(webhook), .. } => vec![after(webhook.created)],
            _ => Vec::new(),
        }
    }
}

impl Translation<'_> {
    /// Revision 0 stands for none, and stays.
    pub(super) fn translate(self, revision: Revision) -> Revision {
        let passed = self.0.thresholds.partition_point(|threshold| *threshold <= revision);
        let translated = Revision(self.0.base.0 + passed as u64);
        let may_stay = revision == Revision::default() || self.0.thresholds.first() == Some(&NEVER_RAISES);
        if may_stay { revision.min(translated) } else { translated }
    }

    pub(super) fn restamp<S>(self, context: &Context<'_, S>, row: &mut Effect) {
        // Records are evicted in the order of their revisions, which is the order in which they arrive.
        if let Effect::Remember { idempotency_record, .. } = row {
            idempotency_record.revision = context.revision;
        }
        let kept = version_of(row).copied();
        for revision in of_effect(row) {
            *revision = self.translate(*revision);
        }
        if context.version >= old_rules::TRANSPARENT_MOVES
            && let Some((version, kept)) = version_of(row).zip(kept)
        {
            *version = kept;
        }
        // A move ends all fencing tokens, because only the source knows which of them a restore has ended or lost.
        if context.version >= old_rules::UNIQUE_ROLE_VERSIONS
            && let Effect::PutRole { role, .. } = row
            && fencing::is_reserved(&role.id)
        {
            role.modified = Revision(microseconds(context.clock.reading).max(role.modified.0.saturating_add(1)));
        }
    }
}

/// Gives each role and grant that a command changes a version above its old one, where the command's revision is not.
pub(crate) fn keep_versions_rising<S: State>(
    context: &Context<'_, S>,
    outcome: &mut Outcome,
    effects: &mut [Effect],
) -> Read<()> {
    let Context { state, revision, version, .. } = *context;
    if version < old_rules::TRANSPARENT_MOVES {
        return Ok(());
    }
    for effect in effects {
        let (old, is_outcome) = match (&*effect, &*outcome) {
            (Effect::PutRole { tenant, role }, outcome) if state.transit(tenant)?.is_some() => (
                match state.role(tenant, &role.id)? {
                    Some(old) => Some(old.modified),
                    None if version >= old_rules::UNIQUE_ROLE_VERSIONS => {
                        state.arrival(tenant)?.map(|arrival| above_deleted_roles(arrival, revision))
                    }
                    // Version 11 considers only the revisions of the last source.
                    None => state
                        .arrival(tenant)?
                        .map(|it| it.last_watched)
                        .filter(|last| *last >= revision)
                        .map(|last| Revision(last.0 + revision.0)),
                },
                matches!(outcome, Outcome::Role(it) | Outcome::ElevatedRole { role: it, .. } if it.id == role.id),
            ),
            (Effect::PutGrant { tenant, grant }, outcome) if state.transit(tenant)?.is_some() => (
                state.grant(tenant, &grant.id)?.map(|old| old.modified),
                matches!(outcome, Outcome::Grant(it) if it.id == grant.id),
            ),
            _ => continue,
        };
        let Some(old) = old.filter(|old| *old >= revision) else { continue };
        let returned = if is_outcome { version_of_outcome(outcome) } else { None };
        for version in version_of(effect).into_iter().chain(returned) {
            *version = Revision(old.0 + 1);
        }
    }
    Ok(())
}

/// A deleted role may have had any revision of any shard that the tenant was in, and only the last of those is known. No log grows by
/// an entry per microsecond, so the time of the arrival bounds them all, as it does for the first revision after a restore.
fn above_deleted_roles(arrival: Arrival, revision: Revision) -> Revision {
    let arrived_us = microseconds(arrival.at);
    Revision(arrived_us.max(arrival.last_watched.0).saturating_add(revision.0.saturating_sub(arrival.revision.0)))
}

fn microseconds(time: Timestamp) -> u64 {
    u64::try_from(time.0).unwrap_or(0).saturating_mul(1_000)
}

#[expect(clippy::wildcard_enum_match_arm, reason = "preconditions name only roles and grants")]
fn version_of(effect: &mut Effect) -> Option<&mut Revision> {
    match effect {
        Effect::PutRole { role, .. } => Some(&mut role.modified),
        Effect::PutGrant { grant, .. } => Some(&mut grant.modified),
        Effect::Remember { idempotency_record, .. } => version_of_outcome(idempotency_record.result.as_mut().ok()?),
        _ => None,
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "preconditions name only roles and grants")]
fn version_of_outcome(outcome: &mut Outcome) -> Option<&mut Revision> {
    match outcome {
        Outcome::Role(role) | Outcome::ElevatedRole { role, .. } => Some(&mut role.modified),
        Outcome::Grant(grant) => Some(&mut grant.modified),
        _ => None,
    }
}

fn of_effect(effect: &mut Effect) -> Vec<&mut Revision> {
    match effect {
        Effect::PutRole { role, .. } => vec![&mut role.created, &mut role.modified],
        Effect::PutGrant { grant, .. } => vec![&mut grant.created, &mut grant.modified],
        Effect::PutSchema { schema, .. } => vec![&mut schema.written],
        Effect::PutLock { lock, .. } => vec![&mut lock.created],
        Effect::PutDeactivation { deactivation, .. } => vec![&mut deactivation.created],
        Effect::Elevation { put, .. } => of_elevation(put),
        Effect::Idp { put, .. } => of_idp(put),
        Effect::Remember { idempotency_record, .. } => idempotency_record.result.as_mut().map_or_default(of_outcome),
        #[expect(unreachable_patterns, reason = "`Remember` is inert too")]
        Effect::DeleteRole { .. }
        | Effect::PutRelationship { .. }
        | Effect::PutTuple { .. }
        | Effect::DeleteRelationship { .. }
        | Effect::DeleteLock { .. }
        | Effect::DeleteDeactivation { .. }
        | Effect::PutRisk { .. }
        | Effect::DeleteRisk { .. }
        | Effect::PutRoute { .. }
        | Effect::DeleteRoute { .. }
        | Effect::PutQuotas { .. }
        | Effect::Import { .. }
        | Effect::PutTenant(_)
        | Effect::DropTenant(_)
        | Effect::Webhook { .. }
        | Effect::Move { .. }
        | Effect::OpenFga { .. }
        | Effect::Trust(_)
        | Effect::PutNotBefore { .. }
        | Effect::EraseSubject { .. }
        | inert_effect!() => Vec::new(),
    }
}

fn of_elevation(put: &mut Put) -> Vec<&mut Revision> {
    match put {
        Put::Entitlement(it) => vec![&mut it.created, &mut it.modified],
        Put::Request(request) => of_request(request),
        Put::Separation(it) => vec![&mut it.created],
        Put::External(it) => vec![&mut it.created, &mut it.modified],
        Put::AccessReview(it) => vec![&mut it.created, &mut it.modified],
        Put::NoEntitlement(_)
        | Put::Terms(_)
        | Put::NoSeparation(_)
        | Put::ElevatedOnly(_)
        | Put::NotElevatedOnly(_)
        | Put::NoExternal(_)
        | Put::ReviewedGrant(_)
        | Put::Strict(..)
        | Put::NotStrict(_)
        | Put::StrictRequest(_)
        | Put::Target(_)
        | Put::NoTarget(_)
        | Put::Mirror(_)
        | Put::NoMirror(..)
        | Put::RequestKeepAlive(..)
        | Put::RequestGroups(_)
        | Put::RequestTerms(_) => Vec::new(),
    }
}

fn of_request(request: &mut AccessRequest) -> Vec<&mut Revision> {
    vec![&mut request.entitlement_version, &mut request.created, &mut request.modified]
}

fn of_idp(put: &mut idp::Put) -> Vec<&mut Revision> {
    match put {
        idp::Put::ScimResource(entry) => vec![&mut entry.modified],
        idp::Put::Transmitter(transmitter) => vec![&mut transmitter.modified],
        idp::Put::ScimSettings(_)
        | idp::Put::NoScimSettings
        | idp::Put::NoScimResource { .. }
        | idp::Put::NoTransmitter(_)
        | idp::Put::Signal(_)
        | idp::Put::NoSignal(_)
        | idp::Put::ScimAlias(_)
        | idp::Put::NoScimAlias(_)
        | idp::Put::DeactivationOwner(_) => Vec::new(),
    }
}

fn of_outcome(outcome: &mut Outcome) -> Vec<&mut Revision> {
    match outcome {
        Outcome::Role(role) | Outcome::ElevatedRole { role, .. } => vec![&mut role.created, &mut role.modified],
        Outcome::Grant(it) => vec![&mut it.created, &mut it.modified],
        Outcome::Request(request) => of_request(request),
        Outcome::Entitlement(it) => vec![&mut it.created, &mut it.modified],
        Outcome::Lock(it) => vec![&mut it.created],
        Outcome::External { external, .. } => vec![&mut external.created, &mut external.modified],
        Outcome::AccessReview(it) => vec![&mut it.created, &mut it.modified],
        Outcome::Deactivation(it) => vec![&mut it.created],
        Outcome::Offboarded(it) | Outcome::OffboardedKeeping { ended: it, .. } => vec![&mut it.deactivation.created],
        Outcome::Done
        | Outcome::Tenant(_)
        | Outcome::Grants(_)
        | Outcome::Relationships { .. }
        | Outcome::Leases(_)
        | Outcome::Deleted { .. }
        | Outcome::Redelivered { .. }
        | Outcome::DeletedObject { .. }
        | Outcome::Imported { .. } => Vec::new(),
    }
}
