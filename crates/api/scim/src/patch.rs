//! PATCH (RFC 7644, section 3.5.2), with the spellings of Entra and Okta.

use std::collections::BTreeSet;

use serde_json::Value;

use crate::document::Document;
use crate::filter::{self, Node};
use crate::path::{Path, Segment};
use crate::schema::{Access, Kind};
use crate::unknown::Unknown;
use crate::value::Verb;
use crate::{Error, ErrorType, Members, Object, field, members, spelling, value};

/// The maximum number of attributes other than `members` that one request assigns.
const EDITS_MAX: usize = 500;

/// The operations of a PATCH request.
#[derive(Clone, Debug)]
pub struct Patch(Vec<Operation>);

#[derive(Clone, Debug)]
pub(crate) struct Operation {
    verb: Verb,
    path: Option<String>,
    value: Value,
}

/// What an operation acts on: an attribute, or a part of those of its values that a filter selects.
struct Target {
    path: Path,
    selector: Option<Node>,
    part: Option<Segment>,
}

/// A document while a request changes it.
pub(crate) struct Editor {
    pub(crate) document: Document,
    pub(crate) members: Members,
    edits: usize,
    /// Whether the request has named a writable attribute, and whether it has named `active`.
    has_known: bool,
    has_active: bool,
    unknown: Vec<Unknown>,
    /// The URNs that the request lists in `schemas`, in lower case.
    schemas: BTreeSet<String>,
    /// Whether only `active` and `members` are edited, and an invalid attribute hides no other.
    only_access: bool,
}

impl Patch {
    /// Parses the body of a request.
    pub fn parse(body: &[u8]) -> Result<Self, Error> {
        operations(body)?.collect::<Result<_, _>>().map(Self)
    }

    /// Returns the document after all operations, and the change of its members.
    pub fn apply(&self, document: Document) -> Result<(Document, Members), Error> {
        let mut editor = Editor::new(document);
        self.0.iter().try_for_each(|operation| editor.operate(operation))?;
        editor.finish(ErrorType::Mutability)
    }
}

pub(crate) fn operations(body: &[u8]) -> Result<impl Iterator<Item = Result<Operation, Error>>, Error> {
    match take(&mut crate::parse_object(body)?, "Operations") {
        Some(Value::Array(all)) if !all.is_empty() => Ok(all.into_iter().map(operation)),
        _ => Err(syntax("`Operations` is missing or empty: send a list of operations")),
    }
}

fn operation(given: Value) -> Result<Operation, Error> {
    let Value::Object(mut given) = given else { return Err(syntax("an operation is not an object")) };
    let verb = match field(&given, "op").and_then(Value::as_str).map(str::to_ascii_lowercase).as_deref() {
        Some("add") => Verb::Add,
        Some("replace") => Verb::Replace,
        Some("remove") => Verb::Remove,
        _ => return Err(syntax("an operation has no valid `op`: send `add`, `replace` or `remove`")),
    };
    let path = match take(&mut given, "path") {
        None | Some(Value::Null) => None,
        Some(Value::String(path)) => Some(path).filter(|path| !path.is_empty()),
        Some(_) => return Err(syntax("the `path` of an operation is not a string")),
    };
    let value = take(&mut given, "value");
    if value.is_none() && verb != Verb::Remove {
        return Err(ErrorType::InvalidValue.with("`add` or `replace` has no `value`: send one".to_owned()));
    }
    // A misspelt `value` would turn the removal of one member into the removal of all.
    match given.keys().find(|name| !["op", "name"].contains(&name.to_ascii_lowercase().as_str())) {
        Some(name) => {
            Err(syntax(&format!("`{name:.40}` is not a field of an operation: send `op`, `path` and `value`")))
        }
        None => Ok(Operation { verb, path, value: value.unwrap_or_default() }),
    }
}

fn take(object: &mut Object, name: &str) -> Option<Value> {
    let name = spelling(object, name).to_owned();
    object.remove(&name)
}

impl Target {
    /// Returns `None` if the text names no attribute.
    fn parse(kind: Kind, text: &str, is_extension: bool) -> Result<Option<Self>, Error> {
        let Some((head, rest)) = text.split_once('[') else {
            return Ok(Path::resolve(kind, text, is_extension).map(|mut path| {
                let parent = path.0.iter().rev().nth(1).and_then(|segment| segment.attribute);
                let part = if parent.is_some_and(|parent| parent.is_multi) { path.0.pop() } else { None };
                Self { path, selector: None, part }
            }));
        };
        let path = Path::resolve(kind, head, false);
        let path = path.filter(|path| path.last().attribute.is_none_or(|last| last.is_multi));
        let Some((path, (selector, tail))) = path.zip(rest.rsplit_once(']')) else { return Ok(None) };
        let part = tail.strip_prefix('.').and_then(|name| path.last().part(name));
        if part.is_none() && !tail.is_empty() {
            return Ok(None);
        }
        Ok(Some(Self { selector: Some(Node::within(kind, path.last(), selector)?), path, part }))
    }

