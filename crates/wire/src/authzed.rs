//! The SpiceDB API, `authzed.api.v1`: its messages, re-exported from the crate that publishes them, its services, and
//! the only conversions between its messages and the model.

mod from_model;
mod to_model;

pub use from_model::*;
pub use prost_types::Struct;
pub use spicedb_grpc_tonic::v1;
pub use to_model::*;

/// The generated server traits and services.
#[expect(
    clippy::pedantic,
    clippy::allow_attributes,
    clippy::allow_attributes_without_reason,
    reason = "generated; the comments are in the published interface"
)]
pub mod server {
    include!(concat!(env!("OUT_DIR"), "/authzed.api.v1.PermissionsService.rs"));
    include!(concat!(env!("OUT_DIR"), "/authzed.api.v1.SchemaService.rs"));
    include!(concat!(env!("OUT_DIR"), "/authzed.api.v1.WatchService.rs"));
    include!(concat!(env!("OUT_DIR"), "/authzed.api.v1.ExperimentalService.rs"));
}

/// The descriptors of these services and their messages, for reflection.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/authzed-descriptors.bin"));

/// The path of every method of these services, one per line.
pub const METHODS: &str = include_str!(concat!(env!("OUT_DIR"), "/authzed-methods.txt"));

/// The relation that denotes a subject that is not a userset.
const ELLIPSIS: &str = "...";
