//! `portcullis.v1.Separations`.

use portcullis_machine::elevation::{CreateSeparation, DeleteSeparation};
use portcullis_wire::{self as wire, v1};

use crate::call::{Call, position};
use crate::{Error, Request, Service};

impl Service {
    pub async fn create_separation(
        &self,
        request: Request<v1::CreateSeparationRequest>,
    ) -> Result<v1::CreateSeparationResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let (id, roles, max, kind) = wire::separation(call.message.separation.as_ref())?;
        let step = CreateSeparation { id, roles, max, kind };
        let written = call.write(tenant, call.message.options.as_ref(), step).await?;
        Ok(v1::CreateSeparationResponse { position: Some(position(&self.node, &written)) })
    }

    pub async fn list_separations(
        &self,
        request: Request<v1::ListSeparationsRequest>,
    ) -> Result<v1::ListSeparationsResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let source = call.source(&tenant, call.message.consistency.as_ref()).await?;
        call.require_tenant(&source, &tenant).await?;
        let read = call.node.reads().separations(&source, &tenant)?;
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
        let tenant = wire::tenant(&call.message.tenant)?;
        let id = wire::field("id", &call.message.id)?;
        let step = DeleteSeparation { id };
        let written = call.write(tenant, call.message.options.as_ref(), step).await?;
        Ok(v1::DeleteSeparationResponse { position: Some(position(&self.node, &written)) })
    }
}
