//! Builds the audit log leaf for each change and appends it to the Merkle tree.

use portcullis_audit::{Leaf, Opening, tree};
use portcullis_machine::elevation::{Progress, Put};
use portcullis_machine::{Change, Direction, Effect, WebhookEffect, old_rules, shard};
use portcullis_model::{Actor, Alert, EventPlace, WebhookId};

use super::Batch;
use super::pseudonyms::{self, Names};
use crate::state::reads::StoreError;
use crate::state::source::Source;
use crate::state::table::Global;
use crate::state::tables::audit::{LEAF, LEAF_REASON, PREVIOUS, TREE_HASH, TREE_SIZE};
use crate::state::tables::cluster::CHANGE;
use crate::state::{audit_record, row};

/// The maximum number of effects that a leaf lists. The change record holds all of them.
const NAMED_MAX: usize = 8;

impl Batch<'_> {
    /// Appends the leaf for a change after its record has been written.
    pub(in crate::state) fn evidence(&mut self, change: &Change, version: u32) -> Result<(), StoreError> {
        let index = self.reads.get(&TREE_SIZE, Global, ())?.unwrap_or_default();
        let record = self.commit_to_record(change, version)?;
        let leaf = self.leaf(index, change, &record, version)?.to_bytes();
        let kept = |position| self.reads.require(&TREE_HASH, Global, position);
        for (position, hash) in tree::append(index, tree::leaf_hash(&leaf), kept)? {
            self.put(&TREE_HASH, Global, position, &hash)?;
        }
        self.put(&LEAF, Global, index, &leaf.into())?;
        let is_followed = |effect: &Effect| matches!(effect, Effect::Shard(shard::Put::Head { .. }));
        if change.effects.iter().any(is_followed) && self.may_prune_audit()? {
            self.keep_history_hash(change.revision, index + 1)?;
        }
        self.set(&TREE_SIZE, &(index + 1))
    }

    /// Stores the values that the change replaced, and returns the hash of the record's evidence.
    fn commit_to_record(&mut self, change: &Change, version: u32) -> Result<[u8; 32], StoreError> {
        let key = CHANGE.key(self.keys, Global, change.revision);
        let stored = self.reads.raw(&key)?.ok_or_else(|| StoreError::malformed(key.as_bytes()))?;
        if version < old_rules::PREVIOUS_VALUES {
            return Ok(tree::sha256(&[&stored]));
        }
        let previous = row::encode(self.revision, &self.previous);
        let digest = audit_record::digest(change, &key, &stored, row::value(&previous))?;
        if !std::mem::take(&mut self.previous).is_empty() {
            self.swap(None, &PREVIOUS.info, PREVIOUS.key(self.keys, Global, change.revision), None, Some(previous))?;
        }
        Ok(digest)
    }

    fn leaf(&mut self, index: u64, change: &Change, record: &[u8], version: u32) -> Result<Leaf, StoreError> {
        let reason = match change.reason.as_ref().map(ToString::to_string) {
            Some(reason) if version >= old_rules::PSEUDONYMS => Some(self.commit_to_reason(index, change, reason)?),
            reason => reason,
        };
        let mut names = Names::new(self, change, version);
        let mut touches = change.effects.iter().filter(|effect| is_listed_in_leaf(effect));
        let count = touches.clone().count() as u64;
        let first = touches.by_ref().take(NAMED_MAX).map(|effect| touched(effect, &mut names));
        let first = first.collect::<Result<_, _>>()?;
        let Actor { caller, on_behalf_of, verified } = &change.actor;
        let on_behalf_of = on_behalf_of.as_ref().map(|whom| names.actor(&change.actor, whom)).transpose()?;
        Ok(Leaf {
            index,
            revision: change.revision.0,
            time: change.at.to_string(),
            tenant: change.tenant.to_string(),
            caller: names.actor(&change.actor, caller)?.to_string(),
            on_behalf_of: on_behalf_of.map(|whom| whom.to_string()),
            verified: verified.to_string(),
            command: change.command.name().to_owned(),
            reason,
            refused: change.result.is_err(),
            repeats: change.repeats.map(|revision| revision.0),
            changes: first,
            changed: count,
            record: tree::hex(record),
        })
    }

    /// Stores a reason outside the leaf, and returns the commitment that replaces it in the leaf.
    fn commit_to_reason(&mut self, index: u64, change: &Change, reason: String) -> Result<String, StoreError> {
        let salt = pseudonyms::salt(change.salt, &format!("{index} {reason}"));
        let opening = Opening::new(&salt, reason, 0);
        self.put(&LEAF_REASON, Global, index, &(salt, opening.value.into_owned()))?;
        Ok(opening.stands.into_owned())
    }
}

