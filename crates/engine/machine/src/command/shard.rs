//! Shards: Raft groups that each own some tenants.
//!
//! The root shard holds the directory of shards, nodes and placed tenants, and `system`. Every other shard keeps a
//! [copy](copy) of the rows of `system` that authorize callers, so that it works while the root is unreachable.
//!
//! INVARIANT: in another shard, only [`CopySystem`], blocks and expiries change those rows. `apply` refuses any other command
//! in `system` there unless it is declared with [`Scope::Shard`].
//!
//! INVARIANT: once the directory has a row, each change of the root that a shard or node follows ends with [`Put::Head`], which
//! names the previous such change. A shard therefore finds them without reading the changes of the root's tenants.

pub(crate) mod block;
pub mod copy;
mod directory;
mod history;
pub mod moves;
mod placement;
pub mod recovery;
mod refusal;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{ClusterId, GroupId, NodeId, Object, Region, Revision, TenantId};
use serde::{Deserialize, Serialize};

pub(crate) use block::ID_PREFIX as BLOCK_ID_PREFIX;
pub use block::{BlockCaller, is_block};
pub use copy::{CopySystem, InitialiseShard};
pub use directory::{ChangeShard, CreateShard, RegisterNode, ShardChange};
pub use history::{CopiedHistory, HistoryHash};
pub use placement::{PlaceTenant, ReleaseTenant};
pub use refusal::Refusal;

use self::moves::{AdvanceMove, Arrival, ListedMove, ReceiveRows, StartMove, StepMove, TakeOver, Transit};
use self::recovery::{AwaitShards, Incarnation, ReclaimShard, Reconcile, RecoverGroup, Recoveries, RootRecovery};
use crate::command::declaration::commands;
use crate::command::{Context, Decided, Scope, Stop};
use crate::elevation::Elevation;
use crate::{Command, Effect, Read, State, WriteSet, old_rules};

/// The name of the root shard, which no other shard can have.
pub const ROOT_NAME: &str = "root";

commands! {
    pub enum ShardCommand as it in crate::Command::Shard {
        RegisterNode(RegisterNode) -> () = cluster(AddsNot, Stamps, Writes);
        CreateShard(CreateShard) -> () = cluster(AddsNot, Stamps, Writes);
        ChangeShard(ChangeShard) -> () = cluster(AddsNot, Stamps, Writes);
        PlaceTenant(PlaceTenant) -> portcullis_model::Tenant = cluster(AddsAlso, Stamps, Writes);
        ReleaseTenant(ReleaseTenant) -> () = rights(AddsNot, Stamps, Removes);
        // A new group has the first version, and this command raises it.
        InitialiseShard(InitialiseShard) -> () = shard(AddsNot, Stamps, Writes);
        CopySystem(CopySystem) = shard(AddsNot, Stamps, Writes);
        BlockCaller(BlockCaller) -> () = shard(AddsNot, Stamps, Writes);
        StampTime(StampTime) -> () = shard(AddsNot, Stamps, Writes);
        StartMove(StartMove) -> () = cluster(AddsNot, Stamps, Ignored);
        AdvanceMove(AdvanceMove) -> () = cluster(AddsNot, Stamps, Ignored);
        StepMove(StepMove) -> () = shard(AddsNot, Stamps, Ignored);
        ReceiveRows(ReceiveRows) = tenant(AddsNot, Free, Stamps, Ignored);
        TakeOver(TakeOver) = tenant(AddsNot, Free, Stamps, Ignored), blank { it.blank_secrets(); };
        AwaitShards(AwaitShards) -> () = cluster(AddsNot, Stamps, Ignored);
        RecoverGroup(RecoverGroup) -> () = shard(AddsNot, Stamps, Ignored);
        ReclaimShard(ReclaimShard) -> () = cluster(AddsNot, Stamps, Ignored);
        Reconcile(Reconcile) -> () = cluster(AddsNot, Stamps, Ignored), blank { it.blank_secrets(); };
    }
}

/// Changes nothing, and leaves the leader's time in the log of any shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StampTime;

