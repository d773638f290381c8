//! The state at an earlier revision, as the rules of the state machine read it.

use std::cell::OnceCell;
use std::collections::BTreeSet;

use portcullis_machine::membership::GraphSource;
use portcullis_machine::{Change, Holdings, Read, Unreadable};
use portcullis_model::{
    Grant, GrantFilter, Qualifier, RelationName, Relationship, Revision, Role, Subject, TenantId, Tuple, TupleFilter,
};
use portcullis_schema::{Definition, Expression, Schema};

use super::historical::{HistoricalReader, HistoryError};
use super::reader::Reader;
use super::tables::relationships::compiled;

struct Past {
    reader: HistoricalReader,
    /// The first schema that was read, because a change may have thousands of effects in one tenant.
    schema: OnceCell<(TenantId, Option<Schema>)>,
    /// Likewise, whether the first tenant has a role.
    has_roles: OnceCell<(TenantId, bool)>,
}

impl Reader {
    /// Returns the access that the authors of a published change gained through it.
    pub fn expansion(&self, change: &Change) -> Read<Vec<portcullis_machine::Gain>> {
        let previous = Revision(change.revision.0.saturating_sub(1));
        let [before, after] = [previous, change.revision].map(|revision| self.holdings_at(revision));
        portcullis_machine::expansion(&before, &after, change)
    }

    /// Returns when a tenant's published schema was written, or 0 if it has none, and the relations that its arrows follow.
    pub fn followed_relations(&self, tenant: &TenantId) -> Result<(Revision, BTreeSet<RelationName>), HistoryError> {
        let mut followed = BTreeSet::new();
        let Some(stored) = self.past(self.view().revision).schema(tenant)? else { return Ok((Revision(0), followed)) };
        let schema = compiled(&stored);
        let permissions = schema.definitions().flat_map(Definition::permissions);
        for (leaf, _) in permissions.flat_map(|permission| permission.expression.leaves()) {
            if let Expression::Arrow(arrow) = leaf {
                followed.extend(arrow.steps.iter().map(|step| step.relation.clone()));
            }
        }
        Ok((stored.written, followed))
    }

    /// Returns the state at a revision, for the rules of the state machine.
    pub fn holdings_at(&self, revision: Revision) -> impl Holdings + use<> {
        Past { reader: self.past(revision), schema: OnceCell::new(), has_roles: OnceCell::new() }
    }
}

fn unreadable(error: HistoryError) -> Unreadable {
    Unreadable(Box::new(error))
}

impl GraphSource for Past {
    fn schema_of(&self, tenant: &TenantId) -> Read<Option<Schema>> {
        if let Some((_, schema)) = self.schema.get().filter(|(of, _)| of == tenant) {
            return Ok(schema.clone());
        }
        let schema = self.reader.schema(tenant).map_err(unreadable)?.as_ref().map(compiled);
        self.schema.get_or_init(|| (tenant.clone(), schema.clone()));
        Ok(schema)
    }

    fn qualifier_of(&self, tenant: &TenantId, relationship: &Relationship) -> Read<Option<Qualifier>> {
        let Relationship { resource, relation, subject } = relationship.clone();
        let filter = portcullis_model::RelationshipFilter {
            resource_type: Some(resource.object_type),
            resource_key: Some(resource.key),
            relation: Some(relation),
            subject: Some(subject),
        };
        Ok(self.tuples_of(tenant, &filter.into(), 1)?.pop().map(|tuple| tuple.qualifier))
    }

    fn tuples_of(&self, tenant: &TenantId, filter: &TupleFilter, max: usize) -> Read<Vec<Tuple>> {
        Ok(self.reader.relationships(tenant, filter, None, max).map_err(unreadable)?.items)
    }
}

impl Holdings for Past {
    fn roles_of(&self, tenant: &TenantId) -> Read<Vec<Role>> {
        Ok(self.reader.roles(tenant, None, usize::MAX).map_err(unreadable)?.items)
    }

    fn has_roles(&self, tenant: &TenantId) -> Read<bool> {
        if let Some((_, has_roles)) = self.has_roles.get().filter(|(of, _)| of == tenant) {
            return Ok(*has_roles);
        }
        let has_roles = !self.reader.roles(tenant, None, 1).map_err(unreadable)?.items.is_empty();
        self.has_roles.get_or_init(|| (tenant.clone(), has_roles));
        Ok(has_roles)
    }

    fn grants_of(&self, tenant: &TenantId, filter: &GrantFilter, max: usize) -> Read<Vec<Grant>> {
        Ok(self.reader.grants(tenant, filter, true, None, max).map_err(unreadable)?.items)
    }

    fn holders_of(&self, tenant: &TenantId, prefixes: &BTreeSet<String>, max: usize) -> Read<BTreeSet<Subject>> {
        self.reader.grant_subjects(tenant, prefixes, max).map_err(unreadable)
    }
}
