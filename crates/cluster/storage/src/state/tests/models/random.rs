//! Random OpenFGA models and tuples. Which tuples a model allows is decided here from their text, without the product.

use std::fmt::Write;

use portcullis_eval::memory::{Fact, Memory};
use portcullis_model::Tuple;

use crate::rng::TestRng;

pub(super) const USERS: [&str; 3] = ["user:a", "user:b", "user:c"];
pub(super) const GROUPS: [&str; 3] = ["group:a", "group:b", "group:c"];
pub(super) const FOLDERS: [&str; 2] = ["folder:a", "folder:b"];
pub(super) const DOCUMENTS: [&str; 2] = ["document:a", "document:b"];

type Names = &'static [&'static str];

const PEOPLE: Names = &["user", "user with c", "user with d", "user:*", "user:* with c"];
const ANY: Names =
    &["user", "user with c", "user with d", "user:*", "user:* with c", "group#member", "group#member with c"];

/// Each relation with its objects, the subjects that it may allow and its possible rewrites. None has a cycle through an
/// exclusion, which is an error only outside stores.
const RELATIONS: [(Names, &str, Names, Names); 8] = [
    (&GROUPS, "lead", PEOPLE, &["this"]),
    (&GROUPS, "member", ANY, &["this", "this", "this + lead", "this - lead", "lead"]),
    (&FOLDERS, "parent", &["folder", "folder with c"], &["this"]),
    (&FOLDERS, "viewer", ANY, &["this", "this + parent->viewer", "this + parent->viewer"]),
    (&DOCUMENTS, "parent", &["folder", "folder with c", "document"], &["this"]),
    (&DOCUMENTS, "banned", ANY, &["this"]),
    (&DOCUMENTS, "editor", ANY, &["this", "this - banned", "this & parent->viewer"]),
    (
        &DOCUMENTS,
        "viewer",
        ANY,
        &["this", "this + editor", "(this + parent->viewer) - banned", "editor + parent->viewer", "this - editor"],
    ),
];

pub(super) struct Model {
    relations: Vec<Relation>,
    /// Whether the parameter of the condition `d` is a boolean. A stored context of the other type does not fit.
    is_boolean: bool,
}

struct Relation {
    object_type: &'static str,
    name: &'static str,
    /// Empty if the relation is only computed.
    subjects: Vec<&'static str>,
    rewrite: &'static str,
}

impl Model {
    pub(super) fn draw(rng: &mut TestRng) -> Self {
        let relations = RELATIONS.map(|(objects, name, possible, rewrites)| {
            let (rewrite, certain) = (rng.one_of(rewrites), possible[rng.below(2)]);
            let subjects = possible.iter().copied().filter(|it| *it == certain || rng.below(2) == 0);
            let mut subjects: Vec<_> = subjects.collect();
            if !rewrite.contains("this") {
                subjects.clear();
            }
            Relation { object_type: type_of(objects[0]), name, subjects, rewrite }
        });
        Self { relations: relations.into(), is_boolean: rng.below(2) == 0 }
    }

    /// Returns the schema that the model is translated to.
    pub(super) fn translation(&self) -> String {
        let stored = |it: &Relation| [it.name, if it.rewrite == "this" { "" } else { "__direct" }].concat();
        format!("use openfga\n{}", self.schema(&stored))
    }

    /// Returns an ordinary tenant with an equivalent schema, and those of the tuples that the model allows.
    pub(super) fn plain(&self, tuples: &[Tuple]) -> Memory {
        // An ordinary relation cannot allow a userset that has a wildcard, unless a permission stands between them.
        let stored = |it: &Relation| [it.name, if it.name == "parent" { "" } else { "_stored" }].concat();
        let mut plain = Memory::default();
        plain.put(&Fact::Schema(portcullis_schema::compile(&self.schema(&stored)).unwrap()));
        for tuple in tuples {
            if let Some(relation) = self.allowing(tuple) {
                let mut tuple = tuple.clone();
                tuple.relationship.relation = stored(relation).parse().unwrap();
                plain.put(&Fact::Tuple(tuple));
            }
        }
        plain
    }

    pub(super) fn allows(&self, tuple: &Tuple) -> bool {
        self.allowing(tuple).is_some()
    }

    fn allowing(&self, Tuple { relationship, qualifier }: &Tuple) -> Option<&Relation> {
        let subject = relationship.subject.to_string();
        let mut kind = match subject.split_once('#') {
            Some((_, relation)) => format!("{}#{relation}", type_of(&subject)),
            None if subject.ends_with('*') => subject,
            None => type_of(&subject).to_owned(),
        };
        if let Some(caveat) = &qualifier.caveat {
            if caveat.name.as_str() == "d" && caveat.context.to_string().contains("true") != self.is_boolean {
                return None;
            }
            write!(kind, " with {}", caveat.name).unwrap();
        }
        let place = (relationship.resource.object_type.as_str(), relationship.relation.as_str());
        self.relations.iter().find(|it| (it.object_type, it.name) == place && it.subjects.contains(&kind.as_str()))
    }

    /// Prints a schema. `stored` names the relation that has the tuples.
    fn schema(&self, stored: &dyn Fn(&Relation) -> String) -> String {
        let d = if self.is_boolean { "(m bool) { m }" } else { "(m int) { m == 1 }" };
        let mut text = format!("caveat c(k int) {{ k == 1 }}\ncaveat d{d}\ndefinition user {{}}\n");
        for members in self.relations.chunk_by(|one, other| one.object_type == other.object_type) {
            writeln!(text, "definition {} {{", members[0].object_type).unwrap();
            for relation in members {
                let (name, stored) = (relation.name, stored(relation));
                if !relation.subjects.is_empty() {
                    writeln!(text, "relation {stored}: {}", relation.subjects.join(" | ")).unwrap();
                }
                if stored != name {
                    writeln!(text, "permission {name} = {}", relation.rewrite.replace("this", &stored)).unwrap();
                }
            }
            text.push_str("}\n");
        }
        text
    }
}

/// Returns a tuple that some model could allow.
pub(super) fn tuple(rng: &mut TestRng) -> Tuple {
    let (objects, name, possible, _) = rng.one_of(&RELATIONS);
    let kind = rng.one_of(possible);
    let (kind, condition) = kind.split_once(" with ").unwrap_or((kind, ""));
    let subject = match kind {
        "user" => rng.one_of(&USERS).to_owned(),
        "folder" => rng.one_of(&FOLDERS).to_owned(),
        "document" => rng.one_of(&DOCUMENTS).to_owned(),
        "group#member" => format!("{}#member", rng.one_of(&GROUPS)),
        wildcard => wildcard.to_owned(),
    };
    let condition = match condition {
        "c" => rng.one_of(&["[c]", r#"[c:{"k":1}]"#, r#"[c:{"k":2}]"#]),
        "d" => rng.one_of(&[r#"[d:{"m":1}]"#, r#"[d:{"m":true}]"#]),
        _ => "",
    };
    format!("{}#{name}@{subject}{condition}", rng.one_of(objects)).parse().unwrap()
}

pub(super) fn type_of(object: &str) -> &str {
    object.split_once(':').map_or(object, |(object_type, _)| object_type)
}
