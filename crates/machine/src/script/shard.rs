//! Script syntax for shards. Each command starts with `shard`.
//!
//! - In the root: `register-node NODE`, `create NAME NODE…`, `change ID NAME CHANGE`, `place TENANT SHARD` and `release TENANT
//!   GENERATION`. A change is `formed`, `voter NODE`, `learner NODE`, `remove NODE` or `delete`.
//! - In another shard: `initialise CLUSTER ID FOUNDER`, `copy CONTINUES POSITION ROW…`, `block CALLER` and `unblock CALLER`. A
//!   row is `TENANT=GENERATION` or `TENANT=none`.
//! - In any shard: `stamp-time`.

use portcullis_model::{GroupId, NodeId, Revision};

use super::{LineError, number};
use crate::VERSION_SUPPORTED;
use crate::shard::copy::Row;
use crate::shard::{
    BlockCaller, ChangeShard, CopySystem, CreateShard, InitialiseShard, Membership, PlaceTenant, RegisterNode,
    Registration, ReleaseTenant, ShardChange, StampTime, Step,
};

pub(super) fn step(words: &[&str]) -> Result<Step, LineError> {
    Ok(match words {
        ["register-node", id] => Step::RegisterNode(RegisterNode(Registration {
            node: node(id)?,
            peer: format!("peer:{id}"),
            client: format!("client:{id}"),
            region: None,
        })),
        ["create", name, voters @ ..] => Step::CreateShard(CreateShard {
            name: (*name).to_owned(),
            regions: [].into(),
            voters: voters.iter().copied().map(node).collect::<Result<_, _>>()?,
        }),
        ["change", id, name, words @ ..] => Step::ChangeShard(ChangeShard {
            id: GroupId(number(id)?),
            name: (*name).to_owned(),
            change: change(words)?,
        }),
        ["place", id, shard] => Step::PlaceTenant(PlaceTenant { id: id.parse()?, shard: (*shard).to_owned() }),
        ["release", id, generation] => {
            Step::ReleaseTenant(ReleaseTenant { id: id.parse()?, generation: Revision(number(generation)?) })
        }
        ["initialise", cluster, id, founder] => Step::InitialiseShard(InitialiseShard {
            cluster: cluster.parse()?,
            shard: GroupId(number(id)?),
            founder: node(founder)?,
            version: VERSION_SUPPORTED,
        }),
        ["copy", continues, position, rows @ ..] => Step::CopySystem(CopySystem {
            continues: Revision(number(continues)?),
            position: Revision(number(position)?),
            reduces_rights: false,
            rows: rows.iter().copied().map(row).collect::<Result<_, _>>()?,
        }),
        [verb @ ("block" | "unblock"), caller] => {
            Step::BlockCaller(BlockCaller { caller: caller.parse()?, is_blocked: *verb == "block" })
        }
        ["stamp-time"] => Step::StampTime(StampTime),
        _ => return Err(LineError::Unclear),
    })
}

fn change(words: &[&str]) -> Result<ShardChange, LineError> {
    Ok(match words {
        ["formed"] => ShardChange::Formed,
        ["voter", id] => ShardChange::AddNode(node(id)?, Membership::Voter),
        ["learner", id] => ShardChange::AddNode(node(id)?, Membership::Learner),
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
