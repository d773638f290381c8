//! Implements openraft's state machine on the state store.
//!
//! An entry is applied once it is visible, and `apply` waits for that. However, openraft requests snapshots in the same
//! task, and a new leader may have to send one before it can commit anything, and hence before it can declare anything
//! visible. In that case `apply` defers the entries and returns. The leader's first commit triggers another `apply`,
//! which starts with them.
//!
//! INVARIANT: while consensus runs, only entries of earlier terms are deferred. openraft treats them as applied, but it
//! purges only what a snapshot includes, so they stay in the log.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::{FutureExt, Stream, StreamExt};
use openraft::alias::SnapshotOf;
use openraft::storage::{ApplyResponder, EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use portcullis_fault::{Point, Points};
use portcullis_lease::Fault;
use portcullis_machine::command::{Update, WriteTuples};
use portcullis_machine::{Command, Effect, Envelope, Fatal, Precondition, Target, VERSION_SUPPORTED};
use portcullis_storage::codec;
use portcullis_storage::state::{Reader, Received, Snapshot, Store};
use tokio::sync::watch;

use crate::convert;
use crate::group::Group;
use crate::leases::{Configured, Leases, Pending};
use crate::log_store::{leased, loaded_id, stored_id};
use crate::purge::SnapshotCounts;
use crate::snapshot::block_in_place;
use crate::snapshot_data::{self, SnapshotData};
use crate::types::{Acked, Entry, LogId, Proposed, Reply, SnapshotMeta, StoredMembership, Types};

/// How long the mutant that snapshots above the visible index waits for an entry before it takes the snapshot.
const STALLED_AFTER: Duration = Duration::from_millis(50);

/// A command of this size takes about 0.1 ms to apply, so earlier entries are published first instead of waiting for
/// it.
const LONG_BYTES: usize = 2_048;

/// A command of this size takes milliseconds to apply.
const BLOCKING_BYTES: usize = 32 * 1_024;

/// A change with this many effects takes milliseconds to write. It is published by itself, so that the time counts as its own.
const LARGE_EFFECTS: usize = 256;

/// How often an idle node looks for the end of a load, and for room for a spilled tenant.
const LOADING_POLL: Duration = Duration::from_millis(20);
const SPILLED_POLL: Duration = Duration::from_secs(1);

pub(crate) type Raft = openraft::Raft<Types, StateMachine>;

/// The owner of the state store while the group runs.
pub(crate) struct StateMachine {
    store: Store,
    membership: StoredMembership,
    /// The latest snapshot. Unlike the state, it does not survive a restart.
    current: Option<Snapshot>,
    pub(crate) snapshot_counts: Arc<SnapshotCounts>,
    /// Entries received from openraft and not yet applied, oldest first. Bounded by the number of pending entries in
    /// the leases.
    unapplied: VecDeque<EntryResponder<Types>>,
    /// The index published to readers.
    published: watch::Sender<u64>,
    leases: Arc<Leases>,
    /// Whether the members or the lease configuration have changed since the leases were last notified.
    configured: bool,
    /// Whether the last applied change is large, and not published yet.
    is_large: bool,
    /// An error from outside `apply`, which only `apply` can report.
    failure: Option<io::Error>,
}

impl StateMachine {
    pub(crate) fn new(
        store: Store,
        published: watch::Sender<u64>,
        leases: Arc<Leases>,
    ) -> Result<Self, convert::ConvertError> {
        let membership = match store.membership() {
            Some(bytes) => snapshot_data::stored_membership(bytes)?,
            None => StoredMembership::default(),
        };
        Ok(Self {
            store,
            membership,
            current: None,
            snapshot_counts: Arc::default(),
            unapplied: VecDeque::new(),
            published,
            leases,
            configured: false,
            is_large: false,
            failure: None,
        })
    }

    fn apply_one(&mut self, entry: Entry) -> io::Result<Option<Proposed>> {
        let id = stored_id(&entry.log_id);
        match entry.payload {
            EntryPayload::Blank => self.store.apply_blank(id).map(|()| None).map_err(io::Error::other),
            EntryPayload::Normal(proposal) => {
                let envelope = envelope(&proposal.command)?;
                let is_quick = proposal.command.len() < BLOCKING_BYTES
                    && names_its_rows(&envelope.command, || self.store.has_strict_roles(&envelope.tenant))
                    && !envelope.preconditions.iter().any(has_filter);
                // During a long command this thread's other tasks move to another one, so that heartbeats and lease renewals continue.
                let apply = || self.store.apply(id, envelope);
                let applied = if is_quick { apply() } else { block_in_place(apply) };
                let applied = applied.map_err(io::Error::other)?;
                self.configured |= applied.change.effects.iter().any(configures);
                self.is_large = applied.change.effects.len() >= LARGE_EFFECTS;
                let reply = Reply { revision: applied.revision, result: applied.result };
                Ok(Some(Proposed { reply, acked: Acked::Everywhere { after_commit: None } }))
            }
            EntryPayload::Membership(membership) => {
                let wire = convert::wire_membership(&membership);
                let bytes = codec::encode(&(convert::position(&entry.log_id), wire));
                self.store.apply_membership(id, bytes).map_err(io::Error::other)?;
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Ok(None)
            }
        }
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = SnapshotData;
    type SnapshotBuilder = BuiltSnapshot;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.store.applied().map(loaded_id);
        Ok((applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        self.failure.take().map_or(Ok(()), Err)?;
        let mut upto = 0;
        let mut replies = Vec::new();
        while let Some(entry) = entries.next().await {
            self.unapplied.push_back(entry?);
            upto = self.apply_visible(upto, &mut replies).await?;
        }
        self.show(&mut replies)
    }

    async fn try_create_snapshot_builder(&mut self, force: bool) -> Option<BuiltSnapshot> {
        // There is nothing to snapshot before the first entry.
        (force || self.store.applied().is_some()).then(|| BuiltSnapshot(self.freeze()))
    }

    async fn get_snapshot_builder(&mut self) -> BuiltSnapshot {
        BuiltSnapshot(self.freeze())
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotData) -> io::Result<()> {
        // The snapshot proves that the deferred entries are visible, and their writers may still be waiting.
        let mut replies = Vec::new();
        self.apply_visible(0, &mut replies).await?;
        self.show(&mut replies)?;
        self.unapplied.clear();
        let received = match snapshot {
            SnapshotData::Received(received) => received,
            SnapshotData::Built(built) => self.receive(&built)?,
        };
        block_in_place(|| self.store.install(&received)).map_err(io::Error::other)?;
        self.membership = meta.last_membership.clone();
        self.freeze()?;
        let applied = self.store.applied().map_or_default(leased);
        let reader = self.store.reader();
        self.leases.installed(applied, Arc::clone(&reader.view()), configured(&reader)?);
        self.published.send_replace(applied.index);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<Types, SnapshotData>>> {
        self.current.as_ref().map(handed_out).transpose()
    }
}

/// An applied entry and its responder.
struct Answered {
    index: u64,
    responder: ApplyResponder<Types>,
    proposed: Option<Proposed>,
}

impl StateMachine {
    /// Applies entries as they become visible, until none is left or the next one must be deferred. Takes and returns
    /// the index up to which entries are known to be visible.
    async fn apply_visible(&mut self, mut upto: u64, replies: &mut Vec<Answered>) -> io::Result<u64> {
        let freezes_early = self.leases.faults().has(Fault::SnapshotAboveVisible);
        while let Some((entry, responder)) = self.unapplied.pop_front() {
            let index = entry.log_id.index;
            if index > upto && !freezes_early {
                // Publish the visible entries before waiting for the next one.
                self.show(replies)?;
                let Some(visible) = self.leases.until_applicable(leased(stored_id(&entry.log_id))).await else {
                    self.unapplied.push_front((entry, responder));
                    break;
                };
                upto = visible;
            }
            if is_long(&entry) {
                self.show(replies)?;
            }
            self.leases.applying.set(Some(index));
            self.leases.points.wait(Point::StateEntryBeforeApply).await;
            let is_slow = |entry: &Pending| entry.is_of(portcullis_fault::SLOW_TENANT);
            if Points::HAS_HOOKS && self.leases.newest().entry(index).is_some_and(is_slow) {
                self.leases.points.wait(Point::StateSlowTenantCommand).await;
            }
            let proposed = self.apply_one(entry)?;
            self.leases.points.wait(Point::StateEntryApplied).await;
            replies.extend(responder.map(|responder| Answered { index, responder, proposed }));
            if freezes_early {
                self.freeze_if_stalled(index).await?;
            }
            if std::mem::take(&mut self.is_large) {
                block_in_place(|| self.show(replies))?;
            }
        }
        Ok(upto)
    }

    /// Publishes the applied state to readers, then replies to the writers.
    fn show(&mut self, replies: &mut Vec<Answered>) -> io::Result<()> {
        let Some(applied) = self.store.applied().filter(|applied| applied.index > *self.published.borrow()) else {
            answer(replies);
            return Ok(());
        };
        self.store.publish().map_err(io::Error::other)?;
        let reader = self.store.reader();
        let configured = std::mem::take(&mut self.configured).then(|| configured(&reader)).transpose()?;
        let proposed =
            replies.iter_mut().filter_map(|Answered { index, proposed, .. }| Some((*index, proposed.as_mut()?)));
        self.leases.took_since_commit(proposed.map(|(index, proposed)| (index, &mut proposed.acked)));
        self.leases.applied(Arc::clone(&reader.view()), configured);
        self.published.send_replace(applied.index);
        self.leases.applying.set(None);
        self.leases.points.pass(Point::StateBeforeAnswers);
        answer(replies);
        Ok(())
    }

    /// Publishes the same revision again if a tenant has been loaded. A failure stops the node at its next write.
    fn continue_loading(&mut self) {
        let is_published = self.store.applied().is_some_and(|applied| applied.index == *self.published.borrow());
        if is_published && self.failure.is_none() {
            match self.store.continue_loading() {
                Ok(true) => self.leases.applied(Arc::clone(&self.store.reader().view()), None),
                Ok(false) => {}
                Err(error) => {
                    tracing::error!(%error, "cannot load a tenant: the node stops at its next write");
                    self.failure = Some(io::Error::other(error));
                }
            }
        }
    }

    /// Receives a locally built snapshot through the same path as one from another node.
    fn receive(&self, built: &Snapshot) -> io::Result<Received> {
        let mut incoming = self.store.inbox().receive(0, built.header()).map_err(io::Error::other)?;
        loop {
            let after = incoming.after().map(<[u8]>::to_vec);
            let chunk = built.chunk(after).map_err(io::Error::other)?;
            incoming.take(&chunk).map_err(io::Error::other)?;
            if chunk.last {
                return incoming.finish().map_err(io::Error::other);
            }
        }
    }

    /// Waits until an already applied entry is visible, and takes a snapshot meanwhile if that takes long. Used only by
    /// a mutant.
    async fn freeze_if_stalled(&mut self, index: u64) -> io::Result<()> {
        let leases = Arc::clone(&self.leases);
        if tokio::time::timeout(STALLED_AFTER, leases.until_visible(index)).await.is_err() {
            self.freeze()?;
            leases.until_visible(index).await;
        }
        Ok(())
    }

    /// Takes a snapshot immediately, not in openraft's snapshot task, because a snapshot must not include more than
    /// openraft knows to be applied.
    fn freeze(&mut self) -> io::Result<Snapshot> {
        let number = self.snapshot_counts.begun.fetch_add(1, Ordering::SeqCst) + 1;
        let snapshot = block_in_place(|| self.store.snapshot()).map_err(io::Error::other)?;
        self.current = Some(snapshot.clone());
        self.snapshot_counts.current.store(number, Ordering::SeqCst);
        Ok(snapshot)
    }
}

/// Continues loads while no entries are applied. Ends with the group.
pub(crate) async fn load_while_idle(group: Weak<Group>) {
    while let Some((raft, reader)) = group.upgrade().map(|group| (group.raft.clone(), group.reader.clone())) {
        let has_spilled = reader.view().resident.spilled() > 0;
        let pause = if reader.load_progress().tenants > 0 { LOADING_POLL } else { SPILLED_POLL };
        // It keeps the database open.
        drop(reader);
        if has_spilled && raft.with_state_machine(|machine| async { machine.continue_loading() }.boxed()).await.is_err()
        {
            return;
        }
        drop(raft);
        tokio::time::sleep(pause).await;
    }
}

fn answer(replies: &mut Vec<Answered>) {
    for Answered { responder, proposed, .. } in replies.drain(..) {
        responder.send(proposed);
    }
}

fn is_long(entry: &Entry) -> bool {
    matches!(&entry.payload, EntryPayload::Normal(proposal) if proposal.command.len() >= LONG_BYTES)
}

/// Whether this is one of the frequent commands whose work follows their size.
fn names_its_rows(command: &Command, has_strict_roles: impl FnOnce() -> bool) -> bool {
    // Ending a membership resolves the groups of everyone who holds a strict grant through it.
    let may_end_membership = |update: &Update| matches!(update, Update::Delete(_) | Update::TouchQualified(_));
    if let Command::WriteRelationships(write) | Command::WriteTuples(WriteTuples { write, .. }) = command {
        return !(write.updates.iter().any(may_end_membership) && has_strict_roles());
    }
    !command.selects_removals() && matches!(command, Command::CreateGrant(_) | Command::RevokeGrants(_))
}

fn has_filter(precondition: &Precondition) -> bool {
    let (Precondition::Exists(target) | Precondition::Missing(target)) = precondition else { return false };
    matches!(target, Target::Relationship(_) | Target::Tuples(_))
}

/// Whether an effect changes who may hold leases, or how they are granted.
fn configures(effect: &Effect) -> bool {
    matches!(effect, Effect::AdmitNode(_) | Effect::RetireNode(_) | Effect::Leases(_))
}

/// Reads the lease configuration from the state.
pub(crate) fn configured(reader: &Reader) -> io::Result<Configured> {
    let members = reader.members().map_err(io::Error::other)?.into_iter().map(|node| node.0).collect();
    Ok(Configured { configuration: reader.leases().map_err(io::Error::other)?, members })
}

/// Decodes a command. The version is checked first, because a newer command may contain data that this build cannot
/// decode.
pub(crate) fn envelope(bytes: &[u8]) -> io::Result<Envelope> {
    let version: u32 = codec::decode_first(bytes).map_err(io::Error::other)?;
    if version > VERSION_SUPPORTED {
        return Err(io::Error::other(Fatal::VersionUnsupported { version }));
    }
    codec::decode(bytes).map_err(io::Error::other)
}

/// A snapshot builder that returns an already built snapshot.
pub(crate) struct BuiltSnapshot(io::Result<Snapshot>);

impl RaftSnapshotBuilder<Types> for BuiltSnapshot {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<Types, SnapshotData>> {
        match &self.0 {
            Ok(snapshot) => handed_out(snapshot),
            Err(error) => Err(io::Error::new(error.kind(), error.to_string())),
        }
    }
}

fn handed_out(snapshot: &Snapshot) -> io::Result<SnapshotOf<Types, SnapshotData>> {
    let meta = snapshot_data::meta(snapshot.header()).map_err(io::Error::other)?;
    Ok(SnapshotOf::<Types, SnapshotData> { meta, snapshot: SnapshotData::Built(snapshot.clone()) })
}
