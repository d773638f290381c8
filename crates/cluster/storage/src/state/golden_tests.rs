//! Golden encoding tests for the keys of every table, the store's internal values and the state hash.

use std::collections::BTreeSet;

use portcullis_machine::elevation::Group;
use portcullis_model::{EventPlace, GroupId, NodeId, Relationship, Revision, Timestamp};

use super::batch::Totals;
use super::keys::{Key, Keys, tag};
use super::table::{Global, Kind};
use super::tables::grant_lists::{ENDED_GRANT, GrantList};
use super::tables::requests::List;
use super::tables::{
    self, access_reviews, audit, cluster, constraints, deactivations, entitlements, externals, grants, idempotency,
    locks, moves, openfga, relationships, requests, risk, roles, shards, strict, tenants, webhooks,
};
use super::{Sum, row};
use crate::golden_tests::GoldenFile;
use crate::golden_tests::openfga::model_id;

const KEYS: Keys = Keys { group: GroupId(0x0102_0304) };
const AT: Timestamp = Timestamp(0x0708);

/// Returns a sample key of every global table, with its name in the golden file.
fn global_keys() -> Vec<(&'static str, Key)> {
    let (tenant, grant) = (&"t".parse().unwrap(), &"g".parse().unwrap());
    let tuple: &Relationship = &"group:g#member@user:a".parse().unwrap();
    vec![
        ("Meta", cluster::APPLIED.key(KEYS, Global, ())),
        ("Tenant", tenants::TENANT.key(KEYS, Global, tenant)),
        ("RetiredNode", cluster::RETIRED_NODE.key(KEYS, Global, NodeId(3))),
        ("Change", cluster::CHANGE.key(KEYS, Global, Revision(0x0506))),
        ("Cluster", cluster::STAMP.key(KEYS, Global, ())),
        ("AdmittedNode", cluster::ADMITTED_NODE.key(KEYS, Global, NodeId(3))),
        ("NotBefore", cluster::NOT_BEFORE.key(KEYS, Global, &tuple.resource)),
        ("StartDue", grants::START_DUE.key(KEYS, Global, (AT, tenant, grant))),
        ("EndDue", grants::END_DUE.key(KEYS, Global, (AT, tenant, grant))),
        ("TupleDue", relationships::TUPLE_DUE.key(KEYS, Global, (AT, tenant, tuple))),
        ("LockDue", locks::LOCK_DUE.key(KEYS, Global, (AT, tenant, &"l".parse().unwrap()))),
        ("RequestDue", requests::REQUEST_DUE.key(KEYS, Global, (AT, tenant, grant))),
        ("AccessReviewDue", access_reviews::ACCESS_REVIEW_DUE.key(KEYS, Global, (AT, tenant, &"v".parse().unwrap()))),
        ("Leaf", audit::LEAF.key(KEYS, Global, 0x0506)),
        ("TreeHash", audit::TREE_HASH.key(KEYS, Global, 0x0506)),
        ("Salt", audit::SALT.key(KEYS, Global, &tuple.resource)),
        ("Named", audit::NAMED.key(KEYS, Global, "user:~ab")),
        ("PrunedNames", audit::PRUNED_NAMES.key(KEYS, Global, Revision(0x0506))),
        ("HistoryHash", audit::HISTORY_HASH.key(KEYS, Global, Revision(0x0506))),
        ("LeafReason", audit::LEAF_REASON.key(KEYS, Global, 0x0506)),
        ("Previous", audit::PREVIOUS.key(KEYS, Global, Revision(0x0506))),
        ("WitnessedHead", audit::WITNESSED_HEAD.key(KEYS, Global, "a")),
        ("Shard", shards::SHARD.key(KEYS, Global, 0x0506)),
        ("Placement", shards::PLACEMENT.key(KEYS, Global, tenant)),
        ("Registration", shards::REGISTRATION.key(KEYS, Global, NodeId(3))),
        ("Owner", shards::OWNER.key(KEYS, Global, tenant)),
        ("StaleDues", tenants::STALE_DUES.key(KEYS, Global, tenant)),
        ("CompactionBacklog", cluster::COMPACTION_BACKLOG.key(KEYS, Global, (Revision(0x0506), 7))),
        ("Withheld", shards::WITHHELD.key(KEYS, Global, tenant)),
        ("ListedMove", moves::LISTED_MOVE.key(KEYS, Global, tenant)),
        ("Transit", moves::TRANSIT.key(KEYS, Global, tenant)),
        ("Arrival", moves::ARRIVAL.key(KEYS, tenant, ())),
    ]
}

