//! Converts entries to OpenTelemetry log records in OTLP/JSON.

use serde_json::{Value, json};

use super::{is_notable, source, time_ms, words};
use crate::entry::{Entry, Kind};

/// The prefix of Portcullis-specific names.
const OWN: &str = "portcullis";

/// Converts an entry to a log export request with one record.
pub(super) fn request(node: u64, entry: &Entry) -> Value {
    let time = (i128::from(time_ms(entry)) * 1_000_000).to_string();
    let (number, text) = if is_notable(entry) { (13, "WARN") } else { (9, "INFO") };
    let mut fields = json!(entry.kind);
    let kind = fields["kind"].take();
    let record = json!({
        "timeUnixNano": time,
        "observedTimeUnixNano": time,
        "severityNumber": number,
        "severityText": text,
        "eventName": format!("{OWN}.{}", kind.as_str().unwrap_or_default()),
        "body": {"stringValue": words(entry)},
        "attributes": attributes(node, entry, &fields),
    });
    let resource = json!({"attributes": [
        attribute("service.name", &OWN.into()),
        attribute("service.instance.id", &node.to_string().into()),
    ]});
    json!({"resourceLogs": [{
        "resource": resource,
        "scopeLogs": [{"scope": {"name": format!("{OWN}.decisions")}, "logRecords": [record]}],
    }]})
}

/// Returns an entry's attributes. Fields use the OpenTelemetry name if there is one, and otherwise their own name with
/// a prefix.
fn attributes(node: u64, entry: &Entry, fields: &Value) -> Vec<Value> {
    let uid = format!("{}/{}", source(node), entry.number);
    let mut attributes = vec![attribute("log.record.uid", &uid.into())];
    if let Kind::Decision(recorded) = &entry.kind {
        attributes.push(attribute("enduser.id", &recorded.subject.as_str().into()));
    }
    let own = fields.as_object().into_iter().flatten();
    let own = own.filter(|(name, value)| !value.is_null() && *name != "subject");
    attributes.extend(own.map(|(name, value)| attribute(&format!("{OWN}.{}", snake(name)), value)));
    attributes
}

fn attribute(key: &str, value: &Value) -> Value {
    json!({"key": key, "value": any(value)})
}

/// Converts a value to an OTLP `AnyValue`, whose JSON form encodes 64-bit integers as strings.
fn any(value: &Value) -> Value {
    match value {
        Value::String(text) => json!({"stringValue": text}),
        Value::Bool(yes) => json!({"boolValue": yes}),
        Value::Number(number) if number.is_f64() => json!({"doubleValue": number}),
        Value::Number(number) => json!({"intValue": number.to_string()}),
        Value::Array(values) => json!({"arrayValue": {"values": values.iter().map(any).collect::<Vec<_>>()}}),
        Value::Object(fields) => {
            let fields: Vec<Value> = fields.iter().map(|(key, value)| attribute(key, value)).collect();
            json!({"kvlistValue": {"values": fields}})
        }
        Value::Null => json!({}),
    }
}

/// Converts a name such as `onBehalfOf` to `on_behalf_of`, the convention for attributes.
fn snake(name: &str) -> String {
    let mut snake = String::new();
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}
