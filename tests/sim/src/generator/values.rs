//! The values of fields, by their names and types. Pools are small, so that calls collide. A field that is not named here
//! gets a general value of its type.

mod parties;
pub(super) mod stores;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use portcullis_model::{AccessRequest, PermissionPattern, Timestamp};
use prost_reflect::Kind;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::{Value, json};

use super::callers::{self, Proof, ROOT};
use super::features::{OTHER_SHARD, OTHER_TENANT, SHARD, TENANT, pick};
use super::idp;
use super::model::{Decision, Question, SYSTEM, type_of};
use super::request::Draw;

/// The users that have credentials.
pub(super) const USERS: [&str; 4] = ["user:ann", "user:bob", "user:cy", "user:dee"];
/// The users that administer the tenant in an episode about parties. The others only review.
pub(super) const ADMINISTRATORS: [&str; 2] = ["user:ann", "user:cy"];
/// A user that few requests name, so that it can be erased.
const STRANGER: &str = "user:eve";
pub(super) const RESOURCES: [&str; 4] = ["document:a", "document:b", "folder:x", "folder:y"];
pub(super) const ROLES: [&str; 3] = ["viewer", "editor", "owner"];
const PERMISSIONS: [&str; 4] = ["view", "view", "edit", "share"];
const GROUPS: [&str; 3] = ["group:eng#member", "group:eng#member", "group:ops#member"];
const SYSTEM_ROLES: [&str; 8] = ["admin", "admin", "granter", "reader", "reviewer", "escalate", "viewer", "editor"];
/// The services whose objects are named by their subjects.
const BY_SUBJECT: [&str; 3] = ["ExternalSubjects", "Offboarding", "RiskScores"];
/// The value of every `metadata` field.
pub(super) const METADATA: &str = r#"{"ticket":"OPS-1"}"#;
/// The conditions of entitlements that depend only on the duration. The checks of temporary access evaluate these.
pub(super) const LONG: &str = r#"duration > duration("5s")"#;
pub(super) const SHORT: &str = r#"duration <= duration("5s")"#;
/// The conditions that a grant can come to meet after it was given, and the age from which it meets the first.
pub(super) const AGED: &str = r#"now - start > duration("100ms")"#;
pub(super) const AGED_MS: i64 = 100;
pub(super) const FOR_BOB: &str = r#"beneficiary == "user:bob""#;

/// The range of lease lengths. A cluster that is healed has time for the longest to end.
const LEASE_MIN: Duration = Duration::from_millis(600);
const LEASE_MAX: Duration = Duration::from_secs(12);
const DAY_MS: i64 = 86_400_000;

