//! What identity providers send: SCIM requests and security events.
//!
//! These protocols have no descriptors, so each operation gets one here and is then weighted, sent and counted as any RPC is.
//! Its request is the verb, path and body of an HTTP call.

use anyhow::Result;
use portcullis_machine::idp::Kind;
use prost_reflect::DescriptorPool;
use prost_reflect::prost_types::field_descriptor_proto::Type;
use prost_reflect::prost_types::{
    DescriptorProto, FieldDescriptorProto, FileDescriptorProto, FileDescriptorSet, MethodDescriptorProto,
    ServiceDescriptorProto,
};
use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::{Value, json};

use super::call::text;
use super::callers;
use super::features::pick;
use super::request::Draw;

pub(super) const PACKAGE: &str = "http";
/// The service of the RPCs that set these protocols up, so that an episode enables both.
pub(super) const SERVICE: &str = "IdentityProviders";
pub(super) const PUSH_EVENT: &str = "PushEvent";
/// How the path of each call begins.
pub(super) const PATH_PREFIX: &str = "/t/";
/// The rules of transmitters.
pub(super) const RULES: [&str; 7] = [
    "credential-compromise=end-elevation",
    "credential-compromise=end-elevation",
    "session-revoked=lock:1s",
    "account-disabled=end-elevation,lock",
    "account-purged=deactivate",
    "risk-level-change=risk",
    "credential-change=not-before",
];

const OPERATIONS: [&str; 8] = [
    "ProvisionUser",
    "ReplaceUser",
    "PatchUser",
    "DeprovisionUser",
    "ProvisionGroup",
    "PatchGroup",
    "DeprovisionGroup",
    PUSH_EVENT,
];
/// The names of users. A change of case or a new name gives a user an alias.
const NAMES: [&str; 6] = ["ann", "bob", "cy", "dee", "Ann", "fay"];
/// How long an event is accepted and remembered.
const RETENTION_S: i64 = 30 * 86_400;

pub(super) fn descriptors() -> DescriptorPool {
    let name = |name: &str| Some(name.to_owned());
    let tenant = FieldDescriptorProto {
        name: name("tenant"),
        number: Some(1),
        r#type: Some(Type::String.into()),
        ..FieldDescriptorProto::default()
    };
    let method = |operation| MethodDescriptorProto {
        name: name(operation),
        input_type: name("Message"),
        output_type: name("Message"),
        ..MethodDescriptorProto::default()
    };
    let file = FileDescriptorProto {
        name: name("http.proto"),
        package: name(PACKAGE),
        message_type: vec![DescriptorProto { name: name("Message"), field: vec![tenant], ..Default::default() }],
        service: vec![ServiceDescriptorProto {
            name: name(SERVICE),
            method: OPERATIONS.map(method).into(),
            options: None,
        }],
        ..FileDescriptorProto::default()
    };
    let pool = DescriptorPool::from_file_descriptor_set(FileDescriptorSet { file: vec![file] });
    pool.expect("INVARIANT: the file refers only to its own message")
}

/// Returns the head and the body of the HTTP call that a request describes.
pub(super) fn encode(request: &Value) -> (http::request::Builder, Vec<u8>) {
    let (path, body) = (text(&request["path"]), &request["body"]);
    let (content_type, body) = match body {
        Value::Null => ("application/scim+json", String::new()),
        _ if path.starts_with("ssf/") => ("application/secevent+jwt", callers::sign("secevent+jwt", body)),
        _ => ("application/scim+json", body.to_string()),
    };
    let uri = format!("{PATH_PREFIX}{}/{path}", text(&request["tenant"]));
    let head = http::Request::builder().method(text(&request["verb"])).uri(uri);
    (head.header("host", "node").header("content-type", content_type), body.into_bytes())
}

/// Returns the body of a successful response as its only message.
pub(super) fn decode(body: &[u8]) -> Result<Vec<Value>> {
    Ok(vec![if body.is_empty() { json!({}) } else { serde_json::from_slice(body)? }])
}

