//! Tests that erasure removes a subject's name from all rows without affecting other subjects.

use portcullis_audit::{Leaf, tree};
use portcullis_machine::command::{
    CreateGrant, CreateLock, CreateRole, DeleteLock, End, EraseSubject, RaiseVersion, RevokeGrants, SetNotBefore,
};
use portcullis_machine::{Idempotency, Precondition, Target, VERSION_SUPPORTED};

use super::changes::fill;
use super::commands::Commands;
use super::*;
use crate::state::InUse;

/// A name that does not overlap with any other.
const NAME: &str = "zebulon-quixote";

fn newest(tenant: &TenantId, command: Command) -> Envelope {
    let reason = Some("because of zebulon".parse().unwrap());
    Envelope { version: VERSION_SUPPORTED, reason, ..envelope(tenant, command) }
}

/// Scans and erases until no row matches, as a node does. Returns the live references that were found.
pub(super) fn erase(bench: &mut Bench, subject: &Object) -> Vec<InUse> {
    let mut in_use = Vec::new();
    loop {
        let (mut after, mut has_found) = (None, false);
        loop {
            let found = bench.store.reader().named_in(subject, after.as_deref()).unwrap();
            in_use.extend(found.in_use);
            if !found.rows.is_empty() {
                has_found = true;
                let command = EraseSubject { subject: subject.clone(), rows: found.rows, last: false };
                bench.done(Envelope { reason: None, ..newest(&TenantId::system(), Command::EraseSubject(command)) });
            }
            after = found.next;
            if after.is_none() {
                break;
            }
        }
        if !has_found {
            let command = EraseSubject { subject: subject.clone(), rows: Vec::new(), last: true };
            bench.done(newest(&TenantId::system(), Command::EraseSubject(command)));
            return in_use;
        }
    }
}

#[test]
fn erasure_does_not_change_live_data() {
    for seed in crate::rng::seeds("STATE_SEED", 3) {
        println!("replay with STATE_SEED={seed}");
        let mut bench = Bench::new();
        let mut commands = Commands::new(seed);
        fill(&mut bench, &mut commands, 300);
        for subject in ["user:a", "user:ab", "user:admin", "group:g"] {
            let before = answers(&bench.store.reader().view());
            erase(&mut bench, &subject.parse().unwrap());
            assert_eq!(answers(&bench.store.reader().view()), before, "{subject}");
            assert_eq!(bench.store.sum, sum_of_all(&bench.store), "{subject}");
            let written = rows(&bench.store);
            bench.reopen();
            assert_eq!(rows(&bench.store), written);
            assert_eq!(answers(&bench.store.reader().view()), before, "{subject}, from the disk");
        }
        fill(&mut bench, &mut commands, 100);
        assert_eq!(bench.store.sum, sum_of_all(&bench.store));
    }
}

#[test]
fn the_reason_of_a_pruned_record_is_erased_although_its_leaf_lacks_the_name() {
    use portcullis_machine::command::{CompactHistory, PruneChanges, RaiseVersion};
    let (mut bench, default, system) = (Bench::new(), TenantId::default_tenant(), TenantId::system());
    bench.apply(envelope(&system, Command::RaiseVersion(RaiseVersion { version: VERSION_SUPPORTED })));
    let members = |last: &str| (0..8).map(|nth| nth.to_string()).chain([last.to_owned()]).collect::<Vec<_>>();
    for last in [NAME, "other"] {
        let updates =
            members(last).iter().map(|key| touch(&format!("group:{}#member@user:{key}", last.len()))).collect();
        let reason = Some(format!("for the {} letters", last.len()).parse().unwrap());
        bench.done(Envelope { reason, ..newest(&default, write(&default, updates).command) });
    }
    let delete = Update::Delete(format!("group:15#member@user:{NAME}").parse().unwrap());
    let floor = bench.done(newest(&default, write(&default, vec![delete]).command));
    bench.done(newest(&system, Command::CompactHistory(CompactHistory { floor })));
    bench.done(newest(&system, Command::PruneChanges(PruneChanges { upto: Revision(floor.0 - 1), kept: Vec::new() })));
    let is_stored = |bench: &Bench, text: &str| {
        rows(&bench.store).iter().any(|(_, value)| memchr::memmem::find(value, text.as_bytes()).is_some())
    };
    assert!(is_stored(&bench, "for the 15 letters"));
    assert_eq!(erase(&mut bench, &format!("user:{NAME}").parse().unwrap()), []);
    assert!(!is_stored(&bench, "for the 15 letters") && is_stored(&bench, "for the 5 letters"));
    assert_eq!(bench.store.sum, sum_of_all(&bench.store));
}

