//! The state machine's bounds on a membership enclose the evaluator's answer.

use portcullis_machine::VERSION_SUPPORTED;
use portcullis_machine::command::WriteSchema;
use portcullis_machine::membership::{Bound, Graph};

use super::*;
use crate::rng::{self, TestRng};

const SCHEMA: &str = "caveat open(n int) { n > 0 }
definition user {}
definition team {
    relation parent: team | team with open
    relation member: user | user:* | team#member | user with open
    relation guest: user | team#member | team#staff
    relation banned: user | team#member | user with open
    permission staff = member + parent->staff
    permission active = (staff + guest) - banned
    permission both = member & guest
    permission everywhere = parent.all(member)
}";
const MEMBERS: [&str; 6] = ["member", "guest", "staff", "active", "both", "everywhere"];

#[test]
fn the_evaluators_answer_lies_between_the_bounds() {
    let (here, clock) = (tenant("default"), Clock { reading: NOW, error_ms: ERROR_MS });
    let newest = |envelope| Envelope { version: VERSION_SUPPORTED, ..envelope };
    let (mut certain, mut possible, mut impossible) = (0, 0, 0);
    for seed in rng::seeds("PORTCULLIS_MEMBERSHIP_SEED", 40) {
        let (mut bench, has_caveats) = (Bench::new(), seed.is_multiple_of(2));
        bench.done(newest(envelope(&here, Command::WriteSchema(WriteSchema { text: SCHEMA.to_owned() }))));
        let mut rng = TestRng(seed);
        for _ in 0..14 {
            bench.done(newest(write(&here, vec![relationship(&mut rng, has_caveats)])));
        }
        let view = bench.store.reader().view().clone();
        let graph = Graph::new(&bench.store.reads, &here, clock).unwrap();
        for (who, team, name) in
            (0..3).flat_map(|who| (0..4).flat_map(move |team| MEMBERS.map(|name| (who, team, name))))
        {
            let (who, resource): (Object, Object) =
                (format!("user:u{who}").parse().unwrap(), format!("team:t{team}").parse().unwrap());
            let target: Subject = format!("{resource}#{name}").parse().unwrap();
            let [lower, upper] =
                [Bound::Lower, Bound::Upper].map(|bound| graph.is_member(&who, &target, bound).unwrap());
            let query = Query {
                subject: &Subject::Object(who.clone()),
                permission: &name.parse().unwrap(),
                resource: &resource,
            };
            let evaluated = judge(view.tenant(&here).unwrap(), None, query, Some(clock)).unwrap().bounds;
            let case = format!("seed {seed}: {who} in {target}: {lower}, {upper}, {evaluated:?}");
            assert!(lower <= evaluated.lower && evaluated.upper <= upper, "{case}");
            assert!(has_caveats || upper == evaluated.upper, "{case}");
            assert!(name != "member" || lower == evaluated.lower, "{case}");
            certain += u32::from(lower);
            possible += u32::from(upper && !lower);
            impossible += u32::from(!upper);
        }
    }
    assert!(certain.min(possible).min(impossible) > 100, "{certain}, {possible}, {impossible}");
}

fn relationship(rng: &mut TestRng, has_caveats: bool) -> Update {
    let (user, other) = (format!("user:u{}", rng.below(3)), format!("team:t{}", rng.below(4)));
    let caveat = if has_caveats && rng.below(2) == 0 { "[open]" } else { "" };
    let rest = rng.one_of(&[
        format!("parent@{other}{caveat}"),
        format!("parent@{other}"),
        format!("member@{user}{caveat}"),
        format!("member@{user}"),
        format!("member@{other}#member"),
        format!("guest@{user}"),
        format!("guest@{other}#member"),
        format!("guest@{other}#staff"),
        format!("banned@{user}{caveat}"),
        format!("banned@{other}#member"),
    ]);
    let rest = if rng.below(40) == 0 { "member@user:*".to_owned() } else { rest };
    Update::touch(format!("team:t{}#{rest}", rng.below(4)).parse().unwrap())
}
