//! Golden encoding tests for the keys of every table, the store's internal values and the state hash.

use portcullis_machine::MemoryKey;
use portcullis_machine::elevation::Group;
use portcullis_model::{EventPlace, GroupId, NodeId, Relationship, Revision, Timestamp};

use super::Sum;
use super::batch::Totals;
use super::keys::{Family, Key, Keys};
use super::requests::{self, List};
use super::row;
use crate::frozen::Frozen;

/// Returns the table after `previous`, so that every table gets a sample key.
fn after(previous: Option<Family>) -> Option<Family> {
    Some(match previous {
        None => Family::Meta,
        Some(Family::Meta) => Family::Tenant,
        Some(Family::Tenant) => Family::RetiredNode,
        Some(Family::RetiredNode) => Family::Change,
        Some(Family::Change) => Family::Cluster,
        Some(Family::Cluster) => Family::StartDue,
        Some(Family::StartDue) => Family::EndDue,
        Some(Family::EndDue) => Family::AdmittedNode,
        Some(Family::AdmittedNode) => Family::TupleDue,
        Some(Family::TupleDue) => Family::NotBefore,
        Some(Family::NotBefore) => Family::LockDue,
        Some(Family::LockDue) => Family::Role,
        Some(Family::Role) => Family::RoleHeir,
        Some(Family::RoleHeir) => Family::Grant,
        Some(Family::Grant) => Family::GrantBySubject,
        Some(Family::GrantBySubject) => Family::GrantByScope,
        Some(Family::GrantByScope) => Family::GrantByRole,
        Some(Family::GrantByRole) => Family::Lock,
        Some(Family::Lock) => Family::Tuple,
        Some(Family::Tuple) => Family::TupleBySubject,
        Some(Family::TupleBySubject) => Family::Schema,
        Some(Family::Schema) => Family::Remembered,
        Some(Family::Remembered) => Family::RememberedByAge,
        Some(Family::RememberedByAge) => Family::Totals,
        Some(Family::Totals) => Family::Quotas,
        Some(Family::Quotas) => Family::History,
        Some(Family::History) => Family::RequestDue,
        Some(Family::RequestDue) => Family::Entitlement,
        Some(Family::Entitlement) => Family::EntitlementByWho,
        Some(Family::EntitlementByWho) => Family::AccessRequest,
        Some(Family::AccessRequest) => Family::OpenRequest,
        Some(Family::OpenRequest) => Family::UseToJudge,
        Some(Family::UseToJudge) => Family::Terms,
        Some(Family::Terms) => Family::GrantByGroup,
        Some(Family::GrantByGroup) => Family::LastHeld,
        Some(Family::LastHeld) => Family::Separation,
        Some(Family::Separation) => Family::ElevatedOnly,
        Some(Family::ElevatedOnly) => Family::External,
        Some(Family::External) => Family::ExternalBySponsor,
        Some(Family::ExternalBySponsor) => Family::AccessReviewDue,
        Some(Family::AccessReviewDue) => Family::AccessReview,
        Some(Family::AccessReview) => Family::OpenAccessReview,
        Some(Family::OpenAccessReview) => Family::ReviewedGrant,
        Some(Family::ReviewedGrant) => Family::Webhook,
        Some(Family::Webhook) => Family::WebhookProgress,
        Some(Family::WebhookProgress) => Family::DeadLetter,
        Some(Family::DeadLetter) => Family::RequestList,
        Some(Family::RequestList) => Family::Leaf,
        Some(Family::Leaf) => Family::TreeHash,
        Some(Family::TreeHash) => Family::Salt,
        Some(Family::Salt) => Family::Named,
        Some(Family::Named) => Family::LeafReason,
        Some(Family::LeafReason) => Family::WitnessedHead,
        Some(Family::WitnessedHead) => Family::Risk,
        Some(Family::Risk) => return None,
    })
}

