//! The table of commands. Each command's write set and decision are in a file of its own.

pub(crate) mod declaration;

pub(crate) mod audit;
pub(crate) mod cluster;
pub mod configuration;
pub(crate) mod credentials;
pub mod elevation;
pub mod idp;
pub mod import;
pub(crate) mod locks;
pub(crate) mod offboarding;
pub mod openfga;
pub(crate) mod rbac;
pub(crate) mod relationships;
pub(crate) mod routes;
pub mod shard;
pub(crate) mod tenants;
pub(crate) mod webhooks;
pub mod witnessed;

use portcullis_lease::Configuration;
use portcullis_model::{Actor, Clock, Deactivation, Grant, GrantId, Lock, Reason, Revision, Tenant, TenantId};
use portcullis_schema::Edition;

use crate::metadata::{Annotatable, Reserved};
use crate::outcome::{Counts, Deleted, DeletedObject, Imported, Offboarding, Redelivered, WrittenRole};
use crate::{Effect, Refusal, State, Unreadable, WriteSet};
use elevation::Elevation;
use import::Record;

use declaration::commands;
pub use declaration::{Adds, Declaration, Parties, QuotaClass, Scope, TimeUse};

pub use audit::erase_subject::EraseSubject;
pub use audit::raise_alert::RaiseAlert;
pub use audit::rotate_signing_key::RotateSigningKey;
pub use audit::witness_head::WitnessHead;
pub use cluster::admit_node::AdmitNode;
pub use cluster::compact_history::CompactHistory;
pub use cluster::configure_leases::ConfigureLeases;
pub use cluster::initialise::Initialise;
pub use cluster::prune_audit::PruneAudit;
pub use cluster::prune_changes::PruneChanges;
pub use cluster::raise_version::RaiseVersion;
pub use cluster::reset_time::ResetTime;
pub use cluster::restore_cluster::{RestoreCluster, Succession};
pub use cluster::retire_node::RetireNode;
pub use cluster::set_history_retention::SetHistoryRetention;
pub use cluster::set_leader_preference::SetLeaderPreference;
pub use cluster::settle_leases::SettleLeases;
pub use cluster::skip_entry::SkipEntry;
pub use credentials::admit_by_token::AdmitByToken;
pub use credentials::create_join_token::CreateJoinToken;
pub use credentials::drop_authority::DropAuthority;
pub use credentials::install_authority::InstallAuthority;
pub use credentials::revoke_join_token::RevokeJoinToken;
pub use credentials::set_not_before::SetNotBefore;
pub use import::{BeginImport, ImportRecords};
pub use locks::create_lock::CreateLock;
pub use locks::delete_lock::DeleteLock;
pub use locks::expire_locks::{DueLock, ExpireLocks};
pub use locks::set_risk::SetRisk;
pub use offboarding::deactivate_subject::DeactivateSubject;
pub use offboarding::offboard_subject::{Links, OffboardKeepingLinks, OffboardSubject, Offboarded};
pub use offboarding::reactivate_subject::ReactivateSubject;
pub use openfga::{CreateStore, WriteAssertions, WriteModel, WriteTuples};
pub use rbac::create_grant::{CreateGrant, End};
pub use rbac::create_role::CreateRole;
pub use rbac::delete_role::DeleteRole;
pub use rbac::expire_grants::{DueEnd, ExpireGrants};
pub use rbac::revoke_by_filter::RevokeByFilter;
pub use rbac::revoke_grants::RevokeGrants;
pub(crate) use rbac::revoke_grants::revoke;
pub use rbac::start_grants::{DueStart, StartGrants};
pub(crate) use rbac::subject::check_subject;
pub use rbac::update_role::UpdateRole;
pub use relationships::delete_object::DeleteObject;
pub use relationships::delete_relationships::DeleteRelationships;
pub use relationships::delete_tuples::DeleteTuples;
pub use relationships::expire_relationships::{DueRelationship, ExpireRelationships};
pub use relationships::replace_subjects::ReplaceSubjects;
pub use relationships::replace_subjects::of_resource;
pub use relationships::typed::{allows_subject, check_filter, check_relationship, check_storable, check_tuple};
pub use relationships::write_relationships::{Update, WriteRelationships};
pub use relationships::write_schema::WriteSchema;
pub use routes::WriteRoutes;
pub use tenants::configure_tenant::ConfigureTenant;
pub use tenants::create_tenant::CreateTenant;
pub use tenants::delete_tenant::DeleteTenant;
pub use webhooks::create_webhook::CreateWebhook;
pub use webhooks::delete_webhook::DeleteWebhook;
pub use webhooks::note_deliveries::{Deliveries, NoteDeliveries};
pub use webhooks::redeliver_events::RedeliverEvents;
pub use webhooks::rotate_secret::RotateWebhookSecret;

