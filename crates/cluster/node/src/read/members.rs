//! The members of groups and the groups of a subject, for reports.

use std::collections::BTreeSet;

use portcullis_eval::{self as eval, Budget, Snapshot};
use portcullis_machine::membership::{Bound, Graph};
use portcullis_model::{Clock, Object, ObjectKey, Subject, TenantId, limit};
use tokio::time::Instant;

use crate::facets::Checks;
use crate::read::check::CheckError;
use crate::read::decide::DecideError;
use crate::read::list::Source;
use crate::read::over::over;

/// The number of candidates that may turn out not to count before a search gives up.
const REJECTED_MAX: u64 = 10_000;

/// The rules by which a subject is in a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MembershipRule {
    /// Those of checks. A conditional member counts.
    Check,
    /// Those for eligible subjects and reviewers: stored relationships without caveats.
    Elevation,
}

/// Some members of groups.
#[derive(Clone, Debug, Default)]
pub struct Members {
    /// Objects that are neither locked nor deactivated, and wildcards.
    pub found: BTreeSet<Subject>,
    /// Whether a member was left out because it is locked or deactivated.
    pub has_locked: bool,
    /// Why there may be more members, although fewer were found than sought.
    pub failure: Option<String>,
}

impl Checks<'_> {
    /// Finds up to `max` subjects that are among `sets` or their members at the revision of `source`.
    pub async fn members(
        self,
        source: &Source,
        tenant: &TenantId,
        sets: BTreeSet<Subject>,
        rule: MembershipRule,
        max: usize,
        deadline: Instant,
    ) -> Result<Members, DecideError> {
        let holdings =
            self.node.reader.holdings_at(self.node.reads().wait_applied(tenant, source.revision(), deadline).await?);
        let of = tenant.clone();
        let members = self.evaluate_at(source, tenant, deadline, move |stored, now, budget| {
            let graph = (rule == MembershipRule::Elevation).then(|| Graph::new(&holdings, &of, now));
            let graph = graph.transpose().map_err(|error| CheckError::unreadable(&error))?;
            let by_elevation = |who: &Object, set: &Subject| {
                let is_member = graph.as_ref()?.is_member(who, set, Bound::Lower);
                Some(is_member.map_err(|error| CheckError::unreadable(&error)))
            };
            let search = Search { by_elevation: &by_elevation, rule, max, now, budget };
            over!(stored, None, |snapshot| search.run(snapshot, &sets))
        });
        members.await
    }

    /// Returns the usersets through which grants and locks apply to `who` at the revision of `source`.
    pub async fn groups_in_use(
        self,
        source: &Source,
        tenant: &TenantId,
        who: Object,
        deadline: Instant,
    ) -> Result<Vec<Subject>, DecideError> {
        let groups = self.evaluate_at(source, tenant, deadline, move |stored, now, budget| {
            over!(stored, None, |snapshot| eval::groups_in_use(snapshot, &who, now, budget))
        });
        groups.await
    }
}

/// Returns whether an object is in a set by [`MembershipRule::Elevation`], if that rule applies.
type ByElevation<'a> = dyn Fn(&Object, &Subject) -> Option<Result<bool, CheckError>> + 'a;

struct Search<'a> {
    by_elevation: &'a ByElevation<'a>,
    rule: MembershipRule,
    max: usize,
    now: Clock,
    budget: &'a Budget<'a>,
}

#[derive(PartialEq, Eq)]
enum Standing {
    Outside,
    Locked,
    Member,
}

impl Search<'_> {
    fn run<S: Snapshot>(&self, snapshot: &S, sets: &BTreeSet<Subject>) -> Result<Members, CheckError> {
        let mut members = Members::default();
        let mut failure: Option<CheckError> = None;
        let mut rejected = 0;
        let whole = Budget { visited: limit::LOOKUP_VISITED_MAX, ..*self.budget };
        for set in sets {
            let ended = eval::member_candidates(snapshot, set, &whole, &mut |candidate| {
                match self.standing(snapshot, &candidate, set) {
                    Ok(Standing::Member) => {
                        members.found.insert(candidate);
                        return members.found.len() >= self.max;
                    }
                    Ok(standing) => members.has_locked |= standing == Standing::Locked,
                    Err(error) => failure = Some(error),
                }
                rejected += 1;
                if rejected >= REJECTED_MAX {
                    failure.get_or_insert(CheckError::VisitedExceeded { max: REJECTED_MAX });
                }
                rejected >= REJECTED_MAX || failure.as_ref().is_some_and(|error| !error.is_local())
            });
            failure = match ended.err().map(CheckError::from).or(failure) {
                Some(error) if !error.is_local() => return Err(error),
                failure => failure,
            };
            if members.found.len() >= self.max {
                return Ok(members);
            }
        }
        Ok(Members { failure: failure.map(|error| error.to_string()), ..members })
    }

    fn standing<S: Snapshot>(&self, snapshot: &S, candidate: &Subject, set: &Subject) -> Result<Standing, CheckError> {
        let who = match candidate {
            Subject::Object(who) => who.clone(),
            // An object that nothing names stands for the wildcard.
            Subject::Wildcard(object_type) => Object { object_type: object_type.clone(), key: unnamed() },
            Subject::Userset { .. } => return Ok(Standing::Outside),
        };
        let by_check = || eval::is_member(snapshot, candidate, set, self.now, self.budget);
        let by_elevation = (self.by_elevation)(&who, set).transpose()?;
        // Only a check knows that nothing flows through a locked object.
        if by_elevation == Some(false) || ((by_elevation.is_none() || snapshot.has_locks()) && !by_check()?) {
            return Ok(Standing::Outside);
        }
        let locked = eval::subject_locked(snapshot, &who, self.now, self.budget)?;
        // Commands have no context, and take a subject that may be locked for locked.
        let is_locked = if self.rule == MembershipRule::Elevation { locked.upper } else { locked.lower };
        Ok(if is_locked { Standing::Locked } else { Standing::Member })
    }
}

fn unnamed() -> ObjectKey {
    "portcullis-any-subject".parse().expect("INVARIANT: the id matches the grammar")
}
