//! Maps a path to its target and tenant.

use axum::extract::Request;
use axum::http::{self, HeaderName, HeaderValue};
use portcullis_model::TenantId;
use portcullis_service::{TENANT_HEADER, error, reason};
use prost_reflect::MethodDescriptor;

use crate::authzen::Endpoint;
use crate::failure::{Failure, Style};
use crate::tenant::{split_tenant, two_tenants};
use crate::{forward_auth, kubernetes, methods};

const DISCOVERY: &str = "/.well-known/authzen-configuration";
/// SpiceDB's gateway passes a header with this prefix on as metadata.
const METADATA_PREFIX: &str = "grpc-metadata-";

pub(crate) struct Route {
    pub(crate) target: Target,
    /// The tenant in the prefix `/t/TENANT`.
    pub(crate) tenant: Option<TenantId>,
}

#[derive(Clone, Copy)]
pub(crate) enum Target {
    Method(&'static MethodDescriptor, Style),
    Authzen(Endpoint),
    AuthzenDiscovery,
    /// SCIM and Shared Signals, which check the method and the parameters themselves.
    Idp,
    ForwardAuth(forward_auth::Endpoint),
    Kubernetes,
    OpenApi,
    /// Every path below `/stores`.
    OpenFga,
}

impl Route {
    /// Finds the route of a path. An error comes with the style in which the caller expects it.
    pub(crate) fn of(whole: &str) -> Result<Self, (Failure, Style)> {
        // A well-known URI goes between the host and the path of the identifier that it describes.
        let (tenant, path) = match whole.strip_prefix(DISCOVERY).and_then(|rest| rest.strip_prefix("/t/")) {
            Some(tenant) => (Some(tenant), DISCOVERY),
            None => split_tenant(whole),
        };
        let style = if path.starts_with("/v1/") { Style::Gateway } else { Style::Connect };
        let target = match path {
            DISCOVERY => Some(Target::AuthzenDiscovery),
            "/openapi.json" => Some(Target::OpenApi),
            _ if tenant.is_none() && crate::openfga::serves(path) => Some(Target::OpenFga),
            _ if crate::idp::serves(path) => Some(Target::Idp),
            _ if path.starts_with("/kubernetes/") => kubernetes::cluster_in(path).map(|_| Target::Kubernetes),
            _ if path.starts_with("/forward-auth/") => forward_auth::Endpoint::of(path).map(Target::ForwardAuth),
            _ => Endpoint::of(path)
                .map(Target::Authzen)
                .or_else(|| methods::at(path).map(|method| Target::Method(method, style))),
        };
        let Some(target) = target else {
            let message =
                format!("there is no route `{whole:.200}`: see `/openapi.json`, or the page of the interface");
            return Err((Failure::new(reason::ROUTE_NOT_FOUND, message), style));
        };
        let tenant = tenant.map(|tenant| portcullis_wire::field("tenant", tenant)).transpose();
        Ok(Self { target, tenant: tenant.map_err(|problem| (error::field(problem).into(), style))? })
    }

    /// Moves the tenant into its header, and refuses parts of the request that would otherwise be ignored.
    pub(crate) fn prepare(&self, request: &mut Request) -> Result<(), Failure> {
        if matches!(self.target, Target::Kubernetes) {
            kubernetes::convert_timeout(request)?;
        }
        if let Some(query) = request.uri().query().filter(|query| !query.is_empty()) {
            // The query is not repeated, because it may contain a credential.
            let name = query.split(['=', '&']).next().unwrap_or_default();
            let problem = format!("the parameter `{name:.40}` is not supported: send fields in the body");
            return Err(error::invalid("query", &problem).into());
        }
        let headers = request.headers_mut();
        if self.target.style() == Style::Gateway {
            let metadata = headers.iter().filter_map(|(name, value)| {
                Some((HeaderName::try_from(name.as_str().strip_prefix(METADATA_PREFIX)?).ok()?, value.clone()))
            });
            for (name, value) in metadata.collect::<Vec<_>>() {
                headers.append(name, value);
            }
        }
        if let Some(tenant) = &self.tenant {
            let tenant = HeaderValue::try_from(tenant.as_str()).expect("INVARIANT: a tenant is printable ASCII");
            headers.append(TENANT_HEADER, tenant);
        }
        let mut named = headers.get_all(TENANT_HEADER).iter();
        if let Some(first) = named.next()
            && let Some(other) = named.find(|other| *other != first)
        {
            return Err(two_tenants(first.as_bytes(), other.as_bytes()));
        }
        Ok(())
    }
}

impl Target {
    pub(crate) fn style(self) -> Style {
        match self {
            Self::Method(_, style) => style,
            Self::OpenFga => Style::OpenFga,
            Self::Authzen(_)
            | Self::Idp
            | Self::AuthzenDiscovery
            | Self::Kubernetes
            | Self::ForwardAuth(_)
            | Self::OpenApi => Style::Connect,
        }
    }

    pub(crate) fn http_method(self) -> http::Method {
        match self {
            Self::Method(..) | Self::Authzen(_) | Self::Idp | Self::Kubernetes | Self::OpenFga => http::Method::POST,
            Self::AuthzenDiscovery | Self::ForwardAuth(_) | Self::OpenApi => http::Method::GET,
        }
    }
}