#[test]
fn tables_are_not_rewritten_during_an_older_read_or_without_room() {
    let mut bench = Bench::new();
    fill(&mut bench, &mut Commands::new(1), 100);
    let reader = bench.store.reader();
    let older = reader.present().unwrap();
    erase(&mut bench, &"user:a".parse().unwrap());
    let _newer = reader.present().unwrap();
    assert!(reader.rewrite_tables(|_| None).unwrap_err().to_string().contains("still running"));
    drop(older);
    assert!(reader.rewrite_tables(|_| Some(1)).unwrap_err().to_string().contains("free some space"));
    reader.rewrite_tables(|_| Some(u64::MAX)).unwrap();
}

#[test]
fn tables_are_not_rewritten_while_a_read_sees_the_originals_for_the_archive() {
    let mut bench = Bench::new();
    let reader = bench.store.reader();
    reader.mark_archived(Some((portcullis_model::ClusterId([1; 16]), Revision(0)))).unwrap();
    let default = TenantId::default_tenant();
    let membership = "group:g#member@user:gone";
    for update in [touch(membership), Update::Delete(membership.parse().unwrap())] {
        bench.done(write(&default, vec![update]));
    }
    erase(&mut bench, &"user:gone".parse().unwrap());
    assert!(reader.keeps_originals().unwrap());
    let older = reader.present().unwrap();
    reader.mark_archived(None).unwrap();
    assert!(reader.rewrite_tables(|_| None).unwrap_err().to_string().contains("still running"));
    drop(older);
    reader.rewrite_tables(|_| None).unwrap();
}

#[test]
fn a_dump_keeps_its_rows_and_postpones_the_purge() {
    let mut bench = Bench::new();
    fill(&mut bench, &mut Commands::new(1), 100);
    let reader = bench.store.reader();
    let dump = reader.dump().unwrap();
    let before = dump.next_rows(None).unwrap();
    erase(&mut bench, &"user:a".parse().unwrap());
    assert!(before.is_some() && dump.next_rows(None).unwrap() == before);
    assert_ne!(reader.dump().unwrap().header, dump.header);
    assert_eq!(reader.unpurged_erasure().unwrap(), None);
    drop(dump);
    assert!(reader.unpurged_erasure().unwrap().is_some());
}

