//! Keeps changes that cannot expand their author's access out of the backlog, so that a plain write costs no read.
//!
//! INVARIANT: a change for which [`portcullis_machine::expansion`] finds something passes. The black-box test
//! `every_expansion_in_the_log_has_its_alert` compares the two, and needs a step for each way to gain access.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_machine::{Change, Effect};
use portcullis_model::{RelationName, Relationship, Revision, Subject, TenantId};
use portcullis_node::Node;

use super::activity::is_by_caller;

/// The number of tenants at which the cache is emptied.
const TENANTS_MAX: usize = 10_000;

#[derive(Default)]
pub(super) struct Triage {
    /// When each tenant's schema was written, and the relations that its arrows follow.
    followed: BTreeMap<TenantId, (Revision, BTreeSet<RelationName>)>,
}

impl Triage {
    /// Forgets the schemas that a change replaces. It must see every new change before [`Self::passes`] does.
    pub(super) fn invalidate(&mut self, change: &Change) {
        for effect in change.effects.iter().flat_map(Effect::unwrapped) {
            if let Effect::PutSchema { tenant, .. } | Effect::DropTenant(tenant) = effect {
                self.followed.remove(tenant);
            }
        }
    }

    /// Returns whether `self-expansion` must judge a change. If its tenant has moved since, the schema is gone, and any relation
    /// may have been followed.
    pub(super) fn passes(&mut self, node: &Node, change: &Change, has_moved: bool) -> bool {
        let authors = portcullis_machine::authors(change);
        let mut may_join = |tenant: &TenantId, Relationship { relation, subject, .. }: &Relationship| {
            has_moved
                || !matches!(subject, Subject::Object(other) if authors.iter().all(|author| author.subject != *other))
                || self.may_follow(node, tenant, relation, change.revision)
        };
        is_by_caller(change)
            && change.effects.iter().any(|effect| match effect {
                Effect::PutGrant { grant, .. } => grant.created == grant.modified,
                Effect::PutRole { .. } => true,
                Effect::PutRelationship { tenant, relationship }
                | Effect::DeleteRelationship { tenant, relationship } => may_join(tenant, relationship),
                Effect::PutTuple { tenant, tuple } => may_join(tenant, &tuple.relationship),
                _ => false,
            })
    }

    fn may_follow(&mut self, node: &Node, tenant: &TenantId, relation: &RelationName, at: Revision) -> bool {
        if !self.followed.contains_key(tenant)
            && let Ok(followed) = node.events().followed_relations(tenant)
        {
            if self.followed.len() >= TENANTS_MAX {
                self.followed.clear();
            }
            self.followed.insert(tenant.clone(), followed);
        }
        self.followed.get(tenant).is_none_or(|(written, followed)| at < *written || followed.contains(relation))
    }
}
