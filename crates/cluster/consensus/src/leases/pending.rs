//! Pending entries: those that are in the log but not yet in the state that serves reads.

use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use portcullis_lease::{AssumedBounds, Position};
use portcullis_machine::{Command, Envelope, Extent, Head, Preamble, VERSION_SUPPORTED, WriteSet};
use portcullis_model::TenantId;
use portcullis_storage::resident::PendingOverlay;
use portcullis_storage::{codec, state};

/// The size from which a command is large: about 10,000 updates of relationships.
const LARGE_BYTES: usize = 512 * 1_024;

/// The empty write set, for tenants that an entry does not affect.
static NOTHING: WriteSet = WriteSet { may_add: Vec::new(), may_remove: Vec::new() };

#[derive(Debug)]
pub(crate) struct Pending {
    position: Position,
    content: Content,
    /// The only tenant that the entry can change; `None` if it may change several.
    only: OnceLock<Option<TenantId>>,
    /// The declared write set. Decoded lazily, so that writes do not pay for it when there are no concurrent reads.
    write_set: OnceLock<Option<WriteSet>>,
    extent: OnceLock<Option<Extent>>,
    /// For a large entry, the last overlay that was built with it for its tenant.
    overlay: Mutex<Option<BuiltOverlay>>,
}

/// An overlay, with everything that it was built from.
#[derive(Debug)]
struct BuiltOverlay {
    state: Weak<state::View>,
    entries: Vec<Position>,
    overlay: Arc<PendingOverlay>,
}

#[derive(Debug)]
enum Content {
    /// The entry changes nothing that reads can see.
    Nothing,
    Command(Bytes),
    /// A placeholder for entries that are known to exist but whose contents are unknown.
    Unknown,
}

/// For the mutant `MoveFenceUndeclared`.
pub(super) fn is_move_step(command: &Bytes) -> bool {
    envelope(command).is_some_and(|envelope| envelope.command.name() == "StepMove")
}

impl Pending {
    pub(super) fn new(position: Position, command: Option<Bytes>) -> Arc<Self> {
        Self::with_content(position, command.map_or(Content::Nothing, Content::Command))
    }

    /// Creates a placeholder for all entries up to `position`.
    pub(super) fn unknown(position: Position) -> Arc<Self> {
        Self::with_content(position, Content::Unknown)
    }

    fn with_content(position: Position, content: Content) -> Arc<Self> {
        Arc::new(Self {
            position,
            content,
            only: OnceLock::new(),
            write_set: OnceLock::new(),
            extent: OnceLock::new(),
            overlay: Mutex::default(),
        })
    }

    pub(super) fn is_large(&self) -> bool {
        matches!(&self.content, Content::Command(bytes) if bytes.len() >= LARGE_BYTES)
    }

    /// Returns the overlay of this entry's tenant, and builds it unless the last call had the same state and entries.
    pub(super) fn overlay(
        &self,
        state: &Arc<state::View>,
        entries: Vec<Position>,
        build: impl FnOnce() -> Arc<PendingOverlay>,
    ) -> Arc<PendingOverlay> {
        let state = Arc::downgrade(state);
        let mut last = self.overlay.lock().expect("INVARIANT: building an overlay does not panic");
        last.take_if(|last| !last.state.ptr_eq(&state) || last.entries != entries);
        Arc::clone(&last.get_or_insert_with(|| BuiltOverlay { state, entries, overlay: build() }).overlay)
    }

    pub(crate) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn is_known(&self) -> bool {
        !matches!(self.content, Content::Unknown)
    }

    pub(crate) fn command(&self) -> Option<Bytes> {
        match &self.content {
            Content::Nothing | Content::Unknown => None,
            Content::Command(bytes) => Some(bytes.clone()),
        }
    }

    /// Returns a write set that covers the entry's changes in `tenant`; `None` means that it may change anything. An
    /// entry that affects only another tenant is not decoded, because it may be large and only that tenant's callers
    /// should pay for it.
    pub(super) fn write_set_in(&self, tenant: &TenantId) -> Option<&WriteSet> {
        let only = self.only.get_or_init(|| self.only_tenant());
        if only.as_ref().is_some_and(|only| only != tenant) {
            return Some(&NOTHING);
        }
        self.write_set.get_or_init(|| self.read()).as_ref()
    }

    /// Returns what the entry's command may read and change; `None` if it has none, or is a barrier.
    pub(crate) fn extent(&self) -> Option<&Extent> {
        let Content::Command(bytes) = &self.content else { return None };
        let decode = || {
            if self.is_of_one_tenant() {
                Extent::of_preamble(&codec::decode_first::<Preamble>(bytes).ok()?)
            } else {
                Extent::of(&envelope(bytes)?)
            }
        };
        self.extent.get_or_init(decode).as_ref()
    }

    pub(crate) fn is_of_one_tenant(&self) -> bool {
        self.only.get_or_init(|| self.only_tenant()).is_some()
    }

    pub(crate) fn is_of(&self, tenant: &str) -> bool {
        self.only.get_or_init(|| self.only_tenant()).as_ref().is_some_and(|only| only.as_str() == tenant)
    }

    fn only_tenant(&self) -> Option<TenantId> {
        match &self.content {
            Content::Nothing | Content::Unknown => None,
            Content::Command(bytes) => codec::decode_first::<Head>(bytes).ok()?.only_tenant().cloned(),
        }
    }

    fn read(&self) -> Option<WriteSet> {
        match &self.content {
            Content::Nothing => Some(WriteSet::default()),
            Content::Unknown => None,
            Content::Command(bytes) => {
                let envelope = envelope(bytes)?;
                Some(envelope.command.write_set(&envelope.tenant))
            }
        }
    }

    /// Widens the lease bounds that a leader must assume, because the entry may or may not have been applied (R8).
    pub(super) fn widen(&self, assumed_bounds: AssumedBounds) -> AssumedBounds {
        match &self.content {
            Content::Nothing => assumed_bounds,
            // The entry may have lengthened the lease. Assuming less could end the fence while such a lease is valid.
            Content::Unknown => assumed_bounds.with_anything(),
            Content::Command(bytes) => {
                let Some(envelope) = envelope(bytes) else { return assumed_bounds.with_anything() };
                if let Command::ConfigureLeases(change) = envelope.command {
                    change.widen(assumed_bounds)
                } else {
                    assumed_bounds
                }
            }
        }
    }
}

/// Decodes an entry. An undecodable entry stops the node when it is applied; until then its contents are treated as
/// unknown.
fn envelope(bytes: &Bytes) -> Option<Envelope> {
    // A later version's bytes might decode with another meaning, and yield a write set that is too small.
    let version: u32 = codec::decode_first(bytes).ok()?;
    if version > VERSION_SUPPORTED {
        return None;
    }
    codec::decode(bytes).ok()
}
