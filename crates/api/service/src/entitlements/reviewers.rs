//! Who can review a request, for the warnings about an entitlement and the report of orphans.

use std::collections::BTreeSet;

use portcullis_model::{Subject, TenantId};
use portcullis_node::{Members, MembershipRule, Right, Source};

use crate::Error;
use crate::call::CallContext;

/// The number of reviewers whose rights are examined.
const EXAMINED_MAX: usize = 500;

/// The subjects that can review, of those that a rule names.
#[derive(Clone, Default)]
pub(crate) struct Reviewers {
    pub(crate) able: Members,
    /// Whether there are more than those, such as all that a wildcard stands for.
    pub(crate) has_more: bool,
    /// Whether a member was left out because it lacks the right `review`. The groups in its token are not known here.
    pub(crate) has_unauthorized: bool,
}

/// Finds `needed` subjects that can review, or all that there are. Rights are those of the present.
pub(crate) async fn find(
    call: &CallContext,
    source: &Source,
    tenant: &TenantId,
    named: &BTreeSet<Subject>,
    needed: usize,
    needs_right: bool,
) -> Result<Reviewers, Error> {
    let mut reviewers = Reviewers::default();
    for max in [needed, needed.max(EXAMINED_MAX)] {
        let checks = call.node.checks();
        let mut able =
            checks.members(source, tenant, named.clone(), MembershipRule::Elevation, max, call.deadline).await?;
        let members = std::mem::take(&mut able.found);
        reviewers = Reviewers { able, has_more: members.len() >= max, has_unauthorized: false };
        for member in members {
            match &member {
                Subject::Object(who) if needs_right => {
                    if !call.node.auth().holds_right((who, &[]), Right::Review, tenant, None, call.deadline).await? {
                        reviewers.has_unauthorized = true;
                        continue;
                    }
                }
                Subject::Object(_) => {}
                Subject::Wildcard(_) | Subject::Userset { .. } => return Ok(Reviewers { has_more: true, ..reviewers }),
            }
            reviewers.able.found.insert(member);
            if reviewers.able.found.len() >= needed {
                return Ok(Reviewers { has_more: true, ..reviewers });
            }
        }
        if !reviewers.has_more {
            break;
        }
    }
    Ok(reviewers)
}
