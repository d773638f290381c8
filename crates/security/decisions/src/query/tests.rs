#![expect(clippy::disallowed_methods, reason = "tests need not be pure")]
use std::collections::BTreeMap;
use std::path::Path;

use super::*;
use crate::log::tests::{Fixture, killed, note, note_often, recorded, start, start_with};
use crate::queue::{QUEUE_MAX, now};
use crate::{Answer, Log, folder};

fn everything() -> Filter {
    Filter {
        tenant: TenantId::default_tenant(),
        floor: Revision(0),
        period: Period::ALWAYS,
        subject: None,
        resource: None,
        grant: None,
        has_explanations: false,
        unknown_erasure: Revision(0),
    }
}

fn outline(log: &Log, filter: &Filter) -> Outline {
    let Reply::Outline(outline) = log.answer(&Request::Outline(filter.clone())) else { panic!() };
    outline
}

/// Runs a query over logs that are the members 1, 2 and so on. `meanwhile` runs after the outlines.
fn query_with(logs: &[&Log], filter: &Filter, meanwhile: impl FnOnce()) -> (Vec<Found>, Vec<Gap>) {
    let logs: BTreeMap<_, _> = (1..).map(NodeId).zip(logs).collect();
    let mut merge = Merge::new(filter.clone(), &logs.iter().map(|(id, log)| (*id, Ok(outline(log, filter)))).collect());
    meanwhile();
    let (mut found, mut gaps) = (Vec::new(), Vec::new());
    while !merge.is_done() {
        for (node, request) in merge.reads() {
            let reply = serde_json::to_string(&logs[&node].answer(&request)).unwrap();
            merge.add(node, serde_json::from_str(&reply).unwrap());
        }
        found.extend(std::iter::from_fn(|| merge.pop()));
        gaps.extend(merge.take_gaps());
    }
    (found, gaps)
}

fn query(log: &Log, filter: &Filter) -> (Vec<String>, Vec<Cause>) {
    let (found, gaps) = query_with(&[log], filter, || ());
    (found.into_iter().map(|it| it.recorded.subject).collect(), gaps.iter().map(|gap| gap.cause).collect())
}

fn segment(folder: &Path, ordinal: u64) -> folder::SegmentPath {
    folder::SegmentPath::new(&folder.join(folder::NAME), ordinal)
}

/// Returns a running log whose sealed segments each have a decision with one of the grants.
fn with_segments(folder: &Path, grants: &[&str]) -> Log {
    for grant in grants {
        let log = start(folder, "*");
        note(&log, &format!("user:{grant}"), Answer::Allow, Some(grant), false);
        log.stop();
    }
    start(folder, "*")
}

#[test]
fn the_matches_of_all_members_come_once_and_in_order_of_time() {
    let folders = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let logs = folders.each_ref().map(|folder| start(folder.path(), "*"));
    for _ in 0..4 {
        for log in &logs {
            note_often(log, ("user:a", Answer::Deny, None, false), 2_000);
            outline(log, &everything());
        }
    }
    let (found, gaps) = query_with(&logs.each_ref(), &everything(), || ());
    assert_eq!((found.len(), gaps), (16_000, Vec::new()));
    assert!(found.is_sorted_by_key(|it| it.time));
    assert!(found.iter().all(|it| it.recorded.context.is_none()));
    logs.iter().for_each(Log::stop);
}

#[test]
fn every_field_of_a_filter_selects() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(folder.path(), "*");
    note(&log, "user:a", Answer::Allow, Some("e1 g1"), false);
    note(&log, "user:ab", Answer::Deny, None, false);
    let grant = |id: &str| Some(GrantFilter { id: id.to_owned(), is_elevated: id == "e1", window: Period::ALWAYS });
    let later = Period { since: now().plus_ms(1), ..Period::ALWAYS };
    for (filter, expected) in [
        (everything(), 2),
        (Filter { subject: Some("user:a".to_owned()), ..everything() }, 1),
        (Filter { subject: Some("document:plan".to_owned()), ..everything() }, 0),
        (Filter { resource: Some("document:plan".to_owned()), ..everything() }, 2),
        (Filter { grant: grant("e1"), ..everything() }, 1),
        (Filter { grant: grant("g1"), ..everything() }, 1),
        (Filter { grant: grant("view"), ..everything() }, 0),
        (Filter { tenant: "view".parse().unwrap(), ..everything() }, 0),
        (Filter { floor: Revision(8), ..everything() }, 0),
        (Filter { period: later, ..everything() }, 0),
    ] {
        assert_eq!(query(&log, &filter).0.len(), expected, "{filter:?}");
    }
    let absent = Filter { subject: Some("user:nobody".to_owned()), unknown_erasure: Revision(8), ..everything() };
    assert_eq!(query(&log, &absent), (Vec::new(), vec![Cause::UnknownErasure]), "the gap confirms no name");
    log.stop();
}