commands! {
    pub enum Command as it in std::convert::identity {
        Initialise(Initialise) -> () = cluster(AddsNot, Stamps, Writes);
        RaiseVersion(RaiseVersion) -> () = cluster(AddsNot, Stamps, Writes);
        AdmitNode(AdmitNode) -> () = shard(AddsNot, Stamps, Writes);
        RetireNode(RetireNode) -> () = shard(AddsNot, Stamps, Writes);
        CreateTenant(CreateTenant) -> Tenant = cluster(AddsOnly, Stamps, Writes);
        DeleteTenant(DeleteTenant) -> () = shard(AddsNot, Stamps, Removes);
        CreateRole(CreateRole) -> WrittenRole = tenant(AddsOnly, Bytes, Stamps, Writes);
        UpdateRole(UpdateRole) -> WrittenRole = tenant(AddsNot, Quota::Role(it, None), Stamps, Removes);
        DeleteRole(DeleteRole) -> () = tenant(AddsNot, Free, Stamps, Removes);
        CreateGrant(Box<CreateGrant>) -> Box<Grant> = {
            let is_timed = it.start.is_some() || it.end != End::Never;
            tenant(AddsOnly, Quota::Grant, if is_timed { Grants } else { Stamps }, Writes)
        };
        RevokeGrants(RevokeGrants) -> Vec<GrantId> = tenant(AddsNot, Free, Stamps, RemovesAll);
        RevokeByFilter(RevokeByFilter) -> Vec<GrantId> = tenant(AddsNot, Free, Stamps, RemovesAll);
        StartGrants(StartGrants) = shard(AddsNot, Stamps, Ignored);
        ExpireGrants(ExpireGrants) = shard(AddsNot, Stamps, Ignored);
        WriteRelationships(WriteRelationships) -> Counts =
            tenant(it.adds(), Quota::Updates(&it.updates), Stamps, Removes);
        DeleteRelationships(DeleteRelationships) -> Counts = tenant(AddsNot, Free, Stamps, RemovesAll);
        ConfigureLeases(ConfigureLeases) -> Box<Configuration> = shard(AddsNot, Stamps, Writes);
        SettleLeases(SettleLeases) -> Box<Configuration> = shard(AddsNot, Stamps, Writes);
        CompactHistory(CompactHistory) = shard(AddsNot, Stamps, Writes);
        WriteSchema(WriteSchema) -> () = tenant(AddsAlso, Quota::Schema(it), Stamps, Writes);
        ExpireRelationships(ExpireRelationships) = shard(AddsNot, Stamps, Ignored);
        DeleteTuples(DeleteTuples) -> Deleted = tenant(AddsNot, Free, Stamps, RemovesUpTo(it.max));
        /// Holds the position of the wrapper that [encodes metadata](crate::metadata). It has no values.
        Annotated(Reserved) = match *it {};
        InstallAuthority(InstallAuthority) -> () = cluster(AddsNot, Stamps, Writes),
            blank { it.authority.sealed_key.clear(); };
        DropAuthority(DropAuthority) -> () = cluster(AddsNot, Stamps, Writes);
        CreateJoinToken(CreateJoinToken) -> () = cluster(AddsNot, Grants, Writes),
            blank { it.proof = [0; 32]; };
        RevokeJoinToken(RevokeJoinToken) -> () = cluster(AddsNot, Stamps, Writes);
        AdmitByToken(AdmitByToken) -> () = cluster(AddsNot, Grants, Writes),
            blank { it.proof = [0; 32]; };
        ConfigureTenant(ConfigureTenant) -> () = shard(AddsNot, Stamps, Writes);
        SetNotBefore(SetNotBefore) -> () = rights(AddsNot, Restricts, Removes);
        Elevate(Elevation) = it.declaration(), blank { it.blank_secrets(); };
        CreateLock(CreateLock) -> Box<Lock> =
            tenant(AddsNot, Free, if matches!(it.end, End::After(_)) { Restricts } else { Stamps }, Removes);
        DeleteLock(DeleteLock) -> () = tenant(AddsNot, Free, Stamps, Writes);
        ExpireLocks(ExpireLocks) = shard(AddsNot, Stamps, Ignored);
        CreateWebhook(Box<CreateWebhook>) -> () = tenant(AddsOnly, Free, Stamps, Writes),
            blank { it.sealed_secret.clear(); };
        DeleteWebhook(DeleteWebhook) -> () = tenant(AddsNot, Free, Stamps, Writes);
        RedeliverEvents(RedeliverEvents) -> Redelivered = tenant(AddsNot, Free, Stamps, Writes);
        NoteDeliveries(NoteDeliveries) = shard(AddsNot, Stamps, Writes);
        RotateSigningKey(RotateSigningKey) -> () = shard(AddsNot, Stamps, Writes),
            blank { it.sealed.clear(); };
        EraseSubject(EraseSubject) -> () = shard(AddsNot, Stamps, Writes),
            blank { it.rows.clear(); };
        RaiseAlert(RaiseAlert) -> () = tenant(AddsNot, Free, Stamps, Writes);
        WitnessHead(WitnessHead) -> () = cluster(AddsNot, Stamps, Writes);
        SetRisk(SetRisk) -> () = tenant(AddsAlso, Quota::Risk(it), Stamps, Writes);
        SetLeaderPreference(SetLeaderPreference) -> () = shard(AddsNot, Stamps, Writes);
        ResetTime(ResetTime) -> () = shard(AddsNot, Resets, Writes);
        DeactivateSubject(DeactivateSubject) -> Box<Deactivation> =
            tenant(AddsNot, Free, Stamps, Removes);
        ReactivateSubject(ReactivateSubject) -> () = tenant(AddsNot, Free, Stamps, Writes);
        OffboardSubject(OffboardSubject) -> Offboarding =
            tenant(AddsNot, Free, Stamps, RemovesObject(&it.subject, Some(it.max), Links::Delete));
        RestoreCluster(Box<RestoreCluster>) = cluster(AddsNot, Stamps, Writes),
            blank { for authority in &mut it.authorities { authority.sealed_key.clear(); } };
        BeginImport(BeginImport) -> Imported = shard(AddsAlso, Stamps, Writes);
        ImportRecords(ImportRecords) -> Imported = tenant(AddsAlso, Quota::Import(it), Stamps, Ignored),
            blank { it.blank_secrets(); };
        PruneChanges(PruneChanges) = shard(AddsNot, Stamps, Writes);
        WriteRoutes(WriteRoutes) -> () =
            tenant(if it.put.is_empty() { AddsNot } else { AddsAlso }, Quota::Routes, Stamps, Writes);
        Idp(Box<idp::IdpCommand>) = it.declaration(), blank { it.blank_secrets(); };
        SkipEntry(Box<SkipEntry>) = shard(AddsNot, Stamps, Writes);
        SetHistoryRetention(SetHistoryRetention) = shard(AddsNot, Stamps, Writes);
        RotateWebhookSecret(RotateWebhookSecret) -> () = tenant(AddsNot, Free, Stamps, Writes),
            blank { it.previous_sealed_secret.clear(); it.sealed_secret.clear(); };
        Shard(Box<crate::shard::ShardCommand>) = it.declaration(), blank { it.blank_secrets(); };
        ReplaceSubjects(ReplaceSubjects) -> Counts =
            tenant(it.adds(), Quota::Replacement(it), Stamps, RemovesAll);
        DeleteObject(DeleteObject) -> DeletedObject =
            tenant(AddsNot, Free, Stamps, RemovesObject(&it.object, None, Links::Delete));
        CreateStore(CreateStore) -> () = cluster(AddsOnly, Stamps, Writes);
        WriteModel(WriteModel) -> () = tenant(AddsAlso, Quota::Schema(&it.schema), Stamps, Writes);
        WriteTuples(WriteTuples) -> Counts =
            tenant(it.write.adds(), Quota::Updates(&it.write.updates), Stamps, Removes);
        WriteAssertions(WriteAssertions) -> () = tenant(AddsOnly, Bytes, Stamps, Writes);
        ApplyConfiguration(Box<configuration::ApplyConfiguration>) -> () =
            tenant(AddsAlso, Quota::Configuration(it), Stamps, Removes);
        #[strum(serialize = "OffboardSubject")]
        OffboardKeepingLinks(OffboardKeepingLinks) -> Offboarding = {
            let OffboardSubject { subject, max } = &it.offboarding;
            tenant(AddsNot, Free, Stamps, RemovesObject(subject, Some(*max), Links::Keep))
        };
        PruneAudit(PruneAudit) -> () = shard(AddsNot, Stamps, Writes);
    }
}

