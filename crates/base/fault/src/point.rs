//! Failpoints: places where an operation may be half done. A test chooses what happens at each: nothing, a delay, an
//! error, or a crash of the machine.
//!
//! A failpoint's name says what has just happened or, with `before-`, what is about to happen.

use std::fmt;
use std::str::FromStr;

/// The tenant whose commands pass [`Point::StateSlowTenantCommand`].
pub const SLOW_TENANT: &str = "slow";

/// The actions that a failpoint supports besides a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// None: the code there can neither wait nor fail.
    Plain,
    /// The current operation can fail.
    Fails,
    /// The task can wait.
    Waits,
}

macro_rules! points {
    ($($(#[doc = $doc:literal])+ $kind:ident $point:ident = $name:literal,)+) => {
        /// A failpoint.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Point {
            $($(#[doc = $doc])+ $point,)+
        }

        impl Point {
            /// All failpoints.
            pub const ALL: &[Self] = &[$(Self::$point,)+];

            /// Returns the failpoint's name.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$point => $name,)+
                }
            }

            /// Returns the actions that the failpoint supports.
            pub fn kind(self) -> Kind {
                match self {
                    $(Self::$point => Kind::$kind,)+
                }
            }

            /// Returns a one-sentence description.
            pub fn about(self) -> &'static str {
                match self {
                    $(Self::$point => concat!($($doc),+).trim_ascii(),)+
                }
            }
        }
    };
}

