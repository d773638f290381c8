//! The published read state: the lease expiry and the View, each read with one atomic load.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock};

use arc_swap::ArcSwap;
use portcullis_lease::read::{Mark, Marked, Published};
use portcullis_lease::{Limit, Position, Reading};
use portcullis_machine::{Touch, WriteSet};
use portcullis_model::TenantId;
use portcullis_storage::resident::PendingOverlay;
use portcullis_storage::state;

use super::pending::Pending;
use crate::clock::Clock;

/// Decoding and indexing an entry takes several times its size. A tenant with more pending bytes is uncertain as a whole.
const TENANT_PENDING_BYTES_MAX: usize = 32 * 1_024 * 1_024;

/// The immutable input of a read: a state and the log entries after it.
#[derive(Debug)]
pub struct View {
    /// The newest visible state.
    pub state: Arc<state::View>,
    pub(super) mark: Mark,
    /// The contiguous tail of the log: all entries that the state does not include, and some that it does.
    pub(super) entries: imbl::Vector<Arc<Pending>>,
    /// The pending-write overlay for each tenant. Built lazily, so that writes do not pay for it when there are no
    /// concurrent reads.
    pub(super) overlay: Mutex<BTreeMap<TenantId, Arc<OnceLock<Built>>>>,
}

#[derive(Debug)]
pub(super) struct Built {
    overlay: Arc<PendingOverlay>,
    /// The entries that it includes by a coarse declaration. It is built again once one of them is narrowed.
    coarse: Vec<Arc<Pending>>,
}

impl View {
    pub fn mark(&self) -> &Mark {
        &self.mark
    }

    /// Returns the number of entries after the state.
    pub fn pending(&self) -> u64 {
        self.mark.registered.index.saturating_sub(self.mark.base)
    }

    /// Returns an entry, if it is still here and its contents are known.
    pub(crate) fn entry(&self, index: u64) -> Option<&Pending> {
        let offset = index.checked_sub(self.entries.front()?.position().index)?;
        let entry = self.entries.get(usize::try_from(offset).ok()?)?;
        (entry.position().index == index && entry.is_known()).then_some(entry)
    }

    /// Returns the read watermark of a result computed from this View with its pending-write overlay.
    pub fn counted(&self) -> ReadWatermark {
        ReadWatermark::Registered(self.mark.registered)
    }

    /// Returns the read watermark of a result computed from this View's state alone.
    pub fn counted_without_overlay(&self) -> ReadWatermark {
        ReadWatermark::Applied(self.mark.base)
    }

    /// Whether an entry after the watermark `counted` may revoke access in a tenant. True if that cannot be ruled out.
    /// An addition can turn an allow into a deny only under an exclusion or a lock.
    pub fn may_revoke(&self, counted: ReadWatermark, tenant: &TenantId) -> bool {
        let Some(behind) = self.behind(counted).filter(|from| !self.floods(*from, tenant)) else { return true };
        // By index, because an iterator would step through all the applied entries on every check.
        (behind..self.entries.len()).any(|at| self.takes_away(&self.entries[at], tenant, &[]))
    }

    /// Whether an entry may revoke access in a tenant. `proposed` are the entries that are not in the log yet.
    pub(crate) fn takes_away(&self, entry: &Pending, tenant: &TenantId, proposed: &[Arc<Pending>]) -> bool {
        entry.write_set_in(tenant).is_none_or(|write_set| {
            write_set.may_remove.iter().any(|touch| touch.tenant() == tenant)
                || self.adds_against(write_set, tenant, proposed)
        })
    }

    /// Whether an entry after the watermark `counted` may change an item of a tenant that `matters`, which is also told
    /// whether the item may be removed rather than added. True if that cannot be ruled out.
    pub fn may_touch(&self, counted: ReadWatermark, tenant: &TenantId, matters: &dyn Fn(&Touch, bool) -> bool) -> bool {
        let Some(behind) = self.behind(counted).filter(|from| !self.floods(*from, tenant)) else { return true };
        (behind..self.entries.len()).any(|at| self.entries[at].may_touch(tenant, matters))
    }