#[test]
fn an_elevated_grant_is_sought_only_in_the_segments_that_have_it() {
    let folder = tempfile::tempdir().unwrap();
    let log = with_segments(folder.path(), &["e1", "e2", "e3"]);
    let grant = Some(GrantFilter { id: "e2".to_owned(), is_elevated: true, window: Period::ALWAYS });
    let filter = Filter { grant, ..everything() };
    for _ in 0..2 {
        assert_eq!(outline(&log, &filter).segments.iter().map(|(ordinal, _)| *ordinal).collect::<Vec<_>>(), [2, 4]);
        std::fs::write(segment(folder.path(), 2).summary(), "{").unwrap();
    }
    log.stop();
}

#[test]
fn missing_and_damaged_segments_are_gaps() {
    let folder = tempfile::tempdir().unwrap();
    let log = with_segments(folder.path(), &["a", "b", "c", "d"]);
    let (all, _) = query_with(&[&log], &everything(), || ());
    std::fs::remove_file(segment(folder.path(), 1).packed()).unwrap();
    std::fs::write(segment(folder.path(), 2).packed(), "damaged").unwrap();
    let prune = || std::fs::remove_file(segment(folder.path(), 3).packed()).unwrap();
    let (found, gaps) = query_with(&[&log], &everything(), prune);
    assert_eq!(found, all[3..]);
    for (lost, cause) in all.iter().zip([Cause::Pruned, Cause::Unreadable, Cause::Pruned]) {
        assert!(
            gaps.iter().any(|gap| gap.cause == cause && gap.period.within(Period::at(lost.time)).is_some()),
            "{gaps:?}"
        );
    }
    log.stop();
}

#[test]
fn a_kill_a_restart_and_a_full_queue_are_gaps() {
    let folder = tempfile::tempdir().unwrap();
    let log = start(folder.path(), "*");
    note(&log, "user:a", Answer::Deny, None, false);
    assert_eq!(query(&log, &everything()), (vec!["user:a".to_owned()], Vec::new()));
    let left = killed(folder.path());
    log.stop();
    for (folder, cause) in [(&left, Cause::Interrupted), (&folder, Cause::NotRecording)] {
        let log = start(folder.path(), "*");
        assert_eq!(query(&log, &everything()), (vec!["user:a".to_owned()], vec![cause]));
        log.stop();
    }
    let folder = tempfile::tempdir().unwrap();
    let log = start(folder.path(), "*");
    note_often(&log, ("user:a", Answer::Deny, None, false), 20 * QUEUE_MAX);
    let (_, causes) = query(&log, &Filter { subject: Some("user:b".to_owned()), ..everything() });
    log.stop();
    let dropped: u64 =
        causes.iter().map(|cause| if let Cause::Dropped(count) = cause { *count } else { panic!() }).sum();
    assert!(dropped > 0 && dropped + recorded(folder.path()).len() as u64 == 20 * QUEUE_MAX as u64, "{causes:?}");
}

#[test]
fn a_segment_of_an_earlier_release_is_read_and_is_a_gap() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::create_dir(folder.path().join(folder::NAME)).unwrap();
    std::fs::write(segment(folder.path(), 1).plain(), include_str!("../chain/version_1.jsonl")).unwrap();
    let log = start(folder.path(), "*");
    let (found, causes) = query(&log, &Filter { has_explanations: true, ..everything() });
    assert!(found == ["user:alice"] && causes.contains(&Cause::OlderFormat), "{found:?} {causes:?}");
    assert!(query(&log, &everything()).0.is_empty(), "the check was about the past");
    log.stop();
}

#[test]
fn the_log_names_removed_members_and_keeps_erasures() {
    let folder = tempfile::tempdir().unwrap();
    let replica = Fixture::default();
    *lock(&replica.members) = vec![1, 2];
    let log = start_with(folder.path(), "*", &replica);
    let removed =
        |until| vec![Gap { node: NodeId(2), period: Period { since: Timestamp::MIN, until }, cause: Cause::Removed }];
    assert_eq!(query_with(&[&log], &everything(), || ()).1, removed(Timestamp::MAX), "its removal is not logged yet");
    *lock(&replica.members) = vec![1];
    while query_with(&[&log], &everything(), || ()).1 == removed(Timestamp::MAX) {}
    let gaps = query_with(&[&log], &everything(), || ()).1;
    assert_eq!(gaps, removed(gaps[0].period.until), "it was a member before this log began");
    let erasure =
        |revision, time| Erasure { revision: Revision(revision), previous: Revision(0), digest: "d".to_owned(), time };
    let erasures = [erasure(9, now()), erasure(8, Timestamp(0))];
    lock(&replica.erasures).extend(erasures.clone());
    let request = Request::Erasures { upto: Revision(9) };
    assert_eq!(log.answer(&request), Reply::Erasures(erasures.to_vec()));
    log.stop();
    let log = start(folder.path(), "*");
    assert_eq!(log.answer(&request), Reply::Erasures(erasures[..1].to_vec()), "the old one has expired");
    log.stop();
}
