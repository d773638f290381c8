//! The parameters of a request: which resources it selects, and which of their attributes.

use serde_json::Value;

use crate::path::{Path, Segment};
use crate::schema::PORTCULLIS;
use crate::{Error, ErrorType, Kind, Object, PAGE_MAX, field, items, spelling, value};

/// The number of resources in a page if the request does not say.
const PAGE_DEFAULT: u64 = 100;
/// The maximum number of names in `attributes` or `excludedAttributes`.
const NAMES_MAX: usize = 200;

/// The parameters of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Query {
    pub filter: Option<String>,
    start: Option<u64>,
    count: Option<u64>,
    /// The attributes to return.
    pub projection: Projection,
}

/// The attributes that a response contains. Unknown names select nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Projection {
    only: Vec<String>,
    without: Vec<String>,
}

impl Query {
    /// Sets a parameter from a URL.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), Error> {
        let invalid = |problem: &str| ErrorType::InvalidValue.with(format!("the parameter `{name:.40}` {problem}"));
        // Negative numbers count as the minimum (RFC 7644, section 3.4.2.4).
        let number = || value.trim().parse::<i64>().map(|number| u64::try_from(number).unwrap_or(0));
        let number = || number().map_err(|_| invalid("is not a whole number: correct it"));
        let names = value.split(',').map(str::trim).filter(|name| !name.is_empty()).map(str::to_owned);
        let is_repeated = match name.to_ascii_lowercase().as_str() {
            "filter" => self.filter.replace(value.to_owned()).is_some(),
            "startindex" => self.start.replace(number()?).is_some(),
            "count" => self.count.replace(number()?).is_some(),
            "attributes" => {
                self.projection.only.extend(names);
                false
            }
            "excludedattributes" => {
                self.projection.without.extend(names);
                false
            }
            // The flag changes only what Entra sends, and it is part of the URL that Entra is given.
            "aadoptscim062020" => false,
            _ => return Err(invalid("is not supported: see `/ServiceProviderConfig`, and omit it")),
        };
        if self.projection.only.len().max(self.projection.without.len()) > NAMES_MAX {
            return Err(invalid(&format!("has more than {NAMES_MAX} names: send fewer")));
        }
        if is_repeated { Err(invalid("is given twice: give it once")) } else { Ok(()) }
    }

    /// Sets the parameters in the body of a search.
    pub fn set_from_body(&mut self, body: &[u8]) -> Result<(), Error> {
        for (name, value) in crate::parse_object(body)?.iter().filter(|(name, _)| !name.eq_ignore_ascii_case("schemas"))
        {
            for item in items(value) {
                self.set(name, &item.as_str().map_or_else(|| item.to_string(), str::to_owned))?;
            }
        }
        Ok(())
    }

    /// Refuses the parameters that only a list has.
    pub fn check_single(&self) -> Result<(), Error> {
        if self.filter.is_some() || self.start.is_some() || self.count.is_some() {
            let detail = "`filter`, `startIndex` and `count` apply only to lists of users and groups: omit them";
            return Err(ErrorType::InvalidValue.with(detail.to_owned()));
        }
        Ok(())
    }

    /// Returns the positions of the requested results, counted from 0.
    pub fn page(&self) -> std::ops::Range<u64> {
        let first = self.start.unwrap_or(1).saturating_sub(1);
        first..first + self.count.unwrap_or(PAGE_DEFAULT).min(PAGE_MAX)
    }
}

impl Projection {
    /// Returns whether the request names no attribute.
    pub fn is_default(&self) -> bool {
        self.only.is_empty() && self.without.is_empty()
    }

    /// Returns whether any part of a multi-valued attribute is returned.
    pub fn returns(&self, kind: Kind, name: &str) -> bool {
        let sample = serde_json::json!([{"value": "", "type": "", "display": ""}]);
        self.apply(kind, Object::from_iter([(name.to_owned(), sample)])).contains_key(name)
    }

    pub(crate) fn apply(&self, kind: Kind, mut resource: Object) -> Object {
        if self.only.is_empty() {
            resource.remove(PORTCULLIS);
        }
        let paths = |names: &[String]| -> Vec<Path> {
            names.iter().filter_map(|name| Path::resolve(kind, name, field(&resource, name).is_some())).collect()
        };
        let only = paths(&self.only);
        let without = paths(&self.without);
        let id = resource.get("id").cloned();
        let mut resource = Value::Object(resource);
        if !self.only.is_empty() {
            keep(&mut resource, &only.iter().map(|path| path.0.as_slice()).collect::<Vec<_>>());
        }
        for path in &without {
            remove(&mut resource, &path.0);
        }
        value::prune(&mut resource);
        let mut resource = if let Value::Object(resource) = resource { resource } else { Object::new() };
        resource.extend(id.map(|id| ("id".to_owned(), id)));
        resource
    }
}

/// Removes everything that is not on one of the paths.
fn keep(value: &mut Value, paths: &[&[Segment]]) {
    match value {
        _ if paths.iter().any(|path| path.is_empty()) => {}
        Value::Array(values) => values.iter_mut().for_each(|value| keep(value, paths)),
        Value::Object(parts) => parts.iter_mut().for_each(|(name, part)| {
            let below = paths.iter().filter(|path| path[0].name.eq_ignore_ascii_case(name)).map(|path| &path[1..]);
            keep(part, &below.collect::<Vec<_>>());
        }),
        _ => *value = Value::Null,
    }
}

fn remove(value: &mut Value, path: &[Segment]) {
    match (value, path) {
        (value, []) => *value = Value::Null,
        (Value::Array(values), _) => values.iter_mut().for_each(|value| remove(value, path)),
        (Value::Object(parts), [first, rest @ ..]) => {
            let name = spelling(parts, &first.name).to_owned();
            if let Some(part) = parts.get_mut(&name) {
                remove(part, rest);
            }
        }
        _ => {}
    }
}
