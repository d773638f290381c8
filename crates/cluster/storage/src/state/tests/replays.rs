//! Replays and reapplies the changes of the state machine's scripts, which cover every command.

use std::collections::BTreeMap;

use portcullis_machine::removal::{Conflict, Removals, Survey};
use portcullis_machine::script::{Machine, play};
use portcullis_machine::{Effect, Fatal, State, VERSION_SUPPORTED};
use portcullis_model::GrantState;

use super::erasures::erase;
use super::scripts::{apply_change, scripts};
use super::*;
use crate::codec;
use crate::state::reads::Reads;
use crate::state::{ArchivedChange, ReadLimits, ReapplyError, Segment};

const CLUSTER: ClusterId = ClusterId([9; 16]);

/// Salts each command, and records it with its version, which scripts set without raising the cluster's.
struct Recording<'a>(&'a mut Bench, &'a mut BTreeMap<Revision, ArchivedChange>);

impl Machine for Recording<'_> {
    type State = Reads;

    fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        let version = envelope.version;
        let applied = Machine::apply(self.0, revision, Envelope { salt: [7; 16], ..envelope })?;
        self.1.insert(
            revision,
            ArchivedChange { change: applied.change.clone(), version: Some(version), is_altered: false },
        );
        self.0.next = revision.0 + 1;
        Ok(applied)
    }

    fn state(&self) -> &Reads {
        &self.0.store.reads
    }
}

/// Plays a script and erases its subjects while the archive lags, and then returns what it archives.
fn archived(script: &str) -> (Bench, Vec<ArchivedChange>) {
    let (mut bench, mut applied) = (Bench::empty(), BTreeMap::new());
    bench.store.reader().mark_archived(Some((CLUSTER, Revision(0)))).unwrap();
    play(script, || Recording(&mut bench, &mut applied)).unwrap();
    bench.store.publish().unwrap();
    let (reader, subject) = (bench.store.reader(), "user:alice".parse().unwrap());
    let found = reader.named_in(&subject, None).unwrap();
    if reader.cluster().unwrap().is_some()
        && found.in_use.is_empty()
        && found.deactivated_in.is_empty()
        && found.kept.is_empty()
    {
        erase(&mut bench, &subject);
        assert_eq!(reader.unpurged_erasure().unwrap(), None, "the originals contain the name");
    }
    // A node prunes only what it has archived.
    let mut after = reader.pruned().unwrap();
    let mut records: Vec<ArchivedChange> = applied.range(..=after).map(|(_, record)| record.clone()).collect();
    while let Some(segment) = reader.segment(CLUSTER, after, ReadLimits { records: 7, bytes: usize::MAX }).unwrap() {
        after = segment.upto;
        records.extend(segment.records);
        reader.mark_archived(Some((CLUSTER, after))).unwrap();
    }
    assert!(!reader.keeps_originals().unwrap());
    for record in &mut records {
        assert!(!record.is_altered);
        record.version =
            applied.get(&record.change.revision).map_or(Some(VERSION_SUPPORTED), |applied| applied.version);
    }
    (bench, records)
}

fn replayed(records: &[ArchivedChange]) -> Bench {
    let mut bench = Bench::empty();
    for record in records {
        bench.store.replay(record).unwrap();
    }
    bench.store.publish().unwrap();
    bench
}

/// Reapplies everything after `records[..point]`, and returns the number of changes that had an effect.
fn reapply_all(records: &[ArchivedChange], point: usize) -> usize {
    let (mut bench, mut survey, mut count) = (replayed(&records[..point]), Survey::default(), 0);
    let later = || records[point..].iter().map(|record| &record.change);
    later().for_each(|change| survey.add(change));
    let mut removals = Removals::new(survey);
    for change in later() {
        let found = bench.store.removals(&mut removals, change).unwrap();
        match bench.store.reapply(change, &found) {
            Ok(has_effect) => count += usize::from(has_effect),
            Err(ReapplyError::Conflict(Conflict::Refused(_))) => continue,
            Err(error) => panic!("{error}"),
        }
        for effect in &change.effects {
            let state = &bench.store.reads;
            match effect {
                Effect::PutGrant { tenant, grant } if matches!(grant.state, GrantState::Revoked { .. }) => {
                    assert!(state.grant(tenant, &grant.id).unwrap().is_none_or(|grant| !grant.state.is_live()));
                    let request = state.access_request(tenant, &grant.id).unwrap();
                    assert!(request.is_none_or(|request| request.state != portcullis_model::RequestState::Pending));
                }
                Effect::PutLock { tenant, lock } if state.has_tenant(tenant).unwrap() => {
                    assert!(state.lock(tenant, &lock.id).unwrap().is_some());
                }
                Effect::EraseSubject { subject, last: true, .. } => {
                    bench.store.erase_again(change, subject, true, &removals).unwrap();
                    bench.store.publish().unwrap();
                    assert!(bench.store.reader().named_in(subject, None).unwrap().rows.is_empty());
                }
                _ => {}
            }
        }
    }
    bench.store.publish().unwrap();
    assert_eq!(bench.store.sum, sum_of_all(&bench.store));
    let written = answers(&bench.store.reader().view());
    bench.reopen();
    assert_eq!(answers(&bench.store.reader().view()), written);
    count
}

