//! Draws a request by walking its descriptor. Which fields are set is decided here, and their values in [`super::values`].

use std::collections::BTreeMap;

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::{Map, Value, json};

use super::api::Method;
use super::call::{Call, Reply, each_field, text};
use super::callers::{self, Callers};
use super::erasure;
use super::features::{Features, pick};
use super::ledger::State;
use super::values::stores;

/// The fields and oneofs that most requests need. Any other is set in some episodes, so a method with a new required field
/// succeeds too, only less often.
const USUALLY_SET: &str = "id ids tenant subject role roles scope item items permission permissions resource resource_type \
    subject_type entitlement who reviewers alternatives approvals verdict decision grants grant_id target about until \
    updates operation relationship relationships relationship_filter filter schema separation max kind sponsor score url key \
    transmitter issuer audiences jwks routes path expectation options reason min_duration quotas object \
    object_type object_id relation resource_object_type subject_object_type selectors progress admin public_keys checkpoint \
    caveat_name token update_mask definition_name permission_name relation_name comparison_schema enabled first period \
    subjects permissions_digest";
/// The fields whose probability is fixed: those that make most calls fail, and those that must be frequent in every episode.
const FIXED: [(&str, f64); 24] = [
    ("leader_regions", 0.02),
    ("read_mask", 0.0),
    ("created_revision", 0.005),
    ("modified_revision", 0.005),
    ("page_token", 0.02),
    ("optional_cursor", 0.02),
    ("cursor", 0.0),
    ("jwks_url", 0.0),
    ("revision", 0.1),
    ("preconditions", 0.04),
    ("optional_preconditions", 0.1),
    ("ack", 0.06),
    ("metadata", 0.5),
    ("idempotency_key", 0.2),
    ("validate_only", 0.08),
    ("dry_run", 0.15),
    ("steps", 0.85),
    ("rules", 0.5),
    ("denials", 0.7),
    ("length", 0.95),
    ("max_duration", 0.7),
    ("default_duration", 0.7),
    ("consistency", 0.3),
    ("mode", 1.0),
];
/// The share of writes that get a guard.
const GUARDED: f64 = 0.1;
/// The fields of responses whose values later requests need.
const REMEMBERED: [&str; 6] = ["token", "next_page_token", "continuation_token", "public_key", "checkpoint", "digest"];
/// The number of values that are remembered under one name.
const MEMORY_MAX: usize = 4;

/// Values that have worked: the messages in successful writes by their type, the names of what exists by its service, and some
/// fields of responses by their name.
#[derive(Default)]
pub(super) struct Memory(BTreeMap<String, Vec<Value>>);

/// The drawing of one request.
pub(super) struct Draw<'a> {
    pub(super) rng: &'a mut StdRng,
    pub(super) features: &'a Features,
    pub(super) memory: &'a Memory,
    pub(super) callers: &'a Callers,
    pub(super) state: &'a State,
    pub(super) now_ms: i64,
    pub(super) method: &'static Method,
    pub(super) tenant: &'a str,
    /// The subject that the request is about, which is a likely caller.
    pub(super) owner: Option<String>,
    /// The subjects that could make the request succeed, if they are known.
    pub(super) likely: Vec<String>,
    /// Whether the request refers to a kind of thing of which none exists.
    pub(super) is_vain: bool,
}

impl Memory {
    pub(super) fn learn(&mut self, call: &Call, reply: &Reply) {
        each_field(reply.message(), &mut |name, value| {
            if REMEMBERED.contains(&name) {
                self.keep(name.to_owned(), value);
            }
        });
        if reply.error.is_some() || !call.method.is_write || call.request.get("update_mask").is_some() {
            return;
        }
        self.learn_name(call);
        for field in call.method.descriptor.input().fields() {
            if let (Kind::Message(message), value) = (field.kind(), &call.request[field.name()])
                && value.get("id").is_some()
            {
                self.keep(format!("{} {}", call.tenant, message.full_name()), value);
            }
        }
    }

