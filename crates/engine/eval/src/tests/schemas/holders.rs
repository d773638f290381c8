//! The bans that the holders of grants meet, and what neither rule of cluster version 14 may do.

use portcullis_schema::Permission;

use super::granted::grants;
use super::*;
use crate::script::role;
use crate::{permissions, trace};

/// One way to a permission.
#[derive(Clone, Copy)]
struct Way<'a> {
    /// `None` if an arrow leads nowhere.
    start: Option<&'a Object>,
    passes_scope: bool,
    is_banned: bool,
}

/// Lists every way, which ends only if no folder is its own ancestor.
struct Holder<'a> {
    oracle: &'a Oracle<'a>,
    scope: &'a Object,
}

impl<'a> Holder<'a> {
    fn gets_through(&self, object: &'a Object, permission: &Permission) -> bool {
        let ways = self.ways(object, &permission.expression);
        let rank = |way: &Way<'_>| (way.start == Some(self.scope), way.passes_scope, way.start.is_some());
        let best = ways.iter().map(rank).max();
        !self.meets_own_ban(object, &permission.expression)
            && ways.iter().any(|way| Some(rank(way)) == best && !way.is_banned)
    }

    fn meets_own_ban(&self, object: &'a Object, expression: &Expression) -> bool {
        match expression {
            Expression::Union(operands) => operands.iter().any(|one| self.meets_own_ban(object, one)),
            Expression::Exclusion(base, taken) => {
                let is_local = self.ways(object, base).iter().any(|way| way.start == Some(object));
                (is_local && self.is_banned(object, taken)) || self.meets_own_ban(object, base)
            }
            _ => false,
        }
    }

    fn is_banned(&self, object: &Object, ban: &Expression) -> bool {
        self.oracle.giving(Some(false), || self.oracle.expression(object, ban, &mut Vec::new()))
    }

