use portcullis_model::{Deactivation, Object, TenantId};
use serde::{Deserialize, Serialize};

use crate::command::{Context, Decided, Stop};
use crate::idp::Owner;
use crate::{Effect, Read, State, Touch, WriteSet, old_rules};

/// Denies all access by a subject. An existing deactivation is kept unchanged, unless SCIM placed it.
///
/// The schema is not consulted, so a subject can be deactivated in every tenant, including those that do not define its type.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeactivateSubject {
    pub subject: Object,
}

impl DeactivateSubject {
    pub(crate) fn write_set(&self, tenant: &TenantId) -> WriteSet {
        WriteSet { may_add: Vec::new(), may_remove: vec![Touch::Deactivation(tenant.clone(), self.subject.clone())] }
    }

    pub(crate) fn decide<S: State>(&self, context: &Context<'_, S>) -> Result<Decided<Box<Deactivation>>, Stop> {
        let (deactivation, effects) = deactivate(context, &self.subject, Owner::Caller)?;
        Ok((Box::new(deactivation), effects))
    }
}

/// Returns the subject's deactivation, and the effect that stores it if it is new.
pub(crate) fn deactivate<S: State>(
    context: &Context<'_, S>,
    subject: &Object,
    owner: Owner,
) -> Read<(Deactivation, Vec<Effect>)> {
    let owner =
        if context.version >= old_rules::DEACTIVATION_OWNERS { owner } else { Owner::by_reason(context.reason) };
    if let Some(existing) = context.state.deactivation(context.tenant, subject)?
        && !Owner::resolve(context.state.recorded_owner(context.tenant, subject)?, &existing)
            .gives_way_to(owner, context.version)
    {
        return Ok((existing, Vec::new()));
    }
    let deactivation = Deactivation {
        subject: subject.clone(),
        reason: context.reason.cloned(),
        deactivated_by: context.actor.clone(),
        deactivated_at: context.clock.reading,
        created: context.revision,
    };
    Ok((deactivation.clone(), owner.store(context.tenant, deactivation, context.version)))
}
