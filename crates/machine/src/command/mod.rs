//! The commands, one file each.

use portcullis_model::{Actor, Clock, Reason, Revision, TenantId};
use portcullis_schema::Edition;
use serde::{Deserialize, Serialize};

use crate::elevation::Elevation;
use crate::{Effect, Footprint, Outcome, Refusal, State, Unreadable};

mod admit_by_token;
mod admit_node;
mod annotated;
mod compact_history;
mod configure_leases;
mod configure_tenant;
mod create_grant;
mod create_join_token;
mod create_lock;
mod create_role;
mod create_tenant;
mod create_webhook;
mod delete_lock;
mod delete_relationships;
mod delete_role;
mod delete_tenant;
mod delete_tuples;
mod delete_webhook;
mod drop_authority;
mod erase_subject;
mod expire_grants;
mod expire_locks;
mod expire_relationships;
mod inheritance;
mod initialise;
mod install_authority;
mod note_deliveries;
mod raise_alert;
mod raise_version;
mod redeliver_events;
mod reset_time;
mod retire_node;
mod revoke_by_filter;
mod revoke_grants;
mod revoke_join_token;
mod rotate_signing_key;
pub(crate) mod schemaless;
mod set_leader_preference;
mod set_not_before;
mod set_risk;
mod settle_leases;
mod start_grants;
mod subject;
mod typed;
mod update_role;
mod witness_head;
mod write_relationships;
mod write_schema;

pub use admit_by_token::AdmitByToken;
pub use admit_node::AdmitNode;
pub use annotated::Annotated;
pub use compact_history::CompactHistory;
pub use configure_leases::ConfigureLeases;
pub use configure_tenant::ConfigureTenant;
pub use create_grant::{CreateGrant, End};
pub use create_join_token::CreateJoinToken;
pub use create_lock::CreateLock;
pub use create_role::CreateRole;
pub use create_tenant::CreateTenant;
pub use create_webhook::CreateWebhook;
pub use delete_lock::DeleteLock;
pub use delete_relationships::DeleteRelationships;
pub use delete_role::DeleteRole;
pub use delete_tenant::DeleteTenant;
pub use delete_tuples::DeleteTuples;
pub use delete_webhook::DeleteWebhook;
pub use drop_authority::DropAuthority;
pub use erase_subject::EraseSubject;
pub use expire_grants::{DueEnd, ExpireGrants};
pub use expire_locks::{DueLock, ExpireLocks};
pub use expire_relationships::{DueRelationship, ExpireRelationships};
pub use initialise::Initialise;
pub use install_authority::InstallAuthority;
pub use note_deliveries::{Deliveries, NoteDeliveries};
pub use raise_alert::RaiseAlert;
pub use raise_version::RaiseVersion;
pub use redeliver_events::RedeliverEvents;
pub use reset_time::ResetTime;
pub use retire_node::RetireNode;
pub use revoke_by_filter::RevokeByFilter;
pub use revoke_grants::RevokeGrants;
pub(crate) use revoke_grants::revoke;
pub use revoke_join_token::RevokeJoinToken;
pub use rotate_signing_key::RotateSigningKey;
pub use set_leader_preference::SetLeaderPreference;
pub use set_not_before::SetNotBefore;
pub use set_risk::SetRisk;
pub use settle_leases::SettleLeases;
pub use start_grants::{DueStart, StartGrants};
pub(crate) use subject::check_subject;
pub use typed::{check_filter, check_relationship, check_storable, check_tuple};
pub use update_role::UpdateRole;
pub use witness_head::WitnessHead;
pub use write_relationships::{Update, WriteRelationships};
pub use write_schema::WriteSchema;

