//! Constructors that refuse empty values.
//!
//! In a request message, an empty field is an omitted one. An unset variable would therefore widen a deletion or a lookup.

use portcullis_wire::v1;

/// An optional value was given, and is empty. Nothing was sent.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("`{field}` is empty: give a value, or leave it out")]
#[non_exhaustive]
pub struct EmptyValue {
    /// The name of the field.
    pub field: &'static str,
}

/// Returns the value for an optional field of a request, such as `within`, `since` or `idempotency_key`.
///
/// # Errors
///
/// [`EmptyValue`] if it is empty, which a node would take for an omitted field.
pub fn non_empty(field: &'static str, value: impl Into<String>) -> Result<String, EmptyValue> {
    Some(value.into()).filter(|value| !value.is_empty()).ok_or(EmptyValue { field })
}

/// Builds a [`v1::RelationshipFilter`] in which no part that was given matches everything.
///
/// ```no_run
/// use portcullis_client::{Filter, v1};
///
/// # async fn example(client: portcullis_client::Client, id: &str) -> Result<(), Box<dyn std::error::Error>> {
/// let filter = Some(Filter::default().resource_type("document")?.resource_id(id)?.into());
/// client.delete_relationships(v1::DeleteRelationshipsRequest { filter, ..Default::default() }).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Filter(v1::RelationshipFilter);

macro_rules! parts {
    ($($field:ident),+) => {$(
        #[doc = concat!("Requires this `", stringify!($field), "`.")]
        ///
        /// # Errors
        ///
        /// [`EmptyValue`] if it is empty.
        pub fn $field(mut self, value: impl Into<String>) -> Result<Self, EmptyValue> {
            self.0.$field = non_empty(stringify!($field), value)?;
            Ok(self)
        }
    )+};
}

impl Filter {
    parts!(resource_type, resource_id, resource_id_prefix, relation, subject);
}

impl From<Filter> for v1::RelationshipFilter {
    fn from(filter: Filter) -> Self {
        filter.0
    }
}
