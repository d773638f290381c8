//! SCIM settings, users and groups, transmitters and the events that they sent.
//!
//! SCIM pages by offset, so the entries of a kind have the positions from 0 to their count. Deleting one moves the last into its
//! place. A page and the total therefore cost the same at any size.

use std::collections::BTreeSet;

use portcullis_machine::Read;
use portcullis_machine::idp::{
    Alias, Entry, Kind as EntryKind, Lookup, Owner, Put, Received, Records, ScimSettings, Transmitter,
};
use portcullis_model::{Label, Object, RelationName, Subject, TenantId, Timestamp, TypeName, escape_id};

use super::InUse;
use super::deactivations::DEACTIVATION_OWNER;
use super::relationships::{KEPT_MARK, TUPLE, TUPLE_BY_SUBJECT, qualifier};
use crate::state::batch::Batch;
use crate::state::erasure::{ErasureAction, Row};
use crate::state::keys::{Key, texts};
use crate::state::latest::LatestReader;
use crate::state::reads::{Reads, StoreError, decode};
use crate::state::source::{Page, Source};
use crate::state::table::{Erase, Index, Kind, Meter, Table, key_type, tables};

tables! {
    /// A tenant's SCIM settings, while SCIM is enabled.
    #[kept(Live)]
    SCIM_SETTINGS: Table<TenantId, (), ScimSettings> = Table::new(0xa0, Kind::Hashed, Erase::Skip);
    /// Users and groups by ID.
    #[kept(Live)]
    SCIM_ENTRY: Table<TenantId, (EntryKind, Label), Entry> =
        Table::new(0xa1, Kind::Hashed, Erase::With(erase)).metered(Meter::Bytes)
        // Only tables that are loaded are measured at startup.
        .loaded_by(|_, _, _, _| Ok(()));
    /// Users and groups by object, name, external ID and email address.
    #[kept(Live)]
    SCIM_LOOKUP: Index<((EntryKind, Lookup), Label)> = Table::index(0xa2);
    /// The ID at each position.
    #[kept(Live)]
    SCIM_ORDER: Table<TenantId, (EntryKind, u64), Label> = Table::new(0xa3, Kind::Hashed, Erase::Skip);
    /// The position of each ID.
    #[kept(Live)]
    SCIM_POSITION: Table<TenantId, (EntryKind, Label), u64> = Table::new(0xa4, Kind::Hashed, Erase::Skip);
    /// The number of users and of groups.
    #[kept(Live)]
    SCIM_COUNT: Table<TenantId, EntryKind, u64> = Table::new(0xa5, Kind::Hashed, Erase::Skip);
    #[kept(Live)]
    TRANSMITTER: Table<TenantId, Label, Transmitter> = Table::new(0xa6, Kind::Hashed, Erase::Skip);
    /// Applied events. They are not metered, because they must be accepted when a tenant is over its quota.
    #[kept(Limit("the greatest age of an accepted event"))]
    RECEIVED: Table<TenantId, EventHash, ()> = Table::new(0xa7, Kind::Hashed, Erase::Skip);
    /// Applied events by the time at which they were issued.
    #[kept(Limit("the greatest age of an accepted event"))]
    RECEIVED_BY_AGE: Table<TenantId, (Timestamp, EventHash), Received> = Table::new(0xa8, Kind::Hashed, Erase::Skip);
    /// The other names of users. They are not metered, because a deactivation adds them.
    #[kept(Live)]
    SCIM_ALIAS: Table<TenantId, Object, Alias> = Table::new(0xa9, Kind::Hashed, Erase::With(erase_alias));
    /// The same aliases by user.
    #[kept(Live)]
    SCIM_ALIAS_BY_USER: Table<TenantId, (Label, Object), Alias> = Table::new(0xaa, Kind::Hashed, Erase::With(erase_alias));
}

/// The hash of an event as a key.
pub(crate) enum EventHash {}

key_type!(EventHash, &'a [u8; 32], |key, hash| key.bytes(hash));
key_type!(EntryKind, EntryKind, |key, kind| key.text(kind.as_str()));
// An attribute may contain the zero byte that ends a string in a key.
key_type!(Lookup, &'a Lookup, |key, lookup| match lookup {
    Lookup::Object(object) => key.text("object").object(object),
    Lookup::Name(name) => key.text("name").text(&escape_id(name)),
    Lookup::ExternalId(id) => key.text("external").text(&escape_id(id)),
    Lookup::Email(address) => key.text("email").text(&escape_id(address)),
});