/// A shard as the root lists it. The row outlives the shard, so that its id is never reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shard {
    pub id: GroupId,
    pub name: String,
    /// The regions to which its nodes must belong. Empty if any node may host it.
    pub regions: BTreeSet<Region>,
    /// The only node that may start its Raft group.
    pub founder: NodeId,
    pub members: BTreeMap<NodeId, Membership>,
    /// Its former members. They have lost their votes, so they cannot return.
    pub removed: BTreeSet<NodeId>,
    pub state: Phase,
    /// The voters that are being removed from the cluster, each with the node that takes its place.
    pub replacements: BTreeMap<NodeId, NodeId>,
    /// The number of its [`Incarnation`], or 0 if it was never recovered.
    pub incarnation: Revision,
    /// The members of earlier incarnations. They must be able to connect after their removal, in order to learn of it.
    pub former: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Membership {
    Voter,
    Learner,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Phase {
    /// Its Raft group is being set up. It serves no caller, so no write waits for it.
    Forming,
    Serving,
    Deleted,
    /// It was lost. It serves no caller until it has a member, and the root has decided which tenants it owns.
    Recovering,
}

/// The shard that owns a tenant. The root's own tenants have none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Placement {
    pub tenant: TenantId,
    pub shard: GroupId,
    /// The root's revision that created the tenant, which tells it from an earlier one of the same name.
    pub generation: Revision,
}

/// The addresses of a node that is no member of the root.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub node: NodeId,
    pub peer: String,
    pub client: String,
    pub region: Option<Region>,
}

/// How far a shard has copied the root. The root has no such row.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub shard: GroupId,
    /// The id under which the cluster was first initialised.
    pub origin: ClusterId,
    /// The root's last revision that the copy includes.
    pub position: Revision,
    /// Whether the copy includes the change from which writes to `system` wait for this shard.
    pub is_serving: bool,
}

/// A change to the rows about shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Put {
    Shard(Box<Shard>),
    Placement(Placement),
    NoPlacement(TenantId),
    Node(Box<Registration>),
    /// Makes this change the latest that shards follow.
    Head {
        revision: Revision,
        previous: Revision,
    },
    Progress(Progress),
    Move(Box<ListedMove>),
    Incarnation(Incarnation),
    Recovery(Box<RootRecovery>),
    Recoveries(Box<Recoveries>),
    /// In a shard, the root's listing of a tenant: its shard and generation.
    Owner(TenantId, Option<(GroupId, Revision)>),
    /// In a shard, whether it withholds a [disputed](Recoveries::disputes) tenant.
    Withheld(TenantId, bool),
    /// In a shard, the history that it has copied.
    History(HistoryHash),
}

/// The rows about shards that commands read.
pub trait Records {
    /// All shards other than the root, deleted ones included, in the order of their ids.
    fn shards(&self) -> Read<Vec<Shard>>;
    /// One of [`Self::shards`].
    fn listed_shard(&self, id: GroupId) -> Read<Option<Shard>> {
        Ok(self.shards()?.into_iter().find(|shard| shard.id == id))
    }
    fn placement(&self, tenant: &TenantId) -> Read<Option<Placement>>;
    /// All placements, in the order of their tenants.
    fn placements(&self) -> Read<Vec<Placement>>;
    /// The root's latest change that shards follow; `None` while the directory is empty.
    fn shard_head(&self) -> Read<Option<Revision>>;
    /// `None` in the root.
    fn shard_progress(&self) -> Read<Option<Progress>>;

    /// A tenant's last move, in the root.
    fn listed_move(&self, tenant: &TenantId) -> Read<Option<ListedMove>>;

    /// The last move of each tenant, in the root.
    fn listed_moves(&self) -> Read<Vec<ListedMove>>;

    /// Every command asks for that of its tenant, so this must be cheap.
    fn transit(&self, tenant: &TenantId) -> Read<Option<Transit>>;

    fn transits(&self) -> Read<Vec<Transit>>;

    fn arrival(&self, tenant: &TenantId) -> Read<Option<Arrival>>;
    fn root_recovery(&self) -> Read<Option<RootRecovery>>;
    fn recoveries(&self) -> Read<Recoveries>;
    /// Whether this shard withholds a disputed tenant. Every command asks, so this must be cheap.
    fn is_withheld(&self, tenant: &TenantId) -> Read<bool>;
    /// A tenant that has rows here, whether this shard owns it or not.
    fn own_tenant(&self, tenant: &TenantId) -> Read<Option<portcullis_model::Tenant>>;
    /// The tenants that have rows here, in the order of their ids.
    fn tenants(&self) -> Read<Vec<portcullis_model::Tenant>>;
}

#[expect(clippy::unused_self, clippy::unnecessary_wraps, reason = "every command has these methods")]
impl StampTime {
    fn write_set(self, _tenant: &TenantId) -> WriteSet {
        WriteSet::default()
    }

