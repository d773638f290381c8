//! The change from one configuration to another, as one request.

use std::collections::BTreeMap;

use anyhow::anyhow;
use portcullis_client::v1;
use portcullis_machine::Command;
use portcullis_model::{EntitlementId, Revision, SeparationId};
use portcullis_schema::compile;
use portcullis_wire as wire;

use super::sandbox::Sandbox;
use super::{Configuration, Entitlement, Separation, unmanaged};

/// Returns what a tenant has once `declared` is applied to `stored`. A schema cannot be deleted.
pub(super) fn target(stored: &Configuration, declared: Configuration, prune: bool) -> Configuration {
    let mut target = stored.clone();
    if prune {
        unmanaged::retain(&mut target.roles, &declared.unmanaged);
        let tokens = stored.roles.iter().filter(|(id, role)| unmanaged::is_fencing_token(id, role));
        target.roles.extend(tokens.map(|(id, role)| (id.clone(), role.clone())));
        unmanaged::retain(&mut target.entitlements, &declared.unmanaged);
        unmanaged::retain(&mut target.separations, &declared.unmanaged);
        unmanaged::retain(&mut target.routes, &declared.unmanaged);
    }
    let is_stored = |text: &String| stored.schema.as_ref().is_some_and(|old| compile(old).ok() == compile(text).ok());
    target.schema = declared.schema.filter(|text| !is_stored(text)).or_else(|| stored.schema.clone());
    target.roles.extend(declared.roles);
    target.entitlements.extend(declared.entitlements);
    target.separations.extend(declared.separations);
    target.routes.extend(declared.routes);
    unmanaged::detach_heirs(&mut target.roles, &declared.unmanaged);
    target
}

/// Returns the request that names the items which differ.
pub(super) fn request(old: &Configuration, new: &Configuration) -> v1::ApplyConfigurationRequest {
    let roles = changed(&old.roles, &new.roles).map(|(id, role)| v1::ConfiguredRole {
        id: id.to_string(),
        permissions: texts(&role.permissions),
        inherits: texts(&role.inherits),
        elevated_only: role.elevated_only,
    });
    let entitlements =
        changed(&old.entitlements, &new.entitlements).map(|(id, it)| entitlement(id.clone(), it.clone()));
    let separations = changed(&old.separations, &new.separations).map(|(id, it)| separation(id.clone(), it.clone()));
    v1::ApplyConfigurationRequest {
        schema: if new.schema == old.schema { None } else { new.schema.clone() },
        roles: roles.collect(),
        delete_roles: texts(removed(&old.roles, &new.roles)),
        entitlements: entitlements.collect(),
        delete_entitlements: texts(removed(&old.entitlements, &new.entitlements)),
        separations: separations.collect(),
        delete_separations: texts(changed(&new.separations, &old.separations).map(|(id, _)| id)),
        routes: changed(&old.routes, &new.routes).map(|(_, route)| wire::wire_route(route.clone())).collect(),
        delete_routes: texts(removed(&old.routes, &new.routes)),
        ..v1::ApplyConfigurationRequest::default()
    }
}

/// Makes the change in a sandbox, as a cluster would.
pub(in crate::command) fn rehearse(
    sandbox: &mut Sandbox,
    old: &Configuration,
    new: &Configuration,
) -> anyhow::Result<()> {
    let command = portcullis_service::configuration_command(&request(old, new))?;
    sandbox.write(Command::ApplyConfiguration(Box::new(command)))?.map(drop).map_err(|refusal| anyhow!("{refusal}"))
}

pub(super) fn changed<'a, K: Ord, V: PartialEq>(
    old: &'a BTreeMap<K, V>,
    new: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = (&'a K, &'a V)> {
    new.iter().filter(|(id, item)| old.get(id) != Some(item))
}

pub(super) fn removed<'a, K: Clone + Ord, V>(
    old: &'a BTreeMap<K, V>,
    new: &'a BTreeMap<K, V>,
) -> impl Iterator<Item = K> + 'a {
    old.keys().filter(|id| !new.contains_key(id)).cloned()
}

pub(super) fn entitlement(id: EntitlementId, Entitlement { policy, strict }: Entitlement) -> v1::Entitlement {
    let whole = portcullis_model::Entitlement { id, policy, created: Revision(0), modified: Revision(0) };
    v1::Entitlement { strict: Some(strict), ..wire::wire_entitlement(&whole) }
}

pub(super) fn separation(id: SeparationId, Separation { roles, max, kind }: Separation) -> v1::Separation {
    wire::wire_separation(&portcullis_model::Separation { id, roles, most: max, kind, created: Revision(0) })
}

pub(super) fn texts(items: impl IntoIterator<Item = impl ToString>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}
