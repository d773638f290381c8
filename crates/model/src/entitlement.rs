//! Entitlements: who may request a role, for how long, and who must approve.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use crate::name::EntitlementId;
use crate::{NameError, Object, Revision, RoleId, Schedule, Subject, limit};

/// Eligibility to request a role. An entitlement grants no access by itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entitlement {
    /// The ID of the entitlement within its tenant.
    pub id: EntitlementId,
    /// The rules for requests.
    pub policy: Policy,
    /// The revision at which the entitlement was created.
    pub created: Revision,
    /// The revision at which the entitlement was last changed.
    pub modified: Revision,
}

/// The rules for requests under an entitlement. All durations are in milliseconds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// The role that may be requested.
    pub role: RoleId,
    /// The object that the role may be requested on. A request may also name a descendant of it.
    pub scope: Object,
    /// The eligible subjects. Both the requester and the beneficiary must be among them.
    pub who: BTreeSet<Subject>,
    /// The limits on the duration of one request.
    pub duration: DurationLimits,
    /// The maximum total duration, including renewals.
    pub total_ms: u64,
    /// The approval steps, in order. If there are none, no approval is needed.
    pub steps: Vec<Step>,
    /// Whether the role is granted immediately, with the steps reviewing its use afterwards.
    pub emergency: bool,
    /// A condition under which a request is approved automatically.
    pub approve_if: Option<String>,
    /// A condition under which a request is denied, regardless of approvals.
    pub deny_if: Option<String>,
    /// A condition that must hold for a request to be made.
    pub require: Option<String>,
    /// The justification that a request must include.
    pub justification: Justification,
    /// How long a request waits for reviews before it expires.
    pub request_ttl_ms: u64,
    /// The maximum number of subjects that hold the role through this entitlement at the same time.
    pub holders_max: Option<u32>,
    /// How long a subject must wait after holding the role before it can hold it again.
    pub cool_down_ms: u64,
    /// The maximum number of times that a grant may be used.
    pub uses_max: Option<u32>,
    /// How long a grant lasts without a keep-alive from its holder.
    pub keep_alive_ms: Option<u64>,
    /// The recurring windows in which the role may be held.
    pub schedule: Option<Schedule>,
    /// The policy for live grants that the entitlement stops covering when it is changed.
    pub narrowed: NarrowingPolicy,
}

/// The limits on the duration of one request, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DurationLimits {
    /// The minimum duration.
    pub least_ms: u64,
    /// The default duration.
    pub usual_ms: u64,
    /// The maximum duration.
    pub most_ms: u64,
}

/// The justification that a request must include.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Justification {
    /// No justification.
    None,
    /// A reason.
    Text,
    /// A reason, and a ticket that matches this pattern in full.
    Ticket(String),
}

/// The narrowing policy: what happens to live grants that their entitlement stops covering when it is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NarrowingPolicy {
    /// The grants are kept.
    Keep,
    /// Grants that exceed the new duration limit are shortened, and grants that could not be made under the new policy
    /// are revoked.
    Clamp,
    /// The grants are revoked.
    Revoke,
}

/// One approval step. Written `2 of group:leads#member or 1 of user:cto,user:ceo`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The approval rules. Satisfying any one of them completes the step.
    pub alternatives: Vec<ApprovalRule>,
}

/// An approval rule: a set of reviewers with thresholds for approval and denial. Written `2 of group:leads#member deny
/// 2`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApprovalRule {
    /// The number of approvals required.
    pub approvals: u32,
    /// The number of denials that deny the request, regardless of other reviews.
    pub denials: u32,
    /// The subjects that may review.
    pub reviewers: BTreeSet<Subject>,
}

/// An error from parsing an approval step.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StepError {
    /// The syntax is invalid.
    #[error(
        "`{0}` is not a valid approval rule: give a positive count, `of` and subjects, for example `2 of group:leads#member` or \
         `1 of user:cto or 2 of group:leads#member deny 2`"
    )]
    Malformed(String),
    /// A subject is invalid.
    #[error(transparent)]
    Subject(#[from] NameError),
    /// The step has too many approval rules or reviewers.
    #[error("{given} {what} given, the maximum is {most}: use a group")]
    TooMany {
        /// The kind of entry.
        what: &'static str,
        /// The number given.
        given: usize,
        /// The limit.
        most: usize,
    },
}