    fn decide<S>(self, _context: &Context<'_, S>) -> Result<Decided, Stop> {
        Ok(((), Vec::new()))
    }
}

impl Shard {
    /// Returns a forming shard without members.
    fn new(id: GroupId, name: String, regions: BTreeSet<Region>, founder: NodeId) -> Self {
        Self {
            id,
            name,
            regions,
            founder,
            members: BTreeMap::new(),
            removed: BTreeSet::new(),
            state: Phase::Forming,
            replacements: BTreeMap::new(),
            incarnation: Revision::default(),
            former: BTreeSet::new(),
        }
    }

    fn without_members(self) -> Self {
        Self { members: BTreeMap::new(), removed: BTreeSet::new(), replacements: BTreeMap::new(), ..self }
    }

    fn put(self) -> Effect {
        Effect::Shard(Put::Shard(Box::new(self)))
    }

    pub fn require_serving(&self) -> Result<(), Refusal> {
        match self.state {
            Phase::Serving => Ok(()),
            Phase::Forming => Err(Refusal::Forming(self.name.clone())),
            Phase::Recovering => Err(Refusal::Recovering(self.name.clone())),
            Phase::Deleted => Err(Refusal::Missing(self.name.clone())),
        }
    }

    /// Returns whether a node in this region may host the shard.
    pub fn allows(&self, region: Option<&Region>) -> bool {
        self.regions.is_empty() || region.is_some_and(|region| self.regions.contains(region))
    }

    pub fn is_deleted(&self) -> bool {
        self.state == Phase::Deleted
    }
}

impl Put {
    /// Returns the text of its audit leaf, which is hashed.
    pub fn text(&self) -> String {
        match self {
            Self::Shard(shard) => {
                let phase = match shard.state {
                    Phase::Forming => "forming",
                    Phase::Serving => "serving",
                    Phase::Deleted => "deleted",
                    Phase::Recovering => "recovering",
                };
                let members: Vec<String> = shard.members.keys().map(ToString::to_string).collect();
                format!("shard {} {phase} on nodes [{}]", shard.name, members.join(", "))
            }
            Self::Placement(Placement { tenant, shard, .. }) => format!("tenant {tenant} placed in shard {shard}"),
            Self::NoPlacement(tenant) => format!("tenant {tenant} released"),
            Self::Node(registration) => format!("node {} registered at {}", registration.node, registration.peer),
            Self::Head { revision, .. } => format!("shards follow revision {revision}"),
            Self::Move(listed) => listed.text(),
            Self::Incarnation(incarnation) => format!("recovered as {}", incarnation.series),
            Self::Recovery(recovery) => format!("root awaits shards [{}]", recovery.awaited().join(", ")),
            Self::Recoveries(recoveries) => {
                let names = |tenants: Vec<&str>| tenants.join(", ");
                let disputed = names(recoveries.disputes.keys().map(TenantId::as_str).collect());
                let older = names(recoveries.rollbacks.keys().map(TenantId::as_str).collect());
                format!("tenants disputed [{disputed}] and rolled back [{older}]")
            }
            Self::Owner(tenant, Some((shard, _))) => format!("tenant {tenant} listed in shard {shard}"),
            Self::Owner(tenant, None) => format!("tenant {tenant} no longer listed"),
            Self::Withheld(tenant, true) => format!("tenant {tenant} withheld"),
            Self::Withheld(tenant, false) => format!("tenant {tenant} no longer withheld"),
            Self::History(history) => format!("hash of the root at revision {}", history.position),
            Self::Progress(progress) => format!("system copied up to revision {}", progress.position),
        }
    }
}

impl Command {
    /// Returns whether only the root may apply this command in `tenant`.
    pub fn belongs_to_root(&self, tenant: &TenantId) -> bool {
        match self.declaration().scope {
            Scope::Cluster | Scope::Rights => true,
            Scope::Shard => false,
            Scope::Tenant => *tenant == TenantId::system(),
        }
    }

    /// Returns whether what the command removes depends on the state, in a way that a recovery does not repeat on a newer copy.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other commands name what they remove")]
    pub fn selects_removals(&self) -> bool {
        match self {
            Self::DeleteRelationships(_)
            | Self::DeleteTuples(_)
            | Self::ReplaceSubjects(_)
            | Self::DeleteObject(_)
            | Self::DeactivateSubject(_)
            | Self::OffboardSubject(_)
            | Self::OffboardKeepingLinks(_)
            | Self::ApplyConfiguration(_)
            | Self::Elevate(
                Elevation::Revoke(_)
                | Elevation::EditRole(_)
                | Elevation::EditEntitlement(_)
                | Elevation::RegisterExternal(_)
                | Elevation::ChangeContract(_),
            ) => true,
            Self::SetNotBefore(it) => it.time.is_some(),
            Self::Elevate(Elevation::PutEntitlement(it)) => it.replaces,
            Self::Elevate(Elevation::WriteEntitlement(it)) => it.put.replaces,
            // The revocation of a secret that the root does not have.
            Self::RevokeGrants(it) => it.ids.is_empty(),
            _ => false,
        }
    }

