//! Determines what the locks of the `system` tenant cover. That tenant has no schema, so only `member` and `parent` are
//! followed.

use std::collections::BTreeSet;

use portcullis_model::{Lock, Object, Relationship, Subject, SubjectFilter, TenantId, TupleFilter};

use crate::relationships::schemaless::{MEMBER, PARENT};
use crate::{Read, State};

/// Maximum number of groups or scopes to follow. A subject that reaches the limit is treated as locked.
const REACHED_MAX: usize = 1_000;

/// Locks in `system`, and the relationships that a command is about to add.
pub(crate) struct Locked<'a, S> {
    pub(crate) state: &'a S,
    pub(crate) locks: Vec<Lock>,
    pub(crate) added: Vec<&'a Relationship>,
}

impl<S: State> Locked<'_, S> {
    /// Returns whether any lock covers the subject or the object.
    pub(crate) fn covers(&self, subject: &Object, object: &Object) -> Read<bool> {
        let subjects = vec![Subject::Object(subject.clone()), Subject::Wildcard(subject.object_type.clone())];
        Ok(self.reaches_lock(subjects, groups_of, group)?
            || self.reaches_lock(vec![Subject::Object(object.clone())], parents_of, parent)?)
    }

    /// Returns whether a lock targets any node reachable from `reached`. `next` selects a node's relationships, and
    /// `end` returns the node that each leads to.
    fn reaches_lock(
        &self,
        mut reached: Vec<Subject>,
        next: fn(&Subject) -> TupleFilter,
        end: fn(&Relationship) -> Subject,
    ) -> Read<bool> {
        let mut known: BTreeSet<Subject> = reached.iter().cloned().collect();
        let mut position = 0;
        while let Some(node) = reached.get(position) {
            if self.locks.iter().any(|lock| lock.target.as_subject() == node) {
                return Ok(true);
            }
            let filter = next(node);
            let stored = self.state.relationships(&TenantId::system(), &filter, REACHED_MAX)?;
            let added = self.added.iter().copied().filter(|relationship| filter.matches(relationship));
            for node in stored.iter().chain(added).map(end) {
                if known.insert(node.clone()) {
                    reached.push(node);
                }
            }
            if reached.len() >= REACHED_MAX {
                return Ok(true);
            }
            position += 1;
        }
        Ok(false)
    }
}

fn groups_of(member: &Subject) -> TupleFilter {
    let subject = Some(SubjectFilter::from(member));
    TupleFilter { relation: MEMBER.parse().ok(), subject, ..TupleFilter::default() }
}

fn group(relationship: &Relationship) -> Subject {
    Subject::Userset { object: relationship.resource.clone(), relation: relationship.relation.clone() }
}

fn parents_of(child: &Subject) -> TupleFilter {
    let (object_type, key) = match child {
        Subject::Object(Object { object_type, key }) | Subject::Userset { object: Object { object_type, key }, .. } => {
            (object_type, Some(key.clone()))
        }
        Subject::Wildcard(object_type) => (object_type, None),
    };
    TupleFilter {
        resource_type: Some(object_type.clone()),
        resource_key: key,
        relation: PARENT.parse().ok(),
        ..TupleFilter::default()
    }
}

fn parent(relationship: &Relationship) -> Subject {
    relationship.subject.clone()
}