impl FromStr for Step {
    type Err = StepError;

    fn from_str(text: &str) -> Result<Self, StepError> {
        let alternatives = text.split(" or ").map(str::parse).collect::<Result<Vec<_>, _>>()?;
        within("alternatives", alternatives.len())?;
        Ok(Self { alternatives })
    }
}

impl FromStr for ApprovalRule {
    type Err = StepError;

    fn from_str(text: &str) -> Result<Self, StepError> {
        let malformed = || StepError::Malformed(text.to_owned());
        let count = |word: &str| word.parse::<u32>().ok().filter(|count| *count > 0).ok_or_else(malformed);
        let (approvals, denials, subjects) = match text.split_whitespace().collect::<Vec<_>>()[..] {
            [approvals, "of", subjects] => (count(approvals)?, 1, subjects),
            [approvals, "of", subjects, "deny", denials] => (count(approvals)?, count(denials)?, subjects),
            _ => return Err(malformed()),
        };
        let reviewers = subjects.split(',').map(str::parse).collect::<Result<BTreeSet<Subject>, _>>()?;
        within("reviewers", reviewers.len())?;
        Ok(Self { approvals, denials, reviewers })
    }
}

fn within(what: &'static str, given: usize) -> Result<(), StepError> {
    let most = limit::ENTITLEMENT_ENTRIES_MAX;
    if given > most { Err(StepError::TooMany { what, given, most }) } else { Ok(()) }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, alternative) in self.alternatives.iter().enumerate() {
            write!(f, "{}{alternative}", if index > 0 { " or " } else { "" })?;
        }
        Ok(())
    }
}

impl fmt::Display for ApprovalRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let reviewers: Vec<String> = self.reviewers.iter().map(ToString::to_string).collect();
        write!(f, "{} of {}", self.approvals, reviewers.join(","))?;
        if self.denials == 1 { Ok(()) } else { write!(f, " deny {}", self.denials) }
    }
}

impl Justification {
    /// Parses `none`, `text`, or `ticket:` followed by a pattern, as in `ticket:OPS-[0-9]+`.
    pub fn parse(text: &str) -> Option<Self> {
        match (text, text.strip_prefix("ticket:")) {
            ("none", _) => Some(Self::None),
            ("text", _) => Some(Self::Text),
            (_, Some(pattern)) if !pattern.is_empty() => Some(Self::Ticket(pattern.to_owned())),
            _ => None,
        }
    }
}

impl fmt::Display for Justification {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::None => f.write_str("none"),
            Self::Text => f.write_str("text"),
            Self::Ticket(pattern) => write!(f, "ticket:{pattern}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_round_trip() {
        for text in
            ["1 of user:cto", "2 of group:leads#member", "2 of group:leads#member deny 2 or 1 of user:ceo,user:cto"]
        {
            assert_eq!(text.parse::<Step>().unwrap().to_string(), text);
        }
        for bad in ["", "2", "of user:a", "0 of user:a", "2 of", "2 of user", "1 of user:a deny", "1 of user:a or "] {
            assert!(bad.parse::<Step>().is_err(), "{bad}");
        }
        let many = (0..101).map(|index| format!("user:{index}")).collect::<Vec<_>>().join(",");
        let refused = format!("1 of {many}").parse::<Step>().unwrap_err();
        assert_eq!(refused.to_string(), "101 reviewers given, the maximum is 100: use a group");
    }

    #[test]
    fn justifications_round_trip() {
        for text in ["none", "text", "ticket:OPS-[0-9]+"] {
            assert_eq!(Justification::parse(text).unwrap().to_string(), text);
        }
        for bad in ["", "ticket:", "ticket", "Text"] {
            assert_eq!(Justification::parse(bad), None, "{bad}");
        }
    }
}