    /// Returns whether the root acknowledges this command only when it is in force in every shard.
    pub fn waits_for_shards(&self, tenant: &TenantId) -> bool {
        match self.declaration().scope {
            // No shard copies these, and a failure would lose the secret of a webhook.
            _ if matches!(
                self,
                Self::CreateWebhook(_)
                    | Self::RotateWebhookSecret(_)
                    | Self::RedeliverEvents(_)
                    | Self::DeleteWebhook(_)
                    | Self::RaiseAlert(_)
            ) =>
            {
                false
            }
            Scope::Rights => true,
            Scope::Cluster => false,
            // Both remove rows of `system`.
            Scope::Shard => matches!(self, Self::DeleteTenant(_) | Self::EraseSubject(_)),
            Scope::Tenant => *tenant == TenantId::system(),
        }
    }
}

/// Refuses a move of a withheld tenant, a command of the root in another shard, and a lock of the root whose copy would replace a block.
pub(crate) fn check_group<S: State>(context: &Context<'_, S>, command: &Command) -> Result<(), Stop> {
    if let Command::Shard(step) = command
        && let ShardCommand::StepMove(StepMove { tenant_move, step }) = &**step
        && *step != moves::MoveStep::Discard
        && context.state.is_withheld(&tenant_move.tenant)?
    {
        return Err(Refusal::Disputed(tenant_move.tenant.clone()).into());
    }
    if context.version < old_rules::SHARDS || !command.belongs_to_root(context.tenant) {
        return Ok(());
    }
    if context.state.shard_progress()?.is_some() {
        return Err(Refusal::RootOnly.into());
    }
    if matches!(command, Command::CreateLock(lock) if lock.id.as_str().starts_with(block::ID_PREFIX)) {
        return Err(Refusal::LockIdReserved.into());
    }
    Ok(())
}

/// Returns the effect that makes a change of the root the latest that shards follow, if they follow it.
pub(crate) fn advance_head<S: State>(
    context: &Context<'_, S>,
    command: &Command,
    effects: &[Effect],
) -> Read<Option<Effect>> {
    let Context { state, version, revision, .. } = *context;
    let lists_tenants = version >= old_rules::GENERATIONS && context.tenant.as_str() == "system";
    let is_followed =
        |effect| copy::is_followed(effect, version) || (lists_tenants && copy::listed_tenant(effect).is_some());
    // A recovery repeats these even if they had no effect, and its decision is refused once the head has moved.
    let is_repeated = lists_tenants
        && matches!(command, Command::RevokeByFilter(_) | Command::WriteRelationships(_))
        && state.root_recovery()?.is_some_and(|recovery| recovery.is_pending());
    if version < old_rules::SHARDS
        || !(is_repeated || effects.iter().any(is_followed))
        || state.shard_progress()?.is_some()
    {
        return Ok(None);
    }
    let begins = effects.iter().any(|effect| matches!(effect, Effect::Shard(_)));
    let previous = state.shard_head()?.or(begins.then(Revision::default));
    Ok(previous.map(|previous| Effect::Shard(Put::Head { revision, previous })))
}

/// Returns the tenant of a relay's scope, `entitlement:TENANT/ID`.
pub fn relayed_tenant(scope: &Object) -> Option<TenantId> {
    if scope.object_type.as_str() != "entitlement" {
        return None;
    }
    let (tenant, _) = scope.key.as_str().split_once('/')?;
    tenant.parse().ok()
}

/// Returns the shards that have not been deleted.
pub(crate) fn live<S: State>(state: &S) -> Read<Vec<Shard>> {
    Ok(state.shards()?.into_iter().filter(|shard| !shard.is_deleted()).collect())
}

fn named<S: State>(state: &S, name: &str) -> Result<Shard, Stop> {
    let found = live(state)?.into_iter().find(|shard| shard.name == name);
    Ok(found.ok_or_else(|| Refusal::Missing(name.to_owned()))?)
}
