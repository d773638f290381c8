//! Samples of the commands, effects and refusals about shards.

use portcullis_machine::Command;
use portcullis_machine::command::Succession;
use portcullis_machine::shard::copy::Row;
use portcullis_machine::shard::moves::{AdvanceMove, MovePhase, MoveStep, ReceiveRows, StartMove, StepMove};
use portcullis_machine::shard::recovery::{
    Assignment, AwaitShards, Decision, Gap, Incarnation, Owners, Ownership, ReclaimShard, Reconcile, RecoverGroup,
    Recoveries, Rollback, RootRecovery,
};
use portcullis_machine::shard::{
    BlockCaller, ChangeShard, CopySystem, CreateShard, HistoryHash, InitialiseShard, Membership, Phase, PlaceTenant,
    Placement, Progress, Put, Refusal, RegisterNode, Registration, ReleaseTenant, Shard, ShardChange, ShardCommand,
    StampTime,
};
use portcullis_model::{ClusterId, GrantState, GroupId, NodeId, Revision, Timestamp};

use super::{GoldenFile, deactivation, elevation, grant, lock, moves, relationship, role, scope, tenant};

const ID: GroupId = GroupId(2);
const NODE: NodeId = NodeId(300);

pub(super) fn check(frozen: &mut GoldenFile) {
    moves::check(frozen);
    frozen.chain("ShardStep", step_after);
    frozen.chain("ShardChange", change_after);
    frozen.chain("ShardReconcile", reconcile_after);
    frozen.chain("ShardRow", row_after);
    frozen.chain("ShardPut", put_after);
    frozen.chain("ShardRefusal", refusal_after);
    frozen.value("ShardPhases", &[Phase::Forming, Phase::Serving, Phase::Deleted, Phase::Recovering]);
    // Audit leaves hash these.
    let texts: Vec<String> =
        std::iter::successors(put_after(None), |put| put_after(Some(put))).map(|put| put.text()).collect();
    let (of_version_10, later) = texts.split_at(9);
    frozen.bytes("ShardPut/texts", of_version_10.join("\n").as_bytes());
    let (of_version_11, later) = later.split_at(3);
    frozen.bytes("ShardPut/texts-11", of_version_11.join("\n").as_bytes());
    frozen.bytes("ShardPut/texts-12", later.join("\n").as_bytes());
}

pub(super) fn command() -> Command {
    Command::Shard(Box::new(ShardCommand::StampTime(StampTime)))
}

fn name() -> String {
    "eu".to_owned()
}

fn recoveries() -> Recoveries {
    let lost_upto = [(GroupId(3), Revision(9))].into();
    Recoveries {
        disputes: [(tenant(), [ID].into())].into(),
        gaps: [Gap { shard: ID, after: Revision(7), before: Revision(300) }].into(),
        rollbacks: [(tenant(), Rollback { generation: Revision(7), shard: ID, at: Revision(300), lost_upto })].into(),
        listed_upto: Revision(5),
    }
}

fn registration() -> Registration {
    Registration { node: NODE, peer: "p:1".to_owned(), client: "c:2".to_owned(), region: "north".parse().ok() }
}

fn listed() -> Shard {
    Shard {
        id: ID,
        name: name(),
        regions: ["north".parse().unwrap()].into(),
        founder: NODE,
        members: [(NodeId(4), Membership::Learner), (NODE, Membership::Voter)].into(),
        removed: [NodeId(5)].into(),
        state: Phase::Serving,
        replacements: [(NODE, NodeId(4))].into(),
        incarnation: Revision(200),
        former: [NodeId(6)].into(),
    }
}

fn recovery() -> RootRecovery {
    let (known, adopted, first) = (Revision(7), Revision(8), Revision(300));
    RootRecovery {
        known,
        first,
        adopted,
        running: [name()].into(),
        lost: ["us".to_owned()].into(),
        former: [NODE].into(),
    }
}

fn reconcile_after(previous: Option<&Reconcile>) -> Option<Reconcile> {
    Some(match previous {
        None => Reconcile::Directory {
            shards: vec![listed()],
            nodes: vec![registration()],
            retired: vec![NODE],
            version: 10,
        },
        Some(Reconcile::Directory { .. }) => Reconcile::Authorities(<_>::default()),
        Some(Reconcile::Authorities(_)) => {
            Reconcile::Rights { head: Revision(300), position: Revision(7), rows: vec![Row::Serving] }
        }
        Some(Reconcile::Rights { .. }) => {
            let after = Ownership { owner: Some((ID, Revision(7))), listed: Some(moves::listed()) };
            let assignments = vec![Assignment { tenant: tenant(), before: Ownership::default(), after }];
            Reconcile::Owners(Owners { assignments, reported: [name()].into() })
        }
        Some(Reconcile::Owners(_)) => Reconcile::Serve(vec![(ID, Revision(300))]),
        Some(Reconcile::Serve(_)) => Reconcile::Decision(Box::new(Decision {
            head: Revision(300),
            known: Revision(7),
            adopted: Revision(8),
            rows: vec![Row::Serving],
            owners: Owners { assignments: Vec::new(), reported: [name()].into() },
            dropped: [tenant()].into(),
            created: [].into(),
            recoveries: recoveries(),
            serving: vec![(ID, Revision(300))],
        })),
        Some(Reconcile::Decision(_)) => return None,
    })
}

