//! The right to relay up to cluster version 11, which ignores starts, locks, groups, ancestors and inherited roles.

use portcullis_model::{Subject, TenantId};

use crate::elevation::relay::{RELAY, Right};
use crate::{Read, State};

pub(crate) fn is_held<S: State>(right: &Right<'_, '_, S>, caller: &Subject) -> Read<bool> {
    for grant in right.grants(Some(caller.clone()), right.scope.clone())? {
        let role = right.context.state.role(&TenantId::system(), &grant.role)?;
        if role.is_some_and(|role| role.permissions.iter().any(|named| named.to_string() == RELAY)) {
            return Ok(true);
        }
    }
    Ok(false)
}