    /// Whether a tenant's entries from an offset on are too large to examine.
    fn floods(&self, from: usize, tenant: &TenantId) -> bool {
        is_flood((from..self.entries.len()).map(|at| &self.entries[at]).filter(|entry| entry.may_change(tenant)))
    }

    /// Whether an entry's additions may revoke access in a tenant, in its current state or as other entries may change
    /// it.
    fn adds_against(&self, write_set: &WriteSet, tenant: &TenantId, proposed: &[Arc<Pending>]) -> bool {
        let mut added = write_set.may_add.iter().filter_map(|touch| {
            if let Touch::Relationship(of, relationship) | Touch::NewRelationship(of, relationship) = touch
                && of == tenant
            {
                Some(relationship)
            } else {
                None
            }
        });
        let Some(first) = added.next() else { return false };
        let index = self.state.resident.tenant(tenant);
        // The index knows only applied locks. A lock that is still in the log may cover the group that gains a member,
        // even if the lock precedes the watermark, so all entries are searched.
        index.is_some_and(|index| index.takes_away(first) || added.any(|one| index.takes_away(one)))
            || self
                .entries
                .iter()
                .chain(proposed)
                .any(|entry| entry.write_set_in(tenant).is_none_or(|write_set| may_lock(write_set, tenant)))
    }

    /// Returns the offset in `entries` of the first entry after the watermark; `None` if some entries after it may no
    /// longer be there.
    fn behind(&self, counted: ReadWatermark) -> Option<usize> {
        let index = match counted {
            ReadWatermark::Registered(position) => position.index,
            ReadWatermark::Applied(base) => base,
        };
        let Some(first) = self.entries.front().map(|entry| entry.position().index) else {
            // With no entries to inspect, only a watermark at the end of the log proves that nothing was missed.
            let knows_all = match counted {
                ReadWatermark::Registered(position) => position == self.mark.registered,
                ReadWatermark::Applied(base) => base >= self.mark.registered.index,
            };
            return knows_all.then_some(0);
        };
        // An offset means nothing if a placeholder in the middle stands for several entries.
        if self.entries.back()?.position().index + 1 - first != self.entries.len() as u64 {
            return None;
        }
        let behind = usize::try_from((index + 1).checked_sub(first)?).ok()?;
        match counted {
            // Applied entries are never truncated.
            ReadWatermark::Applied(_) => Some(behind),
            // The entry may have been replaced, which can be ruled out only while it is still in `entries`. The
            // watermark of a caller's cached authorization may be hours old.
            ReadWatermark::Registered(position) => {
                let known = self.entries.get(behind.checked_sub(1)?)?;
                (known.position() == position).then_some(behind)
            }
        }
    }

    /// Returns a tenant's pending-write overlay: the rows affected by the entries after the state, which may or may not
    /// already be visible on other nodes.
    pub fn overlay(&self, tenant: &TenantId) -> Arc<PendingOverlay> {
        let cell = {
            let mut cells = self.overlay.lock().expect("INVARIANT: nothing panics while holding the doubts");
            let cell = cells.entry(tenant.clone()).or_default();
            if cell.get().is_some_and(|built| built.coarse.iter().any(|entry| entry.is_narrowed())) {
                *cell = Arc::default();
            }
            Arc::clone(cell)
        };
        // Built outside the lock so that reads in other tenants do not wait.
        Arc::clone(&cell.get_or_init(|| self.build_overlay(tenant)).overlay)
    }

