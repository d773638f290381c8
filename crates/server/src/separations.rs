//! `portcullis.v1.Separations`.

use portcullis_machine::elevation::{CreateSeparation, DeleteSeparation, Elevation};
use portcullis_node::Action;
use portcullis_wire::v1::separations_server::Separations;
use portcullis_wire::{self as wire, v1};
use tonic::{Request, Response, Status};

use crate::call::{Call, position};
use crate::callers::AuthGate;
use crate::error;

pub(crate) struct Service {
    pub(crate) gate: AuthGate,
}

#[tonic::async_trait]
impl Separations for Service {
    async fn create_separation(
        &self,
        request: Request<v1::CreateSeparationRequest>,
    ) -> Result<Response<v1::CreateSeparationResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let (id, roles, most, kind) = wire::separation(call.message.separation.as_ref()).map_err(error::field)?;
        let step = Elevation::Separate(CreateSeparation { id, roles, most, kind });
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action(step)).await?;
        Ok(Response::new(v1::CreateSeparationResponse { position: Some(position(&self.gate.node, &written)) }))
    }

    async fn list_separations(
        &self,
        request: Request<v1::ListSeparationsRequest>,
    ) -> Result<Response<v1::ListSeparationsResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let source = call.source(call.message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.separations(&source, &tenant).map_err(|error| error::view(&error))?;
        Ok(Response::new(v1::ListSeparationsResponse {
            separations: read.found.iter().map(wire::wire_separation).collect(),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        }))
    }

    async fn delete_separation(
        &self,
        request: Request<v1::DeleteSeparationRequest>,
    ) -> Result<Response<v1::DeleteSeparationResponse>, Status> {
        let call = Call::new(&self.gate, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id = wire::field("id", &call.message.id).map_err(error::field)?;
        let options = call.message.options.clone();
        let step = Elevation::Join(DeleteSeparation { id });
        let written = call.write(tenant, options.as_ref(), action(step)).await?;
        Ok(Response::new(v1::DeleteSeparationResponse { position: Some(position(&self.gate.node, &written)) }))
    }
}

fn action(step: Elevation) -> Action {
    Action::Elevate { step: Box::new(step), is_named: true }
}