/// A command of the state machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, strum::IntoStaticStr)]
pub enum Command {
    /// Sets the cluster id and creates the built-in tenants.
    Initialise(Initialise),
    /// Raises the active version.
    RaiseVersion(RaiseVersion),
    /// Admits a node id, once.
    AdmitNode(AdmitNode),
    /// Permanently retires a node id.
    RetireNode(RetireNode),
    /// Creates a tenant.
    CreateTenant(CreateTenant),
    /// Deletes a tenant and its data.
    DeleteTenant(DeleteTenant),
    /// Creates a role.
    CreateRole(CreateRole),
    /// Updates a role, which affects all its grants.
    UpdateRole(UpdateRole),
    /// Deletes an unused role.
    DeleteRole(DeleteRole),
    /// Grants a role to a subject on a scope.
    CreateGrant(Box<CreateGrant>),
    /// Revokes grants by their ids.
    RevokeGrants(RevokeGrants),
    /// Revokes every live grant that matches.
    RevokeByFilter(RevokeByFilter),
    /// Activates scheduled grants that are due.
    StartGrants(StartGrants),
    /// Expires grants that are due.
    ExpireGrants(ExpireGrants),
    /// Creates, touches and deletes relationships.
    WriteRelationships(WriteRelationships),
    /// Deletes every relationship that matches.
    DeleteRelationships(DeleteRelationships),
    /// Changes the lease parameters and roster.
    ConfigureLeases(ConfigureLeases),
    /// Records that all leases of the previous configuration have expired.
    SettleLeases(SettleLeases),
    /// Compacts old history.
    CompactHistory(CompactHistory),
    /// Writes a tenant's schema.
    WriteSchema(WriteSchema),
    /// Deletes expired relationships.
    ExpireRelationships(ExpireRelationships),
    /// Deletes matching relationships, up to a limit.
    DeleteTuples(DeleteTuples),
    /// Wraps another command with metadata for watchers.
    Annotated(Annotated),
    /// Installs a new certificate authority to sign node certificates.
    InstallAuthority(InstallAuthority),
    /// Removes a certificate authority from the trust bundle.
    DropAuthority(DropAuthority),
    /// Creates a single-use join token.
    CreateJoinToken(CreateJoinToken),
    /// Revokes a join token.
    RevokeJoinToken(RevokeJoinToken),
    /// Admits a node with a join token.
    AdmitByToken(AdmitByToken),
    /// Changes a tenant's quotas.
    ConfigureTenant(ConfigureTenant),
    /// Invalidates a caller's credentials issued before a given time.
    SetNotBefore(SetNotBefore),
    /// Performs an elevation step, such as requesting, approving or relinquishing a role.
    Elevate(Elevation),
    /// Locks a subject or an object.
    CreateLock(CreateLock),
    /// Deletes a lock.
    DeleteLock(DeleteLock),
    /// Deletes expired locks.
    ExpireLocks(ExpireLocks),
    /// Creates a webhook.
    CreateWebhook(Box<CreateWebhook>),
    /// Deletes a webhook.
    DeleteWebhook(DeleteWebhook),
    /// Redelivers a webhook's dead letters.
    RedeliverEvents(RedeliverEvents),
    /// Records the delivery progress of webhooks.
    NoteDeliveries(NoteDeliveries),
    /// Rotates the key that signs audit log heads.
    RotateSigningKey(RotateSigningKey),
    /// Erases a subject from stored history.
    EraseSubject(EraseSubject),
    /// Records an alert from a detection rule.
    RaiseAlert(RaiseAlert),
    /// Stores the head of another audit log.
    WitnessHead(WitnessHead),
    /// Sets a subject's risk score.
    SetRisk(SetRisk),
    /// Sets the regions in which the leader should be.
    SetLeaderPreference(SetLeaderPreference),
    /// Sets the time of the log back.
    ResetTime(ResetTime),
}

/// The inputs for deciding a command.
pub(crate) struct Context<'a, S> {
    pub(crate) state: &'a S,
    /// The command's cluster version, which selects the rules that apply.
    pub(crate) version: u32,
    pub(crate) tenant: &'a TenantId,
    pub(crate) actor: &'a Actor,
    pub(crate) reason: Option<&'a Reason>,
    pub(crate) revision: Revision,
    pub(crate) clock: Clock,
}

impl<S> Context<'_, S> {
    /// Returns the edition in which the command's schemas and conditions are compiled.
    pub(crate) fn edition(&self) -> Edition {
        Edition::of(self.version)
    }
}

/// The outcome and effects of a successful command.
pub(crate) type Decided = (Outcome, Vec<Effect>);

/// Why a command produced no outcome.
#[derive(Debug)]
pub(crate) enum Stop {
    Refused(Refusal),
    Unreadable(Unreadable),
}

impl From<Unreadable> for Stop {
    fn from(unreadable: Unreadable) -> Self {
        Self::Unreadable(unreadable)
    }
}