fn step_after(previous: Option<&ShardCommand>) -> Option<ShardCommand> {
    Some(match previous {
        None => ShardCommand::RegisterNode(RegisterNode(registration())),
        Some(ShardCommand::RegisterNode(_)) => ShardCommand::CreateShard(CreateShard {
            name: name(),
            regions: ["north".parse().unwrap()].into(),
            voters: [NODE].into(),
        }),
        Some(ShardCommand::CreateShard(_)) => {
            ShardCommand::ChangeShard(ChangeShard { id: ID, name: name(), change: ShardChange::Delete })
        }
        Some(ShardCommand::ChangeShard(_)) => ShardCommand::PlaceTenant(PlaceTenant { id: tenant(), shard: name() }),
        Some(ShardCommand::PlaceTenant(_)) => {
            ShardCommand::ReleaseTenant(ReleaseTenant { id: tenant(), generation: Revision(300) })
        }
        Some(ShardCommand::ReleaseTenant(_)) => ShardCommand::InitialiseShard(InitialiseShard {
            cluster: ClusterId([9; 16]),
            origin: ClusterId([8; 16]),
            shard: ID,
            founder: NODE,
            version: 10,
        }),
        Some(ShardCommand::InitialiseShard(_)) => ShardCommand::CopySystem(CopySystem {
            continues: Revision(7),
            position: Revision(300),
            reduces_rights: true,
            rows: vec![Row::Serving],
        }),
        Some(ShardCommand::CopySystem(_)) => {
            ShardCommand::BlockCaller(BlockCaller { caller: scope(), is_blocked: true })
        }
        Some(ShardCommand::BlockCaller(_)) => ShardCommand::StampTime(StampTime),
        Some(ShardCommand::StampTime(_)) => ShardCommand::StartMove(StartMove { tenant: tenant(), to: name() }),
        Some(ShardCommand::StartMove(_)) => {
            ShardCommand::AdvanceMove(AdvanceMove { tenant: tenant(), id: Revision(300), phase: MovePhase::Done })
        }
        Some(ShardCommand::AdvanceMove(_)) => {
            ShardCommand::StepMove(StepMove { tenant_move: moves::tenant_move(), step: MoveStep::Pause })
        }
        Some(ShardCommand::StepMove(_)) => {
            ShardCommand::ReceiveRows(ReceiveRows { id: Revision(300), continues: 2, batch: moves::batch() })
        }
        Some(ShardCommand::ReceiveRows(_)) => ShardCommand::TakeOver(moves::take_over()),
        Some(ShardCommand::TakeOver(_)) => ShardCommand::AwaitShards(AwaitShards {
            known: Revision(300),
            running: [name()].into(),
            lost: ["us".to_owned()].into(),
            nodes: Some(vec![registration()]),
            former: [NODE].into(),
        }),
        Some(ShardCommand::AwaitShards(_)) => {
            let (committed, last, first) = (Revision(7), Revision(8), Revision(300));
            let succession = Succession { previous: ClusterId([8; 16]), committed, last, first };
            ShardCommand::RecoverGroup(RecoverGroup {
                cluster: ClusterId([9; 16]),
                node: NODE,
                succession,
                series: ClusterId([7; 16]),
            })
        }
        Some(ShardCommand::RecoverGroup(_)) => ShardCommand::ReclaimShard(ReclaimShard {
            id: ID,
            name: name(),
            regions: listed().regions,
            node: NODE,
            incarnation: Revision(300),
        }),
        Some(ShardCommand::ReclaimShard(_)) => ShardCommand::Reconcile(reconcile_after(None)?),
        Some(ShardCommand::Reconcile(_)) => return None,
    })
}

fn change_after(previous: Option<&ShardChange>) -> Option<ShardChange> {
    Some(match previous {
        None => ShardChange::Formed,
        Some(ShardChange::Formed) => ShardChange::AddNode(NODE, Membership::Learner),
        Some(ShardChange::AddNode(..)) => ShardChange::RemoveNode(NODE),
        Some(ShardChange::RemoveNode(_)) => ShardChange::Delete,
        Some(ShardChange::Delete) => ShardChange::Replace(NodeId(4), NODE),
        Some(ShardChange::Replace(..)) => return None,
    })
}

