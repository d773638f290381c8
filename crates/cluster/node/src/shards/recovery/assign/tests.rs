use portcullis_machine::shard::moves::Fence;
use portcullis_model::Timestamp;

use super::*;

const A: GroupId = GroupId(2);
const B: GroupId = GroupId(3);
const GENERATION: Revision = Revision(10);
const FENCED: Stage = Stage::Fenced {
    since: Revision(1),
    fence: Fence { revision: Revision(2), position: Revision(20), at: Timestamp(0) },
};

fn tenant() -> TenantId {
    "t".parse().unwrap()
}

/// The only move goes from A to B.
fn of() -> Move {
    Move { tenant: tenant(), id: Revision(20), generation: GENERATION, from: A, to: B }
}

fn claim(arrival: Option<u64>, stage: Option<Stage>) -> Claim {
    let stay = |arrival| (tenant(), Stay { generation: GENERATION, arrival: Revision(arrival) });
    let transit = |stage| (tenant(), Transit { of: of(), stage });
    let (stays, transits) = (arrival.map(stay).into_iter().collect(), stage.map(transit).into_iter().collect());
    Claim { position: Revision(15), stays, transits }
}

fn listed(owner: Option<GroupId>, phase: Option<MovePhase>) -> Ownership {
    Ownership { owner: owner.map(|it| (it, GENERATION)), listed: phase.map(|phase| ListedMove { of: of(), phase }) }
}

/// `known` is the root's last revision, if it was restored.
fn assigned(known: Option<u64>, before: &Ownership, claims: &[(GroupId, Claim)]) -> Ownership {
    let pending = |known| RootRecovery {
        known: Revision(known),
        first: Revision(1_000),
        lost: ["a".to_owned()].into(),
        ..RootRecovery::default()
    };
    let (claims, recovery) = (claims.iter().cloned().collect(), known.map(pending).unwrap_or_default());
    let after = assign(&tenant(), before, &claims, &recovery);
    assert_eq!(assign(&tenant(), &after, &claims, &recovery), after, "a repetition changes the result");
    after
}

#[test]
fn the_newest_data_wins_whenever_each_backup_was_taken() {
    let roots = [(5, listed(None, None)), (15, listed(Some(A), None)), (30, listed(Some(B), Some(MovePhase::Done)))];
    let sources = [claim(Some(0), None), claim(Some(0), Some(Stage::Cancelled)), claim(None, Some(Stage::Left))];
    let destinations = [claim(None, None), claim(None, Some(Stage::Cancelled)), claim(Some(20), Some(Stage::Settled))];
    for (known, before) in &roots {
        for (a, b) in sources.iter().flat_map(|a| destinations.iter().map(move |b| (a, b))) {
            let after = assigned(Some(*known), before, &[(A, a.clone()), (B, b.clone())]);
            let (owner, _) = after.owner.expect("the tenant keeps its name");
            let newest = [(B, b), (A, a)].into_iter().find(|(_, claim)| !claim.stays.is_empty());
            assert!(newest.is_none_or(|(shard, _)| shard == owner), "{before:?} {a:?} {b:?}");
            assert!(after.listed.is_none_or(|listed| listed.phase.is_finished()));
        }
    }
}

#[test]
fn a_restored_shard_loses_what_has_left_or_was_deleted_since() {
    for before in [listed(Some(B), Some(MovePhase::Done)), listed(None, None), listed(None, Some(MovePhase::Done))] {
        assert_eq!(assigned(None, &before, &[(A, claim(Some(0), None))]), before);
    }
}

#[test]
fn a_fenced_source_gets_the_tenant_back_from_a_destination_that_has_lost_it() {
    let claims = [(A, claim(Some(0), Some(FENCED))), (B, claim(None, None))];
    let after = assigned(None, &listed(Some(B), Some(MovePhase::Releasing)), &claims);
    assert_eq!(after, listed(Some(A), Some(MovePhase::Copying)));
}

#[test]
fn a_recovered_root_continues_a_move_that_it_had_not_heard_of() {
    let before = listed(Some(A), None);
    let arrived = [(A, claim(Some(0), Some(FENCED))), (B, claim(Some(20), Some(Stage::Arrived)))];
    assert_eq!(assigned(Some(15), &before, &arrived), listed(Some(B), Some(MovePhase::Releasing)));
    assert_eq!(assigned(Some(15), &before, &arrived[..1]), listed(Some(A), Some(MovePhase::Copying)));
    let left = [(A, claim(None, Some(Stage::Left)))];
    assert_eq!(assigned(Some(15), &before, &left), listed(Some(B), Some(MovePhase::Releasing)));
}

#[test]
fn a_recovered_root_learns_of_deletions() {
    let before = listed(Some(A), None);
    assert_eq!(assigned(Some(12), &before, &[(A, claim(None, None))]).owner, None);
    let moved = [(A, claim(Some(0), None)), (B, claim(None, Some(Stage::Settled)))];
    assert_eq!(assigned(Some(12), &before, &moved).owner, None);
    let behind = Claim { position: Revision(9), ..claim(None, None) };
    assert_eq!(assigned(Some(12), &before, &[(A, behind)]), before);
}
