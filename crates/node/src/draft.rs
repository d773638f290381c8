//! Writes before the leader has stamped them.

use std::collections::BTreeSet;

use portcullis_consensus::Ack;
use portcullis_machine::command::{
    AdmitByToken, AdmitNode, Annotated, ConfigureLeases, ConfigureTenant, CreateGrant, CreateJoinToken, CreateLock,
    CreateRole, CreateTenant, CreateWebhook, DeleteLock, DeleteRelationships, DeleteRole, DeleteTenant, DeleteTuples,
    DeleteWebhook, DropAuthority, End, EraseSubject, Initialise, InstallAuthority, RaiseAlert, RaiseVersion,
    RedeliverEvents, ResetTime, RetireNode, RevokeByFilter, RevokeGrants, RevokeJoinToken, RotateSigningKey,
    SetLeaderPreference, SetNotBefore, SetRisk, SettleLeases, Update, UpdateRole, WitnessHead, WriteRelationships,
    WriteSchema,
};
use portcullis_machine::elevation::{Elevation, RoleContents, WriteRole};
use portcullis_machine::{Command, Envelope, Idempotency, Precondition, Stamp, Target, since};
use portcullis_model::{
    Actor, Alert, Authority, Clock, ClusterId, Context, Fingerprint, GrantFilter, GrantId, IdempotencyKey, JoinTokenId,
    LockId, LockTarget, NodeId, Object, PermissionPattern, Reason, RelationshipFilter, RoleId, Subject, TenantId,
    Timestamp, TupleFilter, Verdict, Verified, limit,
};
use portcullis_storage::codec;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::turnstile::Turn;

/// How many updates hold up others about as long as a write does that makes one.
const UPDATES_IN_PLACE: usize = 64;

/// The digest of every alert. The key of one says all that makes it the same, and nodes may have counted differently.
pub(crate) const ALERT_DIGEST: [u8; 32] = [0; 32];

/// A write as its caller asked for it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    /// The world.
    pub tenant: TenantId,
    /// Who asks.
    pub actor: Actor,
    /// Why.
    pub reason: Option<Reason>,
    /// The caller's name for the write.
    pub idempotency_key: Option<IdempotencyKey>,
    /// What has to hold.
    pub preconditions: Vec<Precondition>,
    /// When it is answered.
    pub ack: Ack,
    /// What to do.
    pub action: Action,
}