impl LatestReader {
    /// Returns a tenant's SCIM settings, if SCIM is enabled.
    pub fn scim_settings(&self, tenant: &TenantId) -> Result<Option<ScimSettings>, StoreError> {
        self.rows.get(&SCIM_SETTINGS, tenant, ())
    }

    pub fn scim_entry(&self, tenant: &TenantId, kind: EntryKind, id: &Label) -> Result<Option<Entry>, StoreError> {
        self.rows.get(&SCIM_ENTRY, tenant, (kind, id))
    }

    pub fn scim_alias(&self, tenant: &TenantId, object: &Object) -> Result<Option<Alias>, StoreError> {
        self.rows.get(&SCIM_ALIAS, tenant, object)
    }

    /// Returns the other names of a user.
    pub fn scim_aliases(&self, tenant: &TenantId, user: &Label) -> Result<Vec<Object>, StoreError> {
        let aliases = self.rows.page_under(&SCIM_ALIAS_BY_USER, tenant, user, None, usize::MAX)?.items;
        Ok(aliases.into_iter().map(|alias| alias.object).collect())
    }

    pub fn scim_count(&self, tenant: &TenantId, kind: EntryKind) -> Result<u64, StoreError> {
        Ok(self.rows.get(&SCIM_COUNT, tenant, kind)?.unwrap_or_default())
    }

    /// Returns the user or group at a position, which must be less than their number.
    pub fn scim_entry_at(&self, tenant: &TenantId, kind: EntryKind, position: u64) -> Result<Entry, StoreError> {
        let id = self.rows.require(&SCIM_ORDER, tenant, (kind, position))?;
        self.rows.require(&SCIM_ENTRY, tenant, (kind, &id))
    }

    /// Returns the IDs of the users or groups that a lookup finds, in order.
    pub fn scim_ids(&self, tenant: &TenantId, kind: EntryKind, lookup: &Lookup) -> Result<Vec<Label>, StoreError> {
        Ok(self.endings(&SCIM_LOOKUP.under(self.rows.keys(), tenant, (kind, lookup)), None, usize::MAX)?.items)
    }

