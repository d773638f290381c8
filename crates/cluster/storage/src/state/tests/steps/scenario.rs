//! Random tenants in which relationships give and take access in every way. It produces only text, so any test can include it.

use std::collections::BTreeMap;
use std::fmt::Write;

/// Returns a random number below its argument.
type Below<'a> = &'a mut dyn FnMut(usize) -> usize;
type Names = &'static [&'static str];
/// A type, one of its relations and a kind of subject.
type Shape = [&'static str; 3];

const PEOPLE: Names = &["user", "user with c"];
const MEMBERS: Names = &["user", "user with c", "user with expiration", "group#member"];
const ANY: Names = &["user", "user with c", "user with expiration", "user:*", "group#member", "group#staff"];
const FOLDERS: Names = &["folder", "folder with c"];

/// Each relation with the subjects that it may allow. It always allows the first.
const RELATIONS: [(&str, &str, Names); 10] = [
    ("group", "lead", PEOPLE),
    ("group", "member", MEMBERS),
    ("folder", "parent", FOLDERS),
    ("folder", "viewer", ANY),
    ("folder", "banned", MEMBERS),
    ("doc", "parent", FOLDERS),
    ("doc", "shelf", FOLDERS),
    ("doc", "viewer", ANY),
    ("doc", "banned", ANY),
    ("doc", "guest", MEMBERS),
];
const PERMISSIONS: [(&str, &str, Names); 3] = [
    ("group", "staff", &["lead", "member + lead", "member - lead", "member & lead"]),
    ("folder", "view", &["viewer", "viewer - banned", "(viewer + parent.any(view)) - banned"]),
    (
        "doc",
        "view",
        &[
            "viewer + guest",
            "viewer - banned",
            "viewer - (banned - guest)",
            "(viewer - guest) + (guest - banned)",
            "(viewer + parent.any(view)) - parent.any(banned)",
            "(viewer + guest) - shelf.any(view)",
            "shelf.all(view) - banned",
        ],
    ),
];
const SCHEMALESS: [Shape; 4] = [
    ["group", "member", "user"],
    ["group", "member", "group#member"],
    ["folder", "parent", "folder"],
    ["doc", "parent", "folder"],
];
/// The first two need no schema.
const USERSETS: Names = &["group:a#member", "group:b#member", "group:a#staff", "folder:a#banned", "doc:b#guest"];

#[derive(Debug)]
pub(crate) struct Scenario {
    /// No schema, one, or a store's models from the oldest. Each is one line.
    pub(crate) schemas: Vec<String>,
    pub(crate) is_store: bool,
    /// The subjects and scopes of grants of a role that has `doc#view`.
    pub(crate) grants: Vec<(&'static str, &'static str)>,
    pub(crate) locks: Vec<&'static str>,
    /// The group that is eligible for that role on `doc:a` under a strict entitlement.
    pub(crate) eligible: Option<&'static str>,
    shapes: Vec<Shape>,
}

impl Scenario {
    pub(crate) fn draw(below: Below<'_>) -> Self {
        let count = pick(below, &[0, 1, 1, 1, 2, 3]);
        let is_store = count > 1;
        let mut shapes = if count == 0 { SCHEMALESS.to_vec() } else { Vec::new() };
        let schemas = (0..count).map(|_| schema(below, is_store, &mut shapes)).collect();
        let usersets = if count == 0 { &USERSETS[..2] } else { USERSETS };
        let grants = (0..below(3)).map(|_| (pick(below, usersets), pick(below, &["folder:a", "doc:b"]))).collect();
        let targets = [usersets, &["folder:a", "folder:b"]].concat();
        let locks = (0..below(2)).map(|_| pick(below, &targets)).collect();
        let eligible = (below(3) == 0).then_some(USERSETS[0]);
        Self { schemas, is_store, grants, locks, eligible, shapes }
    }

    /// Returns distinct relationships, each of which some schema allows.
    pub(crate) fn tuples(&self, below: Below<'_>) -> Vec<String> {
        let mut tuples = BTreeMap::new();
        for _ in 0..(2 * self.shapes.len()).min(30) {
            let [of, relation, kind] = pick(below, &self.shapes);
            let (kind, with) = kind.split_once(" with ").unwrap_or((kind, ""));
            let id = pick(below, &["a", "b"]);
            let subject = match kind.split_once('#') {
                Some((group, name)) => format!("{group}:{id}#{name}"),
                None if kind.ends_with('*') => kind.to_owned(),
                None => format!("{kind}:{id}"),
            };
            let qualifier = match with {
                "c" => pick(below, &[r#"[c:{"k":1}]"#, r#"[c:{"k":2}]"#]),
                "expiration" => {
                    pick(below, &["[expiration:2080-01-01T00:00:00Z]", "[expiration:2090-01-01T00:00:00Z]"])
                }
                _ => "",
            };
            tuples.insert(format!("{of}:{}#{relation}@{subject}", pick(below, &["a", "b"])), qualifier);
        }
        tuples.into_iter().map(|(relationship, qualifier)| relationship + qualifier).collect()
    }

    /// Returns the subject, permission and resource of every check.
    pub(crate) fn questions(&self) -> Vec<[&'static str; 3]> {
        let mut asked = vec![("view", "doc:a"), ("view", "doc:b")];
        if !self.schemas.is_empty() {
            asked.extend([("view", "folder:a"), ("view", "folder:b"), ("staff", "group:a"), ("staff", "group:b")]);
        }
        if self.is_store {
            asked.extend([("viewer", "doc:a"), ("banned", "doc:a")]);
        }
        asked.into_iter().flat_map(|(name, object)| ["user:a", "user:b"].map(|who| [who, name, object])).collect()
    }
}

fn schema(below: Below<'_>, is_model: bool, shapes: &mut Vec<Shape>) -> String {
    let directive = if is_model { "openfga" } else { "expiration" };
    let mut text = format!("use {directive} caveat c(k int) {{ k == 1 }} definition user {{}}");
    for (of, permission, expressions) in PERMISSIONS {
        write!(text, " definition {of} {{ permission {permission} = {}", pick(below, expressions)).unwrap();
        for (_, name, possible) in RELATIONS.into_iter().filter(|(owner, ..)| *owner == of) {
            let mut subjects = possible.to_vec();
            subjects.retain(|it| *it == possible[0] || (below(3) > 0 && !(is_model && it.ends_with("expiration"))));
            shapes.extend(subjects.iter().map(|kind| [of, name, *kind]));
            let subjects = subjects.join(" | ");
            if is_model && name == "viewer" && below(2) == 0 {
                write!(text, " relation viewer__direct: {subjects} permission viewer = viewer__direct - banned")
                    .unwrap();
            } else {
                write!(text, " relation {name}: {subjects}").unwrap();
            }
        }
        if of == "doc" && below(2) == 0 {
            text.push_str(" permission portcullis_parent = shelf");
        }
        text.push_str(" }");
    }
    text
}

fn pick<T: Copy>(below: Below<'_>, things: &[T]) -> T {
    things[below(things.len())]
}