/// Returns a sample key of every tenant table, with its name in the golden file.
fn tenant_keys() -> Vec<(&'static str, Key)> {
    let (tenant, role, grant) = (&"t".parse().unwrap(), &"r".parse().unwrap(), &"g".parse().unwrap());
    let (entitlement, review, webhook) = (&"e".parse().unwrap(), &"v".parse().unwrap(), &"w".parse().unwrap());
    let tuple: &Relationship = &"group:g#member@user:a".parse().unwrap();
    let (object, subject, name) = (&tuple.resource, &tuple.subject, &"k".parse().unwrap());
    let session = &Group::Session("s".parse().unwrap());
    let version = relationships::TUPLE.key(KEYS, tenant, tuple).version(Revision(5), Revision(6));
    let place = EventPlace { revision: Revision(0x0506), effect: 7 };
    vec![
        ("Role", roles::ROLE.key(KEYS, tenant, role)),
        ("RoleHeir", roles::ROLE_HEIR.key(KEYS, tenant, (role, &"h".parse().unwrap()))),
        ("Grant", grants::GRANT.key(KEYS, tenant, grant)),
        ("GrantBySubject", grants::GRANT_BY_SUBJECT.key(KEYS, tenant, (subject, grant))),
        ("GrantByScope", grants::GRANT_BY_SCOPE.key(KEYS, tenant, (object, grant))),
        ("GrantByRole", grants::GRANT_BY_ROLE.key(KEYS, tenant, (role, grant))),
        ("Lock", locks::LOCK.key(KEYS, tenant, &"l".parse().unwrap())),
        ("Risk", risk::RISK.key(KEYS, tenant, object)),
        ("Deactivation", tables::deactivations::DEACTIVATION.key(KEYS, tenant, object)),
        ("Route", tables::routes::ROUTE.key(KEYS, tenant, &"r".parse().unwrap())),
        ("Tuple", relationships::TUPLE.key(KEYS, tenant, tuple)),
        ("TupleBySubject", relationships::TUPLE_BY_SUBJECT.key(KEYS, tenant, tuple)),
        ("VersionBySubject", relationships::version_by_subject(version.as_bytes()).unwrap()),
        ("EndedGrant", ENDED_GRANT.key(KEYS, tenant, (GrantList::Subject(subject), grant))),
        ("Schema", relationships::SCHEMA.key(KEYS, tenant, ())),
        ("Remembered", idempotency::IDEMPOTENCY_RECORDS.key(KEYS, tenant, (subject, name))),
        ("RememberedByAge", idempotency::IDEMPOTENCY_RECORDS_BY_AGE.key(KEYS, tenant, (Revision(9), subject, name))),
        ("Totals", tenants::TOTALS.key(KEYS, tenant, ())),
        ("Quotas", tenants::QUOTAS.key(KEYS, tenant, ())),
        ("History", roles::ROLE.key(KEYS, tenant, role).version(Revision(5), Revision(6))),
        ("Entitlement", entitlements::ENTITLEMENT.key(KEYS, tenant, entitlement)),
        ("EntitlementByWho", entitlements::ENTITLEMENT_BY_WHO.key(KEYS, tenant, (subject, entitlement))),
        ("AccessRequest", requests::ACCESS_REQUEST.key(KEYS, tenant, grant)),
        ("OpenRequest", requests::OPEN_REQUEST.key(KEYS, tenant, grant)),
        ("UseToJudge", requests::UNREVIEWED_USE.key(KEYS, tenant, (object, grant))),
        ("RequestList", requests::REQUEST_LIST.key(KEYS, tenant, (List::Of(subject), grant))),
        ("Terms", constraints::TERMS.key(KEYS, tenant, grant)),
        ("GrantByGroup", constraints::GRANT_BY_GROUP.key(KEYS, tenant, (session, grant))),
        ("LastHeld", constraints::GRANT_END_BY_HOLDER.key(KEYS, tenant, ((entitlement, object), (AT, grant)))),
        ("Import", tables::imports::IMPORT.key(KEYS, tenant, ())),
        ("Separation", constraints::SEPARATION.key(KEYS, tenant, &"s".parse().unwrap())),
        ("ElevatedOnly", constraints::ELEVATED_ONLY.key(KEYS, tenant, role)),
        ("Strict", strict::STRICT.key(KEYS, tenant, entitlement)),
        ("StrictRequest", strict::STRICT_REQUEST.key(KEYS, tenant, grant)),
        ("Target", tables::targets::TARGET.key(KEYS, tenant, &"d".parse().unwrap())),
        ("Mirror", tables::targets::MIRROR.key(KEYS, tenant, (&"d".parse().unwrap(), grant))),
        ("RequestKeepAlive", requests::REQUEST_KEEP_ALIVE.key(KEYS, tenant, grant)),
        ("RequestGroups", requests::REQUEST_GROUPS.key(KEYS, tenant, grant)),
        ("RequestTerms", requests::REQUEST_TERMS.key(KEYS, tenant, grant)),
        ("External", externals::EXTERNAL.key(KEYS, tenant, object)),
        ("ExternalBySponsor", externals::EXTERNAL_BY_SPONSOR.key(KEYS, tenant, (object, object))),
        ("AccessReview", access_reviews::ACCESS_REVIEW.key(KEYS, tenant, review)),
        ("OpenAccessReview", access_reviews::OPEN_ACCESS_REVIEW.key(KEYS, tenant, review)),
        ("ReviewedGrant", access_reviews::REVIEWED_GRANT.key(KEYS, tenant, (review, grant))),
        ("Webhook", webhooks::WEBHOOK.key(KEYS, tenant, webhook)),
        ("WebhookProgress", webhooks::WEBHOOK_PROGRESS.key(KEYS, tenant, webhook)),
        ("DeadLetter", webhooks::DEAD_LETTER.key(KEYS, tenant, (webhook, place))),
        ("Discarded", webhooks::DISCARDED.key(KEYS, tenant, (webhook, Revision(0x0506)))),
        ("Store", openfga::STORE.key(KEYS, tenant, ())),
        ("Model", openfga::MODEL.key(KEYS, tenant, &model_id())),
        ("Assertions", openfga::ASSERTIONS.key(KEYS, tenant, &model_id())),
        ("StoreChange", openfga::STORE_CHANGE.key(KEYS, tenant, Revision(0x0506))),
    ]
}

