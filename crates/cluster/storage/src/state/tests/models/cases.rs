//! Rules of stores that an ordinary tenant does not have, so that no comparison shows them.

use portcullis_eval::{EvaluationContext, ResourceQuery, Verdict};
use portcullis_model::Context;

use super::super::commands::stores::model_id;
use super::super::*;
use super::store;

/// Returns a store after a script, none of whose commands may be refused.
fn after(script: &str) -> std::sync::Arc<View> {
    struct Borrowed<'a>(&'a mut Bench);

    impl portcullis_machine::script::Machine for Borrowed<'_> {
        type State = crate::state::reads::Reads;

        fn apply(&mut self, _: Revision, envelope: Envelope) -> Result<Applied, portcullis_machine::Fatal> {
            Ok(self.0.apply(envelope))
        }

        fn state(&self) -> &Self::State {
            &self.0.store.reads
        }
    }

    let mut bench = Bench::new();
    let script = format!("in system\ncreate-store t n\nin t\n{script}");
    let played = portcullis_machine::script::play(&script, || Borrowed(&mut bench)).unwrap();
    assert!(!played.contains("REFUSED"), "{played}");
    bench.store.reader().view().clone()
}

/// Decides whether `user:ann` is a viewer of `doc:a` under a model, and requires explanations, reports and lists to agree.
fn decide(view: &View, model: usize, mut overlay: TenantOverlay, contextual: &str, context: &str) -> Option<bool> {
    let index = view.resident.tenant(&store()).unwrap();
    overlay.pin(index.model(Some(&model_id(model))).unwrap().1);
    for tuple in contextual.split_whitespace() {
        overlay.add_contextual(index, &tuple.parse().unwrap(), true);
    }
    let (snapshot, budget) = (&index.with_overlay(&overlay), &Budget::new(&in_time));
    let (subject, resource) = (&"user:ann".parse().unwrap(), &"doc:a".parse().unwrap());
    let query = Query { subject, permission: &"viewer".parse().unwrap(), resource };
    let context: Context = context.parse().unwrap();
    let context = EvaluationContext { clock: None, context: Some(&context) };
    let outcome = check(snapshot, query, context, budget).ok()?;
    let explained = eval::explain(snapshot, query, context, budget).unwrap().outcome;
    assert_eq!((explained.bounds, &explained.missing), (outcome.bounds, &outcome.missing));
    let report = eval::permissions(snapshot, subject, resource, context, budget).unwrap();
    assert_eq!(format!("{:?}", report.permissions).contains("viewer"), outcome.bounds.lower, "{report:?}");
    assert!(report.conditional.is_empty(), "{report:?}");
    let query =
        ResourceQuery { subject, permission: query.permission, object_type: &resource.object_type, within: None };
    let found = eval::resource_candidates(snapshot, query, budget).unwrap();
    let verdicts = eval::check_resources(snapshot, query, &found.ids.to_vec(), &found.hints, context, budget).unwrap();
    assert_eq!(verdicts.contains(&Verdict::Yes), outcome.bounds.lower, "{verdicts:?}");
    outcome.bounds.decided()
}

fn model(number: usize, members: &str, staff: &str) -> String {
    format!(
        "write-model {number} use openfga caveat c(k bool) {{ k }} definition user {{}} definition folder {{}} \
         definition group {{ relation member: {members} relation lead: user permission staff = {staff} }} \
         definition doc {{ relation viewer: user }}"
    )
}

#[test]
fn neither_an_older_model_nor_a_contextual_tuple_takes_a_subject_out_of_a_lock() {
    const MEMBER: &str = "group:g#member@user:ann";
    let (holds, fails) = (format!(r#"{MEMBER}[c:{{"k":true}}]"#), format!(r#"{MEMBER}[c:{{"k":false}}]"#));
    let any = "user | user with c";
    for ((older, newest), (under, stored), contextual) in [
        ((("user", "lead"), ("user", "member")), (2, MEMBER), ""),
        ((("user", "member"), ("user", "lead")), (1, MEMBER), ""),
        (((any, "member"), ("user with c", "member")), (1, MEMBER), fails.as_str()),
        ((("user", "lead"), ("user with c", "member")), (2, holds.as_str()), MEMBER),
        ((("user", "member - lead"), ("user", "member - lead")), (1, MEMBER), "group:g#lead@user:ann"),
    ] {
        let models = format!("{}\n{}", model(1, older.0, older.1), model(2, newest.0, newest.1));
        let script = format!("{models}\nwrite-tuples under {under} create {stored} doc:a#viewer@user:ann");
        for (lock, expected) in [("", true), ("create-lock l group:g#staff", false)] {
            let view = after(&format!("{script}\n{lock}"));
            assert_eq!(decide(&view, 1, TenantOverlay::default(), contextual, "{}"), Some(expected), "{script}");
        }
    }
}

#[test]
fn a_parent_that_an_adapter_derives_counts_although_the_model_lacks_it() {
    let view = after(&format!(
        "{}\nwrite-tuples create doc:a#viewer@user:ann\ncreate-lock l folder:f",
        model(1, "user", "lead")
    ));
    for (contextual, expected) in [("doc:a#parent@folder:other", true), ("doc:a#parent@folder:f", false)] {
        let mut overlay = TenantOverlay::default();
        overlay.mark_derived();
        assert_eq!(decide(&view, 1, overlay, contextual, "{}"), Some(expected), "{contextual}");
    }
}

#[test]
fn a_cycle_through_an_exclusion_gives_no_access() {
    let view = after(
        "write-model 1 use openfga definition user {} definition doc { relation viewer__direct: user \
            relation banned: doc#viewer permission viewer = viewer__direct - banned }
write-tuples create doc:a#viewer@user:ann",
    );
    for (contextual, expected) in [("doc:a#banned@doc:b#viewer", true), ("doc:a#banned@doc:a#viewer", false)] {
        assert_eq!(decide(&view, 1, TenantOverlay::default(), contextual, "{}"), Some(expected), "{contextual}");
    }
}

#[test]
fn conditions_convert_their_parameters_as_in_openfga() {
    let view = after(
        r#"write-model 1 use openfga caveat c(ip ipaddress, age duration) { ip.in_cidr("10.0.0.0/8") && age > duration("1h") } definition user {} definition doc { relation viewer: user with c }
write-tuples create doc:a#viewer@user:ann[c]"#,
    );
    for (context, expected) in [
        (r#"{"ip":"10.0.0.1","age":"48h"}"#, Some(true)),
        (r#"{"ip":"::ffff:10.0.0.1","age":"48h"}"#, Some(true)),
        (r#"{"ip":"11.0.0.1","age":"48h"}"#, Some(false)),
        (r#"{"ip":"10.0.0.1","age":"2d"}"#, None),
    ] {
        assert_eq!(decide(&view, 1, TenantOverlay::default(), "", context), expected, "{context}");
    }
}
