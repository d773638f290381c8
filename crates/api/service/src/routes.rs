//! `portcullis.v1.Routes`.

use std::collections::BTreeSet;

use portcullis_machine::command::WriteRoutes;
use portcullis_model::{RouteId, limit};
use portcullis_wire::{self as wire, FieldError, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service};

impl Service {
    pub async fn write_routes(
        &self,
        request: Request<v1::WriteRoutesRequest>,
    ) -> Result<v1::WriteRoutesResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        if message.routes.is_empty() && message.delete_ids.is_empty() && !message.replace_all {
            let problem = "there is nothing to write: give a rule, or an ID in `delete_ids`";
            return Err(FieldError::new("routes", problem).into());
        }
        let command = command(message.routes, ("delete_ids", &message.delete_ids), message.replace_all)?;
        let written = call.write(tenant, message.options.as_ref(), command).await?;
        Ok(v1::WriteRoutesResponse { position: Some(position(&call.node, &written)) })
    }

    pub async fn list_routes(&self, request: Request<v1::ListRoutesRequest>) -> Result<v1::ListRoutesResponse, Error> {
        let (call, message) = Call::new(self, request).await?.split();
        let tenant = wire::tenant(&message.tenant)?;
        let source = call.source(&tenant, message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.checks().route_rules(&source, &tenant)?;
        Ok(v1::ListRoutesResponse {
            routes: read.found.into_iter().map(wire::wire_route).collect(),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }
}

/// `deleted` is the name of the field with the IDs to delete, and its value.
pub(crate) fn command(
    routes: Vec<v1::Route>,
    deleted: (&str, &[String]),
    replaces_all: bool,
) -> Result<WriteRoutes, FieldError> {
    let (field, delete_ids) = deleted;
    for (name, count) in [("routes", routes.len()), (field, delete_ids.len())] {
        if count > limit::ROUTES_MAX {
            return Err(FieldError::new(name, format!("there are {count}: the maximum is {}", limit::ROUTES_MAX)));
        }
    }
    let delete: BTreeSet<RouteId> = wire::fields(field, delete_ids)?;
    let mut ids = delete.clone();
    let mut put = Vec::new();
    for (index, route) in routes.into_iter().enumerate() {
        let within = |error: FieldError| error.within(&format!("routes[{index}]"));
        let route = wire::route(route).map_err(within)?;
        if !ids.insert(route.id().clone()) {
            return Err(within(FieldError::new("id", format!("`{}` occurs twice: name each rule once", route.id()))));
        }
        put.push(route);
    }
    Ok(WriteRoutes { put, delete, replaces_all })
}
