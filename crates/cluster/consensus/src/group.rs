//! A running Raft group.
//!
//! Futures are boxed here, at the crate boundary, so that openraft is compiled once and not again in every crate that
//! awaits one.

use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use openraft::{Config, SnapshotPolicy};
use portcullis_fault::{Point, Points};
use portcullis_lease::read::{Began, NotLeased};
use portcullis_lease::{Fault, Faults};
use portcullis_model::NodeId;
use portcullis_storage::codec;
use portcullis_storage::log::Log;
use portcullis_storage::sst::SstFiles;
use portcullis_storage::state::Store;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::backstep::BackstepGuard;
use crate::candidacy::Candidacy;
use crate::clock::{Clock, WallAsElapsed};
use crate::confirm::Confirmer;
use crate::convert::{self, log_id, position, vote, wire_vote};
use crate::delay::Reached;
use crate::error::{AnswerError, CallError, ReadError};
use crate::followers::Followers;
use crate::hold_off::ElectionHoldOff;
use crate::leases::{LeaseMessage, LeaseStatus, Leases, Origin, Unsettled, View, backlog, drive};
use crate::log_store::{self, LogStore, leased};
use crate::lookahead::Announcements;
use crate::network::Network;
use crate::overtake::Overtaker;
use crate::peer::{ReadIndexAnswer, Request, Response, Transfer, TransferAnswer};
use crate::purge::SnapshotCounts;
use crate::read_index::{self, ReadIndex};
use crate::routes::Routes;
use crate::snapshot::{Form, Receiver};
use crate::speculate::Speculator;
use crate::state_machine::{self, Raft, StateMachine};
use crate::status::{self, Status};
use crate::tiebreak::Tiebreak;
use crate::timing::Timing;
use crate::transport::{Traffic, Transport, TransportError};
use crate::types::{Peer, Runtime, Types};
use crate::verdict::Cause;
use crate::{link, retention, watchdog};

/// The pause before a failed read index request is retried.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// How long a read waits for its read index before requesting a new one, because that entry may have been truncated.
const ASK_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// How often a waiting read checks that its entries are still in the log.
const CUT_OFF_EVERY: Duration = Duration::from_millis(100);
/// The maximum number of commits waiting to be applied.
const APPLIES_MAX: u64 = 1_000_000;
/// The maximum number of entries in one message to a follower.
const PAYLOAD_ENTRIES_MAX: u64 = 4_096;
/// The backoff before replication to an unreachable member is retried.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(50);

#[derive(Clone, Debug)]
pub struct Options {
    pub me: NodeId,
    pub timing: Timing,
    /// The number of entries between two snapshots, and the number of entries retained before the latest snapshot.
    pub snapshot_every: u64,
    /// How long a leader keeps the log for a silent member.
    pub log_retention: Duration,
}

pub struct Parts {
    pub log: Log,
    /// How long this process has held the log's lock. It counts towards the election hold-off.
    pub locked_for: Duration,
    pub store: Store,
    pub transport: Arc<dyn Transport>,
    pub clock: Arc<dyn Clock>,
    /// The seed for random election timeouts.
    pub seed: u64,
    /// Enabled mutants of the lease rules. Empty outside of test builds.
    pub faults: Faults,
    /// The failpoint observer. Unset outside of tests.
    pub points: Points,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error("invalid timing settings: {0}")]
    Timing(String),
    #[error("the stored membership cannot be read")]
    Stored(#[from] convert::ConvertError),
    #[error("the stored log or state cannot be read: {0}")]
    Unreadable(String),
    #[error("consensus failed to start: {0}")]
    Raft(String),
}