fn key(family: Family) -> Key {
    let keys = Keys { group: GroupId(0x0102_0304) };
    let tenant = "t".parse().unwrap();
    let (role, grant) = ("r".parse().unwrap(), "g".parse().unwrap());
    let entitlement = "e".parse().unwrap();
    let tuple: Relationship = "group:g#member@user:a".parse().unwrap();
    let memory =
        MemoryKey { tenant: "t".parse().unwrap(), caller: "user:a".parse().unwrap(), key: "k".parse().unwrap() };
    match family {
        Family::Meta => keys.global(family).text("applied"),
        Family::Tenant => keys.tenant(&tenant),
        Family::RetiredNode => keys.retired(NodeId(3)),
        Family::Change => keys.change(Revision(0x0506)),
        Family::Cluster => keys.global(family).text("stamp"),
        Family::StartDue | Family::EndDue => keys.due(family, Timestamp(0x0708), &tenant, &grant),
        Family::AdmittedNode => keys.admitted(NodeId(3)),
        Family::TupleDue => keys.tuple_due(Timestamp(0x0708), &tenant, &tuple),
        Family::Role => keys.role(&tenant, &role),
        Family::RoleHeir => keys.role_heirs(&tenant, &role).text("h"),
        Family::Grant => keys.grant(&tenant, &grant),
        Family::GrantBySubject => keys.grants_by_subject(&tenant, &tuple.subject).text("g"),
        Family::GrantByScope => keys.grants_by_scope(&tenant, &tuple.resource).text("g"),
        Family::GrantByRole => keys.grants_by_role(&tenant, &role).text("g"),
        Family::Tuple => keys.tuple(&tenant, &tuple),
        Family::TupleBySubject => keys.tuple_by_subject(&tenant, &tuple),
        Family::Schema => keys.schema(&tenant),
        Family::Remembered => keys.remembered(&memory),
        Family::RememberedByAge => keys.remembered_by_age(&memory, Revision(9)),
        Family::Totals => keys.of(&tenant, family),
        Family::Quotas => keys.quotas(&tenant),
        Family::NotBefore => keys.not_before(&tuple.resource),
        Family::RequestDue => keys.request_due(Timestamp(0x0708), &tenant, &grant),
        Family::Entitlement => keys.entitlement(&tenant, &entitlement),
        Family::EntitlementByWho => keys.entitlements_by_who(&tenant, &tuple.subject).text("e"),
        Family::AccessRequest => keys.access_request(&tenant, &grant),
        Family::OpenRequest => keys.open_requests(&tenant).text("g"),
        Family::UseToJudge => keys.uses_to_judge(&tenant, &tuple.resource).text("g"),
        Family::Terms => keys.terms(&tenant, &grant),
        Family::GrantByGroup => keys.grants_by_group(&tenant, &Group::Session("s".parse().unwrap())).text("g"),
        Family::Separation => keys.separation(&tenant, &"s".parse().unwrap()),
        Family::ElevatedOnly => keys.elevated_only(&tenant, &role),
        Family::External => keys.external(&tenant, &tuple.resource),
        Family::ExternalBySponsor => keys.sponsored(&tenant, &tuple.resource).object(&tuple.resource),
        Family::AccessReviewDue => keys.access_review_due(Timestamp(0x0708), &tenant, &"v".parse().unwrap()),
        Family::AccessReview => keys.access_review(&tenant, &"v".parse().unwrap()),
        Family::OpenAccessReview => keys.open_access_reviews(&tenant).text("v"),
        Family::ReviewedGrant => keys.reviewed_grant(&tenant, &"v".parse().unwrap(), &grant),
        Family::LastHeld => keys.held(&tenant, &entitlement, &tuple.resource).last_first(Timestamp(0x0708)).text("g"),
        Family::LockDue => keys.lock_due(Timestamp(0x0708), &tenant, &"l".parse().unwrap()),
        Family::Risk => keys.risk(&tenant, &tuple.resource),
        Family::Lock => keys.lock(&tenant, &"l".parse().unwrap()),
        Family::Webhook => keys.webhook(&tenant, &"w".parse().unwrap()),
        Family::WebhookProgress => keys.webhook_progress(&tenant, &"w".parse().unwrap()),
        Family::DeadLetter => {
            let place = EventPlace { revision: Revision(0x0506), effect: 7 };
            keys.dead_letter(&tenant, &"w".parse().unwrap(), place)
        }
        Family::RequestList => keys.requests(&tenant, List::Of(&tuple.subject)).text("g"),
        Family::Leaf => keys.leaf(0x0506),
        Family::TreeHash => keys.tree_hash(0x0506),
        Family::Salt => keys.salt_of(&tuple.resource),
        Family::Named => keys.named("user:~ab"),
        Family::LeafReason => keys.leaf_reason(0x0506),
        Family::WitnessedHead => keys.witnessed_head("a"),
        Family::History => keys.history(&tenant, &keys.role(&tenant, &role), Revision(5), Revision(6)),
    }
}

