//! Compares the access request and entitlement indexes with a full scan.

use std::collections::BTreeSet;

use portcullis_machine::Effect;
use portcullis_machine::elevation::{ApprovalRules, Put, RequestTerms, current_reviewers};
use portcullis_model::{AccessRequest, Entitlement, EntitlementId, Policy, RequestFilter, RequestState, Tenant, limit};

use super::costs::{Costs, assert_flat};
use super::lists::all_pages;
use super::scripts::apply_change;
use super::*;
use crate::golden_tests::elevation as samples;
use crate::state::reads::Reads;
use crate::state::reindex::{self, MARK, mark};
use crate::state::row;
use crate::state::source::Source;
use crate::state::tables::cluster::VERSION;
use crate::state::tables::requests::{ACCESS_REQUEST, List, REQUEST_LIST, RequestsByAge};

/// Asserts that the derived indexes have exactly the rows that a rebuild would write.
pub(super) fn assert_listed(reads: &Reads) {
    for Tenant { id: tenant, .. } in reads.all(&TENANT, Global).unwrap() {
        let mut expected = BTreeSet::new();
        let mut add = |key| {
            expected.insert(key);
            Ok(())
        };
        reindex::derive(reads, &tenant, &mut add).unwrap();
        let found = reindex::prefixes(reads, &tenant).into_iter().flat_map(|prefix| reads.rows(&prefix));
        let found: BTreeSet<Key> = found.map(|row| Key::read(&row.unwrap().0)).collect();
        assert_eq!(found, expected);
    }
}

fn put(bench: &mut Bench, put: Put) {
    apply_change(bench, vec![Effect::Elevation { tenant: TenantId::default_tenant(), put }]);
    assert_listed(&bench.store.reads);
    compare(&bench.store);
}

/// Builds an entitlement with a modification revision and one approval step.
fn entitlement(id: &str, modified: u64, step: &str) -> Put {
    let policy = Policy { steps: vec![step.parse().unwrap()], ..samples::entitlement().policy };
    let id = id.parse().unwrap();
    Put::Entitlement(Box::new(Entitlement { id, policy, created: Revision(1), modified: Revision(modified) }))
}

/// Builds a request by `user:b`, made against revision 1 of its entitlement.
fn request(id: &str, entitlement: &str, beneficiary: &str, state: RequestState) -> Put {
    Put::Request(Box::new(AccessRequest {
        id: id.parse().unwrap(),
        entitlement: entitlement.parse().unwrap(),
        entitlement_version: Revision(1),
        beneficiary: beneficiary.parse().unwrap(),
        reviews: Vec::new(),
        ..samples::request(state)
    }))
}

/// Builds a store with requests in all relevant states, and with one entitlement that has too many reviewers to index
/// individually.
fn filled() -> Bench {
    let mut bench = Bench::new();
    let crowd: Vec<String> = (0..limit::ENTITLEMENT_ENTRIES_MAX).map(|nth| format!("user:u{nth}")).collect();
    put(&mut bench, entitlement("one", 1, "1 of group:g#member or 1 of user:b"));
    put(&mut bench, entitlement("two", 1, "1 of group:g#member"));
    put(&mut bench, entitlement("crowd", 1, &format!("1 of {} or 1 of user:c", crowd.join(","))));
    let at = NOW;
    for (id, entitlement, beneficiary, state) in [
        ("a", "one", "user:a", RequestState::Pending),
        ("a-", "crowd", "user:a", RequestState::Pending),
        ("a.b", "two", "user:a", RequestState::Approved { at, use_found: Some(None) }),
        ("b", "two", "user:b", RequestState::Denied { at }),
        ("c", "one", "user:c", RequestState::Pending),
        ("d", "gone", "user:a", RequestState::Pending),
    ] {
        put(&mut bench, request(id, entitlement, beneficiary, state));
    }
    bench
}

/// Asserts that each indexed query matches a full scan, at several page sizes.
fn compare(store: &Store) {
    let (here, present) = (TenantId::default_tenant(), store.reader().present().unwrap());
    let (everything, open) = (RequestFilter::default(), RequestFilter { open: true, ..RequestFilter::default() });
    let all = present.access_requests(&here, &everything, None, &|_| true, None, 100).unwrap().items;
    for max in [1, 2, 100] {
        for of in [None, Some("user:a"), Some("user:b"), Some("user:x")] {
            for (entitlement, open) in [(None, false), (None, true), (Some("one"), false), (Some("one"), true)] {
                let (of, entitlement) = (of.map(|of| of.parse().unwrap()), entitlement.map(|id| id.parse().unwrap()));
                let filter = RequestFilter { entitlement, of, open };
                let list =
                    |after: Option<&[u8]>, max| present.access_requests(&here, &filter, None, &|_| true, after, max);
                let expected = all.iter().filter(|request| filter.matches(request));
                assert!(all_pages(max, list).iter().eq(expected.clone()), "{filter:?}");
                let past = store.reader().past(present.revision());
                let list = |after: Option<&[u8]>, max| {
                    Ok(past.access_requests(&here, &filter, &|_| true, after, max).unwrap())
                };
                assert!(all_pages(max, list).iter().eq(expected), "{filter:?}");
            }
        }
        for reviewers in ["user:b", "user:c", "group:g#member", "user:b group:g#member user:u7", "user:x"] {
            let reviewers: BTreeSet<Subject> = reviewers.split(' ').map(|one| one.parse().unwrap()).collect();
            let is_asked = |request: &AccessRequest| {
                let entitlement = present.entitlement(&here, &request.entitlement).unwrap();
                let terms = present.request_terms(&here, &request.id).unwrap();
                current_reviewers(request, entitlement.as_ref(), terms.as_ref())
                    .any(|reviewer| reviewers.contains(reviewer))
            };
            let list = |after: Option<&[u8]>, max| {
                present.access_requests(&here, &open, Some(&reviewers), &is_asked, after, max)
            };
            let expected = all.iter().filter(|request| is_asked(request));
            assert!(all_pages(max, list).iter().eq(expected), "{reviewers:?}");
        }
    }
}

