//! Checks names against the tenant's schema before a write is proposed.
//!
//! The state machine accepts the deletion of a relationship that cannot exist, so a misspelt deletion would succeed and leave the
//! access in place.

use portcullis_machine::Refusal;
use portcullis_machine::command::{Update, check_filter, check_relationship, check_storable};
use portcullis_model::{TenantId, TupleFilter};
use portcullis_node::{Part, WriteError};
use portcullis_schema::Schema;

use crate::call::CallContext;
use crate::{Error, error};

impl CallContext {
    /// Refuses updates that delete a relationship which the schema does not allow.
    pub(crate) async fn check_deletions(&self, tenant: &TenantId, updates: &[Update]) -> Result<(), Error> {
        let deleted = || updates.iter().filter(|update| matches!(update, Update::Delete(_))).map(Update::relationship);
        let check =
            |schemas: &[Schema]| deleted().try_for_each(|one| in_any(schemas, |it| check_relationship(it, one)));
        self.check_schemas(tenant, check).await
    }

    /// Refuses updates that the schema does not allow, for a call that never reaches the state machine.
    pub(super) async fn check_updates(&self, tenant: &TenantId, updates: &[Update]) -> Result<(), Error> {
        let check = |schema: Option<&Schema>, update: &Update| match update {
            Update::Delete(relationship) => check_relationship(schema, relationship),
            Update::Create(relationship) | Update::Touch(relationship) => {
                check_storable(schema, &relationship.clone().into())
            }
            Update::CreateQualified(tuple) | Update::TouchQualified(tuple) | Update::CreateIfAbsent(tuple) => {
                check_storable(schema, tuple)
            }
        };
        self.check_schemas(tenant, |schemas| updates.iter().try_for_each(|one| in_any(schemas, |it| check(it, one))))
            .await
    }

    /// Refuses a deletion by a filter that names something which the schema lacks.
    pub(crate) async fn check_deletion_filter(&self, tenant: &TenantId, filter: &TupleFilter) -> Result<(), Error> {
        self.check_schemas(tenant, |schemas| in_any(schemas, |schema| check_filter(schema, filter))).await?;
        let (None, Some(relation)) = (&filter.resource_type, &filter.relation) else { return Ok(()) };
        let is_known = || {
            let schemas = self.node.published_schemas(tenant);
            schemas.is_empty() || schemas.iter().any(|schema| schema.has_relation(relation.as_str()))
        };
        if !is_known() {
            self.applied_source(Part::Schema(tenant)).await?;
        }
        if is_known() {
            return Ok(());
        }
        Err(error::invalid("filter.relation", &format!("no definition has a relation `{relation}`: correct the name")))
    }

    /// Runs a check on the local schemas, and repeats a failed one on the current schemas, in case this replica lags.
    async fn check_schemas(
        &self,
        tenant: &TenantId,
        check: impl Fn(&[Schema]) -> Result<(), Refusal>,
    ) -> Result<(), Error> {
        if check(&self.node.published_schemas(tenant)).is_ok() {
            return Ok(());
        }
        let source = self.applied_source(Part::Schema(tenant)).await?;
        self.require_tenant(&source, tenant).await?;
        let checked = check(&self.node.published_schemas(tenant));
        checked.map_err(|refusal| error::write(&WriteError::Refused { revision: source.revision(), refusal }))
    }
}

/// Passes if any schema does, because a store keeps the tuples of its older models. The refusal is that of the first.
fn in_any(schemas: &[Schema], check: impl Fn(Option<&Schema>) -> Result<(), Refusal>) -> Result<(), Refusal> {
    check(schemas.first()).or_else(|refusal| schemas.iter().find_map(|it| check(Some(it)).ok()).ok_or(refusal))
}
