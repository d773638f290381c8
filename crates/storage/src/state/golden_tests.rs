//! Golden encoding tests for the keys of every table, the store's internal values and the state hash.

use portcullis_machine::IdempotencyRecordKey;
use portcullis_machine::elevation::Group;
use portcullis_model::{EventPlace, GroupId, NodeId, Relationship, Revision, Timestamp};

use super::Sum;
use super::batch::Totals;
use super::keys::{Key, Keys, Table};
use super::requests::{self, List};
use super::row;
use crate::golden_tests::GoldenFile;

/// Returns the table after `previous`, so that every table gets a sample key.
fn after(previous: Option<Table>) -> Option<Table> {
    Some(match previous {
        None => Table::Meta,
        Some(Table::Meta) => Table::Tenant,
        Some(Table::Tenant) => Table::RetiredNode,
        Some(Table::RetiredNode) => Table::Change,
        Some(Table::Change) => Table::Cluster,
        Some(Table::Cluster) => Table::StartDue,
        Some(Table::StartDue) => Table::EndDue,
        Some(Table::EndDue) => Table::AdmittedNode,
        Some(Table::AdmittedNode) => Table::TupleDue,
        Some(Table::TupleDue) => Table::NotBefore,
        Some(Table::NotBefore) => Table::LockDue,
        Some(Table::LockDue) => Table::Role,
        Some(Table::Role) => Table::RoleHeir,
        Some(Table::RoleHeir) => Table::Grant,
        Some(Table::Grant) => Table::GrantBySubject,
        Some(Table::GrantBySubject) => Table::GrantByScope,
        Some(Table::GrantByScope) => Table::GrantByRole,
        Some(Table::GrantByRole) => Table::Lock,
        Some(Table::Lock) => Table::Tuple,
        Some(Table::Tuple) => Table::TupleBySubject,
        Some(Table::TupleBySubject) => Table::Schema,
        Some(Table::Schema) => Table::Remembered,
        Some(Table::Remembered) => Table::RememberedByAge,
        Some(Table::RememberedByAge) => Table::Totals,
        Some(Table::Totals) => Table::Quotas,
        Some(Table::Quotas) => Table::History,
        Some(Table::History) => Table::RequestDue,
        Some(Table::RequestDue) => Table::Entitlement,
        Some(Table::Entitlement) => Table::EntitlementByWho,
        Some(Table::EntitlementByWho) => Table::AccessRequest,
        Some(Table::AccessRequest) => Table::OpenRequest,
        Some(Table::OpenRequest) => Table::UseToJudge,
        Some(Table::UseToJudge) => Table::Terms,
        Some(Table::Terms) => Table::GrantByGroup,
        Some(Table::GrantByGroup) => Table::LastHeld,
        Some(Table::LastHeld) => Table::Separation,
        Some(Table::Separation) => Table::ElevatedOnly,
        Some(Table::ElevatedOnly) => Table::External,
        Some(Table::External) => Table::ExternalBySponsor,
        Some(Table::ExternalBySponsor) => Table::AccessReviewDue,
        Some(Table::AccessReviewDue) => Table::AccessReview,
        Some(Table::AccessReview) => Table::OpenAccessReview,
        Some(Table::OpenAccessReview) => Table::ReviewedGrant,
        Some(Table::ReviewedGrant) => Table::Webhook,
        Some(Table::Webhook) => Table::WebhookProgress,
        Some(Table::WebhookProgress) => Table::DeadLetter,
        Some(Table::DeadLetter) => Table::RequestList,
        Some(Table::RequestList) => Table::Leaf,
        Some(Table::Leaf) => Table::TreeHash,
        Some(Table::TreeHash) => Table::Salt,
        Some(Table::Salt) => Table::Named,
        Some(Table::Named) => Table::LeafReason,
        Some(Table::LeafReason) => Table::WitnessedHead,
        Some(Table::WitnessedHead) => Table::Risk,
        Some(Table::Risk) => return None,
    })
}

