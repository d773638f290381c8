//! The background tasks of the leaders, as in the `shards` module of the `node` crate.

use portcullis_machine::memory::Memory;
use portcullis_machine::shard::copy::{Row, Rows};
use portcullis_machine::shard::moves::{
    AdvanceMove, Batch, Cursor, ListedMove, Move, MovePhase, MoveStep, ReceiveRows, Stage, StepMove, TakeOver,
};
use portcullis_machine::shard::recovery::{
    Assignment, Decision, Evidence, Loss, Plan, Reconcile, Recoveries, Report, Round, directory,
};
use portcullis_machine::shard::{CopySystem, Phase, Put, Records, ShardCommand};
use portcullis_machine::{Change, Command, Effect, State};
use portcullis_model::{GrantFilter, GroupId, Revision, TenantId, TupleFilter};

use super::Mutant;
use super::cluster::{Cluster, Group, ROOT};
use super::properties::{FINISHES, Violation};

const STEPS_MAX: usize = 200;

impl Cluster {
    /// Runs the tasks until none has anything to do.
    pub(super) fn settle(&mut self) -> Result<(), Violation> {
        for _ in 0..STEPS_MAX {
            if !self.step()? {
                return Ok(());
            }
        }
        Err(Violation(FINISHES, "the tasks never end".to_owned()))
    }

    /// Takes one step, and returns whether there was one. The destinations go first, because they do not wait for the root.
    pub(super) fn step(&mut self) -> Result<bool, Violation> {
        let shards: Vec<GroupId> = self.groups.keys().copied().collect();
        let has_stepped = self.recover()
            || self.copy_everywhere()
            || shards.iter().any(|shard| self.pull(*shard))
            || self.root().listed_moves().unwrap().into_iter().any(|listed| self.supervise(&listed));
        self.check_always()?;
        Ok(has_stepped)
    }

    pub(super) fn copy_everywhere(&mut self) -> bool {
        let follows = |shard: &GroupId| *shard != ROOT && Some(*shard) != self.lagging;
        let shards: Vec<GroupId> = self.groups.keys().copied().filter(follows).collect();
        shards.into_iter().filter(|shard| self.copy(*shard)).count() > 0
    }

    /// Gives a shard a dump of the root.
    fn copy(&mut self, shard: GroupId) -> bool {
        let (root, own) = (self.root(), &self.groups[&shard].state);
        let (position, continues) =
            (root.shard_head().unwrap().unwrap(), own.shard_progress().unwrap().unwrap().position);
        let recovery = root.root_recovery().unwrap().unwrap_or_default();
        let listed = root.shards().unwrap().into_iter().find(|listed| listed.id == shard);
        let is_reconciled =
            listed.is_some_and(|it| it.state == Phase::Serving && !recovery.awaited().contains(&it.name));
        if position <= continues || !is_reconciled || !recovery.running.is_empty() || !self.may_follow(shard) {
            return false;
        }
        let mut rows = dump(root, shard).changed_from(dump(own, shard)).into_vec();
        rows.push(Row::History(self.groups[&ROOT].history_hash(position)));
        let removals = self.groups[&ROOT].removals.clone();
        self.group(shard).removals.extend(removals);
        self.propose(shard, ShardCommand::CopySystem(CopySystem { continues, position, reduces_rights: true, rows }))
    }

    fn supervise(&mut self, ListedMove { tenant_move, phase }: &ListedMove) -> bool {
        let root = self.root();
        let is_recovering =
            |shard: &GroupId| root.shards().unwrap().iter().any(|it| it.id == *shard && it.state == Phase::Recovering);
        if phase.is_finished()
            || root.root_recovery().unwrap().is_some_and(|recovery| recovery.is_pending())
            || root.recoveries().unwrap().disputes.contains_key(&tenant_move.tenant)
            || [tenant_move.from, tenant_move.to].iter().any(is_recovering)
        {
            return false;
        }
        let before = self.revisions();
        if let Some(phase) = self.next_phase(tenant_move, *phase) {
            self.note(format!("move {} of {} is {phase:?}", tenant_move.id, tenant_move.tenant));
            self.propose(
                ROOT,
                ShardCommand::AdvanceMove(AdvanceMove {
                    tenant: tenant_move.tenant.clone(),
                    id: tenant_move.id,
                    phase,
                }),
            );
        }
        self.revisions() != before
    }