    fn ways(&self, object: &'a Object, expression: &Expression) -> Vec<Way<'a>> {
        let ways = match expression {
            Expression::Computed(name) => self.ways_to(object, &[], name.as_str()),
            Expression::Arrow(arrow) => self.ways_to(object, &arrow.steps, arrow.target.as_str()),
            Expression::Union(operands) => operands.iter().flat_map(|one| self.ways(object, one)).collect(),
            Expression::Exclusion(base, taken) => {
                let is_banned = self.is_banned(object, taken);
                self.ways(object, base)
                    .into_iter()
                    .map(|way| Way { is_banned: way.is_banned || is_banned, ..way })
                    .collect()
            }
            _ => Vec::new(),
        };
        self.passing(object, ways)
    }

    fn ways_to(&self, object: &'a Object, steps: &[ArrowHop], name: &str) -> Vec<Way<'a>> {
        let ways = match (steps, self.oracle.schema.definition(&object.object_type).and_then(|it| it.member(name))) {
            ([step, rest @ ..], _) => {
                let rows = self.oracle.rows(object, step.relation.as_str());
                rows.into_iter().flat_map(|row| self.ways_to(target_of(row), rest, name)).collect()
            }
            ([], Some(Member::Permission(permission))) => self.ways(object, &permission.expression),
            ([], Some(Member::Relation(_))) => vec![Way { start: Some(object), passes_scope: false, is_banned: false }],
            ([], None) => Vec::new(),
        };
        self.passing(object, ways)
    }

    fn passing(&self, object: &Object, mut ways: Vec<Way<'a>>) -> Vec<Way<'a>> {
        if ways.is_empty() {
            ways.push(Way { start: None, passes_scope: false, is_banned: false });
        }
        ways.into_iter().map(|way| Way { passes_scope: way.passes_scope || object == self.scope, ..way }).collect()
    }
}

fn with_grants(schema: &Schema, tuples: impl Iterator<Item = Fact>, grants: Vec<Fact>) -> Vec<Fact> {
    let reader = Fact::Role(role("reader", &["document#view", "folder#view"]).unwrap());
    [Fact::Schema(schema.clone()), reader].into_iter().chain(tuples).chain(grants).collect()
}

#[test]
fn holders_meet_the_bans_on_their_ways() {
    let (passed, banned) = (Cell::new(0_u32), Cell::new(0_u32));
    let without_conjunctions =
        |text: String| text.replace('&', "-").replace(".all(view)", "->view").replace(".all(member)", "->all");
    let schema = any_schema().prop_map(without_conjunctions);
    let schema =
        schema.prop_filter("a permission may exclude itself", |text| !may_exclude_itself(&compile(text).unwrap()));
    let fixtures = (schema, prop::collection::btree_set(tuple(), 20..40), grants());
    let tested = runner(600).run(&fixtures, |(schema, mut tuples, mut grants)| {
        let schema = compile(&schema).unwrap();
        let is_loop = |row: &str| row.starts_with("folder:0#parent") || row == "folder:1#parent@folder:1";
        tuples.retain(|tuple| !is_loop(&tuple.to_string()));
        // Who is in `folder:1#view` would depend on the grants themselves.
        grants.retain(|fact| !matches!(fact, Fact::Grant(grant) if grant.subject.to_string() == "folder:1#view"));
        let facts = with_grants(&schema, marking(&tuples, &[]), grants);
        let (memory, budget) = (load(&facts), budget_for(10 * tuples.len()));
        let relationships: Vec<&Relationship> = tuples.iter().map(|tuple| &tuple.relationship).collect();
        for (subject, permission, resource) in questions().iter().filter(|(_, name, _)| name.as_str() == "view") {
            let oracle = Oracle::new(&schema, &facts, &relationships, subject);
            let Some(Member::Permission(view)) = schema.definition(&resource.object_type).unwrap().member("view")
            else {
                unreachable!("every schema defines it")
            };
            let mut expected = oracle.holds(resource, "view", &mut Vec::new());
            for fact in &facts {
                if let Fact::Grant(grant) = fact
                    && lies_in(&facts, resource, &grant.scope, &mut Vec::new())
                    && oracle.is_in(&grant.subject, &mut Vec::new())
                {
                    let gets_through = Holder { oracle: &oracle, scope: &grant.scope }.gets_through(resource, view);
                    (if gets_through { &passed } else { &banned }).update(|count| count + 1);
                    expected |= gets_through;
                }
            }
            let query = Query { subject, permission, resource };
            let outcomes = [
                check(&memory, query, Some(CLOCK), &budget).unwrap(),
                explain(&memory, query, Some(CLOCK), &budget).unwrap().outcome,
                trace(&memory, query, Some(CLOCK), &budget).unwrap().outcome,
            ];
            prop_assert_eq!(outcomes.map(|outcome| outcome.bounds.decided()), [Some(expected); 3], "{:?}", query);
            let effective = permissions(&memory, subject, resource, Some(CLOCK), &budget).unwrap().permissions;
            prop_assert_eq!(effective.iter().any(|(name, _)| name == permission), expected, "{:?}", query);
        }
        Ok(())
    });
    tested.unwrap();
    assert!(passed.get() > 200 && banned.get() > 200, "{passed:?} holders passed, and {banned:?} were banned");
}

#[test]
fn neither_the_raise_nor_a_lock_nor_a_mark_allows_anything() {
    let denials = [0_u32; 3].map(Cell::new);
    let target = prop::sample::select(vec!["group:g0", "group:g1", "team:t0", "folder:0", "folder:1", "group:g0#all"]);
    let schema = prop_oneof![3 => schema(), 1 => schema_with_grants()];
    let kept = prop::collection::vec(0..40_usize, 1..9);
    let fixtures = (schema, prop::collection::btree_set(tuple(), 20..40), grants(), target, kept);
    let tested = runner(500).run(&fixtures, |(schema, tuples, grants, target, kept)| {
        let schema = compile(&schema).unwrap();
        let unlocked = load(&with_grants(&schema, marking(&tuples, &[]), grants.clone()));
        let mut marked = load(&with_grants(&schema, marking(&tuples, &kept), grants));
        let mut locked = unlocked.clone();
        for memory in [&mut locked, &mut marked] {
            memory.put(&Fact::Lock(Box::new(lock("l", target, &[]).unwrap())));
        }
        let mut old = locked.clone();
        old.has_old_rules = true;
        let budget = budget_for(10 * tuples.len());
        for (subject, permission, resource) in &questions() {
            let query = Query { subject, permission, resource };
            let allows = |memory| check(memory, query, Some(CLOCK), &budget).unwrap().bounds.upper;
            for (step, (before, after)) in
                [(&old, &locked), (&unlocked, &locked), (&locked, &marked)].into_iter().enumerate()
            {
                let (before, after) = (allows(before), allows(after));
                prop_assert!(before || !after, "step {} allows {:?}", step, query);
                denials[step].update(|count| count + u32::from(before && !after));
            }
        }
        Ok(())
    });
    tested.unwrap();
    assert!(denials.iter().all(|count| count.get() > 50), "{denials:?}");
}
