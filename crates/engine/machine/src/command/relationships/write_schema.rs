use std::cell::Cell;
use std::collections::BTreeSet;

use portcullis_model::{CaveatName, RelationName, TenantId, Tuple, TupleFilter, TypeName};
use portcullis_schema::{AllowedSubject, CONTAINERS, Caveat, Edition, Relation, Schema, Shared, SubjectKind};
use serde::{Deserialize, Serialize};

use super::typed::{check_lock_ignores_grants, check_subject, check_tuple_in};
use crate::command::{Context, Decided, Stop};
use crate::invariant::lock_paths;
use crate::{Effect, Read, Refusal, State, StoredSchema, Touch, VERSION_SUPPORTED, WriteSet, old_rules, openfga};

/// Maximum number of conflicting relationships listed in a refusal.
const NAMED_MAX: usize = 10;

/// Writes a tenant's schema, replacing any earlier one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct WriteSchema {
    pub text: String,
}

impl WriteSchema {
    /// Does all the compiling that applying a schema at a cluster version needs. While the result is held, applying it
    /// compiles nothing.
    pub fn precompile(version: u32, text: &str) -> [Shared; 2] {
        let decided = Shared::compile(edition(version), text);
        let stored = if decided.schema().is_ok() { Shared::compile(Edition::LATEST, text) } else { decided.clone() };
        [decided, stored]
    }

    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let touch = || vec![Touch::Schema(tenant.clone())];
        WriteSet { may_add: touch(), may_remove: touch() }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        let Context { state, tenant, .. } = context;
        if context.version >= old_rules::CALLERS && **tenant == TenantId::system() {
            return Err(Refusal::SchemaOfSystem.into());
        }
        if context.version >= old_rules::OPENFGA && state.store(tenant)?.is_some() {
            return Err(openfga::Refusal::SchemaOfStore((*tenant).clone()).into());
        }
        let compiled = Shared::compile(edition(context.version), &self.text);
        let schema =
            compiled.schema().map_err(|problems| Refusal::SchemaInvalid(problems.message(context.edition())))?;
        if schema.is_model() {
            return Err(openfga::Refusal::NotAStore((*tenant).clone()).into());
        }
        let old = state.schema(tenant)?;
        if old.as_ref() == Some(&schema) {
            return Ok(((), Vec::new()));
        }
        check_locks(context, &schema)?;
        let mut in_the_way = disallowed(context, old.as_ref(), &schema)?;
        if !in_the_way.is_empty() {
            let more = in_the_way.len() > NAMED_MAX;
            in_the_way.truncate(NAMED_MAX);
            return Err(Refusal::SchemaInUse { in_the_way, more }.into());
        }
        if let Some(old) = &old {
            lock_paths::check_schema(context, old, &schema)?;
        }
        let stored = Box::new(StoredSchema { text: self.text.clone(), written: context.revision });
        Ok(((), vec![Effect::PutSchema { tenant: (*tenant).clone(), schema: stored }]))
    }
}

/// Refuses effects that store a malformed declaration of containers. Imports and restores are exempt, because they may bring back what
/// an earlier release has stored.
pub(crate) fn check_declarations<S>(context: &Context<'_, S>, effects: &[Effect]) -> Result<(), Refusal> {
    for effect in effects {
        if let Effect::PutSchema { schema: stored, .. } = effect
            && context.version >= old_rules::DECLARED_CONTAINERS
            && stored.text.contains(CONTAINERS)
            && let Ok(schema) = Shared::compile(Edition::LATEST, &stored.text).schema()
        {
            schema.check_containers(&stored.text).map_err(|problems| Refusal::SchemaInvalid(problems.to_string()))?;
        }
    }
    Ok(())
}