impl Draw<'_> {
    pub(super) fn text(&mut self, message: &str, field: &str) -> String {
        match (message, field.strip_prefix("optional_").unwrap_or(field)) {
            (_, "tenant" | "default_tenant") => self.tenant.to_owned(),
            ("ConfiguredRole", "id") | (_, "delete_roles") => self.pick(&[ROLES[0], ROLES[1], ROLES[2], "extra"]),
            (_, "id" | "delete_entitlements" | "delete_separations" | "delete_routes")
                if self.method.name() == "ApplyConfiguration" =>
            {
                self.pick(&["a", "a", "b"])
            }
            (_, "expected_digest") => self.recalled("digest"),
            (_, "id" | "ids" | "delete_ids") => self.id(),
            (_, "name" | "shard") if self.method.service() == "Shards" || message == "CreateTenantRequest" => {
                self.pick(&[SHARD, SHARD, SHARD, OTHER_SHARD, "root"])
            }
            (_, "caller") if self.chance(0.3) => self.key(),
            ("CreateLockRequest", "target") | ("DeactivateSubjectRequest", "subject")
                if !self.callers.keys.is_empty() && self.chance(0.1) =>
            {
                format!("api_key:{}", self.key())
            }
            ("DecideAccessReviewRequest", "grants") if self.chance(0.95) => {
                let records = self.state.records(self.tenant);
                let reviewed = records.reviewed.iter().filter(|(review, _)| records.reviews.get(review) == Some(&true));
                self.existing(reviewed.map(|(_, grant)| (grant.clone(), String::new())).collect())
            }
            ("AcquireFencingTokenRequest", "name") => self.pick(&["sync", "sync", "other"]),
            ("DeleteObjectRequest", "object") => match self.rng.random_range(0..4) {
                0 => self.user(),
                1 => self.pick(&["group:eng", "group:ops"]),
                _ => self.resource(),
            },
            ("ReplaceSubjectsRequest", "relation") if self.chance(0.9) => {
                self.pick(if self.has_schema() { &["viewer"] } else { &["parent"] })
            }
            ("ReplaceSubjectsRequest", "subjects") => {
                let other = self.relationship(true);
                match other.split_once('@') {
                    Some((_, subject)) if self.has_schema() => subject.to_owned(),
                    _ => self.pick(&RESOURCES[2..]),
                }
            }
            (_, "grant" | "grants" | "grant_id") => self.grant(),
            (_, "who") if self.chance(0.3) => "user:*".to_owned(),
            (_, "who" | "reviewers") if self.chance(0.65) => GROUPS[0].to_owned(),
            ("Transmitter", "subject") => self.pick(&["user:{sub}", "user:{sub}", "scim"]),
            ("EraseSubjectsRequest", "subjects") if self.chance(0.7) => STRANGER.to_owned(),
            ("CreateGrantRequest" | "GrantFilter" | "RelationshipFilter", "subject") | (_, "who" | "reviewers") => {
                self.subject()
            }
            (_, "subject") if BY_SUBJECT.contains(&self.method.service()) && !self.method.creates() => {
                self.known(self.method.service())
            }
            (_, "entitlement") => self.known("Entitlements"),
            ("EraseSubjectsRequest", "subjects")
            | (_, "subject" | "beneficiary" | "sponsor" | "actor" | "admin" | "caller") => self.user(),
            ("Route", "permission") if self.chance(0.3) => self.pick(&["@public", "@preflight"]),
            ("Route", "resource") if self.chance(0.3) => String::new(),
            (_, "target") if self.chance(0.7) => self.subject(),
            (_, "scope" | "resource" | "target" | "within") => self.resource(),
            (_, "role" | "roles" | "inherits" | "add_inherits" | "remove_inherits") => self.role(),
            (_, "permissions" | "add_permissions" | "remove_permissions") => self.pattern(),
            (
                "ListResourcesRequest" | "ListSubjectsRequest" | "ExplainRequest" | "LookupPermissionsRequest",
                "relationships",
            ) => self.relationship(false),
            (_, "relationship" | "relationships") => self.relationship(!message.contains("Contextual")),
            (_, "schema" | "comparison_schema") => schema(self.rng),
            (_, "reason") => format!("reason {:08x}", self.rng.random::<u32>()),
            (_, "idempotency_key") if self.chance(0.9) => {
                let leaver = if let Some(leaver) = self.features.leaver
                    && self.chance(0.2)
                {
                    leaver
                } else {
                    ""
                };
                format!("key-{:08x}/{leaver}", self.rng.random::<u32>())
            }
            (_, "permissions_digest") if self.chance(0.97) => self.permissions_digest(),
            (_, "jwks") => callers::key_set(),
            (_, "token" | "since" | "at_least_as_fresh" | "at_exact") => self.recalled("token"),
            (_, "page_token") => self.recalled("next_page_token"),
            (_, "public_keys") => self.recalled("public_key"),
            (_, "checkpoint" | "previous_checkpoint") => self.recalled("checkpoint"),
            (_, field) => self.pick(pool(field)),
        }
    }

    /// Adds a guard to the options of a write: usually one that allows now, and none if that is not found.
    pub(super) fn add_guard(&mut self, options: &mut Value) {
        let is_any = self.chance(0.15);
        for _ in 0..20 {
            let (subject, permission, resource) = (self.pick(&USERS), self.pick(&PERMISSIONS), self.pick(&RESOURCES));
            let id = format!("check:{resource}#{permission}@{subject}");
            let question = Question { tenant: self.tenant.to_owned(), subject, permission, resource, ..<_>::default() };
            if is_any || self.state.at(self.now_ms).answer(&question) == Ok(Decision::Allow) {
                options["preconditions"] = json!([{"grant": id, "expectation": "EXPECTATION_EXISTS"}]);
                return;
            }
        }
    }

    pub(super) fn number(&mut self, message: &str, field: &str) -> u64 {
        let pool: &[u64] = match (message, field) {
            // Clocks drift by up to 1%, and the promise does not hold for a smaller bound.
            (_, "drift_ppm") => &[10_000, 20_000, 4_000_000],
            ("Quotas", "storage_bytes") => &[0, 1_000, 1_000_000],
            ("Quotas", "writes_per_second" | "checks_per_second") => &[20, 100_000, 100_000],
            ("Quotas", _) => &[0, 2, 6, 20],
            (_, "score") => &[10, 80],
            (_, "approvals" | "denials") => &[1, 1, 2, 2, 2],
            (_, "max") => &[1, 1, 1, 2],
            ("CreateShardRequest", "nodes") => &[1, 1, 1, 1, 9],
            (_, "nodes" | "to") => &[1, 1, 2, 3, 9],
            _ => &[1, 1, 2, 3],
        };
        pick(self.rng, pool)
    }

    pub(super) fn duration(&mut self, field: &str) -> String {
        if field == "length" {
            // A shorter lease takes effect only when the longer ones have ended, so lengths mostly grow.
            let length = self
                .state
                .lease_length
                .unwrap_or(Duration::from_secs(2))
                .mul_f64(pick(self.rng, &[0.25, 2.0, 3.0, 3.0]));
            return format!("{:.3}s", length.clamp(LEASE_MIN, LEASE_MAX).as_secs_f64());
        }
        self.pick(match field {
            "renewal" => &["0.1s", "0.25s", "0.5s"],
            "lag" | "checkpoint_every" | "heartbeat_interval" => &["0.2s", "0.5s"],
            "min_duration" => &["0.2s", "1s"],
            "default_duration" => &["1s", "4s", "4s"],
            "max_duration" => &["4s", "60s", "3600s"],
            "max_total" => &["60s", "3600s", "7200s"],
            _ => &["1s", "4s", "4s", "60s", "600s"],
        })
    }

    pub(super) fn timestamp(&mut self, field: &str) -> String {
        let offsets: &[i64] = match field {
            "time" | "since" | "at_exact_time" => &[-2_000, -200, -200, 9_000],
            _ => &[-2_000, 500, 3_000, 3_000, 60_000, 300 * DAY_MS],
        };
        Timestamp(self.now_ms + pick(self.rng, offsets)).to_string()
    }

    /// Returns a value at the edge of a type's range, or a malformed one.
    pub(super) fn extreme(&mut self, field: &str, kind: &Kind) -> Option<Value> {
        let pool = match kind {
            // An empty tenant means `default`, which belongs to the simulation's other clients.
            _ if ["tenant", "default_tenant", "drift_ppm", "metadata", "reason", "idempotency_key", "length"]
                .contains(&field) =>
            {
                return None;
            }
            Kind::String => json!(["", "user:*", "user:root", "group:eng", "a b", "\u{0}", "x".repeat(1_100)]),
            Kind::Uint32 => json!([0, 1_000, u32::MAX]),
            Kind::Uint64 => json!([0, u64::MAX / 2, u64::MAX]),
            Kind::Enum(_) => json!([0, 99]),
            Kind::Message(message) if message.name() == "Duration" => {
                json!(["0s", "0.001s", "-1s", "31622400s", "315576000000s"])
            }
            Kind::Message(message) if message.name() == "Timestamp" => {
                json!(["0001-01-01T00:00:00Z", "1970-01-01T00:00:00Z", "9999-12-30T00:00:00Z"])
            }
            _ => return None,
        };
        pool.as_array()?.choose(self.rng).cloned()
    }

    pub(super) fn authzed_object(&mut self, field: &str) -> Value {
        authzed_object(&if field == "object" { self.user() } else { self.resource() })
    }

    pub(super) fn authzed_relationship(&mut self) -> Value {
        let text = self.relationship(false);
        let parts = text.split_once('@').and_then(|(left, subject)| Some((left.split_once('#')?, subject)));
        let ((resource, relation), subject) = parts.expect("INVARIANT: a relationship has three parts");
        let (object, members) = subject.split_once('#').unwrap_or((subject, ""));
        let subject = json!({"object": authzed_object(object), "optional_relation": members});
        json!({"resource": authzed_object(resource), "relation": relation, "subject": subject})
    }

    /// Returns a check about the tenant.
    pub(super) fn question(&mut self) -> Question {
        let (subject, resource) = (self.user(), self.resource());
        let permission = if type_of(&resource) == "tenant" { "read".to_owned() } else { self.pick(&PERMISSIONS) };
        let mut contextual = Vec::new();
        if self.chance(0.25) {
            let direct = format!("{resource}#viewer@{subject}");
            contextual.push(if self.has_schema() && self.chance(0.5) { direct } else { self.relationship(false) });
        }
        let open = pick(self.rng, &[None, None, Some(true), Some(false)]);
        let model = match self.stored_model() {
            Some(model) if self.chance(0.6) => Some(model),
            _ => None,
        };
        Question { tenant: self.tenant.to_owned(), model, subject, permission, resource, open, contextual }
    }

    /// Returns the digest for the newest open request, which is one of the two that are usually reviewed.
    fn permissions_digest(&self) -> String {
        let records = self.state.records(self.tenant);
        let newest =
            records.requests.values().map(|it| &it.record).filter(|it| it.is_open()).max_by_key(|it| it.created);
        let names = newest.map_or_default(|it| self.state.tenant(self.tenant).permissions_of(it.role.as_str()));
        let ordered: BTreeSet<PermissionPattern> = names.iter().filter_map(|name| name.parse().ok()).collect();
        portcullis_service::permissions_digest(&ordered.iter().map(ToString::to_string).collect::<Vec<_>>())
    }

    /// Returns the id of what the request is about: usually one that exists, unless the request creates it.
    fn id(&mut self) -> String {
        let creates = self.method.creates() && self.chance(0.97);
        match self.method.service() {
            "Grants" | "AccessRequests" if creates && self.tenant == SYSTEM && self.chance(0.1) => {
                format!("api_key.{}.{}", self.key(), self.rng.random_range(2..=3))
            }
            "Grants" | "AccessRequests" | "AccessReviews" if creates => format!("n{}", self.rng.random_range(0..2_000)),
            "Grants" => self.grant(),
            "AccessRequests" => {
                let (records, any) = (self.state.records(self.tenant), self.chance(0.03));
                let mut open: Vec<_> =
                    records.requests.values().map(|it| &it.record).filter(|it| any || it.is_open()).collect();
                let is_current = |request: &AccessRequest| {
                    let entitlement = records.entitlements.get(request.entitlement.as_str());
                    request.awaits_judgement()
                        || entitlement.is_some_and(|it| it.modified == request.entitlement_version)
                };
                open.sort_by_key(|request| Reverse((is_current(request), request.created)));
                self.is_vain |= !open.first().is_some_and(|request| is_current(request));
                open.truncate(if any { usize::MAX } else { 2 });
                self.existing(
                    open.iter().map(|request| (request.id.to_string(), request.beneficiary.to_string())).collect(),
                )
            }
            "AccessReviews" => {
                let (records, any) = (self.state.records(self.tenant), self.chance(0.03));
                let open = records.reviews.iter().filter(|(_, is_open)| any || **is_open);
                self.existing(open.map(|(id, _)| (id.clone(), String::new())).collect())
            }
            "Roles" if creates => {
                let role = self.pick(&[ROLES[0], ROLES[1], ROLES[2], "extra"]);
                self.is_vain |= self.state.tenant(self.tenant).roles.contains_key(&role);
                role
            }
            "Roles" => self.role(),
            "Tenants" | "Shards" => self.pick(&[TENANT, TENANT, TENANT, OTHER_TENANT, OTHER_TENANT, SYSTEM]),
            "Credentials" => self.key(),
            service if !self.method.creates() => self.known(service),
            service => {
                let id = self.pick(&["a", "a", "b"]);
                self.is_vain |= self.method.name().starts_with("Create")
                    && self.memory.contains(&format!("{} {service}", self.tenant), &id);
                id
            }
        }
    }

    /// Returns the name of something that a service has created.
    fn known(&mut self, service: &str) -> String {
        let known = self.recalled(&format!("{} {service}", self.tenant));
        self.is_vain |= known.is_empty();
        if known.is_empty() {
            self.pick(if BY_SUBJECT.contains(&service) { &USERS } else { &["a", "b"] })
        } else {
            known
        }
    }

    fn grant(&mut self) -> String {
        let (tenant, records) = (self.state.tenant(self.tenant), self.state.records(self.tenant));
        if self.chance(0.05) {
            return self.existing(records.terms.keys().map(|id| (id.clone(), String::new())).collect());
        }
        let needs_request = ["RenewGrant", "KeepGrantAlive", "ConsumeGrant"].contains(&self.method.name());
        let (any, requested) = (self.chance(0.05), needs_request && self.chance(0.95));
        let live = tenant.grants.iter().filter(|(id, grant)| {
            (any || (grant.subject != ROOT && grant.scope != ROOT))
                && (!requested || records.requests.contains_key(*id))
        });
        self.existing(live.map(|(id, grant)| (id.clone(), grant.subject.clone())).collect())
    }

    fn key(&mut self) -> String {
        let keys = self.callers.keys.iter().filter_map(|caller| match &caller.proof {
            Proof::Key { id, .. } => Some((id.clone(), caller.subjects[0].clone())),
            Proof::Token { .. } => None,
        });
        self.existing(keys.collect())
    }

    /// Picks one of these ids, and notes the subject that it belongs to.
    fn existing(&mut self, mut candidates: Vec<(String, String)>) -> String {
        self.is_vain |= candidates.is_empty();
        if candidates.is_empty() || self.chance(0.02) {
            return "abcdefghijklmnop".to_owned();
        }
        let (id, owner) = candidates.swap_remove(self.rng.random_range(0..candidates.len()));
        self.owner = Some(owner);
        id
    }

    fn user(&mut self) -> String {
        if let Some(leaver) = self.features.leaver
            && self.chance(0.2)
        {
            return leaver.to_owned();
        }
        if self.chance(0.03) { STRANGER.to_owned() } else { self.pick(&USERS) }
    }

    fn subject(&mut self) -> String {
        match self.rng.random_range(0..10) {
            0 => "user:*".to_owned(),
            1 if self.has_schema() => "group:eng#staff".to_owned(),
            1..=4 => self.pick(&GROUPS),
            _ => self.user(),
        }
    }

    fn resource(&mut self) -> String {
        let tenant = self.tenant;
        match tenant {
            SYSTEM if self.chance(0.8) => format!("tenant:{}", self.pick(&[TENANT, TENANT, OTHER_TENANT, SYSTEM])),
            SYSTEM => "folder:x".to_owned(),
            _ => self.pick(&RESOURCES),
        }
    }

    fn role(&mut self) -> String {
        let role = self.pick(if self.tenant == SYSTEM { &SYSTEM_ROLES } else { &ROLES });
        self.is_vain |= !self.state.tenant(self.tenant).roles.contains_key(&role);
        role
    }

    fn pattern(&mut self) -> String {
        if self.tenant == SYSTEM {
            return self.pick(&["tenant#check", "tenant#check", "tenant#read", "tenant#revoke", "tenant#impersonate"]);
        }
        let permission = if self.chance(0.05) { "*".to_owned() } else { self.pick(&PERMISSIONS) };
        format!("{}#{permission}", self.pick(&["document", "document", "folder"]))
    }

    fn relationship(&mut self, may_qualify: bool) -> String {
        if self.chance(0.25)
            && let Some(stored) = self.stored_relationship()
        {
            return stored;
        }
        let (group, uses_schema) = (self.pick(&["group:eng", "group:ops"]), self.has_schema() != self.chance(0.02));
        let (text, is_of_user) = match self.rng.random_range(0..if uses_schema { 12 } else { 6 }) {
            0..3 => (format!("{group}#member@{}", self.user()), true),
            3 => (format!("{group}#member@{}", self.pick(&GROUPS)), false),
            4 | 5 if self.chance(0.03) => (format!("{}#parent@{}", self.resource(), GROUPS[0]), false),
            5 if uses_schema => (format!("{}#space@{}", self.resource(), self.pick(&RESOURCES[2..])), false),
            4 | 5 => (format!("{}#parent@{}", self.resource(), self.pick(&RESOURCES[2..])), false),
            6 => (
                format!("{group}#{}@{}", self.pick(&["owner", "owner", "owner", "staff", "other"]), self.user()),
                false,
            ),
            7 => (format!("{}#banned@{}", self.pick(&RESOURCES[..2]), self.user()), true),
            8 if self.chance(0.3) => (format!("{}#viewer@user:*", self.pick(&RESOURCES)), true),
            8 => (format!("{}#viewer@{}", self.pick(&RESOURCES), self.user()), true),
            _ => (format!("{}#viewer@{}", self.pick(&RESOURCES), self.subject()), false),
        };
        match self.rng.random_range(0..10) {
            _ if !(may_qualify && is_of_user && uses_schema) => text,
            0 | 1 => {
                text + &self.pick(&[
                    "[flag]",
                    "[flag]",
                    r#"[flag:{"open":true}]"#,
                    r#"[flag:{"open":false}]"#,
                    r#"[flag:{"open":1}]"#,
                ])
            }
            2 | 3 => format!("{text}[expiration:{}]", self.timestamp("end")),
            _ => text,
        }
    }

    fn stored_relationship(&mut self) -> Option<String> {
        let stored = &self.state.tenant(self.tenant).relationships;
        stored.keys().nth(self.rng.random_range(0..stored.len().max(1))).map(ToString::to_string)
    }

    fn has_schema(&self) -> bool {
        self.state.tenant(self.tenant).schema.is_some()
    }

    fn recalled(&mut self, name: &str) -> String {
        self.memory.recall(name, self.rng).and_then(|value| value.as_str().map(str::to_owned)).unwrap_or_default()
    }

    fn pick(&mut self, pool: &[&str]) -> String {
        pick(self.rng, pool).to_owned()
    }
}