    pub(super) fn contains(&self, name: &str, value: &str) -> bool {
        self.0.get(name).is_some_and(|values| values.iter().any(|known| known == value))
    }

    pub(super) fn recall(&self, name: &str, rng: &mut StdRng) -> Option<Value> {
        self.0.get(name)?.choose(rng).cloned()
    }

    /// Notes the id or the subject of what a write has created or deleted.
    fn learn_name(&mut self, call: &Call) {
        if call.method.name() == "CreateTenant" {
            self.0.retain(|name, _| !name.starts_with(text(&call.request["id"])));
        }
        let mut found = None;
        each_field(&call.request, &mut |field, value| found = found.or((field == "id").then_some(value)));
        let Some(name) = found.or(call.request.get("subject")) else { return };
        let key = format!("{} {}", call.tenant, call.method.service());
        self.0.entry(key.clone()).or_default().retain(|known| known != name);
        if call.method.creates() || call.method.name().starts_with("Update") {
            self.keep(key, name);
        }
    }

    fn keep(&mut self, name: String, value: &Value) {
        let values = self.0.entry(name).or_default();
        values.push(value.clone());
        if values.len() > MEMORY_MAX {
            values.remove(0);
        }
    }
}

impl Draw<'_> {
    pub(super) fn request(&mut self) -> Value {
        if self.method.is_http {
            return self.idp_request();
        }
        let input = self.method.descriptor.input();
        let mut request = self.message(&input);
        if self.method.is_openfga() {
            self.complete_for_store(&mut request);
        }
        if self.method.name() == "EditEntitlement" && self.chance(0.5) {
            request["update_mask"] = "*".into();
        } else if self.method.name() == "EditRole" && self.chance(0.5) {
            replace_role(&mut request);
        } else if self.method.name() == "SetLeaseConfig" {
            self.prefer_regions_at_times(&input, &mut request);
        } else if input.get_field_by_name("update_mask").is_some() {
            self.mask(&input, &mut request);
        }
        if self.features.is_about_parties && self.chance(0.95) {
            self.suit_parties(&mut request);
        }
        if self.method.is_write && request.get("options").is_some() && self.chance(GUARDED) {
            self.add_guard(&mut request["options"]);
        }
        if self.method.name() == "ListAccessChanges" {
            // A dry run needs a change, which has no tenant or options of its own.
            let mut change = request["change"].as_object().cloned().unwrap_or_default();
            change.retain(|field, _| field != "tenant" && field != "options");
            request["change"] = change.into();
        }
        // INVARIANT: every transmitter has its keys. Otherwise an event would make the node fetch them from a real network.
        if let Some(transmitter) = request.get_mut("transmitter").and_then(Value::as_object_mut) {
            transmitter.remove("jwks_url");
            if transmitter.get("jwks").is_none_or(|keys| keys == "") {
                transmitter.insert("jwks".to_owned(), callers::key_set().into());
            }
        }
        request
    }

    pub(super) fn chance(&mut self, probability: f64) -> bool {
        self.rng.random_bool(probability)
    }

    fn message(&mut self, message: &MessageDescriptor) -> Value {
        // A variation of a message that worked is usually valid, and makes an update differ in little from what it replaces.
        if let Some(Value::Object(mut fields)) =
            self.memory.recall(&format!("{} {}", self.tenant, message.full_name()), self.rng)
            && self.chance(0.5)
        {
            for field in self.favoured(message.fields().collect(), 2) {
                self.fill(&field, 0.8, &mut fields);
            }
            return fields.into();
        }
        let mut fields = Map::new();
        let is_alone = |field: &FieldDescriptor| field.containing_oneof().is_none_or(|oneof| oneof.is_synthetic());
        for field in message.fields().filter(|field| is_alone(field) && field.name() != "update_mask") {
            self.fill(&field, self.presence(message, field.name()), &mut fields);
        }
        for oneof in message.oneofs().filter(|oneof| !oneof.is_synthetic()) {
            let field = oneof.fields().choose(self.rng).expect("INVARIANT: a oneof has fields");
            self.fill(&field, self.presence(message, oneof.name()), &mut fields);
        }
        fields.into()
    }

    fn presence(&self, message: &MessageDescriptor, field: &str) -> f64 {
        match (message.name(), field) {
            _ if self.method.is_openfga() => stores::presence(self.method, field),
            (_, "tenant") | ("AcquireFencingTokenRequest", "name") => 1.0,
            (_, "name" | "shard" | "caller" | "node" | "nodes") if self.method.service() == "Shards" => 0.97,
            ("EraseSubjectsRequest", "options") | (_, "elevated_only") => 0.1,
            ("CreateAccessRequestRequest" | "CreateAccessRequestWithKeepAliveRequest", "scope") => 0.06,
            ("CreateAccessRequestWithKeepAliveRequest", "keep_alive") | ("Consistency", _) => 0.95,
            ("CreateGrantRequest" | "CreateLockRequest" | "CreateApiKeyRequest", "until")
            | ("CreateApiKeyRequest", "role")
            | ("Quotas", _) => 0.35,
            ("RelationshipFilter", "resource_type") => 0.9,
            ("GrantFilter", "session" | "tag") | ("RelationshipFilter", "subject_filter") => 0.05,
            ("CreateAccessReviewRequest", "all") => 0.7,
            ("CreateAccessReviewRequest", "filter") => 0.3,
            // One refused part refuses the whole configuration.
            ("ApplyConfigurationRequest", "roles" | "entitlements") => 0.5,
            ("ApplyConfigurationRequest", field) if field != "options" => 0.12,
            ("GrantFilter" | "LeaseRoster", _) => 0.45,
            ("ListEntitlementsRequest", "who") => 0.2,
            ("ListTargetGrantsRequest", "id" | "grant_id") => 0.55,
            ("CreateTenantRequest", "shard") => 0.15,
            ("CreateTenantRequest", "region") => 0.03,
            ("CreateWebhookRequest", "format")
            | ("CreateApiKeyRequest", "default_tenant")
            | ("ExplainRequest" | "LookupPermissionsRequest", "relationships") => 0.4,
            (name, _) if name.ends_with("Filter") && field != "subject_type" => 0.3,
            _ => match FIXED.iter().find(|(name, _)| *name == field) {
                Some((_, probability)) => *probability,
                None if USUALLY_SET.split(' ').any(|name| name == field) => 0.99,
                // A flag seldom makes a call fail, and opens other paths.
                None if message.get_field_by_name(field).is_some_and(|field| field.kind() == Kind::Bool) => {
                    self.features.density(field).max(0.25)
                }
                None => self.features.density(field),
            },
        }
    }

    /// Sets a field with a probability, and clears it otherwise.
    fn fill(&mut self, field: &FieldDescriptor, probability: f64, fields: &mut Map<String, Value>) {
        fields.remove(field.name());
        if !self.chance(probability) || field.is_map() {
            return;
        }
        let value = if field.is_list() {
            let mut items = Vec::new();
            for _ in 0..pick(self.rng, if field.name() == "roles" { &[3, 4, 5] } else { &[1, 1, 1, 2, 2, 3] }) {
                let item = self.value(field);
                if !items.contains(&item) {
                    items.push(item);
                }
            }
            if let Some(first) = items[0].as_str().map(str::to_owned)
                && field.kind() == Kind::String
                && self.chance(self.features.extremes)
            {
                let stem = erasure::without_leaver(&first);
                items.extend((0..pick(self.rng, &[21, 101, 1_001])).map(|nth| format!("{stem}{nth}").into()));
            }
            items.into()
        } else {
            self.value(field)
        };
        fields.insert(field.name().to_owned(), value);
    }

    fn value(&mut self, field: &FieldDescriptor) -> Value {
        let (message, name) = (field.parent_message(), field.name());
        if self.chance(self.features.extremes)
            && let Some(extreme) = self.extreme(name, &field.kind())
        {
            return extreme;
        }
        if self.method.is_openfga()
            && let Some(value) = self.store_value(field)
        {
            return value;
        }
        match field.kind() {
            Kind::Message(nested) => match nested.full_name() {
                "google.protobuf.Duration" => self.duration(name).into(),
                "google.protobuf.Timestamp" => self.timestamp(name).into(),
                "google.protobuf.Struct" => json!({"open": self.chance(0.5)}),
                "authzed.api.v1.Relationship" => self.authzed_relationship(),
                "authzed.api.v1.ObjectReference" => self.authzed_object(name),
                _ => self.message(&nested),
            },
            Kind::Enum(values) => values.values().skip(1).choose(self.rng).map(|value| value.name().to_owned()).into(),
            Kind::String => self.text(message.name(), name).into(),
            Kind::Bytes => "AAAA".into(),
            Kind::Bool => {
                (!field.containing_oneof().is_some_and(|oneof| oneof.is_synthetic()) || self.chance(0.5)).into()
            }
            _ => self.number(message.name(), name).into(),
        }
    }

    /// Makes a request an edit of one or two fields: those of the message that it carries, or else its own.
    fn mask(&mut self, input: &MessageDescriptor, request: &mut Value) {
        let carried = input.fields().find(|field| request[field.name()].get("id").is_some());
        let (message, edited) = match carried.and_then(|field| Some((field.kind().as_message()?.clone(), field))) {
            Some((message, field)) => (message, &mut request[field.name()]),
            None => (input.clone(), &mut *request),
        };
        let Some(edited) = edited.as_object_mut() else { return };
        let is_fixed =
            |name: &str| ["id", "tenant", "options", "update_mask"].contains(&name) || name.ends_with("_revision");
        edited.retain(|name, _| is_fixed(name));
        let mut paths = Vec::new();
        let count = self.rng.random_range(1..=2);
        for field in self.favoured(message.fields().filter(|field| !is_fixed(field.name())).collect(), count) {
            self.fill(&field, 0.9, edited);
            if !field.name().starts_with("add_") && !field.name().starts_with("remove_") {
                paths.push(field.json_name().to_owned());
            }
        }
        if !paths.is_empty() {
            request["update_mask"] = paths.join(",").into();
        }
    }

    /// Turns some changes of the leases into changes of the leader preference, which must come alone.
    fn prefer_regions_at_times(&mut self, input: &MessageDescriptor, request: &mut Value) {
        if self.chance(0.3)
            && let (Some(fields), Some(regions)) = (request.as_object_mut(), input.get_field_by_name("leader_regions"))
        {
            fields.retain(|name, _| name == "options");
            self.fill(&regions, 0.8, fields);
            fields.insert("update_mask".to_owned(), "leaderRegions".into());
        }
    }

    /// Picks fields, preferring those that this episode sets often.
    fn favoured(&mut self, fields: Vec<FieldDescriptor>, count: usize) -> Vec<FieldDescriptor> {
        let weigh = |field: FieldDescriptor| (0.02 + self.presence(field.parent_message(), field.name()), field);
        let weighted: Vec<_> = fields.into_iter().map(weigh).collect();
        let picked = weighted.sample_weighted(self.rng, count, |(weight, _)| *weight);
        picked.expect("INVARIANT: weights are positive").map(|(_, field)| field.clone()).collect()
    }
}

/// Makes an edit of a role replace both of its lists.
fn replace_role(request: &mut Value) {
    if let Some(fields) = request.as_object_mut() {
        fields.retain(|name, _| !name.starts_with("add_") && !name.starts_with("remove_"));
        let flag = if fields.contains_key("elevated_only") { ",elevatedOnly" } else { "" };
        fields.insert("update_mask".to_owned(), format!("permissions,inherits{flag}").into());
    }
}
