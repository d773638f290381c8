//! Unknown attributes. They are ignored, unless a success could make the provider believe that it has ended access.

use serde_json::Value;

use crate::{Error, Kind, items, value};

/// The number of letters by which a misspelt name may differ. A wrong letter counts twice.
const DIFFERENCE_MAX: usize = 2;

/// An attribute of a request that no schema has.
pub(crate) struct Unknown {
    pub(crate) error: Error,
    /// Whether its name is close to `active` or `members`.
    is_misspelt: bool,
    /// Whether its value would suit that attribute.
    has_access_value: bool,
}

impl Unknown {
    pub(crate) fn new(kind: Kind, path: &str, value: &Value, error: Error) -> Self {
        let head = path.split('[').next().unwrap_or(path);
        let mut names = head.rsplit(':').next().unwrap_or(head).split('.');
        let (expected, has_access_value) = match kind {
            Kind::User => {
                let is_boolean = |one: &Value| value::boolean(one.get("value").unwrap_or(one)).is_some();
                ("active", items(value).iter().any(is_boolean))
            }
            Kind::Group => ("members", head != path || value.is_array() || value.is_object()),
        };
        Self { error, is_misspelt: names.any(|name| resembles(name, expected)), has_access_value }
    }

    /// Returns whether it can be ignored in a request that gives `active` this value.
    pub(crate) fn is_harmless(&self, active: Option<bool>) -> bool {
        match active {
            Some(false) => true,
            Some(true) => !self.is_misspelt,
            None => !self.is_misspelt && !self.has_access_value,
        }
    }
}

/// Compares the letters of two names, in any order.
fn resembles(name: &str, expected: &str) -> bool {
    let mut missing: Vec<char> = expected.chars().collect();
    let mut extra: usize = 0;
    for letter in name.chars().filter(char::is_ascii_alphanumeric) {
        match missing.iter().position(|one| one.eq_ignore_ascii_case(&letter)) {
            Some(found) => _ = missing.swap_remove(found),
            None => extra += 1,
        }
    }
    missing.len() + extra <= DIFFERENCE_MAX
}
