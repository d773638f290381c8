//! What must hold during and after a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use portcullis_machine::State;
use portcullis_machine::shard::Records;
use portcullis_model::{GrantFilter, GroupId, Revision, TenantId};

use super::cluster::{Cluster, Group, ROOT, Removal, SHARDS, TENANTS, parsed};

pub(super) const OWN_GENERATION: &str = "nobody gets data or rights of another generation of a name";
pub(super) const REMOVALS_HOLD: &str = "a removal that any replica or backup knows stays in force";
pub(super) const LOST_TOKENS: &str = "the token of a lost write is refused";
pub(super) const ONE_OWNER: &str = "one shard serves a tenant, and in the end no other stores it";
pub(super) const NEWEST_DATA: &str = "a tenant survives with its newest data";
pub(super) const OTHERS_SERVE: &str = "a tenant that cannot be in a lost shard is served meanwhile";
pub(super) const FINISHES: &str = "afterwards each tenant can be written, moved and deleted";

#[derive(Debug)]
pub(super) struct Violation(pub(super) &'static str, #[expect(dead_code, reason = "it is printed")] pub(super) String);

fn require(holds: bool, property: &'static str, detail: impl FnOnce() -> String) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation(property, detail())) }
}

/// What the evidence that survives an accident obliges the recovery to keep.
pub(super) struct Expected {
    pub(super) removals: BTreeSet<Removal>,
    /// The generation of each tenant that has a surviving copy, and its writes that any of them has.
    tenants: BTreeMap<TenantId, (Revision, BTreeSet<usize>)>,
    /// The tenants that have never moved, with their shards. Empty if the root is lost.
    unmoved: Vec<(TenantId, GroupId)>,
}

impl Expected {
    pub(super) fn new(before: &Cluster, survivors: &BTreeMap<GroupId, Rc<Group>>, reapplies: bool) -> Self {
        let root = &before.groups[&ROOT];
        let generations: BTreeSet<Revision> = tenants().filter_map(|it| Some(before.owner(&it)?.1)).collect();
        let live = before.live_rights();
        let mut removals: BTreeSet<Removal> = survivors.values().flat_map(|group| &group.removals).cloned().collect();
        if reapplies {
            removals.extend(root.removals.iter().cloned());
        }
        // An earlier accident has lost the others.
        removals.retain(|removal| match removal {
            Removal::Right(id) => !live.contains(id),
            Removal::Generation(generation) => !generations.contains(generation) && !before.has_old_copies,
        });
        let mut expected = Self { removals, tenants: BTreeMap::new(), unmoved: Vec::new() };
        for tenant in tenants() {
            let Some((shard, generation)) = before.owner(&tenant) else { continue };
            if Rc::ptr_eq(root, &survivors[&ROOT]) && before.root().listed_move(&tenant).unwrap().is_none() {
                expected.unmoved.push((tenant.clone(), shard));
            }
            let has_it = |group: &&Rc<Group>| group.generation(&tenant) == Some(generation);
            let writes = |groups: &BTreeMap<GroupId, Rc<Group>>| -> BTreeSet<usize> {
                groups.values().filter(has_it).flat_map(|group| group.writes(&tenant)).collect()
            };
            // A tenant that is newer than the chosen point does not exist at it.
            let is_wanted = !reapplies || generation <= survivors[&ROOT].revision;
            // Without generations, a copy that an earlier recovery dropped looks like a deletion, and the tenant stays deleted.
            let is_certain = !before.has_old_copies || before.recoveries == 0;
            if survivors.values().any(|group| has_it(&group)) && is_wanted && is_certain {
                let surviving = writes(survivors).intersection(&writes(&before.groups)).copied().collect();
                expected.tenants.insert(tenant, (generation, surviving));
            }
        }
        expected
    }

    pub(super) fn check_undisputed(&self, cluster: &Cluster) -> Result<(), Violation> {
        let is_pending = cluster.root().root_recovery().unwrap().is_some_and(|recovery| recovery.is_pending());
        for (tenant, shard) in self.unmoved.iter().filter(|(_, shard)| cluster.groups.contains_key(shard)) {
            require(is_pending || cluster.serving(tenant) == [*shard], OTHERS_SERVE, || tenant.to_string())?;
        }
        Ok(())
    }

    pub(super) fn check(&self, cluster: &Cluster) -> Result<(), Violation> {
        cluster.check_at_rest()?;
        for removal in &self.removals {
            let holds = match removal {
                Removal::Right(id) => cluster.groups.values().all(|group| {
                    group.state.grant(&TenantId::system(), id).unwrap().is_none_or(|grant| !grant.state.is_live())
                }),
                Removal::Generation(old) => tenants().all(|it| cluster.owner(&it).is_none_or(|(_, new)| new != *old)),
            };
            require(holds, REMOVALS_HOLD, || format!("{removal:?}"))?;
        }
        for (tenant, (generation, writes)) in &self.tenants {
            let owner = cluster.owner(tenant).filter(|(_, its)| its == generation);
            let has_all = owner.is_some_and(|(shard, _)| cluster.groups[&shard].writes(tenant).is_superset(writes));
            require(has_all, NEWEST_DATA, || format!("{tenant} of {generation} in {owner:?} needs {writes:?}"))?;
        }
        Ok(())
    }
}

impl Cluster {
    pub(super) fn check_always(&self) -> Result<(), Violation> {
        for tenant in tenants() {
            let serving = self.serving(&tenant);
            require(serving.len() <= 1, ONE_OWNER, || format!("{tenant} is served by {serving:?}"))?;
            let Some(shard) = serving.first() else { continue };
            let group = &self.groups[shard];
            let generation = group.generation(&tenant).unwrap();
            let written = group.writes(&tenant);
            let is_own = written.iter().all(|write| self.writes[*write].0 == generation);
            require(is_own, OWN_GENERATION, || format!("{tenant} has {written:?}"))?;
            for grant in group.state.live_grants(&TenantId::system(), &GrantFilter::default(), usize::MAX).unwrap() {
                let (name, over) = &self.rights[&grant.id];
                require(*name != tenant || *over == generation, OWN_GENERATION, || grant.id.to_string())?;
            }
            let (recoveries, arrival) = (group.state.recoveries().unwrap(), group.state.arrival(&tenant).unwrap());
            for (write, (of, token)) in self.writes.iter().enumerate() {
                if *of != generation || written.contains(&write) {
                    continue;
                }
                let is_known = |root: &Rc<Group>| root.state.shards().unwrap().iter().any(|it| it.id == token.group);
                let is_foreign = token.group != ROOT && self.groups.get(&ROOT).is_some_and(|root| !is_known(root));
                let is_refused = is_foreign || recoveries.losing(&tenant, *token, arrival).is_some();
                require(is_refused, LOST_TOKENS, || format!("write {write} with {token:?}, in {shard}"))?;
            }
        }
        Ok(())
    }

    /// Checks that every tenant can be written, moved to each shard and deleted, and that its name can be used again.
    pub(super) fn check_usable(&mut self) -> Result<(), Violation> {
        self.settle()?;
        for name in TENANTS {
            let tenant: TenantId = parsed(name);
            // The deletion of a tenant that has lost its data only needs repeating.
            let has_data =
                self.owner(&tenant).is_some_and(|(shard, _)| self.groups[&shard].state.has_tenant(&tenant).unwrap());
            for to in if has_data { &SHARDS[..] } else { &[] } {
                self.write_everywhere()?;
                self.start_move(name, to);
                self.settle()?;
                let wanted = self.listed(to).map_or(ROOT, |shard| shard.id);
                require(self.serving(&tenant) == [wanted], FINISHES, || format!("{name} does not move to {to}"))?;
            }
            self.delete(name);
            self.settle()?;
            require(self.owner(&tenant).is_none(), FINISHES, || format!("{name} cannot be deleted"))?;
        }
        self.check_at_rest()
    }

    fn check_at_rest(&self) -> Result<(), Violation> {
        let root = self.root();
        let is_finished = root.root_recovery().unwrap().is_none_or(|recovery| !recovery.is_pending())
            && root.recoveries().unwrap().disputes.is_empty()
            && root.listed_moves().unwrap().iter().all(|listed| listed.phase.is_finished());
        require(is_finished, FINISHES, || "a recovery or a move does not end".to_owned())?;
        for tenant in tenants() {
            let storing = self.groups.iter().filter(|(_, group)| group.state.has_tenant(&tenant).unwrap());
            let storing: Vec<GroupId> = storing.map(|(shard, _)| *shard).collect();
            // A shard may have deleted the tenant just before its backup. The operator then repeats the deletion.
            let is_deleted = |shard: &GroupId| {
                let state = self.groups.get(shard).map(|group| &group.state);
                state.is_some_and(|it| it.placement(&tenant).unwrap().is_some() && !it.has_tenant(&tenant).unwrap())
            };
            let owner =
                Vec::from_iter(self.owner(&tenant).map(|(shard, _)| shard).filter(|it| *it == ROOT || !is_deleted(it)));
            let is_one = storing == owner && self.serving(&tenant) == owner;
            require(is_one, ONE_OWNER, || format!("{tenant} is listed in {owner:?} and stored in {storing:?}"))?;
        }
        let generations = TENANTS.map(|tenant| self.owner(&parsed(tenant)).map(|(_, generation)| generation));
        let has_parent = root.has_relationship(&TenantId::system(), &parsed("tenant:a#parent@tenant:b")).unwrap();
        let was_made = matches!(generations, [Some(child), Some(parent)] if self.parents.contains(&[child, parent]));
        require(!has_parent || was_made, OWN_GENERATION, || "the parent is another tenant".to_owned())?;
        let is_over = |(tenant, over): &(TenantId, Revision)| self.owner(tenant).is_some_and(|(_, it)| it == *over);
        let orphan = self.live_rights().into_iter().find(|id| !is_over(&self.rights[id]));
        require(orphan.is_none(), OWN_GENERATION, || format!("{orphan:?} outlives its tenant"))
    }
}

impl Group {
    /// Returns the generation of a tenant whose complete data the shard has.
    pub(super) fn generation(&self, tenant: &TenantId) -> Option<Revision> {
        let copy = self.report().claim.tenants.remove(tenant)?;
        self.state.has_tenant(tenant).unwrap().then_some(copy.generation)
    }

    fn writes(&self, tenant: &TenantId) -> BTreeSet<usize> {
        self.state.roles(tenant).iter().map(|role| role.id.as_str()[1..].parse().unwrap()).collect()
    }
}

fn tenants() -> impl Iterator<Item = TenantId> {
    TENANTS.into_iter().map(parsed)
}