impl From<Refusal> for Stop {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl From<crate::elevation::Refusal> for Stop {
    fn from(refusal: crate::elevation::Refusal) -> Self {
        Self::Refused(refusal.into())
    }
}

/// Runs `$body` on whichever command `$self` holds.
macro_rules! each {
    ($self:expr, $command:ident => $body:expr) => {
        match $self {
            Command::Initialise($command) => $body,
            Command::RaiseVersion($command) => $body,
            Command::AdmitNode($command) => $body,
            Command::RetireNode($command) => $body,
            Command::CreateTenant($command) => $body,
            Command::DeleteTenant($command) => $body,
            Command::CreateRole($command) => $body,
            Command::UpdateRole($command) => $body,
            Command::DeleteRole($command) => $body,
            Command::CreateGrant($command) => $body,
            Command::RevokeGrants($command) => $body,
            Command::RevokeByFilter($command) => $body,
            Command::StartGrants($command) => $body,
            Command::ExpireGrants($command) => $body,
            Command::WriteRelationships($command) => $body,
            Command::DeleteRelationships($command) => $body,
            Command::ConfigureLeases($command) => $body,
            Command::SettleLeases($command) => $body,
            Command::CompactHistory($command) => $body,
            Command::WriteSchema($command) => $body,
            Command::ExpireRelationships($command) => $body,
            Command::DeleteTuples($command) => $body,
            Command::Annotated($command) => $body,
            Command::InstallAuthority($command) => $body,
            Command::DropAuthority($command) => $body,
            Command::CreateJoinToken($command) => $body,
            Command::RevokeJoinToken($command) => $body,
            Command::AdmitByToken($command) => $body,
            Command::ConfigureTenant($command) => $body,
            Command::SetNotBefore($command) => $body,
            Command::Elevate($command) => $body,
            Command::CreateLock($command) => $body,
            Command::DeleteLock($command) => $body,
            Command::ExpireLocks($command) => $body,
            Command::CreateWebhook($command) => $body,
            Command::DeleteWebhook($command) => $body,
            Command::RedeliverEvents($command) => $body,
            Command::NoteDeliveries($command) => $body,
            Command::RotateSigningKey($command) => $body,
            Command::EraseSubject($command) => $body,
            Command::RaiseAlert($command) => $body,
            Command::WitnessHead($command) => $body,
            Command::SetRisk($command) => $body,
            Command::SetLeaderPreference($command) => $body,
            Command::ResetTime($command) => $body,
        }
    };
}

impl Command {
    /// Returns the command's declared write set in `tenant`, which holds for any state.
    pub fn footprint(&self, tenant: &TenantId) -> Footprint {
        each!(self, command => command.footprint(tenant))
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided, Stop> {
        each!(self, command => command.decide(context))
    }

    /// Returns whether the command manages the cluster or its tenants, or is issued by the cluster itself.
    pub(crate) fn is_of_system(&self) -> bool {
        match self {
            Self::Initialise(_)
            | Self::RaiseVersion(_)
            | Self::AdmitNode(_)
            | Self::RetireNode(_)
            | Self::CreateTenant(_)
            | Self::DeleteTenant(_)
            | Self::StartGrants(_)
            | Self::ExpireGrants(_)
            | Self::ConfigureLeases(_)
            | Self::SettleLeases(_)
            | Self::CompactHistory(_)
            | Self::ExpireRelationships(_)
            | Self::InstallAuthority(_)
            | Self::DropAuthority(_)
            | Self::CreateJoinToken(_)
            | Self::RevokeJoinToken(_)
            | Self::AdmitByToken(_)
            | Self::ConfigureTenant(_)
            | Self::SetNotBefore(_)
            | Self::ExpireLocks(_)
            | Self::NoteDeliveries(_)
            | Self::RotateSigningKey(_)
            | Self::EraseSubject(_)
            | Self::SetLeaderPreference(_)
            | Self::ResetTime(_)
            | Self::WitnessHead(_) => true,
            Self::CreateRole(_)
            | Self::UpdateRole(_)
            | Self::DeleteRole(_)
            | Self::CreateGrant(_)
            | Self::RevokeGrants(_)
            | Self::RevokeByFilter(_)
            | Self::WriteRelationships(_)
            | Self::DeleteRelationships(_)
            | Self::DeleteTuples(_)
            | Self::WriteSchema(_)
            | Self::CreateLock(_)
            | Self::DeleteLock(_)
            | Self::CreateWebhook(_)
            | Self::DeleteWebhook(_)
            | Self::RedeliverEvents(_)
            | Self::RaiseAlert(_)
            | Self::SetRisk(_) => false,
            Self::Annotated(annotated) => annotated.command.is_of_system(),
            Self::Elevate(step) => step.is_of_system(),
        }
    }

    /// Refuses additions that may remove access. Explicit removals are not checked here.
    pub(crate) fn check_only_adds<S: State>(&self, state: &S, tenant: &TenantId) -> Result<(), Stop> {
        match self {
            Self::WriteRelationships(command) => command.check_only_adds(state, tenant),
            Self::Annotated(annotated) => annotated.command.check_only_adds(state, tenant),
            _ => Ok(()),
        }
    }

    /// Returns the command's name in the audit log. Names must never change.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Annotated(annotated) => annotated.command.name(),
            Self::Elevate(step) => step.into(),
            command => command.into(),
        }
    }

    /// Returns whether the command creates the tenant that it runs in.
    pub(crate) fn creates_its_tenant(&self) -> bool {
        matches!(self, Self::Initialise(_))
    }
}
