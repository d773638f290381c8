//! What identity providers send: users and groups through SCIM, and security events through Shared Signals.
//!
//! The machine knows neither protocol. It keeps the names of users and groups unique, ties a user's state to its deactivation, and
//! applies each event once. Memberships are ordinary relationships.
//!
//! INVARIANT: the subject of an inactive user is deactivated.
//!
//! INVARIANT: SCIM lifts only a deactivation that it [owns](Owner). Any other command that deactivates the subject
//! replaces such a deactivation with its own.

mod alias;
mod configure;
mod deprovision;
mod entry;

mod owner;
mod provision;
mod refusal;
pub(crate) mod restore;
mod signal;

use portcullis_model::{Label, Object, TenantId};
use serde::{Deserialize, Serialize};

pub use alias::{Alias, ProvisionWithAliases};
pub use configure::{
    ConfigureScim, ConfigureTransmitter, SUBJECT_ISSUERS, ScimSettings, TRANSMITTERS_MAX, Transmitter,
};
pub use deprovision::Deprovision;
pub use entry::{Entry, Kind, Lookup, Profile};
pub use owner::{DeactivateAlias, Owner, Ownership};
pub use provision::{Expected, Member, Provision};
pub use refusal::Refusal;
pub(crate) use signal::is_signal_lock;
pub use signal::{AdvanceNotBefore, Reaction, ReceiveDatedSignal, ReceiveSignal, Received, SIGNAL_RETENTION_MS};

use crate::command::declaration::commands;
use crate::command::{Context, Stop};
use crate::outcome::Deleted;
use crate::{Effect, Read, State};

commands! {
    /// A command about an identity provider.
    pub enum IdpCommand as it in crate::Command::Idp {
        ConfigureScim(ConfigureScim) -> () =
            tenant(if it.settings.is_some() { AddsAlso } else { AddsNot }, Free, Stamps, Writes);
        Provision(Provision) -> () = tenant(it.adds(), Quota::Members(it), Stamps, Provisions(it));
        Deprovision(Deprovision) -> Deleted = {
            let intent = match it.relation {
                _ if it.max == 0 => Writes,
                Some(_) => RemovesUpTo(it.max),
                None => RemovesObject(&it.object, Some(it.max), crate::command::Links::Delete),
            };
            tenant(AddsNot, Free, Stamps, intent)
        };
        ConfigureTransmitter(ConfigureTransmitter) -> () = match it {
            ConfigureTransmitter::Put(_) => tenant(AddsAlso, Free, Stamps, Writes),
            ConfigureTransmitter::Delete(_) => tenant(AddsNot, Free, Stamps, Writes),
        };
        ReceiveSignal(ReceiveSignal) -> () = tenant(AddsNot, Free, Restricts, Writes);
        AdvanceNotBefore(AdvanceNotBefore) -> () = rights(AddsNot, Restricts, Removes);
        ProvisionWithAliases(ProvisionWithAliases) -> () =
            tenant(it.user.adds(), Quota::Members(&it.user), Stamps, Writes);
        ReceiveDatedSignal(ReceiveDatedSignal) -> () = tenant(AddsNot, Free, Restricts, Writes);
        #[strum(serialize = "DeactivateSubject")]
        DeactivateAlias(DeactivateAlias) -> () = tenant(AddsNot, Free, Stamps, Removes);
    }
}

/// A change to the records.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    /// Enables SCIM with these settings.
    ScimSettings(Box<ScimSettings>),
    /// Disables SCIM.
    NoScimSettings,
    ScimResource(Box<Entry>),
    NoScimResource {
        kind: Kind,
        id: Label,
    },
    Transmitter(Box<Transmitter>),
    NoTransmitter(Label),
    /// Records that an event has been applied.
    Signal(Received),
    /// Evicts the record of an event that is too old to be accepted again.
    NoSignal(Received),
    /// Records an alias, or gives it to another user.
    ScimAlias(Alias),
    NoScimAlias(Alias),
    /// Records the owner of the deactivation that was just written. The row goes when that is replaced or lifted.
    DeactivationOwner(Ownership),
}

