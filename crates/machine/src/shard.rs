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

mod block;
pub mod copy;
mod directory;
mod placement;
mod refusal;

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{GroupId, NodeId, Region, Revision, TenantId};
use serde::{Deserialize, Serialize};

pub use block::{BlockCaller, is_block};
pub use copy::{CopySystem, InitialiseShard};
pub use directory::{ChangeShard, CreateShard, RegisterNode, ShardChange};
pub use placement::{PlaceTenant, ReleaseTenant};
pub use refusal::Refusal;

use crate::command::declaration::commands;
use crate::command::{Context, Decided, Scope, Stop};
use crate::{Command, Effect, Read, State, WriteSet, since};

/// The name of the root shard, which no other shard can have.
pub const ROOT_NAME: &str = "root";

commands! {
    pub enum Step as it in crate::Command::Shard {
        RegisterNode(RegisterNode) -> () = cluster(SHARDS, AddsNot, Stamps, Writes);
        CreateShard(CreateShard) -> () = cluster(SHARDS, AddsNot, Stamps, Writes);
        ChangeShard(ChangeShard) -> () = cluster(SHARDS, AddsNot, Stamps, Writes);
        PlaceTenant(PlaceTenant) -> portcullis_model::Tenant = cluster(SHARDS, AddsAlso, Stamps, Writes);
        ReleaseTenant(ReleaseTenant) -> () = rights(SHARDS, AddsNot, Stamps, Writes);
        // A new group has the first version, and this command raises it.
        InitialiseShard(InitialiseShard) -> () = shard(FIRST, AddsNot, Stamps, Writes);
        CopySystem(CopySystem) = shard(SHARDS, AddsNot, Stamps, Writes);
        BlockCaller(BlockCaller) -> () = shard(SHARDS, AddsNot, Stamps, Writes);
        StampTime(StampTime) -> () = shard(SHARDS, AddsNot, Stamps, Writes);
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
}

/// The rows about shards that commands read.
pub trait Records {
    /// All shards other than the root, deleted ones included, in the order of their ids.
    fn shards(&self) -> Read<Vec<Shard>>;
    fn placement(&self, tenant: &TenantId) -> Read<Option<Placement>>;
    /// All placements, in the order of their tenants.
    fn placements(&self) -> Read<Vec<Placement>>;
    /// The root's latest change that shards follow; `None` while the directory is empty.
    fn shard_head(&self) -> Read<Option<Revision>>;
    /// `None` in the root.
    fn shard_progress(&self) -> Read<Option<Progress>>;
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
                };
                let members: Vec<String> = shard.members.keys().map(ToString::to_string).collect();
                format!("shard {} {phase} on nodes [{}]", shard.name, members.join(", "))
            }
            Self::Placement(Placement { tenant, shard, .. }) => format!("tenant {tenant} placed in shard {shard}"),
            Self::NoPlacement(tenant) => format!("tenant {tenant} released"),
            Self::Node(registration) => format!("node {} registered at {}", registration.node, registration.peer),
            Self::Head { revision, .. } => format!("shards follow revision {revision}"),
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

    /// Returns whether the root acknowledges this command only when it is in force in every shard.
    pub fn waits_for_shards(&self, tenant: &TenantId) -> bool {
        match self.declaration().scope {
            Scope::Rights => true,
            Scope::Cluster => false,
            // Both remove rows of `system`.
            Scope::Shard => matches!(self, Self::DeleteTenant(_) | Self::EraseSubject(_)),
            Scope::Tenant => *tenant == TenantId::system(),
        }
    }
}

/// Refuses a command of the root in another shard, and a lock of the root whose copy would replace a block.
pub(crate) fn check_group<S: State>(context: &Context<'_, S>, command: &Command) -> Result<(), Stop> {
    if context.version < since::SHARDS || !command.belongs_to_root(context.tenant) {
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
pub(crate) fn advance_head<S: State>(context: &Context<'_, S>, effects: &[Effect]) -> Read<Option<Effect>> {
    let Context { state, version, revision, .. } = *context;
    if version < since::SHARDS || !effects.iter().any(copy::is_followed) || state.shard_progress()?.is_some() {
        return Ok(None);
    }
    let begins = effects.iter().any(|effect| matches!(effect, Effect::Shard(_)));
    let previous = state.shard_head()?.or(begins.then(Revision::default));
    Ok(previous.map(|previous| Effect::Shard(Put::Head { revision, previous })))
}

/// Returns the shards that have not been deleted.
pub(crate) fn live<S: State>(state: &S) -> Read<Vec<Shard>> {
    Ok(state.shards()?.into_iter().filter(|shard| !shard.is_deleted()).collect())
}

fn named<S: State>(state: &S, name: &str) -> Result<Shard, Stop> {
    let found = live(state)?.into_iter().find(|shard| shard.name == name);
    Ok(found.ok_or_else(|| Refusal::Missing(name.to_owned()))?)
}