/// What to do. It becomes a [`Command`] once the leader has added what is missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// Gives the cluster its identity, and lets in the node that does so.
    Initialise(ClusterId, NodeId),
    /// Lets a node in.
    AdmitNode(NodeId),
    /// Uses up a node id.
    RetireNode(NodeId),
    /// Raises the active version.
    RaiseVersion(u32),
    /// Makes a tenant.
    CreateTenant(TenantId),
    /// Deletes a tenant.
    DeleteTenant(TenantId),
    /// Makes a role.
    CreateRole {
        /// Its id.
        id: RoleId,
        /// The permissions that it names.
        permissions: BTreeSet<PermissionPattern>,
        /// The roles that it inherits.
        inherits: BTreeSet<RoleId>,
    },
    /// Changes a role.
    UpdateRole {
        /// Its id.
        id: RoleId,
        /// The permissions that it names from now on.
        permissions: BTreeSet<PermissionPattern>,
        /// The roles that it inherits from now on.
        inherits: BTreeSet<RoleId>,
    },
    /// Deletes a role.
    DeleteRole(RoleId),
    /// Grants a role.
    CreateGrant {
        /// Its id; `None` has the leader make one.
        id: Option<GrantId>,
        /// Who.
        subject: Subject,
        /// The role.
        role: RoleId,
        /// On what.
        scope: Object,
        /// From when.
        start: Option<Timestamp>,
        /// Until when.
        end: End,
    },
    /// Revokes grants.
    RevokeGrants(BTreeSet<GrantId>),
    /// Revokes the grants that match.
    RevokeByFilter(GrantFilter),
    /// Updates relationships.
    WriteRelationships(Vec<Update>),
    /// Deletes the relationships that match.
    DeleteRelationships(RelationshipFilter),
    /// Changes how leases are granted.
    ConfigureLeases(ConfigureLeases),
    /// Says that no lease is left of what was configured before.
    SettleLeases {
        /// The entry that brought the configuration which was waited for.
        changed_at: u64,
    },
    /// Gives the tenant a schema.
    WriteSchema(String),
    /// Deletes relationships that match.
    DeleteTuples(DeleteTuples),
    /// Does what another action does, and says something besides.
    Annotated(Context, Box<Action>),
    /// Has another authority sign the certificates of nodes.
    InstallAuthority(Box<Authority>),
    /// Has the signatures of an authority count no more.
    DropAuthority(Fingerprint),
    /// Makes a join token.
    CreateJoinToken(CreateJoinToken),
    /// Has a join token let nobody in any more.
    RevokeJoinToken(JoinTokenId),
    /// Lets a node in by a token.
    AdmitByToken(AdmitByToken),
    /// Changes what a tenant may take.
    ConfigureTenant(ConfigureTenant),
    /// Has what a caller proved itself with before a time count no more.
    SetNotBefore(SetNotBefore),
    /// Has a role asked for, agreed to, given, or given back.
    Elevate {
        /// What to do.
        step: Box<Elevation>,
        /// Whether what it makes has its id; otherwise the leader makes one.
        is_named: bool,
    },
    /// Locks a subject or an object.
    CreateLock {
        /// Its id; `None` has the leader make one.
        id: Option<LockId>,
        /// Whom or what it is on.
        target: LockTarget,
        /// Until when.
        end: End,
    },
    /// Deletes a lock.
    DeleteLock(LockId),
    /// Has somebody told over HTTP what changes.
    CreateWebhook(Box<CreateWebhook>),
    /// Has a webhook told of nothing more.
    DeleteWebhook(DeleteWebhook),
    /// Has a webhook tell again what it has given up.
    RedeliverEvents(RedeliverEvents),
    /// Has another key sign the heads of the change log.
    RotateSigningKey(RotateSigningKey),
    /// Takes somebody out of what is kept of the past.
    EraseSubject(EraseSubject),
    /// Says that a rule has seen something.
    RaiseAlert(Alert),
    /// Keeps the head of another change log.
    WitnessHead(WitnessHead),
    /// Says how risky a subject is.
    SetRisk(SetRisk),
    /// Sets the regions in which the leader should be.
    SetLeaderPreference(SetLeaderPreference),
    /// Sets the time of the log to the confirmed time.
    ResetTime,
}

/// Whether an action adds to what is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Adds {
    /// It does nothing else: nobody is harmed where it is not visible yet.
    Only,
    /// It does, and may take something away as well.
    Also,
    /// It does not, or has to be carried out however little room there is.
    Not,
}

impl Draft {
    /// The command, with everything that the leader decides.
    pub(crate) fn stamp(self, version: u32, clock: Clock, salt: [u8; 16], new_id: [u8; 16]) -> Envelope {
        let digest = self.digest();
        let idempotency = self.idempotency_key.map(|key| Idempotency { key, digest });
        let mut preconditions = self.preconditions;
        if self.ack == Ack::Quorum && version >= since::SCHEMAS {
            // Whether an addition takes something away depends on the schema that it meets.
            preconditions.push(Precondition::OnlyAdds);
        }
        Envelope {
            version,
            tenant: self.tenant,
            actor: self.actor,
            reason: self.reason,
            idempotency,
            preconditions,
            stamp: Stamp::from(clock),
            salt,
            command: self.action.command(new_id),
        }
    }

