//! Reports what a restore to an earlier point does, and finds its losses.
//!
//! A log cannot tell what people would have done without a mistake, so this compares three states and leaves the decision to the
//! operator: the one at the restore point, the last archived one, and the restored one with its reapplied changes.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_backup::archive::Later;
use portcullis_cli::{Output, values};
use portcullis_machine::command::Update;
use portcullis_machine::membership::{Graph, LockReach};
use portcullis_machine::shard::Records;
use portcullis_machine::shard::moves::{ListedMove, MovePhase, Stage};
use portcullis_machine::{Change, Effect, State};
use portcullis_model::{Clock, GroupId, Lock, Revision, TenantId};
use portcullis_node::Rebuild;
use portcullis_storage::state::{Options, Store};
use serde_json::json;
use tempfile::TempDir;

use super::regained::Regained;
use super::{Kind, Loss, report};
use crate::command::recovery_goal::Goal;

/// Limits the in-memory index of each of the three states. A tenant that does not fit is reported as not compared.
const MEMORY_BUDGET_BYTES: u64 = 256 * 1_024 * 1_024;

/// A copy of the state at the restore point.
pub(in crate::command) struct Rewind {
    // Field order matters: the database must be closed before its folder is deleted.
    point: Store,
    folder: TempDir,
    options: Options,
}

/// The later changes, and what became of those that removed access.
#[derive(Clone, Copy)]
pub(in crate::command) struct Choices<'a> {
    pub(in crate::command) later: &'a Later,
    pub(in crate::command) chosen: &'a BTreeSet<Revision>,
    pub(in crate::command) skipped: &'a BTreeSet<Revision>,
    /// The skipped changes that `--except` names.
    pub(in crate::command) excepted: &'a BTreeSet<Revision>,
    /// The changes, chosen or not, that find nothing to remove in the restored state.
    pub(in crate::command) unmatched: &'a BTreeSet<Revision>,
}

struct Review<'a> {
    output: Output,
    choices: Choices<'a>,
    goal: &'a Goal,
    point: &'a Store,
    last: &'a Store,
    restored: &'a Store,
}

impl Rewind {
    /// Copies the staged state, which must not have its new identity yet.
    pub(in crate::command) fn begin(rebuild: &mut Rebuild, group: GroupId) -> anyhow::Result<Self> {
        let folder = tempfile::tempdir_in(rebuild.staged_dir())?;
        let options = Options { memory_budget_bytes: MEMORY_BUDGET_BYTES, ..Options::new(group) };
        let point = copy(rebuild.store(), &folder.path().join("point"), &options)?;
        Ok(Self { point, folder, options })
    }

    /// Prints the report on the state that is about to be committed, and returns the losses.
    pub(in crate::command) fn review(
        mut self,
        output: Output,
        rebuild: &mut Rebuild,
        goal: &Goal,
        choices: Choices<'_>,
    ) -> anyhow::Result<Vec<Loss>> {
        let restored = copy(rebuild.store(), &self.folder.path().join("restored"), &self.options)?;
        let mut last = copy(&mut self.point, &self.folder.path().join("last"), &self.options)?;
        let mut changed = BTreeSet::new();
        choices.later.records::<anyhow::Error>(&mut |record| {
            changed.insert(record.change.tenant.clone());
            changed.extend(record.change.effects.iter().filter_map(Effect::item).map(|(tenant, _)| tenant.clone()));
            Ok(last.replay(record)?)
        })?;
        last.publish()?;

        let review = Review { output, choices, goal, point: &self.point, last: &last, restored: &restored };
        let mut losses = review.departures()?;
        choices.later.records::<anyhow::Error>(&mut |record| {
            let change = &record.change;
            if choices.chosen.contains(&change.revision) {
                review.show_unmatched(change)?;
                review.show_unlocked(change)?;
            } else if choices.skipped.contains(&change.revision) {
                losses.extend(review.not_undone(change)?);
            }
            Ok(())
        })?;
        let mut tenants = Vec::new();
        for tenant in changed {
            // A restored shard takes `system` from the root.
            let is_copy = matches!(goal, Goal::Shard(_)) && tenant == TenantId::system();
            if !is_copy && restored.state().has_tenant(&tenant)? && !review.has_left(&tenant)? {
                tenants.push(tenant);
            }
        }
        let regained = Regained::compare(&last, &restored, tenants, choices)?;
        regained.show(output);
        losses.extend(regained.against_intent(&mut self.point)?);
        Ok(losses.into_iter().map(|loss| loss.kind.loss(choices.later.mask(loss.text))).collect())
    }
}

fn copy(store: &mut Store, path: &std::path::Path, options: &Options) -> anyhow::Result<Store> {
    store.copy_to(path)?;
    Ok(Store::open(path, options, &mut |_| ())?)
}