/// Returns the values of a text field that depend on nothing else. No URL here is ever connected to.
fn pool(field: &str) -> &'static [&'static str] {
    match field {
        "permission" | "permission_name" => &PERMISSIONS,
        "resource_type" | "resource_object_type" | "object_types" | "definition_name" => {
            &["document", "document", "folder", "group"]
        }
        "subject_type" | "subject_object_type" => &["user", "user", "user", "group"],
        "resource_id" | "resource_id_prefix" => &["a", "x", "eng"],
        "subject_id" => &["ann", "bob", "eng"],
        "relation" | "relation_name" | "subject_relation" => &["member", "parent", "viewer"],
        "context" => &[r#"{"open":true}"#, r#"{"open":false}"#],
        "metadata" => &[METADATA],
        "approve_if" => &[SHORT, "true", r#"requester == "user:ann""#, "subject_risk < 50"],
        "deny_if" => &[LONG, LONG, AGED, "false", FOR_BOB, "nonsense"],
        "require" => &[SHORT, SHORT, "true", r#"ticket != """#],
        "justification" => &["none", "text", "ticket:OPS-[0-9]+"],
        "ticket" => &["OPS-1", "OPS-1", "other"],
        "schedule" => &["* * * * */1h", "0 22 * * */1h", "0 9 * * MON-FRI/8h"],
        "lifted" => &["grants", "relationships", "storage_bytes", "writes_per_second", "checks_per_second"],
        "regions" | "leader_regions" => &["region-0", "region-1"],
        "url" | "issuer" => &["https://example.invalid/a"],
        "events" => &["grant.created", "grant.revoked", "lock.created"],
        "rules" => &idp::RULES,
        "user" => &["user:{userName}"],
        "group" => &["group:{displayName}"],
        "host" => &["example.invalid"],
        "methods" => &["GET", "POST"],
        "path" => &["/a", "/documents/{id}", "/{*rest}", "/documents/{id}.pdf", "/café menu"],
        "fingerprint" => &["0000000000000000000000000000000000000000000000000000000000000000"],
        "command" => &["CreateGrant", "RevokeGrants"],
        _ => &["a", "b"],
    }
}

/// Returns a schema in the form that the model reads. A few are invalid, or lack what stored data needs.
pub(super) fn schema(rng: &mut StdRng) -> String {
    let user = "user | user with flag | user with expiration";
    let viewer = format!("{user} | user:* | user:* with flag | group#member | group#staff");
    let staff = pick(rng, &["member + owner", "member + owner", "member - owner"]);
    let view = pick(rng, &["viewer + parent->view", "viewer + parent->view - banned", "viewer + granted - banned"]);
    let edit = pick(rng, &["", "permission edit = viewer & parent->view", "permission edit = view - parent->view"]);
    let edit = if view.contains("granted") { "" } else { edit };
    let links = "relation parent: folder\nrelation space: folder\npermission portcullis_parent = space";
    let text = format!(
        "use expiration\nuse grants\ncaveat flag(open bool) {{ open }}\ndefinition user {{}}\n\
         definition group {{\nrelation member: {user} | group#member\nrelation owner: user\npermission staff = {staff}\n}}\n\
         definition folder {{\n{links}\nrelation viewer: {viewer}\npermission view = viewer + parent->view\n}}\n\
         definition document {{\n{links}\nrelation viewer: {viewer}\nrelation banned: {user}\n\
         permission view = {view}\n{edit}\n}}\n"
    );
    match rng.random_range(0..30) {
        0 => text.replace("definition user {}", ""),
        1 | 2 => text.replace(" | group#staff", "").replace("permission staff", "permission crew"),
        3 => text.replace(" | user:* | user:* with flag", ""),
        4..12 => text.replace("bool) { open }", "bool, subject_risk int) { open && subject_risk < 50 }"),
        12 => text.replace("use grants", "use grants\nuse openfga"),
        13..20 => text.replacen("portcullis_parent = space", "portcullis_parent = parent", 1),
        20..23 => text.replace("\npermission portcullis_parent = space", ""),
        _ => text,
    }
}

fn authzed_object(object: &str) -> Value {
    json!({"object_type": type_of(object), "object_id": object.split_once(':').map(|(_, id)| id)})
}
