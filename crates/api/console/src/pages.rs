//! The pages and their routes.

mod access;
mod approvals;
mod audit;
mod cluster;
mod download;
mod explain;
mod my_access;
mod parameters;
pub(crate) mod schema;
mod tenants;

use futures::future::BoxFuture;

use crate::{Context, Outcome};
pub(crate) use access::setting_label;

const ROUTES: &[&[Route]] = &[
    access::ROUTES,
    audit::ROUTES,
    cluster::ROUTES,
    explain::ROUTES,
    schema::ROUTES,
    my_access::ROUTES,
    approvals::ROUTES,
    tenants::ROUTES,
    crate::notices::ROUTES,
];

type Handler = for<'a> fn(&'a Context) -> BoxFuture<'a, Outcome>;

/// A path and its handler. Ids go in the query, because they may contain slashes and dots.
pub(crate) struct Route {
    is_post: bool,
    path: &'static str,
    handler: Handler,
}

impl Route {
    /// Returns a route that only reads.
    pub(crate) const fn get(path: &'static str, handler: Handler) -> Self {
        Self { is_post: false, path, handler }
    }

    /// Returns a route that requires the CSRF token.
    pub(crate) const fn post(path: &'static str, handler: Handler) -> Self {
        Self { is_post: true, path, handler }
    }
}

pub(crate) fn find(is_post: bool, path: &str) -> Option<Handler> {
    ROUTES
        .iter()
        .copied()
        .flatten()
        .find(|route| route.is_post == is_post && route.path == path)
        .map(|route| route.handler)
}
