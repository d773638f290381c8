//! Write requests, before the leader stamps them.

use portcullis_consensus::Ack;
use portcullis_machine::command::{Adds, DeleteTenant, WriteSchema};
use portcullis_machine::import::Record;
use portcullis_machine::metadata::WithMetadata;
use portcullis_machine::shard::ShardCommand;
use portcullis_machine::{
    Command, Envelope, Fact, Idempotency, Operation, Outcome, Precondition, Proposal, Refusal, Stamp, Target, since,
};
use portcullis_model::{Actor, Clock, Context, IdempotencyKey, Reason, TenantId, Verified};
use portcullis_storage::codec;

use crate::write::fair_queue::{Cost, Priority};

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

/// A write that some node of the cluster may be unable to decode.
#[derive(Debug, thiserror::Error)]
#[error(
    "the escaped id `{id}` needs version {}, and the active version of the cluster is {version}: upgrade every node",
    since::ESCAPED_IDS
)]
pub(crate) struct EscapedId {
    id: String,
    version: u32,
}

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
        let digest = self.digest(version);
        let idempotency = self.idempotency_key.map(|key| Idempotency { key, digest });
        let mut preconditions = self.preconditions;
        if self.ack == Ack::Quorum && version >= since::SCHEMAS {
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

    /// Returns the minimum cluster version that this write requires.
    pub(crate) fn since(&self) -> u32 {
        let of_metadata = if self.metadata.is_some() { since::TUPLE_FILTERS } else { 1 };
        let of_precondition = |precondition: &Precondition| match precondition {
            Precondition::Exists(Target::Tuples(_))
            | Precondition::Missing(Target::Tuples(_))
            | Precondition::At(Target::Tuples(_), _) => since::TUPLE_FILTERS,
            Precondition::HoldingsSince(..) => since::HOLDINGS,
            Precondition::TokenGroups(_) => since::ADMISSION,
            Precondition::AgentUser(_) => since::AGENT_USERS,
            Precondition::Guards(_) => since::GUARDS,
            Precondition::NotSuspended(_) => since::SUSPENSION_RECHECK,
            Precondition::Observed(observed) if matches!(observed.fact, Fact::CustomRoles(_)) => since::CUSTOM_ROLES,
            Precondition::Observed(_) | Precondition::TenantCreatedBy(_) => since::OBSERVED_FACTS,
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
        self.proposal.declaration().since.max(of_metadata).max(of_preconditions).max(of_actor)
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

    /// Refuses a schema that declares containers while the cluster may have nodes that ignore them. The state machine cannot do so,
    /// because those nodes accept the schema.
    pub(crate) fn check_containers(&self, version: u32) -> Result<(), Refusal> {
        let declares = |record: &Record| matches!(record, Record::Model(model) if WriteSchema { text: model.schema.clone() }.names_containers());
        let imports_model =
            || matches!(self.proposal.command(), Command::ImportRecords(import) if import.records.iter().any(declares));
        if version < since::DECLARED_CONTAINERS
            && (self.schema().is_some_and(WriteSchema::names_containers) || imports_model())
        {
            return Err(Refusal::SchemaInvalid(format!(
                "`portcullis_parent` needs cluster version {}, and the active version is {version}: upgrade every node",
                since::DECLARED_CONTAINERS
            )));
        }
        Ok(())
    }

    /// Refuses a write with an escaped ID while the cluster may have nodes that cannot decode it.
    pub(crate) fn check_ids(&self, version: u32) -> Result<(), EscapedId> {
        if version < since::ESCAPED_IDS
            && let Some(id) = portcullis_machine::escaped_id(self)
        {
            return Err(EscapedId { id, version });
        }
        Ok(())
    }

    /// Hashes the request for idempotency. Excludes the idempotency key and the caller, which identify the record.
    fn digest(&self, version: u32) -> [u8; 32] {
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
        } else if version >= since::DIGEST_WITHOUT_CLAIMS {
            self.proposal.without_claims()
        } else {
            None
        };
        let action = WithMetadata(self.metadata.as_ref(), unclaimed.as_ref().unwrap_or(&self.proposal));
        let request = codec::encode(&(&self.actor.on_behalf_of, &self.reason, preconditions, action));
        portcullis_audit::tree::sha256(&[&request])
    }
}

#[cfg(test)]
mod tests {
    use portcullis_machine::command::{CreateGrant, End};
    use portcullis_machine::{Operation, placeholder};
    use portcullis_model::Timestamp;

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