/// Returns a sample key of every table about identity providers, with its name in the golden file.
fn idp_keys() -> Vec<(&'static str, Key)> {
    use portcullis_machine::idp::{Kind, Lookup};
    use tables::idp;
    let (tenant, id, text) = (&"t".parse().unwrap(), &"i".parse().unwrap(), || "a b".to_owned());
    let lookup = |lookup: Lookup| idp::SCIM_LOOKUP.key(KEYS, tenant, ((Kind::User, &lookup), id));
    vec![
        ("ScimSettings", idp::SCIM_SETTINGS.key(KEYS, tenant, ())),
        ("ScimEntry", idp::SCIM_ENTRY.key(KEYS, tenant, (Kind::Group, id))),
        ("ScimLookup/object", lookup(Lookup::Object("user:a".parse().unwrap()))),
        ("ScimLookup/name", lookup(Lookup::Name(text()))),
        ("ScimLookup/external", lookup(Lookup::ExternalId(text()))),
        ("ScimLookup/email", lookup(Lookup::Email(text()))),
        ("ScimOrder", idp::SCIM_ORDER.key(KEYS, tenant, (Kind::User, 0x0506))),
        ("ScimPosition", idp::SCIM_POSITION.key(KEYS, tenant, (Kind::User, id))),
        ("ScimCount", idp::SCIM_COUNT.key(KEYS, tenant, Kind::User)),
        ("Transmitter", idp::TRANSMITTER.key(KEYS, tenant, id)),
        ("Received", idp::RECEIVED.key(KEYS, tenant, &[7; 32])),
        ("ReceivedByAge", idp::RECEIVED_BY_AGE.key(KEYS, tenant, (AT, &[7; 32]))),
        ("ScimAlias", idp::SCIM_ALIAS.key(KEYS, tenant, &"user:a".parse().unwrap())),
        ("DeactivationOwner", deactivations::DEACTIVATION_OWNER.key(KEYS, tenant, &"user:a".parse().unwrap())),
        ("ScimAliasByUser", idp::SCIM_ALIAS_BY_USER.key(KEYS, tenant, (id, &"user:a".parse().unwrap()))),
    ]
}

