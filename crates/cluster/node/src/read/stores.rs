//! Reads of OpenFGA's stores and models.

use portcullis_model::{TenantId, Timestamp, Ulid};
use portcullis_schema::Schema;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::facets::{Checks, Reads};
use crate::read::check::CheckError;
use crate::read::decide::{DecideError, Evaluated, ReadContext};
use crate::read::list::Source;
use crate::read::view::{Freshness, ViewError};

/// What a list of stores shows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedStore {
    pub id: TenantId,
    pub name: String,
    pub created_at: Timestamp,
}

impl Checks<'_> {
    /// Returns a model of a store, by default the newest, or `None` if the store or the model does not exist. It is linearizable,
    /// and costs less than a check.
    pub async fn model(
        self,
        tenant: &TenantId,
        id: Option<&Ulid>,
        deadline: Instant,
    ) -> Result<Option<(Ulid, Schema)>, DecideError> {
        let find = |read_context: &ReadContext<'_>| {
            let value = match read_context.tenant(tenant) {
                Err(CheckError::TenantMissing(_)) => None,
                Ok((_, Some(overlay))) if overlay.adds_model() => return Err(CheckError::Undecided),
                found => found?.0.index().model(id).map(|(id, model)| (id.clone(), model.schema().clone())),
            };
            Ok(Evaluated { value, allows: false })
        };
        Ok(self.decide(Freshness::Linearizable, tenant, deadline, find).await?.0)
    }
}

impl Reads<'_> {
    /// Returns those of the tenants that are stores in this replica. It is linearizable.
    pub async fn stores(self, tenants: Vec<TenantId>, deadline: Instant) -> Result<Vec<ListedStore>, ViewError> {
        Source::from(self.tenant_rows(&TenantId::system(), deadline).await?).read_latest(|rows| {
            let mut stores = Vec::new();
            for id in tenants {
                stores.extend(rows.store(&id)?.map(|it| ListedStore { id, name: it.name, created_at: it.created_at }));
            }
            Ok(stores)
        })
    }
}
