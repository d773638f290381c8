//! Checks that generated histories find the faults that the product once had.
//!
//! Most of them are what an older cluster version did, so the nodes apply its rules while the checks expect those of the
//! newest. The seeds are those of any other run.

use std::collections::BTreeMap;
use std::sync::Mutex;

use anyhow::Result;
use portcullis_sim::generator::{Finding, Mutant};

use super::run_apart;
use crate::sweep::on_every_processor;

/// The number of seeds within which each fault must be found. The rarest takes about twenty, and any change to the product
/// changes what a seed reaches.
const SEEDS_MAX: usize = 150;

/// A rule that must break, and the command that must break it. An empty one stands for any.
type Expected = (&'static str, &'static str);

/// The flags of each mutant, with what it must break.
const MUTANTS: [(&[&str], &[Expected]); 2] = [
    (
        &["--fault", "NoAdmission"],
        &[
            ("nobody lifts or leaves their own restriction", "DeleteLock"),
            ("a locked party cannot act", "ReviewAccessRequest"),
            ("a locked party cannot act", "ExtendGrant"),
            ("a locked requester's request is not approved", ""),
            ("a locked requester's renewal is not approved", ""),
            ("a locked author's approval is discarded", ""),
            ("a security event ends what its rule says", ""),
            ("narrowing covers every grant", "DeleteTenant"),
            ("a renewal obeys `deny_if`", ""),
            ("a keep-alive obeys `deny_if`", ""),
            ("every party can relinquish", ""),
            ("an unused booking starts no cool-down", ""),
        ],
    ),
    (&["--fault", "KeyLockIgnored"], &[("a lock in `system` stops an API key", "")]),
];

/// Runs seeds with each mutant until all of its faults are found. Returns whether they were.
pub(crate) fn run() -> Result<bool> {
    let mut are_all_found = true;
    for (flags, expected) in MUTANTS {
        let found = search(flags, expected)?;
        println!("--histories {}", flags.join(" "));
        for one @ (rule, culprit) in expected {
            match found.get(one) {
                Some((nth, seed)) => println!("    noticed by history {nth:>2}, seed {seed:>3}: {rule} {culprit}"),
                None => eprintln!("    NOT NOTICED by {SEEDS_MAX} histories: {rule} {culprit}"),
            }
        }
        are_all_found &= found.len() == expected.len();
    }
    Ok(are_all_found)
}

/// Returns, for each fault that was found, the number and the seed of the first history that found it.
fn search(flags: &[&str], expected: &[Expected]) -> Result<BTreeMap<Expected, (usize, u64)>> {
    let search = Mutex::new(((1..=SEEDS_MAX).zip(Mutant::seeds()), BTreeMap::new()));
    let lock = || search.lock().expect("INVARIANT: nothing panics while holding the search");
    on_every_processor(|| {
        loop {
            let next = {
                let (seeds, found) = &mut *lock();
                if found.len() < expected.len() { seeds.next() } else { None }
            };
            let Some(history @ (_, seed)) = next else { return Ok(()) };
            for Finding { rule, culprit, .. } in run_apart(seed, flags)?.0 {
                for one in expected.iter().filter(|one| one.0 == rule && ["", &culprit].contains(&one.1)) {
                    lock().1.entry(*one).and_modify(|first| *first = history.min(*first)).or_insert(history);
                }
            }
        }
    })?;
    Ok(std::mem::take(&mut lock().1))
}