    fn has(&self, access: Access) -> bool {
        self.path.0.iter().chain(&self.part).filter_map(|segment| segment.attribute).any(|one| one.access == access)
    }
}

impl Document {
    /// Parses the body of a POST or a PUT. Without `members`, a group's members stay as they are.
    pub fn parse(kind: Kind, body: &[u8]) -> Result<(Self, Members), Error> {
        let mut editor = Editor::new(Self { kind, fields: Object::new() });
        editor.merge(Verb::Replace, &crate::parse_object(body)?)?;
        editor.finish(ErrorType::InvalidValue)
    }
}

impl Editor {
    pub(crate) fn new(document: Document) -> Self {
        let members = Members::default();
        let unknown = Vec::new();
        let schemas = BTreeSet::new();
        Self { document, members, edits: 0, has_known: false, has_active: false, unknown, schemas, only_access: false }
    }

    pub(crate) fn of_access(kind: Kind) -> Self {
        Self { only_access: true, ..Self::new(Document { kind, fields: Object::new() }) }
    }

    pub(crate) fn operate(&mut self, Operation { verb, path, value }: &Operation) -> Result<(), Error> {
        match (path, value) {
            (Some(path), _) => self.explicit(*verb, path, value),
            (None, _) if *verb == Verb::Remove => {
                Err(ErrorType::NoTarget.with("`remove` has no `path`: name an attribute".to_owned()))
            }
            (None, Value::Object(attributes)) => self.merge(*verb, attributes),
            (None, _) => Err(syntax("an operation without `path` needs an object as its `value`")),
        }
    }

    /// Assigns each member of an object. Its names may be paths, and read-only attributes are ignored.
    pub(crate) fn merge(&mut self, verb: Verb, attributes: &Object) -> Result<(), Error> {
        let schemas = field(attributes, "schemas").map_or_default(crate::items);
        self.schemas.extend(schemas.iter().filter_map(Value::as_str).map(str::to_ascii_lowercase));
        for (name, value) in attributes {
            let result = self.merge_one(verb, name, value);
            if !self.only_access {
                result?;
            }
        }
        Ok(())
    }

    fn merge_one(&mut self, verb: Verb, name: &str, value: &Value) -> Result<(), Error> {
        let kind = self.document.kind;
        if let (true, Value::Object(inner)) = (name.eq_ignore_ascii_case(kind.schema()), value) {
            return self.merge(verb, inner);
        }
        match Target::parse(kind, name, self.is_extension(name, value.is_object()))? {
            Some(target) if target.has(Access::ReadOnly) => {}
            // Many clients write null for a list that they did not load, which must not empty the group.
            Some(target) if value.is_null() && target.path.is(&["members"]) => {}
            Some(target) => self.edit(verb, &target, value)?,
            None if value.is_null() => {}
            None => self.note_unknown(name, value, value::unknown(name))?,
        }
        Ok(())
    }

    fn explicit(&mut self, verb: Verb, path: &str, value: &Value) -> Result<(), Error> {
        let is_extension = self.is_extension(path, value.is_object() && self.ends_like_schema(path));
        match Target::parse(self.document.kind, path, is_extension)? {
            Some(target) if target.has(Access::ReadOnly) => {
                Err(ErrorType::Mutability.with(format!("`{path:.200}` is read-only: omit the operation")))
            }
            Some(target) => self.edit(verb, &target, value),
            None => {
                let error = ErrorType::InvalidPath.with(format!("`{path:.200}` is not an attribute: see `/Schemas`"));
                // It may be meant to remove members.
                if verb == Verb::Remove && self.document.kind == Kind::Group {
                    return Err(error);
                }
                self.note_unknown(path, value, error)
            }
        }
    }

    /// Returns whether an unknown URN names an extension, rather than an attribute of one. The syntax does not tell them apart.
    fn is_extension(&self, urn: &str, may_be_new: bool) -> bool {
        let is_stored = |urn| field(&self.document.fields, urn).is_some();
        let is_attribute = urn.rsplit_once(':').is_some_and(|(parent, _)| {
            is_stored(parent)
                || parent.rsplit(':').next() == Some(self.document.kind.name()) && !self.ends_like_schema(urn)
        });
        is_stored(urn) || (may_be_new && (!is_attribute || self.schemas.contains(&urn.to_ascii_lowercase())))
    }

    /// Returns whether a URN ends in the type of the resource or in a version.
    fn ends_like_schema(&self, urn: &str) -> bool {
        let last = urn.rsplit(':').next().unwrap_or(urn);
        last == self.document.kind.name() || last.starts_with(|first: char| first.is_ascii_digit())
    }

    fn note_unknown(&mut self, path: &str, value: &Value, error: Error) -> Result<(), Error> {
        if self.unknown.len() >= EDITS_MAX {
            return Err(error);
        }
        self.unknown.push(Unknown::new(self.document.kind, path, value, error));
        Ok(())
    }

