//! Edits of an entitlement's approval rules, after requests, reviews and renewals.

use portcullis_model::{Revision, TenantId};
use proptest::collection::vec;
use proptest::prelude::*;
use proptest::sample::select;

use super::coverage::Coverage;
use super::histories::runner;
use crate::elevation::approved_renewals;
use crate::memory::Memory;
use crate::script::{Machine, play};
use crate::{Applied, Envelope, Fatal, State};

const GRANT: &str = "user:olga ops server:db";
const CONDITION: &str = "approve-if reason=='auto'&&subject_risk<50";

/// The history of the grant `g` under the entitlement `e`.
#[derive(Clone, Default)]
struct History {
    state: Memory,
    revision: u64,
    seconds: u64,
    /// The renewal that last needed a review.
    renewal: Option<u64>,
    log: String,
}

impl Machine for &mut History {
    type State = Memory;

    fn apply(&mut self, _: Revision, envelope: Envelope) -> Result<Applied, Fatal> {
        self.revision += 1;
        self.state.apply(Revision(self.revision), envelope)
    }

    fn state(&self) -> &Memory {
        &self.state
    }
}

impl History {
    fn new(strict: &str, rules: &str, reason: &str) -> Self {
        let mut history = Self { seconds: 60, ..Self::default() };
        history.run(&format!(
            "in system
initialise 00112233445566778899aabbccddeeff 1
in default
create-role ops server#restart
set-risk user:olga 10
write-relationships touch group:leads#member@user:lena group:leads#member@user:vic
strict {strict} create-entitlement e ops server:db user:* narrowed clamp justify text {rules}
as user:olga
because {reason}
request g e {GRANT} for 60s"
        ));
        history
    }

    fn run(&mut self, script: &str) -> String {
        let played = play(&format!("clock 2026-12-01T12:00:00Z 50\n{script}"), || &mut *self).unwrap();
        self.log.push_str(&played);
        played
    }

    /// Takes steps that are separated by commas. Any of them may be refused.
    fn then(mut self, steps: &str) -> Self {
        for step in steps.split(", ") {
            match (step.split_once(' ').unwrap(), self.renewal) {
                (("approve", who), None) => _ = self.run(&format!("as user:{who}\napprove g {GRANT}")),
                (("approve", who), Some(id)) => {
                    _ = self.run(&format!("as user:{who}\nrenewal g approve renewal-{id} {GRANT}"));
                }
                (("renew", reason), _) => {
                    self.seconds += 60;
                    self.run(&format!("as user:olga\nbecause {reason}\nrenew g {GRANT} for {}s", self.seconds));
                    let id = format!("renewal-{}", self.revision).parse().unwrap();
                    if self
                        .state
                        .access_request(&TenantId::default_tenant(), &id)
                        .unwrap()
                        .is_some_and(|it| it.is_open())
                    {
                        self.renewal = Some(self.revision);
                    }
                }
                _ => _ = self.run(step),
            }
        }
        self
    }

    fn is_live(&self) -> bool {
        let grant = self.state.grant(&TenantId::default_tenant(), &"g".parse().unwrap()).unwrap();
        grant.is_some_and(|grant| grant.state.is_live())
    }

    fn survives(&self, rules: &str) -> bool {
        assert!(self.is_live(), "{}", self.log);
        let mut edited = self.clone();
        let played =
            edited.run(&format!("update-entitlement e ops server:db user:* narrowed clamp justify text {rules}"));
        assert!(!played.contains("REFUSED"), "{played}");
        edited.is_live()
    }

    /// Returns the number of reviews of each approved renewal, latest first.
    fn renewals(&self) -> Vec<usize> {
        let tenant = TenantId::default_tenant();
        let request = |id: &_| self.state.access_request(&tenant, id);
        let found = approved_renewals(&"g".parse().unwrap(), |id| self.state.strict_request(&tenant, id), request);
        found.unwrap().iter().map(|renewal| renewal.reviews.len()).collect()
    }
}

