use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{GrantFilter, Object, Subject, SubjectFilter, TenantId, TupleFilter, limit};
use serde::{Deserialize, Serialize};

use super::replace_subjects::of_resource;
use super::typed::check_filter;
use crate::command::{Context, Decided, Stop, revoke};
use crate::invariant::lock_paths::LockPaths;
use crate::outcome::DeletedObject;
use crate::{Effect, Refusal, State, Touch, WriteSet};

/// Atomically deletes the relationships, and revokes the grants, that name an object or one of its usersets on either side.
///
/// Locks, deactivations and risk scores stay, because removing them would add access. For the same reason, it is refused while a lock
/// covers others through the object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeleteObject {
    pub object: Object,
}

impl DeleteObject {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        let relationships = self.relationships().map(|filter| Touch::Relationships(tenant.clone(), filter));
        let grants = self.grants().map(|filter| Touch::Grants(tenant.clone(), filter));
        let of_usersets = Touch::UsersetGrants(tenant.clone(), self.object.clone());
        WriteSet {
            may_add: Vec::new(),
            may_remove: relationships.into_iter().chain(grants).chain([of_usersets]).collect(),
        }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<DeletedObject>, Stop> {
        let Context { state, tenant, .. } = *context;
        let max = limit::ENDED_BY_FILTER_MAX;
        // One item can name the object on both sides.
        let mut relationships = BTreeSet::new();
        for filter in self.relationships() {
            relationships.extend(state.relationships(tenant, &filter, max + 1)?);
        }
        let mut grants = state.userset_grants(tenant, &self.object, max + 1)?;
        for filter in self.grants() {
            grants.extend(state.live_grants(tenant, &filter, max + 1)?);
        }
        let grants: BTreeMap<_, _> = grants.into_iter().map(|grant| (grant.id.clone(), grant)).collect();
        match relationships.len() + grants.len() {
            // A misspelt type would leave the access in place. Only this case is refused, since grants may name any type.
            0 => check_filter(state.schema(tenant)?.as_ref(), &of_resource(&self.object))?,
            found if found > max => return Err(Refusal::FilterTooWide { max: max as u64 }.into()),
            _ => {}
        }
        LockPaths::through(context, &self.object)?.check(&relationships)?;
        let counts = DeletedObject { deleted: relationships.len() as u64, revoked: grants.len() as u64 };
        let (_, revoked) = revoke(context, grants.into_values().collect());
        let delete = |relationship| Effect::DeleteRelationship { tenant: tenant.clone(), relationship };
        Ok((counts, revoked.into_iter().chain(relationships.into_iter().map(delete)).collect()))
    }

    fn relationships(&self) -> [TupleFilter; 2] {
        let subject = SubjectFilter { relation: None, ..SubjectFilter::from(&Subject::Object(self.object.clone())) };
        [of_resource(&self.object), TupleFilter { subject: Some(subject), ..TupleFilter::default() }]
    }

    fn grants(&self) -> [GrantFilter; 2] {
        [
            GrantFilter { scope: Some(self.object.clone()), ..GrantFilter::default() },
            GrantFilter { subject: Some(Subject::Object(self.object.clone())), ..GrantFilter::default() },
        ]
    }
}
