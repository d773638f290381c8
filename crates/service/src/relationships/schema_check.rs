//! Checks names against the tenant's schema before a write is proposed.
//!
//! The state machine accepts the deletion of a relationship that cannot exist, so a misspelt deletion would succeed and leave the
//! access in place.

use portcullis_machine::Refusal;
use portcullis_machine::command::{Update, check_filter, check_relationship};
use portcullis_model::{RelationName, TenantId, TupleFilter};
use portcullis_node::{Freshness, WriteError};
use portcullis_schema::{Member, Schema};

use crate::call::Call;
use crate::{Error, error};

impl<T> Call<T> {
    /// Refuses updates that delete a relationship which the schema does not allow.
    pub(crate) async fn check_deletions(&self, tenant: &TenantId, updates: &[Update]) -> Result<(), Error> {
        let deleted = || updates.iter().filter(|update| matches!(update, Update::Delete(_))).map(Update::relationship);
        let check = |schema: Option<&Schema>| deleted().try_for_each(|one| check_relationship(schema, one));
        self.check_schema(tenant, check).await
    }

    /// Refuses a deletion by a filter that names something which the schema lacks.
    pub(crate) async fn check_deletion_filter(&self, tenant: &TenantId, filter: &TupleFilter) -> Result<(), Error> {
        self.check_schema(tenant, |schema| check_filter(schema, filter)).await?;
        let (None, Some(relation)) = (&filter.resource_type, &filter.relation) else { return Ok(()) };
        let is_known = || self.node.published_schema(tenant).is_none_or(|schema| has_relation(&schema, relation));
        if !is_known() {
            self.snapshot_token(Freshness::Linearizable).await?;
        }
        if is_known() {
            return Ok(());
        }
        Err(error::invalid("filter.relation", &format!("no definition has a relation `{relation}`: correct the name")))
    }

    /// Runs a check on the local schema, and repeats a failed one on the current schema, in case this replica lags.
    pub(crate) async fn check_schema(
        &self,
        tenant: &TenantId,
        check: impl Fn(Option<&Schema>) -> Result<(), Refusal>,
    ) -> Result<(), Error> {
        if check(self.node.published_schema(tenant).as_ref()).is_ok() {
            return Ok(());
        }
        let source = self.source(None).await?;
        self.require_tenant(&source, tenant).await?;
        let checked = check(self.node.published_schema(tenant).as_ref());
        checked.map_err(|refusal| error::write(&WriteError::Refused { revision: source.revision(), refusal }))
    }
}

fn has_relation(schema: &Schema, name: &RelationName) -> bool {
    schema.definitions().any(|definition| matches!(definition.member(name.as_str()), Some(Member::Relation(_))))
}