/// Refuses a schema under which a lock on a userset would cover no subject.
pub(crate) fn check_locks<S: State>(context: &Context<'_, S>, schema: &Schema) -> Result<(), Stop> {
    for lock in context.state.locks(context.tenant)?.iter() {
        let lacks = |schema: &Schema| check_subject(schema, lock.target.as_subject()).is_err();
        // A lock that rests on an older model of a store is no reason to refuse every later one.
        let rests_on_older =
            |newest: Schema| context.version >= old_rules::OLDER_MODELS && newest.is_model() && lacks(&newest);
        if lacks(schema) && !context.state.schema(context.tenant)?.is_some_and(rests_on_older) {
            return Err(Refusal::SchemaLocked { id: lock.id.clone(), target: lock.target.clone() }.into());
        }
        check_lock_ignores_grants(schema, &lock.target)?;
    }
    Ok(())
}

/// Returns the edition to compile a schema in. Stored schemas are compiled in the latest one, so entries of the newest
/// version share that result.
pub(crate) fn edition(version: u32) -> Edition {
    if version == VERSION_SUPPORTED { Edition::LATEST } else { Edition::of(version) }
}

/// Returns stored relationships that the new schema does not allow: one more than a refusal lists, or all if they are fewer.
fn disallowed<S: State>(context: &Context<'_, S>, old: Option<&Schema>, new: &Schema) -> Read<Vec<Tuple>> {
    let Context { state, tenant, .. } = context;
    let is_disallowed = |tuple: &Tuple| check_tuple_in(context.edition(), new, tuple).is_err();
    let Some(old) = old else {
        return state.tuples_by_shape(tenant, &TupleFilter::default(), NAMED_MAX + 1, &is_disallowed);
    };
    let is_changed =
        |caveat: &&Caveat| new.caveat(&caveat.name).is_none_or(|kept| kept.parameters != caveat.parameters);
    let changed_caveats: BTreeSet<&CaveatName> = old.caveats().filter(is_changed).map(|caveat| &caveat.name).collect();
    let mut found = Vec::new();
    for definition in old.definitions() {
        let kept = new.definition(definition.name());
        let is_narrowed = |relation: &&Relation| {
            let kept = kept.and_then(|definition| definition.relation(relation.name.as_str()));
            !kept.is_some_and(|kept| allows_all(relation, kept, &changed_caveats))
        };
        let narrowed: Vec<&RelationName> =
            definition.relations().iter().filter(is_narrowed).map(|one| &one.name).collect();
        // Every scan reads all relationships of the type, so version 9 scans once. That changes which ones are listed.
        let per_scan = if context.version >= old_rules::SINGLE_SCHEMA_SCAN { narrowed.len().max(1) } else { 1 };
        let filter = TupleFilter { resource_type: Some(definition.name().clone()), ..TupleFilter::default() };
        for relations in narrowed.chunks(per_scan) {
            let relations: BTreeSet<&RelationName> = relations.iter().copied().collect();
            let is_empty = Cell::new(true);
            let predicate = |tuple: &Tuple| {
                is_empty.set(false);
                relations.contains(&tuple.relationship.relation) && is_disallowed(tuple)
            };
            found.extend(state.tuples_by_shape(tenant, &filter, NAMED_MAX + 1 - found.len(), &predicate)?);
            if found.len() > NAMED_MAX {
                return Ok(found);
            }
            if is_empty.get() {
                break;
            }
        }
    }
    Ok(found)
}

/// Returns whether the new relation allows everything that the old one did, with the same caveat parameters.
fn allows_all(old: &Relation, new: &Relation, changed_caveats: &BTreeSet<&CaveatName>) -> bool {
    fn key(subject: &AllowedSubject) -> (&TypeName, &SubjectKind, Option<&CaveatName>, bool) {
        (&subject.object_type, &subject.kind, subject.caveat.as_ref(), subject.expiration)
    }
    if old.subjects.iter().filter_map(|subject| subject.caveat.as_ref()).any(|name| changed_caveats.contains(name)) {
        return false;
    }
    old.subjects == new.subjects || {
        let allowed: BTreeSet<_> = new.subjects.iter().map(key).collect();
        old.subjects.iter().all(|subject| allowed.contains(&key(subject)))
    }
}
