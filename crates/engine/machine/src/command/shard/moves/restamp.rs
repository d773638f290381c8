//! Translates the revisions in a moved tenant's rows to revisions of the destination.
//!
//! Later writes need higher revisions than the moved rows, and the destination's log may be far shorter than the source's. So most
//! revisions become equal. Decisions compare them only with those of entitlements and webhooks, and each of those is a threshold at
//! which the translation rises by one.

use portcullis_model::{AccessRequest, Revision, TenantId};

use super::Transfer;
use crate::elevation::Put;
use crate::{Effect, Outcome, WebhookEffect, idp, inert_effect};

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
                | Self::Move { .. }
                | Self::PutTenant(_)
                | Self::DropTenant(_)
        );
        !stays && self.describe().tenant == Some(tenant)
    }

    /// Returns the revisions that its record compares with those of other records, as thresholds. A grant belongs to an entitlement
    /// or a webhook if it was created after it, and a request is current if it has its entitlement's last revision.
    pub fn thresholds(&self) -> Vec<Revision> {
        let after = |revision: Revision| Revision(revision.0.saturating_add(1));
        if let Self::Elevation { put: Put::Entitlement(entitlement), .. } = self {
            vec![after(entitlement.created), entitlement.modified]
        } else if let Self::Webhook { effect: WebhookEffect::Put(webhook), .. } = self {
            vec![after(webhook.created)]
        } else {
            Vec::new()
        }
    }
}

impl Translation<'_> {
    /// Revision 0 stands for none, and stays.
    pub(super) fn of(self, revision: Revision) -> Revision {
        let passed = self.0.thresholds.partition_point(|threshold| *threshold <= revision);
        if revision == Revision::default() { revision } else { Revision(self.0.base.0 + passed as u64) }
    }

    /// `now` is the revision that writes the row.
    pub(super) fn restamp(self, row: &mut Effect, now: Revision) {
        // Records are evicted in the order of their revisions, which is the order in which they arrive.
        if let Effect::Remember { idempotency_record, .. } = row {
            idempotency_record.revision = now;
        }
        for revision in of_effect(row) {
            *revision = self.of(*revision);
        }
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
        Effect::Remember { idempotency_record, .. } => {
            idempotency_record.result.as_mut().map(of_outcome).unwrap_or_default()
        }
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
        Outcome::Offboarded(it) => vec![&mut it.deactivation.created],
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
