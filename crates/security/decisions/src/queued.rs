//! A decision on its way from the check to the writer thread.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{
    Actor, Context, Contextual, GrantId, Object, PermissionName, Revision, Subject, TenantId, Timestamp,
};

use crate::entry::{Access, Answer, Purpose, Recorded};

/// A decision, borrowed from the check that made it.
#[derive(Clone, Copy, Debug)]
pub struct Decided<'a> {
    pub tenant: &'a TenantId,
    /// A revision at which the tenant existed, which tells it from others of the same name.
    pub generation: Revision,
    pub subject: &'a Subject,
    pub permission: &'a PermissionName,
    pub resource: &'a Object,
    /// The caveat context.
    pub context: &'a Context,
    pub contextual: &'a Contextual,
    pub answer: Answer,
    /// The missing parameters on which a conditional decision depends.
    pub missing: Option<&'a BTreeSet<Arc<str>>>,
    /// The grant that allowed access, if the schema alone did not.
    pub grant: Option<&'a GrantId>,
    /// The other grants that it rests on. They may repeat.
    pub other_grants: &'a [GrantId],
    /// Whether a grant may have an expiry. Every elevated grant has one.
    pub may_expire: bool,
    /// Whether a lock denied access that would otherwise be allowed.
    pub locked: bool,
    /// Whether access was denied only because a pending write affected the result and the caller chose not to wait.
    pub in_doubt: bool,
    /// The revision at which the check was evaluated.
    pub revision: Revision,
    /// The evaluation time, if the check was about the past.
    pub as_of: Option<Timestamp>,
    pub purpose: Option<Purpose>,
    pub actor: &'a Actor,
}

impl Decided<'_> {
    pub(crate) fn grants(&self) -> impl Iterator<Item = &GrantId> {
        self.grant.into_iter().chain(self.other_grants)
    }
}

/// An owned decision for the queue. Names are reference-counted, so no text is copied.
#[derive(Debug)]
pub(crate) struct QueuedDecision {
    pub(crate) time: Timestamp,
    pub(crate) tenant: TenantId,
    /// `None` if no grant has an expiry, so that none needs a lookup.
    pub(crate) generation: Option<Revision>,
    pub(crate) grants: Vec<GrantId>,
    /// Whether the decision is recorded regardless of the kind of grant.
    pub(crate) selected: bool,
    subject: Subject,
    permission: PermissionName,
    resource: Object,
    context: Context,
    contextual: Contextual,
    answer: Answer,
    missing: BTreeSet<Arc<str>>,
    locked: bool,
    in_doubt: bool,
    revision: Revision,
    as_of: Option<Timestamp>,
    purpose: Option<Purpose>,
    actor: Actor,
}

impl QueuedDecision {
    pub(crate) fn new(decided: &Decided<'_>, time: Timestamp, selected: bool) -> Self {
        Self {
            time,
            tenant: decided.tenant.clone(),
            generation: decided.may_expire.then_some(decided.generation),
            grants: decided.grants().cloned().collect(),
            selected,
            subject: decided.subject.clone(),
            permission: decided.permission.clone(),
            resource: decided.resource.clone(),
            context: decided.context.clone(),
            contextual: decided.contextual.clone(),
            answer: decided.answer,
            missing: decided.missing.cloned().unwrap_or_default(),
            locked: decided.locked,
            in_doubt: decided.in_doubt,
            revision: decided.revision,
            as_of: decided.as_of,
            purpose: decided.purpose,
            actor: decided.actor.clone(),
        }
    }

    /// Converts the decision to its logged form, adding how its first grant was obtained.
    pub(crate) fn recorded(self, access: Option<Access>) -> Recorded {
        let mut grants: Vec<String> = self.grants.iter().map(ToString::to_string).collect();
        let context = (self.context != Context::default()).then(|| self.context.to_string());
        Recorded {
            tenant: self.tenant.to_string(),
            subject: self.subject.to_string(),
            permission: self.permission.to_string(),
            resource: self.resource.to_string(),
            context: context.and_then(|context| serde_json::from_str(&context).ok()),
            relationships: self.contextual.tuples().map(|tuple| tuple.to_string()).collect(),
            model: self.contextual.model().map(ToString::to_string),
            decision: self.answer,
            missing: self.missing.into_iter().collect(),
            revision: self.revision.0,
            as_of: self.as_of.map(|time| time.to_string()),
            grant: if grants.len() == 1 { grants.pop() } else { grants.first().cloned() },
            grants,
            access,
            locked: self.locked,
            in_doubt: self.in_doubt,
            purpose: self.purpose,
            caller: self.actor.caller.to_string(),
            on_behalf_of: self.actor.on_behalf_of.map(|whom| whom.to_string()),
            verified: self.actor.verified.to_string(),
        }
    }
}
