//! What a command demands of its tenant's quotas.
//!
//! The leader asks this before it proposes a write, so nothing here is replicated. In doubt a command is taken to narrow access:
//! exceeding a quota slightly is harmless, and refusing a restriction is not. A part that narrows exempts no other part.

mod configuration;
mod edit;

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_model::{GrantFilter, Relationship, RequestState, Revision, TenantId, TupleFilter};
use portcullis_schema::{Change, ChangeKind, Edition, Shared, diff};

use crate::command::{QuotaClass, Update, WriteSchema};
use crate::idp::{Expected, Provision};
use crate::impact::{Classifier, Difference, Use, ends_no_later};
use crate::membership::LockReach;
use crate::{Envelope, Outcome, Read, State, dry_run, fencing};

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
    pub const GRANT: Self = Self { adds_grant: true, ..Self::BYTES };

    /// Returns the demand of a command that is not a plain removal, if it were applied at `revision`.
    pub fn of<S: State>(state: &S, revision: Revision, envelope: &Envelope) -> Read<Self> {
        let tenant = &envelope.tenant;
        Ok(match envelope.command.declaration().quota {
            QuotaClass::Free => Self::default(),
            QuotaClass::Grant => Self::GRANT,
            // A process that fences its writes cannot revoke anything until it has a token.
            QuotaClass::Bytes if fencing::adds_name(state, tenant, &envelope.command)? => Self::NARROWS,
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
            QuotaClass::Role(update, elevated_only) => edit::of_role(state, tenant, update, elevated_only)?,
            QuotaClass::RoleEdit(change) => match state.role(tenant, &change.id)?.map(|old| change.applied(old)) {
                Some(Ok(update)) => edit::of_role(state, tenant, &update, change.elevated_only)?,
                Some(Err(_)) | None => Self::NARROWS,
            },
            QuotaClass::Entitlement(put, strict) => edit::of_entitlement(state, revision, envelope, put, strict)?,
            QuotaClass::EntitlementEdit(change) => {
                let Some(old) = state.entitlement(tenant, &change.id)? else { return Ok(Self::NARROWS) };
                let (put, strict) = change.applied(old.policy);
                edit::of_entitlement(state, revision, envelope, &put, strict)?
            }
            QuotaClass::Risk(set) => {
                let old = state.risk(tenant, &set.subject)?;
                let is_lowered = old.zip(set.score).is_some_and(|(old, new)| new < old.score);
                Self { narrows: !is_lowered, ..Self::default() }
            }
            QuotaClass::Configuration(change) => configuration::demand(state, tenant, change)?,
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
        let locks = state.locks(tenant)?;
        let classifier = Classifier::of_restrictions(state, tenant, locks.one_of_each_kind())?;
        // The last update of a relationship wins.
        let last: BTreeMap<&Relationship, &Update> = updates.iter().map(|one| (one.relationship(), one)).collect();
        let mut reach = None;
        let mut new = 0_u64;
        let mut gone = 0;
        let mut widens = false;
        let mut removes = updates.is_empty();
        for (relationship, update) in last {
            let old = state.qualifier(tenant, relationship)?;
            let uses = classifier.uses(relationship);
            let Some(after) = update.qualifier_after() else {
                gone += u64::from(old.is_some());
                removes = true;
                continue;
            };
            let Some(Difference { grows, shrinks }) = classifier.difference(old.as_ref(), update) else {
                // A repeated ban must succeed like the first.
                removes |= uses.takes();
                continue;
            };
            let may_take = match &old {
                Some(old) => (grows && uses.takes()) || (shrinks && uses.gives() && ends_no_later(&after, old)),
                None if uses.has(Use::Subtracted) => true,
                // One lock must not exempt every group and container from the quota.
                None if uses.takes() => {
                    let reach = match &mut reach {
                        Some(reach) => reach,
                        none => none.insert(LockReach::new(state, tenant, Arc::clone(&locks), &[])?),
                    };
                    !reach.through(state, relationship)?.is_empty()
                }
                None => false,
            };
            removes |= may_take;
            widens |= !may_take;
            new += u64::from(old.is_none() && !may_take);
        }
        let narrows = removes && !widens;
        Ok(Self { adds_grant: false, relationships: new.saturating_sub(gone), adds_bytes: new > gone, narrows })
    }

    fn of_schema<S: State>(state: &S, tenant: &TenantId, write: &WriteSchema) -> Read<Self> {
        let Some(old) = state.schema(tenant)? else {
            // A first schema may restrict what grants and groups allow by themselves.
            let has_access = !state.live_grants(tenant, &GrantFilter::default(), 1)?.is_empty()
                || !state.relationships(tenant, &TupleFilter::default(), 1)?.is_empty();
            return Ok(if has_access { Self::NARROWS } else { Self::BYTES });
        };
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
