//! A tenant with a random history is copied while that history goes on, and arrives as it was at the fence.

use portcullis_machine::shard::moves::{Move, MoveStep, ReceiveRows, Stage, StepMove, TakeOver, Transfer};
use portcullis_machine::shard::{Refusal, ShardCommand};
use portcullis_machine::{State, VERSION_SUPPORTED};

use super::commands::Commands;
use super::exports::{exported, without_revisions};
use super::*;
use crate::rng;
use crate::state::keys::{HISTORY_TAG, tenant_text};
use crate::state::tables::cluster::CLUSTER;
use crate::state::tables::idempotency::IDEMPOTENCY_RECORDS_BY_AGE;
use crate::state::tables::moves::ARRIVAL;
use crate::state::tables::openfga::STORE_CHANGE;
use crate::state::tables::relationships::VERSION_BY_SUBJECT;

/// Enough for several batches.
const RELATIONSHIPS: usize = 3_000;

struct Moving {
    tenant_move: Move,
    source: Bench,
    destination: Bench,
    commands: Commands,
}

impl Moving {
    fn new(seed: u64) -> Self {
        // Both are roots without a directory, so their position is 0.
        let (id, generation) = (Revision(0), Revision(0));
        let tenant_move = Move { tenant: tenant("t"), id, generation, from: GroupId(2), to: GroupId(3) };
        let mut moving =
            Self { tenant_move, source: Bench::new(), destination: Bench::new(), commands: Commands::new(seed) };
        moving.commands.deletes_tenants = false;
        moving.destination.apply(delete_tenant("t"));
        moving.source.apply(moving.commands.converted(create_tenant("t")));
        for batch in 0..RELATIONSHIPS / 1_000 {
            let updates = (0..1_000).map(|nth| touch(&format!("group:big{batch}-{nth}#member@user:other"))).collect();
            moving.source.done(write(&moving.tenant_move.tenant, updates));
        }
        moving
    }

    fn play(&mut self, count: usize) {
        for _ in 0..count {
            let due = self.source.store.reader().due(self.commands.now, self.commands.now, 10).unwrap();
            let next = self.commands.next(&due);
            // The leader does not compact history during a move. Webhooks are not copied: the node puts them in `TakeOver`.
            if !matches!(next.command, Command::CompactHistory(_) | Command::CreateWebhook(_)) {
                self.source.apply(Envelope { version: VERSION_SUPPORTED, ..next });
            }
        }
    }

    fn envelope(&self, step: ShardCommand) -> Envelope {
        let tenant =
            if let ShardCommand::StepMove(_) = step { TenantId::system() } else { self.tenant_move.tenant.clone() };
        let stamp = Stamp { reading_ms: self.commands.now.0, error_ms: ERROR_MS };
        Envelope { version: VERSION_SUPPORTED, stamp, ..envelope(&tenant, Command::Shard(Box::new(step))) }
    }

    fn step(&self, step: MoveStep) -> Envelope {
        self.envelope(ShardCommand::StepMove(StepMove { tenant_move: self.tenant_move.clone(), step }))
    }

    fn stage(&self, bench: &Bench) -> Stage {
        bench.store.reader().view().resident.transit(&self.tenant_move.tenant).unwrap().stage.clone()
    }

    fn transfer(&self) -> Transfer {
        let Stage::Arriving(transfer) = self.stage(&self.destination) else { panic!("the tenant is not arriving") };
        transfer
    }

    fn copy(&mut self, since: Revision) -> Envelope {
        let (reader, transfer) = (self.source.store.reader(), self.transfer());
        let batch =
            reader.transfer(&self.tenant_move.tenant, since, reader.view().revision, transfer.cursor, 1_000).unwrap();
        let receive = self.envelope(ShardCommand::ReceiveRows(ReceiveRows {
            id: self.tenant_move.id,
            continues: transfer.batches,
            batch,
        }));
        self.destination.done(receive.clone());
        receive
    }
}

