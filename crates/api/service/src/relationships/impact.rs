//! Classifies updates, for callers that must order a change across several writes.

use portcullis_machine::command::Update;
use portcullis_machine::{Impact, Refusal};
use portcullis_wire::{self as wire, v1};

use crate::call::Call;
use crate::{Error, Request, Service, error};

impl Service {
    pub async fn classify_updates(
        &self,
        request: Request<v1::ClassifyUpdatesRequest>,
    ) -> Result<v1::ClassifyUpdatesResponse, Error> {
        let call = Call::new(self, request).await?;
        let tenant = wire::tenant(&call.message.tenant)?;
        let mut updates = super::updates(&call.message.updates)?;
        let source = call.source(&tenant, None).await?;
        call.require_tenant(&source, &tenant).await?;
        let position = Some(wire::position(call.node.group_id(), source.revision()));
        call.check_updates(&tenant, &updates).await?;
        // A creation is refused if the relationship exists, which is when its deletion would have an impact.
        let created: Vec<_> =
            updates.iter().filter(|one| one.must_be_new()).map(|one| one.relationship().clone()).collect();
        updates.extend(created.iter().cloned().map(Update::Delete));
        let mut impacts = call.node.writes().classify(tenant, updates).await?;
        let deletions = impacts.split_off(call.message.updates.len());
        if let Some((existing, _)) = created.into_iter().zip(deletions).find(|(_, impact)| *impact != Impact::None) {
            return Err(error::refused(&Refusal::RelationshipExists(Box::new(existing))));
        }
        let impacts = impacts.into_iter().map(|impact| match impact {
            Impact::None => v1::Impact::None,
            Impact::Gives => v1::Impact::Gives,
            Impact::Takes => v1::Impact::Takes,
            Impact::Both => v1::Impact::Both,
        });
        Ok(v1::ClassifyUpdatesResponse { impacts: impacts.map(i32::from).collect(), position })
    }
}
