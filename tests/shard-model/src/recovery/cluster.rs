//! The shards of a cluster, and what its users do with them.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use portcullis_machine::command::{
    CreateGrant, CreateRole, CreateTenant, DeleteTenant, End, Initialise, RaiseVersion, RevokeGrants, Succession,
    Update, WriteRelationships,
};
use portcullis_machine::memory::Memory;
use portcullis_machine::shard::moves::{AdvanceMove, Fence, MovePhase, StartMove};
use portcullis_machine::shard::recovery::{Gap, Ownership};
use portcullis_machine::shard::{
    ChangeShard, CreateShard, InitialiseShard, PlaceTenant, ROOT_NAME, Records, ReleaseTenant, Shard, ShardChange,
    ShardCommand,
};
use portcullis_machine::{Change, Command, Envelope, Stamp, State, VERSION_SUPPORTED};
use portcullis_model::{
    Actor, ClusterId, ConsistencyToken, GrantFilter, GrantId, GroupId, NodeId, Revision, TenantId, Verified,
};

use super::Mutant;
use super::properties::Violation;

pub(super) const SHARDS: [&str; 3] = [ROOT_NAME, "eu", "us"];
pub(super) const TENANTS: [&str; 2] = ["a", "b"];
pub(super) const ROOT: GroupId = GroupId::FIRST;
pub(super) const NODE: NodeId = NodeId(1);
pub(super) const CLUSTER: ClusterId = ClusterId([1; 16]);

#[derive(Clone, Default)]
pub(super) struct Cluster {
    pub(super) mutant: Option<Mutant>,
    /// Whether the copies lack the generations, as those in the backups of cluster version 10 do.
    pub(super) has_old_copies: bool,
    /// The shards that run. The others are lost or deleted.
    pub(super) groups: BTreeMap<GroupId, Rc<Group>>,
    /// Every state that each shard has had, except those that differ only in their position.
    pub(super) history: BTreeMap<GroupId, Vec<Rc<Group>>>,
    pub(super) recoveries: u64,
    /// A shard that runs, and does not hear from the root.
    pub(super) lagging: Option<GroupId>,
    /// The fences that the destinations of moves have heard of.
    pub(super) fences: BTreeMap<Revision, Fence>,
    /// The generation that each grant was given over, and the pairs that were ever made child and parent.
    pub(super) rights: BTreeMap<GrantId, (TenantId, Revision)>,
    pub(super) parents: BTreeSet<[Revision; 2]>,
    /// Every write to a tenant, which stands for a revocation. Each creates the role that is named after its index.
    pub(super) writes: Vec<(Revision, ConsistencyToken)>,
    trace: Vec<Rc<str>>,
}

/// A shard, or a backup of it.
#[derive(Clone, Default)]
pub(super) struct Group {
    pub(super) state: Memory,
    pub(super) revision: Revision,
    pub(super) gaps: BTreeSet<Gap>,
    pub(super) successions: Vec<Succession>,
    /// The revision of the snapshot from which its folders were put back.
    pub(super) reverted_to: Option<Revision>,
    /// The root's changes in `system`.
    pub(super) log: Vec<Rc<Change>>,
    /// The removals in `system` that it has made or copied.
    pub(super) removals: BTreeSet<Removal>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Removal {
    Right(GrantId),
    Generation(Revision),
}

pub(super) fn parsed<T: std::str::FromStr<Err: std::fmt::Debug>>(text: &str) -> T {
    text.parse().unwrap()
}

impl Group {
    /// Returns whether the command was accepted.
    pub(super) fn apply(&mut self, tenant: &TenantId, command: Command) -> bool {
        self.revision.0 += 1;
        let envelope = Envelope {
            version: VERSION_SUPPORTED,
            tenant: tenant.clone(),
            actor: actor(),
            reason: None,
            idempotency: None,
            preconditions: Vec::new(),
            stamp: Stamp { reading_ms: 0, error_ms: 0 },
            salt: [0; 16],
            metadata: None,
            command,
        };
        let change = portcullis_machine::apply(&self.state, self.revision, envelope).unwrap().change;
        let is_accepted = change.result.is_ok();
        assert!(!matches!(change.result, Err(portcullis_machine::Refusal::InvariantBroken(_))), "{change:?}");
        self.record(change);
        is_accepted
    }

    pub(super) fn record(&mut self, change: Change) {
        self.state.apply_change(&change);
        if change.tenant == TenantId::system() && self.state.shard_progress().unwrap().is_none() {
            self.log.push(Rc::new(change));
        }
    }

