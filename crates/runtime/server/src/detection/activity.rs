//! Converts the effects of a change to activity events for the detection rules. No other module does this.

use portcullis_detection::{Activity, ActivityKind};
use portcullis_machine::elevation::Put;
use portcullis_machine::{Change, Effect};
use portcullis_model::{GrantState, Subject, Verified};

/// Returns the activity events of a change. Changes that the cluster makes itself have none.
pub(super) fn activities(change: &Change) -> Vec<Activity> {
    if !is_by_caller(change) {
        return Vec::new();
    }
    let revoked = change.effects.iter().filter(|effect| is_revocation(effect)).count() as u64;
    let revoked = (revoked > 0).then_some(ActivityKind::Revoked(revoked));
    let elevated = change.effects.iter().filter_map(|effect| elevated(change, effect));
    let mut whats: Vec<ActivityKind> = revoked.into_iter().chain(elevated).collect();
    if whats.is_empty() {
        whats.push(ActivityKind::Other);
    }
    whats.into_iter().map(|what| activity(change, what)).collect()
}

pub(super) fn activity(change: &Change, what: ActivityKind) -> Activity {
    Activity { at: change.at, tenant: change.tenant.clone(), by: change.actor.person().clone(), what }
}

pub(super) fn is_by_caller(change: &Change) -> bool {
    // Imported records describe what happened in another cluster.
    change.actor.verified != Verified::Internal
        && !matches!(change.command, portcullis_machine::Command::ImportRecords(_))
}

fn is_revocation(effect: &Effect) -> bool {
    matches!(effect, Effect::PutGrant { grant, .. } if matches!(grant.state, GrantState::Revoked { .. }))
}

/// Returns the event for an access request whose grant this change created.
fn elevated(change: &Change, effect: &Effect) -> Option<ActivityKind> {
    let Effect::Elevation { put: Put::Request(request), .. } = effect else { return None };
    let made = change.effects.iter().find_map(|effect| match effect {
        Effect::PutGrant { grant, .. } if grant.id == request.id && grant.created == grant.modified => Some(grant),
        _ => None,
    })?;
    Some(ActivityKind::Elevated {
        grant: request.id.clone(),
        whose: Subject::Object(request.beneficiary.clone()),
        from: made.window.start.unwrap_or(change.at).max(change.at),
        is_emergency: request.is_emergency(),
    })
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use portcullis_machine::memory::Memory;
    use portcullis_machine::script::{Machine, play};
    use portcullis_machine::{Applied, Envelope, Fatal};
    use portcullis_model::Revision;

    use super::*;

    /// Records the activity events of each command.
    struct Noting<'a>(Memory, &'a RefCell<Vec<String>>);

    impl Machine for Noting<'_> {
        type State = Memory;

        fn apply(&mut self, revision: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
            let applied = self.0.apply(revision, envelope)?;
            for Activity { by, what, .. } in activities(&applied.change) {
                let what = match what {
                    ActivityKind::Revoked(grants) => format!("revoked {grants}"),
                    ActivityKind::Elevated { grant, whose, is_emergency, .. } => {
                        format!("{grant} {whose} {is_emergency}")
                    }
                    ActivityKind::Expanded(by) => format!("expanded {by}"),
                    ActivityKind::Other => continue,
                };
                self.1.borrow_mut().push(format!("{revision} {by}: {what}"));
            }
            Ok(applied)
        }

        fn state(&self) -> &Memory {
            &self.0
        }
    }

    #[test]
    fn caller_actions_produce_events_and_expiries_do_not() {
        let script = "clock 2026-11-01T12:00:00Z 250
in system
initialise 00112233445566778899aabbccddeeff 1
in default
as user:root
create-role viewer document#view
write-relationships create group:oncall#member@user:olga
create-entitlement glass viewer document:plan group:oncall#member emergency justify text step 1_of_user:lena
create-entitlement usual viewer document:plan group:oncall#member
for 1..3 create-grant g{n} user:alice viewer document:plan
as user:portal for user:root
revoke-by-filter subject user:alice
create-grant g9 user:alice viewer document:plan for 1s
as user:olga
because the disk is full
request r1 glass user:olga viewer document:plan
request r2 usual user:olga viewer document:plan
in system
as internal node:1
clock 2026-11-01T13:00:00Z 250
expire-grants default g9 10";
        let noted = RefCell::default();
        println!("{}", play(script, || Noting(Memory::default(), &noted)).unwrap());
        let expected =
            ["9 user:root: revoked 3", "11 user:olga: r1 user:olga true", "12 user:olga: r2 user:olga false"];
        assert_eq!(noted.into_inner(), expected);
    }
}