    /// Takes at most one step in a shard, so that each state in between can be lost.
    fn next_phase(&mut self, tenant_move: &Move, phase: MovePhase) -> Option<MovePhase> {
        let placed = self.root().shard_head().unwrap().unwrap();
        let is_cancelled = |cluster: &mut Self| {
            Some(matches!(
                cluster.take(tenant_move.from, tenant_move, MoveStep::Cancel)?,
                None | Some(Stage::Cancelled | Stage::Left)
            ))
        };
        if phase == MovePhase::Releasing {
            self.take(tenant_move.to, tenant_move, MoveStep::Settle(placed))?;
            self.take(tenant_move.from, tenant_move, MoveStep::Release(placed))?;
            return Some(MovePhase::Done);
        }
        if phase == MovePhase::Cancelling && is_cancelled(self)? {
            self.take(tenant_move.to, tenant_move, MoveStep::Discard)?;
        }
        match self.take(tenant_move.to, tenant_move, MoveStep::Arrive)? {
            Some(Stage::Arrived | Stage::Settled) => Some(MovePhase::Releasing),
            None | Some(Stage::Cancelled) if is_cancelled(self)? => Some(MovePhase::Cancelled),
            Some(Stage::Cancelled) => self.take(tenant_move.from, tenant_move, MoveStep::Resume(placed)).and(None),
            _ => None,
        }
    }

    /// Takes the next step of a move into a shard.
    fn pull(&mut self, shard: GroupId) -> bool {
        let before = self.revisions();
        for transit in self.groups[&shard].state.transits().unwrap() {
            let (tenant_move, Stage::Arriving(transfer)) = (&transit.tenant_move, &transit.stage) else { continue };
            // A destination that has all rows up to the fence needs the source no more.
            let fence = self.fences.get(&tenant_move.id).copied().filter(|fence| transfer.has_reached(*fence));
            let step = if let Some(fence) = fence {
                ShardCommand::TakeOver(TakeOver { id: tenant_move.id, fence, webhooks: Vec::new(), events: Vec::new() })
            } else {
                let Some(stage) = self.take(tenant_move.from, tenant_move, MoveStep::Leave) else { continue };
                let (Some(Stage::Leaving { since, .. } | Stage::Fenced { since, .. }), source) =
                    (&stage, &self.groups[&tenant_move.from])
                else {
                    self.take(shard, tenant_move, MoveStep::Discard);
                    continue;
                };
                if transfer.batches > 0 && matches!(stage, Some(Stage::Leaving { .. })) {
                    self.take(tenant_move.from, tenant_move, MoveStep::Fence(Vec::new()));
                    continue;
                }
                if let Some(Stage::Fenced { fence, .. }) = stage {
                    self.fences.insert(tenant_move.id, fence);
                }
                let roles = source.state.roles(&tenant_move.tenant).into_iter();
                let rows = roles.map(|role| Effect::PutRole { tenant: tenant_move.tenant.clone(), role }).collect();
                let reached = source.revision;
                let next = Cursor { since: *since, table: None, key: Vec::new(), reached, last_watched: reached };
                let batch = Batch { rows, thresholds: Vec::new(), next };
                ShardCommand::ReceiveRows(ReceiveRows { id: tenant_move.id, continues: transfer.batches, batch })
            };
            let is_takeover = matches!(step, ShardCommand::TakeOver(_));
            // A busy shard has revisions to spare for the translated ones.
            self.group(shard).revision.0 += 1;
            if self.group(shard).apply(&tenant_move.tenant, Command::Shard(Box::new(step))) {
                self.note(format!(
                    "shard {shard} {} {}",
                    if is_takeover { "takes over" } else { "copies" },
                    tenant_move.tenant
                ));
                self.back_up(shard);
            }
        }
        self.revisions() != before
    }

