//! How much each row contributes to a tenant's storage usage.

use super::keys::Table;
use crate::resident::Usage;

/// Returns the usage of a row. Ended grants contribute nothing, which the caller must check. Locks contribute nothing
/// either: they are few, and must be possible even when a tenant is over its quota.
pub(super) fn measure(family: Table, key: &[u8], value: &[u8]) -> Usage {
    let bytes = (key.len() + value.len()) as u64;
    match family {
        Table::Grant => Usage { grants: 1, relationships: 0, bytes },
        Table::Tuple => Usage { grants: 0, relationships: 1, bytes },
        Table::Role | Table::Schema | Table::Risk => Usage { grants: 0, relationships: 0, bytes },
        Table::Meta
        | Table::Tenant
        | Table::RetiredNode
        | Table::Change
        | Table::Cluster
        | Table::StartDue
        | Table::EndDue
        | Table::AdmittedNode
        | Table::TupleDue
        | Table::NotBefore
        | Table::LockDue
        | Table::RoleHeir
        | Table::GrantBySubject
        | Table::GrantByScope
        | Table::GrantByRole
        | Table::Lock
        | Table::TupleBySubject
        | Table::Remembered
        | Table::RememberedByAge
        | Table::Totals
        | Table::Quotas
        | Table::History
        | Table::RequestDue
        | Table::Entitlement
        | Table::EntitlementByWho
        | Table::AccessRequest
        | Table::OpenRequest
        | Table::UseToJudge
        | Table::Terms
        | Table::GrantByGroup
        | Table::LastHeld
        | Table::Separation
        | Table::ElevatedOnly
        | Table::External
        | Table::ExternalBySponsor
        | Table::AccessReviewDue
        | Table::AccessReview
        | Table::OpenAccessReview
        | Table::ReviewedGrant
        | Table::Webhook
        | Table::WebhookProgress
        | Table::DeadLetter
        | Table::RequestList
        | Table::Leaf
        | Table::TreeHash
        | Table::Salt
        | Table::Named
        | Table::LeafReason
        | Table::WitnessedHead => Usage::default(),
    }
}
