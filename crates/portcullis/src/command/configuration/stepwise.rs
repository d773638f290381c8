//! `apply` before cluster version 11: separate writes, in an order in which they are accepted. They are first tried on a local copy of
//! the tenant, so that a mistake in the files changes nothing.

mod narrowing;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, anyhow, bail};
use portcullis_cli::output;
use portcullis_client::{Client, v1};
use portcullis_machine::command::{CreateRole, DeleteRole, UpdateRole, WriteRoutes, WriteSchema};
use portcullis_machine::elevation::{
    CreateSeparation, DeleteEntitlement, DeleteSeparation, PutEntitlement, RoleContents, WriteEntitlement, WriteRole,
};
use portcullis_machine::{Command, Operation};
use portcullis_model::{Actor, EntitlementId, RoleId, Route, RouteId, SeparationId, Verified};
use portcullis_wire as wire;

use self::narrowing::{ancestors, narrowed};
use super::change::{changed, entitlement, removed, separation, texts};
use super::sandbox::Sandbox;
use super::{Configuration, Entitlement, Role, Separation, Stored};

/// The separation that enforces a new rule while the old one is replaced. The API cannot update a separation.
const REPLACEMENT: &str = "apply.replacement";

/// One call of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Write {
    Schema(String),
    CreateRole(RoleId, Role),
    UpdateRole(RoleId, Role),
    DeleteRole(RoleId),
    CreateEntitlement(EntitlementId, Box<Entitlement>),
    UpdateEntitlement(EntitlementId, Box<Entitlement>),
    DeleteEntitlement(EntitlementId),
    CreateSeparation(SeparationId, Separation),
    DeleteSeparation(SeparationId),
    Routes(Vec<Route>, BTreeSet<RouteId>),
}

/// Writes that must not be interleaved with others.
struct WriteGroup {
    /// `None` if the writes change nobody's access, so that they can be made at any time.
    phase: Option<Phase>,
    writes: Vec<Write>,
}

/// A phase begins when the one before it is complete, so access is taken away before any is added.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Phase {
    /// Roles lose what they will not keep.
    Narrow,
    /// Entitlements and the schema change, which may both add and remove holders.
    Switch,
    Widen,
}

pub(super) async fn apply(
    client: &Client,
    mut sandbox: Sandbox,
    stored: &Stored,
    new: &Configuration,
    options: v1::WriteOptions,
) -> anyhow::Result<()> {
    sandbox.actor = caller(client).await?;
    let writes = rehearse(&mut sandbox, &stored.configuration, new).context("nothing was written")?;
    drop(sandbox);
    let mut sender = Sender { client, options, role_revisions: stored.role_revisions.clone() };
    for (done, write) in writes.iter().enumerate() {
        sender.send(write.clone()).await.with_context(|| match &writes[..done] {
            [] => format!("cannot {write}"),
            [.., last] => format!(
                "cannot {write}; {done} of {} writes were made, up to \"{last}\", and running `apply` again does the rest",
                writes.len()
            ),
        })?;
    }
    Ok(())
}

async fn caller(client: &Client) -> anyhow::Result<Actor> {
    let actor = client.who_am_i(v1::WhoAmIRequest::default()).await?.actor.unwrap_or_default();
    // The state machine treats every kind of authentication alike.
    let verified = if actor.verified == Verified::Assumed.to_string() { Verified::Assumed } else { Verified::Token };
    Ok(Actor {
        caller: actor.caller.parse()?,
        on_behalf_of: wire::optional("on_behalf_of", &actor.on_behalf_of)?,
        verified,
    })
}

/// Performs the writes from `old` to `new` in the sandbox, and returns them in that order.
///
/// A step that is refused is tried again after the others, so the dependencies between items are those of the state machine.
pub(super) fn rehearse(sandbox: &mut Sandbox, old: &Configuration, new: &Configuration) -> anyhow::Result<Vec<Write>> {
    refuse_dangling_roles(old, new)?;
    // Each role of a new cycle would be refused only because the next is missing.
    for (id, role) in changed(&old.roles, &new.roles) {
        if let Some(parent) = role.inherits.iter().find(|parent| ancestors(&new.roles, parent).contains(id)) {
            bail!("role `{id}` inherits itself through `{parent}`: remove one role of the cycle from `inherits`");
        }
    }
    let mut waiting = steps(old, new);
    let mut done = Vec::new();
    while !waiting.is_empty() {
        let mut refusals = Vec::new();
        let count = waiting.len();
        let phase = waiting.iter().filter_map(|step| step.phase).min();
        for step in std::mem::take(&mut waiting) {
            let first = &step.writes[0];
            if step.phase > phase {
                waiting.push(step);
            } else if let Err(refusal) = sandbox.write(first.command())? {
                refusals.push(format!("cannot {first}: {refusal}"));
                waiting.push(step);
            } else {
                for write in &step.writes[1..] {
                    sandbox.write(write.command())?.map_err(|refusal| anyhow!("cannot {write}: {refusal}"))?;
                }
                done.extend(step.writes);
            }
        }
        if waiting.len() == count {
            bail!(refusals.join("\n"));
        }
    }
    Ok(done)
}