impl Annotatable for Command {
    const NAME: &'static str = "Command";
    const POSITION: u32 = 22;
}

impl Reserved {
    fn write_set(self, _: &TenantId) -> WriteSet {
        match self {}
    }

    fn decide<S>(self, _: &Context<'_, S>) -> Result<Decided, Stop> {
        match self {}
    }
}

/// The inputs for deciding a command.
pub(crate) struct Context<'a, S> {
    pub(crate) state: &'a S,
    /// The command's cluster version, which selects the rules that apply.
    pub(crate) version: u32,
    pub(crate) tenant: &'a TenantId,
    pub(crate) actor: &'a Actor,
    /// The groups in the caller's token.
    pub(crate) groups: &'a [portcullis_model::Object],
    /// The user for whom the caller is an agent. No rule may allow more because of it.
    pub(crate) agent_user: Option<&'a crate::Party>,
    /// Whether the rules of [admission](crate::invariant::admission) apply.
    pub(crate) is_gated: bool,
    /// The roles and the schema that the command leaves, if it changes them together with what depends on them.
    pub(crate) end_state: Option<&'a configuration::EndState>,
    /// What the command's membership searches have read from `state`.
    pub(crate) memberships: Option<&'a crate::membership::Cache>,
    pub(crate) reason: Option<&'a Reason>,
    pub(crate) revision: Revision,
    pub(crate) clock: Clock,
}