    /// Returns a shard's stage in a move if the step is not due, and `None` if it took the step or does not answer.
    #[expect(clippy::option_option, reason = "a shard may answer that it has no stage")]
    fn take(&mut self, shard: GroupId, tenant_move: &Move, step: MoveStep) -> Option<Option<Stage>> {
        if shard != ROOT && self.root().shards().unwrap().iter().all(|it| it.id != shard || it.is_deleted()) {
            return Some(Some(Stage::Cancelled));
        }
        let group = self.groups.get(&shard)?;
        let is_serving = match group.state.shard_progress().unwrap() {
            Some(progress) => progress.is_serving,
            None => group.state.root_recovery().unwrap().is_none_or(|recovery| recovery.running.is_empty()),
        };
        let step = StepMove { tenant_move: tenant_move.clone(), step };
        if !(is_serving || (shard == ROOT && step.step == MoveStep::Discard)) {
            return None;
        }
        if !step.is_due(group.state.transit(&tenant_move.tenant).unwrap().as_ref()) {
            return Some(group.stage(tenant_move));
        }
        let (event, mut changed) =
            (format!("shard {shard}: {:?} in move {}", step.step, tenant_move.id), Group::clone(group));
        if changed.step(ShardCommand::StepMove(step)) {
            *self.group(shard) = changed;
            self.note(event);
            self.back_up(shard);
        }
        None
    }

    fn recover(&mut self) -> bool {
        let Some(round) = Round::begin(self.root()).unwrap() else { return false };
        let mut evidence = Evidence::default();
        for shard in round.shards_to_ask().map(|shard| shard.id).chain([ROOT]) {
            evidence.reports.extend(self.groups.get(&shard).map(|group| (shard, group.report())));
        }
        if !round.awaited(&evidence).is_empty() {
            return false;
        }
        for shard in round.copies_needed(&evidence) {
            let mut rows = dump(&self.groups[&shard].state, shard).into_vec();
            rows.retain(Row::is_evidence);
            if self.has_old_copies || self.has(Mutant::IgnoresGenerations) {
                rows.retain(|row| !matches!(row, Row::Owner(..)));
            }
            evidence.copies.insert(shard, rows);
        }
        if let Some((_, position)) = round.newest(&evidence)
            && !self.has(Mutant::ForgetsOwnChanges)
        {
            let later = self.groups[&ROOT].log.iter().filter(|change| change.revision > position);
            evidence.add_own(self.root(), position, later.map(|change| Ok(Change::clone(change)))).unwrap();
        }
        if self.has(Mutant::TrustsPositions) {
            let newest = round.newest(&evidence).map(|(shard, _)| shard);
            evidence.copies.retain(|shard, _| *shard == ROOT || Some(*shard) == newest);
        }
        if self.has(Mutant::KeepsOrphans) {
            for report in evidence.reports.values_mut() {
                report.claim.transits.retain(|_, transit| !matches!(transit.stage, Stage::Arriving(_)));
            }
        }
        // No shard follows a reverted root here, so a refusal would stop a recovery without cause.
        if self.mutant.is_none() {
            assert_eq!(round.require_one_history(&evidence), Ok(()), "{:?}", self.trace());
        }
        match round.plan(&evidence) {
            Plan::Wait => return false,
            Plan::Discard(moves) => {
                for tenant_move in &moves {
                    self.take(tenant_move.to, tenant_move, MoveStep::Discard);
                }
            }
            Plan::Decide(mut decision, losses) => {
                self.tamper(&mut decision, &losses, &evidence);
                self.note(describe(&evidence, &decision, &losses));
                let before = self.root().clone();
                assert!(self.propose(ROOT, ShardCommand::Reconcile(Reconcile::Decision(decision))), "{}", self.trace());
                let adopted = evidence.copies.keys().flat_map(|shard| self.groups[shard].removals.clone());
                let adopted: Vec<_> = adopted.collect();
                self.group(ROOT).removals.extend(adopted);
                return *self.root() != before;
            }
        }
        true
    }

