//! A shard that copies the root as its leader does, and what must hold for it.

use std::collections::BTreeSet;
use std::fmt::Debug;

use portcullis_machine::Refusal;
use portcullis_machine::shard::copy::{Row, Rows};
use portcullis_machine::shard::{self, CopySystem, Phase, Progress, Records, ShardCommand, is_block};
use portcullis_model::{Deactivation, Grant, GrantFilter, Lock, Role, TupleFilter};

use super::*;
use crate::resident::PendingOverlay;
use crate::state::Supply;

/// A relationship that the shard writes in its own tenants.
const OWN: &str = "group:own#member@user:own";
const UNSTAMPED: Revision = Revision(0);

pub(super) struct Follower {
    pub(super) bench: Bench,
    pub(super) blocks: BTreeSet<Object>,
    id: GroupId,
    /// The time up to which the shard has ended what was due. It may be ahead of the root's.
    horizon: Timestamp,
    /// The generations of the tenants that the shard has deleted.
    deleted: BTreeSet<Revision>,
    /// The generations of the tenants that hold [`OWN`].
    written: BTreeSet<Revision>,
    /// A batch that is still on its way, or was applied and may be proposed again.
    late: Option<Batch>,
}

#[derive(Clone)]
struct Batch {
    copy: CopySystem,
    is_dump: bool,
    /// Whether the root reduced rights since the position that the batch continues.
    follows_reduction: bool,
    at: Timestamp,
}

impl Follower {
    pub(super) fn new(id: GroupId, memory_budget_bytes: u64) -> Self {
        let mut bench = Bench::within(memory_budget_bytes);
        assert!(run(&mut bench, NOW, &format!("version 1\nshard initialise {} {} 2", ClusterId([9; 16]), id.0)));
        Self { bench, blocks: [].into(), id, horizon: NOW, deleted: [].into(), written: [].into(), late: None }
    }

    /// Applies one of the shard's own commands.
    pub(super) fn step(&mut self, root: &Root, rng: &mut TestRng, coverage: &mut Coverage) {
        let (now, name) = (root.now, rng.one_of(&TENANTS));
        let generation = self.bench.store.reads.placement(&tenant(name)).unwrap().map(|placed| placed.generation);
        match rng.below(20) {
            0..7 => {
                self.horizon = self.horizon.max(now.plus_ms(rng.one_of(&[0, 0, 3_000])));
                coverage.count("the shard ends something by itself", expire(&mut self.bench, now, self.horizon));
            }
            7..9 => {
                let caller = rng.one_of(&CALLERS);
                assert!(run(&mut self.bench, now, &format!("shard block {caller}")));
                self.blocks.insert(caller.parse().unwrap());
            }
            9..12 => {
                for caller in std::mem::take(&mut self.blocks) {
                    assert!(run(&mut self.bench, now, &format!("shard unblock {caller}")));
                }
            }
            12..15 if run(&mut self.bench, now, &format!("delete-tenant {name}")) => {
                self.deleted.insert(generation.unwrap());
            }
            15..18 if run(&mut self.bench, now, &format!("in {name}\nwrite-relationships touch {OWN}")) => {
                self.written.insert(generation.unwrap());
            }
            18 => prune(&mut self.bench, now, rng),
            19 => self.reopen(),
            _ => {}
        }
    }

    pub(super) fn prepare_for_later(&mut self, root: &Root) {
        self.late = self.prepare(root);
    }

    pub(super) fn propose_late(&mut self, coverage: &mut Coverage) {
        let Some(batch) = self.late.clone() else { return };
        if batch.copy.continues == self.progress().position {
            coverage.count("a delayed batch still continues the copy", true);
            return self.accept(&batch, coverage);
        }
        coverage.count("a batch is repeated", batch.copy.position == self.progress().position);
        coverage.count("a batch is outdated", batch.copy.position < self.progress().position);
        let before = (copied(&self.bench.store.reads, 0), self.progress());
        let refused = propose(&mut self.bench, batch.at, command(&batch));
        assert_eq!(refused.result, Err(Refusal::Shard(shard::Refusal::CopyOutOfStep)));
        assert_eq!((copied(&self.bench.store.reads, 0), self.progress()), before);
    }

    pub(super) fn copy(&mut self, root: &Root, coverage: &mut Coverage) {
        let Some(batch) = self.prepare(root) else { return };
        self.accept(&batch, coverage);
        coverage.count("a dump spares a block", batch.is_dump && !self.blocks.is_empty());
        coverage.count("a dump spares a deleted tenant", batch.is_dump && self.has_deleted_a_placed_tenant());
    }

