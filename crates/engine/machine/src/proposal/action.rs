//! The encoding of a proposal between nodes, which is also hashed into idempotency records.

use portcullis_model::{GrantId, LockId, LockTarget, Object, RoleId, Subject, Timestamp};
use serde::{Deserialize, Serialize};

use crate::command::{self, Command, CreateGrant, CreateLock, End};
use crate::elevation::Elevation;
use crate::idp;
use crate::metadata::Reserved;

/// The id of a new record until the leader generates one. Digests of requests contain it, so it must not change.
pub const PLACEHOLDER_ID: &str = "new";

/// Defines `Action`. A tuple variant holds the command of the same name unchanged.
macro_rules! actions {
    ($($variant:ident $(($type:ty))? $({ $($fields:tt)* })?,)*) => {
        /// An encoded [`Proposal`](super::Proposal). The list is closed: it keeps the positions that releases send and hash.
        #[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
        pub enum Action {
            $($variant $(($type))? $({ $($fields)* })?,)*
            /// An operation without a variant of its own, from cluster version 11.
            Other { command: Box<Command>, generates_id: bool },
        }

        #[expect(unreachable_code, reason = "`Annotated` has no values")]
        impl Action {
            /// Returns `None` for a command that only the leader proposes.
            pub(super) fn encode(command: Command, generates_id: bool) -> Option<Self> {
                let is_named = !generates_id;
                Some(match command {
                    $($(Command::$variant(command) => Self::$variant(<$type>::into(command)),)?)*
                    Command::CreateGrant(grant) => {
                        let CreateGrant { id, subject, role, scope, start, end } = *grant;
                        Self::CreateGrant { id: is_named.then_some(id), subject, role, scope, start, end }
                    }
                    Command::CreateLock(CreateLock { id, target, end }) => {
                        Self::CreateLock { id: is_named.then_some(id), target, end }
                    }
                    Command::Elevate(step) => Self::Elevate { step: Box::new(step), is_named },
                    other if other.is_operation() => Self::Other { command: Box::new(other), generates_id },
                    _ => return None,
                })
            }

            /// Returns the command, and whether the leader generates its id.
            pub(super) fn decode(self) -> (Command, bool) {
                match self {
                    $($(Self::$variant(command) => (Command::$variant(<$type>::into(command)), false),)?)*
                    Self::CreateGrant { id, subject, role, scope, start, end } => {
                        let generates_id = id.is_none();
                        let grant = CreateGrant { id: id.unwrap_or_else(placeholder), subject, role, scope, start, end };
                        (Command::CreateGrant(Box::new(grant)), generates_id)
                    }
                    Self::CreateLock { id, target, end } => {
                        let generates_id = id.is_none();
                        (Command::CreateLock(CreateLock { id: id.unwrap_or_else(placeholder), target, end }), generates_id)
                    }
                    Self::Elevate { step, is_named } => (Command::Elevate(*step), !is_named),
                    Self::Other { command, generates_id } => (*command, generates_id),
                }
            }
        }
    };
}

actions! {
    Initialise(command::Initialise),
    AdmitNode(command::AdmitNode),
    RetireNode(command::RetireNode),
    RaiseVersion(command::RaiseVersion),
    CreateTenant(command::CreateTenant),
    DeleteTenant(command::DeleteTenant),
    CreateRole(command::CreateRole),
    UpdateRole(command::UpdateRole),
    DeleteRole(command::DeleteRole),
    CreateGrant { id: Option<GrantId>, subject: Subject, role: RoleId, scope: Object, start: Option<Timestamp>, end: End },
    RevokeGrants(command::RevokeGrants),
    RevokeByFilter(command::RevokeByFilter),
    WriteRelationships(command::WriteRelationships),
    DeleteRelationships(command::DeleteRelationships),
    ConfigureLeases(command::ConfigureLeases),
    SettleLeases(command::SettleLeases),
    WriteSchema(command::WriteSchema),
    DeleteTuples(command::DeleteTuples),
    Annotated(Reserved),
    InstallAuthority(command::InstallAuthority),
    DropAuthority(command::DropAuthority),
    CreateJoinToken(command::CreateJoinToken),
    RevokeJoinToken(command::RevokeJoinToken),
    AdmitByToken(command::AdmitByToken),
    ConfigureTenant(command::ConfigureTenant),
    SetNotBefore(command::SetNotBefore),
    Elevate { step: Box<Elevation>, is_named: bool },
    CreateLock { id: Option<LockId>, target: LockTarget, end: End },
    DeleteLock(command::DeleteLock),
    CreateWebhook(Box<command::CreateWebhook>),
    DeleteWebhook(command::DeleteWebhook),
    RedeliverEvents(command::RedeliverEvents),
    RotateSigningKey(command::RotateSigningKey),
    EraseSubject(command::EraseSubject),
    RaiseAlert(command::RaiseAlert),
    WitnessHead(command::WitnessHead),
    SetRisk(command::SetRisk),
    SetLeaderPreference(command::SetLeaderPreference),
    ResetTime(command::ResetTime),
    DeactivateSubject(command::DeactivateSubject),
    ReactivateSubject(command::ReactivateSubject),
    OffboardSubject(command::OffboardSubject),
    BeginImport(command::BeginImport),
    ImportRecords(command::ImportRecords),
    WriteRoutes(command::WriteRoutes),
    Idp(Box<idp::IdpCommand>),
    RotateWebhookSecret(command::RotateWebhookSecret),
    Shard(Box<crate::shard::ShardCommand>),
    ReplaceSubjects(command::ReplaceSubjects),
    DeleteObject(command::DeleteObject),
    CreateStore(command::CreateStore),
    WriteModel(command::WriteModel),
    WriteTuples(command::WriteTuples),
    WriteAssertions(command::WriteAssertions),
}

/// Returns [`PLACEHOLDER_ID`] as an id.
pub fn placeholder<T: std::str::FromStr<Err = portcullis_model::NameError>>() -> T {
    PLACEHOLDER_ID.parse().expect("INVARIANT: the id matches the grammar")
}