impl Draw<'_> {
    pub(super) fn idp_request(&mut self) -> Value {
        let (verb, path, body) = if self.method.name() == PUSH_EVENT { self.event() } else { self.scim() };
        json!({"tenant": self.tenant, "verb": verb, "path": path, "body": body})
    }

    fn scim(&mut self) -> (&'static str, String, Value) {
        self.is_vain |= !self.state.records(self.tenant).has_scim;
        let (name, is_active) = (pick(self.rng, &NAMES), self.chance(0.7));
        let user = json!({"userName": name, "externalId": name.to_lowercase(), "active": is_active});
        let patch = |op, path, value| json!({"Operations": [{"op": op, "path": path, "value": value}]});
        match self.method.name() {
            "ProvisionUser" => ("POST", "scim/v2/Users".to_owned(), user),
            "ReplaceUser" => ("PUT", self.scim_path(Kind::User), user),
            "PatchUser" => ("PATCH", self.scim_path(Kind::User), patch("replace", "active", json!(is_active))),
            "DeprovisionUser" => ("DELETE", self.scim_path(Kind::User), Value::Null),
            "ProvisionGroup" => {
                let group = json!({"displayName": pick(self.rng, &["eng", "ops"]), "members": self.members()});
                ("POST", "scim/v2/Groups".to_owned(), group)
            }
            "PatchGroup" => {
                let op = pick(self.rng, &["add", "add", "remove", "replace"]);
                ("PATCH", self.scim_path(Kind::Group), patch(op, "members", self.members()))
            }
            _ => ("DELETE", self.scim_path(Kind::Group), Value::Null),
        }
    }

    fn scim_path(&mut self, kind: Kind) -> String {
        let id = self.scim_id(kind);
        self.is_vain |= id.is_none();
        format!("scim/v2/{kind:?}s/{}", id.as_deref().unwrap_or("missing"))
    }

    fn members(&mut self) -> Value {
        self.scim_id(Kind::User).into_iter().map(|id| json!({"value": id})).collect()
    }

    fn scim_id(&mut self, kind: Kind) -> Option<String> {
        let records = self.state.records(self.tenant);
        records.scim.iter().filter(|(of, _)| *of == kind).map(|(_, id)| id.clone()).choose(self.rng)
    }

    /// Draws an event that a transmitter has a rule for, often about a subject with an open request.
    fn event(&mut self) -> (&'static str, String, Value) {
        let records = self.state.records(self.tenant);
        let Some(transmitter) = records.transmitters.values().choose(self.rng) else {
            self.is_vain = true;
            return ("POST", "ssf/missing".to_owned(), json!({}));
        };
        let rule = transmitter.rules.choose(self.rng).map_or("", String::as_str);
        let name = rule.split('=').next().unwrap_or_default();
        let profile = if name.starts_with("session-") || name.ends_with("-change") { "caep" } else { "risc" };
        let kind = format!("https://schemas.openid.net/secevent/{profile}/event-type/{name}");
        let open = records.requests.values().filter(|it| it.record.is_open()).choose(self.rng);
        let requester = match open {
            Some(request) if self.chance(0.5) => Some(request.record.requested_by.caller.to_string()),
            _ => None,
        };
        let named = requester.as_deref().and_then(|who| NAMES.into_iter().find(|name| who.ends_with(name)));
        let subject = named.unwrap_or_else(|| pick(self.rng, &NAMES));
        let age_s = pick(self.rng, &[0, 0, 0, 0, 0, 5, RETENTION_S - 1, RETENTION_S + 1]);
        let claims = json!({
            "iss": transmitter.issuer, "aud": transmitter.audiences.first(), "iat": self.now_ms / 1_000 - age_s,
            "jti": format!("event-{}", self.rng.random_range(0..100)),
            "sub_id": {"format": "iss_sub", "iss": transmitter.issuer, "sub": subject},
            "events": {kind: {"current_level": pick(self.rng, &["LOW", "HIGH"])}},
        });
        ("POST", format!("ssf/{}", transmitter.id), claims)
    }
}
