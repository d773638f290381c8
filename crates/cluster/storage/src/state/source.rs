//! The generic reader of typed tables.
//!
//! A [`Source`] supplies rows: the writer's view, a snapshot of the latest rows, or the state at an earlier revision.
//! Each feature defines its public reads once, on [`TableReader`], for any source.

use portcullis_model::TenantId;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::cursor::Seekable;
use super::keys::{Key, Keys};
use super::reads::{RawRow, StoreError, decode};
use super::table::{KeyType, Scope, Table};

/// A reader of records and lists. Every method blocks on disk I/O.
#[derive(Clone, Debug)]
pub struct TableReader<R> {
    pub(super) rows: R,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Page<T> {
    /// The items, in order.
    pub items: Vec<T>,
    /// The cursor for the next page, if there is one. Opaque to API clients.
    pub next: Option<Vec<u8>>,
}

/// A source of rows. A historical source is accurate only for tables that keep history.
pub trait Source {
    type Error: From<StoreError>;

    fn keys(&self) -> Keys;

    fn read<V: DeserializeOwned>(&self, key: &Key) -> Result<Option<V>, Self::Error>;

    /// Runs a read that combines several ranges, on one consistent set of rows.
    fn seekable<T>(&self, read: impl FnOnce(&dyn Seekable) -> Result<T, StoreError>) -> Result<T, Self::Error>;

    /// Returns a page of the rows with a key prefix. `item` maps a key and value to an item, or to `None` to skip it.
    fn scan<T>(
        &self,
        prefix: &Key,
        after: Option<&[u8]>,
        max: usize,
        item: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
    ) -> Result<Page<T>, Self::Error>;

    fn get<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        key: K::Ref<'_>,
    ) -> Result<Option<V>, Self::Error> {
        self.read(&table.key(self.keys(), scope, key))
    }

    /// Reads a row that must exist, because an index or another row refers to it.
    fn require<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        key: K::Ref<'_>,
    ) -> Result<V, Self::Error> {
        let key = table.key(self.keys(), scope, key);
        Ok(self.read(&key)?.ok_or_else(|| StoreError::malformed(key.as_bytes()))?)
    }

    /// Returns a page of a table's values, in key order.
    fn page<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<V>, Self::Error> {
        self.page_where(table, scope, after, max, |_| true)
    }

    /// Returns a page of the values that satisfy `predicate`, in key order.
    fn page_where<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
        after: Option<&[u8]>,
        max: usize,
        predicate: impl Fn(&V) -> bool,
    ) -> Result<Page<V>, Self::Error> {
        let prefix = table.prefix(self.keys(), scope);
        self.scan(&prefix, after, max, |key, value| Ok(Some(decode(key, value)?).filter(&predicate)))
    }

    /// Returns a page of the values that share the first part of their key, in key order.
    fn page_under<A: KeyType, B: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<TenantId, (A, B), V>,
        tenant: &TenantId,
        first: A::Ref<'_>,
        after: Option<&[u8]>,
        max: usize,
    ) -> Result<Page<V>, Self::Error> {
        self.scan(&table.under(self.keys(), tenant, first), after, max, |key, value| decode(key, value).map(Some))
    }

    /// Returns all values of a small table, in key order.
    fn all<S: Scope, K: KeyType, V: Serialize + DeserializeOwned>(
        &self,
        table: &Table<S, K, V>,
        scope: S::Ref<'_>,
    ) -> Result<Vec<V>, Self::Error> {
        Ok(self.page(table, scope, None, usize::MAX)?.items)
    }
}

/// Collects the first page of items from `rows`. The cursor omits `prefix`, which all rows share.
pub(super) fn first_page<T>(
    rows: impl Iterator<Item = Result<RawRow, StoreError>>,
    prefix: &Key,
    max: usize,
    item: impl Fn(&[u8], &[u8]) -> Result<Option<T>, StoreError>,
) -> Result<Page<T>, StoreError> {
    let mut items = Vec::new();
    let mut last: Option<Box<[u8]>> = None;
    for row in rows {
        let (key, value) = row?;
        let Some(item) = item(&key, &value)? else { continue };
        if items.len() == max {
            return Ok(Page { items, next: last.map(|key| key[prefix.as_bytes().len()..].to_vec()) });
        }
        items.push(item);
        last = Some(key);
    }
    Ok(Page { items, next: None })
}
