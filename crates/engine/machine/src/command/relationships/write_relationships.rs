use std::collections::HashMap;

use foldhash::fast::FixedState;
use portcullis_model::{Qualifier, Relationship, TenantId, Tuple, limit};
use portcullis_schema::Schema;
use serde::{Deserialize, Serialize};

use super::{schemaless, typed};
use crate::command::offboarding::departure::has_marks;
use crate::command::{Adds, Context, Decided, Stop};
use crate::membership::Containers;
use crate::openfga::{Exclusions, older_models};
use crate::outcome::Counts;
use crate::{Effect, Refusal, State, Touch, WriteSet, old_rules};

/// Atomically creates, touches and deletes relationships.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteRelationships {
    /// The updates, applied in order.
    pub updates: Vec<Update>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Update {
    /// Creates the relationship, which must not exist.
    Create(Relationship),
    /// Creates or replaces the relationship, without a caveat or expiration.
    Touch(Relationship),
    /// Deletes the relationship if it exists.
    Delete(Relationship),
    /// Like `Create`, with the tuple's caveat and expiration.
    CreateQualified(Box<Tuple>),
    /// Like `Touch`, with the tuple's caveat and expiration.
    TouchQualified(Box<Tuple>),
    /// Creates it unless it exists. An existing relationship keeps its caveat and expiration.
    CreateIfAbsent(Box<Tuple>),
}

impl Update {
    /// Returns an update that creates the tuple, which must not exist.
    pub fn create(tuple: Tuple) -> Self {
        if tuple.qualifier.is_none() {
            Self::Create(tuple.relationship)
        } else {
            Self::CreateQualified(Box::new(tuple))
        }
    }

    pub fn touch(tuple: Tuple) -> Self {
        if tuple.qualifier.is_none() { Self::Touch(tuple.relationship) } else { Self::TouchQualified(Box::new(tuple)) }
    }

    pub fn relationship(&self) -> &Relationship {
        match self {
            Self::Create(relationship) | Self::Touch(relationship) | Self::Delete(relationship) => relationship,
            Self::CreateQualified(tuple) | Self::TouchQualified(tuple) | Self::CreateIfAbsent(tuple) => {
                &tuple.relationship
            }
        }
    }

    /// Returns the relationship's qualifier after the update, or `None` for a deletion.
    pub fn qualifier_after(&self) -> Option<Qualifier> {
        match self {
            Self::Create(_) | Self::Touch(_) => Some(Qualifier::default()),
            Self::CreateQualified(tuple) | Self::TouchQualified(tuple) | Self::CreateIfAbsent(tuple) => {
                Some(tuple.qualifier.clone())
            }
            Self::Delete(_) => None,
        }
    }

    pub fn must_be_new(&self) -> bool {
        match self {
            Self::Create(_) | Self::CreateQualified(_) => true,
            Self::Touch(_) | Self::TouchQualified(_) | Self::Delete(_) | Self::CreateIfAbsent(_) => false,
        }
    }
}