impl Review<'_> {
    /// Finds the tenants that moved to a shard that the restored root will not wait for. Any other shard reports its newer copy.
    fn departures(&self) -> anyhow::Result<Vec<Loss>> {
        let Goal::Cluster(awaited) = self.goal else { return Ok(Vec::new()) };
        let restored = self.restored.state();
        let mut losses = Vec::new();
        for ListedMove { tenant_move, phase } in self.last.state().listed_moves()? {
            let tenant = &tenant_move.tenant;
            let shard = if phase == MovePhase::Cancelled { tenant_move.from } else { tenant_move.to };
            if let Some(shard) = self.last.state().listed_shard(shard)?
                && !awaited.contains(&shard.name)
                && self.point.state().listed_move(tenant)?.is_none_or(|known| known.tenant_move != tenant_move)
                && (restored.has_tenant(tenant)? || restored.placement(tenant)?.is_some())
            {
                losses.push(Kind::MovedTenants.loss(format!(
                    "tenant `{tenant}` moved to shard `{}` after `--to`, and loses its later revocations unless you name that shard \
                     in `--lost-shards` and restore it too",
                    shard.name
                )));
            }
        }
        Ok(losses)
    }

    /// Returns whether the tenant moved away after the restore point.
    fn has_left(&self, tenant: &TenantId) -> anyhow::Result<bool> {
        let transit = self.last.state().transit(tenant)?;
        Ok(transit != self.point.state().transit(tenant)?
            && transit.is_some_and(|transit| matches!(transit.stage, Stage::Fenced { .. } | Stage::Left)))
    }

    /// Returns a loss if skipping a change does not undo it, so that the restore would cost the later additions for nothing.
    fn not_undone(&self, change: &Change) -> anyhow::Result<Option<Loss>> {
        let Change { revision, tenant, .. } = change;
        let loss =
            |why: String| Some(Kind::UndoesNothing.loss(format!("revision {revision} is not undone, because {why}")));
        for effect in &change.effects {
            if let (Effect::DropTenant(deleted), Goal::Shard(place)) = (effect, self.goal)
                && let Some(expected) = place.expected_tenants()
                && (!expected.contains(deleted) || self.last.state().has_tenant(deleted)?)
            {
                return Ok(loss(format!("the root knows that tenant `{deleted}` was deleted, and drops it again")));
            }
        }
        Ok(if !self.choices.excepted.contains(revision) {
            None
        } else if self.choices.unmatched.contains(revision) {
            loss(format!("the restored state lacks what it removed in tenant `{tenant}`"))
        } else if self.has_left(tenant)? {
            loss(format!("tenant `{tenant}` has since moved to another shard, whose newer copy takes precedence"))
        } else {
            None
        })
    }

    /// Names a reapplied change, or those of its parts, that found nothing to remove.
    #[expect(clippy::wildcard_enum_match_arm, reason = "other unmatched effects are reported as the whole change")]
    fn show_unmatched(&self, change: &Change) -> anyhow::Result<()> {
        let Change { revision, tenant, .. } = change;
        let mut items = Vec::new();
        for effect in &change.effects {
            match effect {
                Effect::PutGrant { tenant, grant }
                    if !grant.state.is_live() && self.point.state().grant(tenant, &grant.id)?.is_none() =>
                {
                    items.push(format!("grant {} of {} on {} to {}", grant.id, grant.role, grant.scope, grant.subject));
                }
                Effect::DeleteRelationship { tenant, relationship }
                    if !self.point.state().has_relationship(tenant, relationship)? =>
                {
                    items.push(relationship.to_string());
                }
                _ => {}
            }
        }
        if items.is_empty() && self.choices.unmatched.contains(revision) {
            items.push("the whole change".to_owned());
        }
        for item in items.into_iter().map(|item| self.choices.later.mask(item)) {
            report(
                self.output,
                &if self.output == Output::Json {
                    json!({ "unmatchedRemoval": { "revision": revision.0, "tenant": tenant.to_string(), "item": item } })
                    .to_string()
                } else {
                    format!("revision {revision} found nothing to remove in tenant {tenant}: {item}")
                },
            );
        }
        Ok(())
    }

    /// Names what a reapplied deletion takes out of a lock that was lifted later. Lock `folder:a` at revision 10, lift the lock at 11,
    /// and delete the folder at 12. A restore to 10 has the lock again, but the folder's documents are no longer under it.
    fn show_unlocked(&self, change: &Change) -> anyhow::Result<()> {
        let Change { revision, tenant, .. } = change;
        let kept = self.last.state().locks(tenant)?;
        let is_returned = |lock: &&Lock| {
            lock.end.is_none_or(|end| end > values::now()) && kept.iter().all(|it| it.target != lock.target)
        };
        let restored = Graph::new(self.restored.state(), tenant, Clock { reading: values::now(), error_ms: 0 })?;
        for lock in self.restored.state().locks(tenant)?.iter().filter(is_returned) {
            let reach =
                LockReach::new(self.point.state(), tenant, Arc::new([lock.clone()].into_iter().collect()), &[])?;
            for effect in &change.effects {
                if let Effect::DeleteRelationship { relationship, .. } = effect
                    && let Some((_, left)) =
                        reach.left_by(self.point.state(), &Update::Delete(relationship.clone()), &restored)?
                {
                    let object = self.choices.later.mask(left.to_string());
                    let id = lock.id.to_string();
                    report(
                        self.output,
                        &if self.output == Output::Json {
                            let found = json!({ "revision": revision.0, "tenant": tenant.to_string(), "object": object, "lock": id });
                            json!({ "outsideLock": found }).to_string()
                        } else {
                            format!(
                                "revision {revision} leaves {object} outside the restored lock {id} in tenant {tenant}"
                            )
                        },
                    );
                }
            }
        }
        Ok(())
    }
}