    fn tamper(&self, decision: &mut Decision, losses: &[(TenantId, Loss)], evidence: &Evidence) {
        match self.mutant {
            Some(Mutant::KeepsOwnRights) => decision.rows.clear(),
            Some(Mutant::MatchesByName) if losses.iter().any(|(_, loss)| matches!(loss, Loss::Right(_))) => {
                let newest = evidence.copies.iter().filter(|(shard, _)| **shard != ROOT);
                let newest = newest.max_by_key(|(shard, _)| evidence.reports[shard].claim.position);
                decision.rows.extend(
                    newest
                        .into_iter()
                        .flat_map(|(_, rows)| rows)
                        .filter(|row| matches!(row, Row::Relationship(..)))
                        .cloned(),
                );
            }
            Some(Mutant::WithholdsNothing) => decision.recoveries.disputes.clear(),
            Some(Mutant::RootKeepsCopy) => decision.dropped.retain(|tenant| decision.created.contains(tenant)),
            Some(Mutant::ForgetsGaps) => decision.recoveries.gaps.clear(),
            Some(Mutant::ForgetsRollbacks) => decision.recoveries.rollbacks.clear(),
            _ => {}
        }
    }

    fn revisions(&self) -> Vec<Revision> {
        self.groups.values().map(|group| group.revision).collect()
    }
}

impl Group {
    pub(super) fn report(&self) -> Report {
        Report::read(&self.state, self.revision, self.gaps.clone()).unwrap()
    }

    fn stage(&self, tenant_move: &Move) -> Option<Stage> {
        self.state
            .transit(&tenant_move.tenant)
            .unwrap()
            .filter(|transit| transit.tenant_move.id == tenant_move.id)
            .map(|transit| transit.stage)
    }
}

fn describe(evidence: &Evidence, decision: &Decision, losses: &[(TenantId, Loss)]) -> String {
    let mut lines = Vec::new();
    for (shard, Report { claim, .. }) in &evidence.reports {
        let tenants = claim.tenants.iter().map(|(tenant, it)| format!("{tenant} of {}, {:?}", it.generation, it.rank));
        let moves = claim
            .transits
            .values()
            .map(|it| format!("{} {:.9} in {}", it.tenant_move.tenant, format!("{:?}", it.stage), it.tenant_move.id));
        lines.push(format!(
            "  shard {shard} at {}: {}",
            claim.position,
            tenants.chain(moves).collect::<Vec<_>>().join(", ")
        ));
    }
    for Assignment { tenant, after, .. } in &decision.owners.assignments {
        lines.push(format!("  {tenant} goes to {:?}, {:?}", after.owner, after.listed.as_ref().map(|it| it.phase)));
    }
    let Recoveries { disputes, rollbacks, .. } = &decision.recoveries;
    lines.push(format!("  disputes {disputes:?}, rollbacks {rollbacks:?}, losses {losses:?}"));
    lines.join("\n")
}

/// Returns the whole copy of a shard, as the root or that shard has it.
fn dump(state: &Memory, shard: GroupId) -> Rows {
    let system = TenantId::system;
    let is_root = state.shard_progress().unwrap().is_none();
    let owners = if is_root { directory(state).unwrap() } else { state.owners().clone() };
    let mut puts = vec![Put::Recoveries(state.recoveries().unwrap().into())];
    puts.extend(state.shards().unwrap().into_iter().map(|listed| Put::Shard(listed.into())));
    puts.extend(state.placements().unwrap().into_iter().map(Put::Placement));
    puts.extend(owners.into_iter().map(|(tenant, owner)| Put::Owner(tenant, Some(owner))));
    let roles = state.roles(&system()).into_iter().map(|role| Effect::PutRole { tenant: system(), role });
    let grants = state.live_grants(&system(), &GrantFilter::default(), usize::MAX).unwrap().into_iter();
    let grants = grants.map(|grant| Effect::PutGrant { tenant: system(), grant: grant.into() });
    let parents = state.relationships(&system(), &TupleFilter::default(), usize::MAX).unwrap().into_iter();
    let parents = parents.map(|relationship| Effect::PutRelationship { tenant: system(), relationship });
    let effects = puts.into_iter().map(Effect::Shard).chain(roles).chain(grants).chain(parents);
    effects.filter_map(|effect| Row::of(&effect, shard)).collect()
}