    pub(super) fn step(&mut self, step: ShardCommand) -> bool {
        self.apply(&TenantId::system(), Command::Shard(Box::new(step)))
    }
}

pub(super) fn actor() -> Actor {
    Actor { caller: parsed("node:1"), on_behalf_of: None, verified: Verified::Internal }
}

impl Cluster {
    pub(super) fn new(mutant: Option<Mutant>, has_old_copies: bool, tenants: &[(&str, &str)]) -> Self {
        let mut cluster = Self { mutant, has_old_copies, groups: [(ROOT, Rc::default())].into(), ..Self::default() };
        cluster.in_system(Command::Initialise(Initialise { cluster: CLUSTER, node: NODE }));
        cluster.in_system(Command::RaiseVersion(RaiseVersion { version: VERSION_SUPPORTED }));
        cluster.in_system(role("holder"));
        for name in &SHARDS[1..] {
            cluster.create_shard(name);
        }
        cluster.settle().unwrap();
        for (tenant, shard) in tenants {
            cluster.create(tenant, shard);
        }
        cluster.settle().unwrap();
        cluster.history.clear();
        cluster.grant_everywhere();
        cluster.write_everywhere().unwrap();
        for shard in cluster.groups.keys().copied().collect::<Vec<_>>() {
            cluster.back_up(shard);
        }
        cluster
    }

    pub(super) fn root(&self) -> &Memory {
        &self.groups[&ROOT].state
    }

    pub(super) fn has(&self, mutant: Mutant) -> bool {
        self.mutant == Some(mutant)
    }

    pub(super) fn note(&mut self, event: String) {
        self.trace.push(event.into());
    }

    pub(super) fn trace(&self) -> String {
        self.trace.join("\n")
    }

    /// Returns the number of backups of each shard.
    pub(super) fn backups(&self) -> impl Iterator<Item = (GroupId, usize)> {
        self.groups.keys().map(|shard| (*shard, self.history[shard].len()))
    }

    pub(super) fn back_up(&mut self, shard: GroupId) {
        let (group, backups) = (&self.groups[&shard], self.history.entry(shard).or_default());
        if backups.last().is_none_or(|last| !Rc::ptr_eq(last, group)) {
            backups.push(Rc::clone(group));
        }
    }

    pub(super) fn group(&mut self, shard: GroupId) -> &mut Group {
        Rc::make_mut(self.groups.get_mut(&shard).unwrap())
    }

    /// Applies a step in a shard, and returns whether that accepted it.
    pub(super) fn propose(&mut self, shard: GroupId, step: ShardCommand) -> bool {
        let is_accepted = self.group(shard).step(step);
        if is_accepted {
            self.back_up(shard);
        }
        is_accepted
    }

    pub(super) fn listed(&self, name: &str) -> Option<Shard> {
        self.root().shards().unwrap().into_iter().find(|shard| shard.name == name && !shard.is_deleted())
    }

    pub(super) fn owner(&self, tenant: &TenantId) -> Option<(GroupId, Revision)> {
        Ownership::read(self.root(), tenant).unwrap().owner
    }

    /// Returns the shards that answer for a tenant.
    pub(super) fn serving(&self, tenant: &TenantId) -> Vec<GroupId> {
        let serves = |state: &Memory| {
            let is_serving = match state.shard_progress().unwrap() {
                Some(progress) => progress.is_serving || self.has(Mutant::ServesAtOnce),
                None if self.has(Mutant::RootServesAtOnce) => true,
                None => state.root_recovery().unwrap().is_none_or(|recovery| !recovery.is_pending()),
            };
            is_serving
                && state.has_tenant(tenant).unwrap()
                && !state.is_withheld(tenant).unwrap()
                && state.transit(tenant).unwrap().is_none_or(|transit| !transit.stage.is_held())
        };
        self.groups.iter().filter(|(_, group)| serves(&group.state)).map(|(shard, _)| *shard).collect()
    }

    pub(super) fn create(&mut self, tenant: &str, shard: &str) {
        self.note(format!("create {tenant} in {shard}"));
        if shard == ROOT_NAME {
            self.in_system(Command::CreateTenant(CreateTenant { id: parsed(tenant) }));
            self.back_up(ROOT);
        } else {
            self.propose(ROOT, ShardCommand::PlaceTenant(PlaceTenant { id: parsed(tenant), shard: shard.to_owned() }));
        }
    }

    pub(super) fn delete(&mut self, tenant: &str) {
        let id: TenantId = parsed(tenant);
        let Some((shard, generation)) = self.owner(&id) else { return };
        if self.root().listed_move(&id).unwrap().is_some_and(|listed| !listed.phase.is_finished()) {
            return;
        }
        self.note(format!("delete {tenant}"));
        let live = self.live_rights();
        let deletion = Command::DeleteTenant(DeleteTenant { id: id.clone() });
        let is_gone = shard != ROOT && !self.groups[&shard].state.has_tenant(&id).unwrap();
        if !(is_gone || self.group(shard).apply(&TenantId::system(), deletion)) {
            return;
        }
        if shard != ROOT {
            self.back_up(shard);
            self.group(ROOT).step(ShardCommand::ReleaseTenant(ReleaseTenant { id, generation }));
        }
        let ended: Vec<GrantId> = live.difference(&self.live_rights()).cloned().collect();
        self.group(ROOT)
            .removals
            .extend(ended.into_iter().map(Removal::Right).chain([Removal::Generation(generation)]));
        self.back_up(ROOT);
    }

