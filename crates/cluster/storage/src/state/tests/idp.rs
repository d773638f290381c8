//! Provisioned users and groups: their cost, their positions, and restores.

use std::collections::BTreeSet;

use portcullis_machine::command::{DeactivateSubject, ReactivateSubject};
use portcullis_machine::idp::{
    ConfigureScim, DeactivateAlias, Deprovision, Expected, IdpCommand, Kind, Lookup, Member, Owner, Profile, Provision,
    ProvisionWithAliases, Records, ScimSettings,
};
use portcullis_machine::memory::Memory;
use portcullis_machine::removal::{Removals, Survey};
use portcullis_machine::{State, VERSION_SUPPORTED, apply};

use super::*;
use crate::rng::{self, TestRng};
use crate::state::cursor::VISITS;

fn step(step: IdpCommand) -> Envelope {
    Envelope { version: VERSION_SUPPORTED, ..envelope(&tenant("default"), Command::Idp(Box::new(step))) }
}

fn user(n: usize) -> Provision {
    let name = format!("u{n}");
    let (external_id, emails) = (Some(name.clone()), [format!("{name}@x")].into());
    Provision {
        id: name.parse().unwrap(),
        object: format!("user:{name}").parse().unwrap(),
        relation: None,
        expected: Expected::Absent,
        profile: Some(Profile { name, external_id, emails, attributes: "{}".to_owned() }),
        is_active: true,
        add: Vec::new(),
        remove: Vec::new(),
        only_restricts: false,
    }
}

fn inactive(n: usize) -> Envelope {
    step(IdpCommand::Provision(Provision { expected: Expected::Any, is_active: false, ..user(n) }))
}

fn deletion(n: usize) -> Envelope {
    step(IdpCommand::Deprovision(Deprovision { id: user(n).id, object: user(n).object, relation: None, max: 10 }))
}

fn member(n: usize) -> Member {
    Member { id: user(n).id, subject: Subject::Object(user(n).object) }
}

fn group(expected: Expected, add: Vec<Member>, remove: Vec<Subject>) -> Envelope {
    let (id, object, relation) = ("g".parse().unwrap(), "group:g".parse().unwrap(), "member".parse().ok());
    step(IdpCommand::Provision(Provision { id, object, relation, expected, add, remove, ..user(0) }))
}

/// Provisions `size` users in one group, and deactivates the second half.
fn provisioned(size: usize) -> Bench {
    let mut bench = Bench::new();
    let settings = ScimSettings { users: String::new(), groups: String::new(), relation: "member".parse().unwrap() };
    bench.done(step(IdpCommand::ConfigureScim(ConfigureScim { settings: Some(settings) })));
    for n in 0..size {
        bench.done(step(IdpCommand::Provision(Provision { is_active: n < size / 2, ..user(n) })));
    }
    bench.done(group(Expected::Absent, (0..size).map(member).collect(), Vec::new()));
    bench
}

fn visits(operation: impl FnOnce()) -> u64 {
    VISITS.set(0);
    operation();
    VISITS.get()
}

fn costs(size: usize) -> Vec<u64> {
    let (mut bench, here) = (provisioned(size), tenant("default"));
    let writes = [
        step(IdpCommand::Provision(user(size))),
        group(Expected::Any, vec![member(size)], Vec::new()),
        group(Expected::Any, Vec::new(), vec![member(3).subject]),
        inactive(4),
        deletion(5),
    ];
    let mut costs: Vec<u64> = writes.into_iter().map(|write| visits(|| _ = bench.done(write))).collect();
    let (rows, last) = (bench.store.reader().present().unwrap(), size as u64 - 1);
    costs.push(visits(|| assert_eq!(rows.scim_count(&here, Kind::User).unwrap(), size as u64)));
    costs.push(visits(|| drop(rows.scim_entry_at(&here, Kind::User, last).unwrap())));
    for lookup in [Lookup::Name("u1".to_owned()), Lookup::Email("u1@x".to_owned())] {
        costs.push(visits(|| assert_eq!(rows.scim_ids(&here, Kind::User, &lookup).unwrap(), [user(1).id])));
    }
    let (group_type, relation) = ("group".parse().unwrap(), "member".parse().unwrap());
    let parents = || rows.scim_parents(&here, &member(1).subject, &group_type, &relation).unwrap();
    costs.push(visits(|| assert_eq!(parents().len(), 1)));
    costs
}