/// Whether an effect is listed in the leaf. The state machine's internal bookkeeping is not.
pub(in crate::state) fn is_listed_in_leaf(effect: &Effect) -> bool {
    effect.describe().direction != Direction::Bookkeeping
}

/// Describes an effect for the leaf. This text is hashed and must never change.
fn touched(effect: &Effect, names: &mut Names<'_, '_>) -> Result<String, StoreError> {
    Ok(match effect {
        Effect::Cluster(id) => format!("cluster {id}"),
        Effect::ActiveVersion(version) => format!("version {version}"),
        Effect::AdmitNode(node) => format!("node {node} admitted"),
        Effect::RetireNode(node) => format!("node {node} retired"),
        Effect::PutTenant(tenant) => format!("tenant {}", tenant.id),
        Effect::DropTenant(tenant) => format!("tenant {tenant} deleted"),
        Effect::PutRole { role, .. } => format!("role {}", role.id),
        Effect::DeleteRole { role, .. } => format!("role {role} deleted"),
        Effect::PutGrant { grant, .. } => {
            let state: &str = (&grant.state).into();
            let scope = names.thing(&grant.scope, &grant.subject)?;
            let subject = names.subject(&grant.subject)?;
            format!("grant {} of {} on {scope} to {subject}: {state}", grant.id, grant.role)
        }
        Effect::PutRelationship { relationship, .. } => format!("relationship {}", names.relationship(relationship)?),
        Effect::PutTuple { tuple, .. } => format!("relationship {}", names.tuple(tuple)?),
        Effect::DeleteRelationship { relationship, .. } => {
            format!("relationship {} deleted", names.relationship(relationship)?)
        }
        Effect::PutSchema { .. } => "schema".to_owned(),
        Effect::PutQuotas { tenant, .. } => format!("quotas of {tenant}"),
        Effect::PutNotBefore { subject, time } => format!("not before {time} for {}", names.somebody(subject)?),
        Effect::PutLock { lock, .. } => format!("lock {} on {}", lock.id, names.subject(lock.target.as_subject())?),
        Effect::DeleteLock { id, target, .. } => {
            format!("lock {id} on {} deleted", names.subject(target.as_subject())?)
        }
        Effect::PutDeactivation { deactivation, .. } => {
            format!("{} deactivated", names.somebody(&deactivation.subject)?)
        }
        Effect::DeleteDeactivation { subject, .. } => format!("{} reactivated", names.somebody(subject)?),
        Effect::PutRisk { risk, .. } => format!("risk score of {}: {}", names.somebody(&risk.subject)?, risk.score),
        Effect::DeleteRisk { subject, .. } => format!("risk score of {} deleted", names.somebody(subject)?),
        Effect::PutRoute { route, .. } => format!("route rule {}", route.id()),
        Effect::DeleteRoute { id, .. } => format!("route rule {id} deleted"),
        Effect::Leases(_) => "leases".to_owned(),
        Effect::Shard(put) => put.text(),
        Effect::Move { tenant, put } => put.text(tenant),
        Effect::LeaderPreference(regions) => {
            format!("leader preference [{}]", regions.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "))
        }
        Effect::HistoryRetention { seconds } => format!("history kept for {seconds} s"),
        Effect::HistoryFloor(revision) => format!("history before {revision} deleted"),
        Effect::PruneAudit { before } => format!("pruning of the audit log before leaf {before}"),
        Effect::PruneChanges { upto, .. } => format!("change records up to {upto} pruned"),
        Effect::Import { tenant, progress } => {
            let imported = progress.imported;
            let content = progress.content;
            format!("import {} into {tenant}: {imported} of {} records", tree::hex(&content.checksum), content.records)
        }
        Effect::Trust(_) => "authorities and join tokens".to_owned(),
        Effect::SigningKeys(keys) => {
            let signs = keys.keys.last().map(|key| tree::hex(&key.public));
            format!("signing key {}", signs.unwrap_or_default())
        }
        Effect::WitnessHead(head) => {
            format!("head of {} with {} leaves: {}", head.log, head.size, tree::hex(&head.root))
        }
        Effect::Webhook { id, effect, .. } => match effect {
            WebhookEffect::Put(_) => format!("webhook {id}"),
            WebhookEffect::Delete => format!("webhook {id} deleted"),
            WebhookEffect::Told(_) => format!("webhook {id} told"),
            WebhookEffect::Discarded { first, last } => {
                format!("webhook {id} may have discarded the grants of revisions {first} to {last}")
            }
            WebhookEffect::PutLetter(letter) => dead_letter(id, letter.place),
            WebhookEffect::DeleteLetter(position) => format!("{} deleted", dead_letter(id, *position)),
        },
        Effect::Idp { put, .. } => put.text(),
        Effect::OpenFga { put, .. } => put.text(),
        Effect::Elevation { put, .. } => elevated(put, names)?,
        Effect::EraseSubject { subject, last: true, .. } => format!("{} erased", names.somebody(subject)?),
        Effect::EraseSubject { subject, rows, last: false } => {
            format!("{} erased from {} rows", names.somebody(subject)?, rows.len())
        }
        Effect::Alert { alert, .. } => {
            let Alert { rule, subject, with, times } = &**alert;
            let with = with.as_ref().map(|with| names.thing(with, subject)).transpose()?;
            let with = with.map_or_default(|with| format!(" with {with}"));
            format!("alert {rule} about {}{with}, {times} seen", names.subject(subject)?)
        }
        Effect::RightsReduced(_)
        | Effect::HoldingsReduced(..)
        | Effect::Remember { .. }
        | Effect::Forget { .. }
        | Effect::TokenGroups { .. } => {
            unreachable!("INVARIANT: leaves omit bookkeeping")
        }
    })
}

fn dead_letter(webhook: &WebhookId, EventPlace { revision, effect }: EventPlace) -> String {
    format!("dead letter {revision}.{effect} of webhook {webhook}")
}

fn elevated(put: &Put, names: &mut Names<'_, '_>) -> Result<String, StoreError> {
    Ok(match put {
        Put::Entitlement(entitlement) => format!("entitlement {}", entitlement.id),
        Put::NoEntitlement(id) => format!("entitlement {id} deleted"),
        Put::Request(request) => {
            let state: &str = (&request.state).into();
            format!("access request {}: {state}", request.id)
        }
        Put::Terms(terms) => format!("terms of grant {}", terms.grant),
        Put::Separation(separation) => format!("separation {}", separation.id),
        Put::NoSeparation(id) => format!("separation {id} deleted"),
        Put::ElevatedOnly(role) => format!("role {role} counts only where it was asked for"),
        Put::NotElevatedOnly(role) => format!("role {role} counts wherever it was granted"),
        Put::External(external) => {
            format!("external subject {} until {}", names.somebody(&external.subject)?, external.until)
        }
        Put::NoExternal(subject) => format!("external subject {} deleted", names.somebody(subject)?),
        Put::Strict(id, _) => format!("entitlement {id} is strict"),
        Put::NotStrict(id) => format!("entitlement {id} is not strict"),
        Put::StrictRequest(state) => match &state.renews {
            Some(grant) => format!("access request {} renews grant {grant}", state.request),
            None if names.version >= old_rules::APPROVED_PERMISSIONS => {
                format!("approval state of access request {}", state.request)
            }
            None => format!("strict state of access request {}", state.request),
        },
        Put::Target(target) if target.error.is_some() => format!("target {} is failing", target.id),
        Put::Target(target) => format!("target {}", target.id),
        Put::NoTarget(id) => format!("target {id} deleted"),
        Put::Mirror(mirror) => {
            let progress = match mirror.progress {
                Progress::Adding => "is being added to",
                Progress::Added => "is usable in",
                Progress::Failed(_) => "could not be added to",
            };
            format!("grant {} {progress} target {}", mirror.grant, mirror.target)
        }
        Put::NoMirror(target, grant) => format!("grant {grant} removed from target {target}"),
        Put::RequestKeepAlive(id, ms) => format!("access request {id} asks for a keep-alive of {ms} ms"),
        Put::RequestGroups(row) => format!("token groups of access request {}", row.request),
        Put::RequestTerms(terms) => format!("terms of access request {}", terms.request),
        Put::AccessReview(review) => format!("access review {}", review.id),
        Put::ReviewedGrant(item) => format!("grant {} in access review {}", item.grant, item.review),
    })
}
