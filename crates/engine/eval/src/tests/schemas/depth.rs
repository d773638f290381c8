//! With a low limit on depth, a check gives the oracle's answer or fails.

use super::*;

#[test]
fn a_branch_that_is_too_deep_never_changes_an_answer() {
    let (counts, errors) = (Counts::default(), Cell::new(0_u32));
    let target = prop::option::of(prop::sample::select(vec!["group:g1#all", "team:t0#member", "folder:0"]));
    let fixtures = (schema(), prop::collection::btree_set(tuple(), 30..60), target, 0..4_u32);
    let tested = runner(500).run(&fixtures, |(schema, tuples, target, depth)| {
        let schema = compile(&schema).unwrap();
        let mut facts = vec![Fact::Schema(schema.clone())];
        facts.extend(tuples.iter().cloned().map(Fact::Tuple));
        facts.extend(target.map(|target| Fact::Lock(Box::new(lock("l", target, &[]).unwrap()))));
        let target: Option<Subject> = target.map(|target| target.parse().unwrap());
        let (memory, budget) = (load(&facts), Budget { depth, ..budget_for(tuples.len()) });
        let relationships: Vec<&Relationship> = tuples.iter().map(|tuple| &tuple.relationship).collect();
        for (subject, permission, resource) in &questions() {
            let query = Query { subject, permission, resource };
            let checked = check(&memory, query, Some(CLOCK), &budget);
            if checked == Err(Error::DepthExceeded { max: depth }) {
                errors.set(errors.get() + 1);
                continue;
            }
            let oracle = Oracle::new(&schema, &[], &relationships, subject);
            let is_locked = target.as_ref().is_some_and(|target| oracle.is_locked(&facts, target, resource));
            let expected = !is_locked && oracle.holds(resource, permission.as_str(), &mut Vec::new());
            prop_assert_eq!(checked.unwrap().bounds.decided(), Some(expected), "{:?}", query);
            let explained = explain(&memory, query, Some(CLOCK), &budget);
            prop_assert_eq!(explained.map(|it| it.outcome.bounds.decided()), Ok(Some(expected)), "{:?}", query);
            counts.count(expected);
        }
        Ok(())
    });
    tested.unwrap();
    assert!(errors.get().min(counts.allows.get()).min(counts.denies.get()) > 100);
}
