//! Checks the revocation guarantee with [`portcullis_checker::revocation`], which `portcullis verify` also uses.

use portcullis_checker::revocation::{self, Margin, WrongAllow};

use crate::history::History;

use super::{Checker, Findings, Rule, Violation, wrong};

/// The checker.
pub const CHECKER: Checker =
    Checker { name: "revocation", what: "no allow once a revocation has returned or was seen", analyse };

fn analyse(history: &History) -> Findings {
    let (violations, Margin { smallest_us: margin_us }) = check(history);
    let margin = match margin_us {
        Some(margin_us) => format!("{margin_us} us from the start of an allowed check to the return of its revocation"),
        None => "none, no allow was followed by a revocation".to_owned(),
    };
    let mut facts = vec![format!("smallest margin: {margin}")];
    if let Some((stale_us, count)) = staleness(&violations) {
        facts.push(format!(
            "largest staleness: {stale_us} us from the return of a revocation to the start of an allowed \
             check; {count} in all"
        ));
    }
    Findings { violations, facts, margin_us, ..Findings::default() }
}

/// Returns the longest time between a revocation's return and a later allowed check, and the number of such checks.
fn staleness(violations: &[Violation]) -> Option<(u64, usize)> {
    let stale = violations.iter().filter(|violation| violation.rule == Rule::AllowAfterRevoke);
    let stale = stale.filter_map(|violation| match violation.operations.as_slice() {
        [revoked, allow] => Some(allow.invoked_us - revoked.completed_us),
        _ => None,
    });
    Some((stale.clone().max()?, stale.count()))
}

/// Returns the invalid allows and the margin of the valid ones.
fn check(history: &History) -> (Vec<Violation>, Margin) {
    let (allows, margin) = revocation::check(&history.operations);
    let violation = |allow| match allow {
        WrongAllow::BeforeGrant { allow } => wrong(Rule::AllowBeforeGrant, &[allow]),
        WrongAllow::AfterRevoke { revoke, allow } => wrong(Rule::AllowAfterRevoke, &[revoke, allow]),
        WrongAllow::AfterDeny { deny, allow } => wrong(Rule::AllowAfterDeny, &[deny, allow]),
    };
    (allows.into_iter().map(violation).collect(), margin)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::samples::{check as asked, done, fail, history, unknown};
    use crate::history::{Action, Answer, Operation};
    use Answer::{Allow, Deny};

    fn found(operations: &[Operation]) -> Vec<Rule> {
        check(&history(operations.to_vec())).0.into_iter().map(|violation| violation.rule).collect()
    }

    fn grant() -> Operation {
        done(Action::Grant, 0, 10, 5)
    }

    fn revoke() -> Operation {
        done(Action::Revoke, 50, 60, 7)
    }

    #[test]
    fn a_valid_history_passes() {
        assert!(
            found(&[grant(), revoke(), asked(Allow, 20, 21, 5), asked(Allow, 60, 70, 6), asked(Deny, 61, 62, 7)])
                .is_empty()
        );
        assert!(found(&[grant(), revoke(), asked(Deny, 52, 53, 7), asked(Allow, 40, 55, 6)]).is_empty());
        assert!(found(&[grant(), asked(Deny, 1, 2, 4), asked(Allow, 3, 4, 5)]).is_empty(), "the grant was in flight");
    }

    #[test]
    fn an_allow_after_the_revocation_returned_is_found() {
        assert_eq!(found(&[grant(), revoke(), asked(Allow, 61, 62, 6)]), [Rule::AllowAfterRevoke]);
        let history = history([grant(), revoke(), asked(Allow, 61, 62, 6)]);
        let observed = &check(&history).0[0].operations;
        assert_eq!((observed[0].action, observed[1].invoked_us), (Action::Revoke, 61));
    }

    #[test]
    fn the_largest_staleness_is_reported() {
        let stale = [grant(), revoke(), asked(Allow, 61, 62, 6), asked(Allow, 160, 162, 6)];
        let facts = analyse(&history(stale)).facts;
        assert!(facts[1].starts_with("largest staleness: 100 us") && facts[1].ends_with("2 in all"), "{facts:?}");
        assert_eq!(analyse(&history([grant(), revoke()])).facts.len(), 1);
    }

    #[test]
    fn an_allow_after_a_denial_anywhere_is_found() {
        let mut elsewhere = asked(Allow, 54, 55, 6);
        elsewhere.node = 3;
        assert_eq!(found(&[grant(), revoke(), asked(Deny, 52, 53, 7), elsewhere.clone()]), [Rule::AllowAfterDeny]);
        let lost = unknown(Action::Revoke, 50, 51);
        assert_eq!(found(&[grant(), lost, asked(Deny, 52, 53, 7), elsewhere]), [Rule::AllowAfterDeny]);
    }

    #[test]
    fn an_allow_without_a_grant_is_found() {
        assert_eq!(found(&[asked(Allow, 5, 6, 5)]), [Rule::AllowBeforeGrant]);
        assert_eq!(found(&[fail(Action::Grant, 0, 1), asked(Allow, 5, 6, 5)]), [Rule::AllowBeforeGrant]);
        assert_eq!(found(&[done(Action::Grant, 7, 8, 5), asked(Allow, 5, 6, 5)]), [Rule::AllowBeforeGrant]);
    }

    #[test]
    fn an_unknown_revocation_forbids_nothing_by_itself() {
        let lost = unknown(Action::Revoke, 20, 30);
        assert!(found(&[grant(), lost, asked(Allow, 40, 41, 5), asked(Deny, 42, 43, 6)]).is_empty());
        assert!(found(&[grant(), fail(Action::Revoke, 20, 30), asked(Allow, 40, 41, 5)]).is_empty());
    }

    #[test]
    fn an_unknown_grant_may_take_effect_until_it_was_seen() {
        let lost = unknown(Action::Grant, 0, 10);
        assert!(found(&[lost.clone(), revoke(), asked(Allow, 61, 62, 9)]).is_empty(), "it was late");
        let seen = [lost, asked(Allow, 30, 31, 5), revoke(), asked(Allow, 61, 62, 6)];
        assert_eq!(found(&seen), [Rule::AllowAfterRevoke], "it took effect before, and only once");
    }

    #[test]
    fn a_second_grant_explains_an_allow() {
        let again = done(Action::Grant, 70, 80, 9);
        assert!(found(&[grant(), revoke(), again.clone(), asked(Allow, 75, 76, 9)]).is_empty());
        assert_eq!(found(&[grant(), revoke(), again, asked(Allow, 61, 62, 6)]), [Rule::AllowAfterRevoke]);
        let overlapping = done(Action::Grant, 40, 55, 8);
        assert!(found(&[grant(), overlapping, revoke(), asked(Allow, 61, 62, 8)]).is_empty());
    }

    #[test]
    fn grants_are_independent() {
        let mut other = asked(Allow, 61, 62, 6);
        other.key = crate::history::Key(2);
        let mut granted = grant();
        granted.key = other.key;
        assert!(found(&[grant(), revoke(), granted, other]).is_empty());
    }

    #[test]
    fn the_margin_is_that_of_the_closest_allow() {
        let margin = |operations: &[Operation]| check(&history(operations.to_vec())).1.smallest_us;
        assert_eq!(margin(&[grant(), revoke(), asked(Allow, 40, 41, 5), asked(Allow, 57, 58, 6)]), Some(3));
        assert_eq!(margin(&[grant(), revoke(), asked(Allow, 60, 62, 6)]), Some(0));
        assert_eq!(margin(&[grant(), asked(Allow, 40, 41, 5)]), None);
    }
}
