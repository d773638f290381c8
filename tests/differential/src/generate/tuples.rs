//! Generates many random relationships among few objects, so that fixtures are dense.

use std::collections::BTreeMap;

use portcullis_model::{Relationship, Tuple};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

use crate::condition;
use crate::fixture::{Allowed, Schema, Which, object_of};

/// The object ids used for every type.
pub(crate) const IDS: &[&str] = &["one", "two", "three"];
/// The maximum number of relationships in a fixture. SpiceDB accepts 1,000 per call.
const TUPLES_MAX: usize = 150;
/// The maximum for fixtures that may have cycles, where SpiceDB times out if there are many paths.
const LOOPING_TUPLES_MAX: usize = 14;
/// The share of fixtures with a relationship that the schema may not allow.
const STRAY_SHARE: f64 = 0.04;
const PAST: &str = "2020-01-01T00:00:00Z";
const FUTURE: &str = "2099-01-01T00:00:00Z";

pub(crate) fn random(rng: &mut StdRng, schema: &Schema, may_loop: bool) -> Vec<Tuple> {
    // To avoid cycles, objects point only to objects later in this order.
    let mut order: Vec<String> = schema.definitions.iter().flat_map(|one| ids(&one.name)).collect();
    order.shuffle(rng);
    let place = |object: &str| order.iter().position(|one| one == object);
    // The map removes duplicate relationships.
    let mut tuples: BTreeMap<Relationship, Tuple> = BTreeMap::new();
    for definition in &schema.definitions {
        for (resource, relation) in
            ids(&definition.name).flat_map(|id| definition.relations.iter().map(move |one| (id.clone(), one)))
        {
            for allowed in &relation.subjects {
                for _ in 0..*[1, 2, 2, 3].choose(rng).expect("there are counts") {
                    let id = IDS.choose(rng).expect("there are ids");
                    let object = format!("{}:{id}", allowed.object_type);
                    if !may_loop && allowed.which != Which::Everyone && place(&object) <= place(&resource) {
                        continue;
                    }
                    let text = text(rng, schema, &format!("{resource}#{}", relation.name), &object, allowed);
                    let tuple: Tuple = text.parse().expect("it is written as relationships are");
                    tuples.insert(tuple.relationship.clone(), tuple);
                }
            }
        }
    }
    let mut tuples: Vec<Tuple> = tuples.into_values().collect();
    tuples.shuffle(rng);
    tuples.truncate(if may_loop { LOOPING_TUPLES_MAX } else { TUPLES_MAX });
    if rng.random_bool(STRAY_SHARE) {
        tuples.extend(stray(rng, schema, &tuples));
    }
    tuples.sort();
    tuples
}

/// Returns a relationship with the subject of another one, which the schema may not allow.
fn stray(rng: &mut StdRng, schema: &Schema, tuples: &[Tuple]) -> Option<Tuple> {
    let (mut stray, other) = (tuples.choose(rng)?.clone(), tuples.choose(rng)?.clone());
    stray.relationship.subject = other.relationship.subject;
    stray.qualifier = other.qualifier;
    if rng.random_bool(0.3) {
        let definition = schema.definitions.choose(rng)?;
        stray.relationship.relation = definition.relations.choose(rng)?.name.parse().ok()?;
    }
    let is_new = tuples.iter().all(|tuple| tuple.relationship != stray.relationship);
    // A cycle would add a second cause of mismatches.
    (is_new && object_of(&stray.relationship.subject) != Some(&stray.relationship.resource)).then_some(stray)
}

fn ids(object_type: &str) -> impl Iterator<Item = String> {
    IDS.iter().map(move |id| format!("{object_type}:{id}"))
}

fn text(rng: &mut StdRng, schema: &Schema, userset: &str, object: &str, allowed: &Allowed) -> String {
    let subject = match &allowed.which {
        Which::One => object.to_owned(),
        Which::Userset(relation) => format!("{object}#{relation}"),
        Which::Everyone => format!("{}:*", allowed.object_type),
    };
    let caveat = allowed.caveat.as_ref().map(|name| {
        let known = schema.caveats.iter().find(|caveat| caveat.name == *name).expect("it allows caveats that it has");
        let fields = condition::context(rng, &known.condition.parameters(), 0.4);
        if fields.is_empty() { format!("[{name}]") } else { format!("[{name}:{}]", condition::json(&fields)) }
    });
    let end = if rng.random_bool(0.3) { PAST } else { FUTURE };
    let expires = if allowed.expires { format!("[expiration:{end}]") } else { String::new() };
    format!("{userset}@{subject}{}{expires}", caveat.unwrap_or_default())
}