#[test]
fn request_indexes_follow_the_current_reviewers() {
    let mut bench = filled();
    let waiting = |bench: &Bench, reviewer: &str| {
        let list = REQUEST_LIST.under(KEYS, &TenantId::default_tenant(), List::WaitingFor(&reviewer.parse().unwrap()));
        bench.store.reads.rows(&list).count()
    };
    assert_eq!(["user:b", "group:g#member", "user:u7"].map(|who| waiting(&bench, who)), [2, 3, 0]);
    // Pending requests must be resubmitted, but the emergency use passes to the new reviewer.
    put(&mut bench, entitlement("one", 2, "1 of user:c"));
    put(&mut bench, entitlement("two", 2, "1 of user:c"));
    assert_eq!(["user:b", "group:g#member", "user:c"].map(|who| waiting(&bench, who)), [0, 0, 1]);
    put(&mut bench, Put::NoEntitlement("two".parse::<EntitlementId>().unwrap()));
    assert_eq!(waiting(&bench, "user:c"), 0);
    // Approval rules that the emergency use keeps outlast its entitlement, and take precedence over a new one.
    let approval = Some(ApprovalRules { steps: vec!["1 of user:b".parse().unwrap()], is_strict: false });
    put(
        &mut bench,
        Put::RequestTerms(Box::new(RequestTerms { approval, ..RequestTerms::none(&"a.b".parse().unwrap()) })),
    );
    put(&mut bench, entitlement("two", 3, "1 of user:c"));
    assert_eq!(["user:b", "user:c"].map(|who| waiting(&bench, who)), [1, 0]);
    put(&mut bench, request("a", "one", "user:a", RequestState::Withdrawn { at: NOW }));
}

/// Indexes are scanned in rounds, which continue until the page is full.
#[test]
fn page_is_filled_even_when_few_items_match() {
    let mut bench = filled();
    let here = TenantId::default_tenant();
    let many = (0..450).map(|nth| request(&format!("m{nth:03}"), "one", "user:m", RequestState::Pending));
    apply_change(&mut bench, many.map(|put| Effect::Elevation { tenant: here.clone(), put }).collect());
    assert_listed(&bench.store.reads);
    let present = bench.store.reader().present().unwrap();
    let filter = RequestFilter { of: Some("user:m".parse().unwrap()), ..RequestFilter::default() };
    let is_wanted = |request: &AccessRequest| request.id.as_str().ends_with("49");
    for max in [1, 2, 3, 4, 5] {
        let list = |after: Option<&[u8]>, max| present.access_requests(&here, &filter, None, &is_wanted, after, max);
        let found: Vec<String> = all_pages(max, list).iter().map(|request| request.id.to_string()).collect();
        assert_eq!(found, ["m049", "m149", "m249", "m349", "m449"]);
    }
}

fn request_lists(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (Bench::new(), TenantId::default_tenant(), Costs::default());
    let many = (0..size).map(|nth| request(&format!("m{nth}"), "common", "user:m", RequestState::Pending));
    let all = many.chain([request("z", "rare", "user:z", RequestState::Pending)]);
    apply_change(&mut bench, all.map(|put| Effect::Elevation { tenant: here.clone(), put }).collect());
    let (reader, subject): (_, Subject) = (bench.store.reader(), "user:z".parse().unwrap());
    let present = reader.present().unwrap();
    for open in [false, true] {
        for (of, entitlement) in [(Some(subject.clone()), None), (None, "rare".parse().ok())] {
            let filter = RequestFilter { entitlement, of, open };
            let now = || present.access_requests(&here, &filter, None, &|_| true, None, 20).unwrap();
            let past = || reader.past(present.revision()).access_requests(&here, &filter, &|_| true, None, 20).unwrap();
            let name = format!("{filter:?}");
            assert_eq!([costs.of(&name, now).items.len(), costs.of(&name, past).items.len()], [1, 1], "{name}");
        }
    }
    let offboarded = costs.of("offboarding", || bench.store.reads.open_matching(&here, &subject, 20, &|_| true));
    assert_eq!(offboarded.unwrap().len(), 1);
    costs
}