    /// The version that the cluster has to have for it.
    pub(crate) fn since(&self) -> u32 {
        let is_qualified = |update: &Update| matches!(update, Update::CreateQualified(_) | Update::TouchQualified(_));
        let (of_metadata, action) = match &self.action {
            Action::Annotated(_, action) => (since::TUPLE_FILTERS, &**action),
            action => (1, action),
        };
        let is_if_absent = |update: &Update| matches!(update, Update::CreateIfAbsent(_));
        let of_action = match action {
            Action::WriteRelationships(updates) if updates.iter().any(is_if_absent) => since::CREATE_IF_ABSENT,
            Action::WriteRelationships(updates) if updates.iter().any(is_qualified) => since::SCHEMAS,
            Action::WriteSchema(_) => since::SCHEMAS,
            Action::DeleteTuples(_) | Action::Annotated(..) => since::TUPLE_FILTERS,
            Action::InstallAuthority(_)
            | Action::DropAuthority(_)
            | Action::CreateJoinToken(_)
            | Action::RevokeJoinToken(_)
            | Action::AdmitByToken(_) => since::TRUST,
            Action::ConfigureTenant(_) => since::QUOTAS,
            Action::SetNotBefore(_) => since::CALLERS,
            Action::Elevate { .. } | Action::CreateLock { .. } | Action::DeleteLock(_) => since::ELEVATION,
            Action::CreateWebhook(_) | Action::DeleteWebhook(_) | Action::RedeliverEvents(_) => since::WEBHOOKS,
            Action::RotateSigningKey(_) => since::SIGNING_KEYS,
            Action::EraseSubject(_) => since::PSEUDONYMS,
            Action::RaiseAlert(_) => since::ALERTS,
            Action::WitnessHead(_) => since::WITNESSED_HEADS,
            Action::SetRisk(_) => since::RISK_SCORES,
            Action::SetLeaderPreference(_) => since::LEADER_PREFERENCE,
            Action::ResetTime => since::TIME_RESET,
            _ => 1,
        };
        let of_precondition = |precondition: &Precondition| match precondition {
            Precondition::Exists(Target::Tuples(_))
            | Precondition::Missing(Target::Tuples(_))
            | Precondition::At(Target::Tuples(_), _) => since::TUPLE_FILTERS,
            Precondition::HoldingsSince(..) => since::HOLDINGS,
            Precondition::Exists(_)
            | Precondition::Missing(_)
            | Precondition::At(..)
            | Precondition::OnlyAdds
            | Precondition::RightsSince(_) => 1,
        };
        let of_preconditions = self.preconditions.iter().map(of_precondition).max().unwrap_or(1);
        let of_actor = match self.actor.verified {
            Verified::Internal | Verified::Assumed => 1,
            Verified::ApiKey(_) | Verified::Certificate | Verified::Token => since::CALLERS,
        };
        of_action.max(of_metadata).max(of_preconditions).max(of_actor)
    }

    /// What makes two requests the same: everything but the name of the call and who calls it, which are the key.
    fn digest(&self) -> [u8; 32] {
        if matches!(self.action, Action::RaiseAlert(_)) {
            return ALERT_DIGEST;
        }
        // Where the rights of the caller, and what it holds, were looked at is no part of what it asks.
        let asked = |precondition: &&Precondition| {
            !matches!(precondition, Precondition::RightsSince(_) | Precondition::HoldingsSince(..))
        };
        let preconditions: Vec<&Precondition> = self.preconditions.iter().filter(asked).collect();
        let request = codec::encode(&(&self.actor.on_behalf_of, &self.reason, preconditions, &self.action));
        Sha256::digest(request).into()
    }
}

impl Action {
    /// Deletes every relationship that matches, or nothing, in the form that the oldest nodes can read.
    pub fn delete(filter: TupleFilter) -> Self {
        match filter.simple() {
            Some(simple) => Self::DeleteRelationships(simple),
            None => Self::DeleteTuples(DeleteTuples { filter, most: limit::ENDED_BY_FILTER_MAX as u64, partly: false }),
        }
    }

    /// The same with something for those who watch.
    #[must_use]
    pub fn annotated(self, metadata: Context) -> Self {
        if metadata.is_empty() { self } else { Self::Annotated(metadata, Box::new(self)) }
    }

    /// Whether a grant may come of it that was not there.
    pub(crate) fn may_grant(&self) -> bool {
        match self {
            Self::CreateGrant { .. } => true,
            Self::Elevate { step, .. } => {
                matches!(**step, Elevation::Grant(_) | Elevation::Request(_)) || elevates(step) != Adds::Not
            }
            _ => false,
        }
    }