/// Handles application-layer messages.
pub type Application = Arc<dyn Fn(NodeId, Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

pub struct Group {
    pub(crate) me: u64,
    pub(crate) raft: Raft,
    confirmer: Arc<Confirmer>,
    read_index: ReadIndex,
    pub(crate) timing: Timing,
    gate: Arc<ElectionHoldOff>,
    tiebreak: Arc<Tiebreak>,
    published: watch::Receiver<u64>,
    receiver: Receiver,
    pub(crate) routes: Arc<Routes>,
    pub(crate) leases: Arc<Leases>,
    pub(crate) speculator: Arc<Speculator>,
    pub(crate) overtaker: Arc<Overtaker>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) announcements: Announcements,
    pub(crate) retained_bytes_max: AtomicU64,
    pub(crate) tables: SstFiles,
    pub(crate) reader: portcullis_storage::state::Reader,
    pub(crate) snapshot_counts: Arc<SnapshotCounts>,
}

impl Group {
    /// Starts the group on this node. The group is idle until it is initialised or a leader contacts it.
    pub fn start(options: Options, parts: Parts) -> BoxFuture<'static, Result<Arc<Self>, StartError>> {
        let seed = parts.seed;
        let started = async move {
            let Parts { log, locked_for, store, transport, clock, seed: _, faults, points } = parts;
            let me = options.me.0;
            let routes = Routes::new(transport);
            let transport: Arc<dyn Transport> = routes.clone();
            // All lease code must share one clock.
            let clock: Arc<dyn Clock> = if faults.has(Fault::LeaseByWallClock) {
                Arc::new(WallAsElapsed(clock))
            } else {
                Arc::new(BackstepGuard::new(clock))
            };
            let gate =
                ElectionHoldOff::new(Arc::clone(&clock), log.is_pristine(), options.timing.election_max, locked_for);
            let gate = Arc::new(gate);
            let config = config(&options).validate().map_err(|error| StartError::Timing(error.to_string()))?;
            let (published, shown) = watch::channel(store.applied().map_or(0, |id| id.index));
            let origin = origin(options.me, &log, &store, options.snapshot_every, faults)
                .map_err(|error| StartError::Unreadable(error.to_string()))?;
            let leases = Leases::new(origin, Arc::clone(&clock), Arc::clone(&transport), points);
            let speculator = Arc::new(Speculator::new(Arc::clone(&leases), store.reader()));
            let overtaker = Arc::new(Overtaker::new(Arc::clone(&leases), store.reader()));
            let receiver = Receiver::new(store.inbox(), Arc::clone(&leases));
            let reader = store.reader();
            let machine = StateMachine::new(store, published, Arc::clone(&leases))?;
            let snapshot_counts = Arc::clone(&machine.snapshot_counts);
            let tables = log.tables();
            let followers = Arc::<Followers>::default();
            let log_store = LogStore::new(log, Arc::clone(&leases));
            let tiebreak = Arc::new(Tiebreak::new(me, options.timing.round_trip_max()));
            let network = Network {
                me,
                transport: Arc::clone(&transport),
                leases: Arc::clone(&leases),
                followers: Arc::clone(&followers),
                tiebreak: Arc::clone(&tiebreak),
                candidacy: Arc::new(Candidacy::new(options.timing)),
                log: log_store.clone(),
            };
            let raft = Raft::build(me, Arc::new(config), network, log_store, machine).await;
            let raft = raft.map_err(|error| StartError::Raft(error.to_string()))?;
            hold_elections(&raft, Arc::clone(&gate));
            let confirmer = Confirmer::new(me, raft.clone(), transport, clock, Arc::clone(&leases));
            routes.follow(confirmer.leadership.clone());
            raft.run();
            watchdog::start(&confirmer, &followers, options.timing);
            drive::start(&leases, &confirmer, options.timing.election_max);
            let read_index = ReadIndex::start(Arc::clone(&confirmer), options.timing.election_max);
            let group = Arc::new(Self {
                me,
                raft,
                confirmer,
                read_index,
                timing: options.timing,
                gate,
                tiebreak,
                published: shown,
                receiver,
                routes,
                leases,
                speculator,
                overtaker,
                followers,
                announcements: Announcements::default(),
                retained_bytes_max: retention::RETAINED_BYTES_MAX.into(),
                tables,
                reader,
                snapshot_counts,
            });
            tokio::spawn(retention::purge_periodically(Arc::downgrade(&group), options));
            tokio::spawn(state_machine::load_while_idle(Arc::downgrade(&group)));
            Ok(group)
        };
        Runtime::scope(seed, started).boxed()
    }

    /// Waits until all writes acknowledged anywhere before the call are published on this node, or delayed. Retries until `deadline`.
    pub fn wait_fresh(&self, deadline: Instant) -> BoxFuture<'_, Result<Reached, ReadError>> {
        async move {
            let mut fresh = u64::MAX;
            loop {
                // Every read index obtained since the call is fresh enough, so keep the lowest.
                fresh = fresh.min(self.fresh_index(deadline).await?);
                let ask_again = (Instant::now() + ASK_AGAIN_AFTER).min(deadline);
                match self.wait_reached(fresh, ask_again).await {
                    Err(ReadError::NotReached { .. }) if ask_again < deadline => {}
                    ended => return ended,
                }
            }
        }
        .boxed()
    }

    pub async fn wait_published(&self, index: u64, deadline: Instant) -> Result<(), ReadError> {
        if *self.published.borrow() >= index {
            return Ok(());
        }
        let mut published = self.published.clone();
        match tokio::time::timeout_at(deadline, published.wait_for(|published| *published >= index)).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ReadError::Stopped),
            Err(_) => Err(ReadError::NotReached { index, shown: *self.published.borrow() }),
        }
    }

    /// Returns a channel with this node's published index. It closes when the group stops.
    pub fn published(&self) -> watch::Receiver<u64> {
        self.published.clone()
    }

    /// Waits until all entries that were registered when a read began are visible, then returns the newest View (R7).
    /// Returns `None` if a new leader has truncated some of them, in which case the read must restart.
    pub async fn wait_registered(&self, began: &Began, deadline: Instant) -> Result<Option<Arc<View>>, ReadError> {
        let index = began.registered().index;
        loop {
            let view = self.newest();
            if began.may_ignore_pending_of(view.mark()) {
                return Ok(Some(view));
            }
            if view.mark().registered.index < index {
                return Ok(None);
            }
            let recheck_at = (Instant::now() + CUT_OFF_EVERY).min(deadline);
            match self.wait_published(index, recheck_at).await {
                Err(error @ ReadError::Stopped) => return Err(error),
                Err(error) if recheck_at == deadline => return Err(error),
                Ok(()) | Err(_) => {}
            }
        }
    }

    async fn fresh_index(&self, deadline: Instant) -> Result<u64, ReadError> {
        let mut last = ReadError::NoLeader;
        loop {
            match tokio::time::timeout_at(deadline, self.read_index.get()).await {
                Ok(Ok(index)) => return Ok(index),
                Ok(Err(error @ (ReadError::Stopped | ReadError::Overloaded))) => return Err(error),
                Ok(Err(error)) => last = error,
                Err(_) => return Err(ReadError::DeadlineExceeded(Box::new(last))),
            }
            tokio::time::sleep_until((Instant::now() + RETRY_PAUSE).min(deadline)).await;
            if Instant::now() >= deadline {
                return Err(ReadError::DeadlineExceeded(Box::new(last)));
            }
        }
    }

    /// Sends a small application-layer message to a member.
    pub fn call(
        &self,
        to: NodeId,
        peer: &Peer,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let message = codec::encode(&Request::Application(body));
        self.leases.points.pass(Point::TransportApplicationBeforeSend);
        self.routes.call(to, &peer.peer, message, timeout).map(application_reply).boxed()
    }

    /// Like [`Self::call`], for messages that must not delay lease messages; see [`Transport::enqueue`].
    pub fn enqueue(
        &self,
        to: NodeId,
        peer: &Peer,
        traffic: Traffic,
        body: Vec<u8>,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Vec<u8>, CallError>> {
        let message = codec::encode(&Request::Application(body));
        self.leases.points.pass(Point::TransportApplicationBeforeSend);
        let called = tokio::time::timeout(timeout, self.routes.enqueue(to, &peer.peer, traffic, message));
        let timed_out = TransportError::TimedOut { to, waited: timeout };
        called.map(|reply| application_reply(reply.unwrap_or(Err(timed_out)))).boxed()
    }

    /// Handles a request from another member. Application-layer requests go to `application`.
    pub fn answer<'a>(
        &'a self,
        from: NodeId,
        message: &'a [u8],
        application: &'a Application,
    ) -> BoxFuture<'a, Result<Vec<u8>, AnswerError>> {
        async move {
            let request: Request = codec::decode(message).map_err(convert::ConvertError::from)?;
            self.leases.points.wait(link::received(&request)).await;
            let response = match request {
                Request::Append(append) => {
                    self.leases.helps();
                    self.leases.offered(append.committed.map_or(0, |committed| committed.index));
                    let request = convert::append(&append)?;
                    let last = convert::last_id(&request);
                    let answer = self.raft.append_entries(request).await.map_err(stopped)?;
                    Response::Append(convert::wire_append_answer(&answer, last))
                }
                Request::Vote(ballot) => {
                    self.check_gate()?;
                    let mut request = convert::vote_request(&ballot);
                    if ballot.transfer {
                        // The ballot does not name the leader that handed over, but each term has only one.
                        let own = self.raft.with_raft_state(|state| *state.vote_ref()).await.map_err(stopped)?;
                        let is_predecessor = own.committed && own.leader_id.term + 1 == ballot.vote.term;
                        request.leadership_transfer_from = is_predecessor.then_some(own);
                    }
                    let answer = self.raft.vote(request).await.map_err(stopped)?;
                    // Read after the vote is on disk, from which point this node no longer supports any older leader.
                    Response::Vote(convert::ballot_answer(&answer, self.leases.silent()))
                }
                Request::PreVote(ballot) | Request::PaddedPreVote(ballot, _) => {
                    self.check_gate()?;
                    let answer = self.raft.pre_vote(convert::vote_request(&ballot)).await.map_err(stopped)?;
                    let answer = convert::ballot_answer(&answer, Duration::ZERO);
                    if answer.granted {
                        self.tiebreak.granted(Instant::now(), &ballot, answer.last);
                    }
                    Response::Vote(answer)
                }
                Request::TransferLeader(transfer) => {
                    self.check_gate()?;
                    Response::TransferLeader(self.accept_transfer(transfer).await?)
                }
                Request::Confirm(confirm) => {
                    Response::Confirm(self.confirmer.answer(confirm).await.map_err(|_| AnswerError::Stopped)?)
                }
                Request::ReadIndex => Response::ReadIndex(match self.read_index_as_leader().await {
                    Ok(index) => ReadIndexAnswer::Index(index),
                    Err(error) => ReadIndexAnswer::Unproven(error.to_string()),
                }),
                Request::Snapshot(part) => self.receiver.take(&self.raft, *part, Form::Plain).await?,
                Request::CompressedSnapshot(part) => self.receiver.take(&self.raft, *part, Form::Compressed).await?,
                Request::Application(body) => Response::Application(application(from, body).await),
            };
            self.leases.points.wait(Point::TransportAnswerBeforeSend).await;
            Ok(codec::encode(&response))
        }
        .boxed()
    }

    /// Handles a one-way message from another member.
    pub fn receive(&self, from: NodeId, note: &[u8]) -> Result<(), AnswerError> {
        let note: LeaseMessage = codec::decode(note).map_err(convert::ConvertError::from)?;
        self.leases.points.pass(Point::TransportNoteReceived);
        self.leases.receive(from.0, note);
        Ok(())
    }

    /// Begins a read that is served under this node's lease, with no network traffic. See
    /// [`portcullis_lease::read::begin`].
    pub fn begin_read(&self) -> Result<(Began, Arc<View>), NotLeased> {
        self.leases.begin()
    }

    /// Revalidates the lease before a response is sent. See [`portcullis_lease::read::emit`].
    pub fn emit(&self) -> Result<Arc<View>, NotLeased> {
        self.leases.emit()
    }

    /// Returns this node's newest visible state, for reads that need no lease.
    pub fn newest(&self) -> Arc<View> {
        self.leases.newest()
    }

    pub fn lease_status(&self) -> LeaseStatus {
        self.leases.status()
    }

    /// Releases the lease permanently. No read is served under it afterwards (R9).
    pub fn release_lease(&self) {
        self.leases.release();
    }

    /// On the leader, returns the wait until all leases granted under an earlier configuration have expired.
    pub fn unsettled(&self) -> Option<Unsettled> {
        self.leases.unsettled()
    }

    /// Whether a node may still hold a lease, as far as this leader knows. Always true on a node that is not the
    /// leader.
    pub fn may_hold_lease(&self, node: NodeId) -> bool {
        self.leases.may_hold(node.0)
    }

    /// Returns the presumed leader and its address. This is a hint, not proof of leadership.
    pub fn leader(&self) -> Option<(NodeId, Peer)> {
        read_index::leader(&self.confirmer).map(|(id, peer)| (NodeId(id), peer))
    }

    /// Whether this node takes part in elections. A restarted node briefly does not.
    pub fn may_lead(&self) -> bool {
        self.gate.is_open()
    }

    /// Whether this node recently gave way because a majority that answered it did not accept its entries. Probes do not show such
    /// a fault, so leadership should not be moved back here.
    pub fn has_stalled(&self) -> bool {
        self.leases.verdict.demotion() == Some(Cause::Stalled)
    }

    /// Waits until the presumed leader is a node other than `than`.
    pub fn until_other_leader(&self, than: NodeId) -> BoxFuture<'static, ()> {
        let mut leadership = self.confirmer.leadership.clone();
        async move { drop(leadership.wait_for(|seen| seen.current_leader.is_some_and(|leader| leader != than.0)).await) }.boxed()
    }

    /// Returns the last term that this node has stored.
    pub fn term(&self) -> u64 {
        wire_vote(&self.confirmer.leadership.borrow().vote).term
    }

    /// Waits until this node has stored a later term. Unlike another leader, that cannot pass unnoticed while the waiter is not
    /// scheduled.
    pub fn until_term_after(&self, term: u64) -> BoxFuture<'static, ()> {
        let mut leadership = self.confirmer.leadership.clone();
        async move { drop(leadership.wait_for(|seen| wire_vote(&seen.vote).term > term).await) }.boxed()
    }

    pub fn status(&self) -> Status {
        status::status(&self.raft, &self.published)
    }

    /// Whether the committed membership excludes a node.
    pub fn has_left(&self, node: NodeId) -> bool {
        status::has_left(&self.raft, node)
    }

    pub fn stop(&self) -> BoxFuture<'_, ()> {
        async move {
            self.leases.release();
            if let Err(error) = self.raft.shutdown().await {
                tracing::error!(%error, "consensus did not stop cleanly");
            }
            // Cancel the waits for visibility only after shutdown, so that openraft cannot treat those entries as
            // applied.
            self.leases.stop();
        }
        .boxed()
    }

    /// Waits until consensus has failed permanently and returns the reason. The process should then exit.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        async move {
            use openraft::async_runtime::watch::WatchReceiver;
            // The full metrics change with every entry.
            let mut seldom = self.confirmer.leadership.clone();
            loop {
                let ended = seldom.changed().await.is_err();
                let state = self.raft.metrics().borrow_watched().running_state.clone();
                match state {
                    Err(fatal) => return fatal.to_string(),
                    Ok(()) if ended => return "it stopped".to_owned(),
                    Ok(()) => {}
                }
            }
        }
        .boxed()
    }

    async fn read_index_as_leader(&self) -> Result<u64, ReadError> {
        match read_index::leader(&self.confirmer) {
            Some((leader, _)) if leader == self.me => self.read_index.get().await,
            Some(_) => Err(ReadError::NotLeader),
            None => Err(ReadError::NoLeader),
        }
    }

    fn check_gate(&self) -> Result<(), AnswerError> {
        if self.gate.is_open() { Ok(()) } else { Err(AnswerError::GateClosed { remaining: self.gate.remaining() }) }
    }

    async fn accept_transfer(&self, transfer: Transfer) -> Result<TransferAnswer, AnswerError> {
        use openraft::raft::{TransferLeaderError, TransferLeaderRequest};
        let request: TransferLeaderRequest<Types> =
            TransferLeaderRequest::new(vote(transfer.from), transfer.to, transfer.last.map(log_id));
        let answer = self.raft.handle_transfer_leader(request).await.map_err(|_| AnswerError::Stopped)?;
        Ok(match answer {
            Ok(()) => TransferAnswer::Accepted,
            Err(TransferLeaderError::VoteChanged { expected, actual }) => {
                TransferAnswer::VoteChanged { expected: wire_vote(&expected), actual: wire_vote(&actual) }
            }
            Err(TransferLeaderError::LogNotFlushed { expected, actual }) => TransferAnswer::NotFlushed {
                expected: expected.as_ref().map(position),
                actual: actual.as_ref().map(position),
            },
        })
    }
}

