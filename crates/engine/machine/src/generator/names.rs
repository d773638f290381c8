//! The names that generated commands use. Some are prefixes of others, to expose ambiguous key encodings.

use portcullis_model::{GrantFilter, Relationship, RelationshipFilter, TenantId};

use crate::IdempotencyRecordKey;

pub const TENANTS: [&str; 5] = ["default", "system", "t", "t1", "t10"];
pub const ROLES: [&str; 4] = ["r", "r1", "r10", "r-"];
pub const GRANTS: [&str; 12] = ["g", "g1", "g10", "g2", "g3", "g4", "g5", "g6", "g7", "g8", "g9", "g-"];
pub const LOCKS: [&str; 4] = ["l", "l1", "l10", "l-"];
pub const SUBJECTS: [&str; 5] = ["user:a", "user:ab", "user:*", "group:g#member", "group:g1#member"];
/// The subjects that get risk scores.
pub const SCORED: [&str; 2] = ["user:a", "user:ab"];
pub const SCOPES: [&str; 4] = ["document:a", "document:ab", "folder:f", "folder:f1"];
/// Each of these schemas allows all relationships that are written without a schema, and more.
pub const SCHEMAS: [&str; 2] = [
    "use expiration caveat c(k int) { k == 1 } caveat safe(subject_risk int) { subject_risk < 50 } definition user {}
     definition group { relation member: user | user with c | user with safe | user with expiration | user:* | group#member }
     definition folder { relation parent: folder permission view = nil permission edit = parent->edit permission burn = nil }
     definition document { relation parent: folder permission view = parent->view permission edit = nil permission burn = nil }",
    "use expiration caveat c(k int) { k == 1 } caveat safe(subject_risk int) { subject_risk < 50 } definition user {}
     definition group { relation member: user | user with c | user with safe | user with expiration | user:* | group#member }
     definition folder { relation parent: folder permission view = parent->edit permission edit = nil permission burn = nil }
     definition document { relation parent: folder permission view = nil permission edit = nil permission burn = nil }",
];
pub const CALLERS: [&str; 2] = ["user:admin", "user:admin2"];
pub const IDEMPOTENCY_KEYS: [&str; 4] = ["k", "k1", "k10", "!"];

/// The relationships that are written.
pub fn relationships() -> Vec<Relationship> {
    let mut all: Vec<Relationship> = Vec::new();
    for subject in SUBJECTS {
        all.extend(["group:g", "group:g1"].map(|group| format!("{group}#member@{subject}").parse().unwrap()));
    }
    for (child, parent) in [("document:a", "folder:f"), ("document:ab", "folder:f1"), ("folder:f", "folder:f1")] {
        all.push(format!("{child}#parent@{parent}").parse().unwrap());
    }
    all
}

/// Every form of relationship filter, including some that match nothing.
pub fn relationship_filters() -> Vec<RelationshipFilter> {
    let texts = [
        "*",
        "group",
        "document",
        "folder",
        "grou",
        "group:g",
        "group:g1",
        "group:g2",
        "document:a",
        "document:ab",
        "*#member",
        "*#parent",
        "group:g#member",
        "*@user:a",
        "*@user:ab",
        "*@user:*",
        "*@group:g#member",
        "group:g1@user:ab",
        "group@user:a",
        "*#member@user:a",
        "document:a#parent@folder:f",
        "document#parent@folder:f",
    ];
    texts.map(|text| text.parse().unwrap()).into()
}

/// Every form of grant filter.
pub fn grant_filters() -> Vec<GrantFilter> {
    let mut all = vec![GrantFilter::default()];
    let subjects = SUBJECTS.map(|subject| Some(subject.parse().unwrap()));
    all.extend(subjects.clone().map(|subject| GrantFilter { subject, ..GrantFilter::default() }));
    all.extend(ROLES.map(|name| GrantFilter { role: name.parse().ok(), ..GrantFilter::default() }));
    all.extend(SCOPES.map(|scope| GrantFilter { scope: Some(scope.parse().unwrap()), ..GrantFilter::default() }));
    let subject = subjects[0].clone();
    all.push(GrantFilter { subject: subject.clone(), role: "r".parse().ok(), scope: None });
    all.push(GrantFilter { subject, role: "r".parse().ok(), scope: Some("document:a".parse().unwrap()) });
    all
}

/// Every idempotency record key that the commands can use in a tenant.
pub fn memory_keys(tenant: &TenantId) -> Vec<IdempotencyRecordKey> {
    let of = |caller: &str, key: &str| IdempotencyRecordKey {
        tenant: tenant.clone(),
        caller: caller.parse().unwrap(),
        key: key.parse().unwrap(),
    };
    CALLERS.iter().flat_map(|caller| IDEMPOTENCY_KEYS.map(|key| of(caller, key))).collect()
}
