//! What a command demands of its tenant's quotas.
//!
//! The leader asks this before it proposes a write, so nothing here is replicated. In doubt a command is taken to narrow access:
//! exceeding a quota slightly is harmless, and refusing a restriction is not.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Clock, Lock, Qualifier, Relationship, RequestState, Revision, Subject, TenantId, TypeName};
use portcullis_schema::{Change, ChangeKind, Edition, Shared, diff};

use crate::command::{QuotaClass, Update, WriteSchema};
use crate::configuration::ApplyConfiguration;
use crate::idp::{Expected, Provision};
use crate::membership::{Bound, Containers, Graph};
use crate::openfga::{Exclusions, older_models};
use crate::{Effect, Envelope, Outcome, Read, State, dry_run};

/// What a command would add to the data that quotas measure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    pub adds_grant: bool,
    /// How many more relationships it adds than it deletes, not counting those that may take access away.
    pub relationships: u64,
    pub adds_bytes: bool,
    /// Whether it may do nothing but narrow access. It then adds nothing that counts.
    pub narrows: bool,
}

impl Demand {
    const NARROWS: Self = Self { adds_grant: false, relationships: 0, adds_bytes: false, narrows: true };
    const BYTES: Self = Self { adds_grant: false, relationships: 0, adds_bytes: true, narrows: false };
    const GRANT: Self = Self { adds_grant: true, ..Self::BYTES };

    /// Returns the demand of a command that is not a plain removal, if it were applied at `revision`.
    pub fn of<S: State>(state: &S, revision: Revision, envelope: &Envelope) -> Read<Self> {
        let tenant = &envelope.tenant;
        Ok(match envelope.command.declaration().quota {
            QuotaClass::Free => Self::default(),
            QuotaClass::Grant => Self::GRANT,
            QuotaClass::Bytes | QuotaClass::Import(_) => Self::BYTES,
            QuotaClass::Updates(updates) => Self::of_updates(state, envelope, updates)?,
            // One deletion more than there are additions shows that nothing is added on balance.
            QuotaClass::Replacement(replace) => {
                Self::of_updates(state, envelope, &replace.updates_in(state, tenant, replace.kept.updates.len() + 1)?)?
            }
            QuotaClass::Schema(write) => Self::of_schema(state, tenant, write)?,
            // One rule can hide another, so only the first rules certainly do not narrow.
            QuotaClass::Routes if state.routes(tenant)?.is_empty() => Self::BYTES,
            QuotaClass::Routes | QuotaClass::Narrows => Self::NARROWS,
            QuotaClass::Risk(set) => {
                let old = state.risk(tenant, &set.subject)?;
                let is_lowered = old.zip(set.score).is_some_and(|(old, new)| new < old.score);
                Self { narrows: !is_lowered, ..Self::default() }
            }
            QuotaClass::Configuration(change) => Self::of_configuration(state, tenant, change)?,
            QuotaClass::Members(change) => Self::of_provision(state, envelope, change)?,
            QuotaClass::Review(review)
                if state.access_request(tenant, &review.request)?.is_some_and(|one| one.awaits_judgement()) =>
            {
                Self { narrows: review.shorter_ms.is_some(), ..Self::default() }
            }
            QuotaClass::Approval | QuotaClass::Review(_) => match dry_run(state, revision, envelope)? {
                Ok(Outcome::Request(request)) if matches!(request.state, RequestState::Approved { .. }) => Self::GRANT,
                Ok(_) | Err(_) => Self::default(),
            },
        })
    }

    fn of_updates<S: State>(state: &S, envelope: &Envelope, updates: &[Update]) -> Read<Self> {
        let tenant = &envelope.tenant;
        let exclusions = Exclusions::of(state, tenant)?;
        let locks = state.locks(tenant)?;
        let locked = if exclusions.is_store() { locked_relations(state, tenant, &locks)? } else { BTreeSet::new() };
        let mut known = BTreeMap::new();
        let mut may_restrict = |relationship: &Relationship| {
            let Relationship { resource, relation, .. } = relationship;
            let members = Subject::Userset { object: resource.clone(), relation: relation.clone() };
            let is_exclusion = || {
                exclusions.contains(relationship)
                    || locked.contains(&(resource.object_type.clone(), relation.to_string()))
            };
            locks.iter().any(|lock| *lock.target.as_subject() == members)
                || *known.entry((resource.object_type.clone(), relation.clone())).or_insert_with(is_exclusion)
        };
        // The last update of a relationship wins.
        let last: BTreeMap<&Relationship, &Update> = updates.iter().map(|one| (one.relationship(), one)).collect();
        let mut new = 0_u64;
        let mut gone = 0;
        let mut narrows = true;
        let mut takes = false;
        for (relationship, update) in last {
            match (state.qualifier(tenant, relationship)?, update) {
                (old, Update::Delete(_)) => gone += u64::from(old.is_some()),
                (old, _) if may_restrict(relationship) => takes |= old != update.qualifier_after(),
                (None, _) if extends_lock(state, envelope, &locks, relationship)? => takes = true,
                (None, _) => (new, narrows) = (new + 1, false),
                (Some(old), Update::TouchQualified(tuple)) => narrows &= may_be_narrower(&tuple.qualifier, &old),
                (Some(_), _) => narrows = false,
            }
        }
        // OpenFGA has no quotas, so its clients would not know to send the removals alone.
        if exclusions.is_store() && (takes || gone > 0) {
            return Ok(Self::NARROWS);
        }
        Ok(Self { adds_grant: false, relationships: new.saturating_sub(gone), adds_bytes: new > gone, narrows })
    }

