use portcullis_model::{RequestId, RequestState, Revision, TenantId};
use serde::{Deserialize, Serialize};

use super::Put;
use crate::command::{Context, Decided, Stop};
use crate::{Effect, State, WriteSet};

/// Expires pending requests. Proposed by the leader in the `system` tenant. A late review is refused based on its own
/// timestamp, even before this command is applied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpireRequests {
    pub due: Vec<DueRequest>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DueRequest {
    pub tenant: TenantId,
    pub id: RequestId,
    /// The request's modification revision as the leader read it.
    pub version: Revision,
}

impl ExpireRequests {
    #[expect(clippy::unused_self, reason = "every step has this method")]
    pub(super) fn write_set(&self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let mut effects = Vec::new();
        for due in &self.due {
            let request = context.state.access_request(&due.tenant, &due.id)?;
            let is_due = |request: &portcullis_model::AccessRequest| {
                request.state == RequestState::Pending
                    && request.modified == due.version
                    && context.clock.earliest() >= request.expires
            };
            let Some(mut request) = request.filter(is_due) else { continue };
            request.state = RequestState::Expired { at: context.clock.reading };
            request.modified = context.revision;
            effects.push(Effect::Elevation { tenant: due.tenant.clone(), put: Put::Request(Box::new(request)) });
        }
        Ok(((), effects))
    }
}
