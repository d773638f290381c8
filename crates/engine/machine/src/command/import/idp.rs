//! Validates the imported records about identity providers.

use super::Defect;
use super::validate::Importer;
use crate::command::{Context, Stop};
use crate::idp::{Alias, Entry, Kind, Lookup, Ownership, Put, ScimSettings, TRANSMITTERS_MAX, Transmitter};
use crate::{Effect, State};

impl<S: State> Importer<'_, S> {
    pub(super) fn scim_settings(&mut self, settings: &ScimSettings) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require(state.scim_settings(tenant)?.is_none(), Defect::Repeated)?;
        self.effects.push(Put::ScimSettings(Box::new(settings.clone())).in_tenant(tenant));
        Ok(())
    }

    pub(super) fn scim_resource(&mut self, entry: &Entry) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        self.require(state.scim_entry(tenant, entry.kind(), &entry.id)?.is_none(), Defect::Repeated)?;
        for lookup in entry.lookups().iter().filter(|lookup| lookup.is_unique()) {
            let has_it = |effect: &Effect| {
                matches!(effect, Effect::Idp { put: Put::ScimResource(other), .. }
                    if other.kind() == entry.kind() && other.lookups().contains(lookup))
            };
            let is_taken = self.effects.iter().any(has_it) || state.scim_id(tenant, entry.kind(), lookup)?.is_some();
            self.require(!is_taken, Defect::Repeated)?;
        }
        if !entry.is_active && state.scim_settings(tenant)?.is_some() {
            self.require(state.deactivation(tenant, &entry.object)?.is_some(), Defect::NotDeactivated)?;
        }
        self.effects.push(Put::ScimResource(Box::new(Entry { modified: revision, ..entry.clone() })).in_tenant(tenant));
        Ok(())
    }

    pub(super) fn scim_alias(&mut self, alias: &Alias) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        let is_taken = state.scim_alias(tenant, &alias.object)?.is_some()
            || state.scim_id(tenant, Kind::User, &Lookup::Object(alias.object.clone()))?.is_some();
        self.require(!is_taken, Defect::Repeated)?;
        self.effects.push(Put::ScimAlias(alias.clone()).in_tenant(tenant));
        Ok(())
    }

    pub(super) fn deactivation_owner(&mut self, ownership: &Ownership) -> Result<(), Stop> {
        let Context { state, tenant, .. } = *self.context;
        self.require(state.deactivation(tenant, &ownership.subject)?.is_some(), Defect::NotDeactivated)?;
        self.require(state.recorded_owner(tenant, &ownership.subject)?.is_none(), Defect::Repeated)?;
        self.effects.push(Put::DeactivationOwner(ownership.clone()).in_tenant(tenant));
        Ok(())
    }

    pub(super) fn transmitter(&mut self, transmitter: &Transmitter) -> Result<(), Stop> {
        let Context { state, tenant, revision, .. } = *self.context;
        let known = state.transmitters(tenant)?;
        self.require(known.iter().all(|other| other.id != transmitter.id), Defect::Repeated)?;
        self.require(known.len() < TRANSMITTERS_MAX, Defect::TooLarge)?;
        let transmitter = Box::new(Transmitter { modified: revision, ..transmitter.clone() });
        self.effects.push(Put::Transmitter(transmitter).in_tenant(tenant));
        Ok(())
    }
}
