//! The cost of a check follows the smaller side of each join, and that of a lookup follows its results.
//!
//! Each case is built at two sizes, and its visits are counted.

use portcullis_model::{GrantState, Object, PermissionName, Subject, TypeName};
use portcullis_schema::compile;

use super::fixtures::{CLOCK, in_time};
use crate::memory::{Fact, Memory};
use crate::script::{grant, lock, role};
use crate::{
    Budget, Error, EvaluationContext, Query, ResourceQuery, SubjectQuery, Verdict, check, check_resources,
    check_subjects, explain, resource_candidates, subject_candidates, trace, wildcard_exceptions,
};

const SIZES: [usize; 2] = [400, 4_000];
const NOW: EvaluationContext<'_> = EvaluationContext { clock: Some(CLOCK), context: None };

/// Thresholds in proportion to the sizes above.
fn budget(visited: u64) -> Budget<'static> {
    Budget { visited, wide: 2, ..Budget::new(&in_time) }
}

/// Builds a tenant from relationships, `grant SUBJECT SCOPE` and `lock TARGET`, separated by commas. A row with `N` is
/// repeated for each number below `size`. Every grant gives `visit` on shops.
fn tenant(schema: &str, rows: &str, size: usize) -> Memory {
    let mut memory = Memory::default();
    if !schema.is_empty() {
        memory.put(&Fact::Schema(compile(&format!("{schema} definition user {{}}")).unwrap()));
    }
    memory.put(&Fact::Role(role("customer", &["shop#visit"]).unwrap()));
    for (index, row) in rows.split(',').enumerate() {
        for n in 0..if row.contains('N') { size } else { 1 } {
            let (id, row) = (format!("r{index}-{n}"), row.replace('N', &n.to_string()));
            memory.put(&match row.split_whitespace().collect::<Vec<_>>()[..] {
                ["grant", subject, scope] => {
                    Fact::Grant(Box::new(grant([&id, subject, "customer", scope], None, GrantState::Active).unwrap()))
                }
                ["lock", target] => Fact::Lock(Box::new(lock(&id, target, &[]).unwrap())),
                _ => Fact::Tuple(row.trim().parse().unwrap()),
            });
        }
    }
    memory
}

fn shop() -> (PermissionName, Object) {
    ("visit".parse().unwrap(), "shop:s".parse().unwrap())
}

