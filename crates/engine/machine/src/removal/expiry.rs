//! Ends what has expired, where it keeps a change from being reapplied.
//!
//! A grant expires at revision 11, and its role is deleted at 12. After a restore to 10, the grant is live until the cluster starts, so
//! the deletion is refused. The operator cannot choose 11, because expirations are not listed.

use portcullis_model::{GrantFilter, GrantState, TenantId, Timestamp, Tuple, TupleFilter, limit};

use super::{Reapplication, Removal, unless_refused};
use crate::command::{DueEnd, DueLock, DueRelationship, ExpireGrants, ExpireLocks, ExpireRelationships};
use crate::{Change, Command, Effect, Read, Refusal, State};

/// What the history has expired although its end is still ahead. The leader ends access early, by up to its clock's error.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct EarlyEnds {
    /// The latest end of an expired grant.
    grants_upto: Option<Timestamp>,
    /// These are listed, because a ban with the same end must not expire early.
    relationships: Vec<DueRelationship>,
}

impl EarlyEnds {
    pub(super) fn note(&mut self, change: &Change) {
        if let Command::ExpireRelationships(expired) = &change.command {
            self.relationships.extend(expired.due.iter().cloned());
        }
        self.relationships.retain(|it| it.expires > change.at);
        for effect in &change.effects {
            if let (Command::ExpireGrants(_), Effect::PutGrant { grant, .. }) = (&change.command, effect)
                && matches!(grant.state, GrantState::Ended { .. } | GrantState::Lapsed { .. })
            {
                self.grants_upto = self.grants_upto.max(grant.window.end);
            }
        }
    }
}

impl Reapplication {
    /// Returns a command of `system`, with its effects, that expires records which may have caused the `refusal` of `change`.
    /// Returns `None` once there are no more.
    pub fn expiration<S: State>(
        &self,
        state: &S,
        change: &Change,
        removals: &[Removal],
        refusal: &Refusal,
    ) -> Read<Option<(Command, Vec<Effect>)>> {
        // The clock of the restoring machine may lag behind the archive.
        let now = Self { at: self.at.max(change.at), ..self.clone() };
        let is_over = |end: Option<Timestamp>| end.is_some_and(|end| end <= now.at);
        let early = removals.first().map_or_default(|it| it.early.clone());
        let tenant = &change.tenant;
        let locks = state.locks(tenant)?;
        let ended = locks.iter().filter(|lock| is_over(lock.end));
        let locks: Vec<_> =
            ended.map(|it| DueLock { tenant: tenant.clone(), id: it.id.clone(), version: it.created }).collect();
        let command = if let Refusal::RoleGranted { role, .. } = refusal {
            let filter = GrantFilter { role: Some(role.clone()), ..GrantFilter::default() };
            let grants = state.live_grants(tenant, &filter, super::intent::ALL)?.into_iter();
            let upto = early.grants_upto.map_or(now.at, |upto| upto.max(now.at));
            let grants = grants.filter(|grant| grant.window.end.is_some_and(|end| end <= upto));
            let due = grants.map(|it| DueEnd { tenant: tenant.clone(), id: it.id, version: it.modified });
            Command::ExpireGrants(ExpireGrants { due: due.take(limit::UPDATES_MAX).collect() })
        } else if locks.is_empty() {
            let has_expired = |tuple: &Tuple| is_over(tuple.qualifier.expires);
            let tuples = state.tuples_where(tenant, &TupleFilter::default(), limit::UPDATES_MAX, &has_expired)?;
            let due = tuples.into_iter().filter_map(|Tuple { relationship, qualifier }| {
                Some(DueRelationship { tenant: tenant.clone(), relationship, expires: qualifier.expires? })
            });
            let early = early.relationships.iter().filter(|it| it.tenant == *tenant && it.expires > now.at);
            Command::ExpireRelationships(ExpireRelationships { due: due.chain(early.cloned()).collect() })
        } else {
            Command::ExpireLocks(ExpireLocks { due: locks })
        };
        let system = TenantId::system();
        let context = now.context(state, &system);
        let mut effects = unless_refused(command.decide(&context).map(|(_, effects)| effects))?;
        if effects.is_empty() {
            return Ok(None);
        }
        let ineligible = crate::elevation::end_ineligible(&context, &command.write_set(&system), &effects)?;
        effects.extend(ineligible);
        Ok(Some((command, effects)))
    }
}