fn key(family: Table) -> Key {
    let keys = Keys { group: GroupId(0x0102_0304) };
    let tenant = "t".parse().unwrap();
    let (role, grant) = ("r".parse().unwrap(), "g".parse().unwrap());
    let entitlement = "e".parse().unwrap();
    let tuple: Relationship = "group:g#member@user:a".parse().unwrap();
    let memory = IdempotencyRecordKey {
        tenant: "t".parse().unwrap(),
        caller: "user:a".parse().unwrap(),
        key: "k".parse().unwrap(),
    };
    match family {
        Table::Meta => keys.global(family).text("applied"),
        Table::Tenant => keys.tenant(&tenant),
        Table::RetiredNode => keys.retired(NodeId(3)),
        Table::Change => keys.change(Revision(0x0506)),
        Table::Cluster => keys.global(family).text("stamp"),
        Table::StartDue | Table::EndDue => keys.due(family, Timestamp(0x0708), &tenant, &grant),
        Table::AdmittedNode => keys.admitted(NodeId(3)),
        Table::TupleDue => keys.tuple_due(Timestamp(0x0708), &tenant, &tuple),
        Table::Role => keys.role(&tenant, &role),
        Table::RoleHeir => keys.role_heirs(&tenant, &role).text("h"),
        Table::Grant => keys.grant(&tenant, &grant),
        Table::GrantBySubject => keys.grants_by_subject(&tenant, &tuple.subject).text("g"),
        Table::GrantByScope => keys.grants_by_scope(&tenant, &tuple.resource).text("g"),
        Table::GrantByRole => keys.grants_by_role(&tenant, &role).text("g"),
        Table::Tuple => keys.tuple(&tenant, &tuple),
        Table::TupleBySubject => keys.tuple_by_subject(&tenant, &tuple),
        Table::Schema => keys.schema(&tenant),
        Table::Remembered => keys.remembered(&memory),
        Table::RememberedByAge => keys.remembered_by_age(&memory, Revision(9)),
        Table::Totals => keys.of(&tenant, family),
        Table::Quotas => keys.quotas(&tenant),
        Table::NotBefore => keys.not_before(&tuple.resource),
        Table::RequestDue => keys.request_due(Timestamp(0x0708), &tenant, &grant),
        Table::Entitlement => keys.entitlement(&tenant, &entitlement),
        Table::EntitlementByWho => keys.entitlements_by_who(&tenant, &tuple.subject).text("e"),
        Table::AccessRequest => keys.access_request(&tenant, &grant),
        Table::OpenRequest => keys.open_requests(&tenant).text("g"),
        Table::UseToJudge => keys.uses_to_judge(&tenant, &tuple.resource).text("g"),
        Table::Terms => keys.terms(&tenant, &grant),
        Table::GrantByGroup => keys.grants_by_group(&tenant, &Group::Session("s".parse().unwrap())).text("g"),
        Table::Separation => keys.separation(&tenant, &"s".parse().unwrap()),
        Table::ElevatedOnly => keys.elevated_only(&tenant, &role),
        Table::External => keys.external(&tenant, &tuple.resource),
        Table::ExternalBySponsor => keys.sponsored(&tenant, &tuple.resource).object(&tuple.resource),
        Table::AccessReviewDue => keys.access_review_due(Timestamp(0x0708), &tenant, &"v".parse().unwrap()),
        Table::AccessReview => keys.access_review(&tenant, &"v".parse().unwrap()),
        Table::OpenAccessReview => keys.open_access_reviews(&tenant).text("v"),
        Table::ReviewedGrant => keys.reviewed_grant(&tenant, &"v".parse().unwrap(), &grant),
        Table::LastHeld => keys.held(&tenant, &entitlement, &tuple.resource).last_first(Timestamp(0x0708)).text("g"),
        Table::LockDue => keys.lock_due(Timestamp(0x0708), &tenant, &"l".parse().unwrap()),
        Table::Risk => keys.risk(&tenant, &tuple.resource),
        Table::Lock => keys.lock(&tenant, &"l".parse().unwrap()),
        Table::Webhook => keys.webhook(&tenant, &"w".parse().unwrap()),
        Table::WebhookProgress => keys.webhook_progress(&tenant, &"w".parse().unwrap()),
        Table::DeadLetter => {
            let place = EventPlace { revision: Revision(0x0506), effect: 7 };
            keys.dead_letter(&tenant, &"w".parse().unwrap(), place)
        }
        Table::RequestList => keys.requests(&tenant, List::Of(&tuple.subject)).text("g"),
        Table::Leaf => keys.leaf(0x0506),
        Table::TreeHash => keys.tree_hash(0x0506),
        Table::Salt => keys.salt_of(&tuple.resource),
        Table::Named => keys.named("user:~ab"),
        Table::LeafReason => keys.leaf_reason(0x0506),
        Table::WitnessedHead => keys.witnessed_head("a"),
        Table::History => keys.history(&tenant, &keys.role(&tenant, &role), Revision(5), Revision(6)),
    }
}

#[test]
fn keys_and_rows_match_golden_bytes() {
    let mut frozen = GoldenFile::new(include_str!("../../frozen/state-v1.txt"));
    let mut family = after(None);
    while let Some(one) = family {
        frozen.bytes(&format!("key/{one:?}"), key(one).as_bytes());
        assert_eq!(Table::of(key(one).as_bytes()), Some(one));
        family = after(Some(one));
    }
    // A relationship's row value is its qualifier, or empty if it is unconditional.
    frozen.bytes("row/Tuple", &row::encode(Revision(0x0506), &()));
    frozen.bytes("row/Tuple/qualified", &row::encode(Revision(0x0506), &crate::golden_tests::tuple().qualifier));
    let keys = Keys { group: GroupId(1) };
    for name in ["applied", "membership", "sum", "incoming", requests::MARK, super::erasure::CLEAN] {
        frozen.bytes(&format!("key/Meta/{name}"), keys.global(Table::Meta).text(name).as_bytes());
    }
    for name in ["id", "version", "stamp", "leases", "history", "trust", "rights", "tree", "erased"] {
        frozen.bytes(&format!("key/Cluster/{name}"), keys.global(Table::Cluster).text(name).as_bytes());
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
    frozen.bytes("key/time-before-1970", keys.global(Table::EndDue).time(Timestamp(-1)).as_bytes());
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
