//! Describes an audit record as JSON.
//!
//! The description is derived from each value's serde representation, so new commands and effects need no code here.
//!
//! INVARIANT: a verifier compares an export with its own description of the same evidence, so the description of an
//! existing command or effect never changes. Rename a field or variant only with `#[serde(rename)]`.

use std::fmt::Display;

use portcullis_audit::tree;
use portcullis_machine::metadata::WithMetadata;
use portcullis_machine::{Effect, WebhookEffect};
use portcullis_model::{
    ClusterId, Context, Fingerprint, LockTarget, Object, Permission, PermissionPattern, Relationship, Subject,
    TenantId, Timestamp, Tuple, Verified,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_content::{Data, Deserializer, Number, Serializer, Value as Content};
use serde_json::{Map, Value, json};

use super::AuditRecord;
use crate::state::batch::is_listed_in_leaf;

/// Fields that hold secrets. They are blank in a record, and are left out of its description.
const SECRET_FIELDS: [&str; 6] = ["previous_sealed_secret", "sealed", "sealed_key", "sealed_secret", "proof", "rows"];
/// The prefixes of effects that remove something.
const REMOVALS: [&str; 4] = ["Delete", "Drop", "Not", "No"];

/// One changed item.
#[derive(Serialize)]
struct Item {
    kind: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    tenant: Option<String>,
    /// The identifier of a removed item.
    #[serde(skip_serializing_if = "Option::is_none")]
    removed: Option<Value>,
    before: Value,
    after: Value,
}

impl AuditRecord {
    /// Returns the record as one line of JSON. With `tenant`, leaves out everything that belongs to other tenants.
    pub fn to_json(&self, index: u64, tenant: Option<&TenantId>) -> String {
        let change = &self.change;
        let is_whole = self.is_whole_for(tenant);
        let header = json!({
            "index": index,
            "revision": change.revision.0,
            "time": change.at.to_string(),
            "tenant": change.tenant.as_str(),
            "actor": to_json(&change.actor),
            "reason": to_json(&change.reason),
            "command": change.command.name(),
            "request": is_whole.then(|| self.request()),
            "refusal": change.result.as_ref().err().map(to_json),
            "repeats": to_json(&change.repeats),
            "beforeRecorded": self.previous.is_some(),
        });
        // A change may have 100,000 items, which take far less memory as text than as values.
        let mut text = header.to_string();
        text.pop();
        text.push_str(r#","changes":["#);
        for (position, (_, item)) in self.items(tenant).enumerate() {
            text.push_str(if position == 0 { "" } else { "," });
            text.push_str(&serde_json::to_string(&item).expect("INVARIANT: an item has only string keys"));
        }
        text + "]}"
    }

    /// Returns the positions, among the changes that the leaf counts, of those that `tenant` may see.
    pub fn positions_in(&self, tenant: &TenantId) -> Vec<usize> {
        self.items(Some(tenant)).map(|(position, _)| position).collect()
    }

    /// Returns whether the request or a changed item names `subject`, other than as an actor.
    pub fn mentions(&self, subject: &Subject, tenant: Option<&TenantId>) -> bool {
        let name = subject.to_string();
        let in_item =
            |item: &Item| [&item.before, &item.after].into_iter().chain(&item.removed).any(|part| names(part, &name));
        self.items(tenant).any(|(_, item)| in_item(&item))
            || (self.is_whole_for(tenant) && names(&self.request(), &name))
    }

    fn request(&self) -> Value {
        to_json(&WithMetadata(self.change.metadata.as_ref(), &self.change.command))
    }

    fn is_whole_for(&self, tenant: Option<&TenantId>) -> bool {
        tenant.is_none_or(|tenant| *tenant == self.change.tenant)
    }

    fn items<'a>(&'a self, tenant: Option<&'a TenantId>) -> impl Iterator<Item = (usize, Item)> {
        let previous = self.previous.as_deref().unwrap_or_default();
        let is_whole = self.is_whole_for(tenant);
        let listed = (0_u64..).zip(&self.change.effects).filter(|(_, effect)| is_listed_in_leaf(effect));
        listed.enumerate().filter_map(move |(position, (index, effect))| {
            let mut item = describe(effect);
            if !is_whole && !tenant.is_some_and(|tenant| belongs_to(tenant, effect, &item)) {
                return None;
            }
            if let Ok(found) = previous.binary_search_by_key(&index, |(index, _)| *index) {
                item.before = describe(&previous[found].1).after;
            }
            Some((position, item))
        })
    }
}

/// Returns whether an effect changes the tenant, or a right over it.
fn belongs_to(tenant: &TenantId, effect: &Effect, item: &Item) -> bool {
    if let Effect::PutGrant { tenant: of, grant } = effect
        && *of == TenantId::system()
    {
        grant.scope == portcullis_model::Right::scope(tenant)
    } else {
        item.tenant.as_deref() == Some(tenant.as_str())
    }
}

/// Describes an effect, without the value that it replaced.
#[expect(clippy::wildcard_enum_match_arm, reason = "every other kind of value is treated alike")]
fn describe(effect: &Effect) -> Item {
    let (tenant, (variant, value)) = match effect {
        Effect::PutTenant(tenant) => (Some(tenant.id.to_string()), split(to_json(effect))),
        Effect::DropTenant(tenant) => (Some(tenant.to_string()), split(to_json(effect))),
        Effect::PutTuple { tenant, tuple } => (Some(tenant.to_string()), ("Relationship".to_owned(), to_json(tuple))),
        Effect::Move { tenant, put } => (Some(tenant.to_string()), split(to_json(put))),
        Effect::Idp { tenant, put } => (Some(tenant.to_string()), split(to_json(put))),
        Effect::OpenFga { tenant, put } => (Some(tenant.to_string()), split(to_json(put))),
        Effect::Elevation { tenant, put } => (Some(tenant.to_string()), split(to_json(put))),
        Effect::Webhook { tenant, effect: WebhookEffect::Put(webhook), .. } => {
            (Some(tenant.to_string()), ("Webhook".to_owned(), to_json(webhook)))
        }
        Effect::Webhook { tenant, id, effect: WebhookEffect::Delete } => {
            (Some(tenant.to_string()), ("DeleteWebhook".to_owned(), to_json(id)))
        }
        Effect::Webhook { tenant, id, effect } => (
            Some(tenant.to_string()),
            ("WebhookDelivery".to_owned(), json!({ "id": id.as_str(), "update": to_json(effect) })),
        ),
        _ => {
            let (variant, mut value) = split(to_json(effect));
            let tenant = value.as_object_mut().and_then(|fields| fields.remove("tenant"));
            let only = value.as_object().filter(|fields| tenant.is_some() && fields.len() == 1);
            let only = only.and_then(|fields| fields.values().next().cloned());
            (tenant.and_then(|tenant| tenant.as_str().map(str::to_owned)), (variant, only.unwrap_or(value)))
        }
    };
    let after_prefix = |prefix: &str| variant.strip_prefix(prefix).filter(|rest| rest.starts_with(char::is_uppercase));
    let (kind, removed, after) = match REMOVALS.into_iter().find_map(after_prefix) {
        Some(kind) => (kind, Some(value), Value::Null),
        None => (after_prefix("Put").unwrap_or(variant.as_str()), None, value),
    };
    let (first, rest) = kind.split_at_checked(1).unwrap_or_default();
    Item { kind: first.to_ascii_lowercase() + rest, tenant, removed, before: Value::Null, after }
}

/// Splits the description of an enum value into the variant's name and its data.
#[expect(clippy::wildcard_enum_match_arm, reason = "every other kind of value is treated alike")]
fn split(value: Value) -> (String, Value) {
    match value {
        Value::Object(fields) => fields.into_iter().next().unwrap_or_default(),
        Value::String(variant) => (variant, Value::Bool(true)),
        other => (String::new(), other),
    }
}

/// Returns whether a description contains `name` as an object, a subject, or one end of a relationship.
fn names(value: &Value, name: &str) -> bool {
    match value {
        Value::String(text) => {
            let starts = |text: &str| {
                text.strip_prefix(name).is_some_and(|rest| rest.is_empty() || rest.starts_with(['#', '[']))
            };
            let subject = text.split_once('#').and_then(|(_, rest)| rest.split_once('@'));
            starts(text) || subject.is_some_and(|(_, subject)| starts(subject))
        }
        Value::Array(values) => values.iter().any(|value| names(value, name)),
        Value::Object(fields) => !fields.contains_key("caller") && fields.values().any(|value| names(value, name)),
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

pub(super) fn to_json<T: Serialize>(value: &T) -> Value {
    convert(Serializer::new().serialize(value).expect("INVARIANT: values of the model can be written"))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "every other kind of value is treated alike")]
fn convert(content: Content<'_>) -> Value {
    if let Some(spelled) = spelled(&content) {
        return spelled;
    }
    match content {
        Content::Unit | Content::Option(None) => Value::Null,
        Content::Option(Some(inner)) => convert(*inner),
        Content::Bytes(bytes) => tree::hex(&bytes).into(),
        Content::Seq(values) | Content::Tuple(values) => list(values),
        Content::Map(entries) => {
            let entry = |(key, value)| match convert(key) {
                Value::String(key) => (key, convert(value)),
                key => (key.to_string(), convert(value)),
            };
            Value::Object(entries.into_iter().map(entry).collect())
        }
        Content::Struct(of) => data(of.data),
        Content::Enum(of) => match of.data {
            Data::Unit => of.variant.into_owned().into(),
            fields => Value::Object(Map::from_iter([(of.variant.into_owned(), data(fields))])),
        },
        Content::Bool(_) | Content::Number(_) | Content::Char(_) | Content::String(_) => {
            serde_json::to_value(&content).unwrap_or_default()
        }
    }
}

fn data(fields: Data<'_>) -> Value {
    match fields {
        Data::Unit => Value::Null,
        Data::NewType { value } => convert(value),
        Data::Tuple { values } => list(values),
        Data::Struct { fields } => {
            let public = fields.into_iter().filter(|(name, _)| !SECRET_FIELDS.contains(&&**name));
            Value::Object(public.map(|(name, value)| (camel_case(&name), convert(value))).collect())
        }
    }
}

/// Converts a list, and writes bytes in hexadecimal.
fn list(values: Vec<Content<'_>>) -> Value {
    let byte = |value: &Content<'_>| if let Content::Number(Number::U8(byte)) = value { Some(*byte) } else { None };
    match values.iter().map(byte).collect::<Option<Vec<u8>>>() {
        Some(bytes) if !bytes.is_empty() => tree::hex(&bytes).into(),
        Some(_) | None => values.into_iter().map(convert).collect(),
    }
}

/// Returns the usual spelling of a value, if its type has one.
#[expect(clippy::wildcard_enum_match_arm, reason = "every other kind of value is treated alike")]
fn spelled(content: &Content<'_>) -> Option<Value> {
    let name: &str = match content {
        Content::Struct(of) => &of.name,
        Content::Enum(of) => &of.name,
        _ => return None,
    };
    let text = match name {
        "ClusterId" => display::<ClusterId>(content),
        "Context" => return serde_json::from_str(&display::<Context>(content)?).ok(),
        "Fingerprint" => display::<Fingerprint>(content),
        "LockTarget" => display::<LockTarget>(content),
        "Object" => display::<Object>(content),
        "Permission" => display::<Permission>(content),
        "PermissionPattern" => display::<PermissionPattern>(content),
        "Relationship" => display::<Relationship>(content),
        "Subject" => display::<Subject>(content),
        "Timestamp" => display::<Timestamp>(content),
        "Tuple" => display::<Tuple>(content),
        "Verified" => display::<Verified>(content),
        _ => None,
    };
    text.map(Value::String)
}

fn display<T: DeserializeOwned + Display>(content: &Content<'_>) -> Option<String> {
    let value: T = Deserializer::new(content.clone()).deserialize().ok()?;
    Some(value.to_string())
}

pub(super) fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let first = words.next().unwrap_or_default().to_owned();
    words.fold(first, |name, word| {
        let (initial, rest) = word.split_at_checked(1).unwrap_or_default();
        format!("{name}{}{rest}", initial.to_ascii_uppercase())
    })
}
