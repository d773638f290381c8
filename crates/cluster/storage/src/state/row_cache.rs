//! An in-memory row cache, for the rows that every command reads, the salts of recurring names, and the rows that the
//! current batch of entries has read.
//!
//! A command reads most of its rows more than once. For example, it checks that an ID is new when the command is
//! evaluated and again when the rows are written. Each RocksDB lookup costs microseconds, even for a row that does not
//! exist.
//!
//! INVARIANT: the cache matches RocksDB, except in rows that a pending write hides. Only the owner of the store reads
//! through it, and updates it with every batch that it writes.

use std::collections::HashMap;
use std::sync::Mutex;

use foldhash::fast::FixedState;

use super::keys::{self, Key};
use super::pending::{Known, Pending};
use super::tables;
use super::tables::audit::SALT;

/// The size limit of a batch's rows, which is enough for the largest deletion by filter.
const PASSING_BYTES_MAX: usize = 16 * 1_024 * 1_024;
/// The size limit of the common rows, in bytes.
const BYTES_MAX: usize = 4 * 1_024 * 1_024;
/// The size limit of the salts, which is enough for about 4,000 names.
const SALT_BYTES_MAX: usize = 256 * 1_024;

#[derive(Default)]
pub(super) struct RowCache {
    rows: Mutex<Rows>,
}

#[derive(Default)]
struct Rows {
    /// Rows that every command reads.
    lasting: Kept<BYTES_MAX>,
    /// Salts that were read and found. Most names, such as those of new resources, never recur, so a salt is not cached
    /// when it is written.
    salts: Kept<SALT_BYTES_MAX>,
    /// Rows read since the last batch was written.
    passing: Kept<PASSING_BYTES_MAX>,
}

/// Cached rows. `None` marks a row that is known not to exist. Beyond `MAX` bytes, all are dropped, and later reads
/// refill the cache.
#[derive(Default)]
struct Kept<const MAX: usize> {
    by_key: HashMap<Key, Option<Vec<u8>>, FixedState>,
    bytes: usize,
}

impl RowCache {
    pub(super) fn get(&self, key: &Key) -> Known<Vec<u8>> {
        let rows = self.lock();
        let by_key = if is_read_by_all(key) {
            &rows.lasting.by_key
        } else if is_salt(key) {
            &rows.salts.by_key
        } else {
            &rows.passing.by_key
        };
        match by_key.get(key) {
            Some(Some(value)) => Known::Row(value.clone()),
            Some(None) => Known::Absent,
            None => Known::Unknown,
        }
    }

    pub(super) fn put(&self, key: &Key, value: Option<&[u8]>) {
        let mut rows = self.lock();
        if is_read_by_all(key) {
            rows.lasting.put(key, value);
        } else if !is_salt(key) {
            rows.passing.put(key, value);
        } else if value.is_some() {
            rows.salts.put(key, value);
        }
    }

    /// Updates the cache after a batch has been written.
    pub(super) fn settle(&self, written: &Pending) {
        let mut rows = self.lock();
        rows.passing = Kept::default();
        if !written.dropped().is_empty() {
            *rows = Rows::default();
        }
        for (key, value) in written.rows() {
            if is_read_by_all(key) {
                rows.lasting.put(key, value);
            } else if is_salt(key) && rows.salts.by_key.contains_key(key) {
                // This is rare: only an erasure deletes a salt.
                rows.salts = Kept::default();
            }
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Rows> {
        self.rows.lock().expect("INVARIANT: nothing panics while holding the rows")
    }
}

impl<const MAX: usize> Kept<MAX> {
    fn put(&mut self, key: &Key, value: Option<&[u8]>) {
        let bytes = |value: Option<&[u8]>| key.as_bytes().len() + value.map_or(0, <[u8]>::len);
        if self.bytes + bytes(value) > MAX {
            *self = Self::default();
        }
        self.bytes += bytes(value);
        if let Some(old) = self.by_key.insert(key.clone(), value.map(<[u8]>::to_vec)) {
            self.bytes -= bytes(old.as_deref());
        }
    }
}

/// Whether a row belongs to one of the few tables that all kinds of commands read.
fn is_read_by_all(key: &Key) -> bool {
    tables::of(key.as_bytes()).is_some_and(|table| table.is_cached)
}

fn is_salt(key: &Key) -> bool {
    keys::tag(key.as_bytes()) == Some(SALT.info.tag)
}

#[cfg(test)]
mod tests {
    use portcullis_model::GroupId;

    use super::*;
    use crate::state::table::TableInfo;
    use crate::state::tables::grants::GRANT;
    use crate::state::tables::roles::ROLE;

    fn key(table: &TableInfo, name: &str) -> Key {
        Key::new(GroupId::FIRST, Some(&"t".parse().unwrap()), table.tag).text(name)
    }

    fn row(value: &[u8]) -> Known<Vec<u8>> {
        Known::Row(value.to_vec())
    }

    #[test]
    fn written_batch_updates_common_rows_and_evicts_the_rest() {
        let (hot, mut pending) = (RowCache::default(), Pending::default());
        let (role, absent, grant) = (key(&ROLE.info, "r"), key(&ROLE.info, "s"), key(&GRANT.info, "g"));
        for (key, value) in [(&role, Some(b"1".as_slice())), (&absent, None), (&grant, Some(b"2"))] {
            assert_eq!(hot.get(key), Known::Unknown);
            hot.put(key, value);
            assert_eq!(hot.get(key), value.map_or(Known::Absent, row));
        }
        pending.put(role.clone(), Some(b"3".to_vec()));
        pending.put(grant.clone(), Some(b"4".to_vec()));
        hot.settle(&pending);
        assert_eq!([&role, &absent, &grant].map(|key| hot.get(key)), [row(b"3"), Known::Absent, Known::Unknown]);
        let mut pending = Pending::default();
        pending.drop_all(Key::tenant(GroupId::FIRST, &"t".parse().unwrap()));
        pending.put(absent.clone(), Some(b"5".to_vec()));
        hot.settle(&pending);
        assert_eq!([&role, &absent].map(|key| hot.get(key)), [Known::Unknown, row(b"5")]);
    }

    #[test]
    fn salt_is_cached_from_its_first_read_until_it_changes() {
        let salt = |name| Key::new(GroupId::FIRST, None, SALT.info.tag).text(name);
        let (hot, mut pending) = (RowCache::default(), Pending::default());
        hot.put(&salt("known"), Some(b"1"));
        hot.put(&salt("new"), None);
        pending.put(salt("new"), Some(b"2".to_vec()));
        hot.settle(&pending);
        assert_eq!(["known", "new"].map(|name| hot.get(&salt(name))), [row(b"1"), Known::Unknown]);
        pending.put(salt("known"), None);
        hot.settle(&pending);
        assert_eq!(hot.get(&salt("known")), Known::Unknown);
    }

    #[test]
    fn cache_size_is_bounded() {
        let hot = RowCache::default();
        let large = vec![0; BYTES_MAX / 3];
        for name in ["a", "b", "c"] {
            hot.put(&key(&ROLE.info, name), Some(&large));
        }
        assert!(hot.lock().lasting.bytes <= BYTES_MAX);
        let known = |name| hot.get(&key(&ROLE.info, name)) != Known::Unknown;
        assert_eq!(["a", "b", "c"].map(known), [false, false, true]);
        hot.put(&key(&ROLE.info, "c"), None);
        assert_eq!(hot.lock().lasting.bytes, key(&ROLE.info, "c").as_bytes().len());
    }
}
