//! Resource limits for an evaluation.

use std::sync::Arc;

use portcullis_model::{CaveatName, PermissionName, TypeName, limit};

/// The number of visits between deadline checks.
const VISITS_PER_LOOK: u64 = 256;

/// The limits of one evaluation. Exceeding a limit is an error, never a deny.
pub struct Budget<'a> {
    /// The maximum length of a chain of groups or scopes.
    pub depth: u32,
    /// The maximum number of tuples to visit.
    pub visited: u64,
    /// Returns whether the deadline has passed.
    pub is_late: &'a dyn Fn() -> bool,
}

impl<'a> Budget<'a> {
    /// Creates a budget with the API's standard limits and a deadline.
    pub fn new(is_late: &'a dyn Fn() -> bool) -> Self {
        Self { depth: limit::DEPTH_MAX, visited: limit::VISITED_MAX, is_late }
    }
}

/// The reason that an evaluation failed. An error is neither an allow nor a deny.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// A chain of groups or scopes is too long.
    #[error("a chain of groups or scopes is longer than {max}: flatten the groups or the folders")]
    DepthExceeded {
        /// The limit.
        max: u32,
    },
    /// Too many tuples were visited.
    #[error("more than {max} tuples were visited: reduce the number of groups or grants involved")]
    VisitedExceeded {
        /// The limit.
        max: u64,
    },
    /// Expressions are nested too deeply.
    #[error("expressions are nested more than {max} levels deep: simplify the permissions in the schema")]
    NestingExceeded {
        /// The limit.
        max: u32,
    },
    /// The result depends on its own negation.
    #[error("the answer depends on a cycle through an exclusion: delete a relationship of the cycle")]
    ExclusionCycle,
    /// The permission is not in the schema, and no role lists it.
    #[error("`{object_type}#{permission}` is neither in the schema nor named by a role: correct the name, or add it")]
    PermissionUnknown {
        /// The type of the resource.
        object_type: TypeName,
        /// The requested permission.
        permission: PermissionName,
    },
    /// A relationship refers to a caveat that is not in the schema.
    #[error("a relationship carries the caveat `{caveat}`, which the schema does not have: write a schema that has it")]
    CaveatMissing {
        /// The name of the caveat.
        caveat: CaveatName,
    },
    /// A caveat cannot be evaluated with the given context.
    #[error("the caveat `{caveat}` cannot be evaluated")]
    Caveat {
        /// The name of the caveat.
        caveat: CaveatName,
        /// The cause.
        #[source]
        source: Arc<portcullis_caveat::Error>,
    },
    /// The deadline has passed.
    #[error("the deadline was exceeded: retry with a later deadline")]
    DeadlineExceeded,
}

/// Tracks the cost of an evaluation against its budget.
pub(crate) struct Meter<'a> {
    budget: &'a Budget<'a>,
    pub(crate) visited: u64,
}

impl<'a> Meter<'a> {
    pub(crate) fn new(budget: &'a Budget<'a>) -> Self {
        Self { budget, visited: 0 }
    }

    /// Counts one visit.
    pub(crate) fn visit(&mut self) -> Result<(), Error> {
        self.visited += 1;
        if self.visited > self.budget.visited {
            return Err(Error::VisitedExceeded { max: self.budget.visited });
        }
        if self.visited.is_multiple_of(VISITS_PER_LOOK) && (self.budget.is_late)() {
            return Err(Error::DeadlineExceeded);
        }
        Ok(())
    }

    /// Checks the length of a chain.
    pub(crate) fn descend(&self, depth: u32) -> Result<(), Error> {
        if depth > self.budget.depth { Err(Error::DepthExceeded { max: self.budget.depth }) } else { Ok(()) }
    }
}