    /// Copies all that the root has, and compares both.
    pub(super) fn catch_up(&mut self, root: &mut Root, coverage: &mut Coverage) {
        // What only the shard has ended yet is a legitimate difference.
        expire(&mut root.bench, root.now, self.horizon);
        self.copy(root, coverage);
        let (ours, theirs) = (&self.bench.store.reads, &root.bench.store.reads);
        let is_serving = theirs.shards().unwrap().iter().any(|it| it.id == self.id && it.state == Phase::Serving);
        let position = theirs.shard_head().unwrap().unwrap();
        assert_eq!(self.progress(), Progress { shard: self.id, position, is_serving, ..self.progress() });
        assert_same(&copied(ours, root.grants), &copied(theirs, root.grants));
        self.assert_decides_like(root);
        self.assert_tenants(theirs);
        assert!(!stores(&self.bench, MARKER), "the shard stores data of the root");
        // A grant names its entitlement, which is not copied.
        assert!(ours.entitlements(&TenantId::system()).unwrap().is_empty());
    }

    pub(super) fn reopen(&mut self) {
        let seen = |bench: &Bench| {
            let view = bench.store.reader().view().clone();
            let index = view.resident.tenant(&TenantId::system()).unwrap();
            let due = bench.store.reader().due(NOW.plus_ms(1 << 40), NOW.plus_ms(1 << 40), ALL).unwrap();
            let tenants: BTreeSet<TenantId> = view.resident.tenants().cloned().collect();
            (decisions(&view, None, NOW), not_before(&view), index.usage(), tenants, due.ends, bench.store.sum)
        };
        let before = seen(&self.bench);
        self.bench.reopen();
        assert_eq!(seen(&self.bench), before);
        assert_eq!(self.bench.store.sum, sum_of_all(&self.bench.store));
    }

    fn progress(&self) -> Progress {
        self.bench.store.reader().shard_progress().unwrap().unwrap()
    }

    /// Builds a batch as `copy_once` in the `node` crate does.
    fn prepare(&self, root: &Root) -> Option<Batch> {
        let continues = self.progress().position;
        let supply = root.bench.store.reader().present().unwrap().supply(self.id, continues).unwrap()?;
        let Supply { position, is_dump, reduces_rights, mut rows } = supply;
        if is_dump {
            let own = self.bench.store.reader().present().unwrap().dump(self.id).unwrap();
            rows = rows.into_iter().collect::<Rows>().changed_from(own).into_vec();
        }
        let follows_reduction = root.bench.store.reads.rights_reduced().unwrap() > continues;
        let copy = CopySystem { continues, position, reduces_rights, rows };
        Some(Batch { copy, is_dump, follows_reduction, at: root.now })
    }

    fn accept(&mut self, batch: &Batch, coverage: &mut Coverage) {
        let (system, reads) = (TenantId::system(), &self.bench.store.reads);
        let revives = |row: &Row| {
            let Row::Grant(id, Some(new)) = row else { return false };
            new.state.is_live() && reads.grant(&system, id).unwrap().is_some_and(|old| !old.state.is_live())
        };
        coverage.count("a grant that the shard ended was extended", batch.copy.rows.iter().any(revives));
        coverage.count("a dump follows changes", batch.is_dump && batch.copy.continues > UNSTAMPED);
        coverage.count("changes reduce rights", !batch.is_dump && batch.follows_reduction);
        coverage.count("changes reduce no rights", !batch.copy.reduces_rights);

        let base = self.bench.store.reader().view().clone();
        let write_set = command(batch).write_set(&system);
        let applied = propose(&mut self.bench, batch.at, command(batch));
        assert!(applied.result.is_ok(), "{:?}: {:#?}", applied.result, batch.copy);
        if batch.follows_reduction {
            let (_, reduced) = self.bench.store.reader().present().unwrap().copied_rights().unwrap();
            assert_eq!(reduced, applied.revision, "the shard missed a reduction of rights");
        }

        // While the batch is pending, a lease holder must not decide anything that it changes.
        let overlay = PendingOverlay::new(&base.resident, &system, std::iter::once(Some(&write_set)));
        if overlay.in_tenant().is_some_and(TenantOverlay::is_unknown) {
            return;
        }
        coverage.count("a pending batch leaves bounds", overlay.in_tenant().is_some());
        let after = decisions(&self.bench.store.reader().view(), None, batch.at);
        for (question, bounds) in decisions(&base, overlay.in_tenant(), batch.at) {
            let Bounds { lower, upper } = after[&question];
            assert!(bounds.lower <= lower && upper <= bounds.upper, "{question:?}: {bounds:?}, {:#?}", batch.copy);
        }
    }

    fn assert_decides_like(&self, root: &Root) {
        let (ours, theirs) = (self.bench.store.reader().view().clone(), root.bench.store.reader().view().clone());
        let mut expected = decisions(&theirs, None, root.now);
        for ((caller, ..), bounds) in &mut expected {
            if self.blocks.contains(&caller.parse().unwrap()) {
                *bounds = Bounds::NO;
            }
        }
        assert_same(&Vec::from_iter(decisions(&ours, None, root.now)), &Vec::from_iter(expected));
        assert_eq!(not_before(&ours), not_before(&theirs));
        let locks = self.bench.store.reads.locks(&TenantId::system()).unwrap();
        let blocked = locks.iter().filter(|lock| is_block(lock)).map(|lock| lock.target.to_string().parse().unwrap());
        assert_eq!(blocked.collect::<BTreeSet<Object>>(), self.blocks);
    }

