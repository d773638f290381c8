//! Resource limits for an evaluation.

use std::sync::Arc;

use portcullis_model::{CaveatName, PermissionName, TypeName, limit};

use crate::memo::Extent;

/// The number of visits between deadline checks.
const VISITS_PER_POLL: u64 = 256;
/// The maximum nesting of expressions on one path, which bounds stack usage.
const FRAMES_MAX: u32 = 500;
/// The number of expressions that may be evaluated for each tuple that may be visited.
const EXPRESSIONS_PER_VISIT: u64 = 64;
/// The number of expressions between checks of that limit and of the deadline.
const EXPRESSIONS_PER_POLL: u64 = 1_024;
/// The longest chain of objects that OpenFGA follows.
const MODEL_DEPTH_MAX: u32 = 24;
/// The default of [`Budget::wide`].
const WIDE: usize = 16;
/// The limit of the first attempt at the other side of a join, in visits.
pub(crate) const ATTEMPT_MIN: u64 = 128;
/// The factor by which the limit grows from one attempt to the next, which keeps all of them within a constant multiple
/// of the last.
pub(crate) const GROWTH: u64 = 4;
/// The first and the last limit with which the operands of an intersection are tried, in visits.
const TRIAL_MIN: u64 = 16;
const TRIAL_MAX: u64 = 65_536;

/// The limits of one evaluation. Exceeding a limit is never a deny. A chain that is too long is an error only if the answer
/// depends on it.
pub struct Budget<'a> {
    /// The maximum length of a chain of groups or scopes.
    pub depth: u32,
    /// The maximum number of tuples to visit. Attempts at the other side of a join may visit as many again.
    pub visited: u64,
    /// The length from which a list is also joined from its other side. It affects the cost, never the result.
    pub wide: usize,
    /// Returns whether the deadline has passed.
    pub is_late: &'a dyn Fn() -> bool,
}

impl<'a> Budget<'a> {
    /// Creates a budget with the API's standard limits and a deadline.
    pub fn new(is_late: &'a dyn Fn() -> bool) -> Self {
        Self { depth: limit::DEPTH_MAX, visited: limit::VISITED_MAX, wide: WIDE, is_late }
    }
}

/// The reason that an evaluation failed. An error is neither an allow nor a deny.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    #[error("a chain of groups or scopes is longer than {max}: flatten the groups or the folders")]
    DepthExceeded { max: u32 },
    #[error("more than {max} tuples were visited: reduce the number of groups or grants involved")]
    VisitedExceeded { max: u64 },
    #[error("expressions are nested more than {max} levels deep: simplify the permissions in the schema")]
    NestingExceeded { max: u32 },
    #[error("the answer depends on a cycle through an exclusion: delete a relationship of the cycle")]
    ExclusionCycle,
    #[error("`{object_type}#{permission}` is neither in the schema nor named by a role: correct the name, or add it")]
    PermissionUnknown { object_type: TypeName, permission: PermissionName },
    #[error("a relationship carries the caveat `{caveat}`, which the schema does not have: write a schema that has it")]
    CaveatMissing { caveat: CaveatName },
    #[error("the caveat `{caveat}` cannot be evaluated")]
    Caveat {
        caveat: CaveatName,
        #[source]
        source: Arc<portcullis_caveat::Error>,
    },
    #[error("the deadline was exceeded: retry with a later deadline")]
    DeadlineExceeded,
}

impl Error {
    /// Returns whether the data on the way to one answer causes the error, so that other answers are not affected.
    pub(crate) fn is_local(&self) -> bool {
        !matches!(self, Self::PermissionUnknown { .. } | Self::DeadlineExceeded)
    }
}

/// Runs one of several alternatives, and returns whether it is usable.
pub(crate) type Trial<'t> = dyn FnMut(usize, &mut Meter<'_>) -> Result<bool, Error> + 't;

/// Tracks the cost of an evaluation against its budget.
pub(crate) struct Meter<'a> {
    pub(crate) budget: &'a Budget<'a>,
    /// The longest chain that the schema may follow.
    pub(crate) depth_max: u32,
    pub(crate) visited: u64,
    /// The current limit of `visited`.
    max: u64,
    /// The visits of attempts, which are not part of `visited`.
    attempted: u64,
    /// The visits of an evaluation that was given up, which are not part of `visited` either.
    abandoned: Option<u64>,
    /// The visits that ruled out locks. The number of locks bounds them, so they count against no limit.
    pub(crate) exempt: u64,
    /// The number of expressions on the current path.
    pub(crate) frames: u32,
    /// The number of expressions entered. A schema can make it exponential without any tuple being visited.
    expressions: u64,
}

impl<'a> Meter<'a> {
    pub(crate) fn new(budget: &'a Budget<'a>) -> Self {
        Self {
            budget,
            depth_max: budget.depth,
            visited: 0,
            max: budget.visited,
            attempted: 0,
            abandoned: None,
            exempt: 0,
            frames: 0,
            expressions: 0,
        }
    }

    /// Returns a meter for an evaluation under an OpenFGA model.
    pub(crate) fn for_model(budget: &'a Budget<'a>) -> Self {
        Self { depth_max: budget.depth.min(MODEL_DEPTH_MAX), ..Self::new(budget) }
    }

