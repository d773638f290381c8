//! The result of a check.

use std::collections::BTreeSet;
use std::sync::Arc;

use portcullis_model::GrantId;

use crate::bounds::Bounds;
use crate::value::Value;

/// The decision of a check and its cost.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The bounds on the decision.
    pub bounds: Bounds,
    /// The missing parameters if the decision is conditional, and otherwise empty.
    pub missing: BTreeSet<Arc<str>>,
    /// The grant that allowed the check, if it is a certain allow that the schema alone does not give, or one for which
    /// the term `granted` held. If several grants certainly apply, this is an arbitrary one of them.
    pub grant: Option<GrantId>,
    /// The other grants that an allow may rest on, as with `cleared & granted`. They may repeat, or be from a branch that failed.
    pub other_grants: Vec<GrantId>,
    /// Whether a lock on the subject or the resource overrode access that would otherwise be possible.
    pub locked: bool,
    /// The number of tuples visited.
    pub visited: u64,
    /// Whether the evaluation examined a relationship or grant that expires.
    pub ends: bool,
}

impl Outcome {
    pub(crate) fn new(value: &Value, locked: bool, visited: u64, ends: bool) -> Self {
        let missing = if value.is_conditional() { value.missing_names() } else { BTreeSet::new() };
        Self { bounds: value.bounds(), missing, grant: None, other_grants: Vec::new(), locked, visited, ends }
    }

    /// Makes `grant`, if there is one, the grant that allowed the check.
    pub(crate) fn led_by(mut self, grant: Option<GrantId>) -> Self {
        if let Some(grant) = grant {
            self.other_grants.extend(self.grant.replace(grant));
        }
        self
    }
}