    fn assert_tenants(&self, root: &Reads) {
        let ours = &self.bench.store.reads;
        let mut placed = root.placements().unwrap();
        placed.retain(|placement| placement.shard == self.id);
        assert_eq!(ours.placements().unwrap(), placed);
        placed.retain(|placement| !self.deleted.contains(&placement.generation));
        for placement in &placed {
            let has_data = ours.has_relationship(&placement.tenant, &OWN.parse().unwrap()).unwrap();
            assert_eq!(has_data, self.written.contains(&placement.generation), "{placement:?}");
        }
        let expected = placed.into_iter().map(|placement| placement.tenant).chain([TenantId::system()]);
        let tenants: BTreeSet<TenantId> = self.bench.store.reader().view().resident.tenants().cloned().collect();
        assert_eq!(tenants, expected.collect());
    }

    fn has_deleted_a_placed_tenant(&self) -> bool {
        self.bench.store.reads.placements().unwrap().iter().any(|placed| self.deleted.contains(&placed.generation))
    }
}

fn command(batch: &Batch) -> Command {
    Command::Shard(Box::new(ShardCommand::CopySystem(batch.copy.clone())))
}

/// Describes what a copy must hold, without revisions and blocks, and with the tagged ones among the first `grants`. It does not
/// use `dump`, which would hide the same omission on both sides.
fn copied(state: &Reads, grants: usize) -> Vec<String> {
    let system = &TenantId::system();
    let grant = |grant| format!("{:?}", Grant { created: UNSTAMPED, modified: UNSTAMPED, ..grant });
    let mut items = vec![format!("version {}", state.active_version().unwrap())];
    for id in ROLES.iter().chain(&["owner", "requested"]) {
        let role = state.role(system, &role(id)).unwrap();
        items.extend(role.map(|role| format!("{:?}", Role { created: UNSTAMPED, modified: UNSTAMPED, ..role })));
    }
    items.extend(state.live_grants(system, &GrantFilter::default(), ALL).unwrap().into_iter().map(grant));
    for id in (1..=grants).map(|nth| grant_id(&format!("g{nth}"))) {
        if let Some(terms) = state.terms(system, &id).unwrap().filter(|terms| !terms.tags.is_empty()) {
            items.push(format!("{terms:?} of {:?}", state.grant(system, &id).unwrap().map(grant)));
        }
    }
    items.extend(state.relationships(system, &TupleFilter::default(), ALL).unwrap().iter().map(ToString::to_string));
    let locks = state.locks(system).unwrap();
    let copied = locks.iter().filter(|lock| !is_block(lock));
    items.extend(copied.map(|lock| format!("{:?}", Lock { created: UNSTAMPED, ..lock.clone() })));
    for caller in CALLERS.map(|caller| caller.parse().unwrap()) {
        let deactivation = state.deactivation(system, &caller).unwrap();
        items.extend(deactivation.map(|it| format!("{:?}", Deactivation { created: UNSTAMPED, ..it })));
        items.extend(state.external(system, &caller).unwrap().map(|it| format!("{caller} until {}", it.until)));
        items.extend(state.not_before(&caller).unwrap().map(|time| format!("{caller} not before {time}")));
    }
    items
}

/// Returns the decisions in `system` by caller, right and tenant.
fn decisions(
    view: &View,
    overlay: Option<&TenantOverlay>,
    now: Timestamp,
) -> BTreeMap<(&'static str, &'static str, &'static str), Bounds> {
    let (system, clock) = (TenantId::system(), Some(Clock { reading: now, error_ms: ERROR_MS }));
    let mut decisions = BTreeMap::new();
    for caller in CALLERS {
        for right in ["read", "check", "administer"] {
            for name in TENANTS.into_iter().chain(["system"]) {
                let (subject, permission) = (&caller.parse().unwrap(), &right.parse().unwrap());
                let query = Query { subject, permission, resource: &format!("tenant:{name}").parse().unwrap() };
                let outcome = judge(view.tenant(&system).unwrap(), overlay, query, clock).unwrap();
                decisions.insert((caller, right, name), outcome.bounds);
            }
        }
    }
    decisions
}

fn not_before(view: &View) -> [Option<Timestamp>; 3] {
    CALLERS.map(|caller| view.resident.not_before(&caller.parse().unwrap()))
}

fn assert_same<T: PartialEq + Debug>(shard: &[T], root: &[T]) {
    let in_shard: Vec<&T> = shard.iter().filter(|item| !root.contains(item)).collect();
    let in_root: Vec<&T> = root.iter().filter(|item| !shard.contains(item)).collect();
    assert!(shard == root, "only in the shard: {in_shard:#?}\nonly in the root: {in_root:#?}");
}