#[test]
fn wider_approval_rules_end_no_grant() {
    const STEPS: &[&str] = &[
        "approve lena",
        "approve vic",
        "approve sam",
        "approve lena, approve sam",
        "renew auto",
        "renew routine",
        "renew routine, approve vic, approve sam",
        "create-lock l user:lena",
        "delete-lock l",
        "set-risk user:olga 10",
        "set-risk user:olga 90",
        "write-relationships delete group:leads#member@user:lena",
        "edit-entitlement e strict yes",
        "edit-entitlement e strict no",
    ];
    // Each is wider than those before it.
    const RULES: [&str; 6] = [
        "step 2_of_group:leads#member step 1_of_user:sam",
        "step 1_of_group:leads#member step 1_of_user:sam",
        "step 1_of_group:leads#member,user:sam step 1_of_user:sam",
        "step 1_of_group:leads#member,user:sam",
        "step 1_of_group:leads#member,user:sam_or_1_of_user:new",
        "step 1_of_group:leads#member,user:sam_or_1_of_user:new,user:next",
    ];
    let coverage = Coverage::default();
    let start = (select(vec!["yes", "no"]), select(vec!["", CONDITION]), select(vec!["", "emergency"]), 0..RULES.len());
    let histories = (start, select(vec!["auto", "routine"]), vec(select(STEPS), 4..16));
    let tested = runner(300).run(&histories, |((strict, condition, emergency, first), reason, steps)| {
        let history = History::new(strict, &format!("{} {condition} {emergency}", RULES[first]), reason);
        let history = history.then(&steps.join(", "));
        if history.is_live() {
            for reviews in history.renewals() {
                coverage.count(if reviews == 0 { "automatic" } else { "reviewed" });
            }
            for wider in &RULES[first..] {
                for condition in [condition, CONDITION] {
                    let rules = format!("{wider} {condition} {emergency}");
                    prop_assert!(history.survives(&rules), "{}{}", history.log, rules);
                }
            }
        }
        Ok(())
    });
    tested.unwrap();
    assert!(coverage.of("automatic") > 0 && coverage.of("reviewed") > 0, "{coverage:?}");
}

#[test]
fn an_automatic_renewal_is_tested_by_its_own_facts() {
    let history = History::new("yes", "approve-if reason!=''", "first").then("renew second");
    assert!(!history.survives("approve-if reason=='first'"));
    assert!(history.survives("approve-if reason=='second'"));
}

#[test]
fn a_reviewed_renewal_is_tested_by_its_own_reason() {
    let rules = |reviewers: &str| format!("step 1_of_{reviewers} {CONDITION}");
    let history = History::new("yes", &rules("user:lena,user:vic"), "auto").then("renew routine, approve vic");
    assert!(!history.survives(&rules("user:lena")));
    assert!(history.survives(&rules("user:vic")));
    assert!(history.survives(&(rules("user:vic") + " require reason=='auto'")), "a renewal would pass it too");
}

#[test]
fn an_emergency_review_covers_only_earlier_renewals() {
    let history = History::new("yes", &format!("emergency step 1_of_user:lena {CONDITION}"), "fire");
    assert!(history.clone().then("renew auto, approve lena").survives("step 1_of_user:lena"));
    assert!(!history.then("approve lena, renew auto").survives("step 1_of_user:lena"));
}

#[test]
fn reviews_count_in_the_order_of_their_steps() {
    let history = History::new("yes", "step 1_of_user:lena,user:vic step 1_of_user:sam", "routine")
        .then("approve lena, create-lock l user:lena, approve sam, approve vic");
    assert!(history.survives("step 1_of_user:vic step 1_of_user:sam"));
    assert!(!history.survives("step 1_of_user:lena step 1_of_user:sam"));
}

#[test]
fn automatic_renewals_hide_no_other_renewal() {
    let history = History::new("yes", &format!("step 1_of_user:lena {CONDITION}"), "auto")
        .then("renew routine, renew auto, renew auto, renew routine, approve lena");
    assert!(history.log.contains("RENEWAL_PENDING"), "{}", history.log);
    assert_eq!(history.renewals(), [0, 1]);
}

#[test]
fn an_older_entry_records_no_automatic_renewal() {
    let mut history = History::new("yes", CONDITION, "auto");
    history.run(&format!("version 11\nas user:olga\nrenew g {GRANT} for 600s"));
    assert!(!history.log.contains("REFUSED") && history.renewals().is_empty(), "{}", history.log);
}
