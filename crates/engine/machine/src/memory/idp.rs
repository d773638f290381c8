//! The records about identity providers in the reference state.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_model::{Label, Object, TenantId};

use super::Memory;
use crate::Read;
use crate::idp::{Alias, Entry, Kind, Lookup, Owner, Put, Received, Records, ScimSettings, Transmitter};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Idp {
    settings: Option<ScimSettings>,
    entries: BTreeMap<(Kind, Label), Entry>,
    aliases: BTreeMap<Object, Alias>,
    pub(super) owners: BTreeMap<Object, Owner>,
    transmitters: BTreeMap<Label, Transmitter>,
    pub(super) received: BTreeSet<Received>,
}

impl Idp {
    pub(super) fn put(&mut self, put: &Put) {
        match put.clone() {
            Put::ScimSettings(settings) => self.settings = Some(*settings),
            Put::NoScimSettings => self.settings = None,
            Put::ScimResource(entry) => drop(self.entries.insert((entry.kind(), entry.id.clone()), *entry)),
            Put::NoScimResource { kind, id } => drop(self.entries.remove(&(kind, id))),
            Put::Transmitter(transmitter) => drop(self.transmitters.insert(transmitter.id.clone(), *transmitter)),
            Put::NoTransmitter(id) => drop(self.transmitters.remove(&id)),
            Put::Signal(received) => drop(self.received.insert(received)),
            Put::NoSignal(received) => drop(self.received.remove(&received)),
            Put::ScimAlias(alias) => drop(self.aliases.insert(alias.object.clone(), alias)),
            Put::DeactivationOwner(row) => drop(self.owners.insert(row.subject, row.owner)),
            Put::NoScimAlias(alias) => drop(self.aliases.remove(&alias.object)),
        }
    }
}

impl Memory {
    fn idp(&self, tenant: &TenantId) -> impl Iterator<Item = &Idp> {
        self.contents(tenant).map(|contents| &contents.idp).into_iter()
    }
}

impl Records for Memory {
    fn scim_settings(&self, tenant: &TenantId) -> Read<Option<ScimSettings>> {
        Ok(self.idp(tenant).find_map(|idp| idp.settings.clone()))
    }

    fn scim_entry(&self, tenant: &TenantId, kind: Kind, id: &Label) -> Read<Option<Entry>> {
        Ok(self.idp(tenant).find_map(|idp| idp.entries.get(&(kind, id.clone())).cloned()))
    }

    fn scim_id(&self, tenant: &TenantId, kind: Kind, lookup: &Lookup) -> Read<Option<Label>> {
        let mut entries = self.idp(tenant).flat_map(|idp| idp.entries.values());
        Ok(entries.find(|entry| entry.kind() == kind && entry.lookups().contains(lookup)).map(|entry| entry.id.clone()))
    }

    fn scim_alias(&self, tenant: &TenantId, object: &Object) -> Read<Option<Alias>> {
        Ok(self.idp(tenant).find_map(|idp| idp.aliases.get(object).cloned()))
    }

    fn recorded_owner(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Owner>> {
        Ok(self.idp(tenant).find_map(|idp| idp.owners.get(subject).copied()))
    }

    fn transmitters(&self, tenant: &TenantId) -> Read<Vec<Transmitter>> {
        Ok(self.idp(tenant).flat_map(|idp| idp.transmitters.values().cloned()).collect())
    }

    fn is_received(&self, tenant: &TenantId, event: &[u8; 32]) -> Read<bool> {
        Ok(self.idp(tenant).flat_map(|idp| &idp.received).any(|received| received.event == *event))
    }

    fn oldest_received(&self, tenant: &TenantId, max: usize) -> Read<Vec<Received>> {
        Ok(self.idp(tenant).flat_map(|idp| &idp.received).take(max).copied().collect())
    }
}
