//! Templates with placeholders, such as `user:{sub}`, that map a caller's attributes to an object.
//!
//! INVARIANT: a template maps different values to different objects, all of one type. Otherwise a caller who controls
//! part of a name could impersonate another caller.

use std::fmt;
use std::str::FromStr;

use portcullis_model::{NameError, Object, ObjectKey, TypeName, escape_id};
use serde::Deserialize;

use crate::Sanitized;

/// Maps named values to an object.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "String")]
pub struct Template {
    object_type: TypeName,
    parts: Vec<Part>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    Literal(String),
    Placeholder(String),
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Malformed {
    /// The type before the first `:` is missing or contains a placeholder.
    #[error(
        "the template `{template}` does not begin with a type: give `type:` and then names in braces, as in `user:{{sub}}`"
    )]
    NoType { template: String },
    #[error("the template `{template}` has no valid type")]
    Type { template: String, source: NameError },
    #[error("the template `{template}` has an unmatched brace: write placeholders as `{{name}}`")]
    Brace { template: String },
    /// Two placeholders are adjacent, so the boundary between their values would be ambiguous.
    #[error(
        "the template `{template}` has two adjacent placeholders: put a character between them, as in \
     `{{a}}/{{b}}`"
    )]
    Adjacent { template: String },
    #[error("the template `{template}` has no id: give one after `:`, as in `user:{{sub}}`")]
    NoKey { template: String },
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FillError {
    #[error("`{placeholder}` is missing: configure the issuer to add it, or map another name")]
    Missing { placeholder: String },
    #[error("`{placeholder}` is empty: configure the issuer to set it, or map another name")]
    Empty { placeholder: String },
    /// A value contains the separator that follows it, so other values could map to the same object.
    #[error(
        "`{placeholder}` is `{value}`, which contains the separator `{separator}`: use a template with another \
     separator"
    )]
    Separator {
        /// The name of the value.
        placeholder: String,
        value: Sanitized,
        /// The separator after the placeholder.
        separator: String,
    },
    /// The result is not a valid object ID.
    #[error(
        "`{object}` is not a valid object: an id has at most 1024 bytes after escaping, and the fixed text of a \
     template must be valid in an id; map another name"
    )]
    NoObject {
        /// The invalid result.
        object: Sanitized,
    },
}

impl Template {
    pub fn object_type(&self) -> &TypeName {
        &self.object_type
    }

    /// Returns the names of the placeholders.
    pub fn placeholders(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|part| match part {
            Part::Placeholder(name) => Some(name.as_str()),
            Part::Literal(_) => None,
        })
    }

    /// Substitutes the escaped values for the placeholders and returns the object.
    pub fn fill<'v>(&self, value: impl Fn(&str) -> Option<&'v str>) -> Result<Object, FillError> {
        let mut key = String::new();
        for (index, part) in self.parts.iter().enumerate() {
            match part {
                Part::Literal(text) => key.push_str(text),
                Part::Placeholder(name) => {
                    let value = value(name).ok_or_else(|| FillError::Missing { placeholder: name.clone() })?;
                    if value.is_empty() {
                        return Err(FillError::Empty { placeholder: name.clone() });
                    }
                    let value = &*escape_id(value);
                    if let (Some(Part::Literal(separator)), true) = (self.parts.get(index + 1), self.goes_on(index + 1))
                    {
                        separated(name, value, separator)?;
                    }
                    key.push_str(value);
                }
            }
        }
        // `NameError` would quote the whole caller-controlled name.
        match ObjectKey::new(&key) {
            Ok(key) => Ok(Object { object_type: self.object_type.clone(), key }),
            Err(_) => Err(FillError::NoObject { object: Sanitized::new(&format!("{}:{key}", self.object_type)) }),
        }
    }

    /// Returns whether a placeholder occurs at or after piece `index`.
    fn goes_on(&self, index: usize) -> bool {
        self.parts[index..].iter().any(|part| matches!(part, Part::Placeholder(_)))
    }
}

/// Checks that the separator first occurs where the value ends, including occurrences that overlap the end of the
/// value.
fn separated(name: &str, value: &str, separator: &str) -> Result<(), FillError> {
    if format!("{value}{separator}").find(separator) == Some(value.len()) {
        return Ok(());
    }
    let separator = separator.to_owned();
    Err(FillError::Separator { placeholder: name.to_owned(), value: Sanitized::new(value), separator })
}

impl FromStr for Template {
    type Err = Malformed;