    /// Like [`Self::overlay`], with further entries that are not in the log yet.
    pub(crate) fn overlay_with(&self, tenant: &TenantId, proposed: &[Arc<Pending>]) -> Arc<PendingOverlay> {
        let mut overlay = self.overlay(tenant);
        if !proposed.is_empty() {
            let is_flood = is_flood(proposed.iter());
            let write_sets = proposed.iter().map(|entry| if is_flood { None } else { entry.write_set_in(tenant) });
            Arc::make_mut(&mut overlay).extend(&self.state.resident, tenant, write_sets);
        }
        overlay
    }

    /// Returns the last pending entry whose declaration for a tenant is coarse.
    pub(crate) fn last_coarse(&self, tenant: &TenantId) -> Option<&Arc<Pending>> {
        if is_flood(self.pending_in(tenant)) {
            return None;
        }
        self.pending_in(tenant).rfind(|entry| entry.is_coarse_in(tenant))
    }

    fn pending_in(&self, tenant: &TenantId) -> impl DoubleEndedIterator<Item = &Arc<Pending>> {
        // Applied entries are retained for older watermarks. Including them would make settled rows uncertain.
        self.entries.iter().filter(move |entry| entry.position().index > self.mark.base && entry.may_change(tenant))
    }

    fn build_overlay(&self, tenant: &TenantId) -> Built {
        let pending: Vec<&Arc<Pending>> = self.pending_in(tenant).collect();
        if is_flood(pending.iter().copied()) {
            let overlay = Arc::new(PendingOverlay::new(&self.state.resident, tenant, [None].into_iter()));
            return Built { overlay, coarse: Vec::new() };
        }
        let coarse = pending.iter().filter(|entry| !entry.is_narrowed() && entry.is_coarse_in(tenant));
        let coarse = coarse.map(|entry| Arc::clone(entry)).collect();
        // Each write makes a new View, which must not repeat the work for a large entry. A position identifies an entry's contents,
        // unless it is that of a placeholder.
        let overlay = match pending.iter().find(|entry| entry.is_large() && entry.is_of_one_tenant()) {
            Some(large) if pending.iter().all(|entry| entry.is_known()) => large.overlay(&self.state, tenant, &pending),
            Some(_) | None => {
                let write_sets = pending.iter().map(|entry| entry.write_set_in(tenant));
                Arc::new(PendingOverlay::new(&self.state.resident, tenant, write_sets))
            }
        };
        Built { overlay, coarse }
    }
}

fn is_flood<'a>(entries: impl Iterator<Item = &'a Arc<Pending>>) -> bool {
    entries.map(|entry| entry.bytes()).sum::<usize>() > TENANT_PENDING_BYTES_MAX
}

/// Whether the write set may add a lock in a tenant.
fn may_lock(write_set: &WriteSet, tenant: &TenantId) -> bool {
    // Write sets are classified by their effect on access, so a new lock is in `may_remove`.
    write_set.may_remove.iter().any(|touch| matches!(touch, Touch::WholeLock { tenant: of, .. } if of == tenant))
}

/// A read watermark: the part of the log that a result takes into account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadWatermark {
    /// All entries up to this one, the pending ones by the bounds of their write sets.
    Registered(Position),
    /// The applied entries up to this index.
    Applied(u64),
}

/// A View that a read has loaded.
pub(super) struct Loaded(pub(super) Arc<View>);

impl Marked for Loaded {
    fn mark(&self) -> Mark {
        self.0.mark
    }
}

/// The published lease expiry and View, and the clock.
pub(super) struct PublishedReadState {
    expiry: ArcSwap<Option<Limit>>,
    view: ArcSwap<View>,
    clock: Arc<dyn Clock>,
}

impl PublishedReadState {
    pub(super) fn new(view: View, clock: Arc<dyn Clock>) -> Self {
        Self { expiry: ArcSwap::default(), view: ArcSwap::from_pointee(view), clock }
    }

    /// Returns the newest View, for reads that need no lease.
    pub(super) fn newest(&self) -> Arc<View> {
        self.view.load_full()
    }

