//! Generates random messages of any type, in which every name is built from one word.

use prost_reflect::{DynamicMessage, FieldDescriptor, Kind, MessageDescriptor, Value};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// The names that a message uses.
#[derive(Clone, Copy, Debug)]
pub(super) struct About<'a> {
    pub(super) tenant: &'a str,
    /// The id used for every record.
    pub(super) word: &'a str,
    /// The id of an API key.
    pub(super) key: &'a str,
}

/// Fields that most requests require.
const NEEDED: [&str; 12] = [
    "item",
    "items",
    "filter",
    "updates",
    "entitlement",
    "separation",
    "until",
    "due",
    "max_duration",
    "first",
    "last",
    "seconds",
];
/// Names that could escape a tenant if keys were concatenated carelessly.
const HOSTILE: [&str; 6] = ["", "*", "../other/@", "other\0@", "other/@", "@\u{ff}"];

/// Generates a message. The same seed gives the same message, apart from the names.
pub(super) fn draw(descriptor: &MessageDescriptor, about: About<'_>, seed: u64) -> DynamicMessage {
    message(descriptor, about, &mut StdRng::seed_from_u64(seed))
}

fn message(descriptor: &MessageDescriptor, about: About<'_>, rng: &mut StdRng) -> DynamicMessage {
    let mut message = DynamicMessage::new(descriptor.clone());
    for field in descriptor.fields() {
        let Some(value) = value(&field, about, rng) else { continue };
        let value = match field.name() {
            "roles" if field.kind() == Kind::String => Value::List(vec![value, Value::String("another".to_owned())]),
            _ if field.is_list() => Value::List(vec![value]),
            _ => value,
        };
        message.set_field(&field, value);
    }
    if let Some(Value::Message(change)) = message.get_field_by_name_mut("change") {
        // A dry run names the tenant once, and writes nothing.
        change.clear_field_by_name("tenant");
        change.clear_field_by_name("options");
    }
    if descriptor.name() == "ListTargetGrantsRequest" {
        message.clear_field_by_name(if rng.random_bool(0.5) { "id" } else { "grant_id" });
    }
    if descriptor.get_field_by_name("update_mask").is_some() {
        set_mask(&mut message);
    }
    message
}

/// Makes an edit valid, by naming in its mask the editable fields that are set.
fn set_mask(edit: &mut DynamicMessage) {
    let (edited, kept): (&mut DynamicMessage, &[&str]) = if edit.has_field_by_name("entitlement") {
        let entitlement = edit.get_field_by_name_mut("entitlement").and_then(Value::as_message_mut);
        (entitlement.expect("an entitlement is a message"), &["id", "role", "scope", "max_duration"])
    } else {
        (&mut *edit, &["tenant", "id", "options", "permissions", "inherits"])
    };
    let others: Vec<_> =
        edited.fields().map(|(field, _)| field).filter(|field| !kept.contains(&field.name())).collect();
    for field in &others {
        edited.clear_field(field);
    }
    let editable =
        kept.iter().filter(|name| !["tenant", "id", "options"].contains(name) && edited.has_field_by_name(name));
    let paths = editable.map(|name| Value::String((*name).to_owned())).collect();
    if let Some(Value::Message(mask)) = edit.get_field_by_name_mut("update_mask") {
        mask.set_field_by_name("paths", Value::List(paths));
    }
}

fn value(field: &FieldDescriptor, about: About<'_>, rng: &mut StdRng) -> Option<Value> {
    let chance = match (field.name(), field.kind()) {
        (name, _) if NEEDED.contains(&name) => 1.0,
        ("change", _) if field.parent_message().name() == "ListAccessChangesRequest" => 1.0,
        ("transmitter", _) => 0.9,
        ("routes", _) => 0.5,
        ("options" | "preconditions" | "validate_only", _) => 0.6,
        ("ack" | "beneficiary" | "inherits", _) => 0.2,
        (_, Kind::String) if field.containing_oneof().is_some() => 0.6,
        (_, Kind::String | Kind::Enum(_)) => 1.0,
        _ => 0.15,
    };
    if !rng.random_bool(chance) {
        return None;
    }
    Some(match field.kind() {
        Kind::String => Value::String(text(field, about, rng)?),
        Kind::Bool => Value::Bool(true),
        Kind::Uint32 => Value::U32(1),
        Kind::Uint64 => Value::U64(1),
        Kind::Int64 if field.parent_message().name() == "Timestamp" => Value::I64(4_000_000_000),
        Kind::Int64 => Value::I64(3_600),
        Kind::Enum(values) => {
            Value::EnumNumber(values.values().nth(rng.random_range(1..values.values().len()))?.number())
        }
        Kind::Message(inner) => Value::Message(message(&inner, about, rng)),
        _ => return None,
    })
}

fn text(field: &FieldDescriptor, about: About<'_>, rng: &mut StdRng) -> Option<String> {
    let within = field.parent_message().name();
    // `@` is replaced with the word.
    let form = match field.name() {
        "tenant" => about.tenant,
        "id" if within.contains("Tenant") => about.tenant,
        "id" if within.contains("ApiKey") => about.key,
        _ if rng.random_bool(0.02) => HOSTILE.choose(rng)?,
        "id" | "ids" | "role" | "roles" | "inherits" | "grant" | "grant_id" | "grants" | "entitlement"
        | "resource_id" | "subject_id" | "audiences" => "@",
        "idempotency_key" | "delete_ids" if rng.random_bool(0.3) => "@",
        "subject" if within == "Transmitter" => return None,
        "issuer" => "https://127.0.0.1:1/@",
        "subject" | "who" | "reviewers" | "beneficiary" | "target" => "user:@",
        "path" => "/@",
        "methods" => "GET",
        "sponsor" => "user:sponsor",
        "scope" | "resource" | "object" => "document:@",
        "relation" if within == "ReplaceSubjectsRequest" => "parent",
        "name" if within == "AcquireFencingTokenRequest" => "@",
        "subjects" => "folder:@",
        "permission" => "view",
        "permissions" => "document#view",
        "resource_type" | "object_types" => "document",
        "subject_type" => "user",
        "relationship" | "relationships" => return Some(format!("document:{0}#parent@folder:{0}", about.word)),
        "schema" => super::SCHEMA,
        "url" => "https://127.0.0.1:1/",
        "reason" => "because",
        // That of `document#view`.
        "permissions_digest" => "3af49f7e63d15e94dc7321049825fea8",
        _ => return None,
    };
    Some(form.replace('@', about.word))
}