    /// Whether it adds to what is stored.
    pub(crate) fn adds(&self) -> Adds {
        match self {
            Self::CreateTenant(_) | Self::CreateRole { .. } | Self::CreateGrant { .. } | Self::CreateWebhook(_) => {
                Adds::Only
            }
            Self::WriteRelationships(updates) => {
                // What is touched may have held under less.
                let may_remove = |update: &Update| matches!(update, Update::Delete(_) | Update::TouchQualified(_));
                let is_removal = |update: &Update| matches!(update, Update::Delete(_));
                match (updates.iter().any(may_remove), updates.iter().all(is_removal)) {
                    (false, _) => Adds::Only,
                    (true, false) => Adds::Also,
                    (true, true) => Adds::Not,
                }
            }
            Self::Elevate { step, .. } => elevates(step),
            // A schema may be written that allows less, or more, and so may a condition.
            Self::WriteSchema(_) | Self::SetRisk(_) => Adds::Also,
            Self::Annotated(_, action) => action.adds(),
            // A role may be updated to hold less.
            Self::UpdateRole { .. }
            | Self::Initialise(..)
            | Self::AdmitNode(_)
            | Self::RetireNode(_)
            | Self::RaiseVersion(_)
            | Self::DeleteTenant(_)
            | Self::DeleteRole(_)
            | Self::RevokeGrants(_)
            | Self::RevokeByFilter(_)
            | Self::DeleteRelationships(_)
            | Self::DeleteTuples(_)
            | Self::ConfigureLeases(_)
            | Self::SettleLeases { .. }
            | Self::InstallAuthority(_)
            | Self::DropAuthority(_)
            | Self::CreateJoinToken(_)
            | Self::RevokeJoinToken(_)
            | Self::AdmitByToken(_)
            | Self::ConfigureTenant(_)
            | Self::SetNotBefore(_)
            | Self::CreateLock { .. }
            | Self::DeleteLock(_)
            | Self::DeleteWebhook(_)
            | Self::RedeliverEvents(_)
            | Self::RotateSigningKey(_)
            | Self::EraseSubject(_)
            | Self::RaiseAlert(_)
            | Self::SetLeaderPreference(_)
            | Self::ResetTime
            | Self::WitnessHead(_) => Adds::Not,
        }
    }

    /// How it waits for its turn at the leader: a write of many relationships holds up others for longer, and what takes away
    /// goes first.
    pub(crate) fn turn(&self) -> Turn {
        match self {
            Self::Annotated(_, action) => action.turn(),
            Self::WriteRelationships(updates) => {
                Turn { places: 1 + updates.len() / UPDATES_IN_PLACE, urgent: self.adds() == Adds::Not }
            }
            _ => Turn { places: 1, urgent: self.adds() == Adds::Not },
        }
    }

    fn command(self, new_id: [u8; 16]) -> Command {
        match self {
            Self::Initialise(cluster, node) => Command::Initialise(Initialise { cluster, node }),
            Self::AdmitNode(node) => Command::AdmitNode(AdmitNode { node }),
            Self::RetireNode(node) => Command::RetireNode(RetireNode { node }),
            Self::RaiseVersion(version) => Command::RaiseVersion(RaiseVersion { version }),
            Self::CreateTenant(id) => Command::CreateTenant(CreateTenant { id }),
            Self::DeleteTenant(id) => Command::DeleteTenant(DeleteTenant { id }),
            Self::CreateRole { id, permissions, inherits } => {
                Command::CreateRole(CreateRole { id, permissions, inherits })
            }
            Self::UpdateRole { id, permissions, inherits } => {
                Command::UpdateRole(UpdateRole { id, permissions, inherits })
            }
            Self::DeleteRole(id) => Command::DeleteRole(DeleteRole { id }),
            Self::CreateGrant { id, subject, role, scope, start, end } => {
                let id = id.unwrap_or_else(|| made_id('g', new_id));
                Command::CreateGrant(Box::new(CreateGrant { id, subject, role, scope, start, end }))
            }
            Self::RevokeGrants(ids) => Command::RevokeGrants(RevokeGrants { ids }),
            Self::RevokeByFilter(filter) => Command::RevokeByFilter(RevokeByFilter { filter }),
            Self::WriteRelationships(updates) => Command::WriteRelationships(WriteRelationships { updates }),
            Self::DeleteRelationships(filter) => Command::DeleteRelationships(DeleteRelationships { filter }),
            Self::ConfigureLeases(change) => Command::ConfigureLeases(change),
            Self::SettleLeases { changed_at } => Command::SettleLeases(SettleLeases { changed_at }),
            Self::WriteSchema(text) => Command::WriteSchema(WriteSchema { text }),
            Self::DeleteTuples(command) => Command::DeleteTuples(command),
            Self::Annotated(metadata, action) => {
                Command::Annotated(Annotated { metadata, command: Box::new(action.command(new_id)) })
            }
            Self::InstallAuthority(authority) => Command::InstallAuthority(InstallAuthority { authority: *authority }),
            Self::DropAuthority(fingerprint) => Command::DropAuthority(DropAuthority { fingerprint }),
            Self::CreateJoinToken(command) => Command::CreateJoinToken(command),
            Self::RevokeJoinToken(id) => Command::RevokeJoinToken(RevokeJoinToken { id }),
            Self::AdmitByToken(command) => Command::AdmitByToken(command),
            Self::ConfigureTenant(command) => Command::ConfigureTenant(command),
            Self::SetNotBefore(command) => Command::SetNotBefore(command),
            Self::Elevate { step, is_named: true } => Command::Elevate(*step),
            Self::Elevate { step, is_named: false } => {
                let letter = match *step {
                    Elevation::Request(_) => 'r',
                    Elevation::CreateReview(_) => 'v',
                    _ => 'g',
                };
                Command::Elevate(step.named(made_id(letter, new_id)))
            }
            Self::CreateLock { id, target, end } => {
                Command::CreateLock(CreateLock { id: id.unwrap_or_else(|| lock_id(new_id)), target, end })
            }
            Self::DeleteLock(id) => Command::DeleteLock(DeleteLock { id }),
            Self::CreateWebhook(command) => Command::CreateWebhook(command),
            Self::DeleteWebhook(command) => Command::DeleteWebhook(command),
            Self::RedeliverEvents(command) => Command::RedeliverEvents(command),
            Self::RotateSigningKey(command) => Command::RotateSigningKey(command),
            Self::EraseSubject(command) => Command::EraseSubject(command),
            Self::RaiseAlert(alert) => Command::RaiseAlert(RaiseAlert { alert }),
            Self::WitnessHead(command) => Command::WitnessHead(command),
            Self::SetRisk(command) => Command::SetRisk(command),
            Self::SetLeaderPreference(command) => Command::SetLeaderPreference(command),
            Self::ResetTime => Command::ResetTime(ResetTime),
        }
    }
}