    pub(crate) fn finish(self, unnamed: ErrorType) -> Result<(Document, Members), Error> {
        let active = if self.has_active { self.document.active() } else { None };
        if let Some(refused) = self.unknown.into_iter().find(|one| !self.has_known || !one.is_harmless(active)) {
            return Err(refused.error);
        }
        self.document.check_names(unnamed)?;
        Ok((self.document, self.members))
    }

    fn edit(&mut self, verb: Verb, target: &Target, value: &Value) -> Result<(), Error> {
        self.has_known = true;
        if target.path.is(&["members"]) {
            return self.edit_members(verb, target, value);
        }
        let is_active = target.path.is(&["active"]);
        if self.only_access && !is_active {
            return Ok(());
        }
        self.has_active |= is_active;
        self.edits += 1;
        if self.edits > EDITS_MAX {
            return Err(syntax(&format!("the request changes more than {EDITS_MAX} attributes: split it")));
        }
        value::check_size(value.to_string().len())?;
        let mut object = &mut self.document.fields;
        for segment in &target.path.0[..target.path.0.len() - 1] {
            let name = spelling(object, &segment.name).to_owned();
            let parent = object.entry(name).or_insert_with(|| Object::new().into());
            let simple = || ErrorType::InvalidPath.with(format!("`{:.100}` has no sub-attributes", segment.name));
            object = parent.as_object_mut().ok_or_else(simple)?;
        }
        let segment = target.path.last();
        let name = spelling(object, &segment.name).to_owned();
        if target.selector.is_some() || target.part.is_some() {
            let mut values = object.remove(&name).map_or_default(|old| crate::items(&old).to_vec());
            edit_values(&mut values, verb, target, value)?;
            object.insert(name, values.into());
        } else if verb != Verb::Remove {
            value::assign(object, segment, verb, value)?;
        } else if let (Some(Value::Array(values)), false) = (object.get_mut(&name), value.is_null()) {
            values.retain(|stored| !value::is_listed(segment, stored, value));
        } else {
            object.remove(&name);
        }
        let mut all = value::without_passwords(&Value::Object(std::mem::take(&mut self.document.fields)));
        value::prune(&mut all);
        if let Value::Object(fields) = all {
            self.document.fields = fields;
        }
        self.document.check_size()
    }

    fn edit_members(&mut self, verb: Verb, target: &Target, value: &Value) -> Result<(), Error> {
        if target.part.is_some() {
            let detail = "the fields of a member cannot be changed: remove the member and add another";
            return Err(ErrorType::Mutability.with(detail.to_owned()));
        }
        // A list without any valid member is in a form that is not understood, and must not empty the group.
        let skips_invalid = self.only_access && (verb == Verb::Remove || members::ids(value).any(|id| id.is_ok()));
        let given: Vec<_> = members::ids(value).filter(|id| id.is_ok() || !skips_invalid).collect::<Result<_, _>>()?;
        match (&target.selector, verb) {
            (Some(selector), _) => self.members.delete(selector.values().ok_or_else(filter::members_unsupported)?),
            // Entra lists the members to remove in `value`. By the RFC, that operation would empty the group.
            (None, Verb::Remove) if !value.is_null() => self.members.delete(given.clone()),
            (None, Verb::Remove | Verb::Replace) => self.members.clear(),
            (None, Verb::Add) => {}
        }
        if verb != Verb::Remove {
            self.members.insert(given);
        }
        Ok(())
    }
}

/// Changes the selected values of a multi-valued attribute.
fn edit_values(values: &mut Vec<Value>, verb: Verb, target: &Target, value: &Value) -> Result<(), Error> {
    let segment = target.path.last();
    let is_selected = |one: &Object| target.selector.as_ref().is_none_or(|selector| selector.matches(one));
    let mut selected: Vec<usize> =
        (0..values.len()).filter(|index| values[*index].as_object().is_some_and(is_selected)).collect();
    let value = if verb == Verb::Remove { &Value::Null } else { value };
    if selected.is_empty() && !value.is_null() {
        // Entra sets `emails[type eq "work"].value` whether or not there is such an address.
        let example = target.selector.as_ref().map_or_else(|| Some(Object::new()), Node::example);
        let detail = || format!("no value of `{:.100}` matches the filter: add one", segment.name);
        selected.push(values.len());
        values.push(example.ok_or_else(|| ErrorType::NoTarget.with(detail()))?.into());
        value::check_count(segment, values.len())?;
    }
    value::check_size(selected.len() * value.to_string().len())?;
    for index in selected {
        match (&target.part, &mut values[index]) {
            (Some(part), Value::Object(parts)) => value::assign(parts, part, verb, value)?,
            (_, whole) => *whole = value::single(segment, whole.take(), verb, value)?,
        }
        value::keep_one_primary(values, index);
    }
    Ok(())
}

fn syntax(detail: &str) -> Error {
    ErrorType::InvalidSyntax.with(detail.to_owned())
}