#[test]
fn request_filters_cost_the_same_at_any_size() {
    assert_flat(request_lists, 50);
}

fn newest_requests(size: usize) -> Costs {
    let (mut bench, here, mut costs) = (Bench::new(), TenantId::default_tenant(), Costs::default());
    let made = |nth: usize| {
        let Put::Request(mut made) = request(&format!("m{nth}"), "one", "user:m", RequestState::Denied { at: NOW })
        else {
            unreachable!()
        };
        made.requested_at = Timestamp(NOW.0 - i64::try_from(nth).unwrap());
        Effect::Elevation { tenant: here.clone(), put: Put::Request(made) }
    };
    apply_change(&mut bench, (0..size).map(made).collect());
    let present = bench.store.reader().present().unwrap();
    let (person, entitlement): (Subject, EntitlementId) = ("user:m".parse().unwrap(), "one".parse().unwrap());
    for (list, expected) in [
        (RequestsByAge::Of(&person), "m1 m2 m3"),
        (RequestsByAge::By(&entitlement), "m1 m2 m3"),
        (RequestsByAge::CancelledOf(&person), ""),
    ] {
        let found = costs.of(format!("{list:?}"), || present.newest_requests(&here, list, 1, 3).unwrap());
        assert_eq!(found.iter().map(|request| request.id.as_str()).collect::<Vec<_>>().join(" "), expected);
    }
    costs
}

#[test]
fn the_newest_requests_cost_the_same_at_any_size() {
    assert_flat(newest_requests, 50);
}

#[test]
fn entitlements_are_found_through_all_memberships() {
    let (mut bench, here) = (Bench::new(), TenantId::default_tenant());
    let subjects = |text: &str| -> BTreeSet<Subject> { text.split(' ').map(|one| one.parse().unwrap()).collect() };
    for (id, who) in [
        ("b", "user:a"),
        ("a-", "user:a group:g#member"),
        ("a", "group:g#member"),
        ("c", "user:ab"),
        ("d", "user:b group:g#member"),
    ] {
        let policy = Policy { who: subjects(who), ..samples::entitlement().policy };
        let one = Entitlement { id: id.parse().unwrap(), policy, ..samples::entitlement() };
        let put = Put::Entitlement(Box::new(one));
        apply_change(&mut bench, vec![Effect::Elevation { tenant: here.clone(), put }]);
    }
    let (present, who) = (bench.store.reader().present().unwrap(), subjects("user:a group:g#member"));
    for max in 1..=5 {
        let found = all_pages(max, |after, max| present.entitlements_of(&here, who.iter(), after, max));
        assert!(found.iter().map(|one| one.id.as_str()).eq(["a", "a-", "b", "d"]));
    }
}

/// An older build does not maintain the indexes, and leaves existing ones stale.
#[test]
fn stale_request_indexes_are_rebuilt() {
    let mut bench = filled();
    bench.raise_version();
    let expected = rows(&bench.store);
    let key = MARK.key(KEYS, Global, ());
    for left in [None, Some(mark(1))] {
        let db = &bench.store.reads.db.rocks;
        for (nth, (row, _)) in expected.iter().enumerate() {
            if nth % 2 == 0 && tag(row) == Some(REQUEST_LIST.info.tag) {
                db.delete(row).unwrap();
            }
        }
        let gone =
            REQUEST_LIST.under(KEYS, &TenantId::default_tenant(), List::Of(&"user:x".parse().unwrap())).text("gone");
        db.put(gone.as_bytes(), b"").unwrap();
        match left {
            None => db.delete(key.as_bytes()).unwrap(),
            Some(mark) => db.put(key.as_bytes(), row::encode(Revision(1), &mark)).unwrap(),
        }
        bench.reopen();
        assert!(rows(&bench.store) == expected, "the rows differ");
        compare(&bench.store);
    }
}

#[test]
fn an_unfinished_rebuild_leaves_no_marker_for_a_rollback_to_trust() {
    let bench = filled();
    let (reads, applied) = (&bench.store.reads, bench.store.applied());
    let key = MARK.key(KEYS, Global, ());
    reads.db.put(key.clone(), row::encode(Revision(1), &mark(1))).unwrap();
    let unreadable = ACCESS_REQUEST.prefix(KEYS, &TenantId::default_tenant()).text("unreadable");
    reads.db.put(unreadable, Vec::new()).unwrap();
    reindex::rebuild_if_stale(&Reads::stored(std::sync::Arc::clone(&reads.db), KEYS), applied).unwrap_err();
    assert_eq!(reads.db.get(&key).unwrap(), None);
}

#[test]
fn indexes_are_rebuilt_after_an_interrupted_rollback() {
    let mut bench = filled();
    let db = &bench.store.reads.db;
    db.put(VERSION.key(KEYS, Global, ()), row::encode(Revision(1), &10_u32)).unwrap();
    let lists = REQUEST_LIST.prefix(KEYS, &TenantId::default_tenant());
    db.rocks.delete(bench.store.reads.rows(&lists).next().unwrap().unwrap().0).unwrap();
    bench.reopen();
    assert_listed(&bench.store.reads);
}
