//! OpenFGA's stores, models and tuples, on model types. Checks and lookups use the functions of every other API.

mod changes;

use std::collections::BTreeMap;

use portcullis_machine::Refusal;
use portcullis_machine::command::{CreateStore, CreateTenant, WriteAssertions, WriteModel, WriteTuples};
use portcullis_machine::openfga::{Model, Store};
use portcullis_model::{GroupId, TenantId, Timestamp, Tuple, TupleFilter, Ulid, limit};
use portcullis_node::{LatestReader, ListedStore, ROOT_GROUP, StoreError};
use portcullis_schema::Schema;
use portcullis_wire::v1;

use crate::call::CallContext;
use crate::error::Cause;
use crate::{Error, Transaction, error, tenants};

pub use changes::{ChangePosition, ChangeQuery, TimedChange, TupleChanges};

/// How many tenants are read at a time in search of stores.
const TENANTS_PER_STEP: usize = 1_000;

/// Tuples with their write times, and the position after them if more follow.
type TuplePage = (Vec<(Tuple, Timestamp)>, Option<Vec<u8>>);

impl CallContext {
    /// Returns an ID for a new store or model.
    pub fn new_ulid(&self) -> Ulid {
        Ulid::generate(self.now(), self.node.process().secret())
    }

    pub fn now(&self) -> Timestamp {
        self.node.wall().reading
    }

    /// Creates a store in the root. Returns `None` if it has already been deleted or moved.
    pub async fn create_store(&self, id: TenantId, name: String) -> Result<Option<Store>, Error> {
        let command = CreateStore { tenant: CreateTenant { id: id.clone() }, name };
        let written = self.write_with_new_key(TenantId::system(), Transaction::default(), command).await?;
        Ok(self.source_after(&id, written.revision).await?.read_latest(|rows| rows.store(&id))?)
    }

    pub async fn store(&self, id: &TenantId) -> Result<Option<Store>, Error> {
        self.read_store(id, |rows| rows.store(id)).await
    }

    /// Deletes a store, if it exists. A tenant that is no store stays.
    pub async fn delete_store(&self, id: &TenantId) -> Result<(), Error> {
        // The deletion must reach the log behind the store's own long command.
        let is_store = match self.if_held_up(id).await? {
            Some(early) => early.store(id).await?.is_some(),
            None => false,
        };
        if !is_store && self.read_store(id, |rows| Ok(rows.tenant(id)?.is_some() && rows.store(id)?.is_none())).await? {
            return Ok(());
        }
        // With a key, the deletion is repeated if the leader changes.
        let options =
            v1::WriteOptions { idempotency_key: self.node.process().new_key().to_string(), ..Default::default() };
        let request = v1::DeleteTenantRequest { id: id.to_string(), options: Some(options) };
        let is_missing = |error: &Error| {
            matches!(error.details().cause, Some(Cause::Refused(Refusal::TenantMissing(_))))
                || error.details().reason.as_deref() == Some("TENANT_NOT_FOUND")
        };
        tenants::delete(&self.with(request))
            .await
            .map(drop)
            .or_else(|error| if is_missing(&error) { Ok(()) } else { Err(error) })
    }

    /// Returns up to `max` stores of all shards after an ID, in the order of their IDs. It fails if a shard cannot be reached.
    pub async fn list_stores(
        &self,
        name: Option<&str>,
        after: Option<&TenantId>,
        max: usize,
    ) -> Result<Vec<ListedStore>, Error> {
        let source = self.source(&TenantId::system(), None).await?;
        // A tenant that is moving may be in both, and the directory says which shard owns it.
        let mut homes = BTreeMap::new();
        let mut position = None;
        loop {
            let page = self.node.reads().tenants(&source, position.as_deref(), limit::PAGE_MAX)?.found;
            homes.extend(page.items.into_iter().map(|tenant| (tenant.id, ROOT_GROUP)));
            position = page.next;
            if position.is_none() {
                break;
            }
        }
        self.node.shards().refresh(self.deadline).await?;
        homes.extend(self.node.process().directory().tenants.iter().map(|(id, shard)| (id.clone(), *shard)));
        let homes: Vec<_> =
            homes.into_iter().filter(|(id, _)| Ulid::is_valid(id.as_str()) && Some(id) > after).collect();
        let mut stores = Vec::new();
        for step in homes.chunks(if name.is_some() { TENANTS_PER_STEP } else { max }) {
            let mut by_shard: BTreeMap<GroupId, Vec<TenantId>> = BTreeMap::new();
            for (id, shard) in step {
                by_shard.entry(*shard).or_default().push(id.clone());
            }
            for (shard, ids) in by_shard {
                let found = if shard == ROOT_GROUP {
                    self.node.reads().stores(ids, self.deadline).await?
                } else {
                    self.node.shards().stores(shard, ids, self.deadline).await?
                };
                stores.extend(found.into_iter().filter(|store| name.is_none_or(|name| store.name == name)));
            }
            if stores.len() >= max {
                break;
            }
        }
        stores.sort_by(|one, other| one.id.cmp(&other.id));
        stores.truncate(max);
        Ok(stores)
    }

