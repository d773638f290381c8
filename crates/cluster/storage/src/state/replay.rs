//! Writes archived changes to a restored state, before any node uses it.
//!
//! A replay writes a record's effects and does not decide its command again, so the rows, the audit log and the state
//! hash become those of the original cluster.

use portcullis_machine::command::{DeleteWebhook, EraseSubject};
use portcullis_machine::metadata::WithMetadata;
use portcullis_machine::removal::{Conflict, Reapplication, Removal, Removals};
use portcullis_machine::{Change, Command, Effect, Outcome, Read, State, Unreadable, WebhookEffect, idp};
use portcullis_model::{Context, Object, Reason, Revision, TenantId, WebhookId};
use sha2::{Digest, Sha256};

use super::archive::ArchivedChange;
use super::reads::StoreError;
use super::source::Source;
use super::store::{ApplyError, Store};
use super::table::Global;
use super::tables::InUse;
use super::tables::cluster::CHANGE;
use crate::log::LogId;

/// An error from reapplying a change. The restored state must be discarded.
#[derive(Debug, thiserror::Error)]
pub enum ReapplyError {
    /// The restored state does not allow the change.
    #[error(transparent)]
    Conflict(#[from] Conflict),
    /// Something that names an erased subject cannot be ended.
    #[error("the erased subject remains in use: {0}")]
    InUse(InUse),
    #[error(transparent)]
    Apply(#[from] ApplyError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Unreadable(#[from] Unreadable),
}

impl Store {
    /// Writes an archived change at its own revision.
    ///
    /// # Panics
    ///
    /// If the change is not after the last applied entry.
    pub fn replay(&mut self, record: &ArchivedChange) -> Result<(), ApplyError> {
        let active = self.reads.active_version().map_err(portcullis_machine::Fatal::from)?;
        let id = LogId { term: self.applied.map_or(0, |id| id.term), index: record.change.revision.0 };
        self.record(id, &record.change, record.version.unwrap_or(active))
    }

    /// Returns the state hash as of the last applied entry.
    pub fn state_hash(&self) -> [u8; 32] {
        self.sum.to_bytes()
    }

    /// Returns the state as of the last applied entry.
    pub fn state(&self) -> &impl State {
        &self.reads
    }

    /// Returns whether this state lacks everything that a later change removed.
    pub fn finds_nothing(&self, later: &Change, removals: &[Removal]) -> Result<bool, StoreError> {
        let effects = Removals::reapplied(&self.reads, later, removals, &self.reapplication()?);
        Ok(effects.is_ok_and(|effects| effects.is_empty()) && !removals.iter().any(Removal::is_rotation))
    }

    /// Returns the effects of the next later change that removed access.
    pub fn removals(&self, removals: &mut Removals, later: &Change) -> Read<Vec<Removal>> {
        removals.of(&self.reads, later)
    }

    /// Reapplies removals of a later change at the next revision, with the actor and time of the last change. Returns
    /// whether that changed anything.
    pub fn reapply(&mut self, later: &Change, removals: &[Removal]) -> Result<bool, ReapplyError> {
        let effects = loop {
            let new = self.reapplication()?;
            let refusal = match Removals::reapplied(&self.reads, later, removals, &new) {
                Err(Conflict::Refused(refusal)) => refusal,
                result => break result?,
            };
            let (command, effects) =
                new.expiration(&self.reads, later, removals, &refusal)?.ok_or(Conflict::Refused(refusal))?;
            self.append_own(TenantId::system(), command, effects, "expired before a restore")?;
        };
        let changes = !effects.is_empty();
        if changes {
            self.append(later, WithMetadata(later.metadata.clone(), later.command.clone()), effects)?;
        }
        Ok(changes)
    }

    /// Deletes a webhook, even where a command would be refused: in a moving or importing tenant, or in a shard's `system`, which
    /// holds the webhooks of deleted tenants.
    pub fn delete_webhook(&mut self, tenant: TenantId, id: WebhookId) -> Result<(), ReapplyError> {
        let effects = vec![Effect::webhook(&tenant, &id, WebhookEffect::Delete)];
        self.append_own(tenant, Command::DeleteWebhook(DeleteWebhook { id }), effects, "restored without webhooks")
    }

    /// Erases a subject as the change `later` did. If that erasure was complete, first ends what names the subject.
    pub fn erase_again(
        &mut self,
        later: &Change,
        subject: &Object,
        last: bool,
        seen: &Removals,
    ) -> Result<(), ReapplyError> {
        let (mut rows, mut blockers) = self.naming(subject)?;
        if last && !blockers.is_empty() {
            let new = self.reapplication()?;
            let mut effects = Vec::new();
            for blocker in blockers {
                effects.extend(self.ending(subject, blocker, seen, &new)?);
            }
            let command =
                Command::EraseSubject(EraseSubject { subject: subject.clone(), rows: Vec::new(), last: false });
            self.append(later, WithMetadata(None, command), effects)?;
            (rows, blockers) = self.naming(subject)?;
            if let Some(Blocker::InUse(blocker)) = blockers.pop() {
                return Err(ReapplyError::InUse(blocker));
            }
        }
        let command = Command::EraseSubject(EraseSubject { subject: subject.clone(), rows: Vec::new(), last });
        self.append(
            later,
            WithMetadata(None, command),
            vec![Effect::EraseSubject { subject: subject.clone(), rows, last }],
        )
    }

    /// Returns the rows that mention a subject, and what keeps it from being erased.
    fn naming(&mut self, subject: &Object) -> Result<(Vec<Vec<u8>>, Vec<Blocker>), StoreError> {
        self.publish()?;
        let reader = self.reader();
        let mut rows = Vec::new();
        let mut blockers = Vec::new();
        let mut after = None;
        loop {
            let found = reader.named_in(subject, after.as_deref())?;
            rows.extend(found.rows);
            // The last step of an erasure deletes the not-before time.
            let in_use = found.in_use.into_iter().filter(|reference| !matches!(reference, InUse::NotBefore(_)));
            let in_use =
                in_use.chain(found.kept.into_iter().map(|(tenant, it)| InUse::Relationship(tenant, Box::new(it))));
            blockers
                .extend(in_use.map(Blocker::InUse).chain(found.deactivated_in.into_iter().map(Blocker::Deactivated)));
            after = found.next;
            if after.is_none() {
                return Ok((rows, blockers));
            }
        }
    }

    fn ending(
        &self,
        subject: &Object,
        blocker: Blocker,
        seen: &Removals,
        new: &Reapplication,
    ) -> Result<Vec<Effect>, Conflict> {
        let state = &self.reads;
        let subject = subject.clone();
        let reference = match blocker {
            Blocker::Deactivated(tenant) => return Ok(vec![Effect::DeleteDeactivation { tenant, subject }]),
            Blocker::InUse(reference) => reference,
        };
        Ok(Vec::from_iter(match reference {
            InUse::Grant(tenant, id) => new.revoked(state, &tenant, &id)?,
            InUse::Relationship(tenant, relationship) => {
                Some(Effect::DeleteRelationship { tenant, relationship: *relationship })
            }
            InUse::Lock(tenant, id) => {
                state.lock(&tenant, &id)?.map(|lock| Effect::DeleteLock { tenant, id, target: lock.target })
            }
            InUse::Risk(tenant) => Some(Effect::DeleteRisk { tenant, subject }),
            InUse::Entitlement(tenant, id) => return seen.latest_entitlement(state, &tenant, id, new),
            InUse::Request(tenant, id) => seen.closed_request(state, &tenant, id, new)?,
            InUse::AccessReview(tenant, id) => seen.latest_review(&tenant, id),
            InUse::External(tenant, external) => seen.latest_external(&tenant, external),
            InUse::Provisioned(tenant, kind, id) => Some(idp::Put::NoScimResource { kind, id }.in_tenant(&tenant)),
            InUse::Alias(tenant, alias, _) => Some(idp::Put::NoScimAlias(*alias).in_tenant(&tenant)),
            InUse::NotBefore(_) => None,
        }))
    }

    fn last_record(&self) -> Result<Change, StoreError> {
        let last = Revision(self.applied.map_or(0, |id| id.index));
        self.reads.require(&CHANGE, Global, last)
    }

    fn reapplication(&self) -> Result<Reapplication, StoreError> {
        let Change { revision, at, actor, .. } = self.last_record()?;
        Ok(Reapplication { revision: Revision(revision.0 + 1), at, actor })
    }

    /// Writes a new record that repeats no later change.
    fn append_own(
        &mut self,
        tenant: TenantId,
        command: Command,
        effects: Vec<Effect>,
        reason: &str,
    ) -> Result<(), ReapplyError> {
        let origin = Change { tenant, ..self.last_record()? };
        self.append_because(&origin, WithMetadata(None, command), effects, reason)
    }

    /// Writes a new record that names `later` as its origin.
    fn append(
        &mut self,
        later: &Change,
        command: WithMetadata<Context, Command>,
        effects: Vec<Effect>,
    ) -> Result<(), ReapplyError> {
        let reason = format!("reapplies revision {} of {}, after a restore", later.revision, later.at);
        self.append_because(later, command, effects, &reason)
    }

    /// Writes a new record in the tenant of `origin`, from which it also derives its salt.
    fn append_because(
        &mut self,
        origin: &Change,
        WithMetadata(metadata, command): WithMetadata<Context, Command>,
        effects: Vec<Effect>,
        reason: &str,
    ) -> Result<(), ReapplyError> {
        let Reapplication { revision, at, actor } = self.reapplication()?;
        let reason = Reason::new(reason).ok();
        let digest = Sha256::new().chain_update(origin.salt).chain_update(revision.0.to_be_bytes()).finalize();
        let salt = *digest.first_chunk().expect("INVARIANT: SHA-256 has 32 bytes");
        let tenant = origin.tenant.clone();
        let result = Ok(Outcome::Done);
        let change =
            Change { revision, tenant, actor, reason, at, salt, metadata, command, result, repeats: None, effects };
        Ok(self.replay(&ArchivedChange { change, version: None, is_altered: false })?)
    }
}

/// What must end before a subject can be erased.
enum Blocker {
    InUse(InUse),
    Deactivated(TenantId),
}
