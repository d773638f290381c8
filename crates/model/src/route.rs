//! Route rules, which map an HTTP request at a gateway to a permission on a resource.
//!
//! The most specific rule applies, so the order in which rules were written has no meaning. The gateway and the
//! application behind it both read the path, so a request that they might read differently matches no rule.

mod request;
mod table;
mod template;
#[cfg(test)]
mod tests;
mod unrouted;

use serde::{Deserialize, Serialize};

pub use crate::name::RouteId;
use crate::{PermissionName, limit};
pub use request::RouteRequest;
pub use table::{RouteMatch, RouteTable, Routed};
use template::{PathTemplate, ResourceTemplate};
pub use unrouted::Unrouted;

/// The permission of a rule whose requests need no user.
const PUBLIC: &str = "@public";
/// Like [`PUBLIC`], for CORS preflights only.
const PREFLIGHT: &str = "@preflight";

/// A route rule as text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RouteSpec {
    /// The rule's ID.
    pub id: String,
    /// A host name, `*.` and a domain, or nothing for any host.
    #[serde(default)]
    pub host: String,
    /// The methods, or none for any method. `GET` includes `HEAD`.
    #[serde(default)]
    pub methods: Vec<String>,
    /// The path template, such as `/documents/{id}/{*rest}`.
    pub path: String,
    /// The permission to check, `@public` to pass requests without a user, or `@preflight` to pass CORS preflights.
    pub permission: String,
    /// The resource template, such as `document:{id}`, or nothing with `@public` and `@preflight`.
    #[serde(default)]
    pub resource: String,
}

/// A valid route rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "RouteSpec", into = "RouteSpec")]
pub struct Route {
    spec: RouteSpec,
    id: RouteId,
    path: PathTemplate,
    permission: PermissionName,
    /// `None` if the rule is public.
    resource: Option<ResourceTemplate>,
}

/// An invalid route rule. Nothing was changed; correct the field and retry.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{field}: {problem}")]
pub struct RouteError {
    /// The field of [`RouteSpec`].
    pub field: &'static str,
    /// The problem and its remedy.
    pub problem: String,
}

impl Route {
    /// Returns the rule's ID.
    pub fn id(&self) -> &RouteId {
        &self.id
    }

    /// Returns the rule as text, with the host in lower case and the methods sorted and in upper case.
    pub fn spec(&self) -> &RouteSpec {
        &self.spec
    }

    /// Returns the permission to check. That of a public rule has no meaning.
    pub fn permission(&self) -> &PermissionName {
        &self.permission
    }

    /// Returns whether the rule passes requests without a user, as `@public` and `@preflight` do.
    pub fn is_public(&self) -> bool {
        self.resource.is_none()
    }

    /// Returns keys of which two rules share one exactly if they are equally specific for some request.
    pub fn claims(&self) -> Vec<String> {
        let RouteSpec { host, methods, .. } = &self.spec;
        let claim = |method: &str| format!("{method} {host} {}", self.path.shape());
        if self.is_for_preflights() {
            return vec![claim(PREFLIGHT)];
        }
        if methods.is_empty() { vec![claim("")] } else { methods.iter().map(|method| claim(method)).collect() }
    }

    fn is_for_preflights(&self) -> bool {
        self.spec.permission == PREFLIGHT
    }

    /// Returns how specifically the rule names a request's method, or `None` if it does not cover it.
    fn method_rank(&self, request: &RouteRequest<'_>) -> Option<u8> {
        if request.is_preflight || self.is_for_preflights() {
            return (request.is_preflight && self.is_for_preflights()).then_some(0);
        }
        let method = request.method;
        let names = |method_name: &str| self.spec.methods.iter().any(|own| own == method_name);
        if names(method) {
            Some(2)
        } else if method == "HEAD" && names("GET") {
            Some(1)
        } else {
            self.spec.methods.is_empty().then_some(0)
        }
    }
}

impl TryFrom<RouteSpec> for Route {
    type Error = RouteError;

    fn try_from(mut spec: RouteSpec) -> Result<Self, RouteError> {
        let invalid = |field, problem| RouteError { field, problem };
        let id = RouteId::new(&spec.id).map_err(|error| invalid("id", error.to_string()))?;
        spec.host.make_ascii_lowercase();
        if !spec.host.is_empty() && !request::is_host(spec.host.strip_prefix("*.").unwrap_or(&spec.host)) {
            let remedy =
                "give a name such as `app.example.org` or `*.example.org` without a port, or none for any host";
            return Err(invalid("host", format!("`{:.80}` is not a valid host: {remedy}", spec.host)));
        }
        spec.methods.iter_mut().for_each(|method| method.make_ascii_uppercase());
        spec.methods.sort();
        spec.methods.dedup();
        if let Some(method) = spec.methods.iter().find(|method| !request::is_method(method)) {
            let remedy = "give one such as `GET`, or none for any method";
            return Err(invalid("methods", format!("`{method:.80}` is not a valid method: {remedy}")));
        }
        if spec.methods.len() > limit::ROUTE_METHODS_MAX {
            let count = spec.methods.len();
            let max = limit::ROUTE_METHODS_MAX;
            return Err(invalid("methods", format!("there are {count}: give at most {max}")));
        }
        let path = PathTemplate::parse(&spec.path).map_err(|error| invalid("path", error.to_string()))?;
        let (permission, resource) = match spec.permission.as_str() {
            PREFLIGHT if spec.methods.iter().any(|method| method != "OPTIONS") => {
                return Err(invalid(
                    "methods",
                    format!("a preflight is always `OPTIONS`: give none with `{PREFLIGHT}`"),
                ));
            }
            open @ (PUBLIC | PREFLIGHT) if !spec.resource.is_empty() => {
                return Err(invalid(
                    "resource",
                    format!("`{open}` checks no resource: give none, or name a permission"),
                ));
            }
            PUBLIC | PREFLIGHT => ("public", None),
            name => (name, Some(ResourceTemplate::parse(&spec.resource, &path))),
        };
        let permission = PermissionName::new(permission).map_err(|error| invalid("permission", error.to_string()))?;
        let resource = resource.transpose().map_err(|error| invalid("resource", error.to_string()))?;
        Ok(Self { spec, id, path, permission, resource })
    }
}

impl From<Route> for RouteSpec {
    fn from(route: Route) -> Self {
        route.spec
    }
}