    /// Publishes a View and an expiry; a `view` of `None` keeps the current one. Reads load the expiry first, so it is
    /// stored last: a read that sees the new expiry cannot see an older View.
    pub(super) fn show(&self, view: Option<View>, expiry: Option<Limit>) {
        if let Some(view) = view {
            self.view.store(Arc::new(view));
        }
        if **self.expiry.load() != expiry {
            self.expiry.store(Arc::new(expiry));
        }
    }
}

impl Published for PublishedReadState {
    type View = Loaded;

    fn expiry(&self) -> Option<Limit> {
        **self.expiry.load()
    }

    fn view(&self) -> Loaded {
        Loaded(self.view.load_full())
    }

    fn now(&self) -> Reading {
        self.clock.read()
    }
}

#[cfg(test)]
mod tests {
    use portcullis_machine::command::{
        ConfigureLeases, CreateLock, CreateTenant, End, RevokeGrants, Update, WriteRelationships,
    };
    use portcullis_machine::{Command, Envelope, VERSION_SUPPORTED};
    use portcullis_model::Revision;
    use portcullis_storage::codec;

    use super::*;
    use crate::tests::wires::envelope;

    const EPOCH: u64 = 2;

    fn entry(index: u64, command: Command) -> Arc<Pending> {
        Pending::new(Position::new(EPOCH, index), Some(codec::encode(&envelope(command)).into()))
    }

    fn adds() -> Command {
        Command::CreateTenant(CreateTenant { id: "new".parse().unwrap() })
    }

    fn revokes() -> Command {
        Command::RevokeGrants(RevokeGrants { ids: ["g".parse().unwrap()].into() })
    }

    /// A state that includes entry 6, and a log of entries 5 to 8.
    fn view(entries: [Command; 4]) -> View {
        let state = state::View::in_memory(<_>::default(), Revision(6));
        View {
            state: Arc::new(state),
            mark: Mark { base: 6, visible: 6, registered: Position::new(EPOCH, 8) },
            entries: (5..).zip(entries).map(|(index, command)| entry(index, command)).collect(),
            overlay: Mutex::default(),
        }
    }

