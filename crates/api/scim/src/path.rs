//! Attribute paths, such as `name.givenName` and `urn:…:User:manager.value`.

use serde_json::Value;

use crate::schema::{self, Attribute, Kind};
use crate::{Object, field, items};

/// The names that lead from a resource to a value. Never empty.
#[derive(Clone, Debug)]
pub(crate) struct Path(pub(crate) Vec<Segment>);

#[derive(Clone, Debug)]
pub(crate) struct Segment {
    pub(crate) name: String,
    /// `None` within an unknown extension, whose values are stored as they are sent.
    pub(crate) attribute: Option<&'static Attribute>,
}

impl Segment {
    fn known(attribute: &'static Attribute) -> Self {
        Self { name: attribute.name.to_owned(), attribute: Some(attribute) }
    }

    pub(crate) fn unknown(name: &str) -> Self {
        Self { name: name.to_owned(), attribute: None }
    }

    /// Returns a sub-attribute.
    pub(crate) fn part(&self, name: &str) -> Option<Self> {
        match self.attribute {
            Some(attribute) => {
                // Entra writes `displayName` for the `display` of a role.
                let display = || {
                    if name.eq_ignore_ascii_case("displayName") {
                        schema::find(attribute.parts(), "display")
                    } else {
                        None
                    }
                };
                schema::find(attribute.parts(), name).or_else(display).map(Self::known)
            }
            None => is_name(name).then(|| Self::unknown(name)),
        }
    }

    pub(crate) fn is_extension(&self) -> bool {
        self.name.contains(':')
    }
}

impl Path {
    /// Resolves a path. `is_extension` says whether an unknown URN names an extension, rather than one of its attributes.
    pub(crate) fn resolve(kind: Kind, text: &str, is_extension: bool) -> Option<Self> {
        if let Some(extension) = schema::find(kind.extensions(), text) {
            return Some(Self(vec![Segment::known(extension)]));
        }
        let (urn, names) = text.rsplit_once(':').unwrap_or((kind.schema(), text));
        let mut names = names.split('.');
        let mut segments = Vec::new();
        if urn.eq_ignore_ascii_case(kind.schema()) {
            let first = names.next()?;
            // Entra omits the URN of the enterprise extension.
            let search = |one: &'static Attribute| Some([one, schema::find(one.parts(), first)?].map(Segment::known));
            match kind.attribute(first) {
                Some(attribute) => segments.push(Segment::known(attribute)),
                None => segments.extend(kind.extensions().iter().find_map(search)?),
            }
        } else if let Some(extension) = schema::find(kind.extensions(), urn) {
            segments.push(Segment::known(extension));
        } else if !is_custom(text) {
            return None;
        } else if is_extension {
            return Some(Self(vec![Segment::unknown(text)]));
        } else {
            segments.push(Segment::unknown(Some(urn).filter(|urn| is_custom(urn))?));
        }
        for name in names {
            // The longest path names an extension, an attribute and a sub-attribute.
            if segments.len() >= 3 {
                return None;
            }
            let part = segments.last()?.part(name)?;
            segments.push(part);
        }
        Some(Self(segments))
    }

    pub(crate) fn last(&self) -> &Segment {
        self.0.last().expect("INVARIANT: a path is never empty")
    }

    /// Returns whether the path consists of exactly these names.
    pub(crate) fn is(&self, names: &[&str]) -> bool {
        self.0.iter().map(|segment| segment.name.as_str()).eq(names.iter().copied())
    }

    /// Returns the values at the path, with lists flattened.
    pub(crate) fn values<'a>(&self, object: &'a Object) -> Vec<&'a Value> {
        let mut objects = vec![object];
        let mut values = Vec::new();
        for segment in &self.0 {
            values = objects.into_iter().filter_map(|object| field(object, &segment.name)).flat_map(items).collect();
            objects = values.iter().copied().filter_map(Value::as_object).collect();
        }
        values
    }
}

/// Returns whether a URN may be that of a client's own extension. A misspelt core attribute must not pass as one.
fn is_custom(urn: &str) -> bool {
    let urn = urn.to_ascii_lowercase();
    urn.starts_with("urn:")
        && urn.bytes().all(|byte| byte.is_ascii_graphic())
        && !urn.starts_with("urn:ietf:params:scim:schemas:core:")
}

fn is_name(name: &str) -> bool {
    !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"$-_".contains(&byte))
}
