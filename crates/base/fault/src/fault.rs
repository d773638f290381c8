//! Mutants: rules that can be broken on purpose, to show that the checkers detect the violation.
//!
//! A mutant can be enabled only with the `planted-faults` feature, which requires debug assertions.

#[cfg(all(feature = "planted-faults", not(debug_assertions)))]
compile_error!("planted-faults is for checking only: build it with debug assertions");

macro_rules! faults {
    ($($(#[doc = $doc:literal])+ $name:ident,)+) => {
        /// A mutant: one deliberately broken rule.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Fault {
            $($(#[doc = $doc])+ $name,)+
        }

        #[cfg(feature = "planted-faults")]
        impl Fault {
            /// All mutants, with their descriptions.
            pub const ALL: &[(Fault, &str)] = &[$((Fault::$name, concat!($($doc),+)),)+];
        }
    };
}

faults! {
    /// Leases are granted without a leadership confirmation.
    GrantWithoutProof,
    /// A new leader does not wait for older leases.
    NoFence,
    /// A holder measures its lease from the receipt of the grant.
    LeaseFromReceipt,
    /// A lease is used before its barrier is in the log.
    NoBarrier,
    /// The barrier is the last visible entry instead of the leader's last entry.
    BarrierAtVisible,
    /// The barrier is compared by index only.
    BarrierByIndex,
    /// A renewal of an expired lease keeps the old barrier.
    LapsedKeepsBarrier,
    /// A node publishes committed entries before they are visible.
    PublishAtApplied,
    /// A restarted node serves state that is not known to be visible.
    ServeAboveVisible,
    /// A read loads the View before the lease expiry.
    ViewBeforeExpiry,
    /// A read reads the clock before it loads the lease expiry.
    ClockBeforeExpiry,
    /// A consistency token names the View's base instead of its last registered entry.
    TokenAtBase,
    /// Applied entries (committed ones, where apply waits for visibility) are not pending, even if not visible.
    PendingAboveApplied,
    /// Entries that are not visible are purged, and the purge point is treated as visible after a restart.
    PurgeAboveVisible,
    /// A read does not wait for pending entries.
    NoWait,
    /// A read waits for the known visible index instead of the last registered entry.
    WaitForVisible,
    /// A Confirm round is dated from the receipt of its replies.
    RoundFromReceipt,
    /// A Confirm reply is credited to the newest round, whichever round it names.
    AnswerForNewest,
    /// Grants for an earlier incarnation are accepted.
    AnyIncarnation,
    /// A holder accepts grants from epochs older than its vote.
    GrantBelowVote,
    /// Lease expiry is not checked.
    NoExpiry,
    /// A session ends with its lease, with no margin for clock drift.
    NoDrift,
    /// The leader measures the age of its leadership confirmation by the slower clock.
    LazyProof,
    /// The leader waits for sessions by the faster clock.
    SessionByEitherClock,
    /// Registrations are compared by index only.
    RegisteredByIndex,
    /// The leader does not wait for sessions.
    NoSessions,
    /// A renewal does not extend the session.
    SessionNotProlonged,
    /// Grants in flight survive a release.
    GrantSurvivesRelease,
    /// A late release ends a newer session.
    LateRelease,
    /// A voter that was itself the leader reports a nonzero silent time.
    SilentLeader,
    /// A restarted voter reports a full silent time.
    SilentRestart,
    /// A response is delayed by 5 ms and then sent without revalidation, even if a new entry affects it.
    EmitTouched,
    /// A node reports that it dropped older leases before its vote is persisted.
    DroppedWithoutVote,
    /// A node reports that it dropped older leases but keeps them.
    DroppedInWords,
    /// The leader lifts the fence without waiting for holders that are not voters.
    FenceForgetsHolders,
    /// The leader lifts the fence without waiting for holders that were removed from the roster.
    FenceForgetsRemoved,
    /// The leader stops waiting for a holder that is removed from the roster.
    RemovedSessionEnds,
    /// A node that was removed from the roster is granted leases.
    GrantToRemoved,
    /// The fence ignores the configuration in unapplied entries.
    FenceIgnoresLog,
    /// A leader grants leases of the applied length, ignoring later entries.
    GrantByApplied,
    /// A shorter lease length shortens the fence as soon as it is applied.
    LoweredAtOnce,
    /// A leader reports immediately that no lease of an earlier, longer length remains.
    SettledEarly,
    /// Settling one configuration change also settles later changes.
    SettledForLater,
    /// The forwarder stops waiting for holders whose leases should have expired.
    AnswerByExpiry,
    /// The leader lists its sessions three seconds before it appends the entry.
    ListedBeforeAppend,
    /// The leader lists its sessions while leases of older epochs may remain.
    ListedWhileFenced,
    /// The forwarder counts voters' stored entries from any epoch.
    StoredOfAnyEpoch,
    /// A voter reports an entry as stored that it received from a leader other than the entry's own.
    StoredFromAnybody,
    /// A voter reports an entry as stored before it is on disk.
    StoredBeforeSync,
    /// The forwarder counts learners towards the majority.
    LearnersCount,
    /// The forwarder uses the voters from before a membership change.
    VotersBefore,
    /// The leader's read index is its commit index, ignoring writes that forwarders may have acknowledged.
    FreshAsCommitted,
    /// A restarted leader resumes its epoch without a fence.
    LeadsAgain,
    /// An entry is acknowledged immediately, but reads see it only with the next published View.
    AckBeforeRegister,
    /// The log reports a write as durable and performs it 200 ms later.
    AckBeforeSync,
    /// A damaged log is opened up to the damage, even if later entries were acknowledged.
    RecoveryDropsRecords,
    /// A received snapshot lacks the idempotency records.
    SnapshotForgetsOutcomes,
    /// A blocked entry is included in a snapshot before it is visible, and snapshot contents are treated as visible.
    SnapshotAboveVisible,
    /// A node retries a write without its idempotency key.
    RetryWithoutKey,
    /// The stored outcome of a retried call is returned as soon as the retry commits, even if it is not visible.
    OutcomeBeforeVisible,
    /// The forwarder of a revocation by filter selects the matching grants from its own state.
    FilterByTaker,
    /// A watcher misses the change immediately after a new leader's first entry.
    WatchSkipsFailover,
    /// A leader returns its read index without a Confirm round.
    UnconfirmedReadIndex,
    /// A lease expires by its holder's wall clock alone.
    LeaseByWallClock,
    /// The state hash depends on which entries were written together.
    HashByBatch,
    /// A node treats a grant as ended by its own wall clock, whether or not the end is visible.
    GrantEndsByLocalClock,
    /// A change's audit leaf is not written in its batch but waits in memory for the next one.
    LeafOutsideBatch,
    /// Applying the deletion of a role panics, on every replica and at every restart.
    ApplyPanics,
    /// A leader whose entries reach no majority keeps sending heartbeats.
    StalledLeaderStays,
    /// A leader that no majority answers keeps sending heartbeats.
    UnconfirmedLeaderStays,
    /// A leader that gave way campaigns at once, and the leader preference may choose it.
    StalledLeaderReturns,
    /// A candidate does not test whether its links carry large packets.
    PlainPreVote,
    /// A lost holder gets a lease again after one second.
    ShortQuarantine,
    /// A holder that acknowledges slowly is renewed.
    SlowHolderRenewed,
    /// A shard applies a batch of `system` whichever position it continues.
    CopyOfAnyPosition,
    /// A dump of `system` leaves the rows that the root no longer has.
    DumpKeepsRows,
    /// A copy of `system` does not count as a reduction of rights.
    CopyReducesNothing,
    /// A shard serves callers before its copy includes the entry that lists it as formed.
    ServesWhileForming,
    /// A write to `system` does not wait for other shards.
    NoWaitForShards,
    /// A write to `system` that changed nothing does not wait for other shards.
    NoWaitIfUnchanged,
    /// The source of a move accepts writes after its fence.
    MoveWritesAfterFence,
    /// The fence of a move is visible while lease holders can still answer without it.
    MoveFenceUndeclared,
    /// The destination of a move takes over without the changes just before the fence.
    MoveSkipsLastChanges,
    /// The destination of a move takes over with an older copy of `system` than the source had.
    MoveIgnoresPosition,
    /// The destination of a move takes over without the undelivered events.
    MoveDropsEvents,
    /// A move is cancelled although its source has fenced the tenant.
    MoveCancelledAfterFence,
    /// Commands are applied by the rules from before admission, so a locked party can act.
    NoAdmission,
    /// The node claims to support only a cluster version below the minimum, as an old release does.
    OldRelease,
    /// A lock or a deactivation in `system` that names an API key does not stop it.
    KeyLockIgnored,
    /// Scans step over every deleted row that RocksDB has not compacted.
    ScanTombstones,
    /// A tenant that is loaded in the background misses the first deleted relationship of each change.
    LoadDropsDeletion,
    /// A write overtakes other tenants' entries once it is committed, although it is not visible yet.
    DelayedBeforeVisible,
    /// A node without a lease overtakes other tenants' entries before it has those up to its read index.
    DelayedBeforeReceived,
    /// A tenant overtakes the entries that change `system` too.
    OvertakesSystem,
    /// The entries that a tenant overtakes do not advance its time.
    OvertakesStamps,
    /// An authorization is dated by the newest committed entry, although it did not take that entry into account.
    AuthorizationPostdated,
    /// A pending not-before time is ignored until it is applied.
    PendingNotBeforeIgnored,
    /// A follower commits up to a visible index, although the leader that declared it has not matched its log.
    CommitUnmatched,
    /// A guard ignores the proposals that were queued for the log before its evaluation.
    GuardIgnoresQueued,
    /// A guard ignores a queued proposal whose caller has given up.
    GuardIgnoresCancelled,
    /// A guard ignores the additions that are proposed during its evaluation, although they may be bans.
    GuardIgnoresAdditions,
    /// A guard allows if a pending write may make it allow.
    GuardByUpperBound,
    /// A guarded write is appended whatever was proposed during its evaluation.
    GuardNotRevalidated,
    /// A guarded write may be appended in a later term than that of its evaluation.
    GuardInAnyTerm,
    /// A guard's dependency set lacks what pending writes add.
    GuardDependenciesWithoutOverlay,
    /// A guard's verdict stays valid however much time passes.
    GuardByOldClock,
    /// The leader refuses a guarded write without proposing it, so a retry misses its first result.
    GuardRefusesEarly,
    /// `sync` writes without its fencing token.
    SyncNoFence,
    /// `sync` writes a large change in the order of its keys.
    SyncUnordered,
}

/// The enabled mutants. Empty outside of test builds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Faults {
    #[cfg(feature = "planted-faults")]
    planted: Option<Fault>,
    #[cfg(feature = "planted-faults")]
    without_gates: bool,
}

impl Faults {
    /// Enables one mutant.
    #[cfg(feature = "planted-faults")]
    pub fn plant(fault: Fault) -> Self {
        Self { planted: Some(fault), without_gates: false }
    }

    /// Disables the progress gate, the quarantine and the leader's watchdog. They serve liveness only, and would hide
    /// the executions in which some safety rules matter.
    #[cfg(feature = "planted-faults")]
    pub fn without_gates(self) -> Self {
        Self { without_gates: true, ..self }
    }

    /// Returns whether leases are refused to holders that make no progress or have blocked writes, and a leader that
    /// makes none gives way.
    pub fn has_gates(self) -> bool {
        #[cfg(feature = "planted-faults")]
        return !self.without_gates;
        #[cfg(not(feature = "planted-faults"))]
        true
    }

    /// Returns whether a mutant is enabled.
    #[cfg(feature = "planted-faults")]
    pub fn has(self, fault: Fault) -> bool {
        self.planted == Some(fault)
    }

    /// Returns whether a mutant is enabled.
    #[cfg(not(feature = "planted-faults"))]
    pub fn has(self, _: Fault) -> bool {
        false
    }
}
