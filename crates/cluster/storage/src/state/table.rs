//! Typed tables: the types with which each file in [`tables`](super::tables) declares its rows.
//!
//! A [`Table`] has a scope, a key type and a value type, so a row cannot be read or written with the wrong one. Code
//! that handles the rows of any table, such as hashing and erasure, uses the untyped [`TableInfo`].

use std::marker::PhantomData;

use portcullis_machine::erasure::Personal;
use portcullis_model::{
    AccessReviewId, EntitlementId, GrantId, IdempotencyKey, LockId, NodeId, Object, Revision, RoleId, SeparationId,
    Subject, TenantId, Timestamp, WebhookId,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::batch::Batch;
use super::erasure::{self, ErasureAction, Row};
use super::keys::{Key, Keys};
use super::reads::StoreError;
use crate::resident::{Resident, Usage};

/// Declares a feature's tables, each with its [`Retention`], and lists them in its `TABLES` for the registry.
macro_rules! tables {
    ($($(#[doc = $doc:literal])* #[kept($($kept:tt)+)] $name:ident: $kind:ty = $table:expr;)+) => {
        $($(#[doc = $doc])* pub(crate) static $name: $kind = {
            let mut table: $kind = $table;
            table.info.name = stringify!($name);
            table.info.retention = $crate::state::table::Retention::$($kept)+;
            table
        };)+
        pub(super) static TABLES: &[&$crate::state::table::TableInfo] = &[$(&$name.info),+];
    };
}
pub(super) use tables;

/// The rows with one key prefix. This is not a RocksDB column family. `S` is [`TenantId`] or [`Global`].
pub struct Table<S, K, V> {
    pub(super) info: TableInfo,
    /// The name of the row, if this is a single value in a shared table.
    name: Option<&'static str>,
    types: PhantomData<fn(S, K) -> V>,
}

/// A secondary index. Its rows are empty.
pub(super) type Index<K> = Table<TenantId, K, ()>;
/// An index of the items of all tenants by deadline.
pub(super) type DueIndex<I> = Table<Global, (Timestamp, TenantId, I), ()>;
/// A single global value.
pub(super) type Single<V> = Table<Global, (), V>;

/// The properties of a table that do not depend on its types.
#[derive(Clone, Copy)]
pub(crate) struct TableInfo {
    /// The byte that identifies the table in keys. Tags are stored on disk and must never be reused.
    pub(super) tag: u8,
    pub(super) name: &'static str,
    pub(super) retention: Retention,
    pub(super) kind: Kind,
    #[cfg(test)]
    pub(super) is_per_tenant: bool,
    pub(super) meter: Meter,
    pub(super) is_written_once: bool,
    pub(super) is_cached: bool,
    pub(super) load: Option<Load>,
    pub(super) erase: Erase,
    /// The cluster version from which `erase` applies.
    pub(super) erased_since: u32,
    /// Replaces the name in a value, for earlier versions.
    pub(super) rename_value: EraseRow,
    pub(super) rename_key: Option<RenameKey>,
    pub(super) on_rename: Option<OnRename>,
}

/// What bounds the number of a table's rows. A tenant's rows are also deleted with the tenant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Retention {
    /// A row is deleted when the thing that it describes ends.
    Live,
    /// The named setting or limit deletes old rows.
    Limit(&'static str),
    /// Rows are kept by design, for the given reason. If ordinary writes add to such a table, commands, checks and
    /// starts must read it through an index.
    Forever(&'static str),
}

/// Whether a table is part of the state hash, and whether it keeps history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Not hashed, because the rows are derived from hashed ones or are local to a replica.
    Unhashed,
    /// Part of the state hash.
    Hashed,
    /// Part of the state hash, and earlier versions are kept for historical reads.
    Versioned,
}

/// What a row contributes to its tenant's storage usage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Meter {
    Free,
    Bytes,
    /// Bytes and one relationship.
    Relationship,
    /// Bytes and one grant, but only while the grant is live, which the writer must check.
    LiveGrant,
}

/// How erasing a subject affects a table.
#[derive(Clone, Copy)]
pub(super) enum Erase {
    /// The rows contain no names, are derived from other tables, or are deleted by the last erasure step.
    Skip,
    /// The function decides for each current row. In earlier versions, a pseudonym replaces the name in the value.
    With(EraseRow),
}

type EraseRow = fn(&Row<'_>) -> Result<ErasureAction, StoreError>;
type RenameKey = fn(&Row<'_>) -> Result<Option<Key>, StoreError>;
/// Receives a row's key, old value and new value.
type OnRename = fn(&mut Batch<'_>, &TenantId, &Key, &[u8], &[u8]) -> Result<(), StoreError>;
/// Receives a row's key and value.
type Load = fn(&mut Resident, &TenantId, &[u8], &[u8]) -> Result<(), StoreError>;

impl<S: Scope, K: KeyType, V: Serialize + DeserializeOwned> Table<S, K, V> {
    /// Declares a table. It does not compile if erasure skips values that have personal data.
    pub(super) const fn new(tag: u8, kind: Kind, erase: Erase) -> Self
    where
        V: Personal + Clone,
    {
        assert!(V::IS_IMPERSONAL || matches!(erase, Erase::With(_)), "the values have personal data: erase them");
        let mut table = Self::opaque(tag, kind, erase);
        table.info.rename_value = erasure::rename_value::<V>;
        table
    }

    /// Declares a table of bytes or strings, whose meaning only `erase` knows. Its earlier versions are not erased.
    pub(super) const fn opaque(tag: u8, kind: Kind, erase: Erase) -> Self {
        let info = TableInfo {
            tag,
            name: "",
            retention: Retention::Live,
            kind,
            #[cfg(test)]
            is_per_tenant: S::IS_TENANT,
            meter: Meter::Free,
            is_written_once: false,
            is_cached: false,
            load: None,
            erase,
            erased_since: 0,
            rename_value: |_| Ok(ErasureAction::Stays),
            rename_key: None,
            on_rename: None,
        };
        Self { info, name: None, types: PhantomData }
    }

    /// Declares a secondary index.
    pub(super) const fn index(tag: u8) -> Self {
        Self::opaque(tag, Kind::Unhashed, Erase::Skip)
    }

    /// Counts the rows toward the tenant's storage usage.
    pub(super) const fn metered(mut self, meter: Meter) -> Self {
        self.info.meter = meter;
        self
    }

    /// Declares that rows are always new when written, so there is no old version to look up. Only an erasure changes
    /// them, and it has already read the old version.
    pub(super) const fn written_once(mut self) -> Self {
        self.info.is_written_once = true;
        self
    }

    /// Keeps the rows in the writer's cache, because all kinds of commands read them.
    pub(super) const fn cached(mut self) -> Self {
        self.info.is_cached = true;
        self
    }

    /// Adds each row to the in-memory index when a tenant is loaded, after its schema, roles and grants.
    pub(super) const fn loaded_by(mut self, load: Load) -> Self {
        self.info.load = Some(load);
        self
    }

    /// Declares that erasures before a cluster version skip the table.
    pub(super) const fn erased_since(mut self, version: u32) -> Self {
        self.info.erased_since = version;
        self
    }

    /// Declares that keys contain names. For an earlier version, the function returns the key with the pseudonym.
    pub(super) const fn key_renamed_by(mut self, rename: RenameKey) -> Self {
        self.info.rename_key = Some(rename);
        self
    }

    /// Sets what an erasure does to earlier versions, if replacing the name is not enough.
    pub(super) const fn erase_versions_with(mut self, erase: EraseRow) -> Self {
        self.info.rename_value = erase;
        self
    }

    /// Updates the usage, indexes or caches that are derived from a row when an erasure renames it.
    pub(super) const fn on_rename(mut self, update: OnRename) -> Self {
        self.info.on_rename = Some(update);
        self
    }

    /// Returns the key prefix of all rows in a scope.
    pub(super) fn prefix(&self, keys: Keys, scope: S::Ref<'_>) -> Key {
        let key = Key::new(keys.group, S::tenant(scope), self.info.tag);
        match self.name {
            Some(name) => key.text(name),
            None => key,
        }
    }

    pub(super) fn key(&self, keys: Keys, scope: S::Ref<'_>, key: K::Ref<'_>) -> Key {
        K::append(self.prefix(keys, scope), key)
    }
}

impl<A: KeyType, B: KeyType, V: Serialize + DeserializeOwned> Table<TenantId, (A, B), V> {
    /// Returns the key prefix of the rows that share the first part of their key.
    pub(super) fn under(&self, keys: Keys, tenant: &TenantId, first: A::Ref<'_>) -> Key {
        A::append(self.prefix(keys, tenant), first)
    }
}

impl Table<Global, String, ()> {
    /// Declares a single value with its own type, stored in this table under `name`.
    pub(super) const fn single<S, V>(&self, name: &'static str) -> Table<S, (), V> {
        Table { info: self.info, name: Some(name), types: PhantomData }
    }

    /// Declares rows with their own types, stored in this table under `name`.
    pub(super) const fn section<K, V>(&self, name: &'static str) -> Table<Global, K, V> {
        Table { info: self.info, name: Some(name), types: PhantomData }
    }
}

impl TableInfo {
    pub(super) fn is_hashed(&self) -> bool {
        self.kind != Kind::Unhashed
    }

    pub(super) fn keeps_history(&self) -> bool {
        self.kind == Kind::Versioned
    }

    pub(super) fn measure(&self, key: &[u8], value: &[u8]) -> Usage {
        let bytes = (key.len() + value.len()) as u64;
        match self.meter {
            Meter::Free => Usage::default(),
            Meter::Bytes => Usage { grants: 0, relationships: 0, bytes },
            Meter::Relationship => Usage { grants: 0, relationships: 1, bytes },
            Meter::LiveGrant => Usage { grants: 1, relationships: 0, bytes },
        }
    }
}

/// The owner of a table's rows.
pub trait Scope {
    #[cfg(test)]
    const IS_TENANT: bool;
    /// The argument that selects the owner.
    type Ref<'a>: Copy;
    fn tenant(scope: Self::Ref<'_>) -> Option<&TenantId>;
}

/// The scope of rows that belong to no tenant.
#[derive(Clone, Copy)]
pub(crate) struct Global;

impl Scope for Global {
    #[cfg(test)]
    const IS_TENANT: bool = false;
    type Ref<'a> = Self;
    fn tenant(_: Self::Ref<'_>) -> Option<&TenantId> {
        None
    }
}

impl Scope for TenantId {
    #[cfg(test)]
    const IS_TENANT: bool = true;
    type Ref<'a> = &'a Self;
    fn tenant(tenant: Self::Ref<'_>) -> Option<&TenantId> {
        Some(tenant)
    }
}

/// A type that is encoded in keys.
pub trait KeyType {
    /// The form in which it is passed.
    type Ref<'a>;
    fn append(key: Key, part: Self::Ref<'_>) -> Key;
}

/// Implements [`KeyType`], given the type, the form in which it is passed, and its encoding.
macro_rules! key_type {
    ($type:ty, $passed:ty, |$key:ident, $part:pat_param| $encoding:expr) => {
        impl $crate::state::table::KeyType for $type {
            type Ref<'a> = $passed;
            fn append($key: $crate::state::keys::Key, $part: Self::Ref<'_>) -> $crate::state::keys::Key {
                $encoding
            }
        }
    };
}
pub(super) use key_type;

key_type!((), (), |key, ()| key);
key_type!(u64, u64, |key, number| key.number(number));
key_type!(NodeId, NodeId, |key, node| key.number(node.0));
key_type!(Revision, Revision, |key, revision| key.number(revision.0));
key_type!(Timestamp, Timestamp, |key, time| key.time(time));
key_type!(String, &'a str, |key, text| key.text(text));
key_type!(Object, &'a Object, |key, object| key.object(object));
key_type!(Subject, &'a Subject, |key, subject| key.subject(subject));
key_type!(AccessReviewId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(EntitlementId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(GrantId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(IdempotencyKey, &'a Self, |key, id| key.text(id.as_str()));
key_type!(LockId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(RoleId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(SeparationId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(TenantId, &'a Self, |key, id| key.text(id.as_str()));
key_type!(WebhookId, &'a Self, |key, id| key.text(id.as_str()));

impl<A: KeyType, B: KeyType> KeyType for (A, B) {
    type Ref<'a> = (A::Ref<'a>, B::Ref<'a>);
    fn append(key: Key, (a, b): Self::Ref<'_>) -> Key {
        B::append(A::append(key, a), b)
    }
}

impl<A: KeyType, B: KeyType, C: KeyType> KeyType for (A, B, C) {
    type Ref<'a> = (A::Ref<'a>, B::Ref<'a>, C::Ref<'a>);
    fn append(key: Key, (a, b, c): Self::Ref<'_>) -> Key {
        C::append(B::append(A::append(key, a), b), c)
    }
}