/// Loads a node's initial lease state.
pub(crate) fn origin(me: NodeId, log: &Log, store: &Store, snapshot_every: u64, faults: Faults) -> io::Result<Origin> {
    let long_backlog_bytes = backlog::long_bytes(snapshot_every);
    let applied = store.applied().map_or_default(leased);
    let reader = store.reader();
    Ok(Origin {
        me,
        incarnation: log.incarnation(),
        term: log.vote().map_or(0, |vote| vote.term),
        applied,
        tail: log_store::tail(log, applied.index, long_backlog_bytes)?,
        long_backlog_bytes,
        state: Arc::clone(&reader.view()),
        configured: state_machine::configured(&reader)?,
        faults,
    })
}

pub(crate) fn application_reply(reply: Result<Vec<u8>, TransportError>) -> Result<Vec<u8>, CallError> {
    if let Response::Application(body) =
        codec::decode(&reply?).map_err(|error| CallError::Confused(error.to_string()))?
    {
        Ok(body)
    } else {
        Err(CallError::Confused("unexpected reply type".to_owned()))
    }
}

fn stopped<E>(_: E) -> AnswerError {
    AnswerError::Stopped
}

/// Keeps a restarted node from campaigning until its election hold-off ends.
fn hold_elections(raft: &Raft, gate: Arc<ElectionHoldOff>) {
    if gate.is_open() {
        return;
    }
    raft.runtime_config().elect(false);
    let raft = raft.clone();
    tokio::spawn(async move {
        while !gate.is_open() {
            tokio::time::sleep(gate.remaining()).await;
        }
        raft.runtime_config().elect(true);
    });
}

fn config(options: &Options) -> Config {
    let timing = options.timing;
    let ms = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    Config {
        cluster_name: "portcullis".to_owned(),
        heartbeat_interval: ms(timing.heartbeat),
        election_timeout_min: ms(timing.election_min),
        election_timeout_max: ms(timing.election_max),
        max_payload_entries: PAYLOAD_ENTRIES_MAX,
        // Three equal steps keep the pause constant; a single one would double with each failure.
        backoff: Some(format!("{0}ms {0}ms {0}ms", ms(UNREACHABLE_PAUSE))),
        snapshot_policy: SnapshotPolicy::LogsSinceLast(options.snapshot_every),
        // Purges are triggered by `retention`.
        max_in_snapshot_log_to_keep: u64::MAX,
        replication_lag_threshold: options.snapshot_every,
        // Committed entries wait in this channel until they are visible, and must not block consensus.
        state_machine_channel_size: Some(APPLIES_MAX),
        enable_pre_vote: Some(true),
        enable_leader_restore: Some(false),
        ..Config::default()
    }
}