#[test]
fn every_table_has_a_sample_key() {
    let sampled =
        global_keys().into_iter().chain(tenant_keys()).chain(idp_keys()).map(|(_, key)| tag(key.as_bytes()).unwrap());
    assert_eq!(sampled.collect::<BTreeSet<u8>>(), tables::all().map(|table| table.tag).collect());
}

/// Changing the kind of a table would change the state hash or the history of an existing cluster.
#[test]
fn table_kinds_never_change() {
    let tags = |kind| tables::all().filter(|table| table.kind == kind).map(|table| table.tag).collect::<BTreeSet<_>>();
    let hashed =
        [0x02, 0x03, 0x04, 0x05, 0x08, 0x0a, 0x0c, 0x40, 0x43, 0x70, 0x71, 0x72, 0x73, 0x7a, 0x80, 0x82, 0x8a, 0x8b];
    let idp = [0xa0, 0xa1, 0xa3, 0xa4, 0xa5, 0xa6, 0xa7, 0xa8, 0xa9, 0xaa, 0xab];
    let shards = [0x12, 0x13, 0x14, 0x15, 0x16, 0x17, 0x18, 0x45, 0x8f];
    let versioned = [
        0x10, 0x20, 0x24, 0x25, 0x26, 0x30, 0x32, 0x44, 0x5a, 0x5b, 0x5c, 0x5d, 0x60, 0x62, 0x65, 0x68, 0x69, 0x6a,
        0x6c, 0x6e, 0x98, 0xb0, 0xb1, 0xb2, 0xc0, 0xc1, 0xc2,
    ];
    assert_eq!(
        (tags(Kind::Hashed), tags(Kind::Versioned)),
        (hashed.into_iter().chain(idp).chain(shards).collect(), versioned.into())
    );
}

