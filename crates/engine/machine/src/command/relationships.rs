//! Commands for relationships and schemas.

pub(crate) mod delete_object;
pub(crate) mod delete_relationships;
pub(crate) mod delete_tuples;
pub(crate) mod expire_relationships;
pub(crate) mod replace_subjects;
pub(crate) mod schemaless;
pub(crate) mod typed;
pub(crate) mod write_relationships;
pub(crate) mod write_schema;