/// The state machine lets a role be deleted while an entitlement or a separation names it.
fn refuse_dangling_roles(old: &Configuration, new: &Configuration) -> anyhow::Result<()> {
    for role in removed(&old.roles, &new.roles) {
        let entitlements = new.entitlements.iter().filter(|(_, one)| one.policy.role == role);
        let separations = new.separations.iter().filter(|(_, one)| one.roles.contains(&role));
        let users = entitlements.map(|(id, _)| format!("entitlement `{id}`"));
        if let Some(user) = users.chain(separations.map(|(id, _)| format!("separation `{id}`"))).next() {
            bail!("cannot delete role `{role}`: {user} names it: declare the role, or remove that too");
        }
    }
    Ok(())
}

/// Returns the steps in their preferred order.
fn steps(old: &Configuration, new: &Configuration) -> Vec<WriteGroup> {
    let mut steps = role_steps(&old.roles, &new.roles);
    let mut add = |phase, writes| steps.push(WriteGroup { phase, writes });
    let (replaced, created): (Vec<_>, Vec<_>) =
        changed(&old.separations, &new.separations).partition(|(id, _)| old.separations.contains_key(*id));
    for (id, separation) in created {
        add(None, vec![Write::CreateSeparation(id.clone(), separation.clone())]);
    }
    for id in removed(&old.separations, &new.separations) {
        add(None, vec![Write::DeleteSeparation(id)]);
    }
    for (id, separation) in replaced {
        let create = |id| Write::CreateSeparation(id, separation.clone());
        let [delete_old, delete_copy] = [id.clone(), replacement()].map(Write::DeleteSeparation);
        add(None, vec![create(replacement()), delete_old, create(id.clone()), delete_copy]);
    }
    for id in removed(&old.entitlements, &new.entitlements) {
        add(Some(Phase::Switch), vec![Write::DeleteEntitlement(id)]);
    }
    for (id, entitlement) in changed(&old.entitlements, &new.entitlements) {
        let id = id.clone();
        let entitlement = Box::new(entitlement.clone());
        if old.entitlements.contains_key(&id) {
            add(Some(Phase::Switch), vec![Write::UpdateEntitlement(id, entitlement)]);
        } else {
            add(Some(Phase::Widen), vec![Write::CreateEntitlement(id, entitlement)]);
        }
    }
    if new.schema != old.schema
        && let Some(text) = new.schema.clone()
    {
        add(Some(Phase::Switch), vec![Write::Schema(text)]);
    }
    if old.routes != new.routes {
        let put = changed(&old.routes, &new.routes).map(|(_, route)| route.clone()).collect();
        add(Some(Phase::Switch), vec![Write::Routes(put, removed(&old.routes, &new.routes).collect())]);
    }
    steps
}

fn role_steps(old: &BTreeMap<RoleId, Role>, new: &BTreeMap<RoleId, Role>) -> Vec<WriteGroup> {
    let mut steps = Vec::new();
    let mut add = |phase, write| steps.push(WriteGroup { phase, writes: vec![write] });
    let mut roles: Vec<_> = changed(old, new).map(|(id, role)| (id, role, narrowed(old, new, id))).collect();
    // An heir must list a permission before its parent loses it, and keep it until its parent has gained it.
    roles.sort_by_cached_key(|(id, ..)| Reverse(ancestors(old, id).len()));
    for (id, _, narrowed) in &roles {
        if let Some(narrowed) = narrowed.clone().filter(|narrowed| Some(narrowed) != old.get(*id)) {
            add(Some(Phase::Narrow), Write::UpdateRole((*id).clone(), narrowed));
        }
    }
    roles.sort_by_cached_key(|(id, ..)| ancestors(new, id).len());
    for (id, role, narrowed) in roles {
        match narrowed {
            None => add(None, Write::CreateRole(id.clone(), role.clone())),
            Some(narrowed) if narrowed == *role => {}
            Some(_) => add(Some(Phase::Widen), Write::UpdateRole(id.clone(), role.clone())),
        }
    }
    for id in removed(old, new) {
        add(None, Write::DeleteRole(id));
    }
    steps
}

