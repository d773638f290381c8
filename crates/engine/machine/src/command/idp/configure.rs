//! A tenant's SCIM settings and transmitters. The service layer validates and interprets their texts.

use portcullis_model::{Label, RelationName, Revision, TenantId};
use serde::{Deserialize, Serialize};

use super::{Put, Refusal, require_scim};
use crate::command::{Context, Decided, Stop};
use crate::{State, WriteSet};

pub const TRANSMITTERS_MAX: usize = 20;
/// Precedes the accepted issuers of subjects in [`Transmitter::subject`].
pub const SUBJECT_ISSUERS: &str = " from ";

/// How new users and groups are named.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScimSettings {
    /// The template of a user's object, such as `user:{userName}`.
    pub users: String,
    /// The template of a group's object, such as `group:{displayName}`.
    pub groups: String,
    /// The relation that holds a group's members.
    pub relation: RelationName,
}

/// A trusted sender of security events.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transmitter {
    /// Its name in the tenant.
    pub id: Label,
    /// The `iss` of its tokens.
    pub issuer: String,
    /// The accepted values of `aud`.
    pub audiences: Vec<String>,
    /// The URL of its keys, unless they are given or discovered.
    pub jwks_url: Option<String>,
    /// Its public keys, as a JSON Web Key Set.
    pub jwks: Option<String>,
    /// How an event's subject maps to an object: a template or `scim`, optionally followed by [`SUBJECT_ISSUERS`].
    pub subject: String,
    /// What each type of event does, as `EVENT=ACTION,…`.
    pub rules: Vec<String>,
    /// Whether a push needs no credential besides the token's signature.
    pub signature_only: bool,
    /// The revision at which it was last written.
    pub modified: Revision,
}

/// Enables, changes or disables SCIM. Existing users and groups are kept.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigureScim {
    /// The settings, or `None` to disable SCIM.
    pub settings: Option<ScimSettings>,
}

/// Trusts a transmitter, or stops trusting it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigureTransmitter {
    Put(Transmitter),
    Delete(Label),
}

impl ConfigureScim {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(super) fn write_set(&self, _: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        refuse_system(context.tenant)?;
        let put = if let Some(settings) = &self.settings {
            Put::ScimSettings(Box::new(settings.clone()))
        } else {
            require_scim(context)?;
            Put::NoScimSettings
        };
        Ok(((), vec![put.in_tenant(context.tenant)]))
    }
}

impl ConfigureTransmitter {
    #[expect(clippy::unused_self, reason = "every command has this method")]
    pub(super) fn write_set(&self, _: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    pub(super) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        refuse_system(context.tenant)?;
        let known = context.state.transmitters(context.tenant)?;
        let exists = |id: &Label| known.iter().any(|other| other.id == *id);
        let put = match self {
            Self::Put(new) if !exists(&new.id) && known.len() >= TRANSMITTERS_MAX => {
                return Err(Refusal::TransmittersFull { max: TRANSMITTERS_MAX as u64 }.into());
            }
            Self::Put(new) => Put::Transmitter(Box::new(Transmitter { modified: context.revision, ..new.clone() })),
            Self::Delete(id) if exists(id) => Put::NoTransmitter(id.clone()),
            Self::Delete(id) => return Err(Refusal::TransmitterMissing(id.clone()).into()),
        };
        Ok(((), vec![put.in_tenant(context.tenant)]))
    }
}

/// Groups and deactivations in `system` decide the rights over every tenant.
fn refuse_system(tenant: &TenantId) -> Result<(), Refusal> {
    if *tenant == TenantId::system() { Err(Refusal::System) } else { Ok(()) }
}
