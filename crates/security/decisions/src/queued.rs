//! A decision on its way from the check to the writer thread.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::{
    Actor, Context, Contextual, GrantId, Object, PermissionName, Revision, Subject, TenantId, Timestamp,
};

use crate::entry::{Access, Answer, Recorded};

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
    /// Whether the grant may have an expiry. Every elevated grant has one.
    pub may_expire: bool,
    /// Whether a lock denied access that would otherwise be allowed.
    pub locked: bool,
    /// Whether access was denied only because a pending write affected the result and the caller chose not to wait.
    pub in_doubt: bool,
    /// The revision at which the check was evaluated.
    pub revision: Revision,
    /// The evaluation time, if the check was about the past.
    pub as_of: Option<Timestamp>,
    pub actor: &'a Actor,
}

/// An owned decision for the queue. Names are reference-counted, so no text is copied.
#[derive(Debug)]
pub(crate) struct QueuedDecision {
    pub(crate) time: Timestamp,
    pub(crate) tenant: TenantId,
    /// `None` if the grant has no expiry, and so needs no lookup.
    pub(crate) generation: Option<Revision>,
    pub(crate) grant: Option<GrantId>,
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
    actor: Actor,
}

impl QueuedDecision {
    pub(crate) fn new(decided: &Decided<'_>, time: Timestamp, selected: bool) -> Self {
        Self {
            time,
            tenant: decided.tenant.clone(),
            generation: decided.may_expire.then_some(decided.generation),
            grant: decided.grant.cloned(),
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
            actor: decided.actor.clone(),
        }
    }

    /// Converts the decision to its logged form, adding how its grant was obtained.
    pub(crate) fn recorded(self, access: Option<Access>) -> Recorded {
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
            grant: self.grant.map(|grant| grant.to_string()),
            access,
            locked: self.locked,
            in_doubt: self.in_doubt,
            caller: self.actor.caller.to_string(),
            on_behalf_of: self.actor.on_behalf_of.map(|whom| whom.to_string()),
            verified: self.actor.verified.to_string(),
        }
    }
}