/// The part of the [`State`] that these commands read.
pub trait Records {
    /// A tenant's SCIM settings, if SCIM is enabled.
    fn scim_settings(&self, tenant: &TenantId) -> Read<Option<ScimSettings>>;
    fn scim_entry(&self, tenant: &TenantId, kind: Kind, id: &Label) -> Read<Option<Entry>>;
    /// The smallest ID of the users or groups that a lookup finds.
    fn scim_id(&self, tenant: &TenantId, kind: Kind, lookup: &Lookup) -> Read<Option<Label>>;
    fn scim_alias(&self, tenant: &TenantId, object: &Object) -> Read<Option<Alias>>;
    fn recorded_owner(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Owner>>;

    /// A tenant's transmitters, in the order of their IDs.
    fn transmitters(&self, tenant: &TenantId) -> Read<Vec<Transmitter>>;
    /// Whether an event has been applied.
    fn is_received(&self, tenant: &TenantId, event: &[u8; 32]) -> Read<bool>;
    /// Up to `max` applied events, oldest first.
    fn oldest_received(&self, tenant: &TenantId, max: usize) -> Read<Vec<Received>>;
}

impl IdpCommand {
    /// Returns the security event, if the step applies one.
    pub fn signal(&self) -> Option<&ReceiveSignal> {
        if let Self::ReceiveSignal(signal) | Self::ReceiveDatedSignal(ReceiveDatedSignal { signal, .. }) = self {
            Some(signal)
        } else {
            None
        }
    }
}

impl Put {
    /// Describes the change without naming anybody. The text is hashed into audit leaves, and must never change.
    pub fn text(&self) -> String {
        match self {
            Self::ScimSettings(_) => "SCIM settings".to_owned(),
            Self::NoScimSettings => "SCIM settings deleted".to_owned(),
            Self::ScimResource(entry) if entry.is_active => format!("SCIM {} {}", entry.kind(), entry.id),
            Self::ScimResource(entry) => format!("SCIM {} {}: inactive", entry.kind(), entry.id),
            Self::NoScimResource { kind, id } => format!("SCIM {kind} {id} deleted"),
            Self::Transmitter(transmitter) => format!("transmitter {}", transmitter.id),
            Self::NoTransmitter(id) => format!("transmitter {id} deleted"),
            Self::Signal(received) => format!("security event {}", received.short_id()),
            Self::NoSignal(received) => format!("security event {} evicted", received.short_id()),
            Self::ScimAlias(alias) => format!("alias of SCIM user {}", alias.user),
            Self::DeactivationOwner(Ownership { owner, .. }) => format!("deactivation owned by {owner}"),
            Self::NoScimAlias(alias) => format!("alias of SCIM user {} deleted", alias.user),
        }
    }

    pub fn in_tenant(self, tenant: &TenantId) -> Effect {
        Effect::Idp { tenant: tenant.clone(), put: self }
    }
}

/// Returns the effect that marks an inactive user as active when an administrator lifts its deactivation, or that frees an alias.
///
/// The first is refused while SCIM is enabled, because the identity provider would not deactivate the user again. If SCIM is enabled
/// later, the provider sees that the user is active.
pub(crate) fn reactivate_user<S: State>(context: &Context<'_, S>, subject: &Object) -> Result<Option<Effect>, Stop> {
    let Context { state, tenant, revision, clock, .. } = *context;
    let Some(id) = state.scim_id(tenant, Kind::User, &Lookup::Object(subject.clone()))? else {
        return Ok(alias::release(context, subject)?);
    };
    let Some(user) = state.scim_entry(tenant, Kind::User, &id)?.filter(|user| !user.is_active) else { return Ok(None) };
    if state.scim_settings(tenant)?.is_some() {
        return Err(Refusal::Inactive(subject.clone()).into());
    }
    let active = Entry { is_active: true, modified_at: clock.reading, modified: revision, ..user };
    Ok(Some(Put::ScimResource(Box::new(active)).in_tenant(tenant)))
}

fn require_scim<S: State>(context: &Context<'_, S>) -> Result<(), Stop> {
    match context.state.scim_settings(context.tenant)? {
        Some(_) => Ok(()),
        None => Err(Refusal::ScimDisabled(context.tenant.clone()).into()),
    }
}
