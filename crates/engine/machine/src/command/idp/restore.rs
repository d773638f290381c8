//! How a restore to an earlier point treats later changes to the records.

use portcullis_model::{Label, Revision, TenantId};

use super::{Entry, Put, Transmitter};
use crate::{Read, State};

/// Describes a later change if it takes something from the restored state. It never contains an attribute.
pub(crate) fn removal<S: State>(state: &S, tenant: &TenantId, later: &Put) -> Read<Option<String>> {
    if reapplied(state, tenant, later, Revision(0))?.is_none() {
        return Ok(None);
    }
    Ok(Some(match later {
        Put::NoScimSettings => "disabled SCIM".to_owned(),
        Put::ScimResource(entry) => format!("marked SCIM user {} as inactive", entry.id),
        Put::NoScimResource { kind, id } => format!("deleted SCIM {kind} {id}"),
        Put::Transmitter(transmitter) => format!("changed transmitter {}", transmitter.id),
        Put::NoTransmitter(id) => format!("deleted transmitter {id}"),
        Put::NoScimAlias(alias) => format!("deleted an alias of SCIM user {}", alias.user),
        Put::ScimSettings(_) | Put::Signal(_) | Put::NoSignal(_) | Put::ScimAlias(_) | Put::DeactivationOwner(_) => {
            return Ok(None);
        }
    }))
}

/// Returns the change that repeats a later one on the restored state at `revision`.
pub(crate) fn reapplied<S: State>(state: &S, tenant: &TenantId, later: &Put, revision: Revision) -> Read<Option<Put>> {
    let has_transmitter = |id: &Label| state.transmitters(tenant).map(|all| all.iter().any(|one| one.id == *id));
    Ok(match later {
        Put::NoScimSettings => state.scim_settings(tenant)?.map(|_| Put::NoScimSettings),
        // Only the state is taken over, because the later name may be in use in the restored state.
        Put::ScimResource(entry) if !entry.is_active => {
            let restored = state.scim_entry(tenant, entry.kind(), &entry.id)?.filter(|restored| restored.is_active);
            let inactive = |restored| Entry { is_active: false, modified: revision, ..restored };
            restored.map(|restored| Put::ScimResource(Box::new(inactive(restored))))
        }
        Put::NoScimResource { kind, id } => state.scim_entry(tenant, *kind, id)?.map(|_| later.clone()),
        // The change may have withdrawn a key.
        Put::Transmitter(new) => has_transmitter(&new.id)?
            .then(|| Put::Transmitter(Box::new(Transmitter { modified: revision, ..Transmitter::clone(new) }))),
        Put::NoTransmitter(id) => has_transmitter(id)?.then(|| later.clone()),
        Put::NoScimAlias(alias) => {
            (state.scim_alias(tenant, &alias.object)?.as_ref() == Some(alias)).then(|| later.clone())
        }
        // The deactivations and revocations of aliases are effects of their own.
        Put::ScimSettings(_)
        | Put::ScimResource(_)
        | Put::Signal(_)
        | Put::NoSignal(_)
        | Put::ScimAlias(_)
        | Put::DeactivationOwner(_) => None,
    })
}
