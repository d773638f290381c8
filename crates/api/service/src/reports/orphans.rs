//! Records that grant nothing or are unusable because they refer to something missing.

use std::collections::BTreeSet;

use portcullis_model::{Object, Subject};
use portcullis_schema::Schema;
use portcullis_wire::v1;

use super::finding;
use super::snapshot::TenantSnapshot;
use crate::Error;

/// The records of a tenant that can become orphaned.
#[derive(Default)]
struct Holdings {
    roles: BTreeSet<String>,
    grants: Vec<v1::Grant>,
    entitlements: Vec<v1::Entitlement>,
    external: Vec<v1::ExternalSubject>,
    empty_groups: BTreeSet<String>,
    /// Objects that appear in no relationship.
    unnamed: BTreeSet<String>,
}

pub(super) async fn find(then: &TenantSnapshot) -> Result<Vec<v1::ReportFinding>, Error> {
    let schema = then.schema().await?;
    let mut holdings = Holdings {
        roles: then.roles().await?.into_iter().map(|role| role.id).collect(),
        grants: then.grants().await?,
        entitlements: then.entitlements().await?,
        external: then.external_subjects().await?,
        ..Holdings::default()
    };
    for group in holdings.groups(schema.as_ref()) {
        if is_empty_group(then, schema.as_ref(), &group).await? {
            holdings.empty_groups.insert(group.to_string());
        }
    }
    for object in holdings.objects(schema.is_some()) {
        if is_unnamed(then, &object).await? {
            holdings.unnamed.insert(object.to_string());
        }
        then.pause().await?;
    }
    Ok(holdings.orphans())
}

/// Returns whether a group and all its nested groups have no members.
async fn is_empty_group(then: &TenantSnapshot, schema: Option<&Schema>, group: &Subject) -> Result<bool, Error> {
    let mut seen = BTreeSet::from([group.clone()]);
    let mut waiting = vec![group.clone()];
    while let Some(group) = waiting.pop() {
        let Subject::Userset { object, relation } = &group else { return Ok(false) };
        // The subjects of a permission are computed, and are not looked up here.
        if !is_stored(schema, &group) {
            return Ok(false);
        }
        let filter = v1::RelationshipFilter {
            resource_type: object.object_type.to_string(),
            resource_id: object.key.to_string(),
            relation: relation.to_string(),
            ..v1::RelationshipFilter::default()
        };
        let Some(nested) = then.only_usersets(filter).await? else { return Ok(false) };
        waiting.extend(nested.into_iter().filter(|group| seen.insert(group.clone())));
    }
    Ok(true)
}

async fn is_unnamed(then: &TenantSnapshot, object: &Object) -> Result<bool, Error> {
    let object_type = object.object_type.to_string();
    let id = object.key.to_string();
    let as_subject = v1::SubjectFilter { subject_type: object_type.clone(), subject_id: id.clone(), relation: None };
    let as_subject = v1::RelationshipFilter { subject_filter: Some(as_subject), ..v1::RelationshipFilter::default() };
    let as_resource =
        v1::RelationshipFilter { resource_type: object_type, resource_id: id, ..v1::RelationshipFilter::default() };
    Ok(!then.has_relationship(as_resource).await? && !then.has_relationship(as_subject).await?)
}

/// Returns whether a group's membership is defined by stored relationships alone.
fn is_stored(schema: Option<&Schema>, group: &Subject) -> bool {
    let (Some(schema), Subject::Userset { object, relation }) = (schema, group) else { return true };
    schema.definition(&object.object_type).is_some_and(|definition| definition.relation(relation.as_str()).is_some())
}

impl Holdings {
    /// Returns the groups that grants and entitlements refer to.
    fn groups(&self, schema: Option<&Schema>) -> BTreeSet<Subject> {
        let granted = self.grants.iter().map(|grant| &grant.subject);
        let who = self.entitlements.iter().flat_map(|entitlement| &entitlement.who);
        let steps = self.entitlements.iter().flat_map(|entitlement| &entitlement.steps);
        let reviewers = steps.flat_map(|step| &step.alternatives).flat_map(|alternative| &alternative.reviewers);
        let subjects = granted.chain(who).chain(reviewers).filter_map(|subject| subject.parse::<Subject>().ok());
        subjects.filter(|subject| matches!(subject, Subject::Userset { .. }) && is_stored(schema, subject)).collect()
    }

    /// Returns the objects that should appear in relationships. Without a schema, roles may be granted on otherwise
    /// unknown objects.
    fn objects(&self, has_schema: bool) -> BTreeSet<Object> {
        let scopes = self.grants.iter().map(|grant| &grant.scope).filter(|_| has_schema);
        let sponsors = self.external.iter().map(|external| &external.sponsor);
        scopes.chain(sponsors).filter_map(|object| object.parse().ok()).collect()
    }

