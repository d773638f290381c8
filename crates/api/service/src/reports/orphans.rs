//! Records that grant nothing or are unusable because they refer to something missing.
//!
//! The members of a grant's group are those of a check. Eligible subjects and reviewers are those of the state machine.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Object, Subject};
use portcullis_node::{Members, MembershipRule};
use portcullis_wire::v1;

use super::finding;
use super::snapshot::TenantSnapshot;
use crate::Error;
use crate::entitlements::reviewers::{self, Reviewers};

/// The alternatives of an approval step: the number of approvals that each needs, and its reviewers.
type StepAlternatives = Vec<(usize, Reviewers)>;

/// Rights have no history here, so they are not examined if the report `is_past`.
pub(super) async fn find(then: &TenantSnapshot, is_past: bool) -> Result<Vec<v1::ReportFinding>, Error> {
    let has_schema = then.schema().await?.is_some();
    let roles: BTreeSet<String> = then.roles().await?.into_iter().map(|role| role.id).collect();
    let grants = then.grants().await?;
    let mut search = Search { then, holders: BTreeMap::new(), unnamed: BTreeMap::new() };
    let mut orphans = Vec::new();
    for grant in &grants {
        let mut problems = Vec::from_iter(search.lacks_holders(grant).await?);
        // Without a schema, roles may be granted on otherwise unknown objects.
        if has_schema && search.is_unnamed(&grant.scope).await? {
            problems.push(format!("no relationship names {}", grant.scope));
        }
        orphans.extend(problems.into_iter().map(|problem| finding("grant", &grant.id, problem)));
    }
    for entitlement in then.entitlements().await? {
        if !roles.contains(&entitlement.role) {
            orphans.push(finding("entitlement", &entitlement.id, format!("there is no role {}", entitlement.role)));
        }
        let problems = lacks_people(then, &entitlement, !is_past && then.call.admission.is_proven()).await?;
        orphans.extend(problems.into_iter().map(|problem| finding("entitlement", &entitlement.id, problem)));
    }
    let granted: BTreeSet<&str> = grants.iter().map(|grant| grant.subject.as_str()).collect();
    for v1::ExternalSubject { subject, sponsor, .. } in then.external_subjects().await? {
        let problem = if !granted.contains(sponsor.as_str()) && search.is_unnamed(&sponsor).await? {
            "has no grant and is in no relationship"
        } else if search.holders(&sponsor).await?.has_locked {
            "is locked or deactivated"
        } else {
            continue;
        };
        orphans.push(finding("external", &subject, format!("its sponsor {sponsor} {problem}")));
    }
    Ok(orphans)
}

/// Answers the questions that many records share.
struct Search<'a> {
    then: &'a TenantSnapshot,
    holders: BTreeMap<String, Members>,
    unnamed: BTreeMap<String, bool>,
}

impl Search<'_> {
    /// Describes a grant to a group that nobody can use it through.
    async fn lacks_holders(&mut self, grant: &v1::Grant) -> Result<Option<String>, Error> {
        let group = &grant.subject;
        let (Ok(Subject::Userset { object, relation }), Ok(scope)) = (group.parse(), grant.scope.parse::<Object>())
        else {
            return Ok(None);
        };
        let TenantSnapshot { service, tenant, .. } = self.then;
        let problem = match self.holders(group).await? {
            Members { found, .. } if !found.is_empty() => return Ok(None),
            Members { failure: Some(error), .. } => format!("the members of {group} are unknown: {error}"),
            Members { has_locked: true, .. } => format!("every member of {group} is locked or deactivated"),
            Members { .. } => format!("{group} has no members"),
        };
        let is_of_tokens =
            service.token_groups(tenant, &scope.object_type, None).contains(&(object.object_type, relation));
        Ok(Some(if is_of_tokens { problem + ", apart from those that the groups in tokens may add" } else { problem }))
    }

    /// Returns one subject that can use a grant to `subject`, if there is any.
    async fn holders(&mut self, subject: &str) -> Result<&Members, Error> {
        Ok(match self.holders.entry(subject.to_owned()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                new.insert(members(self.then, &[subject.to_owned()], MembershipRule::Check, 1).await?)
            }
        })
    }

    /// Returns whether an object appears in no relationship.
    async fn is_unnamed(&mut self, name: &str) -> Result<bool, Error> {
        if let Some(known) = self.unnamed.get(name) {
            return Ok(*known);
        }
        let Ok(object) = name.parse::<Object>() else { return Ok(false) };
        let object_type = object.object_type.to_string();
        let id = object.key.to_string();
        let as_subject =
            v1::SubjectFilter { subject_type: object_type.clone(), subject_id: id.clone(), relation: None };
        let as_subject =
            v1::RelationshipFilter { subject_filter: Some(as_subject), ..v1::RelationshipFilter::default() };
        let as_resource =
            v1::RelationshipFilter { resource_type: object_type, resource_id: id, ..v1::RelationshipFilter::default() };
        let is_unnamed =
            !self.then.has_relationship(as_resource).await? && !self.then.has_relationship(as_subject).await?;
        self.then.pause().await?;
        self.unnamed.insert(name.to_owned(), is_unnamed);
        Ok(is_unnamed)
    }
}

