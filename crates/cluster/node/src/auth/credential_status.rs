//! A node's credential status: when its certificate expires, and when each API key was last used on it.
//!
//! Key usage is not replicated state. Each node records it in a local file, and the records are merged on request.

use std::cell::Cell;
use std::collections::HashMap;
use std::path::{Path, PathBuf};
use std::sync::RwLock;
use std::sync::atomic::{AtomicI64, Ordering};
use std::{fs, io};

use foldhash::fast::FixedState;
use futures::future::join_all;
use portcullis_consensus::NodeStatus;
use portcullis_model::{KeyId, Timestamp};
use portcullis_storage::codec;
use serde::{Deserialize, Serialize};

use crate::admin::recovery::Recovery;
use crate::facets::Auth;
use crate::internal::{Answer, Message};

/// The file in a node's data folder.
const FILE: &str = "key-uses";
/// The resolution of last-use times, and the minimum interval between file writes, in milliseconds.
const MINUTE_MS: i64 = 60_000;
const KEYS_MAX: usize = 100_000;

thread_local! {
    /// The last key and minute recorded on this thread. Most of a thread's calls come from a few callers.
    static LAST: Cell<Option<(KeyId, i64)>> = const { Cell::new(None) };
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CredentialStatus {
    pub(crate) certificate_ends: Option<Timestamp>,
    pub(crate) key_uses: Vec<(KeyId, Timestamp)>,
    /// The administrator recovery that it was started with.
    pub(crate) recovery: Option<Recovery>,
}

/// When keys were last used here.
#[derive(Debug, Default)]
pub(crate) struct Uses {
    path: PathBuf,
    /// At most [`KEYS_MAX`]. The least recently used make room, which is how revoked keys leave.
    by_key: RwLock<HashMap<KeyId, AtomicI64, FixedState>>,
    written_ms: AtomicI64,
    newest_ms: AtomicI64,
}

impl Uses {
    /// Loads the file from a data folder. An unreadable file is logged and ignored.
    pub(crate) fn read(data_dir: &Path) -> Self {
        let path = data_dir.join(FILE);
        let known: io::Result<Vec<(KeyId, Timestamp)>> = match fs::read(&path) {
            Ok(bytes) => codec::decode(&bytes).map_err(io::Error::other),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(error),
        };
        let known = known.unwrap_or_else(|error| {
            tracing::warn!(error = error.to_string(), file = %path.display(), "cannot read when API keys were last used");
            Vec::new()
        });
        let by_key = known.into_iter().map(|(key, at)| (key, AtomicI64::new(at.0))).collect();
        Self { path, by_key: RwLock::new(by_key), ..Self::default() }
    }

    /// Records the use of a key, to the minute.
    pub(crate) fn note(&self, key: KeyId, now: Timestamp) {
        let minute = now.0 - now.0.rem_euclid(MINUTE_MS);
        if LAST.replace(Some((key, minute))) == Some((key, minute)) {
            return;
        }
        self.newest_ms.fetch_max(minute, Ordering::Relaxed);
        if let Some(at) = self.by_key.read().expect("INVARIANT: nothing panics while holding the uses").get(&key) {
            at.fetch_max(minute, Ordering::Relaxed);
            return;
        }
        let mut by_key = self.by_key.write().expect("INVARIANT: nothing panics while holding the uses");
        if by_key.len() >= KEYS_MAX {
            // A tenth goes at once, so that new keys rarely pay for the search.
            let mut by_age: Vec<_> = by_key.iter().map(|(key, at)| (at.load(Ordering::Relaxed), *key)).collect();
            for (_, oldest) in by_age.select_nth_unstable(KEYS_MAX / 10).0 {
                by_key.remove(oldest);
            }
        }
        by_key.entry(key).or_default().fetch_max(minute, Ordering::Relaxed);
    }

    fn known(&self) -> Vec<(KeyId, Timestamp)> {
        let by_key = self.by_key.read().expect("INVARIANT: nothing panics while holding the uses");
        let mut known: Vec<_> = by_key.iter().map(|(key, at)| (*key, Timestamp(at.load(Ordering::Relaxed)))).collect();
        known.sort_unstable();
        known
    }

    /// Writes the file if a key was used since the last write and a minute has passed.
    pub(crate) fn keep(&self, now: Timestamp) {
        let written = self.written_ms.load(Ordering::Relaxed);
        let newest = self.newest_ms.load(Ordering::Relaxed);
        if newest == 0 || newest <= written - MINUTE_MS || now.0 < written + MINUTE_MS {
            return;
        }
        self.written_ms.store(now.0, Ordering::Relaxed);
        let unfinished = self.path.with_extension("new");
        let kept =
            fs::write(&unfinished, codec::encode(&self.known())).and_then(|()| fs::rename(&unfinished, &self.path));
        if let Err(error) = kept {
            tracing::warn!(%error, file = %self.path.display(), "cannot save when API keys were last used");
        }
    }
}

impl Auth<'_> {
    /// Returns this node's credential status.
    pub(crate) fn proofs(self) -> CredentialStatus {
        CredentialStatus {
            certificate_ends: self.node.process().certificate_ends(),
            key_uses: self.node.process.uses.known(),
            recovery: self.node.process.recovery.get(),
        }
    }

    /// Fetches another node's credential status; `None` if it does not respond.
    pub(crate) async fn fetch_credential_status(self, node: &NodeStatus) -> Option<CredentialStatus> {
        let answer = self
            .node
            .group
            .call(node.id, &node.peer, codec::encode(&Message::Proofs), self.node.process.config.timing.query_timeout())
            .await
            .ok()?;
        if let Answer::Proofs(proofs) = codec::decode(&answer).ok()? { Some(proofs) } else { None }
    }

    /// When each API key was last used at any node that answers, to the minute.
    pub async fn key_uses(self) -> HashMap<KeyId, Timestamp, FixedState> {
        let nodes = [self.node.group_status().nodes, self.node.shards().outside_nodes()].concat();
        let others =
            nodes.iter().filter(|node| node.id != self.node.id()).map(|node| self.fetch_credential_status(node));
        let mut newest: HashMap<KeyId, Timestamp, FixedState> = HashMap::default();
        for (key, at) in
            join_all(others).await.into_iter().flatten().chain([self.proofs()]).flat_map(|one| one.key_uses)
        {
            let known = newest.entry(key).or_insert(at);
            *known = at.max(*known);
        }
        newest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_use_is_recorded_to_the_minute_and_survives_a_restart() {
        let folder = tempfile::tempdir().unwrap();
        let (one, other) = (KeyId::from_bytes([1; 10]), KeyId::from_bytes([2; 10]));
        let uses = Uses::read(folder.path());
        uses.keep(Timestamp(10 * MINUTE_MS));
        assert!(!folder.path().join(FILE).exists(), "nothing was used");
        for (key, now) in [(one, 601_000), (other, 602_000), (one, 659_999), (one, 661_000), (other, 400_000)] {
            uses.note(key, Timestamp(now));
        }
        let expected = vec![(one, Timestamp(660_000)), (other, Timestamp(600_000))];
        assert_eq!(uses.known(), expected);
        uses.keep(Timestamp(662_000));
        assert_eq!(Uses::read(folder.path()).known(), expected);
        // Not more than once a minute.
        uses.note(other, Timestamp(663_000));
        uses.keep(Timestamp(664_000));
        assert_eq!(Uses::read(folder.path()).known(), expected);
        uses.keep(Timestamp(662_000 + MINUTE_MS));
        assert_eq!(Uses::read(folder.path()).known()[1], (other, Timestamp(660_000)));
    }

    #[test]
    fn new_keys_displace_the_least_recently_used() {
        let key = |number: usize| KeyId::from_bytes((number as u128).to_le_bytes()[..10].try_into().unwrap());
        let uses = Uses::default();
        for (number, minute) in (0..KEYS_MAX).chain([0, KEYS_MAX]).zip(1..) {
            uses.note(key(number), Timestamp(minute * MINUTE_MS));
        }
        let known = uses.by_key.read().unwrap();
        assert_eq!([0, 1, KEYS_MAX].map(|number| known.contains_key(&key(number))), [true, false, true]);
    }
}
