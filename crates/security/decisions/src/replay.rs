//! Compares a logged decision with its replay.
//!
//! A decision is determined by the state at its revision. Time does not affect the replay: if an item may have expired,
//! the check waited until the expiry was visible, which is a later revision. The same check at the same revision
//! therefore has the same result, with two exceptions that are reported separately: a denial for a caller that chose
//! not to wait for a pending write, and a leader whose clock was ahead of the node's.

use portcullis_model::Timestamp;

use crate::entry::{Answer, Recorded};

/// The point at which a decision is replayed. Decisions with the same point are replayed in one batch.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplayPoint {
    pub tenant: String,
    pub revision: u64,
    /// The evaluation time, if the check was about the past.
    pub as_of: Option<String>,
    /// The contextual relationships, which apply to a whole batch.
    pub relationships: Vec<String>,
    /// The OpenFGA model that the checks were pinned to.
    pub model: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replayed {
    pub decision: Answer,
    /// The missing parameters on which a conditional decision depends.
    pub missing: Vec<String>,
    /// The evaluation time.
    pub as_of: Option<Timestamp>,
}

/// How a logged decision compares with its replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compared {
    Same,
    /// They differ, so either the logged decision is false or the history has changed.
    Differs,
    /// Access was denied only because of a pending write, which a replay cannot reproduce.
    InDoubt,
    /// The revision's time on the leader's clock is later than the decision's time on the node's clock, so an expiry
    /// between the two may explain the difference.
    ClockAhead,
}

impl Recorded {
    /// Returns the point at which the decision was made.
    pub fn replay_point(&self) -> ReplayPoint {
        ReplayPoint {
            tenant: self.tenant.clone(),
            model: self.model.clone(),
            revision: self.revision,
            as_of: self.as_of.clone(),
            relationships: self.relationships.clone(),
        }
    }

    /// Compares the decision, logged at `time`, with its replay.
    pub fn compare(&self, time: &str, again: &Replayed) -> Compared {
        if self.decision == again.decision && self.missing.iter().map(AsRef::as_ref).eq(&again.missing) {
            return Compared::Same;
        }
        if self.in_doubt && self.decision == Answer::Deny {
            return Compared::InDoubt;
        }
        let is_ahead = |of_leader| time.parse().is_ok_and(|decided: Timestamp| decided < of_leader);
        if self.as_of.is_none() && again.as_of.is_some_and(is_ahead) { Compared::ClockAhead } else { Compared::Differs }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Entry;
    use crate::{Kind, chain};

    const TIME: &str = "2026-12-01T09:00:00.25Z";

    /// Returns an unconditional allow of a check about the present.
    fn recorded() -> Recorded {
        let lines = include_str!("chain/version_1.jsonl").lines();
        let entries = lines.filter_map(|line| chain::split(line.as_bytes()));
        let decision = entries
            .map(|(entry, _)| serde_json::from_slice::<Entry>(entry).unwrap().kind)
            .find_map(|kind| if let Kind::Decision(recorded) = kind { Some(*recorded) } else { None });
        Recorded { missing: Vec::new(), as_of: None, ..decision.unwrap() }
    }

    fn again(decision: Answer, missing: &[&str], as_of: &str) -> Replayed {
        let missing = missing.iter().map(ToString::to_string).collect();
        Replayed { decision, missing, as_of: Some(as_of.parse().unwrap()) }
    }

    #[test]
    fn decisions_match_only_with_the_same_missing_parameters() {
        let allowed = recorded();
        assert_eq!(allowed.compare(TIME, &again(Answer::Allow, &[], TIME)), Compared::Same);
        assert_eq!(allowed.compare(TIME, &again(Answer::Deny, &[], TIME)), Compared::Differs);
        let depends = Recorded { decision: Answer::Conditional, missing: vec!["day".into()], ..recorded() };
        assert_eq!(depends.compare(TIME, &again(Answer::Conditional, &["day"], TIME)), Compared::Same);
        assert_eq!(depends.compare(TIME, &again(Answer::Conditional, &["day", "ip"], TIME)), Compared::Differs);
    }

    #[test]
    fn irreproducible_decisions_are_reported_separately() {
        let denied = Recorded { decision: Answer::Deny, in_doubt: true, ..recorded() };
        assert_eq!(denied.compare(TIME, &again(Answer::Allow, &[], TIME)), Compared::InDoubt);
        assert_eq!(denied.compare(TIME, &again(Answer::Deny, &[], TIME)), Compared::Same);
        let later = again(Answer::Deny, &[], "2026-12-01T09:00:00.251Z");
        assert_eq!(recorded().compare(TIME, &later), Compared::ClockAhead);
        // A check about the past is replayed at the same time, so clock skew explains nothing.
        let past = Recorded { as_of: Some(TIME.to_owned()), ..recorded() };
        assert_eq!(past.compare(TIME, &later), Compared::Differs);
    }
}