#[test]
fn a_replay_writes_the_same_rows_and_later_removals_can_be_reapplied() {
    let mut reapplied = 0;
    // The script of the limits would take most of the time, and has no other kind of change.
    for (name, script) in scripts("machine").into_iter().filter(|(name, _)| !name.ends_with("/limits.txt")) {
        println!("{name}");
        let (original, records) = archived(&script);
        assert!(rows(&replayed(&records).store) == rows(&original.store), "{name}");
        reapplied += reapply_all(&records, records.len().div_ceil(2));
    }
    assert!(reapplied > 20, "{reapplied}");
}

#[test]
fn a_reapplied_deactivation_keeps_its_owner_in_an_older_cluster() {
    for reason in ["left", "deprovisioned through SCIM"] {
        let start = "in system\ninitialise 00112233445566778899aabbccddeeff 1\nin default";
        let (_, records) = archived(&format!("{start}\nbecause {reason}\ndeactivate-subject user:alice\n"));
        let mut bench = replayed(&records[..1]);
        let change = &records[1].change;
        let found = bench.store.removals(&mut Removals::new(Survey::default()), change).unwrap();
        assert!(bench.store.reapply(change, &found).unwrap());
        bench.store.publish().unwrap();
        let rows = bench.store.reader().present().unwrap();
        let owner = rows.deactivation_owner(&change.tenant, &"user:alice".parse().unwrap()).unwrap();
        assert_eq!(owner, Some(portcullis_machine::idp::Owner::Caller));
        assert_eq!(bench.store.reads.active_version().unwrap(), portcullis_machine::VERSION_MIN);
    }
}

/// Restores to the end of `setup`, and reapplies the `later` commands except the first. Returns the state and the listed removals.
fn undo(setup: &str, later: &str) -> (Bench, Vec<String>) {
    let start = "clock 2026-11-01T12:00:00Z 0\nin system\ninitialise 00112233445566778899aabbccddeeff 1\nin default";
    let point = archived(&format!("{start}\n{setup}")).1.iter().filter(|it| !is_erasure(it)).count();
    let (_, records) = archived(&format!("{start}\n{setup}\n{later}"));
    let mut bench = replayed(&records[..point]);
    let mut survey = Survey::default();
    for record in &records[point..] {
        survey.add(&record.change);
    }
    let mut removals = Removals::new(survey);
    let mut listed = Vec::new();
    for (nth, ArchivedChange { change, .. }) in records[point..].iter().enumerate() {
        let may_fail = later.contains("edit-role") || later.contains("write-tuples");
        assert!(change.result.is_ok() || may_fail, "{later}: {:?}", change.result);
        let found = bench.store.removals(&mut removals, change).unwrap();
        if nth > 0 {
            bench.store.reapply(change, &found).expect(later);
            listed.extend(found.into_iter().map(|removal| removal.text));
        }
    }
    (bench, listed)
}

fn is_erasure(record: &ArchivedChange) -> bool {
    matches!(record.change.command, portcullis_machine::Command::EraseSubject(_))
}

fn is_stored(bench: &Bench, relationship: &str) -> bool {
    State::has_relationship(&bench.store.reads, &TenantId::default_tenant(), &relationship.parse().unwrap()).unwrap()
}

#[test]
fn a_role_that_was_widened_loses_only_what_was_taken_afterwards() {
    for (then, kept) in
        [("", 1), ("edit-role r -doc#view", 1), ("update-role r doc#view", 1), ("update-role r doc#edit", 0)]
    {
        let (bench, _) = undo("create-role r doc#view", &format!("create-role m doc#m\nupdate-role r doc#*\n{then}"));
        let role = State::role(&bench.store.reads, &TenantId::default_tenant(), &"r".parse().unwrap()).unwrap();
        assert_eq!(role.unwrap().permissions.len(), kept, "{then}");
    }
}

#[test]
fn nothing_that_has_expired_or_lost_its_conditions_stops_a_restore() {
    let schema = |body| format!("write-schema use expiration definition user {{}} definition doc {{ {body} }}");
    let wide = schema("relation viewer: user | user with expiration");
    let end = "2026-11-01T13:00:00Z";
    let bob = "doc:a#viewer@user:bob";
    let temporary = format!("{wide}\nwrite-relationships touch {bob}[expiration:{end}]");
    let expire = |what: &str| format!("clock 2026-11-02T00:00:00Z 0\nin system\n{what}\nin default");
    let early = |what: &str| format!("clock 2026-11-01T12:59:59Z 2000\nin system\n{what}\nin default");
    for (setup, unblock, last) in [
        (
            "create-role r doc#view\ncreate-grant g user:bob r doc:a for 1h".to_owned(),
            early("expire-grants default g 3"),
            "delete-role r".to_owned(),
        ),
        (temporary.clone(), early(&format!("expire-relationships default {bob} {end}")), schema("")),
        (
            "create-role r doc#view\ncreate-grant g user:bob r doc:a for 1h".to_owned(),
            expire("expire-grants default g 3"),
            "delete-role r".to_owned(),
        ),
        (temporary.clone(), expire(&format!("expire-relationships default {bob} {end}")), schema("")),
        (format!("{wide}\ncreate-lock l doc:a#viewer for 1h"), expire("expire-locks default l 3"), schema("")),
        (temporary, format!("write-relationships touch {bob}"), schema("relation viewer: user")),
    ] {
        let (bench, listed) = undo(&setup, &format!("deactivate-subject user:m\n{unblock}\n{last}"));
        assert!(!listed.is_empty());
        assert_eq!(is_stored(&bench, bob), unblock.starts_with("write"));
    }
}

