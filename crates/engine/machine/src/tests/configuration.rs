//! What a change of the configuration means to quotas and to a restore.

use portcullis_model::Revision;

use super::admin;
use super::scripts::{last_change, state_after};
use crate::elevation::Put;
use crate::removal::{Reapplication, Removals, Survey};
use crate::{Demand, Effect};

const SETUP: &str = "in system
initialise 00112233445566778899aabbccddeeff 1
in default
apply-configuration create-role a doc#a && create-role b doc#b && create-role c doc#c
separate s static 1 a,b
separate t static 1 b,c
create-entitlement e a doc:x user:ann";

fn reapplied(command: &str) -> Vec<Effect> {
    let (restored, change) = (state_after(SETUP), last_change(&state_after(SETUP), command).1);
    let removals = Removals::new(Survey::default()).of(&restored, &change).unwrap();
    let new = Reapplication { revision: Revision(20), at: change.at, actor: admin() };
    Removals::reapplied(&restored, &change, &removals, &new).unwrap()
}

#[test]
fn a_restore_repeats_no_part_of_a_refused_change() {
    let widen = "apply-configuration create-entitlement e a doc:x user:*";
    assert_ne!(reapplied(widen), []);
    assert_eq!(reapplied(&format!("{widen} && create-entitlement z missing doc:x user:ann")), []);
}

#[test]
fn a_restore_keeps_every_separation_that_a_change_replaces() {
    let effects =
        reapplied("apply-configuration join s && join t && separate s static 1 a,b,c && separate t static 1 a,c");
    let id = |effect: &Effect| {
        let Effect::Elevation { put: Put::Separation(set), .. } = effect else { return None };
        Some(set.id.to_string())
    };
    assert_eq!(effects.iter().filter_map(id).collect::<Vec<_>>(), ["reapplied-20", "reapplied-20-2"]);
}

#[test]
fn a_change_that_only_creates_entitlements_does_not_narrow() {
    for (parts, narrows) in [("create-entitlement new a doc:x user:ann", false), ("delete-entitlement e", true)] {
        let envelope = last_change(&state_after(SETUP), &format!("apply-configuration {parts}")).0;
        assert_eq!(Demand::of(&state_after(SETUP), Revision(20), &envelope).unwrap().narrows, narrows, "{parts}");
    }
}
