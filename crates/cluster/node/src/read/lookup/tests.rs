//! The work of a page, and the cache that keeps a lookup between pages.

use std::sync::Arc;

use portcullis_eval::Budget;
use portcullis_machine::Touch;
use portcullis_model::{Clock, Revision, TenantId, Timestamp};
use portcullis_storage::resident::Resident;
use portcullis_storage::state::View;

use super::guard::is_related;
use super::prepared::{Candidates, Prepared};
use super::query::Request;
use super::{Found, LookupCache, LookupQuery, Who};

const NOW: Clock = Clock { reading: Timestamp(0), error_ms: 0 };
const SCHEMA: &str = "definition user {} definition group { relation member: user }
    definition note { relation reader: user | user:* relation banned: user | group#member permission read = reader - banned }";

fn in_time() -> bool {
    false
}

/// Prepares the lookup of the readers of a public note.
fn readers(rows: impl IntoIterator<Item = String>, revision: u64) -> Arc<Prepared> {
    let (tenant, mut resident) = (TenantId::default_tenant(), Resident::default());
    resident.put_tenant(&tenant);
    resident.put_schema(&tenant, &portcullis_schema::compile(SCHEMA).unwrap());
    for row in rows.into_iter().chain(["note:n#reader@user:*".to_owned()]) {
        resident.put_tuple(&tenant, &row.parse().unwrap());
    }
    let view = Arc::new(View::in_memory(resident, Revision(revision)));
    let sought = LookupQuery::Subjects {
        permission: "read".parse().unwrap(),
        resource: "note:n".parse().unwrap(),
        subject_type: "user".parse().unwrap(),
        subject_relation: None,
        needs_whole_context: false,
        context: portcullis_model::Context::default(),
        contextual: portcullis_model::Contextual::default(),
    };
    let candidates = sought.candidates((view.tenant(&tenant).unwrap(), None), NOW, &Budget::new(&in_time)).unwrap();
    Arc::new(Prepared::new(Request::new(&tenant, sought), view, NOW, candidates))
}

#[test]
fn paging_checks_each_candidate_about_once_at_any_size() {
    for size in [300, 3_000] {
        let relation = |n: usize| if n % 10 == 3 { "banned" } else { "reader" };
        let prepared = readers((0..size).map(|n| format!("note:n#{}@user:u{n:04}", relation(n))), 1);
        let stored = prepared.view.tenant(&prepared.request.tenant).unwrap();
        let (mut first, mut results) = (0, 0);
        // A page out of order leaves no gap in the exclusions.
        prepared.check(stored, size - 50, 50, &Budget::new(&in_time)).unwrap();
        assert_eq!(prepared.exclusions(), Err(0));
        while first < size {
            let (mut page, next) = prepared.check(stored, first, 50, &Budget::new(&in_time)).unwrap();
            assert!(next - first <= 100, "{first} to {next}");
            page.truncate(50);
            results += page.len();
            first = prepared.candidates.ids.after(page.last().unwrap().who.one().unwrap());
        }
        assert_eq!((results, prepared.exclusions().unwrap().len()), (size / 10 * 9, size / 10));
    }
}

#[test]
fn a_wildcard_gains_the_exclusions_of_a_later_version_and_loses_none() {
    let anyone_but = |ids: &[&str]| {
        let excluded = ids.iter().map(|id| (id.parse().unwrap(), [].into())).collect();
        [Found { who: Who::Anyone { excluded }, missing: [].into() }]
    };
    for (rows, keeps_bob) in [
        (&["note:n#banned@user:eve", "note:n#reader@user:bob", "note:other#banned@user:bob"][..], true),
        (&[], true),
        (&["note:n#banned@user:eve", "note:n#banned@user:bob"], false),
        (&["note:n#banned@group:g#member", "group:g#member@user:eve"], true),
        (&["note:n#banned@group:g#member", "group:g#member@user:bob"], false),
    ] {
        let prepared = readers(rows.iter().map(ToString::to_string), 1);
        let (stored, budget) = (prepared.view.tenant(&prepared.request.tenant).unwrap(), Budget::new(&in_time));
        let kept = prepared.request.sought.narrow((stored, None), &anyone_but(&["eve"]), NOW, &budget, 100).unwrap();
        assert_eq!(kept, anyone_but(if keeps_bob { &["eve"] } else { &["bob", "eve"] }), "{rows:?}");
    }
}

#[test]
fn only_writes_below_the_resource_are_related_to_a_wildcard() {
    let prepared = readers(["note:n#banned@group:g#member".to_owned(), "note:other#reader@user:u".to_owned()], 1);
    let (tenant, budget) = (&prepared.request.tenant, Budget::new(&in_time));
    let known = prepared.request.sought.dependencies((prepared.view.tenant(tenant).unwrap(), None), &budget).unwrap();
    let row = |text: &str| Touch::Relationship(tenant.clone(), text.parse().unwrap());
    let rows = |text: &str| Touch::Relationships(tenant.clone(), text.parse().unwrap());
    let grant = Touch::Grant(tenant.clone(), "elsewhere".parse().unwrap());
    for (touch, if_removed, if_added) in [
        (row("note:n#banned@user:new"), true, true),
        (row("group:g#member@user:new"), true, true),
        (row("note:other#reader@user:u"), false, false),
        (rows("note:n"), true, true),
        (rows("note:other"), false, false),
        (rows("*@user:u"), false, true),
        (rows("*@group:g"), true, true),
        (grant, false, true),
        (Touch::Deactivation(tenant.clone(), "user:new".parse().unwrap()), true, true),
        (Touch::Deactivation(tenant.clone(), "robot:r".parse().unwrap()), false, false),
        (Touch::Schema(tenant.clone()), true, true),
    ] {
        assert_eq!(
            [true, false].map(|is_removed| is_related(&touch, is_removed, &known)),
            [if_removed, if_added],
            "{touch:?}"
        );
    }
}

#[test]
fn the_cache_is_bounded_and_forgets_lookups_that_predate_an_erasure() {
    let (cache, request) =
        (LookupCache::new(crate::Databases::default().lookup_cache_bytes), Arc::clone(&readers([], 1).request));
    let has = |revision, erased| cache.get(&request, (Revision(revision), NOW), Revision(erased)).is_some();
    for revision in 1..=300 {
        cache.put(&readers([], revision), Revision(0), 0);
        assert!(has(1, 0), "a lookup that is in use stays");
    }
    assert!(!has(2, 0) && has(299, 299) && !has(299, 300));
    cache.put(&readers([], 299), Revision(300), usize::MAX / 2);
    assert!(has(299, 300) && !has(300, 0), "a large lookup is kept alone");
}

#[test]
fn the_cache_counts_the_memory_that_only_its_versions_keep() {
    let (cache, first) = (LookupCache::new(crate::Databases::default().lookup_cache_bytes), readers([], 1));
    let (tenant, mut latest) = (TenantId::default_tenant(), first.view.resident.clone());
    let long = "x".repeat(1_000);
    let rows = (0..25_000).map(|nth| format!("note:{long}{nth}#reader@user:{long}{nth}").parse().unwrap());
    let rows: Vec<_> = rows.collect();
    for revision in 1..=8 {
        for row in &rows {
            latest.put_tuple(&tenant, row);
        }
        let view = Arc::new(View::in_memory(latest.clone(), Revision(revision)));
        let candidates = Candidates::default();
        let prepared = Prepared::new(Arc::clone(&first.request), view, NOW, candidates);
        cache.put(&Arc::new(prepared), Revision(0), 0);
    }
    let has = |revision| cache.get(&first.request, (Revision(revision), NOW), Revision(0)).is_some();
    drop(cache.take_expired(tokio::time::Instant::now(), &latest));
    assert!(!has(1) && has(7) && has(8));
}