const GROUPS: &str = "definition group { relation member: user | group#member }
    definition shop { relation parent: shop relation guest: group#member permission visit = guest }";
const GRANTED: &str = "use grants definition group { relation member: user }
    definition shop { relation parent: shop relation banned: user permission visit = granted - banned }";

fn assignments(enter: &str) -> String {
    format!(
        "definition job {{ relation enters: user:* }}
        definition assignment {{ relation holder: user relation job: job permission enter = {enter} }}
        definition shop {{ relation assignment: assignment permission visit = assignment->enter }}"
    )
}

const ASSIGNED: &str = "job:staff#enters@user:*, assignment:aN#holder@user:uN, assignment:aN#job@job:staff,
    shop:s#assignment@assignment:aN, assignment:other#holder@user:no, assignment:other#job@job:staff";

/// In each case `user:u399` may visit `shop:s`, and neither `user:no` nor an unknown user may.
#[test]
fn a_check_costs_the_same_at_ten_times_the_size() {
    let orders = "definition order { relation buyer: user relation line: order permission view = buyer + line->view }
        definition shop { relation order: order relation guest: order#view";
    let visit = |expression: &str| format!("{orders} permission visit = {expression} }}");
    let (arrow, chained, nested, usersets) =
        (visit("order->buyer"), visit("order->line->buyer"), visit("order->view"), visit("guest"));
    let (all, first, second) =
        (visit("order.all(buyer) + guest"), assignments("holder & job->enters"), assignments("job->enters & holder"));
    let with_schema = [
        (&*arrow, "shop:s#order@order:oN, order:oN#buyer@user:uN, order:x#buyer@user:no"),
        (&*arrow, "shop:s#order@order:o399, order:oN#buyer@user:u399, order:xN#buyer@user:no"),
        (&*chained, "shop:s#order@order:oN, order:oN#line@order:lN, order:lN#buyer@user:uN"),
        (&*nested, "shop:s#order@order:o, order:o#line@order:lN, order:lN#buyer@user:uN"),
        (&*usersets, "shop:s#guest@order:oN#view, order:oN#buyer@user:uN"),
        (&*all, "shop:s#order@order:oN, order:oN#buyer@user:uN, shop:s#guest@order:o399#view"),
        (&*first, ASSIGNED),
        (&*second, ASSIGNED),
        (GROUPS, "shop:s#guest@group:g399#member, group:gN#member@user:u399, group:xN#member@user:no"),
    ];
    let grants = [
        "grant user:uN shop:s",
        "grant user:uN shop:top, shop:s#parent@shop:top",
        "grant group:gN#member shop:s, group:gN#member@user:uN, group:x#member@user:no",
        "grant user:uN shop:s, grant user:u399 shop:xN, grant user:no shop:xN",
        "grant group:g399#member shop:s, group:gN#member@user:u399, group:xN#member@user:no",
        "shop:s#parent@shop:pN, grant user:uN shop:pN, grant user:no shop:other",
        "shop:s#parent@shop:pN, grant user:u399 shop:s, lock shop:other",
        "grant user:u399 shop:s, grant user:no shop:s, group:gN#member@user:no, group:xN#member@user:u399,
            lock group:g7#member",
    ];
    let with_grants = grants.into_iter().flat_map(|rows| ["", GROUPS, GRANTED].map(|schema| (schema, rows)));
    let (permission, resource) = shop();
    for (schema, rows) in with_schema.into_iter().chain(with_grants) {
        let [small, large] = SIZES.map(|size| {
            let memory = tenant(schema, rows, size);
            [("user:u399", true), ("user:no", false), ("user:unknown", false)].map(|(subject, expected)| {
                let query = Query { subject: &subject.parse().unwrap(), permission: &permission, resource: &resource };
                let outcome = check(&memory, query, NOW, &budget(100_000)).unwrap();
                assert_eq!(outcome.bounds.decided(), Some(expected), "{subject} in {schema} {rows}");
                outcome.visited
            })
        });
        assert!(small == large && large.iter().all(|visited| *visited < 600), "{small:?} {large:?} in {schema} {rows}");
    }
}

const LOCKABLE: &str = "definition group { relation member: user | group#member }
    definition team {
        relation parent: team relation lead: user relation staff: user | group#member
        permission member = lead + staff + parent->member permission both = lead & staff permission led = staff - lead
    }
    definition shop { relation parent: shop }";

fn visits(memory: &Memory, subject: &str, expected: bool, budget: &Budget<'_>) -> u64 {
    let (permission, resource) = shop();
    let query = Query { subject: &subject.parse().unwrap(), permission: &permission, resource: &resource };
    let outcome = check(memory, query, NOW, budget).unwrap();
    assert_eq!(outcome.bounds.decided(), Some(expected), "{subject}");
    outcome.visited
}

/// In each case, a lock covers `user:u7` and none covers `user:free`.
#[test]
fn unrelated_locks_add_no_visits() {
    let kinds = [
        "lock group:gN#member, group:gN#member@user:uN",
        "lock user:uN, lock shop:xN",
        "lock team:tN#lead, team:tN#lead@user:uN",
        "lock team:tN#member, team:tN#parent@team:pN, team:pN#lead@user:uN",
        "lock team:tN#both, team:tN#lead@user:uN, team:tN#staff@user:uN",
        "lock team:sN#led, team:sN#staff@group:gN#member, group:gN#member@user:uN",
        "lock team:one#member, lock group:gN#member, group:gN#member@user:uN",
    ];
    let all = kinds.join(",");
    let with_schema = kinds.into_iter().chain([all.as_str()]).map(|locks| (LOCKABLE, locks));
    let (shop, user) = (shop(), "user".parse().unwrap());
    let budget = Budget { visited: 100, ..Budget::new(&in_time) };
    for (schema, locks) in with_schema.chain([("", kinds[0]), ("", kinds[1])]) {
        let rows = format!(
            "grant group:all#member shop:top, shop:s#parent@shop:top, group:all#member@user:free,
            group:all#member@user:u7, team:open#staff@group:all#member, {locks}"
        );
        let [few, most] = [20, 2_000].map(|size| {
            let memory = tenant(schema, &rows, size);
            let ids = subject_candidates(&memory, users(&shop, &user), NOW, &budget).unwrap().ids.to_vec();
            let verdicts = check_subjects(&memory, users(&shop, &user), &ids, NOW, &budget).unwrap();
            assert_eq!(verdicts, [Verdict::Yes, Verdict::No], "{locks}");
            visits(&memory, "user:free", true, &budget)
        });
        assert!(few == most && most < 100, "{few} and {most} visits with {locks}");
    }
}

#[test]
fn a_subject_in_many_usersets_pays_only_for_the_few_locks() {
    for (schema, userset) in [("", "group:N#member"), (LOCKABLE, "group:N#member"), (LOCKABLE, "team:N#lead")] {
        for count in [1, 20] {
            let locks: Vec<_> =
                (0..count).map(|n| format!("lock {}", userset.replace('N', &format!("l{n}")))).collect();
            let (locks, locked) = (locks.join(","), userset.replace('N', "l0"));
            let rows = format!("grant user:* shop:s, {userset}@user:yes, {userset}@user:no, {locked}@user:no, {locks}");
            // Without a schema, the groups are walked once for grants and once for locks.
            let budget = Budget { visited: if schema.is_empty() { 2_400 } else { 1_200 }, ..Budget::new(&in_time) };
            let [small, large] = [1_500, 6_000].map(|size| {
                let memory = tenant(schema, &rows, size);
                [visits(&memory, "user:yes", true, &budget), visits(&memory, "user:no", false, &budget)]
            });
            assert_eq!(small, large, "{count} locks on {userset}");
        }
    }
}

#[test]
fn a_subject_in_many_groups_stays_within_its_budget_among_many_locks() {
    let rows = "grant user:* shop:s, group:N#member@user:yes, group:N#member@user:no, group:l7#member@user:no,
        lock group:lN#member, lock group:mN#member";
    let (memory, budget) = (tenant(LOCKABLE, rows, 1_500), Budget { visited: 2_500, ..Budget::new(&in_time) });
    visits(&memory, "user:yes", true, &budget);
    visits(&memory, "user:no", false, &budget);
}

/// No list of this tree is wide.
#[test]
fn a_deep_tree_is_joined_from_the_subject() {
    let schema =
        "definition shop { relation branch: shop relation guest: user permission visit = guest + branch->visit }";
    let (permission, resource) = ("visit".parse().unwrap(), "shop:s1".parse().unwrap());
    for size in SIZES {
        let rows: Vec<String> = (2..size).map(|n| format!("shop:s{}#branch@shop:s{n}", n / 2)).collect();
        let memory = tenant(schema, &format!("{}, shop:s399#guest@user:yes", rows.join(",")), 0);
        for (subject, expected) in [("user:yes", true), ("user:no", false)] {
            let query = Query { subject: &subject.parse().unwrap(), permission: &permission, resource: &resource };
            assert_eq!(check(&memory, query, NOW, &budget(100)).unwrap().bounds.decided(), Some(expected));
        }
    }
}

/// Failed attempts at the other side must not use up the budget of a scan that fits.
#[test]
fn a_join_of_two_large_sides_is_limited_by_its_scan_alone() {
    let schema = "definition order { relation buyer: user }
        definition shop { relation order: order permission visit = order->buyer }";
    let memory = tenant(schema, "shop:s#order@order:oN, order:xN#buyer@user:u, order:yN#buyer@user:u", 400);
    let ((permission, resource), subject) = (shop(), "user:u".parse().unwrap());
    let query = Query { subject: &subject, permission: &permission, resource: &resource };
    assert_eq!(check(&memory, query, NOW, &budget(800)).unwrap().bounds.decided(), Some(false));
    assert_eq!(check(&memory, query, NOW, &budget(799)), Err(Error::VisitedExceeded { max: 799 }));
}

#[test]
fn explanations_and_traces_of_a_wide_list_show_the_row_that_matters() {
    let memory = tenant(&assignments("holder & job->enters"), ASSIGNED, SIZES[1]);
    let ((permission, resource), subject) = (shop(), "user:u999".parse().unwrap());
    let (query, budget) = (Query { subject: &subject, permission: &permission, resource: &resource }, budget(200));
    let steps = explain(&memory, query, NOW, &budget).unwrap().steps;
    assert!(steps.iter().any(|step| step.to_string().ends_with("assignment:a999#holder has user:u999")), "{steps:?}");
    let traced = trace(&memory, query, NOW, &budget).unwrap();
    assert!(traced.truncated && traced.step.steps.iter().map(|step| &*step.object).eq(["assignment:a999"]));
}

fn users<'a>((permission, resource): &'a (PermissionName, Object), user: &'a TypeName) -> SubjectQuery<'a> {
    SubjectQuery { permission, resource, subject_type: user, subject_relation: None }
}

#[test]
fn a_subject_lookup_is_linear_in_its_results() {
    let (shop, user) = (shop(), "user".parse().unwrap());
    let query = users(&shop, &user);
    let (first, second) = (assignments("holder & job->enters"), assignments("job->enters & holder"));
    let cases =
        [(&*first, ASSIGNED), (&*second, ASSIGNED), (GROUPS, "shop:s#guest@group:gN#member, group:gN#member@user:uN")];
    for ((schema, rows), size) in cases.into_iter().flat_map(|case| SIZES.map(|size| (case, size))) {
        let memory = tenant(schema, rows, size);
        let candidates = subject_candidates(&memory, query, NOW, &budget(2 * size as u64 + 20)).unwrap();
        // The budget applies to each candidate.
        let verdicts = check_subjects(&memory, query, &candidates.ids.to_vec(), NOW, &budget(50)).unwrap();
        assert_eq!((verdicts, candidates.wildcard), (vec![Verdict::Yes; size], false), "{schema}");
    }
}

#[test]
fn lookups_skip_the_large_operand_of_an_intersection_or_exclusion() {
    let (shop, user): (_, TypeName) = (shop(), "user".parse().unwrap());
    let rows = "shop:s#few@user:u7, shop:s#few@user:v, shop:s#many@user:uN, shop:xN#many@user:u7";
    for (visit, found) in [("few & many", "u7"), ("many & few", "u7"), ("few - many", "v")] {
        let schema = format!("definition shop {{ relation few: user relation many: user permission visit = {visit} }}");
        for size in SIZES {
            let (memory, query, budget) = (tenant(&schema, rows, size), users(&shop, &user), budget(50));
            let ids = subject_candidates(&memory, query, NOW, &budget).unwrap().ids.to_vec();
            let verdicts = check_subjects(&memory, query, &ids, NOW, &budget).unwrap();
            let results = ids.iter().zip(verdicts).filter(|(_, verdict)| *verdict == Verdict::Yes);
            assert!(results.map(|(id, _)| id.as_str()).eq([found]), "{visit}");
            let subject: Subject = format!("user:{found}").parse().unwrap();
            let query = ResourceQuery {
                subject: &subject,
                permission: &shop.0,
                object_type: &shop.1.object_type,
                within: None,
            };
            let ids = resource_candidates(&memory, query, &budget).unwrap().ids.to_vec();
            assert_eq!(check_resources(&memory, query, &ids, &[], NOW, &budget).unwrap(), [Verdict::Yes], "{visit}");
        }
    }
}

#[test]
fn the_exceptions_to_a_wildcard_do_not_cost_as_much_as_its_readers() {
    let schema =
        "definition shop { relation guest: user | user:* relation banned: user permission visit = guest - banned }";
    let (shop, user) = (shop(), "user".parse().unwrap());
    for size in SIZES {
        let memory =
            tenant(schema, "shop:s#guest@user:*, shop:s#guest@user:uN, shop:s#banned@user:b, lock user:l", size);
        let ids = wildcard_exceptions(&memory, users(&shop, &user), NOW, &budget(5)).unwrap();
        assert!(ids.iter().map(portcullis_model::ObjectKey::as_str).eq(["b", "l"]), "{ids:?}");
    }
}

#[test]
fn a_lookup_within_a_scope_follows_the_smaller_side() {
    let (subject, shop, mall) = ("user:u".parse().unwrap(), shop(), "mall:m".parse().unwrap());
    let query =
        ResourceQuery { subject: &subject, permission: &shop.0, object_type: &shop.1.object_type, within: Some(&mall) };
    for rows in [
        "grant user:u city:c, mall:m#parent@city:c, shop:s#parent@mall:m, shop:oN#parent@city:c",
        "grant user:u shop:s, grant user:u shop:outside, shop:s#parent@wing:w, wing:w#parent@mall:m, shop:oN#parent@mall:m",
    ] {
        for size in SIZES {
            let memory = tenant("", rows, size);
            let ids = resource_candidates(&memory, query, &budget(50)).unwrap().ids.to_vec();
            assert_eq!(ids, std::slice::from_ref(&shop.1.key), "{rows}");
            let both = [shop.1.key.clone(), "outside".parse().unwrap()];
            assert_eq!(
                check_resources(&memory, query, &both, &[], NOW, &budget(50)).unwrap(),
                [Verdict::Yes, Verdict::No]
            );
        }
    }
}