pub(super) fn replacement() -> SeparationId {
    REPLACEMENT.parse().expect("INVARIANT: the id matches the grammar")
}

struct Sender<'a> {
    client: &'a Client,
    options: v1::WriteOptions,
    /// The revision at which each role was last seen.
    role_revisions: BTreeMap<RoleId, u64>,
}

impl Sender<'_> {
    async fn send(&mut self, write: Write) -> Result<(), portcullis_client::Error> {
        let client = self.client;
        let tenant = String::new();
        let options = Some(self.options.clone());
        match write {
            Write::Schema(schema) => {
                client.write_schema(v1::WriteSchemaRequest { tenant, schema, options }).await.map(drop)
            }
            Write::CreateRole(id, role) => {
                let id = id.to_string();
                let permissions = texts(&role.permissions);
                let inherits = texts(&role.inherits);
                let elevated_only = role.elevated_only;
                let request = v1::CreateRoleRequest { tenant, id, permissions, inherits, options, elevated_only };
                client.create_role(request).await.map(drop)
            }
            Write::UpdateRole(role_id, role) => {
                let options = Some(self.if_unchanged(&role_id));
                let id = role_id.to_string();
                let permissions = texts(&role.permissions);
                let inherits = texts(&role.inherits);
                let elevated_only = Some(role.elevated_only);
                let request = v1::UpdateRoleRequest { tenant, id, permissions, inherits, options, elevated_only };
                let written = client.update_role(request).await?.role.unwrap_or_default();
                self.role_revisions.insert(role_id, written.modified_revision);
                Ok(())
            }
            Write::DeleteRole(id) => {
                let options = Some(self.if_unchanged(&id));
                client.delete_role(v1::DeleteRoleRequest { tenant, id: id.to_string(), options }).await.map(drop)
            }
            Write::CreateEntitlement(id, new) => {
                let request =
                    v1::CreateEntitlementRequest { tenant, entitlement: Some(entitlement(id, *new)), options };
                client.create_entitlement(request).await.map(|answer| output::warnings(&answer.warnings))
            }
            Write::UpdateEntitlement(id, new) => {
                let request =
                    v1::UpdateEntitlementRequest { tenant, entitlement: Some(entitlement(id, *new)), options };
                client.update_entitlement(request).await.map(|answer| output::warnings(&answer.warnings))
            }
            Write::DeleteEntitlement(id) => {
                let request = v1::DeleteEntitlementRequest { tenant, id: id.to_string(), options };
                client.delete_entitlement(request).await.map(drop)
            }
            Write::CreateSeparation(id, new) => {
                let separation = Some(separation(id, new));
                client.create_separation(v1::CreateSeparationRequest { tenant, separation, options }).await.map(drop)
            }
            Write::DeleteSeparation(id) => {
                let request = v1::DeleteSeparationRequest { tenant, id: id.to_string(), options };
                client.delete_separation(request).await.map(drop)
            }
            Write::Routes(put, delete) => {
                let routes = put.into_iter().map(wire::wire_route).collect();
                let request =
                    v1::WriteRoutesRequest { tenant, routes, delete_ids: texts(&delete), replace_all: false, options };
                client.write_routes(request).await.map(drop)
            }
        }
    }

    /// Returns options under which a write fails if another caller has changed the role since it was compared.
    fn if_unchanged(&self, id: &RoleId) -> v1::WriteOptions {
        let precondition = self.role_revisions.get(id).map(|&revision| v1::Precondition {
            target: Some(v1::precondition::Target::Role(id.to_string())),
            expectation: v1::precondition::Expectation::AtRevision.into(),
            revision,
        });
        v1::WriteOptions { preconditions: precondition.into_iter().collect(), ..self.options.clone() }
    }
}

impl Write {
    /// Returns the command that the cluster will apply for this call.
    fn command(&self) -> Command {
        fn of(operation: impl Operation) -> Command {
            operation.proposal().command().clone()
        }
        let entitlement = |id, entitlement: Box<Entitlement>, replaces| {
            let Entitlement { policy, strict } = *entitlement;
            of(Box::new(WriteEntitlement { put: PutEntitlement { id, policy, replaces }, strict }))
        };
        match self.clone() {
            Self::Schema(text) => of(WriteSchema { text }),
            Self::CreateRole(id, Role { permissions, inherits, elevated_only }) => {
                of(WriteRole { role: RoleContents::New(CreateRole { id, permissions, inherits }), elevated_only })
            }
            Self::UpdateRole(id, Role { permissions, inherits, elevated_only }) => {
                of(WriteRole { role: RoleContents::Changed(UpdateRole { id, permissions, inherits }), elevated_only })
            }
            Self::DeleteRole(id) => of(DeleteRole { id }),
            Self::CreateEntitlement(id, new) => entitlement(id, new, false),
            Self::UpdateEntitlement(id, new) => entitlement(id, new, true),
            Self::DeleteEntitlement(id) => of(DeleteEntitlement { id }),
            Self::CreateSeparation(id, Separation { roles, max, kind }) => {
                of(CreateSeparation { id, roles, max, kind })
            }
            Self::DeleteSeparation(id) => of(DeleteSeparation { id }),
            Self::Routes(put, delete) => of(WriteRoutes { put, delete, replaces_all: false }),
        }
    }
}

