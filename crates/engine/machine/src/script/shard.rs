//! Script syntax for shards. Each command starts with `shard`.
//!
//! - In the root: `register-node NODE`, `create NAME NODE…`, `change ID NAME CHANGE`, `place TENANT SHARD` and `release TENANT
//!   GENERATION`. A change is `formed`, `voter NODE`, `learner NODE`, `replace NODE NODE`, `remove NODE` or `delete`.
//! - In another shard: `initialise CLUSTER ID FOUNDER`, `copy CONTINUES POSITION ROW…`, `block CALLER` and `unblock CALLER`. A
//!   row is `TENANT=GENERATION` or `TENANT=none`.
//! - In any shard: `stamp-time`, and `step TENANT ID FROM TO STEP` of a move, whose tenant has generation 1. A step is `leave`,
//!   `fence`, `cancel`, `release`, `resume`, `arrive` or `discard`.

use portcullis_model::{GroupId, NodeId, Revision};

use super::{LineError, number};
use crate::VERSION_SUPPORTED;
use crate::shard::copy::Row;
use crate::shard::moves::{Move, MoveStep, StepMove};
use crate::shard::{
    BlockCaller, ChangeShard, CopySystem, CreateShard, InitialiseShard, Membership, PlaceTenant, RegisterNode,
    Registration, ReleaseTenant, ShardChange, ShardCommand, StampTime,
};

pub(super) fn step(words: &[&str]) -> Result<ShardCommand, LineError> {
    Ok(match words {
        ["register-node", id] => ShardCommand::RegisterNode(RegisterNode(Registration {
            node: node(id)?,
            peer: format!("peer:{id}"),
            client: format!("client:{id}"),
            region: None,
        })),
        ["create", name, voters @ ..] => ShardCommand::CreateShard(CreateShard {
            name: (*name).to_owned(),
            regions: [].into(),
            voters: voters.iter().copied().map(node).collect::<Result<_, _>>()?,
        }),
        ["change", id, name, words @ ..] => ShardCommand::ChangeShard(ChangeShard {
            id: GroupId(number(id)?),
            name: (*name).to_owned(),
            change: change(words)?,
        }),
        ["place", id, shard] => ShardCommand::PlaceTenant(PlaceTenant { id: id.parse()?, shard: (*shard).to_owned() }),
        ["release", id, generation] => {
            ShardCommand::ReleaseTenant(ReleaseTenant { id: id.parse()?, generation: Revision(number(generation)?) })
        }
        ["initialise", cluster, id, founder] => ShardCommand::InitialiseShard(InitialiseShard {
            cluster: cluster.parse()?,
            origin: cluster.parse()?,
            shard: GroupId(number(id)?),
            founder: node(founder)?,
            version: VERSION_SUPPORTED,
        }),
        ["copy", continues, position, rows @ ..] => ShardCommand::CopySystem(CopySystem {
            continues: Revision(number(continues)?),
            position: Revision(number(position)?),
            reduces_rights: false,
            rows: rows.iter().copied().map(row).collect::<Result<_, _>>()?,
        }),
        [verb @ ("block" | "unblock"), caller] => {
            ShardCommand::BlockCaller(BlockCaller { caller: caller.parse()?, is_blocked: *verb == "block" })
        }
        ["stamp-time"] => ShardCommand::StampTime(StampTime),
        ["step", tenant, id, from, to, step] => {
            let (id, from, to) = (Revision(number(id)?), GroupId(number(from)?), GroupId(number(to)?));
            let tenant_move = Move { tenant: tenant.parse()?, id, generation: Revision(1), from, to };
            ShardCommand::StepMove(StepMove { tenant_move, step: move_step(step, id)? })
        }
        _ => return Err(LineError::Unclear),
    })
}

fn move_step(word: &str, id: Revision) -> Result<MoveStep, LineError> {
    Ok(match word {
        "leave" => MoveStep::Leave,
        "fence" => MoveStep::Fence(Vec::new()),
        "cancel" => MoveStep::Cancel,
        "release" => MoveStep::Release(id),
        "resume" => MoveStep::Resume(id),
        "arrive" => MoveStep::Arrive,
        "discard" => MoveStep::Discard,
        _ => return Err(LineError::Unclear),
    })
}

fn change(words: &[&str]) -> Result<ShardChange, LineError> {
    Ok(match words {
        ["formed"] => ShardChange::Formed,
        ["voter", id] => ShardChange::AddNode(node(id)?, Membership::Voter),
        ["learner", id] => ShardChange::AddNode(node(id)?, Membership::Learner),
        ["replace", old, new] => ShardChange::Replace(node(old)?, node(new)?),
        ["remove", id] => ShardChange::RemoveNode(node(id)?),
        ["delete"] => ShardChange::Delete,
        _ => return Err(LineError::Unclear),
    })
}

fn row(word: &str) -> Result<Row, LineError> {
    let (tenant, generation) = word.split_once('=').ok_or(LineError::Unclear)?;
    let generation = if generation == "none" { None } else { Some(Revision(number(generation)?)) };
    Ok(Row::Tenant(tenant.parse()?, generation))
}

fn node(word: &str) -> Result<NodeId, LineError> {
    number(word).map(NodeId)
}