points! {
    // The log.
    /// The log is open and read, but `ACKED` does not yet record its end.
    Plain LogOpenRead = "log.open.read",
    /// `ACKED` records the log's end, but this incarnation's number is not yet in the log.
    Plain LogOpenAcked = "log.open.acked",
    /// The log is open, but its writer has not started.
    Plain LogOpenNumbered = "log.open.numbered",
    /// Entries are in a batch that is not yet written.
    Plain LogAppendBatched = "log.append.batched",
    /// A vote is in a batch that is not yet written.
    Plain LogVoteBatched = "log.vote.batched",
    /// A truncation is in a batch that is not yet written.
    Plain LogTruncateBatched = "log.truncate.batched",
    /// A purge is in a batch that is not yet written.
    Plain LogPurgeBatched = "log.purge.batched",
    /// No part of a batch is on disk yet.
    Fails LogBatchBeforeSync = "log.batch.before-sync",
    /// `ACKED` is lowered for a truncation, but the batch is not yet on disk.
    Fails LogAckedLowered = "log.acked.lowered",
    /// A batch is synced, but `ACKED` does not yet record it.
    Fails LogBatchSynced = "log.batch.synced",
    /// A batch is synced, and so is `ACKED` unless the batch only appends. No caller has been notified.
    Fails LogAckedWritten = "log.acked.written",
    /// Entries are registered, but not yet submitted to the log.
    Waits LogAppendRegistered = "log.append.registered",
    /// Entries are on disk, but consensus has not been notified.
    Plain LogAppendBeforeCallback = "log.append.before-callback",
    /// Consensus knows that entries are on disk, but the leases do not.
    Plain LogAppendCalledBack = "log.append.called-back",
    /// The leases have unregistered entries that are still in the log.
    Waits LogTruncateBefore = "log.truncate.before",
    /// Entries are truncated, but consensus has not been notified.
    Waits LogTruncateDone = "log.truncate.done",
    /// The log is about to be purged.
    Waits LogPurgeBefore = "log.purge.before",
    /// The log is purged, but consensus has not been notified.
    Waits LogPurgeDone = "log.purge.done",
    /// A vote is decided, but not yet on disk.
    Waits VoteBeforeSave = "vote.before-save",
    /// A vote is on disk, but has not been reported.
    Waits VoteSaved = "vote.saved",

    // The state.
    /// An entry is visible and about to be applied.
    Waits StateEntryBeforeApply = "state.entry.before-apply",
    /// The same, for a command of the tenant `slow`. Waiting here simulates a long command while other tenants write.
    Waits StateSlowTenantCommand = "state.slow-tenant-command",
    /// An entry is applied in memory.
    Waits StateEntryApplied = "state.entry.applied",
    /// A state batch is about to be written.
    Plain StateBatchBeforeWrite = "state.batch.before-write",
    /// A state batch is written, but not yet published to readers.
    Plain StateBatchWritten = "state.batch.written",
    /// A batch is published to readers, but the leases have not been notified.
    Plain StateViewPublished = "state.view.published",
    /// A load in the background has read its tenant, and has yet to add the later changes.
    Plain StateLoadScanned = "state.load.scanned",
    /// The leases know of a batch, but its writers have no reply yet.
    Plain StateBeforeAnswers = "state.before-answers",

    // Snapshots.
    /// A snapshot is about to be built.
    Plain SnapshotBuildBegun = "snapshot.build.begun",
    /// A snapshot's data is synced, but its checkpoint is not yet created.
    Plain SnapshotBuildSynced = "snapshot.build.synced",
    /// A snapshot's checkpoint is created.
    Plain SnapshotBuildFrozen = "snapshot.build.frozen",
    /// A snapshot chunk, or the query for the receiver's progress, is about to be sent.
    Waits SnapshotSendBeforeChunk = "snapshot.send.before-piece",
    /// The receiver has a whole snapshot, but the sender's consensus has not been notified.
    Waits SnapshotSendDone = "snapshot.send.done",
    /// The database that receives a snapshot is open.
    Fails SnapshotReceiveBegun = "snapshot.receive.begun",
    /// A chunk has arrived, but is not yet written.
    Fails SnapshotReceiveBeforeChunk = "snapshot.receive.before-piece",
    /// A chunk is written, but not yet acknowledged to the sender.
    Fails SnapshotReceiveChunk = "snapshot.receive.piece",
    /// A snapshot is verified as complete, but its metadata is not yet written.
    Fails SnapshotReceiveChecked = "snapshot.receive.checked",
    /// A snapshot is received, synced and closed.
    Plain SnapshotReceiveFinished = "snapshot.receive.finished",
    /// A snapshot is recorded as visible, but not yet installed.
    Waits SnapshotInstallBefore = "snapshot.install.before",
    /// A snapshot is renamed to a new generation, but not yet opened.
    Plain SnapshotInstallRenamed = "snapshot.install.renamed",
    /// A snapshot is open, but the previous generation is still current.
    Plain SnapshotInstallLoaded = "snapshot.install.loaded",
    /// The new generation number is written next to the file that names the current one.
    Plain SnapshotGenerationWritten = "snapshot.generation.written",
    /// The new generation is current, but readers still see the previous one.
    Plain SnapshotInstallSwitched = "snapshot.install.switched",
    /// Readers see a snapshot, but the leases have not been notified.
    Plain SnapshotInstallShown = "snapshot.install.shown",

    // Leases.
    /// A lease request is about to be sent.
    Plain LeaseRequestBeforeSend = "lease.request.before-send",
    /// A leader has received a lease request.
    Plain LeaseRequestReceived = "lease.request.received",
    /// A leader has decided to grant a lease.
    Plain LeaseGrantBuilt = "lease.grant.built",
    /// A lease grant is in flight.
    Plain LeaseGrantSent = "lease.grant.sent",
    /// A lease grant has arrived, but is not yet accepted.
    Plain LeaseGrantReceived = "lease.grant.received",
    /// A lease grant is accepted, but not yet published to reads.
    Plain LeaseGrantTaken = "lease.grant.taken",
    /// A lease is released, but the leader has not been notified.
    Plain LeaseReleaseBeforeSend = "lease.release.before-send",
    /// A leader has received a lease release.
    Plain LeaseReleaseReceived = "lease.release.received",
    /// Entries are registered, but the leader has not been notified.
    Plain LeaseRegistrationBeforeSend = "lease.registration.before-send",
    /// A leader has received a holder's registration.
    Plain LeaseRegistrationReceived = "lease.registration.received",
    /// A commit is recorded, but not yet considered for being declared visible.
    Plain LeaseCommitNoted = "lease.commit.noted",
    /// A leader has declared entries visible, but has not published or announced that.
    Plain LeaseVisibleDeclared = "lease.visible.declared",
    /// A visibility announcement is in flight.
    Plain LeaseVisibleSent = "lease.visible.sent",
    /// A node has received a visibility announcement, but has not published it.
    Plain LeaseVisibleReceived = "lease.visible.received",
    /// A node has been elected leader and has sent no lease message yet.
    Plain LeaseLeadBegun = "lease.lead.begun",
    /// A promise has arrived with a vote.
    Plain LeasePromiseReceived = "lease.promise.received",
    /// A promise is about to be sent with a persisted vote.
    Plain LeasePromiseBeforeSend = "lease.promise.before-send",
    /// A node holds no lease from earlier leaders, but has not notified the new leader.
    Plain LeaseDropBeforeSend = "lease.drop.before-send",
    /// A new leader learns that a node holds no older lease. The last such report lifts the fence.
    Plain LeaseDropReceived = "lease.drop.received",
    /// A Confirm round has begun, but no request has been sent.
    Plain LeaseRoundBegun = "lease.round.begun",
    /// A Confirm round has completed, but no lease has been granted under it.
    Plain LeaseRoundProved = "lease.round.proved",
    /// Entries are on disk, but the watching forwarders have not been notified.
    Plain LeaseStoredBeforeSend = "lease.stored.before-send",
    /// A leader is about to send a write's listing to the forwarder.
    Plain LeaseListingBeforeSend = "lease.listing.before-send",
    /// The forwarder has received a write's listing.
    Plain LeaseListingReceived = "lease.listing.received",
    /// The forwarder has determined that it may acknowledge a write.
    Plain LeaseDirectBeforeAnswer = "lease.direct.before-answer",
    /// The entry that settles an earlier lease configuration is about to be proposed.
    Waits LeaseSettleBeforePropose = "lease.settle.before-propose",

    // Messages between nodes.
    /// Entries or a heartbeat are about to be sent.
    Waits TransportAppendBeforeSend = "transport.append.before-send",
    /// A vote request is about to be sent.
    Waits TransportVoteBeforeSend = "transport.vote.before-send",
    /// A pre-vote request is about to be sent.
    Waits TransportPreVoteBeforeSend = "transport.pre-vote.before-send",
    /// A snapshot part is about to be sent.
    Waits TransportSnapshotBeforeSend = "transport.snapshot.before-send",
    /// A leadership transfer request is about to be sent.
    Waits TransportTransferBeforeSend = "transport.transfer.before-send",
    /// Confirm requests are about to be sent to the voters.
    Plain TransportConfirmBeforeSend = "transport.confirm.before-send",
    /// A read index request is about to be sent to the leader.
    Plain TransportReadIndexBeforeSend = "transport.read-index.before-send",
    /// An application-layer message is about to be sent.
    Plain TransportApplicationBeforeSend = "transport.application.before-send",
    /// A one-way lease message is about to be sent.
    Plain TransportNoteBeforeSend = "transport.note.before-send",
    /// Entries or a heartbeat have arrived.
    Waits TransportAppendReceived = "transport.append.received",
    /// A vote request has arrived.
    Waits TransportVoteReceived = "transport.vote.received",
    /// A pre-vote request has arrived.
    Waits TransportPreVoteReceived = "transport.pre-vote.received",
    /// A snapshot part has arrived.
    Waits TransportSnapshotReceived = "transport.snapshot.received",
    /// A leadership transfer request has arrived.
    Waits TransportTransferReceived = "transport.transfer.received",
    /// A Confirm request has arrived.
    Waits TransportConfirmReceived = "transport.confirm.received",
    /// A read index request has arrived.
    Waits TransportReadIndexReceived = "transport.read-index.received",
    /// An application-layer message has arrived.
    Waits TransportApplicationReceived = "transport.application.received",
    /// A one-way lease message has arrived.
    Plain TransportNoteReceived = "transport.note.received",
    /// A reply to another node is about to be sent.
    Waits TransportAnswerBeforeSend = "transport.answer.before-send",

    // Writes.
    /// A write is about to be forwarded to the leader.
    Waits WriteForwardBeforeSend = "write.forward.before-send",
    /// The reply to a forwarded write has arrived.
    Plain WriteForwardAnswered = "write.forward.answered",
    /// A write is about to be proposed.
    Waits WriteBeforePropose = "write.before-propose",
    /// The leader has evaluated the guards of a write, and is about to propose it.
    Waits WriteGuardsEvaluated = "write.guards-evaluated",
    /// A write is proposed.
    Waits WriteProposed = "write.proposed",
    /// The leader knows a write's outcome, but has not replied.
    Waits WriteBeforeAnswer = "write.before-answer",
    /// A write is about to be speculatively applied.
    Plain ForesightBeforeDecide = "foresight.before-decide",
    /// A write is about to be acknowledged with its speculative outcome.
    Plain ForesightBeforeAnswer = "foresight.before-answer",

    // Watches.
    /// A watch starts, or resumes from a position.
    Waits WatchBegun = "watch.begun",
    /// Change records have been read for watchers.
    Waits WatchRecordsRead = "watch.records.read",
    /// A commit is about to be sent to a watcher.
    Plain WatchBeforeCommit = "watch.before-commit",
    /// A checkpoint is about to be sent to a watcher.
    Plain WatchBeforeCheckpoint = "watch.before-checkpoint",

    // Membership and history retention.
    /// A node's ID is reserved, but the node is not yet a member.
    Waits MembershipAdmitted = "membership.admitted",
    /// A node was added.
    Waits MembershipAdded = "membership.added",
    /// A node was promoted to voter.
    Waits MembershipPromoted = "membership.promoted",
    /// A node's ID is retired, and the leader is waiting for its lease to end.
    Waits MembershipRetired = "membership.retired",
    /// A node no longer holds a lease and is about to be removed.
    Waits MembershipBeforeRemoval = "membership.before-removal",
    /// A node was removed.
    Waits MembershipRemoved = "membership.removed",
    /// A new start of the retained history is about to be proposed.
    Waits RetentionBeforePropose = "retention.before-propose",
    /// The proposal of a new start of the retained history has completed.
    Waits RetentionProposed = "retention.proposed",
}

/// No failpoint has the given name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoSuchPoint;

impl fmt::Display for NoSuchPoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("there is no such failpoint")
    }
}

impl std::error::Error for NoSuchPoint {}

impl FromStr for Point {
    type Err = NoSuchPoint;

    fn from_str(name: &str) -> Result<Self, NoSuchPoint> {
        Self::ALL.iter().find(|point| point.name() == name).copied().ok_or(NoSuchPoint)
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_unique_and_can_be_parsed() {
        let names: BTreeSet<&str> = Point::ALL.iter().map(|point| point.name()).collect();
        assert_eq!(names.len(), Point::ALL.len());
        for point in Point::ALL {
            assert_eq!(point.name().parse(), Ok(*point));
            assert!(point.about().ends_with('.'), "{point}");
            assert!(point.name().chars().all(|c| c.is_ascii_lowercase() || c == '.' || c == '-'), "{point}");
        }
        assert_eq!("log".parse::<Point>(), Err(NoSuchPoint));
    }
}
