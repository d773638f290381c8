//! Short notations for models and tuples.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// Converts lines such as `doc#viewer: [user, user with gate, group#member] or owner` to a model. It also gets the type `user`, and
/// the condition `gate`, which holds if its parameter `open` is true.
pub(super) fn model(text: &str) -> Value {
    let mut types = BTreeMap::from([("user", json!({"type": "user"}))]);
    for line in text.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let (name, definition) = line.split_once(": ").unwrap();
        let (object_type, relation) = name.split_once('#').unwrap();
        let entry = types.entry(object_type).or_insert_with(|| json!({"type": object_type}));
        entry["relations"][relation] = rewrite(definition);
        if let Some((allowed, _)) = definition.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            entry["metadata"]["relations"][relation]["directly_related_user_types"] =
                allowed.split(", ").map(reference).collect();
        }
    }
    let gate = json!({"name": "gate", "expression": "open", "parameters": {"open": {"type_name": "TYPE_NAME_BOOL"}}});
    json!({"schema_version": "1.1", "type_definitions": types.into_values().collect::<Value>(), "conditions": {"gate": gate}})
}

fn rewrite(text: &str) -> Value {
    if let Some((base, subtract)) = text.split_once(" but not ") {
        json!({"difference": {"base": rewrite(base), "subtract": rewrite(subtract)}})
    } else if text.contains(" or ") {
        json!({"union": {"child": text.split(" or ").map(rewrite).collect::<Value>()}})
    } else if text.starts_with('[') {
        json!({"this": {}})
    } else if let Some((relation, tupleset)) = text.split_once(" from ") {
        json!({"tupleToUserset": {"tupleset": {"relation": tupleset}, "computedUserset": {"relation": relation}}})
    } else {
        json!({"computedUserset": {"relation": text}})
    }
}

fn reference(text: &str) -> Value {
    let (subject, condition) = text.split_once(" with ").unwrap_or((text, ""));
    if let Some(object_type) = subject.strip_suffix(":*") {
        return json!({"type": object_type, "wildcard": {}, "condition": condition});
    }
    match subject.split_once('#') {
        Some((object_type, relation)) => json!({"type": object_type, "relation": relation, "condition": condition}),
        None => json!({"type": subject, "condition": condition}),
    }
}

/// Converts `doc:a#viewer@user:ann` to a tuple key. The suffix `[true]` or `[false]` adds the condition `gate` with that value,
/// and `[]` adds it without one.
pub(super) fn key(text: &str) -> Value {
    let (object, rest) = text.split_once('#').unwrap();
    let (relation, user) = rest.split_once('@').unwrap();
    let Some((user, open)) = user.split_once('[') else {
        return json!({"object": object, "relation": relation, "user": user});
    };
    let context = if open == "]" { json!({}) } else { json!({"open": open == "true]"}) };
    json!({"object": object, "relation": relation, "user": user, "condition": {"name": "gate", "context": context}})
}

/// Converts tuples that are separated by white space.
pub(super) fn keys(text: &str) -> Value {
    text.split_whitespace().map(key).collect()
}

/// The inverse of [`key`].
pub(super) fn tuple(key: &Value) -> String {
    let [object, relation, user] = ["object", "relation", "user"].map(|field| key[field].as_str().unwrap());
    let suffix = match key["condition"]["context"]["open"].as_bool() {
        Some(open) => format!("[{open}]"),
        None if key["condition"].is_null() => String::new(),
        None => "[]".to_owned(),
    };
    format!("{object}#{relation}@{user}{suffix}")
}

/// Returns `+TUPLE` for a change that writes, and `-TUPLE` for one that deletes.
pub(super) fn change(change: &Value) -> String {
    let sign = if change["operation"] == "TUPLE_OPERATION_WRITE" { '+' } else { '-' };
    format!("{sign}{}", tuple(&change["tuple_key"]))
}

pub(super) fn items(list: &Value) -> &[Value] {
    list.as_array().unwrap_or_else(|| panic!("{list} is not a list"))
}

/// Returns one field of each item of a list.
pub(super) fn strings<'a>(list: &'a Value, field: &str) -> Vec<&'a str> {
    items(list).iter().map(|item| item[field].as_str().unwrap()).collect()
}

pub(super) fn sorted(texts: impl IntoIterator<Item = impl Into<String>>) -> Vec<String> {
    let mut texts: Vec<String> = texts.into_iter().map(Into::into).collect();
    texts.sort();
    texts
}