    /// Applies the budget's own depth.
    pub(crate) fn lift_model_depth(&mut self) {
        self.depth_max = self.budget.depth;
    }

    /// Restores the full budget.
    pub(crate) fn reset(&mut self) {
        *self = Self { depth_max: self.depth_max, ..Self::new(self.budget) };
    }

    /// Returns the number of visits, including those of attempts.
    pub(crate) fn total(&self) -> u64 {
        self.visited + self.attempted + self.abandoned.unwrap_or(0) + self.exempt
    }

    /// Gives back the budget that was used since there were `visited` visits, for another way to evaluate.
    pub(crate) fn restart(&mut self, visited: u64) {
        self.abandoned = Some(self.visited - visited);
        self.visited = visited;
        self.expressions = 0;
    }

    #[inline]
    pub(crate) fn has_restarted(&self) -> bool {
        self.abandoned.is_some()
    }

    /// Returns the length from which a list is wide.
    #[inline]
    pub(crate) fn wide(&self) -> usize {
        self.budget.wide
    }

    /// Returns the number of visits from which an evaluation is costly, even if none of its lists is wide.
    #[inline]
    pub(crate) fn costly(&self) -> usize {
        self.budget.wide.saturating_mul(16)
    }

    /// Returns the number of groups beyond which a subject's groups are not collected.
    #[inline]
    pub(crate) fn groups_max(&self) -> usize {
        self.budget.wide.saturating_mul(64)
    }

    /// Returns whether to try the other side of a join, having scanned `done` rows of its list.
    #[inline]
    pub(crate) fn is_wide(&self, done: usize) -> bool {
        done >= self.wide() || self.visited >= self.costly() as u64
    }

    /// Returns whether attempts have any budget left.
    pub(crate) fn may_attempt(&self) -> bool {
        self.attempted < self.budget.visited
    }

    /// Runs `work`, or returns `None` if it takes more than `limit` visits. Attempts have a budget of their own, so that
    /// failed ones cannot fail an evaluation that would succeed without them.
    pub(crate) fn attempt<T>(
        &mut self,
        limit: u64,
        work: impl FnOnce(&mut Meter<'_>) -> Result<T, Error>,
    ) -> Result<Option<T>, Error> {
        let max = limit.min(self.budget.visited.saturating_sub(self.attempted));
        let mut meter = Self { max, ..Self::new(self.budget) };
        let done = work(&mut meter);
        self.attempted += meter.visited;
        match done {
            Err(Error::VisitedExceeded { .. }) => Ok(None),
            done => done.map(Some),
        }
    }

    /// Runs `count` alternatives with growing limits, and returns the first that completes and returns true. Returns
    /// `None` if there is none, or all are costly.
    pub(crate) fn cheapest(&mut self, count: usize, trial: &mut Trial<'_>) -> Result<Option<usize>, Error> {
        let outer = self.max;
        let mut limit = TRIAL_MIN;
        let mut open = (0..count).collect::<Vec<_>>();
        while limit <= TRIAL_MAX {
            for index in std::mem::take(&mut open) {
                self.max = outer.min(self.visited + limit);
                let tried = trial(index, self);
                self.max = outer;
                match tried {
                    Ok(true) => return Ok(Some(index)),
                    Ok(false) => {}
                    Err(Error::VisitedExceeded { .. }) if self.visited <= outer => open.push(index),
                    Err(error) => return Err(error),
                }
            }
            limit *= GROWTH;
        }
        Ok(None)
    }

    #[inline]
    pub(crate) fn visit(&mut self) -> Result<(), Error> {
        self.visited += 1;
        if self.visited > self.max {
            return Err(Error::VisitedExceeded { max: self.budget.visited });
        }
        if self.visited.is_multiple_of(VISITS_PER_POLL) && (self.budget.is_late)() {
            return Err(Error::DeadlineExceeded);
        }
        Ok(())
    }

    /// Enters an expression, until the matching [`Meter::leave`]. Every recursion over expressions must call it. An error
    /// ends the evaluation, so it needs no `leave`.
    #[inline]
    pub(crate) fn enter(&mut self) -> Result<(), Error> {
        self.frames += 1;
        if self.frames > FRAMES_MAX {
            return Err(Error::NestingExceeded { max: FRAMES_MAX });
        }
        self.expressions += 1;
        if self.expressions.is_multiple_of(EXPRESSIONS_PER_POLL) {
            if self.expressions / EXPRESSIONS_PER_VISIT > self.budget.visited {
                return Err(Error::VisitedExceeded { max: self.budget.visited });
            }
            if (self.budget.is_late)() {
                return Err(Error::DeadlineExceeded);
            }
        }
        Ok(())
    }

    /// Leaves the expression of the last [`Meter::enter`].
    #[inline]
    pub(crate) fn leave(&mut self) {
        self.frames -= 1;
    }

    /// Returns whether an evaluation may descend this far.
    pub(crate) fn allows(&self, extent: Extent) -> bool {
        extent.hops <= self.depth_max && extent.frames <= FRAMES_MAX
    }

    /// Checks the length of a chain.
    #[inline]
    pub(crate) fn descend(&self, depth: u32) -> Result<(), Error> {
        if depth > self.depth_max { Err(Error::DepthExceeded { max: self.depth_max }) } else { Ok(()) }
    }
}