fn row_after(previous: Option<&Row>) -> Option<Row> {
    let grant = grant(GrantState::Active);
    Some(match previous {
        None => Row::Version(10),
        Some(Row::Version(_)) => Row::Serving,
        Some(Row::Serving) => Row::Tenant(tenant(), Some(Revision(300))),
        Some(Row::Tenant(..)) => Row::Role(role().id, Some(role().into())),
        Some(Row::Role(..)) => Row::Grant(grant.id.clone(), Some(grant.into())),
        Some(Row::Grant(..)) => Row::Terms(elevation::terms().into()),
        Some(Row::Terms(_)) => Row::Relationship(relationship(), true),
        Some(Row::Relationship(..)) => Row::Lock(lock().id, Some(lock().into())),
        Some(Row::Lock(..)) => Row::Deactivation(deactivation().subject, Some(deactivation().into())),
        Some(Row::Deactivation(..)) => Row::NotBefore(scope(), Timestamp(2_000)),
        Some(Row::NotBefore(..)) => Row::Owner(tenant(), Some((ID, Revision(300)))),
        Some(Row::Owner(..)) => Row::Recoveries(recoveries().into()),
        Some(Row::Recoveries(_)) => Row::History(HistoryHash { position: Revision(300), hash: [7; 32] }),
        Some(Row::History(_)) => Row::Contract(elevation::external().subject, Some(elevation::external().into())),
        Some(Row::Contract(..)) => return None,
    })
}

fn put_after(previous: Option<&Put>) -> Option<Put> {
    Some(match previous {
        None => Put::Shard(Box::new(listed())),
        Some(Put::Shard(_)) => Put::Placement(Placement { tenant: tenant(), shard: ID, generation: Revision(300) }),
        Some(Put::Placement(_)) => Put::NoPlacement(tenant()),
        Some(Put::NoPlacement(_)) => Put::Node(registration().into()),
        Some(Put::Node(_)) => Put::Head { revision: Revision(300), previous: Revision(7) },
        Some(Put::Head { .. }) => {
            Put::Progress(Progress { shard: ID, origin: ClusterId([8; 16]), position: Revision(300), is_serving: true })
        }
        Some(Put::Progress(_)) => Put::Move(moves::listed().into()),
        Some(Put::Move(_)) => Put::Incarnation(Incarnation { number: Revision(300), series: ClusterId([7; 16]) }),
        Some(Put::Incarnation(_)) => Put::Recovery(Box::new(recovery())),
        Some(Put::Recovery(_)) => Put::Recoveries(recoveries().into()),
        Some(Put::Recoveries(_)) => Put::Owner(tenant(), Some((ID, Revision(300)))),
        Some(Put::Owner(..)) => Put::Withheld(tenant(), true),
        Some(Put::Withheld(..)) => Put::History(HistoryHash { position: Revision(300), hash: [7; 32] }),
        Some(Put::History(_)) => return None,
    })
}

fn refusal_after(previous: Option<&Refusal>) -> Option<Refusal> {
    Some(match previous {
        None => Refusal::Missing(name()),
        Some(Refusal::Missing(_)) => Refusal::Exists(name()),
        Some(Refusal::Exists(_)) => Refusal::NameInvalid(name()),
        Some(Refusal::NameInvalid(_)) => Refusal::TooMany { max: 300 },
        Some(Refusal::TooMany { .. }) => Refusal::NoVoter,
        Some(Refusal::NoVoter) => Refusal::NodeUnknown(NODE),
        Some(Refusal::NodeUnknown(_)) => Refusal::NodeRemoved { node: NODE, shard: name() },
        Some(Refusal::NodeRemoved { .. }) => Refusal::NodeInUse { node: NODE, shard: name() },
        Some(Refusal::NodeInUse { .. }) => Refusal::Forming(name()),
        Some(Refusal::Forming(_)) => Refusal::NotEmpty { shard: name(), tenant: tenant() },
        Some(Refusal::NotEmpty { .. }) => Refusal::RootOnly,
        Some(Refusal::RootOnly) => Refusal::NotInRoot,
        Some(Refusal::NotInRoot) => Refusal::CopyOutOfStep,
        Some(Refusal::CopyOutOfStep) => Refusal::NotConfirmed(name()),
        Some(Refusal::NotConfirmed(_)) => Refusal::LockIdReserved,
        Some(Refusal::LockIdReserved) => Refusal::Moving(tenant()),
        Some(Refusal::Moving(_)) => Refusal::MoveUnfinished(tenant()),
        Some(Refusal::MoveUnfinished(_)) => Refusal::Immovable(tenant()),
        Some(Refusal::Immovable(_)) => Refusal::BlocksDiffer,
        Some(Refusal::BlocksDiffer) => Refusal::Recovering(name()),
        Some(Refusal::Recovering(_)) => Refusal::AwaitsShards(vec![name()]),
        Some(Refusal::AwaitsShards(_)) => Refusal::Disputed(tenant()),
        Some(Refusal::Disputed(_)) => return None,
    })
}