#[test]
fn keys_and_rows_match_golden_bytes() {
    let mut frozen = Frozen::new(include_str!("../../frozen/state-v1.txt"));
    let mut family = after(None);
    while let Some(one) = family {
        frozen.bytes(&format!("key/{one:?}"), key(one).as_bytes());
        assert_eq!(Family::of(key(one).as_bytes()), Some(one));
        family = after(Some(one));
    }
    // A relationship's row value is its qualifier, or empty if it is unconditional.
    frozen.bytes("row/Tuple", &row::encode(Revision(0x0506), &()));
    frozen.bytes("row/Tuple/qualified", &row::encode(Revision(0x0506), &crate::frozen::tuple().qualifier));
    let keys = Keys { group: GroupId(1) };
    for name in ["applied", "membership", "sum", "incoming", requests::MARK, super::erasure::CLEAN] {
        frozen.bytes(&format!("key/Meta/{name}"), keys.global(Family::Meta).text(name).as_bytes());
    }
    for name in ["id", "version", "stamp", "leases", "history", "trust", "rights", "tree", "erased"] {
        frozen.bytes(&format!("key/Cluster/{name}"), keys.global(Family::Cluster).text(name).as_bytes());
    }
    let (tenant, person, entitlement) = ("t".parse().unwrap(), "user:a".parse().unwrap(), "e".parse().unwrap());
    frozen.bytes("key/Cluster/holdings", keys.holdings_reduced(&tenant).as_bytes());
    for (name, list) in [
        ("open-of", List::OpenOf(&person)),
        ("open-by", List::OpenBy(&entitlement)),
        ("waiting", List::WaitingFor(&person)),
        ("waiting-for-many", List::WaitingForMany),
    ] {
        frozen.bytes(&format!("key/RequestList/{name}"), keys.requests(&tenant, list).text("g").as_bytes());
    }
    frozen.bytes("key/time-before-1970", keys.global(Family::EndDue).time(Timestamp(-1)).as_bytes());
    frozen.value("Totals", &Totals { sum: [4; 32], remembered: 300 });
    let applied: (u64, u64) = (2, 9);
    frozen.bytes("row/applied", &row::encode(Revision(9), &applied));
    frozen.bytes("row/lists", &row::encode(Revision(9), &requests::mark(9)));
    frozen.bytes("row/membership", &row::encode(Revision(9), &vec![1_u8, 2]));
    frozen.bytes("row/sum", &row::encode(Revision(9), &[4_u8; 32]));
    frozen.bytes("row/stamp", &row::encode(Revision(9), &-5_i64));
    frozen.bytes("row/nothing", &row::encode(Revision(9), &()));
    frozen.bytes("sum", &Sum::of_row(b"key", b"value").to_bytes());
    frozen.finish();
}