    fn from_str(text: &str) -> Result<Self, Malformed> {
        let template = || text.to_owned();
        let (object_type, mut rest) = text.split_once(':').ok_or_else(|| Malformed::NoType { template: template() })?;
        if object_type.is_empty() || object_type.contains(['{', '}']) {
            return Err(Malformed::NoType { template: template() });
        }
        let object_type =
            TypeName::new(object_type).map_err(|source| Malformed::Type { template: template(), source })?;
        let mut parts = Vec::new();
        while let Some(at) = rest.find(['{', '}']) {
            let (literal, remainder) = rest.split_at(at);
            let placeholder = remainder.strip_prefix('{').and_then(|remainder| remainder.split_once('}'));
            let (name, after) = placeholder.ok_or_else(|| Malformed::Brace { template: template() })?;
            if name.contains('{') {
                return Err(Malformed::Brace { template: template() });
            }
            if !literal.is_empty() {
                parts.push(Part::Literal(literal.to_owned()));
            } else if !parts.is_empty() {
                return Err(Malformed::Adjacent { template: template() });
            }
            parts.push(Part::Placeholder(name.to_owned()));
            rest = after;
        }
        if !rest.is_empty() {
            parts.push(Part::Literal(rest.to_owned()));
        }
        if parts.is_empty() {
            return Err(Malformed::NoKey { template: template() });
        }
        Ok(Self { object_type, parts })
    }
}

impl TryFrom<String> for Template {
    type Error = Malformed;

    fn try_from(text: String) -> Result<Self, Malformed> {
        text.parse()
    }
}

impl fmt::Display for Template {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:", self.object_type)?;
        self.parts.iter().try_for_each(|part| match part {
            Part::Literal(text) => f.write_str(text),
            Part::Placeholder(name) => write!(f, "{{{name}}}"),
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn filled(template: &str, a: &str, b: &str) -> Result<String, String> {
        let template: Template = template.parse().unwrap();
        let object = template.fill(|name| match name {
            "a" => Some(a),
            "b" => Some(b),
            _ => None,
        });
        object.map(|object| object.to_string()).map_err(|error| error.to_string())
    }

    #[test]
    fn templates_round_trip() {
        for text in ["user:{sub}", "acme/user:x-{a}/{b}.y", "group:{}", "service:gateway", "user:a:{b}"] {
            assert_eq!(text.parse::<Template>().unwrap().to_string(), text);
        }
        for bad in ["", "{sub}", "{t}:x", "User:{sub}", "user:", "user:{", "user:}", "user:{a{b}}", "user:{a}{b}", ":a"]
        {
            let refused = bad.parse::<Template>().unwrap_err().to_string();
            assert!(refused.contains(&format!("`{bad}`")), "{bad}: {refused}");
        }
    }

    #[test]
    fn values_become_an_id() {
        for (template, a, b, expected) in [
            ("user:{a}", "alice@example.com", "", Ok("user:alice@example.com")),
            ("user:{a}", "org:1/x", "", Ok("user:org:1/x")),
            ("user:{a}/{b}", "x", "y/z", Ok("user:x/y/z")),
            ("user:{a}--{b}", "x", "y", Ok("user:x--y")),
            ("user:{a}--{b}", "x-", "y", Err("`a` is `x-`, which contains the separator `--`")),
            ("user:{a}/{b}", "x/y", "z", Err("`a` is `x/y`, which contains the separator `/`")),
            ("user:{a}.x", "a.x", "", Ok("user:a.x.x")),
            ("user:{a}", "", "", Err("`a` is empty")),
            ("user:{c}", "", "", Err("`c` is missing")),
            ("user:{a}", "*", "", Ok("user:%2A")),
            ("user:{a}", "alice#member", "", Ok("user:alice%23member")),
            ("user:{a}", "al\nice", "", Ok("user:al%0Aice")),
            ("user:{a}%20{b}", "x y", "z", Err("`a` is `x%20y`, which contains the separator `%20`")),
            ("user:x {a}", "y", "", Err("`user:x y` is not a valid object")),
        ] {
            match (filled(template, a, b), expected) {
                (Ok(object), Ok(expected)) => assert_eq!(object, expected),
                (Err(error), Err(expected)) => assert!(error.starts_with(expected), "{error}"),
                (found, _) => panic!("{template} of `{a}` and `{b}`: {found:?}"),
            }
        }
    }

    proptest! {
        #[test]
        fn different_values_map_to_different_objects(
            one in ("[-a./ %20]{1,4}", "[-a./ %20]{1,4}"),
            two in ("[-a./ %20]{1,4}", "[-a./ %20]{1,4}"),
            template in prop::sample::select(vec!["user:{a}/{b}", "user:{a}--{b}", "user:a{a}-a-{b}-a", "user:{b}a{a}"]),
        ) {
            let (first, second) = (filled(template, &one.0, &one.1), filled(template, &two.0, &two.1));
            if first.is_ok() && one != two {
                prop_assert_ne!(first, second);
            }
        }
    }
}
