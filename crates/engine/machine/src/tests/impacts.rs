//! The classes of single updates, and a deletion that has no safe step. `storage` compares both with the evaluator.

use portcullis_model::{Revision, TenantId, limit};

use super::scripts::{last_change, state_after};
use crate::script::play;
use crate::{Change, Classifier, Command, Demand, Effect, Impact};

const SETUP: &str = "in system
initialise 00112233445566778899aabbccddeeff 1
in default
write-schema use expiration caveat c(k int) { k == 1 } definition user {} definition team { relation member: user } \
    definition doc { relation org: team relation viewer: user | user with c | team#member relation pardoned: user \
    relation banned: user | user with expiration permission view = viewer - (banned - pardoned) \
    permission portcullis_parent = org }
create-role r doc#view
write-relationships create doc:a#viewer@user:ann doc:a#viewer@user:bob[c] doc:a#banned@user:eve";

#[test]
fn updates_are_classified() {
    let tenant = TenantId::default_tenant();
    for (setup, update, expected) in [
        ("", "touch doc:a#viewer@user:ann", Impact::None),
        ("", "delete doc:a#viewer@user:eve", Impact::None),
        ("", "touch doc:a#viewer@user:ann[c]", Impact::Takes),
        ("", "touch doc:a#viewer@user:bob", Impact::Gives),
        ("", r#"touch doc:a#viewer@user:bob[c:{"k":1}]"#, Impact::Both),
        ("", "touch doc:a#banned@user:ann", Impact::Takes),
        ("", "delete doc:a#banned@user:eve", Impact::Gives),
        ("", "touch doc:a#banned@user:eve[expiration:2090-01-01T00:00:00Z]", Impact::Gives),
        ("", "touch doc:a#pardoned@user:eve", Impact::Gives),
        ("", "touch doc:a#misspelt@user:eve", Impact::Both),
        ("create-grant g doc:a#banned r doc:appeals", "touch doc:a#banned@user:ann", Impact::Both),
        ("create-lock l user:eve", "touch doc:a#org@team:t", Impact::Gives),
        ("create-lock l team:t", "touch doc:a#org@team:t", Impact::Both),
        ("create-lock l team:t#member", "touch team:t#member@user:ann", Impact::Both),
        ("create-entitlement e r doc:a team:t#member", "touch team:t#member@user:ann", Impact::Gives),
        ("strict yes create-entitlement e r doc:a team:t#member", "touch team:t#member@user:ann", Impact::Both),
    ] {
        let state = state_after(&format!("{SETUP}\n{setup}"));
        let command = last_change(&state, &format!("write-relationships {update}")).0.command;
        let Command::WriteRelationships(write) = command else { panic!("{command:?}") };
        let impact = Classifier::of(&state, &tenant).unwrap().classify(&state, &tenant, &write.updates[0]).unwrap();
        assert_eq!(impact, expected, "{update} after `{setup}`");
    }
}

#[test]
fn a_write_narrows_only_if_no_update_just_gives() {
    let state = state_after(SETUP);
    for (updates, narrows) in [
        ("touch doc:a#banned@user:eve", true),
        ("touch doc:a#viewer@user:ann", false),
        ("touch doc:a#viewer@user:ann delete doc:a#viewer@user:bob", true),
        ("touch doc:a#banned@user:ann doc:a#viewer@user:bob", false),
        ("touch doc:a#pardoned@user:eve", false),
        ("touch doc:a#banned@user:eve[expiration:2090-01-01T00:00:00Z]", false),
    ] {
        let envelope = last_change(&state, &format!("write-relationships {updates}")).0;
        assert_eq!(Demand::of(&state, Revision(20), &envelope).unwrap().narrows, narrows, "{updates}");
    }
}

#[test]
fn a_deletion_is_refused_once_its_next_safe_step_is_too_large() {
    let mut state = state_after(&format!("{SETUP}\ncreate-lock l team:t0#member"));
    let membership = |n| Effect::PutRelationship {
        tenant: TenantId::default_tenant(),
        relationship: format!("team:t{n}#member@user:ann").parse().unwrap(),
    };
    let change = last_change(&state, "create-role other").1;
    state.apply_change(&Change { effects: (0..=limit::ENDED_BY_FILTER_MAX).map(membership).collect(), ..change });
    let played = play(&"delete-tuples *@user:ann most 5 partly\n".repeat(2), || state).unwrap();
    assert!(played.contains("1: 1 deleted, more match"), "{played}");
    assert!(played.contains("2: REFUSED FILTER_TOO_WIDE: more than 100000 of the matches"), "{played}");
}