impl<'a, S> Context<'a, S> {
    /// Returns a context for rules that are evaluated outside `apply`, with the gate, and without token groups or a reason.
    pub(crate) fn outside(state: &'a S, version: u32, tenant: &'a TenantId, actor: &'a Actor, clock: Clock) -> Self {
        Self {
            state,
            version,
            tenant,
            actor,
            groups: &[],
            agent_user: None,
            is_gated: true,
            end_state: None,
            memberships: None,
            reason: None,
            revision: Revision(0),
            clock,
        }
    }

    /// Returns the edition in which the command's schemas and conditions are compiled.
    pub(crate) fn edition(&self) -> Edition {
        Edition::of(self.version)
    }
}

/// The outcome and effects of a successful command.
pub(crate) type Decided<O = ()> = (O, Vec<Effect>);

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

impl Command {
    pub(crate) fn is_system_command(&self) -> bool {
        self.declaration().scope != Scope::Tenant
    }

    /// Returns whether [`Command::blank_secrets`] may change the command. Much cheaper than copying it.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the table says whether any other command has secrets")]
    pub fn has_secrets(&self) -> bool {
        match self {
            // A batch ends at a webhook.
            Self::ImportRecords(import) => matches!(import.records.last(), Some(Record::Webhook(_))),
            Self::Elevate(step) => step.declares_secrets(),
            Self::Idp(step) => step.declares_secrets(),
            Self::Shard(step) => step.declares_secrets(),
            _ => self.declares_secrets(),
        }
    }

    /// Refuses additions that may remove access. Explicit removals are not checked here.
    pub(crate) fn check_only_adds<S: State>(&self, state: &S, tenant: &TenantId) -> Result<(), Stop> {
        if let Self::WriteRelationships(command) | Self::WriteTuples(WriteTuples { write: command, .. }) = self {
            command.check_only_adds(state, tenant)
        } else {
            Ok(())
        }
    }

    /// Returns whether the command may raise the active version, and with it change the rules of every check. No write set says that.
    pub fn may_change_rules(&self) -> bool {
        use crate::shard::{ShardCommand, copy::Row};
        matches!(self, Self::RaiseVersion(it) if it.version >= crate::since::BANS_AND_LOCKS)
            || matches!(self, Self::Shard(step) if matches!(&**step, ShardCommand::CopySystem(it) if it.rows.iter().any(Row::changes_rules)))
    }

    /// Returns the updates of relationships that the command spells out.
    pub fn updates(&self) -> &[Update] {
        if let Self::WriteRelationships(write)
        | Self::ReplaceSubjects(ReplaceSubjects { kept: write, .. })
        | Self::WriteTuples(WriteTuples { write, .. }) = self
        {
            &write.updates
        } else {
            &[]
        }
    }

    /// Returns the command's name in the audit log. Names must never change.
    #[expect(clippy::wildcard_enum_match_arm, reason = "a command without steps has the name of its variant")]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Elevate(step) => step.into(),
            Self::Idp(step) => (&**step).into(),
            Self::Shard(step) => (&**step).into(),
            _ => self.into(),
        }
    }

    /// Returns every name that [`Command::name`] can return.
    pub fn names() -> std::collections::BTreeSet<&'static str> {
        use strum::VariantNames;
        let names =
            [Self::VARIANTS, Elevation::VARIANTS, idp::IdpCommand::VARIANTS, crate::shard::ShardCommand::VARIANTS]
                .concat();
        names.into_iter().filter(|name| !matches!(*name, "Annotated" | "Elevate" | "Idp" | "Shard")).collect()
    }

    pub(crate) fn creates_its_tenant(&self) -> bool {
        matches!(self, Self::Initialise(_))
            || matches!(self, Self::Shard(step) if matches!(**step, crate::shard::ShardCommand::InitialiseShard(_)))
    }
}