#[test]
fn keys_and_rows_match_golden_bytes() {
    let mut frozen = GoldenFile::new(include_str!("../../frozen/state-v1.txt"));
    for (name, key) in global_keys().into_iter().chain(tenant_keys()).chain(idp_keys()) {
        frozen.bytes(&format!("key/{name}"), key.as_bytes());
    }
    // A relationship's row value is its qualifier, or empty if it is unconditional.
    frozen.bytes("row/Tuple", &row::encode(Revision(0x0506), &()));
    frozen.bytes("row/Tuple/qualified", &row::encode(Revision(0x0506), &crate::golden_tests::tuple().qualifier));
    let keys = Keys { group: GroupId(1) };
    for (name, key) in [
        ("Meta/applied", cluster::APPLIED.key(keys, Global, ())),
        ("Meta/membership", cluster::MEMBERSHIP.key(keys, Global, ())),
        ("Meta/sum", cluster::STATE_HASH.key(keys, Global, ())),
        ("Meta/incoming", cluster::META.key(keys, Global, "incoming")),
        ("Meta/lists", super::reindex::MARK.key(keys, Global, ())),
        ("Meta/clean", cluster::PURGED.key(keys, Global, ())),
        ("Cluster/id", cluster::ID.key(keys, Global, ())),
        ("Cluster/version", cluster::VERSION.key(keys, Global, ())),
        ("Cluster/stamp", cluster::STAMP.key(keys, Global, ())),
        ("Cluster/leases", cluster::LEASES.key(keys, Global, ())),
        ("Cluster/history", cluster::HISTORY_FLOOR.key(keys, Global, ())),
        ("Cluster/trust", cluster::TRUST.key(keys, Global, ())),
        ("Cluster/rights", cluster::RIGHTS_REDUCED.key(keys, Global, ())),
        ("Cluster/tree", audit::TREE_SIZE.key(keys, Global, ())),
        ("Cluster/audit-floor", audit::AUDIT_FLOOR.key(keys, Global, ())),
        ("Cluster/erased", cluster::ERASED.key(keys, Global, ())),
        ("Cluster/shard-head", shards::HEAD.key(keys, Global, ())),
        ("Cluster/shard-progress", shards::PROGRESS.key(keys, Global, ())),
        ("Cluster/incarnation", shards::INCARNATION.key(keys, Global, ())),
        ("Cluster/root-recovery", shards::RECOVERY.key(keys, Global, ())),
        ("Cluster/recoveries", shards::RECOVERIES.key(keys, Global, ())),
        ("Cluster/root-history", shards::ROOT_HISTORY.key(keys, Global, ())),
    ] {
        frozen.bytes(&format!("key/{name}"), key.as_bytes());
    }
    let (tenant, person, entitlement) = ("t".parse().unwrap(), "user:a".parse().unwrap(), "e".parse().unwrap());
    frozen.bytes("key/Cluster/holdings", cluster::HOLDINGS_REDUCED.key(keys, &tenant, ()).as_bytes());
    for (name, list) in [
        ("open-of", List::OpenOf(&person)),
        ("open-by", List::OpenBy(&entitlement)),
        ("waiting", List::WaitingFor(&person)),
        ("waiting-for-many", List::WaitingForMany),
    ] {
        frozen.bytes(
            &format!("key/RequestList/{name}"),
            requests::REQUEST_LIST.under(keys, &tenant, list).text("g").as_bytes(),
        );
    }
    frozen.bytes("key/time-before-1970", grants::END_DUE.prefix(keys, Global).time(Timestamp(-1)).as_bytes());
    frozen.value("PrunedNames", &super::leaf_reasons::PrunedNames { salt: [4; 16], digests: vec![[5; 8]] });
    let floor = super::AuditFloor { index: 7, revision: Revision(9), time: "t".into(), sweep: Some("s".into()) };
    frozen.value("AuditFloor", &floor);
    frozen.value("StaleDues", &super::stale_dues::StaleDues { tenant, index: 9, after: vec![5] });
    frozen.value("Totals", &Totals { sum: [4; 32], idempotency_record: 300 });
    let applied: (u64, u64) = (2, 9);
    frozen.bytes("row/applied", &row::encode(Revision(9), &applied));
    frozen.bytes("row/lists", &row::encode(Revision(9), &(1_u32, 9_u64)));
    frozen.bytes("row/membership", &row::encode(Revision(9), &vec![1_u8, 2]));
    frozen.bytes("row/sum", &row::encode(Revision(9), &[4_u8; 32]));
    frozen.bytes("row/stamp", &row::encode(Revision(9), &-5_i64));
    frozen.bytes("row/StoreChange", &row::encode(Revision(9), &(Revision(9), AT)));
    frozen.bytes("row/nothing", &row::encode(Revision(9), &()));
    frozen.bytes("sum", &Sum::of_row(b"key", b"value").to_bytes());
    frozen.finish();
}
