//! Remembers where the live rows of each due index begin.
//!
//! A due index is a queue: rows are deleted at its front. RocksDB keeps a tombstone for each until it compacts them, so
//! a scan from the start of the index would get slower with every grant that has ended.
//!
//! INVARIANT: outside a scan and a write, no live row of an index sorts before its floor.

use std::sync::{Mutex, MutexGuard};

use super::keys::Key;

/// The floors of the indexes that have been scanned.
#[derive(Default)]
pub(super) struct DueFloors {
    floors: Mutex<Vec<(Key, Vec<u8>)>>,
    /// Held for a whole scan. Writers never wait for it.
    scanning: Mutex<()>,
}

impl DueFloors {
    /// Runs `scan`, which must return the first live rows from the given key up to `end`, and raises the floor to them.
    pub(super) fn scan<E>(
        &self,
        prefix: &Key,
        end: &[u8],
        scan: impl FnOnce(&[u8]) -> Result<Vec<Box<[u8]>>, E>,
    ) -> Result<Vec<Box<[u8]>>, E> {
        let _scanning = self.scanning.lock().expect("INVARIANT: a scan does not panic");
        // While the scan runs, the floor records only the rows that are written meanwhile, which the scan may miss.
        let from = self.change(prefix, |floor| std::mem::replace(floor, prefix.end_of_prefix()));
        let keys = if *from < *end { scan(&from) } else { Ok(Vec::new()) };
        let reached: &[u8] = match &keys {
            Ok(keys) => keys.first().map_or(end.max(&from), |first| first),
            Err(_) => &from,
        };
        self.change(prefix, |floor| lower(floor, reached));
        keys
    }

    /// Accounts for rows that have just been written.
    pub(super) fn written<'a>(&self, keys: impl Iterator<Item = &'a Key>) {
        let mut floors = self.floors();
        for key in keys {
            if let Some((_, floor)) = floors.iter_mut().find(|(prefix, _)| key.begins_with(prefix)) {
                lower(floor, key.as_bytes());
            }
        }
    }

    fn change<R>(&self, prefix: &Key, change: impl FnOnce(&mut Vec<u8>) -> R) -> R {
        let mut floors = self.floors();
        let index = floors.iter().position(|(known, _)| known == prefix).unwrap_or_else(|| {
            floors.push((prefix.clone(), prefix.as_bytes().to_vec()));
            floors.len() - 1
        });
        change(&mut floors[index].1)
    }

    fn floors(&self) -> MutexGuard<'_, Vec<(Key, Vec<u8>)>> {
        self.floors.lock().expect("INVARIANT: nothing panics while holding the floors")
    }
}

fn lower(floor: &mut Vec<u8>, key: &[u8]) {
    if key < floor.as_slice() {
        *floor = key.to_vec();
    }
}

#[cfg(test)]
mod tests {
    use portcullis_model::{GroupId, Timestamp};

    use super::*;
    use crate::state::keys::Keys;
    use crate::state::table::Global;
    use crate::state::tables::grants::END_DUE;

    #[test]
    fn a_scan_starts_after_deleted_rows_and_before_every_live_one() {
        let (floors, prefix) = (DueFloors::default(), END_DUE.prefix(Keys { group: GroupId::FIRST }, Global));
        let at = |time| prefix.clone().time(Timestamp(time));
        // Scans up to `by`, and returns the key at which the scan started.
        let scan = |by, found: Result<Option<i64>, ()>, written: Option<i64>| {
            let mut started = None;
            let _ = floors.scan(&prefix, at(by).as_bytes(), |from| {
                started = Some(from.to_vec());
                floors.written(written.map(at).iter());
                found.map(|found| found.map(|time| at(time).as_bytes().into()).into_iter().collect())
            });
            started
        };
        let key = |time| Some(at(time).as_bytes().to_vec());
        assert_eq!(scan(10, Ok(Some(5)), None), Some(prefix.as_bytes().to_vec()));
        assert_eq!(scan(20, Ok(None), None), key(5));
        assert_eq!(scan(15, Ok(None), None), None);
        assert_eq!(scan(30, Err(()), None), key(20));
        assert_eq!(scan(30, Ok(None), Some(3)), key(20));
        assert_eq!(scan(40, Ok(None), None), key(3));
        floors.written([at(50), at(7)].iter());
        assert_eq!(scan(60, Ok(None), None), key(7));
    }
}