#[test]
fn changes_and_pages_visit_as_many_rows_among_ten_times_the_users() {
    let (small, large) = (costs(50), costs(500));
    assert!(small.iter().zip(&large).all(|(small, large)| *small > 0 && *large <= small + 2), "{small:?} {large:?}");
}

#[test]
fn every_user_keeps_one_position_through_deletions_and_erasures() {
    let (mut bench, here) = (provisioned(8), tenant("default"));
    // The first, one that has moved, and the last.
    for n in [0, 7, 5] {
        bench.done(deletion(n));
    }
    bench.done(group(Expected::Any, Vec::new(), vec![member(1).subject, member(4).subject]));
    let found = |bench: &Bench, n| bench.store.reader().named_in(&user(n).object, None).unwrap();
    assert!(found(&bench, 1).in_use[0].to_string().contains("SCIM user `u1`"));
    let (subject, rows) = (user(4).object, found(&bench, 4).rows);
    let erase = portcullis_machine::command::EraseSubject { subject, rows, last: false };
    bench.done(Envelope { version: VERSION_SUPPORTED, ..envelope(&TenantId::system(), Command::EraseSubject(erase)) });
    let has_address =
        |(key, value): &(Vec<u8>, Vec<u8>)| [key, value].iter().any(|it| it.windows(4).any(|it| it == b"u4@x"));
    assert!(!super::rows(&bench.store).iter().any(has_address));

    let rows = bench.store.reader().present().unwrap();
    let positions = 0..rows.scim_count(&here, Kind::User).unwrap();
    let ids: Vec<_> = positions.map(|position| rows.scim_entry_at(&here, Kind::User, position).unwrap().id).collect();
    assert_eq!((ids.len(), BTreeSet::from_iter(ids)), (4, [1, 2, 3, 6].map(|n| user(n).id).into()));
    drop(rows);
    assert_eq!(bench.store.sum, sum_of_all(&bench.store));
    let usage = |bench: &Bench| bench.store.reader().view().resident.tenant(&here).unwrap().usage();
    let before = usage(&bench);
    bench.reopen();
    assert_eq!(usage(&bench), before);
}

#[test]
fn a_restore_brings_back_no_user_that_was_deactivated_or_deleted() {
    let (mut later, mut restored, here) = (provisioned(4), provisioned(4), tenant("default"));
    let by_hand = portcullis_machine::command::DeactivateSubject { subject: user(3).object };
    let by_hand = Envelope { version: VERSION_SUPPORTED, ..envelope(&here, Command::DeactivateSubject(by_hand)) };
    let mut removals = Removals::new(Survey::default());
    for command in [inactive(0), deletion(1), by_hand] {
        let change = later.apply(command).change;
        let found = restored.store.removals(&mut removals, &change).unwrap();
        assert!(restored.store.reapply(&change, &found).unwrap());
    }
    restored.store.publish().unwrap();
    let state = |bench: &Bench, n| {
        let rows = bench.store.reader().present().unwrap();
        let is_active = rows.scim_entry(&here, Kind::User, &user(n).id).unwrap().map(|entry| entry.is_active);
        (is_active, rows.deactivation(&here, &user(n).object).unwrap().map(|deactivation| deactivation.reason))
    };
    for n in 0..4 {
        assert_eq!(state(&restored, n), state(&later, n), "{n}");
    }
}

#[test]
fn an_alias_is_listed_under_its_last_owner_until_it_is_erased() {
    let (mut bench, here) = (provisioned(4), tenant("default"));
    let name: portcullis_model::Object = "user:quixote".parse().unwrap();
    let listed = |bench: &Bench| {
        let rows = bench.store.reader().present().unwrap();
        [0, 1].map(|n| rows.scim_aliases(&here, &user(n).id).unwrap().len())
    };
    for (n, expected) in [(0, [1, 0]), (1, [0, 1])] {
        let user = Provision { expected: Expected::Any, is_active: n == 0, ..user(n) };
        let aliases = [name.clone()].into();
        bench.done(step(IdpCommand::ProvisionWithAliases(ProvisionWithAliases { user, aliases })));
        assert_eq!(listed(&bench), expected);
    }
    assert!(!bench.store.reader().named_in(&name, None).unwrap().in_use.is_empty());
    bench.done(step(IdpCommand::Deprovision(Deprovision {
        id: user(1).id,
        object: user(1).object,
        relation: None,
        max: 10,
    })));
    let rows = bench.store.reader().named_in(&name, None).unwrap().rows;
    let erase = portcullis_machine::command::EraseSubject { subject: name.clone(), rows, last: false };
    bench.done(Envelope { version: VERSION_SUPPORTED, ..envelope(&TenantId::system(), Command::EraseSubject(erase)) });
    assert_eq!(listed(&bench), [0, 0]);
    assert_eq!(bench.store.reader().present().unwrap().scim_alias(&here, &name).unwrap(), None);
    assert_eq!(bench.store.sum, sum_of_all(&bench.store));
}

