//! Searches below a lock's target for an object that inherits from it, and that the lock does not cover.

use std::collections::BTreeSet;

use portcullis_model::{LockTarget, Object, Relationship, Subject, Tuple};
use portcullis_schema::{Hierarchy, Link, Schema};
use portcullis_wire::v1;

use super::{Relationships, parse, remedy};

/// The maximum number of reads for one lock.
const READS_MAX: usize = 500;
/// The maximum number of relationships in one read.
const PAGE_SIZE: u32 = 100;

pub(super) async fn warning(
    schema: &Schema,
    hierarchy: &Hierarchy<'_>,
    stored: &dyn Relationships,
    target: &LockTarget,
) -> Result<Option<String>, String> {
    let Subject::Object(target) = target.as_subject() else { return Ok(None) };
    let mut search = Search { hierarchy, stored, reads: 0, is_partial: false };
    let gaps = search.stored_gaps(target).await?;
    let Some(first) = gaps.first() else { return Ok(None) };
    Ok(match search.uncovered(target, &gaps).await? {
        Some((gap, link)) => Some(format!(
            "the lock on `{target}` does not cover `{}`, because locks do not follow `{link}`: {}",
            link.resource,
            remedy(schema, hierarchy, &[gap])
        )),
        None if search.is_partial => Some(format!(
            "`{target}` has too many descendants to tell whether its lock covers all that inherit through `{}#{}`: {}",
            first.child,
            first.relation,
            remedy(schema, hierarchy, &[*first])
        )),
        None => None,
    })
}

struct Search<'a> {
    hierarchy: &'a Hierarchy<'a>,
    stored: &'a dyn Relationships,
    reads: usize,
    is_partial: bool,
}

impl<'a> Search<'a> {
    /// Returns the gaps that lead to a type which the lock can cover, and that have relationships.
    async fn stored_gaps(&self, target: &Object) -> Result<Vec<Link<'a>>, String> {
        let below = self.hierarchy.below(&target.object_type);
        let mut gaps = Vec::new();
        for link in self.hierarchy.links() {
            if link.is_gap && below.get(link.container).is_some_and(Vec::is_empty) {
                let request = v1::ReadRelationshipsRequest { page_size: 1, ..request(link, "", "") };
                if !self.stored.relationships(request).await?.relationships.is_empty() {
                    gaps.push(*link);
                }
            }
        }
        Ok(gaps)
    }

    /// The search is depth-first, so that it reaches the leaves of a wide tree within its limit.
    async fn uncovered(
        &mut self,
        target: &Object,
        gaps: &[Link<'a>],
    ) -> Result<Option<(Link<'a>, Relationship)>, String> {
        let above = self.ancestors(target).await?;
        let mut seen = BTreeSet::new();
        let mut waiting = vec![target.clone()];
        while let Some(object) = waiting.pop() {
            if !seen.insert(object.clone()) {
                continue;
            }
            for link in self.hierarchy.links_to(&object.object_type) {
                if !gaps.contains(link) && (link.is_gap || !self.leads_to(link, gaps)) {
                    continue;
                }
                for found in self.read(request(link, "", object.key.as_str())).await? {
                    if !link.is_gap {
                        waiting.push(found.resource);
                    } else if !above.contains(&found.resource)
                        && !self.ancestors(&found.resource).await?.contains(target)
                    {
                        // At the limit, the object's ancestors are not all known.
                        return Ok((self.reads <= READS_MAX).then_some((*link, found)));
                    }
                }
            }
            if self.reads > READS_MAX {
                break;
            }
        }
        Ok(None)
    }

    fn leads_to(&self, link: &Link<'_>, gaps: &[Link<'_>]) -> bool {
        let below = self.hierarchy.below(link.child);
        gaps.iter().any(|gap| below.get(gap.container).is_some_and(Vec::is_empty))
    }

    /// Returns an object and those that contain it.
    async fn ancestors(&mut self, object: &Object) -> Result<BTreeSet<Object>, String> {
        let mut ancestors = BTreeSet::from([object.clone()]);
        let mut waiting = vec![object.clone()];
        while let Some(object) = waiting.pop() {
            for link in self.hierarchy.links() {
                if link.is_gap || *link.child != object.object_type {
                    continue;
                }
                for found in self.read(request(link, object.key.as_str(), "")).await? {
                    if let Subject::Object(container) = found.subject
                        && ancestors.insert(container.clone())
                    {
                        waiting.push(container);
                    }
                }
            }
        }
        Ok(ancestors)
    }

    /// Returns the first page, or nothing once the limit is reached.
    async fn read(&mut self, request: v1::ReadRelationshipsRequest) -> Result<Vec<Relationship>, String> {
        self.reads += 1;
        if self.reads > READS_MAX {
            self.is_partial = true;
            return Ok(Vec::new());
        }
        let page = self.stored.relationships(request).await?;
        self.is_partial |= !page.next_page_token.is_empty();
        page.relationships.iter().map(|text| parse(text).map(|tuple: Tuple| tuple.relationship)).collect()
    }
}

/// Selects the relationships of a link. An empty id matches any.
fn request(link: &Link<'_>, child_id: &str, container_id: &str) -> v1::ReadRelationshipsRequest {
    let subject = v1::SubjectFilter {
        subject_type: link.container.to_string(),
        subject_id: container_id.to_owned(),
        relation: None,
    };
    let filter = v1::RelationshipFilter {
        resource_type: link.child.to_string(),
        resource_id: child_id.to_owned(),
        relation: link.relation.to_owned(),
        subject_filter: Some(subject),
        ..Default::default()
    };
    v1::ReadRelationshipsRequest { filter: Some(filter), page_size: PAGE_SIZE, ..Default::default() }
}