/// Describes why nobody can request an entitlement, or no request can be approved.
async fn lacks_people(
    then: &TenantSnapshot,
    entitlement: &v1::Entitlement,
    needs_right: bool,
) -> Result<Vec<String>, Error> {
    let most = |step: &v1::ReviewStep| step.alternatives.iter().map(|rule| rule.approvals as usize).max().unwrap_or(0);
    // With this many, it does not matter who requests and who reviews the other steps.
    let plenty = entitlement.steps.iter().map(most).sum::<usize>() + 1;
    let mut problems = Vec::new();
    let eligible = members(then, &entitlement.who, MembershipRule::Elevation, plenty).await?;
    let who = entitlement.who.join(", ");
    match &eligible {
        Members { found, .. } if !found.is_empty() => {}
        Members { failure: Some(error), .. } => problems.push(format!("the members of {who} are unknown: {error}")),
        Members { has_locked: true, .. } => {
            problems.push(format!("every eligible subject of {who} is locked or deactivated"));
        }
        Members { .. } => problems.push(format!("{who} is empty, so no subject is eligible")),
    }
    let mut steps = Vec::new();
    for step in &entitlement.steps {
        let mut rules = StepAlternatives::new();
        for rule in &step.alternatives {
            let named = subjects(&rule.reviewers);
            let found = reviewers::find(&then.call, &then.source, &then.tenant, &named, plenty, needs_right).await?;
            rules.push((rule.approvals.max(1) as usize, found));
        }
        steps.push(rules);
    }
    let is_complete = eligible.found.len() < plenty && eligible.failure.is_none();
    // If the list is incomplete, a holder that it lacks may be able to get approval.
    let stuck = if is_complete {
        eligible.found.iter().map(|holder| stuck_steps(&steps, Some(holder))).min_by_key(Vec::len)
    } else {
        None
    };
    for index in stuck.unwrap_or_else(|| stuck_steps(&steps, None)) {
        let number = index + 1;
        let mut rules = steps[index].iter().map(|(_, reviewers)| reviewers);
        problems.push(if let Some(error) = rules.clone().find_map(|reviewers| reviewers.able.failure.as_ref()) {
            format!("the approvers at step {number} are unknown: {error}")
        } else if rules.any(|reviewers| reviewers.has_unauthorized) {
            format!(
                "too few approvers at step {number} have the right `review`, unless the groups in their tokens give it"
            )
        } else {
            format!("too few approvers at step {number}")
        });
    }
    Ok(problems)
}

/// Returns the indexes of the steps that certainly lack reviewers. The holder cannot review, and nobody reviews two steps.
fn stuck_steps(steps: &[StepAlternatives], holder: Option<&Subject>) -> Vec<usize> {
    let mut stuck = Vec::new();
    let mut available = BTreeSet::new();
    let mut needed = 0;
    for (index, step) in steps.iter().enumerate() {
        if step.iter().any(|(_, reviewers)| reviewers.has_more) {
            continue;
        }
        let mut least: Option<usize> = None;
        for (approvals, reviewers) in step {
            let able = reviewers.able.found.iter().filter(|reviewer| Some(*reviewer) != holder);
            if able.clone().count() >= *approvals {
                available.extend(able);
                least = Some(least.map_or(*approvals, |least| least.min(*approvals)));
            }
        }
        match least {
            Some(least) if needed + least <= available.len() => needed += least,
            Some(_) | None => stuck.push(index),
        }
    }
    stuck
}

async fn members(then: &TenantSnapshot, sets: &[String], rule: MembershipRule, max: usize) -> Result<Members, Error> {
    let TenantSnapshot { call, source, tenant, .. } = then;
    let members = call.node.checks().members(source, tenant, subjects(sets), rule, max, call.deadline).await?;
    then.pause().await?;
    Ok(members)
}

fn subjects(names: &[String]) -> BTreeSet<Subject> {
    names.iter().filter_map(|name| name.parse().ok()).collect()
}