/// Returns the keys of a tenant's rows and index entries that have no revision, also in the indexes of deadlines.
fn keys(bench: &Bench, tenant: &TenantId) -> Vec<String> {
    let own = [
        HISTORY_TAG,
        VERSION_BY_SUBJECT.info.tag,
        IDEMPOTENCY_RECORDS_BY_AGE.info.tag,
        ARRIVAL.info.tag,
        STORE_CHANGE.info.tag,
        CLUSTER.info.tag,
    ];
    let deadlines = [0x06, 0x07, 0x09, 0x0b, 0x0e, 0x0f];
    let is_kept = |key: &Vec<u8>| {
        let table = tag(key).unwrap();
        if deadlines.contains(&table) {
            crate::state::keys::suffix(key)[8..].starts_with(format!("{tenant}\0").as_bytes())
        } else {
            tenant_text(key) == tenant.as_str().as_bytes() && !own.contains(&table)
        }
    };
    rows(&bench.store).into_iter().map(|row| row.0).filter(is_kept).map(|key| key.escape_ascii().to_string()).collect()
}

#[test]
fn a_tenant_arrives_as_it_was_at_the_fence() {
    for seed in rng::seeds("STATE_SEED", 4) {
        println!("replay with STATE_SEED={seed}");
        let mut moving = Moving::new(seed);
        let tenant = moving.tenant_move.tenant.clone();
        moving.play(600);
        let since = moving.source.done(moving.step(MoveStep::Leave));
        moving.destination.done(moving.step(MoveStep::Arrive));
        for round in 0..8 {
            moving.play(40);
            let receive = moving.copy(since);
            assert_eq!(moving.destination.apply(receive).result, Err(Refusal::CopyOutOfStep.into()), "a repetition");
            if round == 1 {
                moving.destination.reopen();
            }
            let (reader, late) = (moving.destination.store.reader(), Timestamp(i64::MAX));
            assert!(reader.view().tenant(&tenant).is_none());
            assert_eq!(reader.due(late, late, 10).unwrap(), crate::state::Due::default());
        }
        moving.play(40);
        moving.source.done(moving.step(MoveStep::Fence(Vec::new())));
        let Stage::Fenced { fence, .. } = moving.stage(&moving.source) else { panic!("the tenant is not fenced") };
        let fenced = (keys(&moving.source, &tenant), without_revisions(&exported(&moving.source, &tenant)));
        moving.play(200);
        assert!(moving.source.store.reader().view().tenant(&tenant).is_none());
        assert!(fenced.0 == keys(&moving.source, &tenant), "a command has changed a fenced tenant");

        let take_over = TakeOver { id: moving.tenant_move.id, fence, webhooks: Vec::new(), events: Vec::new() };
        let take_over = moving.envelope(ShardCommand::TakeOver(take_over));
        assert_eq!(moving.destination.apply(take_over.clone()).result, Err(Refusal::CopyOutOfStep.into()), "too early");
        while !moving.transfer().has_reached(fence) {
            moving.copy(since);
        }
        moving.destination.done(take_over);
        let arrived = (keys(&moving.destination, &tenant), without_revisions(&exported(&moving.destination, &tenant)));
        assert_eq!(arrived.0.iter().find(|key| !fenced.0.contains(key)), None);
        assert!(arrived == fenced, "{:?}", fenced.0.iter().find(|key| !arrived.0.contains(key)));
        let [source, destination] = [&moving.source.store, &moving.destination.store];
        assert_eq!(destination.sum, sum_of_all(destination));
        let has_all_changes = |store: &Store| store.reader().present().unwrap().has_all_changes(&tenant).unwrap();
        assert_eq!((has_all_changes(source), has_all_changes(destination)), (moving.commands.stores.is_some(), false));
        let records = |store: &Store| store.reads.idempotency_record_count(&tenant).unwrap();
        let usage = |store: &Store| store.reader().view().resident.tenant(&tenant).map(|it| it.usage().relationships);
        assert_eq!((records(destination), usage(destination)), (records(source), usage(source)));

        moving.source.done(moving.step(MoveStep::Release(Revision(0))));
        assert_eq!(keys(&moving.source, &tenant), [""; 0]);
        assert_eq!(moving.source.store.sum, sum_of_all(&moving.source.store));
    }
}