impl std::fmt::Display for Write {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Schema(_) => f.write_str("write the schema"),
            Self::CreateRole(id, _) => write!(f, "create role `{id}`"),
            Self::UpdateRole(id, _) => write!(f, "update role `{id}`"),
            Self::DeleteRole(id) => write!(f, "delete role `{id}`"),
            Self::CreateEntitlement(id, _) => write!(f, "create entitlement `{id}`"),
            Self::UpdateEntitlement(id, _) => write!(f, "update entitlement `{id}`"),
            Self::DeleteEntitlement(id) => write!(f, "delete entitlement `{id}`"),
            Self::CreateSeparation(id, Separation { roles, .. }) if *id == replacement() => {
                let roles: Vec<&str> = roles.iter().map(RoleId::as_str).collect();
                write!(f, "replace the separation of `{}`", roles.join("`, `"))
            }
            Self::CreateSeparation(id, _) => write!(f, "create separation `{id}`"),
            Self::DeleteSeparation(id) => write!(f, "delete separation `{id}`"),
            Self::Routes(..) => f.write_str("write the route rules"),
        }
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::Timestamp;
    use rand::rngs::StdRng;
    use rand::seq::SliceRandom;
    use rand::{RngExt, SeedableRng};

    use super::narrowing::{covers, given};
    use super::*;

    /// Returns roles that inherit each other in a random order, without a cycle.
    fn configuration(rng: &mut StdRng) -> Configuration {
        let mut ids: Vec<RoleId> = ["a", "b", "c", "d", "e"].map(|id| id.parse().unwrap()).into();
        ids.shuffle(rng);
        let mut roles: BTreeMap<RoleId, Role> = BTreeMap::new();
        for id in ids.into_iter().take(4) {
            let patterns = ["t#p", "t#q", "t#r", "u#p", "u#q", "u#*"].into_iter().filter(|_| rng.random_bool(0.25));
            let permissions = patterns.map(|pattern| pattern.parse().unwrap()).collect();
            let inherits: BTreeSet<RoleId> = roles.keys().filter(|_| rng.random_bool(0.3)).cloned().collect();
            let elevated_only = rng.random_bool(0.15) || inherits.iter().any(|parent| roles[parent].elevated_only);
            roles.insert(id, Role { permissions, inherits, elevated_only });
        }
        Configuration { roles, ..Configuration::default() }
    }

    /// Returns what a standing grant of a role gives.
    fn standing(roles: &BTreeMap<RoleId, Role>, id: &RoleId) -> BTreeSet<portcullis_model::PermissionPattern> {
        if roles[id].elevated_only { BTreeSet::new() } else { given(roles, id) }
    }

    #[test]
    fn every_change_of_roles_has_an_order_in_which_nothing_is_gained_in_passing() {
        let rng = &mut StdRng::seed_from_u64(1);
        let mut sandbox = Sandbox::new(Vec::new(), Timestamp(1_800_000_000_000)).unwrap();
        let mut at_once = Sandbox::new(Vec::new(), Timestamp(1_800_000_000_000)).unwrap();
        let mut old = Configuration::default();
        for round in 0..500 {
            let new = configuration(rng);
            let mut roles = old.roles.clone();
            for write in rehearse(&mut sandbox, &old, &new).unwrap() {
                match write {
                    Write::CreateRole(id, role) | Write::UpdateRole(id, role) => roles.insert(id, role),
                    Write::DeleteRole(id) => roles.remove(&id),
                    other => panic!("round {round}: {other}"),
                };
                for id in old.roles.keys().filter(|id| new.roles.contains_key(*id)) {
                    for view in [given, standing] {
                        let allowed = &view(&old.roles, id) | &view(&new.roles, id);
                        assert!(view(&roles, id).iter().all(|one| covers(&allowed, one)), "round {round}, role {id}");
                    }
                }
            }
            assert_eq!(roles, new.roles, "round {round}");
            if old != new {
                super::super::change::rehearse(&mut at_once, &old, &new).unwrap();
            }
            old = new;
        }
    }
}
