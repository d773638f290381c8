//! Write requests, before the leader stamps them.

use portcullis_consensus::Ack;
use portcullis_machine::command::{Adds, DeleteTenant, WriteSchema};
use portcullis_machine::elevation::Elevation;
use portcullis_machine::import::Record;
use portcullis_machine::metadata::WithMetadata;
use portcullis_machine::shard::ShardCommand;
use portcullis_machine::{Command, Envelope, Idempotency, Operation, Outcome, Precondition, Proposal, Stamp};
use portcullis_model::{Actor, Clock, Context, IdempotencyKey, Reason, TenantId};
use portcullis_storage::codec;

use crate::Admission;
use crate::write::fair_queue::{Cost, Priority};
use crate::write::propose::WriteError;

/// The number of updates that delay other writers about as much as one single-update write.
pub(super) const UPDATES_PER_SLOT: usize = 64;

/// The digest of every alert. The idempotency key fully identifies an alert, and nodes may report different counts.
pub(crate) const ALERT_DIGEST: [u8; 32] = [0; 32];

/// A write request as submitted by the caller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WriteRequest<O = Outcome> {
    pub tenant: TenantId,
    pub actor: Actor,
    pub reason: Option<Reason>,
    /// The key that makes retries safe.
    pub idempotency_key: Option<IdempotencyKey>,
    /// Conditions that must hold for the write to apply.
    pub preconditions: Vec<Precondition>,
    /// When the write is acknowledged.
    pub ack: Ack,
    /// The caller's metadata for watchers.
    pub metadata: Option<Context>,
    pub proposal: Proposal<O>,
}

portcullis_machine::encode_with_metadata!(WriteRequest { tenant, actor, reason, idempotency_key, preconditions, ack, [proposal] });

impl<O> WriteRequest<O> {
    /// Forgets the type of the output, so that the write path is compiled only once.
    pub fn untyped(self) -> WriteRequest {
        let Self { tenant, actor, reason, idempotency_key, preconditions, ack, metadata, proposal } = self;
        WriteRequest {
            tenant,
            actor,
            reason,
            idempotency_key,
            preconditions,
            ack,
            metadata,
            proposal: proposal.untyped(),
        }
    }
}

impl WriteRequest {
    /// Adds the token groups of the caller, and an agent's user.
    pub fn add_parties(&mut self, caller: &Admission) -> Result<(), WriteError> {
        if let Some(user) = caller.other_party() {
            // All its users would share the right, and `system` does not see that a tenant or a shard restricts this user.
            if self.tenant == TenantId::system() && is_self_service(self.proposal.command()) {
                return Err(WriteError::RightLost(
                    "a token that a user delegated to an agent may not request or extend rights in `system`: let a \
                     person request them, with the agent as `--beneficiary`"
                        .to_owned(),
                ));
            }
            self.preconditions.push(Precondition::AgentUser(Box::new(user.clone())));
        }
        if !caller.token_groups().is_empty() {
            self.preconditions.push(Precondition::TokenGroups(caller.token_groups().to_vec()));
        }
        Ok(())
    }

    pub(crate) fn adds(&self) -> Adds {
        self.proposal.declaration().adds
    }

    /// Returns the write's cost in the leader's fair queue: large writes weigh more, and revocations go first.
    pub(crate) fn cost(&self) -> Cost {
        let declaration = self.proposal.declaration();
        let priority = if declaration.adds == Adds::Not { Priority::Urgent } else { Priority::Normal };
        Cost { slots: 1 + declaration.quota.items() / UPDATES_PER_SLOT, priority }
    }

    /// Builds the command envelope with the values that the leader chooses.
    pub(crate) fn stamp(self, version: u32, clock: Clock, salt: [u8; 16], new_id: [u8; 16]) -> Envelope {
        let digest = self.digest();
        let idempotency = self.idempotency_key.map(|key| Idempotency { key, digest });
        let mut preconditions = self.preconditions;
        if self.ack == Ack::Quorum {
            // Whether an addition revokes access depends on the schema at apply time.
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
            metadata: self.metadata,
            command: self.proposal.complete(new_id),
        }
    }

    /// Returns the schema that the write stores, if any.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other command compiles a schema")]
    pub(crate) fn schema(&self) -> Option<&WriteSchema> {
        match self.proposal.command() {
            Command::WriteSchema(schema) => Some(schema),
            Command::ApplyConfiguration(change) => change.schema.as_ref(),
            Command::WriteModel(model) => Some(&model.schema),
            Command::ImportRecords(import) if let [Record::Schema(schema)] = &import.records[..] => Some(schema),
            _ => None,
        }
    }

    /// Hashes the request for idempotency. Excludes the idempotency key and the caller, which identify the record.
    fn digest(&self) -> [u8; 32] {
        if matches!(self.proposal.command(), Command::RaiseAlert(_)) {
            return ALERT_DIGEST;
        }
        // The preconditions that the service adds are not part of the request. Guards have no verdict yet.
        let is_given = |it: &&Precondition| it.target().is_some() || matches!(it, Precondition::Guards(_));
        let preconditions: Vec<&Precondition> = self.preconditions.iter().filter(is_given).collect();
        // Once a shard's tenant is released, a repetition of its deletion reaches the root, and must find this record.
        let unclaimed = if let Command::Shard(step) = self.proposal.command()
            && let ShardCommand::ReleaseTenant(release) = &**step
        {
            Some(DeleteTenant { id: release.id.clone() }.proposal().untyped())
        } else {
            self.proposal.without_claims()
        };
        let action = WithMetadata(self.metadata.as_ref(), unclaimed.as_ref().unwrap_or(&self.proposal));
        let request = codec::encode(&(&self.actor.on_behalf_of, &self.reason, preconditions, action));
        portcullis_audit::tree::sha256(&[&request])
    }
}

fn is_self_service(command: &Command) -> bool {
    matches!(
        command,
        Command::Elevate(Elevation::Request(_) | Elevation::RequestWithKeepAlive(_) | Elevation::Extend(_))
    )
}

#[cfg(test)]
mod tests {
    use portcullis_machine::command::{CreateGrant, End};
    use portcullis_machine::{Operation, placeholder};
    use portcullis_model::{Timestamp, Verified};

    use super::*;

    fn write_request(key: &str, reason: &str) -> WriteRequest {
        WriteRequest {
            tenant: TenantId::default_tenant(),
            actor: Actor { caller: "user:admin".parse().unwrap(), on_behalf_of: None, verified: Verified::Assumed },
            reason: reason.parse().ok(),
            idempotency_key: key.parse().ok(),
            preconditions: Vec::new(),
            ack: Ack::Everywhere,
            metadata: None,
            proposal: Box::new(CreateGrant {
                id: placeholder(),
                subject: "user:alice".parse().unwrap(),
                role: "viewer".parse().unwrap(),
                scope: "folder:q3".parse().unwrap(),
                start: None,
                end: End::Never,
            })
            .proposal()
            .generating_id(true)
            .untyped(),
        }
    }

    #[test]
    fn a_retry_is_the_same_request_whatever_the_leader_adds() {
        let clock = Clock { reading: Timestamp(5), error_ms: 1 };
        let first = write_request("k", "audit").stamp(1, clock, [1; 16], [1; 16]);
        let retry = write_request("k", "audit").stamp(1, clock, [2; 16], [2; 16]);
        assert_ne!(first.command, retry.command);
        assert_eq!(first.idempotency, retry.idempotency);
        let other = write_request("k", "another reason").stamp(1, clock, [1; 16], [1; 16]);
        assert_ne!(first.idempotency, other.idempotency);
    }
}