fn random_change(rng: &mut TestRng, names: &[Object]) -> Envelope {
    let (mut user, subject) = (user(rng.below(3)), rng.one_of(names));
    let by_operator = |command| Envelope { version: VERSION_SUPPORTED, ..envelope(&tenant("default"), command) };
    let owner = rng.one_of(&[Owner::Caller, Owner::Scim, Owner::Copy, Owner::DeletedUser]);
    match rng.below(13) {
        0 => Envelope {
            reason: owner.reason(),
            ..by_operator(Command::DeactivateSubject(DeactivateSubject { subject }))
        },
        12 => step(IdpCommand::DeactivateAlias(DeactivateAlias { subject, owner })),
        1 | 2 => by_operator(Command::ReactivateSubject(ReactivateSubject { subject })),
        3..7 => step(IdpCommand::Deprovision(Deprovision { id: user.id, object: subject, relation: None, max: 10 })),
        _ => {
            (user.expected, user.is_active) = (rng.one_of(&[Expected::Absent, Expected::Any]), rng.below(2) == 0);
            step(IdpCommand::ProvisionWithAliases(ProvisionWithAliases {
                user,
                aliases: [subject, rng.one_of(names)].into(),
            }))
        }
    }
}

/// Set `ALIAS_SEED` to run other sequences.
#[test]
fn random_changes_leave_each_name_one_owner_as_in_the_reference_state() {
    let here = tenant("default");
    let names: Vec<Object> = (0..5).map(|n| user(n).object).collect();
    let settings = ScimSettings { users: String::new(), groups: String::new(), relation: "member".parse().unwrap() };
    let start = [initialise(), step(IdpCommand::ConfigureScim(ConfigureScim { settings: Some(settings) }))];
    for seed in rng::seeds("ALIAS_SEED", 3) {
        println!("replay with ALIAS_SEED={seed}");
        let (mut rng, mut memory, mut bench) = (TestRng(seed), Memory::default(), Bench::empty());
        for envelope in start.iter().cloned().chain((0..300).map(|_| random_change(&mut rng, &names))) {
            let held = |memory: &Memory, name| {
                memory.deactivation(&here, name).unwrap().and(memory.scim_alias(&here, name).unwrap())
            };
            let before: Vec<_> = names.iter().map(|name| held(&memory, name)).collect();
            let expected = apply(&memory, Revision(bench.next), envelope.clone()).unwrap();
            memory.apply_change(&expected.change);
            assert_eq!(bench.apply(envelope), expected);
            let rows = bench.store.reader().present().unwrap();
            for (name, before) in names.iter().zip(before) {
                let recorded = memory.recorded_owner(&here, name).unwrap();
                assert_eq!(bench.store.reads.recorded_owner(&here, name).unwrap(), recorded);
                assert!(recorded.is_none() || memory.deactivation(&here, name).unwrap().is_some(), "{name}");
                let alias = memory.scim_alias(&here, name).unwrap();
                let lists = |id: &_| rows.scim_aliases(&here, id).unwrap().contains(name);
                let owners: Vec<_> = (0..3).map(|n| user(n).id).filter(lists).collect();
                assert_eq!(owners, alias.iter().map(|alias| alias.user.clone()).collect::<Vec<_>>());
                let is_object = memory.scim_id(&here, Kind::User, &Lookup::Object(name.clone())).unwrap().is_some();
                assert!(alias.is_none() || !is_object, "{name} is an alias and an object");
                assert!(
                    before.zip(alias).is_none_or(|(old, new)| old == new),
                    "{name} changed hands while deactivated"
                );
            }
        }
        assert_eq!(bench.store.sum, sum_of_all(&bench.store));
    }
}
