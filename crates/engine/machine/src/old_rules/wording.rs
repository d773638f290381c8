//! Text that elevation commands put into refusals and reasons.
//!
//! Entries up to cluster version 8 store the text in hashed records, so they keep the wording of that release. Later entries store
//! only [`UNDECIDED`]; the other phrases can be reworded freely.

use crate::old_rules;

/// A phrase in its current wording, and in the frozen wording of version 8.
#[derive(Clone, Copy)]
pub(crate) struct Phrase {
    current: &'static str,
    v8: &'static str,
}

impl Phrase {
    /// Returns the wording for an entry of this cluster version.
    pub(crate) fn text(self, version: u32) -> String {
        String::from(if version < old_rules::UNSTORED_DIAGNOSTICS { self.v8 } else { self.current })
    }
}

pub(crate) const DURATIONS_UNORDERED: Phrase = Phrase {
    current: "the durations must satisfy 1ms <= `--min` <= `--default` <= `--max`",
    v8: "the shortest, the usual and the longest time have to follow each other, from one millisecond on",
};
pub(crate) const TOTAL_OUT_OF_RANGE: Phrase = Phrase {
    current: "`--max-total` must be at least `--max` and at most 366 days",
    v8: "all the time with renewals is at least the longest time of one, and 366 days at the most",
};
pub(crate) const TTL_OUT_OF_RANGE: Phrase = Phrase {
    current: "`--request-ttl` must be between 1ms and 366 days",
    v8: "a request waits for a millisecond at least, and for 366 days at the most",
};
pub(crate) const NO_ELIGIBLE_SUBJECT: Phrase = Phrase {
    current: "no subject is eligible: give at least one with `--who`",
    v8: "it names nobody who may ask: give at least one subject",
};
pub(crate) const TOO_MANY_ENTRIES: Phrase = Phrase {
    current: "the limits are 100 eligible subjects and 10 approval steps: use groups",
    v8: "it names more than 100 who may ask, or has more than 10 steps of review: use groups",
};
pub(crate) const ZERO_LIMIT: Phrase = Phrase {
    current: "`--max-holders` and `--max-uses` must be at least 1",
    v8: "nobody could hold it, or use it: give at least 1",
};
pub(crate) const EMERGENCY_UNREVIEWED: Phrase = Phrase {
    current: "emergency access is reviewed after use: name the reviewers with `--approve`",
    v8: "emergency access is reviewed after its use: say by whom",
};
pub(crate) const EMERGENCY_UNJUSTIFIED: Phrase = Phrase {
    current: "emergency access requires a justification: use `--justification text` or a ticket pattern",
    v8: "emergency access asks for a reason at least",
};
pub(crate) const EMERGENCY_TOO_LONG: Phrase = Phrase {
    current: "emergency access is limited to 4 hours, including renewals",
    v8: "emergency access lasts for 4 hours at the most, with renewals",
};
pub(crate) const NOT_RENEWABLE: Phrase = Phrase {
    current: "did not come from an access request and cannot be extended: create a new grant",
    v8: "was not asked for, and does not last longer",
};
pub(crate) const NO_KEEP_ALIVE: Phrase =
    Phrase { current: "does not require keep-alives", v8: "needs no sign of life" };
pub(crate) const NO_USE_LIMIT: Phrase = Phrase {
    current: "has no limit on its uses, so there is nothing to consume",
    v8: "may be used as often as one likes: there is nothing to count",
};
pub(crate) const NOT_STARTED: Phrase =
    Phrase { current: "has not started yet: consume it after its start time", v8: "has not begun: use it then" };
pub(crate) const IS_SPONSOR: Phrase = Phrase {
    current: "it sponsors external subjects: give them another sponsor first",
    v8: "it answers for others, who need another sponsor first",
};
pub(crate) const OWN_SPONSOR: Phrase =
    Phrase { current: "a subject cannot be its own sponsor", v8: "nobody answers for itself" };
pub(crate) const EXTERNAL_SPONSOR: Phrase =
    Phrase { current: "an external subject cannot be a sponsor", v8: "it is external itself" };
pub(crate) const MISSING_PARAMETERS: Phrase =
    Phrase { current: "missing parameters", v8: "it is not known of the caller" };
pub(crate) const CONTEXT_TOO_LARGE: Phrase = Phrase {
    current: "the request and the caller's claims are too large to evaluate",
    v8: "what is known of the request is too much",
};
pub(crate) const SEPARATIONS: Phrase = Phrase { current: "separations in a tenant", v8: "separations of a tenant" };
pub(crate) const UNDECIDED: Phrase =
    Phrase { current: "not reviewed before the end of access review", v8: "nobody decided on it in access review" };
pub(crate) const REVIEWER_WILDCARD: Phrase =
    Phrase { current: "is a wildcard: name a subject or a group", v8: "is anybody: name somebody, or a group" };