    pub(super) fn start_move(&mut self, tenant: &str, to: &str) {
        self.note(format!("move {tenant} to {to}"));
        self.propose(ROOT, ShardCommand::StartMove(StartMove { tenant: parsed(tenant), to: to.to_owned() }));
    }

    pub(super) fn cancel(&mut self, tenant: &str) {
        let Some(listed) = self.root().listed_move(&parsed(tenant)).unwrap() else { return };
        self.note(format!("cancel the move of {tenant}"));
        let cancellation =
            AdvanceMove { tenant: parsed(tenant), id: listed.tenant_move.id, phase: MovePhase::Cancelling };
        self.propose(ROOT, ShardCommand::AdvanceMove(cancellation));
    }

    /// Moves the tenants of a shard to the root, deletes it, and creates another of its name.
    pub(super) fn recreate_shard(&mut self, name: &str) -> Result<(), Violation> {
        self.settle()?;
        let id = self.listed(name).unwrap().id;
        for tenant in TENANTS {
            if self.owner(&parsed(tenant)).is_some_and(|(shard, _)| shard == id) {
                self.start_move(tenant, ROOT_NAME);
            }
        }
        self.settle()?;
        self.note(format!("recreate shard {name}"));
        assert!(self.propose(
            ROOT,
            ShardCommand::ChangeShard(ChangeShard { id, name: name.to_owned(), change: ShardChange::Delete })
        ));
        self.groups.remove(&id);
        self.create_shard(name);
        Ok(())
    }

    /// Revokes the oldest right.
    pub(super) fn revoke(&mut self) {
        let Some(id) = self.live_rights().into_iter().next() else { return };
        self.note(format!("revoke {id}"));
        self.in_system(Command::RevokeGrants(RevokeGrants { ids: [id.clone()].into() }));
        self.group(ROOT).removals.insert(Removal::Right(id));
        self.back_up(ROOT);
    }

    /// Grants a right over each tenant, and makes the second tenant the parent of the first.
    pub(super) fn grant_everywhere(&mut self) {
        let generations = TENANTS.map(|tenant| self.owner(&parsed(tenant)).map(|(_, generation)| generation));
        for (tenant, generation) in TENANTS.into_iter().zip(generations) {
            let Some(generation) = generation else { continue };
            let id: GrantId = parsed(&format!("r{:03}", self.rights.len()));
            self.rights.insert(id.clone(), (parsed(tenant), generation));
            let (subject, role, scope) = (parsed("user:u"), parsed("holder"), parsed(&format!("tenant:{tenant}")));
            self.in_system(Command::CreateGrant(
                CreateGrant { id, subject, role, scope, start: None, end: End::Never }.into(),
            ));
        }
        if let [Some(child), Some(parent)] = generations {
            self.parents.insert([child, parent]);
            let updates = vec![Update::Touch(parsed("tenant:a#parent@tenant:b"))];
            self.in_system(Command::WriteRelationships(WriteRelationships { updates }));
        }
        self.back_up(ROOT);
        self.copy_everywhere();
    }

    pub(super) fn write_everywhere(&mut self) -> Result<(), Violation> {
        for tenant in TENANTS.map(parsed::<TenantId>) {
            for shard in self.serving(&tenant) {
                let generation = self.groups[&shard].generation(&tenant).unwrap();
                let write = role(&format!("w{}", self.writes.len()));
                assert!(self.group(shard).apply(&tenant, write), "{}", self.trace());
                self.note(format!("write {} to {tenant} in {shard}", self.writes.len()));
                self.writes
                    .push((generation, ConsistencyToken { group: shard, revision: self.groups[&shard].revision }));
                self.back_up(shard);
            }
        }
        self.check_always()
    }

    pub(super) fn live_rights(&self) -> BTreeSet<GrantId> {
        let live = self.root().live_grants(&TenantId::system(), &GrantFilter::default(), usize::MAX).unwrap();
        live.into_iter().map(|grant| grant.id).collect()
    }

    fn create_shard(&mut self, name: &str) {
        let name = name.to_owned();
        self.group(ROOT).step(ShardCommand::CreateShard(CreateShard {
            name: name.clone(),
            regions: [].into(),
            voters: [NODE].into(),
        }));
        let id = self.listed(&name).unwrap().id;
        self.groups.insert(id, Rc::new(Group::empty(id)));
        self.back_up(id);
        self.propose(ROOT, ShardCommand::ChangeShard(ChangeShard { id, name, change: ShardChange::Formed }));
    }

    fn in_system(&mut self, command: Command) -> bool {
        self.group(ROOT).apply(&TenantId::system(), command)
    }
}

impl Group {
    pub(super) fn empty(shard: GroupId) -> Self {
        let mut group = Self::default();
        let first =
            InitialiseShard { cluster: CLUSTER, origin: CLUSTER, shard, founder: NODE, version: VERSION_SUPPORTED };
        assert!(group.step(ShardCommand::InitialiseShard(first)));
        group
    }
}

fn role(name: &str) -> Command {
    Command::CreateRole(CreateRole {
        id: parsed(name),
        permissions: [parsed("tenant#read")].into(),
        inherits: [].into(),
    })
}
