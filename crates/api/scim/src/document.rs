//! The stored attributes of a user or a group, and how a value is assigned to one.

use std::collections::BTreeSet;

use crate::schema::Kind;
use crate::value::{check_size, depth, invalid, is_primary, lower_case};
use crate::{Error, ErrorType, Object, items};

/// The maximum length of an indexed value, in bytes.
const INDEXED_BYTES_MAX: usize = 1_024;
/// The maximum nesting of the lists and objects in an extension.
const DEPTH_MAX: usize = 10;

/// The attributes that a client has set, without `members` and `password`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Document {
    pub(crate) kind: Kind,
    pub(crate) fields: Object,
}

impl Document {
    /// Reads the output of [`Document::to_text`].
    pub fn stored(kind: Kind, text: &str) -> Self {
        Self { kind, fields: serde_json::from_str(text).unwrap_or_default() }
    }

    /// Returns the attributes as JSON. Equal documents have equal texts.
    pub fn to_text(&self) -> String {
        serde_json::to_string(&self.fields).expect("INVARIANT: JSON values can be written")
    }

    /// Returns a top-level string.
    pub fn text(&self, name: &str) -> Option<&str> {
        self.fields.get(name)?.as_str()
    }

    /// Returns the unique name.
    pub fn name(&self) -> &str {
        self.text(self.kind.name_attribute()).unwrap_or_default()
    }

    /// Returns the email addresses in lower case.
    pub fn emails(&self) -> BTreeSet<String> {
        self.email_values().map(lower_case).collect()
    }

    /// Returns the primary email address, or else the first.
    pub fn email(&self) -> Option<&str> {
        let primary = self.fields.get("emails").map_or_default(items).iter().find(|one| is_primary(one));
        primary.and_then(|one| one["value"].as_str()).or_else(|| self.email_values().next())
    }

    pub fn active(&self) -> Option<bool> {
        self.fields.get("active")?.as_bool()
    }

    /// Sets `active`, if this is a user.
    pub fn set_active(&mut self, is_active: bool) {
        if self.kind == Kind::User {
            self.fields.insert("active".to_owned(), is_active.into());
        }
    }

    fn email_values(&self) -> impl Iterator<Item = &str> {
        self.fields.get("emails").map_or_default(items).iter().filter_map(|one| one["value"].as_str())
    }

    pub(crate) fn check_size(&self) -> Result<(), Error> {
        if self.fields.values().any(|value| depth(value) > DEPTH_MAX) {
            return Err(invalid(format!("an attribute is nested more than {DEPTH_MAX} levels deep: flatten it")));
        }
        // `active` does not count, so that a deactivation never exceeds the limit.
        let mut counted = self.clone();
        counted.fields.remove("active");
        check_size(counted.to_text().len())
    }

    /// Refuses a document without a name with an error of type `unnamed`.
    pub(crate) fn check_names(&self, unnamed: ErrorType) -> Result<(), Error> {
        let name = self.kind.name_attribute();
        if self.name().trim().is_empty() {
            return Err(unnamed.with(format!("`{name}` is required: give it a value")));
        }
        let mut indexed =
            [name, "externalId"].into_iter().filter_map(|name| self.text(name)).chain(self.email_values());
        if indexed.any(|value| value.len() > INDEXED_BYTES_MAX) {
            return Err(invalid(format!(
                "`{name}`, `externalId` or an email address exceeds {INDEXED_BYTES_MAX} bytes"
            )));
        }
        Ok(())
    }
}
