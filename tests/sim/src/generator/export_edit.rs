//! Changes one value in a tenant export, as someone who edits the file might.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use serde_json::Value;

use super::call::{each_field, text};
use super::features::pick;
use super::values::schema;

/// Words that can replace each other.
const WORDS: [&[&str]; 6] = [
    &["approve", "deny"],
    &["pending", "approved", "denied", "withdrawn"],
    &["active", "scheduled", "dormant", "revoked"],
    &["open", "completed"],
    &["keep", "clamp", "revoke"],
    &["static", "dynamic"],
];

/// A place in a record, and how much an edit of it is worth.
struct Place {
    pointer: String,
    weight: f64,
}

/// Edits one record, or leaves it out. Returns a description of the edit.
pub(super) fn edit(lines: &mut Vec<String>, rng: &mut StdRng) -> String {
    let records = parse(lines);
    // Each kind of record is edited in proportion to its places, however many records it has, and open ones more often.
    let count = |record: &Value| {
        records.iter().filter(|other| other["type"] == record["type"]).fold(0.0, |sum: f64, _| sum + 1.0)
    };
    let mut places = Vec::new();
    for (nth, record) in records.iter().enumerate().take(500) {
        let (mut found, count) = (vec![Place { pointer: String::new(), weight: 0.3 }], count(record));
        let count = if is_open(record) { count.min(2.0) } else { count };
        find_places(record, "", &mut found);
        places.extend(found.into_iter().map(|place| (nth, Place { weight: place.weight / count, ..place })));
    }
    let Ok((nth, Place { pointer, .. })) = places.choose_weighted(rng, |(_, place)| place.weight) else {
        return "nothing".to_owned();
    };
    let mut record = records[*nth].clone();
    let value = match record.pointer_mut(pointer) {
        Some(value) if !pointer.is_empty() => value,
        _ => return format!("left out {}", lines.remove(*nth)),
    };
    let old = value.clone();
    *value = changed(&old, pointer.rsplit('/').next().unwrap_or_default(), &records, rng);
    let description = format!("{pointer} from {old} to {value} in {}", lines[*nth]);
    lines[*nth] = record.to_string();
    description
}

/// Returns each export in which one count or flag is changed by one step, with a description of the edit. The edits are in the
/// open record with this id, and in the records that it refers to.
pub(super) fn neighbours(lines: &[String], id: &Value) -> Vec<(Vec<String>, String)> {
    let (records, mut exports) = (parse(lines), Vec::new());
    let open: Vec<&Value> = records.iter().filter(|record| record["id"] == *id && is_open(record)).collect();
    for (nth, (record, line)) in records.iter().zip(lines).enumerate() {
        let mut places = Vec::new();
        if open.iter().any(|open| *open == record || refers_to(open, record)) {
            find_places(record, "", &mut places);
        }
        for Place { pointer, .. } in places {
            let steps: Vec<Value> = match record.pointer(&pointer).map(|old| (old.as_bool(), old.as_u64())) {
                Some((Some(flag), _)) => vec![(!flag).into()],
                Some((_, Some(count @ 1..=9))) => vec![(count - 1).into(), (count + 1).into()],
                Some(_) | None => continue,
            };
            for step in steps {
                let (mut edited, mut export) = (record.clone(), lines.to_vec());
                let description = format!("{pointer} to {step} in {line}");
                *edited.pointer_mut(&pointer).expect("INVARIANT: the place was found in this record") = step;
                export[nth] = edited.to_string();
                exports.push((export, description));
            }
        }
    }
    exports
}

fn parse(lines: &[String]) -> Vec<Value> {
    lines.iter().map(|line| serde_json::from_str(line).unwrap_or_default()).collect()
}

/// A reference is a field that is named after the type of the other record.
fn refers_to(record: &Value, other: &Value) -> bool {
    record.get(text(&other["type"])).is_some_and(|id| *id == other["id"])
}

fn is_open(record: &Value) -> bool {
    record.to_string().contains("\"pending\"") || record["state"] == "open"
}

/// Counts, flags and states have the most rules that depend on them.
fn find_places(value: &Value, pointer: &str, found: &mut Vec<Place>) {
    let weight = match value {
        Value::Object(fields) => {
            // A transmitter keeps its keys, or an event would make a node fetch them.
            for (name, field) in fields.iter().filter(|(name, _)| *name != "type" && !name.starts_with("jwks")) {
                find_places(field, &format!("{pointer}/{name}"), found);
            }
            return;
        }
        Value::Array(items) => {
            for (nth, item) in items.iter().enumerate() {
                find_places(item, &format!("{pointer}/{nth}"), found);
            }
            0.3
        }
        Value::Number(number) if number.as_u64().is_some_and(|number| number > 100) => 0.2,
        Value::Number(_) | Value::Bool(_) => 1.0,
        Value::String(word) if WORDS.iter().any(|words| words.contains(&word.as_str())) => 1.0,
        Value::String(_) | Value::Null => 0.1,
    };
    found.push(Place { pointer: pointer.to_owned(), weight });
}

fn changed(old: &Value, name: &str, records: &[Value], rng: &mut StdRng) -> Value {
    match old {
        Value::Bool(flag) => (!flag).into(),
        Value::Number(number) => {
            let number = number.as_u64().unwrap_or_default();
            let (less, more) = (number.saturating_sub(1), number.saturating_add(1));
            pick(rng, &[less, less, less, more, more, 0, u64::from(u32::MAX), u64::MAX]).into()
        }
        Value::Array(items) if !items.is_empty() => {
            let (mut items, nth) = (items.clone(), rng.random_range(0..items.len()));
            if rng.random_bool(0.5) {
                items.remove(nth);
            } else {
                items.push(items[nth].clone());
            }
            items.into()
        }
        _ if name == "text" => schema(rng).into(),
        _ => {
            let words = WORDS.iter().filter(|words| words.contains(&text(old))).flat_map(|words| words.iter());
            let mut others: Vec<Value> = words.map(|word| (*word).into()).collect();
            if others.is_empty() {
                for record in records {
                    each_field(record, &mut |other, value| {
                        if other == name {
                            others.push(value.clone());
                        }
                    });
                }
            }
            others.retain(|other| other != old);
            others.choose(rng).cloned().unwrap_or_else(|| "user:eve".into())
        }
    }
}
