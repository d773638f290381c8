//! Creates and revokes grants that have a session or tags.

use std::collections::BTreeSet;

use portcullis_model::{Grant, GrantConstraints, GrantFilter, GrantId, Label, TenantId, limit};
use serde::{Deserialize, Serialize};

use super::{Group, Put, Refusal};
use crate::command::{Context, CreateGrant, Decided, Stop, revoke};
use crate::{Effect, State, Touch, WriteSet};

/// Grants a role as [`CreateGrant`] does, with a session or tags.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GrantLabelled {
    pub grant: CreateGrant,
    pub session: Option<Label>,
    pub tags: BTreeSet<Label>,
}

/// Atomically revokes all live grants that match.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RevokeLabelled {
    pub filter: GrantFilter,
    pub session: Option<Label>,
    pub tag: Option<Label>,
}

impl GrantLabelled {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        self.grant.write_set(tenant)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Grant>>, Stop> {
        if self.tags.len() > limit::TAGS_MAX
            && let Some(first) = self.tags.first()
        {
            let given = self.tags.len() as u64;
            let max = limit::TAGS_MAX as u64;
            return Err(Refusal::TooManyTags { given, max, first: first.clone() }.into());
        }
        let (outcome, mut effects) = self.grant.decide(context)?;
        let terms = GrantConstraints {
            grant: self.grant.id.clone(),
            entitlement: None,
            session: self.session.clone(),
            tags: self.tags.clone(),
            renewal: None,
            agreed_end: None,
            keep_alive_ms: None,
            uses_left: None,
        };
        effects.push(Effect::Elevation { tenant: context.tenant.clone(), put: Put::Terms(Box::new(terms)) });
        Ok((outcome, effects))
    }
}

impl RevokeLabelled {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Grants(tenant.clone(), self.filter.clone())] }
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Vec<GrantId>>, Stop> {
        let Context { state, tenant, .. } = context;
        let session = self.session.clone().map(Group::Session);
        let tag = self.tag.clone().map(Group::Tag);
        let Some(group) = session.as_ref().or(tag.as_ref()) else {
            if self.filter.is_everything() {
                return Err(Refusal::EveryGrant.into());
            }
            return crate::command::RevokeByFilter { filter: self.filter.clone() }.decide(context);
        };
        let max = limit::ENDED_BY_FILTER_MAX;
        let ids = state.grouped(tenant, group, max + 1)?;
        if ids.len() > max {
            return Err(crate::Refusal::FilterTooWide { max: max as u64 }.into());
        }
        let mut live = Vec::new();
        for id in ids {
            let Some(grant) = state.grant(tenant, &id)?.filter(|grant| self.filter.matches(grant)) else { continue };
            let is_tagged = match (&self.session, &self.tag) {
                (Some(_), Some(tag)) => state.terms(tenant, &id)?.is_some_and(|terms| terms.tags.contains(tag)),
                _ => true,
            };
            if is_tagged {
                live.push(grant);
            }
        }
        if live.is_empty() {
            return Ok((Vec::new(), Vec::new()));
        }
        Ok(revoke(context, live))
    }
}
