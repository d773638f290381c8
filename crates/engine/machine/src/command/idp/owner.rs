//! Who placed a deactivation, which decides what may lift or replace it.

use portcullis_model::{Deactivation, Object, Reason, TenantId};
use serde::{Deserialize, Serialize};

use super::{IdpCommand, Put};
use crate::command::offboarding::deactivate_subject::deactivate;
use crate::command::{Context, DeactivateSubject, Decided, Stop};
use crate::{Command, Effect, Read, State, WriteSet, old_rules};

/// The names of the variants are hashed into audit leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, strum::Display)]
pub enum Owner {
    /// An administrator or a security event. Only an explicit reactivation lifts it.
    Caller,
    /// The identity provider, which lifts it by activating the user.
    Scim,
    /// A restriction of another name of the same user. The copy is lifted with it.
    Copy,
    /// The deletion of a user whose name is another user's alias.
    DeletedUser,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ownership {
    pub subject: Object,
    pub owner: Owner,
}

/// Deactivates one name of a provisioned user because of what happened to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeactivateAlias {
    pub subject: Object,
    pub owner: Owner,
}

impl Owner {
    /// Returns the reason that this owner gives. Stored reasons are compared with it, so it must not change.
    pub fn reason(self) -> Option<Reason> {
        self.text().and_then(|text| Reason::new(text).ok())
    }

    /// Returns the owner of a restriction that has no row: a lock, or a deactivation from before cluster version 10.
    pub fn by_reason(reason: Option<&Reason>) -> Self {
        let gives_it = |owner: &Self| owner.text() == reason.map(Reason::as_str);
        [Self::Scim, Self::Copy, Self::DeletedUser].into_iter().find(gives_it).unwrap_or(Self::Caller)
    }

    /// Returns the owner of a deactivation, given its row.
    pub fn resolve(recorded: Option<Self>, deactivation: &Deactivation) -> Self {
        recorded.unwrap_or_else(|| Self::by_reason(deactivation.reason.as_ref()))
    }

    /// Returns the owner of a subject's deactivation, if it has one.
    pub(crate) fn of<S: State>(state: &S, tenant: &TenantId, subject: &Object) -> Read<Option<Self>> {
        let Some(deactivation) = state.deactivation(tenant, subject)? else { return Ok(None) };
        Ok(Some(Self::resolve(state.recorded_owner(tenant, subject)?, &deactivation)))
    }

    /// Returns the owner of the deactivations that a command places.
    pub(crate) fn of_command(command: &Command) -> Self {
        let Command::Idp(step) = command else { return Self::Caller };
        match &**step {
            IdpCommand::Provision(_) | IdpCommand::ProvisionWithAliases(_) | IdpCommand::Deprovision(_) => Self::Scim,
            IdpCommand::DeactivateAlias(alias) => alias.owner,
            IdpCommand::ConfigureScim(_)
            | IdpCommand::ConfigureTransmitter(_)
            | IdpCommand::ReceiveSignal(_)
            | IdpCommand::ReceiveDatedSignal(_)
            | IdpCommand::AdvanceNotBefore(_) => Self::Caller,
        }
    }

    /// Returns whether a new deactivation replaces this owner's. It does if this one could be lifted while the new one must last.
    pub(crate) fn gives_way_to(self, new: Self, version: u32) -> bool {
        match self {
            Self::Scim => new != Self::Scim,
            Self::Copy => version >= old_rules::SCIM_ALIASES && !matches!(new, Self::Scim | Self::Copy),
            Self::Caller | Self::DeletedUser => false,
        }
    }

    /// Returns the effects that store a deactivation of this owner. A caller's needs a row only if its reason suggests another.
    pub(crate) fn store(self, tenant: &TenantId, deactivation: Deactivation, version: u32) -> Vec<Effect> {
        let is_plain = self == Self::Caller && Self::resolve(None, &deactivation) == Self::Caller;
        let ownership = Ownership { subject: deactivation.subject.clone(), owner: self };
        let mut effects =
            vec![Effect::PutDeactivation { tenant: tenant.clone(), deactivation: Box::new(deactivation) }];
        if version >= old_rules::DEACTIVATION_OWNERS && !is_plain {
            effects.push(Put::DeactivationOwner(ownership).in_tenant(tenant));
        }
        effects
    }

    fn text(self) -> Option<&'static str> {
        match self {
            Self::Caller => None,
            Self::Scim => Some("deprovisioned through SCIM"),
            Self::Copy => Some("copied from another name of this SCIM user"),
            Self::DeletedUser => Some("the name of a deleted SCIM user"),
        }
    }
}

impl DeactivateAlias {
    pub(super) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        DeactivateSubject { subject: self.subject.clone() }.write_set(tenant)
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        Ok(((), deactivate(context, &self.subject, self.owner)?.1))
    }
}