    #[test]
    fn a_longer_lease_lengthens_the_fence_with_or_without_metadata() {
        let length = std::time::Duration::from_secs(20);
        let change = ConfigureLeases { length: Some(length), ..ConfigureLeases::default() };
        for metadata in [None, Some(r#"{"by":"sync"}"#.parse().unwrap())] {
            let envelope = Envelope { metadata, ..envelope(Command::ConfigureLeases(change.clone())) };
            let entry = Pending::new(Position::new(EPOCH, 1), Some(codec::encode(&envelope).into()));
            let widened = entry.widen(portcullis_lease::Configuration::default().assumed_bounds());
            assert!(widened.terms().fence() >= length, "{envelope:?}");
        }
    }

    #[test]
    fn only_entries_after_the_watermark_can_revoke_access() {
        let (system, other) = (TenantId::system(), TenantId::default_tenant());
        let view = view([revokes(), adds(), revokes(), adds()]);
        let registered = |epoch, index| ReadWatermark::Registered(Position::new(epoch, index));
        for (counted, expected) in [
            (registered(EPOCH, 8), false),
            (registered(EPOCH, 7), false),
            (registered(EPOCH, 6), true),
            (registered(EPOCH, 5), true),
            (ReadWatermark::Applied(6), true),
            (ReadWatermark::Applied(7), false),
        ] {
            assert_eq!(view.may_revoke(counted, &system), expected, "{counted:?}");
            assert!(!view.may_revoke(counted, &other), "{counted:?}");
        }
        // Entry 7 has been replaced since the watermark was taken, and the entries before 5, including entry 4, are
        // unknown.
        for counted in [registered(EPOCH - 1, 7), registered(EPOCH, 4), registered(EPOCH, 3), ReadWatermark::Applied(3)]
        {
            assert!(view.may_revoke(counted, &other), "{counted:?}");
        }
        // The same when all entries are visible and none is retained.
        let quiet = View { entries: <_>::default(), ..view };
        for (counted, expected) in [
            (registered(EPOCH, 8), false),
            (registered(EPOCH - 1, 8), true),
            (registered(EPOCH, 9), true),
            (ReadWatermark::Applied(8), false),
            (ReadWatermark::Applied(7), true),
        ] {
            assert_eq!(quiet.may_revoke(counted, &other), expected, "{counted:?}");
        }
    }

    #[test]
    fn the_overlay_of_a_large_write_is_extended_until_the_state_changes() {
        let then = |earlier: &View, tenant: &str, command| {
            let position = Position::new(EPOCH, earlier.mark.registered.index + 1);
            let envelope =
                Envelope { version: VERSION_SUPPORTED, tenant: tenant.parse().unwrap(), ..envelope(command) };
            let mut entries = earlier.entries.clone();
            entries.push_back(Pending::new(position, Some(codec::encode(&envelope).into())));
            let mark = Mark { registered: position, ..earlier.mark };
            View { state: Arc::clone(&earlier.state), mark, entries, overlay: Mutex::default() }
        };
        let update = Update::Touch(format!("group:eng#member@user:{}", "a".repeat(1_000)).parse().unwrap());
        let large = Command::WriteRelationships(WriteRelationships { updates: vec![update; 600] });
        let acme = "acme".parse().unwrap();
        let shares = |one: &View, other: &View| Arc::ptr_eq(&one.overlay(&acme), &other.overlay(&acme));

        let first = then(&view([adds(), adds(), adds(), adds()]), "acme", large);
        assert!(shares(&first, &then(&first, "other", revokes())));
        let revoked = then(&first, "acme", revokes());
        assert!(!shares(&first, &revoked));
        assert!(shares(&revoked, &then(&first, "other", revokes())));
        let state = Arc::new(state::View::in_memory(<_>::default(), Revision(6)));
        assert!(!shares(&revoked, &View { state, ..then(&revoked, "other", revokes()) }));
    }

    /// A user loses access by being added to a locked group.
    #[test]
    fn an_addition_can_revoke_access_under_a_lock_or_an_exclusion() {
        let system = TenantId::system();
        let joins = || {
            let updates = vec![Update::Touch("group:eng#member@user:eve".parse().unwrap())];
            Command::WriteRelationships(WriteRelationships { updates })
        };
        let locks = || {
            let (id, target) = ("l".parse().unwrap(), "group:eng#member".parse().unwrap());
            Command::CreateLock(CreateLock { id, target, end: End::Never })
        };
        let counted = ReadWatermark::Registered(Position::new(EPOCH, 7));
        assert!(!view([adds(), adds(), adds(), joins()]).may_revoke(counted, &system));
        assert!(view([adds(), adds(), locks(), joins()]).may_revoke(counted, &system));
        assert!(!view([adds(), adds(), locks(), adds()]).may_revoke(counted, &system));
        assert!(view([adds(), adds(), adds(), locks()]).may_revoke(counted, &system));
        let mut resident = portcullis_storage::resident::Resident::default();
        resident.put_tenant(&system);
        let schema = "definition user {} definition document { relation viewer: user relation banned: user permission view = viewer - banned }";
        resident.put_schema(&system, &portcullis_schema::compile(schema).unwrap());
        for (relation, expected) in [("viewer", false), ("banned", true)] {
            let updates = vec![Update::Touch(format!("document:plan#{relation}@user:eve").parse().unwrap())];
            let view = view([adds(), adds(), adds(), Command::WriteRelationships(WriteRelationships { updates })]);
            let view = View { state: Arc::new(state::View::in_memory(resident.clone(), Revision(6))), ..view };
            assert_eq!(view.may_revoke(counted, &system), expected, "{relation}");
        }
    }

    #[test]
    fn an_entry_for_another_tenant_is_not_decoded() {
        let (own, other): (TenantId, TenantId) = ("own".parse().unwrap(), "other".parse().unwrap());
        let begun = |tenant: &TenantId| {
            let envelope = Envelope { version: VERSION_SUPPORTED, tenant: tenant.clone(), ..envelope(revokes()) };
            let mut bytes = codec::encode(&envelope);
            bytes.truncate(12);
            Pending::new(Position::new(EPOCH, 8), Some(bytes.into()))
        };
        // A corrupt entry is treated as unknown in the tenants that it may affect.
        for (of, in_doubt) in [(&other, false), (&own, true), (&TenantId::system(), true)] {
            let mut view = view([adds(), adds(), adds(), adds()]);
            view.entries.set(3, begun(of));
            let counted = ReadWatermark::Registered(Position::new(EPOCH, 7));
            assert_eq!(view.may_revoke(counted, &own), in_doubt, "{of}");
            assert_eq!(view.overlay(&own).is_everything(), in_doubt, "{of}");
        }
    }

    #[test]
    fn only_the_tenant_with_a_large_backlog_is_uncertain_as_a_whole() {
        let (own, other): (TenantId, TenantId) = ("own".parse().unwrap(), "other".parse().unwrap());
        let update = Update::Touch(format!("group:eng#member@user:{}", "a".repeat(1_000)).parse().unwrap());
        let command = Command::WriteRelationships(WriteRelationships { updates: vec![update; 4_000] });
        let bytes: bytes::Bytes =
            codec::encode(&Envelope { version: VERSION_SUPPORTED, tenant: own.clone(), ..envelope(command) }).into();
        for (count, is_flood) in [(1, false), (9, true)] {
            let mut view = view([adds(), adds(), adds(), adds()]);
            view.entries.extend((9..9 + count).map(|at| Pending::new(Position::new(EPOCH, at), Some(bytes.clone()))));
            assert_eq!(view.overlay(&own).is_everything(), is_flood);
            assert_eq!(view.may_revoke(view.counted_without_overlay(), &own), is_flood);
            assert!(!view.overlay(&other).is_everything() && !view.may_revoke(view.counted_without_overlay(), &other));
        }
    }

    #[test]
    fn a_placeholder_keeps_only_the_pending_changes_of_the_lease() {
        let length = std::time::Duration::from_secs(20);
        let change = Command::ConfigureLeases(ConfigureLeases { length: Some(length), ..ConfigureLeases::default() });
        let entries = [entry(7, change), entry(8, revokes())];
        let bounds = portcullis_lease::Configuration::default().assumed_bounds();
        let folded = Pending::folded(Position::new(EPOCH, 8), 6, entries.iter());
        let again = |base| Pending::folded(Position::new(EPOCH, 9), base, [&folded].into_iter()).widen(bounds);
        assert_eq!(again(6), entries[0].widen(bounds));
        assert_eq!(again(7), bounds);
    }

    #[test]
    fn entries_that_a_placeholder_stands_for_may_revoke() {
        let mut view = view([adds(), adds(), adds(), adds()]);
        view.entries.push_back(Pending::folded(Position::new(EPOCH, 20), 6, [].into_iter()));
        assert!(view.may_revoke(ReadWatermark::Applied(12), &TenantId::default_tenant()));
    }

    #[test]
    fn an_unknown_entry_may_revoke_anything() {
        let tenant = TenantId::default_tenant();
        let mut view = view([adds(), adds(), adds(), adds()]);
        assert!(!view.overlay(&tenant).is_everything());
        view.overlay = Mutex::default();
        view.entries.set(3, Pending::unknown(Position::new(EPOCH, 8)));
        assert!(view.overlay(&tenant).is_everything());
        assert!(view.may_revoke(view.counted_without_overlay(), &tenant));
    }
}
