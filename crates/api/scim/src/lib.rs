//! The SCIM 2.0 protocol (RFC 7643 and RFC 7644): schemas, filters, PATCH and responses, as functions on JSON.
//!
//! The crate stores nothing. A group's members are not part of its [`Document`]: a request yields a [`Members`] change instead, so
//! that its cost does not depend on the size of the group.
//!
//! INVARIANT: a [`Document`] never contains a password, and no error quotes a value from a request's body.
//!
//! This crate is internal: its API may change in any release.

pub mod discovery;
mod document;
mod error;
mod filter;
mod members;
mod patch;
mod path;
mod query;
mod removals;
mod response;
mod schema;
mod unknown;
mod value;

pub use document::Document;
pub use error::{Error, ErrorType};
pub use filter::{Filter, Key};
pub use members::Members;
pub use patch::Patch;
pub use query::{Projection, Query};
pub use removals::Removals;
pub use response::{Reference, Resource, list};
pub use schema::Kind;

pub type Object = serde_json::Map<String, serde_json::Value>;

/// The maximum size of the attributes of a user or a group, in bytes of JSON.
const DOCUMENT_BYTES_MAX: usize = 64 * 1_024;
/// The maximum number of values of an attribute other than `members`.
const VALUES_MAX: usize = 200;
/// The maximum number of resources in a page.
const PAGE_MAX: u64 = 1_000;

/// Parses a request's body.
fn parse_object(body: &[u8]) -> Result<Object, Error> {
    match serde_json::from_slice(body.strip_prefix(b"\xEF\xBB\xBF").unwrap_or(body)) {
        Ok(serde_json::Value::Object(object)) => Ok(object),
        Ok(_) => Err(ErrorType::InvalidSyntax.with("the body is not a JSON object: send one".to_owned())),
        Err(problem) => Err(ErrorType::InvalidSyntax.with(format!("the body is not JSON ({problem}): correct it"))),
    }
}

/// Returns the spelling under which an object has a name. Names are case-insensitive.
fn spelling<'a>(object: &'a Object, name: &'a str) -> &'a str {
    object.keys().find(|key| key.eq_ignore_ascii_case(name)).map_or(name, String::as_str)
}

/// Returns a member of an object, unless it is absent or null.
fn field<'a>(object: &'a Object, name: &str) -> Option<&'a serde_json::Value> {
    object.get(spelling(object, name)).filter(|value| !value.is_null())
}

/// Returns the items of a list, or else the value itself.
fn items(value: &serde_json::Value) -> &[serde_json::Value] {
    match value {
        serde_json::Value::Array(items) => items,
        serde_json::Value::Null => &[],
        one => std::slice::from_ref(one),
    }
}

#[cfg(test)]
mod tests;
