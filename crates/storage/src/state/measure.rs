//! How much each row contributes to a tenant's storage usage.

use super::keys::Family;
use crate::resident::Usage;

/// Returns the usage of a row. Ended grants contribute nothing, which the caller must check. Locks contribute nothing
/// either: they are few, and must be possible even when a tenant is over its quota.
pub(super) fn measure(family: Family, key: &[u8], value: &[u8]) -> Usage {
    let bytes = (key.len() + value.len()) as u64;
    match family {
        Family::Grant => Usage { grants: 1, relationships: 0, bytes },
        Family::Tuple => Usage { grants: 0, relationships: 1, bytes },
        Family::Role | Family::Schema | Family::Risk => Usage { grants: 0, relationships: 0, bytes },
        Family::Meta
        | Family::Tenant
        | Family::RetiredNode
        | Family::Change
        | Family::Cluster
        | Family::StartDue
        | Family::EndDue
        | Family::AdmittedNode
        | Family::TupleDue
        | Family::NotBefore
        | Family::LockDue
        | Family::RoleHeir
        | Family::GrantBySubject
        | Family::GrantByScope
        | Family::GrantByRole
        | Family::Lock
        | Family::TupleBySubject
        | Family::Remembered
        | Family::RememberedByAge
        | Family::Totals
        | Family::Quotas
        | Family::History
        | Family::RequestDue
        | Family::Entitlement
        | Family::EntitlementByWho
        | Family::AccessRequest
        | Family::OpenRequest
        | Family::UseToJudge
        | Family::Terms
        | Family::GrantByGroup
        | Family::LastHeld
        | Family::Separation
        | Family::ElevatedOnly
        | Family::External
        | Family::ExternalBySponsor
        | Family::AccessReviewDue
        | Family::AccessReview
        | Family::OpenAccessReview
        | Family::ReviewedGrant
        | Family::Webhook
        | Family::WebhookProgress
        | Family::DeadLetter
        | Family::RequestList
        | Family::Leaf
        | Family::TreeHash
        | Family::Salt
        | Family::Named
        | Family::LeafReason
        | Family::WitnessedHead => Usage::default(),
    }
}
