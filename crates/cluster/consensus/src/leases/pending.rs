//! Pending entries: those that are in the log but not yet in the state that serves reads.

use std::sync::{Arc, Mutex, OnceLock, Weak};

use bytes::Bytes;
use portcullis_lease::{AssumedBounds, Position};
use portcullis_machine::{Command, Effect, Envelope, Extent, Head, Preamble, Touch, VERSION_SUPPORTED, WriteSet};
use portcullis_model::{Revision, TenantId};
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
    /// What the entry's effects touch, if its declaration is coarse and they have been computed ahead of `apply`.
    exact: OnceLock<WriteSet>,
    /// Whether the declaration is coarse. A large one takes long to search.
    is_coarse: OnceLock<bool>,
    extent: OnceLock<Option<Extent>>,
    /// For a large entry, the last overlay that was built with it for its tenant.
    overlay: Mutex<Option<BuiltOverlay>>,
}

/// An overlay, with everything that it was built from: the state, and each entry with whether it was narrowed.
#[derive(Debug)]
struct BuiltOverlay {
    state: Weak<state::View>,
    entries: Vec<(Position, bool)>,
    overlay: Arc<PendingOverlay>,
}

#[derive(Debug)]
enum Content {
    /// The entry changes nothing that reads can see.
    Nothing,
    Command(Bytes),
    /// A placeholder for entries that are known to exist but whose contents are unknown.
    Unknown,
    /// A placeholder for entries that were dropped from memory, with those of them that may lengthen the lease.
    Folded(Vec<Arc<Pending>>),
}

/// For the mutant `MoveFenceUndeclared`.
pub(super) fn is_move_step(command: &Bytes) -> bool {
    envelope(command).is_some_and(|envelope| envelope.command.name() == "StepMove")
}

impl Pending {
    pub(crate) fn new(position: Position, command: Option<Bytes>) -> Arc<Self> {
        Self::with_content(position, command.map_or(Content::Nothing, Content::Command))
    }

    /// Creates a placeholder for all entries up to `position`.
    pub(super) fn unknown(position: Position) -> Arc<Self> {
        Self::with_content(position, Content::Unknown)
    }