    /// Returns the schema of a model, by default the newest, or `None` if the store or the model does not exist.
    pub async fn model_schema(&self, store: &TenantId, id: Option<&Ulid>) -> Result<Option<(Ulid, Schema)>, Error> {
        self.node.checks().model(store, id, self.deadline).await.map_err(|error| self.undecided(store, &error))
    }

    /// Returns up to `max` models, from one or else from the newest to ever older ones.
    pub async fn models(&self, store: &TenantId, first: Option<Ulid>, max: usize) -> Result<Vec<Model>, Error> {
        self.read_store(store, |rows| {
            let mut next = if first.is_some() { first } else { rows.store(store)?.and_then(|store| store.newest) };
            let mut models = Vec::new();
            let mut bytes = 0;
            while models.len() < max
                && bytes < limit::MESSAGE_BYTES_MAX / 2
                && let Some(id) = next.as_ref()
            {
                let Some(model) = rows.model(store, id)? else { break };
                next.clone_from(&model.previous);
                bytes += model.definition.len();
                models.push(model);
            }
            Ok(models)
        })
        .await
    }

    pub async fn write_model(&self, store: TenantId, model: WriteModel) -> Result<(), Error> {
        self.write_with_new_key(store, Transaction::default(), model).await.map(drop)
    }

    pub async fn assertions(&self, store: &TenantId, model: &Ulid) -> Result<Option<WriteAssertions>, Error> {
        self.read_store(store, |rows| rows.assertions(store, model)).await
    }

    pub async fn write_assertions(&self, store: TenantId, assertions: WriteAssertions) -> Result<(), Error> {
        self.write_with_new_key(store, Transaction::default(), assertions).await.map(drop)
    }

    pub async fn write_tuples(&self, store: TenantId, write: WriteTuples) -> Result<(), Error> {
        self.write_with_new_key(store, Transaction::default(), write).await.map(drop)
    }

    /// Returns a page of tuples, whatever the models allow.
    pub async fn tuples(
        &self,
        store: &TenantId,
        filter: &TupleFilter,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<TuplePage, Error> {
        let source = self.source(store, None).await?;
        let Some(created_at) = source.read_latest(|rows| rows.store(store))?.map(|store| store.created_at) else {
            return Ok((Vec::new(), None));
        };
        let page = self.node.reads().relationships(&source, store, filter, after, max)?.found;
        let timed = source.read_latest(|rows| {
            let time =
                |tuple: &Tuple| rows.written_at(store, &tuple.relationship).map(|time| time.unwrap_or(created_at));
            page.items.into_iter().map(|tuple| time(&tuple).map(|time| (tuple, time))).collect()
        })?;
        Ok((timed, page.next))
    }

    /// Returns all tuples of each filter, from one state.
    pub async fn all_tuples(
        &self,
        store: &TenantId,
        filters: &[TupleFilter],
        max: usize,
    ) -> Result<Vec<Vec<Tuple>>, Error> {
        let source = self.source(store, None).await?;
        let mut left = max;
        let mut all = Vec::new();
        for filter in filters {
            let page = self.node.reads().relationships(&source, store, filter, None, left + 1)?.found;
            left = left.checked_sub(page.items.len()).ok_or_else(|| error::too_many("tuples", max + 1, max))?;
            all.push(page.items);
        }
        Ok(all)
    }

    async fn read_store<R>(
        &self,
        store: &TenantId,
        read: impl FnOnce(&LatestReader) -> Result<R, StoreError>,
    ) -> Result<R, Error> {
        Ok(self.source(store, None).await?.read_latest(read)?)
    }
}
