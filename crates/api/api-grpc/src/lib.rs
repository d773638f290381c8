//! The gRPC adapters: `portcullis.v1`, the SpiceDB-compatible `authzed.api.v1`, OpenFGA's `openfga.v1`, and Envoy's `ext_authz`.
//!
//! This crate is internal to Portcullis and has no stable API. It converts between tonic's types and those of the
//! service layer, which authorizes, meters, records and guards.
//!
//! INVARIANT: this crate does not depend on the node, so it cannot reach data except through an authorized call.
//! `xtask/src/layering.rs` enforces this.

mod authzed;
mod convert;
mod ext_authz;
mod inline;
mod native;
mod openfga;
mod reflection;
mod router;
mod status;

use portcullis_service::Service;
use portcullis_transport::InlineMethod;
use tonic::service::Routes;

pub use ext_authz::ext_authz_method;
pub use reflection::methods;
pub use status::{of as to_status, of_forwarded as from_status};

/// The paths of the [`inline_methods`], in their order.
pub const INLINE_PATHS: [&str; 4] = [
    "/portcullis.v1.Authorization/Check",
    "/authzed.api.v1.PermissionsService/CheckPermission",
    "/envoy.service.auth.v3.Authorization/Check",
    "/openfga.v1.OpenFGAService/Check",
];

/// Adds the APIs and server reflection to `routes`. With `authzed_key`, `authzed.api.v1` requires that preshared key.
pub fn add_to(routes: Routes, service: &Service, authzed_key: Option<&str>) -> Routes {
    let routes = openfga::add_to(ext_authz::add_to(routes, service), service);
    native::add_to(reflection::add_to(authzed::add_to(routes, service, authzed_key)), service)
}

/// Returns the methods of [`add_to`] that run on their connection's task.
pub fn inline_methods(service: &Service, authzed_key: Option<&str>) -> Vec<Box<dyn InlineMethod>> {
    vec![
        Box::new(inline::Check(service.clone())),
        Box::new(authzed::Front::new(service, authzed_key)),
        Box::new(ext_authz::ExtAuthz(service.clone())),
        Box::new(openfga::Front(service.clone())),
    ]
}

/// Returns the APIs without server reflection, for callers in the same process.
pub fn apis(service: &Service, authzed_key: Option<&str>) -> Routes {
    let routes = openfga::add_to(Routes::default(), service);
    native::add_to(authzed::add_to(routes, service, authzed_key), service)
}
