//! What becomes of the relationships of a subject that leaves.
//!
//! Deleting them all would lift bans: the subject's own, once it is back, and those that reach others through it. Such a relationship
//! is [marked](portcullis_model::KEPT) instead, after which it carries bans and locks but gives no access.
//!
//! INVARIANT: neither a mark nor a deletion gives anybody access, so the relationships may end in any order and any number of commits.

use std::collections::BTreeSet;

use portcullis_model::{Object, RelationName, Relationship, Subject, TenantId, Tuple, TypeName};
use portcullis_schema::{Schema, is_restricting_link};

use crate::command::Context;
use crate::invariant::lock_paths::LockPaths;
use crate::membership::GraphSource;
use crate::membership::reach::{ReferrerSearch, Relations, has};
use crate::{Effect, Read, State, since};

/// Returns whether a tenant's relationships can be marked. Shards copy those of `system` without qualifiers, and it has no bans.
pub(crate) fn has_marks<S>(context: &Context<'_, S>) -> bool {
    context.version >= since::KEPT_RELATIONSHIPS && *context.tenant != TenantId::system()
}

/// The rules of one tenant's schemas and locks, for one subject.
pub(crate) struct Departure<'a, S> {
    context: &'a Context<'a, S>,
    schemas: Vec<Schema>,
    locks: LockPaths<'a>,
    /// The relations in which a relationship may take access away.
    taking: Relations,
    /// Those of them that are subtracted on their own object.
    subtracted: Relations,
    /// Those that have no other use.
    bans: Relations,
}

impl<'a, S: State> Departure<'a, S> {
    pub(crate) fn new(context: &'a Context<'a, S>, leaving: &'a Object) -> Read<Self> {
        let schemas = context.state.schemas_of(context.tenant)?;
        let of_all = |relations: fn(&Schema) -> BTreeSet<(TypeName, RelationName)>| -> Relations {
            schemas.iter().flat_map(relations).map(|(of, name)| (Some(of), name)).collect()
        };
        let taking = of_all(|schema| schema.polarities(schema.access_members()).negative);
        let (subtracted, bans) = (of_all(Schema::subtracted_directly), of_all(Schema::pure_bans));
        Ok(Self { context, schemas, locks: LockPaths::through(context, leaving)?, taking, subtracted, bans })
    }

    /// Returns the effect that marks or deletes each relationship.
    pub(crate) fn end(&self, tuples: Vec<Tuple>) -> Read<Vec<Effect>> {
        let Context { state, tenant, .. } = *self.context;
        // The relationships share one search, so that its limit bounds their total work.
        let mut search = ReferrerSearch::new(state, tenant, &self.taking);
        search.goals = &self.subtracted | &self.bans;
        let mut effects = Vec::new();
        for Tuple { relationship, qualifier } in tuples {
            effects.push(if self.restricts(&relationship, &mut search)? {
                Effect::put(tenant.clone(), Tuple { relationship, qualifier: qualifier.marked() })
            } else {
                Effect::DeleteRelationship { tenant: tenant.clone(), relationship }
            });
        }
        Ok(effects)
    }

    /// A membership restricts only while its group is banned somewhere. Otherwise a later ban of that group would hit a former member.
    fn restricts(&self, link: &Relationship, search: &mut ReferrerSearch<'_, S>) -> Read<bool> {
        let (of, name) = (&link.resource.object_type, link.relation.as_str());
        if self.locks.lock_on(link).is_some()
            || is_restricting_link(&self.schemas, link)
            || self.schemas.iter().any(|it| it.links_holders_to_bans(of, name))
        {
            return Ok(true);
        }
        let is_followed = |link: &Relationship| {
            self.schemas.iter().any(|it| it.is_followed(&link.resource.object_type, link.relation.as_str()))
        };
        let is_ban = |link: &Relationship| has(&self.subtracted, link) || has(&self.bans, link);
        if !has(&self.taking, link) || is_ban(link) {
            return Ok(has(&self.taking, link));
        }
        let leads_on = |link: &Relationship| matches!(link.subject, Subject::Userset { .. }) || is_followed(link);
        let is_banned = search.find(&link.resource, &leads_on, &is_ban)?.is_some();
        if is_banned {
            // Only a search that found nothing has been through all that it saw.
            search.seen.clear();
        }
        Ok(is_banned)
    }
}