#[test]
fn no_row_contains_the_erased_name() {
    let (mut bench, default) = (Bench::new(), TenantId::default_tenant());
    let subject: Object = format!("user:{NAME}").parse().unwrap();
    let whom = Subject::Object(subject.clone());
    let role_made =
        CreateRole { id: role("r"), permissions: ["document#view".parse().unwrap()].into(), inherits: [].into() };
    bench.done(newest(&default, Command::CreateRole(role_made)));
    let grant = |id: &str, to: &Subject| {
        let (subject, scope) = (to.clone(), "document:a".parse().unwrap());
        let grant = CreateGrant { id: grant_id(id), subject, role: role("r"), scope, start: None, end: End::Never };
        newest(&default, Command::CreateGrant(Box::new(grant)))
    };
    let key = Idempotency { key: "k".parse().unwrap(), digest: [1; 32] };
    bench.done(Envelope { idempotency: Some(key.clone()), ..grant("theirs", &whom) });
    let own = Actor { caller: whom.clone(), on_behalf_of: None, verified: Verified::Assumed };
    bench.done(Envelope { actor: own, idempotency: Some(key), ..grant("others", &"user:a".parse().unwrap()) });
    let member = format!("group:g#member@user:{NAME}");
    bench.done(newest(&default, write(&default, vec![touch(&member)]).command));
    let lock = CreateLock { id: "l".parse().unwrap(), target: whom.to_string().parse().unwrap(), end: End::Never };
    bench.done(newest(&default, Command::CreateLock(lock)));
    let not_before = SetNotBefore { subject: subject.clone(), time: None };
    bench.done(newest(&TenantId::system(), Command::SetNotBefore(not_before)));

    let before = bench.next - 1;
    let named = |bench: &Bench| bench.store.reader().named_in(&subject, None).unwrap();
    assert!(named(&bench).in_use.iter().any(|what| matches!(what, InUse::Grant(..))));
    bench.done(newest(&default, Command::DeleteLock(DeleteLock { id: "l".parse().unwrap() })));
    bench.done(newest(&default, write(&default, vec![Update::Delete(member.parse().unwrap())]).command));
    bench.done(newest(&default, Command::RevokeGrants(RevokeGrants { ids: [grant_id("theirs")].into() })));
    assert!(matches!(named(&bench).in_use[..], [InUse::NotBefore(_)]));

    let leaves = bench.store.reader().present().unwrap().leaves(0, usize::MAX).unwrap();
    assert!(leaves.iter().all(|leaf| !String::from_utf8_lossy(leaf).contains("zebulon")), "a leaf names somebody");
    assert!(matches!(erase(&mut bench, &subject)[..], [InUse::NotBefore(_), ..]));
    for (key, value) in rows(&bench.store) {
        let row = [key.clone(), value].concat();
        let has = |text: &str| row.windows(text.len()).any(|part| part == text.as_bytes());
        // The reason for the erasure is kept, so only the full name is checked.
        assert!(!has(NAME), "{}", key.escape_ascii());
    }
    assert_eq!(named(&bench), super::super::SubjectRows::default());
    assert_eq!(bench.store.sum, sum_of_all(&bench.store));

    // The existing audit leaves are unchanged, and other subjects' pseudonyms can still be opened.
    let present = bench.store.reader().present().unwrap();
    let after = present.leaves(0, usize::MAX).unwrap();
    assert_eq!(after[..leaves.len()], leaves[..]);
    let mut span = tree::Span::default();
    for leaf in &after {
        span.push(tree::leaf_hash(leaf));
    }
    assert_eq!(span.root(&[]), Some(tree::root(span.size(), |place| present.tree_hash(place)).unwrap()));
    let caller = Leaf::from_bytes(after.last().unwrap()).unwrap().caller;
    let opening = present.opening(0, &caller).unwrap().unwrap();
    assert_eq!((opening.is_true(), &*opening.value), (true, "user:admin"));

    // Other subjects' history is unchanged, except that the erased author's name is a pseudonym.
    let past = bench.store.reader().past(Revision(before));
    let kept = past.grant(&default, &grant_id("others")).unwrap().unwrap();
    assert!(kept.granted_by.caller.to_string().starts_with("user:~"), "{kept:?}");
    assert!(past.grant(&default, &grant_id("theirs")).unwrap().unwrap().state.is_live());
}

/// No later step can find a name inside the row keys that a command lists.
#[test]
fn a_refused_step_leaves_no_row_key_in_its_record() {
    let (mut bench, system) = (Bench::new(), TenantId::system());
    bench.done(envelope(&system, Command::RaiseVersion(RaiseVersion { version: VERSION_SUPPORTED })));
    let subject: Object = format!("user:{NAME}").parse().unwrap();
    let step = EraseSubject { subject: subject.clone(), rows: vec![NAME.into()], last: false };
    let preconditions = vec![Precondition::Exists(Target::Role(role("missing")))];
    assert!(bench.apply(Envelope { preconditions, ..newest(&system, Command::EraseSubject(step)) }).result.is_err());
    erase(&mut bench, &subject);
    for (key, value) in rows(&bench.store) {
        assert!(!value.escape_ascii().to_string().contains(NAME), "{}", key.escape_ascii());
    }
}
