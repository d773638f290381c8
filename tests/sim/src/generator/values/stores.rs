//! The values of OpenFGA's requests. A model has the names of the other schemas, so that every API's calls apply to a store.

use portcullis_wire::openfga::ID_HEADER;
use prost_reflect::{FieldDescriptor, Kind};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde_json::{Value, json};

use crate::generator::api::Method;
use crate::generator::call::text;
use crate::generator::features::{TENANT, pick};
use crate::generator::ledger::parameter;
use crate::generator::model::type_of;
use crate::generator::request::Draw;

/// The ID of a model that exists only if a call has chosen it.
const CHOSEN_MODEL: &str = "00000000000000000000000001";
const RELATIONS: [&str; 5] = ["view", "view", "view", "edit", "viewer"];

/// Returns the probability that a field is set.
pub(in crate::generator) fn presence(method: &Method, field: &str) -> f64 {
    match field {
        "store_id" => 1.0,
        "authorization_model_id" if !method.name().ends_with("Assertions") => 0.55,
        "tuple_key" if method.name() == "Read" => 0.5,
        "type" | "name" if ["ReadChanges", "ListStores"].contains(&method.name()) => 0.3,
        "writes" => 0.8,
        "deletes" | "on_duplicate" | "on_missing" | "consistency" => 0.4,
        "context" => 0.65,
        "contextual_tuples" | "page_size" | "trace" | "start_time" => 0.2,
        "continuation_token" => 0.1,
        _ => 0.99,
    }
}

impl Draw<'_> {
    /// Adds what the descriptors do not give: a whole model, and the header with which an import chooses an ID.
    pub(in crate::generator) fn complete_for_store(&mut self, request: &mut Value) {
        let is_store = self.state.tenant(self.tenant).is_store;
        self.is_vain |= self.method.has_tenant && !is_store;
        match self.method.name() {
            "CreateStore" if self.chance(0.8) => request[ID_HEADER] = TENANT.into(),
            "WriteAuthorizationModel" => {
                *request = model(self.tenant, self.rng);
                if self.chance(0.25) {
                    request[ID_HEADER] = CHOSEN_MODEL.into();
                }
            }
            _ => {}
        }
    }

    /// Returns the value of a field, unless its type decides it.
    pub(in crate::generator) fn store_value(&mut self, field: &FieldDescriptor) -> Option<Value> {
        let Kind::Message(message) = field.kind() else {
            return Some(Value::from(match field.name() {
                "store_id" => self.tenant.to_owned(),
                "authorization_model_id" | "id" => match self.stored_model() {
                    Some(model) if self.chance(0.96) => model,
                    _ => CHOSEN_MODEL.to_owned(),
                },
                "name" => self.pick(&["shop", "blog"]),
                "type" => self.pick(&["document", "document", "folder"]),
                "relation" => self.pick(&RELATIONS),
                "user" => self.user(),
                "on_duplicate" | "on_missing" => self.pick(&["ignore", "ignore", "ignore", "error"]),
                "correlation_id" => self.rng.random_range(0..100).to_string(),
                "continuation_token" => self.recalled("continuation_token"),
                "schema_version" => String::new(),
                _ => return None,
            }));
        };
        let mut value = match message.name() {
            "Int32Value" => return Some(pick(self.rng, &[1, 2, 2, 50, 0]).into()),
            "TypeDefinition" => return Some(json!({})),
            "TupleKey" => self.written_key(),
            "TupleKeyWithoutCondition" => match self.stored_relationship() {
                Some(stored) if self.chance(0.8) => tuple_key(&stored),
                _ => tuple_key(&self.relationship(false)),
            },
            "CheckRequestTupleKey" if self.chance(0.15) => {
                json!({"object": "group:eng", "relation": self.pick(&["member", "staff"]), "user": self.user()})
            }
            "CheckRequestTupleKey" | "AssertionTupleKey" => {
                let user = if self.chance(0.9) { self.user() } else { self.subject() };
                json!({"object": self.resource(), "relation": self.pick(&RELATIONS), "user": user})
            }
            "ExpandRequestTupleKey" | "ReadRequestTupleKey" => {
                json!({"object": self.resource(), "relation": self.pick(&["view", "viewer"])})
            }
            "Object" => object(&self.resource()),
            "UserTypeFilter" if self.chance(0.9) => json!({"type": "user"}),
            "UserTypeFilter" => json!({"type": "group", "relation": "member"}),
            _ => return None,
        };
        if self.chance(self.features.extremes) {
            let name = message.fields().filter(|field| field.kind() == Kind::String).choose(self.rng)?;
            value[name.name()] = self.extreme(name.name(), &Kind::String)?;
        }
        Some(value)
    }

    /// Returns the ID of one of the store's models.
    pub(super) fn stored_model(&mut self) -> Option<String> {
        self.state.tenant(self.tenant).models.keys().choose(self.rng).cloned()
    }

    fn written_key(&mut self) -> Value {
        let bare = self.relationship(false);
        let has_condition = bare.contains("@user:") && !bare.contains("#owner") && self.chance(0.3);
        let conditions = ["[flag]", r#"[flag:{"open":true}]"#, r#"[flag:{"open":false}]"#];
        tuple_key(&if has_condition { bare + &self.pick(&conditions) } else { bare })
    }
}