    /// Lists a group's members. Here and below, a membership that an offboarding kept counts as absent.
    pub fn scim_members(
        &self,
        tenant: &TenantId,
        group: &Object,
        relation: &RelationName,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Subject>, StoreError> {
        let of_group = TUPLE.prefix(self.rows.keys(), tenant).text(group.object_type.as_str()).text(group.key.as_str());
        let prefix = of_group.text(relation.as_str());
        self.rows.scan(&prefix, after, max, |key, value| {
            (!qualifier(key, value)?.is_kept()).then(|| ending(key, prefix.as_bytes().len())).transpose()
        })
    }

    pub fn scim_parents(
        &self,
        tenant: &TenantId,
        member: &Subject,
        object_type: &TypeName,
        relation: &RelationName,
    ) -> Result<Vec<Object>, StoreError> {
        let of_member = TUPLE_BY_SUBJECT.prefix(self.rows.keys(), tenant).subject(member).text(relation.as_str());
        let skip = of_member.as_bytes().len();
        let prefix = of_member.beginning(object_type.as_str()).beginning(":");
        Ok(self
            .rows
            .scan(&prefix, None, usize::MAX, |key, mark| (mark != KEPT_MARK).then(|| ending(key, skip)).transpose())?
            .items)
    }

    /// Lists the usersets of any type and relation that have `member` as a direct subject.
    pub fn scim_usersets(
        &self,
        tenant: &TenantId,
        member: &Subject,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<Subject>, StoreError> {
        let prefix = TUPLE_BY_SUBJECT.prefix(self.rows.keys(), tenant).subject(member);
        self.rows.scan(&prefix, after, max, |key, mark| {
            if mark == KEPT_MARK {
                return Ok(None);
            }
            let parts = texts(key, prefix.as_bytes().len());
            let [relation, object] = parts[..] else { return Err(StoreError::malformed(key)) };
            format!("{object}#{relation}").parse::<Subject>().map(Some).map_err(|_| StoreError::malformed(key))
        })
    }

    pub fn is_stored(
        &self,
        tenant: &TenantId,
        relationship: &portcullis_model::Relationship,
    ) -> Result<bool, StoreError> {
        Ok(self.rows.raw(&TUPLE.key(self.rows.keys(), tenant, relationship))?.is_some())
    }

    /// Returns a tenant's transmitters, ordered by ID.
    pub fn transmitters(&self, tenant: &TenantId) -> Result<Vec<Transmitter>, StoreError> {
        self.rows.all(&TRANSMITTER, tenant)
    }

    /// Returns whether an event has been applied.
    pub fn is_received(&self, tenant: &TenantId, event: &[u8; 32]) -> Result<bool, StoreError> {
        Ok(self.rows.get(&RECEIVED, tenant, event)?.is_some())
    }

    /// Parses the string that follows `prefix` in each key.
    fn endings<T: std::str::FromStr>(
        &self,
        prefix: &Key,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<T>, StoreError> {
        self.rows.scan(prefix, after, max, |key, _| ending(key, prefix.as_bytes().len()).map(Some))
    }
}

fn ending<T: std::str::FromStr>(key: &[u8], skip: usize) -> Result<T, StoreError> {
    texts(key, skip).first().and_then(|text| text.parse().ok()).ok_or_else(|| StoreError::malformed(key))
}

impl Records for Reads {
    fn scim_settings(&self, tenant: &TenantId) -> Read<Option<ScimSettings>> {
        Ok(self.get(&SCIM_SETTINGS, tenant, ())?)
    }

    fn scim_entry(&self, tenant: &TenantId, kind: EntryKind, id: &Label) -> Read<Option<Entry>> {
        Ok(self.get(&SCIM_ENTRY, tenant, (kind, id))?)
    }

    fn scim_id(&self, tenant: &TenantId, kind: EntryKind, lookup: &Lookup) -> Read<Option<Label>> {
        Ok(self.last_texts(&SCIM_LOOKUP.under(self.keys, tenant, (kind, lookup))).next().transpose()?)
    }

    fn recorded_owner(&self, tenant: &TenantId, subject: &Object) -> Read<Option<Owner>> {
        Ok(self.get(&DEACTIVATION_OWNER, tenant, subject)?.map(|row| row.owner))
    }

    fn scim_alias(&self, tenant: &TenantId, object: &Object) -> Read<Option<Alias>> {
        Ok(self.get(&SCIM_ALIAS, tenant, object)?)
    }

    fn transmitters(&self, tenant: &TenantId) -> Read<Vec<Transmitter>> {
        Ok(self.all(&TRANSMITTER, tenant)?)
    }

    fn is_received(&self, tenant: &TenantId, event: &[u8; 32]) -> Read<bool> {
        Ok(self.has(&RECEIVED, tenant, event)?)
    }

    fn oldest_received(&self, tenant: &TenantId, max: usize) -> Read<Vec<Received>> {
        Ok(self.page(&RECEIVED_BY_AGE, tenant, None, max)?.items)
    }
}

impl Batch<'_> {
    pub(super) fn write_idp(&mut self, tenant: &TenantId, put: &Put) -> Result<(), StoreError> {
        match put {
            Put::ScimSettings(settings) => self.put(&SCIM_SETTINGS, tenant, (), settings),
            Put::NoScimSettings => self.delete(&SCIM_SETTINGS, tenant, ()),
            Put::ScimResource(entry) => self.write_entry(tenant, entry.kind(), &entry.id, Some(entry)),
            Put::NoScimResource { kind, id } => self.write_entry(tenant, *kind, id, None),
            Put::Transmitter(transmitter) => self.put(&TRANSMITTER, tenant, &transmitter.id, transmitter),
            Put::NoTransmitter(id) => self.delete(&TRANSMITTER, tenant, id),
            Put::ScimAlias(alias) => self.write_alias(tenant, &alias.object, Some(alias)),
            Put::DeactivationOwner(row) => self.put(&DEACTIVATION_OWNER, tenant, &row.subject, row),
            Put::NoScimAlias(alias) => self.write_alias(tenant, &alias.object, None),
            Put::Signal(received) => {
                self.put(&RECEIVED, tenant, &received.event, &())?;
                self.put(&RECEIVED_BY_AGE, tenant, (received.issued, &received.event), received)
            }
            Put::NoSignal(received) => {
                self.delete(&RECEIVED, tenant, &received.event)?;
                self.delete(&RECEIVED_BY_AGE, tenant, (received.issued, &received.event))
            }
        }
    }

    fn write_alias(&mut self, tenant: &TenantId, object: &Object, new: Option<&Alias>) -> Result<(), StoreError> {
        if let Some(old) = self.reads.get(&SCIM_ALIAS, tenant, object)? {
            self.delete(&SCIM_ALIAS_BY_USER, tenant, (&old.user, object))?;
        }
        if let Some(new) = new {
            self.put(&SCIM_ALIAS_BY_USER, tenant, (&new.user, object), new)?;
        }
        self.put_or_delete(&SCIM_ALIAS, tenant, object, new)
    }

    /// Deletes a user or a group, given its row.
    pub(in crate::state) fn delete_entry_row(
        &mut self,
        tenant: &TenantId,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StoreError> {
        let entry: Entry = decode(key, value)?;
        self.write_entry(tenant, entry.kind(), &entry.id, None)
    }

    fn write_entry(
        &mut self,
        tenant: &TenantId,
        kind: EntryKind,
        id: &Label,
        new: Option<&Entry>,
    ) -> Result<(), StoreError> {
        let keys = self.keys;
        let old = self.reads.get(&SCIM_ENTRY, tenant, (kind, id))?;
        let index_keys = |entry: Option<&Entry>| -> BTreeSet<Key> {
            let lookups = entry.map_or_default(Entry::lookups);
            lookups.iter().map(|lookup| SCIM_LOOKUP.key(keys, tenant, ((kind, lookup), id))).collect()
        };
        self.reindex(&index_keys(old.as_ref()), &index_keys(new));
        if old.is_some() != new.is_some() {
            let count = self.reads.get(&SCIM_COUNT, tenant, kind)?.unwrap_or_default();
            if new.is_some() {
                self.set_position(tenant, kind, id, count)?;
                self.put(&SCIM_COUNT, tenant, kind, &(count + 1))?;
            } else {
                let hole = self.reads.require(&SCIM_POSITION, tenant, (kind, id))?;
                let end = count.saturating_sub(1);
                let last = self.reads.require(&SCIM_ORDER, tenant, (kind, end))?;
                self.set_position(tenant, kind, &last, hole)?;
                self.delete(&SCIM_ORDER, tenant, (kind, end))?;
                self.delete(&SCIM_POSITION, tenant, (kind, id))?;
                self.put(&SCIM_COUNT, tenant, kind, &end)?;
            }
        }
        self.put_or_delete(&SCIM_ENTRY, tenant, (kind, id), new)
    }

    fn set_position(
        &mut self,
        tenant: &TenantId,
        kind: EntryKind,
        id: &Label,
        position: u64,
    ) -> Result<(), StoreError> {
        self.put(&SCIM_ORDER, tenant, (kind, position), id)?;
        self.put(&SCIM_POSITION, tenant, (kind, id), &position)
    }
}

/// Some identity providers never delete a user, so an erasure deletes one that is inactive.
fn erase(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let entry: Entry = decode(row.key, row.value)?;
    let tenant = row.tenant();
    Ok(if entry.object != *row.erasure.subject() {
        ErasureAction::Stays
    } else if entry.is_active && row.reads.has(&SCIM_SETTINGS, &tenant, ())? {
        ErasureAction::InUse(InUse::Provisioned(tenant, entry.kind(), entry.id))
    } else {
        ErasureAction::Goes
    })
}

/// The attributes of a user contain its present name, and go only with its object.
fn erase_alias(row: &Row<'_>) -> Result<ErasureAction, StoreError> {
    let alias: Alias = decode(row.key, row.value)?;
    let tenant = row.tenant();
    if alias.object != *row.erasure.subject() {
        return Ok(ErasureAction::Stays);
    }
    let user = row.reads.get(&SCIM_ENTRY, &tenant, (EntryKind::User, &alias.user))?;
    Ok(user
        .map_or(ErasureAction::Goes, |user| ErasureAction::InUse(InUse::Alias(tenant, Box::new(alias), user.object))))
}