impl WriteRelationships {
    pub(crate) fn adds(&self) -> Adds {
        let of_update = |update: &Update| match update {
            Update::Create(_) | Update::Touch(_) | Update::CreateQualified(_) | Update::CreateIfAbsent(_) => Adds::Only,
            // A touch may add a caveat or expiry to an existing relationship.
            Update::TouchQualified(_) => Adds::Also,
            Update::Delete(_) => Adds::Not,
        };
        let combined = self.updates.iter().map(of_update).reduce(|all, one| if all == one { all } else { Adds::Also });
        combined.unwrap_or(Adds::Only)
    }

    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let mut write_set = WriteSet::default();
        for update in &self.updates {
            let touch = Touch::Relationship(tenant.clone(), update.relationship().clone());
            match update {
                Update::Create(_) | Update::Touch(_) | Update::CreateQualified(_) | Update::CreateIfAbsent(_) => {
                    write_set.may_add.push(touch);
                }
                // A new caveat or expiration can narrow an existing relationship.
                Update::TouchQualified(_) => {
                    write_set.may_add.push(touch.clone());
                    write_set.may_remove.push(touch);
                }
                Update::Delete(_) => write_set.may_remove.push(touch),
            }
        }
        write_set
    }

    /// Decides a caller's write. That of an import may also bring what only an older model of a store allows, as an export has it.
    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Counts>, Stop> {
        let schema = context.state.schema(context.tenant)?;
        let is_old = |update: &Update| {
            let Update::CreateIfAbsent(tuple) = update else { return false };
            schema
                .as_ref()
                .is_some_and(|it| it.is_model() && typed::check_tuple_in(context.edition(), it, tuple).is_err())
        };
        let older =
            if self.updates.iter().any(is_old) { older_models(context.state, context.tenant)? } else { Vec::new() };
        self.decide_among(context, schema.as_ref(), &older)
    }

    /// Decides the write with the schema that must allow what it adds.
    pub(crate) fn decide_under<S: State>(
        &self,
        context: &Context<'_, S>,
        schema: Option<&Schema>,
    ) -> Result<Decided<Counts>, Stop> {
        self.decide_among(context, schema, &[])
    }

    fn decide_among<S: State>(
        &self,
        context: &Context<'_, S>,
        schema: Option<&Schema>,
        older: &[Schema],
    ) -> Result<Decided<Counts>, Stop> {
        if context.version < old_rules::LARGE_WRITES && self.updates.len() > limit::UPDATES_MAX {
            let given = self.updates.len() as u64;
            let max = limit::UPDATES_MAX as u64;
            return Err(Refusal::TooMany { what: "updates".to_owned(), given, max }.into());
        }
        // Later updates of a write see earlier ones.
        let mut known: HashMap<&Relationship, Option<Qualifier>, FixedState> = HashMap::default();
        let mut created = 0;
        let mut deleted = 0;
        let mut effects = Vec::new();
        for update in &self.updates {
            let relationship = update.relationship();
            let before = match known.get(relationship) {
                Some(before) => before.clone(),
                None => context.state.qualifier(context.tenant, relationship)?,
            };
            // A kept relationship gives nothing, so a subject that returns can create it again.
            let is_kept = before.as_ref().is_some_and(Qualifier::is_kept) && has_marks(context);
            let exists = before.is_some() && !is_kept;
            if update.must_be_new() && exists {
                return Err(Refusal::RelationshipExists(Box::new(relationship.clone())).into());
            }
            if matches!(update, Update::CreateIfAbsent(_)) && exists {
                continue;
            }
            let mut after = update.qualifier_after();
            let tenant = context.tenant.clone();
            if let Some(qualifier) = &after {
                let tuple = Tuple { relationship: relationship.clone(), qualifier: qualifier.clone() };
                let check = |schema| typed::check_tuple_in(context.edition(), schema, &tuple);
                match schema {
                    Some(_)
                        if matches!(update, Update::CreateIfAbsent(_)) && older.iter().any(|it| check(it).is_ok()) => {}
                    Some(schema) => check(schema)?,
                    None => schemaless::check_tuple(has_marks(context), &tuple)?,
                }
                // Storing it would show it to reads until the scheduler deletes it.
                let has_expired = qualifier.expires.is_some_and(|expires| expires <= context.clock.earliest());
                if has_expired && is_kept {
                    continue;
                } else if has_expired && context.version >= old_rules::EXPIRED_ON_WRITE {
                    after = None;
                } else if before != after {
                    created += u64::from(!exists);
                    effects.push(Effect::put(tenant.clone(), tuple));
                }
            }
            if after.is_none() && before.is_some() {
                deleted += 1;
                effects.push(Effect::DeleteRelationship { tenant, relationship: relationship.clone() });
            }
            known.insert(relationship, after);
        }
        Ok((Counts { created, deleted }, effects))
    }

    /// Refuses additions that may remove access.
    pub(crate) fn check_only_adds<S: State>(&self, state: &S, tenant: &TenantId) -> Result<(), Stop> {
        let exclusions = Exclusions::of(state, tenant)?;
        let locks = state.locks(tenant)?;
        let containers = Containers::for_locks(state, tenant, &locks)?;
        for update in &self.updates {
            let relationship = update.relationship();
            let Relationship { resource, relation, .. } = relationship;
            if exclusions.takes_away(state, tenant, relationship)? {
                let object_type = resource.object_type.clone();
                let relation = relation.clone();
                return Err(Refusal::MayTakeAway { object_type, relation }.into());
            }
            if containers.may_extend(&locks, relationship) {
                return Err(Refusal::MayBeLocked(Box::new(relationship.clone())).into());
            }
        }
        Ok(())
    }
}