/// Returns a request that writes a model. Each allows other tuples, and its nesting follows the precedence of the naive model.
pub(in crate::generator) fn model(store: &str, rng: &mut StdRng) -> Value {
    let mut some = |kinds: &[&'static str]| {
        let kept: Vec<_> = kinds.iter().copied().filter(|_| rng.random_bool(0.8)).collect();
        if kept.iter().any(|kind| kind.starts_with("user")) { kept } else { vec!["user"] }
    };
    let viewers = ["user", "user with flag", "user:*", "user:* with flag", "group#member", "group#staff"];
    let members = some(&["user", "user with flag", "group#member"]);
    let [of_folder, of_document, banned] = [some(&viewers), some(&viewers), some(&viewers[..2])];
    let mut group = vec![
        ("member", members, pick(rng, &["this", "this", "this + owner"])),
        ("owner", vec!["user"], "this"),
        ("staff", Vec::new(), pick(rng, &["member + owner", "member - owner", "owner"])),
    ];
    let mut folder = vec![("viewer", of_folder, "this"), ("view", Vec::new(), "viewer")];
    if rng.random_bool(0.8) {
        folder[1].2 = "viewer + parent->view";
        folder.push(("parent", vec!["folder"], "this"));
    }
    let mut document = vec![
        ("parent", vec!["folder"], "this"),
        ("banned", banned, "this"),
        ("viewer", of_document, pick(rng, &["this", "this", "this + parent->viewer", "this - banned"])),
        ("view", Vec::new(), pick(rng, &["viewer + parent->view", "viewer + parent->view - banned"])),
        ("edit", Vec::new(), pick(rng, &["viewer & parent->view", "view - parent->view"])),
    ];
    for relations in [&mut folder, &mut document] {
        relations.push(("space", vec!["folder"], "this"));
        if rng.random_bool(0.6) {
            relations.push(("portcullis_parent", Vec::new(), "space"));
        }
    }
    if rng.random_bool(0.04) {
        group.remove(1);
    }
    let types = [("user", Vec::new()), ("group", group), ("folder", folder), ("document", document)];
    let definitions = types.map(|(name, relations)| {
        let mut definition = json!({"type": name});
        for (relation, kinds, expression) in relations {
            let kinds: Vec<Value> = kinds.into_iter().map(restriction).collect();
            definition["relations"][relation] = rewrite(expression);
            definition["metadata"]["relations"][relation] = json!({"directly_related_user_types": kinds});
        }
        definition
    });
    let flag = json!({"name": "flag", "expression": "open", "parameters": {"open": {"type_name": "TYPE_NAME_BOOL"}}});
    json!({"store_id": store, "schema_version": "1.1", "type_definitions": definitions, "conditions": {"flag": flag}})
}

/// Converts `resource#relation@subject[flag:{…}]` to a tuple key.
pub(in crate::generator) fn tuple_key(tuple: &str) -> Value {
    let (bare, condition) = tuple.split_once('[').unwrap_or((tuple, ""));
    let parts = bare.split_once('@').and_then(|(left, user)| Some((left.split_once('#')?, user)));
    let ((object, relation), user) = parts.expect("INVARIANT: a relationship has three parts");
    let mut key = json!({"object": object, "relation": relation, "user": user});
    if let Some(context) = condition.strip_prefix("flag") {
        key["condition"]["name"] = "flag".into();
        if let Some(open) = parameter(context.trim_matches([':', ']'])) {
            key["condition"]["context"]["open"] = open.into();
        }
    }
    key
}

/// Returns the relationship of a tuple key, without its condition.
pub(in crate::generator) fn relationship(key: &Value) -> String {
    format!("{}#{}@{}", text(&key["object"]), text(&key["relation"]), text(&key["user"]))
}

pub(in crate::generator) fn object(name: &str) -> Value {
    json!({"type": type_of(name), "id": name.split_once(':').map(|(_, id)| id)})
}

fn restriction(kind: &str) -> Value {
    let (kind, condition) = kind.split_once(" with ").unwrap_or((kind, ""));
    match (kind.split_once('#'), kind.strip_suffix(":*")) {
        (Some((name, relation)), _) => json!({"type": name, "relation": relation, "condition": condition}),
        (None, Some(name)) => json!({"type": name, "wildcard": {}, "condition": condition}),
        (None, None) => json!({"type": kind, "condition": condition}),
    }
}

fn rewrite(expression: &str) -> Value {
    if let Some((left, right)) = expression.rsplit_once(" - ") {
        json!({"difference": {"base": rewrite(left), "subtract": rewrite(right)}})
    } else if let Some((left, right)) = expression.rsplit_once(" & ") {
        json!({"intersection": {"child": [rewrite(left), rewrite(right)]}})
    } else if let Some((left, right)) = expression.rsplit_once(" + ") {
        json!({"union": {"child": [rewrite(left), rewrite(right)]}})
    } else if let Some((tupleset, then)) = expression.split_once("->") {
        json!({"tuple_to_userset": {"tupleset": {"relation": tupleset}, "computed_userset": {"relation": then}}})
    } else if expression == "this" {
        json!({"this": {}})
    } else {
        json!({"computed_userset": {"relation": expression}})
    }
}
