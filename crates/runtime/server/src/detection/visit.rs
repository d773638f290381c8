//! What the scanner does with the findings in one change.

use portcullis_machine::Change;
use portcullis_model::Revision;

use super::loss::Loss;

/// The cursor that reads a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Pass {
    /// The live cursor, with no replay running.
    Live,
    /// The live cursor during a new leader's replay. It has interim counts.
    BesideReplay,
    /// The replay, before the revision at which the live cursor began.
    Replay,
    /// The replay, over changes that the live cursor has read, to complete its counts.
    CatchUp,
}

#[derive(Clone, Copy)]
pub(super) enum Disposition {
    /// Findings become alerts in the tenant that was created at this revision.
    Raise { created: Revision },
    /// Findings cannot become alerts, and are counted as dropped.
    Lost(Loss),
    /// Findings have been handled, or another shard handles them.
    Ignore,
}

pub(super) struct Visit<'a> {
    pub(super) change: &'a Change,
    pub(super) pass: Pass,
    /// Whether the change is known to need no judging.
    pub(super) is_judged: bool,
    /// Whether it is less than an hour old. Work that waited longer has been counted as overdue.
    pub(super) is_recent: bool,
}

impl Pass {
    /// Returns whether this leader reads the change for the first time.
    pub(super) fn is_first(self) -> bool {
        self != Self::CatchUp
    }

    pub(super) fn is_replay(self) -> bool {
        matches!(self, Self::Replay | Self::CatchUp)
    }
}

impl Visit<'_> {
    /// Returns `false` for a record that an erasure has changed, which would raise its alert again about a pseudonym, and for a copy
    /// of a change that the root judges.
    pub(super) fn is_original(&self) -> bool {
        !self.change.is_altered() && self.change.command.name() != "CopySystem"
    }

    /// `created` is when the change's tenant was created, or `None` if it has moved since the change.
    pub(super) fn disposition(&self, created: Option<Revision>) -> Disposition {
        let loss = match created {
            None => Loss::Expired,
            Some(_) if self.change.is_altered() => Loss::Erased,
            Some(created) if self.is_original() && !self.is_judged => return Disposition::Raise { created },
            Some(_) => return Disposition::Ignore,
        };
        // A new leader cannot tell whether the change was judged before the erasure or the move.
        let may_be_unjudged = match self.pass {
            Pass::Live => true,
            Pass::BesideReplay | Pass::Replay => !self.is_judged && self.is_recent,
            Pass::CatchUp => false,
        };
        if may_be_unjudged { Disposition::Lost(loss) } else { Disposition::Ignore }
    }
}
