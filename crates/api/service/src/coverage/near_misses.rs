//! Finds the names that an operator may have meant. Only a name that covers something is suggested.

use std::collections::BTreeSet;

use portcullis_model::{GrantFilter, Object, ObjectKey, RelationName, Subject, TenantId};
use portcullis_openfga::name::native;
use tokio::time::Instant;

use super::{Reach, SEARCH_TIME_MAX, parts, with_resource, with_subject};
use crate::Error;

/// The most near misses of one kind that are named.
const NAMED_MAX: usize = 3;
/// The most names or tenants that are tried.
const TRIED_MAX: usize = 100;
/// The relation through which the groups in a token hold grants.
const MEMBER: &str = "member";

impl Reach<'_> {
    /// Warns of an object whose members keep their access, and of a userset that has no members.
    pub(super) fn members_missed(self, target: &Subject) -> Result<Vec<String>, Error> {
        let Some((object, relation)) = parts(target) else { return Ok(Vec::new()) };
        if let Some(relation) = relation {
            let is_empty = *self.tenant != TenantId::system()
                && !self.is_permission(object, relation)
                && self.relationships(&with_resource(object, Some(relation)))?.is_empty();
            let warn = || format!("nothing makes a subject a member of `{target}`, except the groups in a token");
            return Ok(Vec::from_iter(is_empty.then(warn)));
        }
        let members = self.usersets(object)?.into_iter().take(NAMED_MAX);
        let warn = |it| format!("did you mean a lock on `{it}`? Restricting `{object}` does not deny its members");
        Ok(members.map(warn).collect())
    }

    /// Returns the usersets of an object that hold access, and its members if it has any.
    fn usersets(self, object: &Object) -> Result<BTreeSet<Subject>, Error> {
        let mut usersets = BTreeSet::new();
        let as_subject = self.relationships(&with_subject(object, None))?.into_iter().map(|it| it.relationship.subject);
        usersets.extend(as_subject.filter(|subject| matches!(subject, Subject::Userset { .. })));
        let as_resource = self.relationships(&with_resource(object, None))?;
        let stored: BTreeSet<RelationName> = as_resource.into_iter().map(|it| it.relationship.relation).collect();
        for relation in stored.iter().cloned().chain(MEMBER.parse().ok()) {
            let has_members = relation.as_str() == MEMBER && stored.contains(&relation);
            let userset = Subject::Userset { object: object.clone(), relation };
            if has_members
                || self.grants(&GrantFilter { subject: Some(userset.clone()), ..GrantFilter::default() })? > 0
            {
                usersets.insert(userset);
            }
        }
        Ok(usersets)
    }

    /// Suggests the name as an OpenFGA store translates it, in another case, with another type, or with another relation.
    pub(super) async fn other_names(self, target: &Subject) -> Result<Vec<String>, Error> {
        let Some((object, relation)) = parts(target) else { return Ok(Vec::new()) };
        let with = |object, relation: Option<RelationName>| match relation {
            Some(relation) => Subject::Userset { object, relation },
            None => Subject::Object(object),
        };
        let mut candidates = Vec::new();
        if let (Some(object_type), Ok(key)) =
            (native(object.object_type.as_str()), ObjectKey::escape(object.key.as_str()))
        {
            let relation = relation.map(|it| native(it.as_str()).unwrap_or_else(|| it.clone()));
            candidates
                .push((with(Object { object_type, key }, relation), "An OpenFGA store translates the name to that"));
        }
        // The search misses the relationships of a tenant that does not fit in memory.
        let lower = object.to_string().to_ascii_lowercase().parse::<Object>().ok();
        let found = self.search(&format!(":{}", object.key)).await.unwrap_or_default();
        let same_id = |other: &Object| other.key.as_str().eq_ignore_ascii_case(object.key.as_str());
        for other in lower.into_iter().chain(found).filter(same_id).take(TRIED_MAX) {
            let why =
                if other.object_type == object.object_type { "Names are case-sensitive" } else { "Its type differs" };
            candidates.push((with(other, relation.cloned()), why));
        }
        if relation.is_some() {
            candidates.extend(self.usersets(object)?.into_iter().map(|other| (other, "Its relation differs")));
        }
        let mut seen = BTreeSet::from([target.clone()]);
        let mut missed = Vec::new();
        for (other, why) in candidates {
            if missed.len() < NAMED_MAX && seen.insert(other.clone()) && !self.named(&other)?.is_empty() {
                missed.push(format!("did you mean `{other}`? {why}"));
            }
        }
        if self.subject_only && !(Reach { subject_only: false, ..self }).named(target)?.is_empty() {
            missed.push(format!("did you mean a lock on `{target}`? Only a lock denies access to a resource"));
        }
        Ok(missed)
    }

    /// Suggests other tenants of this shard that have the name, and that the caller may read.
    pub(super) async fn other_tenants(self, target: &Subject) -> Vec<String> {
        let until = Instant::now() + SEARCH_TIME_MAX;
        let mut missed = Vec::new();
        for tenant in self.call.node.shards().stored_tenants(TRIED_MAX) {
            if missed.len() == NAMED_MAX || Instant::now() >= until {
                break;
            }
            // A tenant that cannot be read at the moment is only a suggestion less.
            if tenant != *self.tenant
                && self.call.may_read(&tenant).await
                && (Reach { tenant: &tenant, ..self }).named(target).is_ok_and(|named| !named.is_empty())
            {
                missed.push(format!("did you mean tenant `{tenant}`? It has `{target}`"));
            }
        }
        missed
    }
}