#[test]
fn a_restore_keeps_the_members_of_a_locked_group_that_was_deleted_later() {
    let member = "group:vendor#member@user:eve";
    for lock in ["", "create-lock breach group:vendor#member"] {
        let setup = format!("write-relationships touch {member}\n{lock}");
        let (bench, _) = undo(&setup, &format!("write-relationships delete {member}\ndelete-object group:vendor"));
        assert_eq!(is_stored(&bench, member), !lock.is_empty());
    }
}

#[test]
fn a_refused_write_takes_only_what_was_gone_already() {
    let [gone, kept] = ["doc:a#viewer@user:bob", "doc:a#viewer@user:eve"];
    let model = "write-model 1 use openfga definition user {} definition doc { relation viewer: user }";
    let setup = format!("in system\ncreate-store shop Shop\nin shop\n{model}\nwrite-tuples create {gone} {kept}");
    let (_, listed) = undo(&setup, &format!("write-tuples delete {gone}\nwrite-tuples delete {gone} {kept}"));
    assert_eq!(listed, [format!("deleted {gone} (it changed nothing then)")]);
}

#[test]
fn only_the_last_update_of_a_relationship_in_a_write_is_reapplied() {
    let schema = "write-schema definition user {} definition doc { relation viewer: user relation banned: user \
                  permission view = viewer - banned }";
    let [viewer, ban, brief] = ["doc:a#viewer@user:bob", "doc:a#banned@user:eve", "doc:a#banned@user:bob"];
    let write = format!("write-relationships delete {viewer} {ban} create {viewer} {ban} {brief} delete {brief}");
    let setup = format!("{schema}\nwrite-relationships touch {viewer} {ban}");
    let (bench, _) = undo(&setup, &format!("deactivate-subject user:m\n{write}"));
    assert_eq!([viewer, ban, brief].map(|it| is_stored(&bench, it)), [true, true, false]);
}

#[test]
fn a_large_write_is_reapplied_whole() {
    let all: Vec<_> = (0..2_500).map(|nth| format!("group:g#member@user:u{nth}")).collect();
    let write = |verb: &str, some: &[String]| format!("write-relationships {verb} {}\n", some.join(" "));
    let (bench, listed) = undo(&write("touch", &all), &(write("delete", &all[..1_200]) + &write("delete", &all[1..])));
    assert_eq!(listed.len(), all.len() - 1);
    assert_eq!(all.iter().filter(|it| is_stored(&bench, it)).collect::<Vec<_>>(), [&all[0]]);
    assert_eq!(bench.store.reads.active_version().unwrap(), portcullis_machine::VERSION_MIN);
}

/// Archives outlive releases. The encoding of a change has golden bytes of its own.
#[test]
fn the_encoding_of_a_segment_is_frozen() {
    let change = Bench::empty().apply(initialise()).change;
    let golden = [&[1, 9][..], &[9; 16], &[2, 3, 1], &[4; 32], &[1], &codec::encode(&change)[1..], &[1, 8, 0]].concat();
    let records = vec![ArchivedChange { change, version: Some(8), is_altered: false }];
    let (after, upto) = (Revision(2), Revision(3));
    let segment = Segment { version: 9, cluster: CLUSTER, after, upto, state_hash: Some([4; 32]), records };
    assert_eq!(codec::encode(&segment), golden);
}

#[test]
fn only_additions_that_reach_a_lock_are_listed() {
    let (mut bench, here) = (Bench::new(), TenantId::default_tenant());
    let add = |text: &str| write(&here, vec![touch(text)]);
    bench.done(add("group:old#member@group:inner#member"));
    let target = "group:old#member".parse().unwrap();
    let lock = portcullis_model::Lock {
        id: "l".parse().unwrap(),
        target,
        end: None,
        reason: None,
        locked_by: actor(),
        locked_at: NOW,
        created: Revision(3),
    };
    apply_change(&mut bench, vec![Effect::PutLock { tenant: here.clone(), lock: Box::new(lock) }]);
    let mut removals = Removals::new(Survey::default());
    for (text, count) in
        [("group:ops#member@user:m", 0), ("doc:a#parent@folder:f", 0), ("group:inner#member@user:m", 1)]
    {
        let change = Bench::new().apply(add(text)).change;
        assert_eq!(bench.store.removals(&mut removals, &change).unwrap().len(), count, "{text}");
    }
}