    fn orphans(&self) -> Vec<v1::ReportFinding> {
        let mut orphans = Vec::new();
        let mut report = |kind: &str, id: &str, problem: String| {
            orphans.push(finding(kind, id, problem));
        };
        for grant in &self.grants {
            if self.empty_groups.contains(&grant.subject) {
                report("grant", &grant.id, format!("{} has no members", grant.subject));
            }
            if self.unnamed.contains(&grant.scope) {
                report("grant", &grant.id, format!("no relationship names {}", grant.scope));
            }
        }
        for entitlement in &self.entitlements {
            let id = &entitlement.id;
            if !self.roles.contains(&entitlement.role) {
                report("entitlement", id, format!("there is no role {}", entitlement.role));
            }
            if entitlement.who.iter().all(|who| self.empty_groups.contains(who)) {
                report(
                    "entitlement",
                    id,
                    format!("{} is empty, so no subject is eligible", entitlement.who.join(", ")),
                );
            }
            for (number, step) in (1..).zip(&entitlement.steps) {
                if !step.alternatives.iter().any(|alternative| self.can_agree(alternative)) {
                    report("entitlement", id, format!("too few approvers at step {number}"));
                }
            }
        }
        let granted: BTreeSet<&str> = self.grants.iter().map(|grant| grant.subject.as_str()).collect();
        for external in &self.external {
            let sponsor = external.sponsor.as_str();
            if self.unnamed.contains(sponsor) && !granted.contains(sponsor) {
                let problem = format!("its sponsor {sponsor} has no grant and is in no relationship");
                report("external", &external.subject, problem);
            }
        }
        orphans
    }

    /// Returns whether an approval rule has enough reviewers. A non-empty group is assumed to be large enough.
    fn can_agree(&self, alternative: &v1::ReviewAlternative) -> bool {
        let there = alternative.reviewers.iter().filter(|reviewer| !self.empty_groups.contains(*reviewer));
        let there: BTreeSet<&String> = there.collect();
        let is_many = |reviewer: &&String| reviewer.contains('#') || reviewer.ends_with(":*");
        there.iter().any(is_many) || there.len() >= alternative.approvals.max(1) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn texts(names: &[&str]) -> Vec<String> {
        names.iter().map(ToString::to_string).collect()
    }

    fn entitlement(id: &str, role: &str, who: &str, steps: &[(u32, &[&str])]) -> v1::Entitlement {
        let step = |(approvals, reviewers): &(u32, &[&str])| v1::ReviewStep {
            alternatives: vec![v1::ReviewAlternative {
                approvals: *approvals,
                denials: 0,
                reviewers: texts(reviewers),
            }],
        };
        v1::Entitlement {
            id: id.to_owned(),
            role: role.to_owned(),
            who: texts(&[who]),
            steps: steps.iter().map(step).collect(),
            ..v1::Entitlement::default()
        }
    }

    #[test]
    fn dangling_references_are_reported() {
        let grant = |id: &str, subject: &str, scope: &str| v1::Grant {
            id: id.to_owned(),
            subject: subject.to_owned(),
            scope: scope.to_owned(),
            ..v1::Grant::default()
        };
        let external = |subject: &str, sponsor: &str| v1::ExternalSubject {
            subject: subject.to_owned(),
            sponsor: sponsor.to_owned(),
            ..v1::ExternalSubject::default()
        };
        let (old, new) = ("group:old#member", "group:new#member");
        let holdings = Holdings {
            roles: texts(&["viewer"]).into_iter().collect(),
            grants: vec![
                grant("g1", old, "folder:a"),
                grant("g2", new, "folder:gone"),
                grant("g3", "user:lea", "folder:a"),
            ],
            entitlements: vec![
                entitlement("fine", "viewer", new, &[(1, &[old, "user:lea"]), (2, &[new])]),
                entitlement("roleless", "editor", new, &[]),
                entitlement("unasked", "viewer", old, &[]),
                entitlement("stuck", "viewer", new, &[(1, &["user:lea"]), (2, &["user:lea", old])]),
            ],
            external: vec![external("user:max", "user:lea"), external("user:eve", "user:left")],
            empty_groups: texts(&[old]).into_iter().collect(),
            unnamed: texts(&["folder:gone", "user:lea", "user:left"]).into_iter().collect(),
        };
        let described: Vec<String> =
            holdings.orphans().into_iter().map(|row| [row.kind, row.id, row.problem].join(" ")).collect();
        let expected = [
            "grant g1 group:old#member has no members",
            "grant g2 no relationship names folder:gone",
            "entitlement roleless there is no role editor",
            "entitlement unasked group:old#member is empty, so no subject is eligible",
            "entitlement stuck too few approvers at step 2",
            "external user:eve its sponsor user:left has no grant and is in no relationship",
        ];
        assert_eq!(described, expected);
    }
}