/// Whether a step of elevation adds to what is stored.
fn elevates(step: &Elevation) -> Adds {
    match step {
        Elevation::Grant(_)
        | Elevation::CreateReview(_)
        | Elevation::WriteRole(WriteRole { role: RoleContents::New(_), .. }) => Adds::Only,
        Elevation::PutEntitlement(_) | Elevation::Request(_) | Elevation::Extend(_) => Adds::Also,
        Elevation::Review(review) if review.verdict == Verdict::Approve => Adds::Also,
        Elevation::Review(_)
        | Elevation::DeleteEntitlement(_)
        | Elevation::Close(_)
        | Elevation::ExpireRequests(_)
        | Elevation::End(_)
        | Elevation::Revoke(_)
        | Elevation::Separate(_)
        | Elevation::Join(_)
        | Elevation::WriteRole(_)
        | Elevation::RegisterExternal(_)
        | Elevation::ChangeContract(_)
        | Elevation::RemoveExternal(_)
        | Elevation::DecideReview(_)
        | Elevation::EndReview(_)
        | Elevation::CompleteReview(_) => Adds::Not,
    }
}

/// The id of a grant, a request or an access review from random bytes: a letter, `-` and 32 hexadecimal digits.
fn made_id(letter: char, random: [u8; 16]) -> GrantId {
    let id = format!("{letter}-{:032x}", u128::from_be_bytes(random));
    GrantId::new(&id).expect("INVARIANT: the id matches the grammar")
}

/// A lock id from random bytes: `l-` and 32 hexadecimal digits.
fn lock_id(random: [u8; 16]) -> LockId {
    let id = format!("l-{:032x}", u128::from_be_bytes(random));
    LockId::new(&id).expect("INVARIANT: the id matches the grammar")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn draft(key: &str, reason: &str) -> Draft {
        Draft {
            tenant: TenantId::default_tenant(),
            actor: Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed },
            reason: reason.parse().ok(),
            idempotency_key: key.parse().ok(),
            preconditions: Vec::new(),
            ack: Ack::Everywhere,
            action: Action::CreateGrant {
                id: None,
                subject: "user:alice".parse().unwrap(),
                role: "viewer".parse().unwrap(),
                scope: "folder:q3".parse().unwrap(),
                start: None,
                end: End::Never,
            },
        }
    }

    #[test]
    fn a_retry_is_the_same_request_whatever_the_leader_adds() {
        let clock = Clock { reading: Timestamp(5), error_ms: 1 };
        let first = draft("k", "audit").stamp(1, clock, [1; 16], [1; 16]);
        let retry = draft("k", "audit").stamp(1, clock, [2; 16], [2; 16]);
        assert_ne!(first.command, retry.command);
        assert_eq!(first.idempotency, retry.idempotency);
        let other = draft("k", "another reason").stamp(1, clock, [1; 16], [1; 16]);
        assert_ne!(first.idempotency, other.idempotency);
    }
}