    /// Replaces entries by a placeholder at `position`. Those up to `base` are applied.
    pub(super) fn folded<'a>(position: Position, base: u64, entries: impl Iterator<Item = &'a Arc<Self>>) -> Arc<Self> {
        let mut widening = Vec::new();
        for entry in entries {
            match &entry.content {
                Content::Nothing => {}
                Content::Command(_) if entry.is_of_one_tenant() => {}
                Content::Command(bytes)
                    if envelope(bytes).is_some_and(|it| !matches!(it.command, Command::ConfigureLeases(_))) => {}
                Content::Command(_) | Content::Unknown => widening.push(Arc::clone(entry)),
                Content::Folded(earlier) => widening.extend(earlier.iter().cloned()),
            }
        }
        widening.retain(|entry| entry.position.index > base);
        Self::with_content(position, Content::Folded(widening))
    }

    fn with_content(position: Position, content: Content) -> Arc<Self> {
        Arc::new(Self {
            position,
            content,
            only: OnceLock::new(),
            write_set: OnceLock::new(),
            exact: OnceLock::new(),
            is_coarse: OnceLock::new(),
            extent: OnceLock::new(),
            overlay: Mutex::default(),
        })
    }

    pub(super) fn is_large(&self) -> bool {
        self.bytes() >= LARGE_BYTES
    }

    pub(super) fn bytes(&self) -> usize {
        if let Content::Command(bytes) = &self.content { bytes.len() } else { 0 }
    }

    /// Returns the overlay of this entry's tenant. If the last call had the same state and the first of these entries, only the others
    /// are indexed.
    pub(super) fn overlay(
        &self,
        state: &Arc<state::View>,
        tenant: &TenantId,
        pending: &[&Arc<Self>],
    ) -> Arc<PendingOverlay> {
        let entries: Vec<_> = pending.iter().map(|entry| (entry.position, entry.is_narrowed())).collect();
        let weak = Arc::downgrade(state);
        let mut last = self.overlay.lock().expect("INVARIANT: building an overlay does not panic");
        // A reader of an older View gets more entries than it asks for, which only makes more rows uncertain.
        last.take_if(|last| {
            !last.state.ptr_eq(&weak) || last.entries.iter().zip(&entries).any(|(old, new)| old != new)
        });
        let last =
            last.get_or_insert_with(|| BuiltOverlay { state: weak, entries: Vec::new(), overlay: Arc::default() });
        if let Some(added) = pending.get(last.entries.len()..).filter(|added| !added.is_empty()) {
            let write_sets = added.iter().map(|entry| entry.write_set_in(tenant));
            Arc::make_mut(&mut last.overlay).extend(&state.resident, tenant, write_sets);
            last.entries = entries;
        }
        Arc::clone(&last.overlay)
    }

    /// Returns whether the entry's declaration for a tenant may be much wider than its effects.
    pub(crate) fn is_coarse_in(&self, tenant: &TenantId) -> bool {
        self.may_change(tenant) && self.is_coarse()
    }

    fn is_coarse(&self) -> bool {
        *self.is_coarse.get_or_init(|| self.declared().is_some_and(WriteSet::is_coarse))
    }

    /// Replaces a coarse declaration by what the effects touch.
    ///
    /// INVARIANT: the entry is committed, so every replica will find the same effects.
    pub(crate) fn narrow(&self, effects: &[Effect]) {
        if !self.is_narrowed()
            && self.is_coarse()
            && let Some(exact) = WriteSet::of_effects(Revision(self.position.index), effects)
        {
            self.exact.get_or_init(|| exact);
        }
    }

    pub(crate) fn is_narrowed(&self) -> bool {
        self.exact.get().is_some()
    }

    pub(crate) fn position(&self) -> Position {
        self.position
    }

    pub(super) fn is_known(&self) -> bool {
        !matches!(self.content, Content::Unknown | Content::Folded(_))
    }

    pub(crate) fn command(&self) -> Option<Bytes> {
        match &self.content {
            Content::Nothing | Content::Unknown | Content::Folded(_) => None,
            Content::Command(bytes) => Some(bytes.clone()),
        }
    }

    /// Returns a write set that covers the entry's changes in `tenant`; `None` means that it may change anything. An
    /// entry that affects only another tenant is not decoded, because it may be large and only that tenant's callers
    /// should pay for it.
    pub(crate) fn write_set_in(&self, tenant: &TenantId) -> Option<&WriteSet> {
        if self.may_change(tenant) { self.exact.get().or_else(|| self.declared()) } else { Some(&NOTHING) }
    }

    /// Whether the entry may change an item of a tenant that `matters`, which is also told whether the item may be removed.
    pub(crate) fn may_touch(&self, tenant: &TenantId, matters: &dyn Fn(&Touch, bool) -> bool) -> bool {
        let any = |touches: &[Touch], is_removed: bool| {
            touches.iter().any(|touch| touch.tenant() == tenant && matters(touch, is_removed))
        };
        self.write_set_in(tenant)
            .is_none_or(|write_set| any(&write_set.may_remove, true) || any(&write_set.may_add, false))
    }

    pub(crate) fn may_change(&self, tenant: &TenantId) -> bool {
        self.only.get_or_init(|| self.only_tenant()).as_ref().is_none_or(|only| only == tenant)
    }

    fn declared(&self) -> Option<&WriteSet> {
        self.write_set.get_or_init(|| self.read()).as_ref()
    }

    /// Returns whether the entry's write set shows every way in which it can invalidate an authorization.
    pub(crate) fn declares_lost_rights(&self) -> bool {
        let Content::Command(bytes) = &self.content else { return self.is_known() };
        self.is_of_one_tenant()
            || self.extent().is_some()
            || envelope(bytes).is_some_and(|it| it.command.keeps_rights())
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
            Content::Nothing | Content::Unknown | Content::Folded(_) => None,
            Content::Command(bytes) => codec::decode_first::<Head>(bytes).ok()?.only_tenant().cloned(),
        }
    }

    fn read(&self) -> Option<WriteSet> {
        match &self.content {
            Content::Nothing => Some(WriteSet::default()),
            Content::Unknown | Content::Folded(_) => None,
            Content::Command(bytes) => {
                let envelope = envelope(bytes)?;
                (!envelope.command.may_change_rules()).then(|| envelope.command.write_set(&envelope.tenant))
            }
        }
    }

    /// Widens the lease bounds that a leader must assume, because the entry may or may not have been applied (R8).
    pub(super) fn widen(&self, assumed_bounds: AssumedBounds) -> AssumedBounds {
        match &self.content {
            Content::Nothing => assumed_bounds,
            // The entry may have lengthened the lease. Assuming less could end the fence while such a lease is valid.
            Content::Unknown => assumed_bounds.with_anything(),
            Content::Folded(entries) => entries.iter().fold(assumed_bounds, |bounds, entry| entry.widen(bounds)),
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
