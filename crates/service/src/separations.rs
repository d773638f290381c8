//! `portcullis.v1.Separations`.

use portcullis_machine::elevation::{CreateSeparation, DeleteSeparation, Elevation};
use portcullis_node::Action;
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service, error};

#[expect(missing_docs, reason = "each method is documented as an RPC in the proto files")]
impl Service {
    pub async fn create_separation(
        &self,
        request: Request<v1::CreateSeparationRequest>,
    ) -> Result<v1::CreateSeparationResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let (id, roles, max, kind) = wire::separation(call.message.separation.as_ref()).map_err(error::field)?;
        let step = Elevation::Separate(CreateSeparation { id, roles, max, kind });
        let options = call.message.options.clone();
        let written = call.write(tenant, options.as_ref(), action(step)).await?;
        Ok(v1::CreateSeparationResponse { position: Some(position(&self.node, &written)) })
    }

    pub async fn list_separations(
        &self,
        request: Request<v1::ListSeparationsRequest>,
    ) -> Result<v1::ListSeparationsResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let source = call.source(call.message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.separations(&source, &tenant).map_err(|error| error::view(&error))?;
        Ok(v1::ListSeparationsResponse {
            separations: read.found.iter().map(wire::wire_separation).collect(),
            position: Some(wire::position(call.node.group_id(), read.revision)),
        })
    }

    pub async fn delete_separation(
        &self,
        request: Request<v1::DeleteSeparationRequest>,
    ) -> Result<v1::DeleteSeparationResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant).map_err(error::field)?;
        let id = wire::field("id", &call.message.id).map_err(error::field)?;
        let options = call.message.options.clone();
        let step = Elevation::Join(DeleteSeparation { id });
        let written = call.write(tenant, options.as_ref(), action(step)).await?;
        Ok(v1::DeleteSeparationResponse { position: Some(position(&self.node, &written)) })
    }
}

fn action(step: Elevation) -> Action {
    Action::Elevate { step: Box::new(step), is_named: true }
}
