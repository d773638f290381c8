//! Shows the warnings about roles, grants and locks that do not follow the tenant's schema.

use futures::TryFutureExt;
use maud::{Html, html};
use portcullis_schema::Schema;
pub(crate) use portcullis_service::warnings::Change;
use portcullis_service::warnings::{Read, Relationships, Tenant, Warnings};
use portcullis_wire::v1;
use tokio::runtime::{Handle, RuntimeFlavor};

use crate::pages::schema;
use crate::ui::{self, Tone};
use crate::{Context, Reply};

/// Returns the warnings about a change under the stored schema. A page works without them, so this does not fail.
pub(crate) async fn find(cx: &Context, change: Change<'_>) -> Vec<String> {
    let Some(schema) = schema::current(cx).await else { return Vec::new() };
    under(cx, &schema, change).await
}

/// Returns the warnings under a schema. A large one takes long to search, so the worker's other tasks move to another thread.
pub(crate) async fn under(cx: &Context, schema: &Schema, change: Change<'_>) -> Vec<String> {
    let mut search = Box::pin(async move {
        let warnings = Warnings::new(schema);
        warnings.about(cx, change).await
    });
    if Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
        return search.await;
    }
    std::future::poll_fn(|task| tokio::task::block_in_place(|| search.as_mut().poll(task))).await
}

pub(crate) fn notices(warnings: &[String]) -> Html {
    html! { @for warning in warnings { (ui::notice(Tone::Warn, &ui::prose(warning))) } }
}

/// Adds the first warning to the message of a write, which travels in a cookie.
pub(crate) fn add_to(reply: Reply, warnings: &[String]) -> Reply {
    let Some(first) = warnings.first() else { return reply };
    let Reply::Redirect(url, _, message) = reply else { return reply };
    let count = if warnings.len() > 1 { format!(" 1 of {}", warnings.len()) } else { String::new() };
    Reply::Redirect(url, Tone::Warn, format!("{message} Warning{count}: {}.", first.replace('`', "\"")))
}

impl Relationships for Context {
    fn relationships(&self, request: v1::ReadRelationshipsRequest) -> Read<'_, v1::ReadRelationshipsResponse> {
        let request = self.request(v1::ReadRelationshipsRequest { tenant: self.tenant.clone(), ..request });
        Box::pin(self.service.read_relationships(request).map_err(|error| error.to_string()))
    }
}

impl Tenant for Context {
    fn role(&self, request: v1::GetRoleRequest) -> Read<'_, v1::GetRoleResponse> {
        let request = self.request(v1::GetRoleRequest { tenant: self.tenant.clone(), ..request });
        Box::pin(async move {
            match self.service.get_role(request).await {
                Err(error) if error.details().reason.as_deref() == Some("ROLE_NOT_FOUND") => {
                    Ok(v1::GetRoleResponse::default())
                }
                read => read.map_err(|error| error.to_string()),
            }
        })
    }

    fn roles(&self, request: v1::ListRolesRequest) -> Read<'_, v1::ListRolesResponse> {
        let request = self.request(v1::ListRolesRequest { tenant: self.tenant.clone(), ..request });
        Box::pin(self.service.list_roles(request).map_err(|error| error.to_string()))
    }

    fn entitlements(&self, request: v1::ListEntitlementsRequest) -> Read<'_, v1::ListEntitlementsResponse> {
        let request = self.request(v1::ListEntitlementsRequest { tenant: self.tenant.clone(), ..request });
        Box::pin(self.service.list_entitlements(request).map_err(|error| error.to_string()))
    }

    fn grants(&self, request: v1::ListGrantsRequest) -> Read<'_, v1::ListGrantsResponse> {
        let request = self.request(v1::ListGrantsRequest { tenant: self.tenant.clone(), ..request });
        Box::pin(self.service.list_grants(request).map_err(|error| error.to_string()))
    }

    fn locks(&self, request: v1::ListLocksRequest) -> Read<'_, v1::ListLocksResponse> {
        let request = self.request(v1::ListLocksRequest { tenant: self.tenant.clone(), ..request });
        Box::pin(self.service.list_locks(request).map_err(|error| error.to_string()))
    }
}