    fn of_schema<S: State>(state: &S, tenant: &TenantId, write: &WriteSchema) -> Read<Self> {
        let Some(old) = state.schema(tenant)? else { return Ok(Self::BYTES) };
        // An invalid schema is refused with its own error.
        let Ok(new) = Shared::compile(Edition::LATEST, &write.text).schema() else { return Ok(Self::default()) };
        let changes = diff(&old, &new);
        // A store may have bans that the last model ignored, and any change may widen a lock.
        let has_locks = new.is_model() && !state.locks(tenant)?.is_empty();
        let activates_ban = |change: &Change| {
            if let ChangeKind::PermissionAdded(on, name) = &change.kind {
                return new.is_model() && new.takes_away(on, name.as_str());
            }
            let (ChangeKind::SubjectAdded(on, name, _) | ChangeKind::RelationAdded(on, name)) = &change.kind else {
                return false;
            };
            new.is_model() && new.takes_away(on, new.stored_name(name.as_str()))
        };
        Ok(
            match (
                changes.iter().any(|change| has_locks || change.takes_access || activates_ban(change)),
                changes.is_empty(),
            ) {
                (true, _) => Self::NARROWS,
                // A store also keeps a model that equals the last one.
                (false, true) if !new.is_model() => Self::default(),
                (false, _) => Self::BYTES,
            },
        )
    }

    /// Counts what the single commands would, on balance: new roles, the first route rules, and a schema that only adds.
    fn of_configuration<S: State>(state: &S, tenant: &TenantId, change: &ApplyConfiguration) -> Read<Self> {
        let (mut created, mut deleted) = (0, 0);
        for (id, new) in &change.roles {
            created += usize::from(new.is_some() && !state.has_role(tenant, id)?);
            deleted += usize::from(new.is_none());
        }
        let schema = change.schema.as_ref().map(|schema| Self::of_schema(state, tenant, schema)).transpose()?;
        // Like a schema that takes access away, an addition to it is free if the change also rewrites or deletes an item.
        let only_creates = change.roles.len() == created && change.entitlements.is_empty();
        let has_first_routes = !change.routes.put.is_empty() && state.routes(tenant)?.is_empty();
        let grows = created > deleted || has_first_routes || only_creates && schema.is_some_and(|it| it.adds_bytes);
        let mut narrows = change.roles.len() > created
            || schema.is_some_and(|it| it.narrows)
            || !(change.separations.is_empty() && change.routes.put.is_empty() && change.routes.delete.is_empty());
        for id in change.entitlements.keys() {
            narrows = narrows || state.entitlement(tenant, id)?.is_some();
        }
        Ok(if grows { Self::BYTES } else { Self { narrows, ..Self::default() } })
    }

    fn of_provision<S: State>(state: &S, envelope: &Envelope, change: &Provision) -> Read<Self> {
        if change.relation.is_none() && !change.is_active {
            return Ok(Self::NARROWS);
        }
        let members = Self::of_updates(state, envelope, &change.updates())?;
        let narrows = members.narrows && !(change.add.is_empty() && change.remove.is_empty());
        let adds_entry = change.expected == Expected::Absent || (change.profile.is_some() && !narrows);
        Ok(Self { adds_bytes: members.adds_bytes || adds_entry, narrows: narrows && !adds_entry, ..members })
    }
}

/// Returns the relations of a store from which some model takes the members of a locked userset. A probe would not do, because a
/// model ignores a tuple of the wrong form.
fn locked_relations<S: State>(state: &S, tenant: &TenantId, locks: &[Lock]) -> Read<BTreeSet<(TypeName, String)>> {
    let mut relations = BTreeSet::new();
    for lock in locks {
        let Subject::Userset { object, relation } = lock.target.as_subject() else { continue };
        for model in state.schema(tenant)?.into_iter().chain(older_models(state, tenant)?) {
            let read = model.dependencies(&object.object_type, relation.as_str()).into_iter().flatten();
            relations.extend(read.map(|it| (it.object_type, model.stored_name(it.name.as_str()).to_owned())));
        }
    }
    Ok(relations)
}

/// Returns whether a new relationship may bring its subject under a lock, or its resource under that of a parent.
fn extends_lock<S: State>(state: &S, envelope: &Envelope, locks: &[Lock], relationship: &Relationship) -> Read<bool> {
    let (Subject::Object(who) | Subject::Userset { object: who, .. }) = &relationship.subject else { return Ok(false) };
    if locks.is_empty() {
        return Ok(false);
    }
    // An object stands in for the members of its userset.
    let probe = Relationship { subject: Subject::Object(who.clone()), ..relationship.clone() };
    let effects = [Effect::PutRelationship { tenant: envelope.tenant.clone(), relationship: probe }];
    let graph = || Graph::new(state, &envelope.tenant, Clock::from(envelope.stamp));
    let before = graph()?;
    let after = graph()?.after(&effects);
    if Containers::for_locks(state, &envelope.tenant, locks)?.is_link(relationship)
        && before.lock_on_resource(locks, who)?.is_some()
    {
        return Ok(true);
    }
    let Some(lock) = after.lock_on_subject(locks, who)? else { return Ok(false) };
    Ok(!before.is_member(who, lock.target.as_subject(), Bound::Upper)?)
}

/// Returns whether a relationship with the qualifier `new` may hold less often than with `old`, and lasts no longer.
fn may_be_narrower(new: &Qualifier, old: &Qualifier) -> bool {
    let ends_no_later = old.expires.is_none_or(|old| new.expires.is_some_and(|new| new <= old));
    new != old && ends_no_later && (new.caveat.is_some() || old.caveat.is_none())
}
