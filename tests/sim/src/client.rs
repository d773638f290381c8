//! Simulated clients. They run on every node and call its functions directly, as its listener would.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use portcullis_consensus::Ack;
use portcullis_machine::command::{ConfigureLeases, CreateGrant, CreateRole, End, RevokeGrants, SetLeaderPreference};
use portcullis_machine::{Command, GuardVerdict, Guards, Precondition, Refusal};
use portcullis_model::{Actor, Context, GrantId, Guard, NodeId, Object, Region, Subject, TenantId, Verified};
use portcullis_node::{CheckQuery, Contextual, Decision, Freshness, Node, ServedBy, WriteError, WriteRequest};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use crate::clocks::Clocks;
use crate::history::{By, Key, Operation, Outcome, Window};
use crate::host::{Host, Order};
use crate::shards::Home;
use crate::time::pass;
use crate::world::{Phase, World};

/// How long a client waits for a write.
const WRITE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long a client waits for a check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);
/// How far ahead a timed grant may start, and how long it lasts, in milliseconds. It lasts longer than the wall clock
/// error can remove from both ends.
const START_MS_MAX: u64 = 2_000;
const LASTS_MS: std::ops::RangeInclusive<u64> = 4_500..=9_000;
/// The probability that a client retries a write with an unknown outcome, if there is one. Most such writes were first
/// sent to another node.
const TRIES_AGAIN: f64 = 0.1;
/// The longest pause between two calls.
const PAUSE_MS_MAX: u64 = 40;
/// The scope of the grants in `system`.
const RIGHT_SCOPE: &str = "tenant:default";

/// Starts the clients of a node. They end with it.
pub(crate) fn start(world: &Arc<World>, host: &Arc<Host>, node: &Arc<Node>, seed: u64) {
    if world.shape.shards.has_moves {
        tokio::spawn(crate::shards::moves::keep_moving(
            Arc::clone(world),
            Arc::clone(node),
            StdRng::seed_from_u64(seed),
        ));
    }
    if world.shape.stall_ms_max > 0 {
        tokio::spawn(crate::stalls::keep_stalling(Arc::clone(world), Arc::clone(node), seed));
    }
    for nth in 0..world.shape.clients {
        let client = Client { world: Arc::clone(world), host: Arc::clone(host), node: Arc::clone(node) };
        tokio::spawn(client.run(StdRng::seed_from_u64(seed ^ (nth + 1).wrapping_mul(0xC11E)), nth));
    }
}

/// Sends one request to a node.
pub(crate) fn ask(world: &Arc<World>, host: &Arc<Host>, node: &Arc<Node>, key: Key, asked: Operation) {
    let client = Client { world: Arc::clone(world), host: Arc::clone(host), node: Arc::clone(node) };
    tokio::spawn(async move { client.call(key, asked).await });
}

/// Revokes and checks each grant, and repeats either call until it succeeds.
pub(crate) fn keep_revoking(world: &Arc<World>, host: &Arc<Host>, node: &Arc<Node>, keys: Vec<Key>, pause: Duration) {
    let client = Client { world: Arc::clone(world), host: Arc::clone(host), node: Arc::clone(node) };
    tokio::spawn(async move {
        for key in keys {
            client.host.wait_since(Some(client.world.now()));
            for asked in [Operation::Revoke, Operation::Check] {
                while matches!(client.call(key, asked).await, Outcome::Unknown | Outcome::Nothing) {
                    pass(Duration::from_millis(PAUSE_MS_MAX)).await;
                }
                if asked.is_write() {
                    for host in client.world.hosts.values() {
                        host.order(Order::Ask(key, Operation::Check));
                    }
                }
            }
            client.host.wait_since(None);
            pass(pause).await;
        }
    });
}

/// Checks a grant under a node's lease, if that completes immediately, without waiting for a timer or another node.
pub fn check_at_once(node: &Arc<Node>, key: Key) -> Option<bool> {
    let (tenant, question) = (TenantId::default_tenant(), question(key));
    let checked =
        node.checks().check(Freshness::Linearizable, &tenant, &question, Instant::now() + CHECK_TIMEOUT).now_or_never();
    let (answer, served) = checked?.ok()?;
    (served.by == ServedBy::Lease).then_some(answer.decision == Decision::Allow)
}

/// Changes the lease length or roster through this node, as an administrator would. Failure is ignored.
pub(crate) fn configure(node: &Arc<Node>, change: ConfigureLeases) {
    administer(node, change);
}

/// Sets the leader preference through this node. Failure is ignored.
pub(crate) fn prefer(node: &Arc<Node>, regions: Vec<Region>) {
    administer(node, SetLeaderPreference { regions });
}

fn administer(node: &Arc<Node>, command: impl portcullis_machine::Operation) {
    let node = Arc::clone(node);
    let write_request = WriteRequest { tenant: TenantId::system(), ..write_request(command) };
    tokio::spawn(async move { node.writes().write(write_request, Instant::now() + WRITE_TIMEOUT).await });
}

/// Promotes a learner to voter. Failure is ignored.
pub(crate) fn promote(node: &Arc<Node>, id: u64) {
    let node = Arc::clone(node);
    tokio::spawn(async move { node.admin().promote(NodeId(id), Instant::now() + WRITE_TIMEOUT).await });
}

/// Removes a node permanently. Failure is ignored.
pub(crate) fn remove(node: &Arc<Node>, id: u64) {
    let node = Arc::clone(node);
    tokio::spawn(async move { node.admin().remove(NodeId(id), Instant::now() + WRITE_TIMEOUT).await });
}

/// One client.
struct Client {
    world: Arc<World>,
    host: Arc<Host>,
    node: Arc<Node>,
}

impl Client {
    async fn run(self, mut rng: StdRng, nth: u64) {
        loop {
            pass(Duration::from_millis(rng.random_range(1..=PAUSE_MS_MAX))).await;
            while self.host.is_suspended() {
                pass(crate::time::TICK).await;
            }
            match self.world.phase() {
                Phase::Asking => self.ask(&mut rng).await,
                Phase::Proving if nth == 0 && !self.world.has_proved(self.host.id) => self.prove().await,
                Phase::Forming | Phase::Quiet | Phase::Proving => {}
            }
        }
    }

    async fn ask(&self, rng: &mut StdRng) {
        let drawn = rng.random_range(0..1_000_000_usize);
        if rng.random_bool(TRIES_AGAIN)
            && let Some((key, asked)) = self.world.take_unknown()
        {
            self.call(key, asked).await;
            return;
        }
        match rng.random_range(0..100) {
            0..10 => {
                let key = self.world.new_grant();
                let asked = if drawn.is_multiple_of(4) { Operation::GrantEarly } else { Operation::Grant };
                if self.call(key, asked).await == Outcome::Done {
                    self.world.granted(key);
                }
            }
            10..12 => {
                let key = self.world.new_grant();
                let now = u64::try_from(self.world.now().as_millis()).expect("INVARIANT: a simulation ends");
                let start_ms = now + rng.random_range(0..=START_MS_MAX);
                let window = Window { start_ms, end_ms: start_ms + rng.random_range(LASTS_MS) };
                if self.call(key, Operation::GrantTimed(window)).await == Outcome::Done {
                    self.world.granted_for_a_time(key, window);
                }
            }
            12..22 => {
                if let Some(key) = self.world.grant_to_revoke(drawn) {
                    self.call(key, Operation::Revoke).await;
                }
            }
            22..34 => {
                if let Some(key) = self.world.timed_grant_to_check(drawn) {
                    self.call(key, Operation::Check).await;
                }
            }
            34..39 => {
                if let Some(key) = self.world.grant_to_check(drawn) {
                    self.call(key, Operation::CheckClosed).await;
                }
            }
            39..42 => {
                if let Some(key) = self.world.grant_to_check(drawn) {
                    self.check_by_guard(key).await;
                }
            }
            _ => {
                if let Some(key) = self.world.grant_to_check(drawn) {
                    self.call(key, Operation::Check).await;
                }
            }
        }
    }

    /// Records the verdict of a guard as a check, which must be linearizable too.
    async fn check_by_guard(&self, key: Key) {
        let home = self.world.shape.shards.home(key);
        let Some(node) = home.replica(&self.node, self.world.calls()).filter(|_| home != Home::System) else { return };
        let place = self.world.call(self.host.id, key, Operation::Check);
        let nothing = WriteRequest { tenant: home.tenant(), ..write_request(RevokeGrants { ids: [].into() }) };
        let request = guarded(Guard::new(subject(key), parsed("view"), scope(key)), nothing);
        let outcome = match node.writes().write(request, Instant::now() + WRITE_TIMEOUT).await {
            Ok(_) => Outcome::Allow(By::Leader),
            Err(WriteError::Refused { refusal: Refusal::PreconditionFailed { .. }, .. }) => Outcome::Deny(By::Leader),
            Err(_) => Outcome::Unknown,
        };
        if self.host.trap.is_dead() {
            return std::future::pending().await;
        }
        self.world.answered(place, outcome);
    }

    /// Grants and revokes through this node, and checks that both take effect.
    async fn prove(&self) {
        let key = self.world.new_grant();
        let steps = [Operation::Grant, Operation::Check, Operation::Revoke, Operation::Check];
        for (nth, asked) in steps.into_iter().enumerate() {
            let outcome = self.call(key, asked).await;
            let expected = match nth {
                1 => matches!(outcome, Outcome::Allow(_)),
                3 => matches!(outcome, Outcome::Deny(_)),
                _ => outcome == Outcome::Done,
            };
            if !expected {
                return;
            }
        }
        self.world.proved(self.host.id);
    }

    /// Calls the node and records the outcome.
    async fn call(&self, key: Key, asked: Operation) -> Outcome {
        let home = self.world.shape.shards.home(key);
        let Some(node) = home.replica(&self.node, self.world.calls()) else { return Outcome::Nothing };
        let at = Self { world: Arc::clone(&self.world), host: Arc::clone(&self.host), node };
        let place = self.world.call(self.host.id, key, asked);
        let outcome = match asked {
            Operation::Grant => at.write(key, grant_in(home, key), Ack::Everywhere).await,
            Operation::GrantEarly => at.write(key, grant_in(home, key), Ack::Quorum).await,
            Operation::GrantTimed(window) => at.write(key, grant_within(home, key, window), Ack::Everywhere).await,
            Operation::Revoke => at.write(key, RevokeGrants { ids: [grant_id(key)].into() }, Ack::Everywhere).await,
            Operation::Check => at.check(key, Freshness::Linearizable).await,
            Operation::CheckClosed => at.check(key, Freshness::FailClosed).await,
        };
        if self.host.trap.is_dead() {
            // The machine has crashed, so the caller never gets a reply.
            return std::future::pending().await;
        }
        if outcome == Outcome::Unknown && has_key(key) && asked.is_write() {
            self.world.is_unknown(key, asked);
        }
        self.world.answered(place, outcome);
        outcome
    }

    async fn write(&self, key: Key, command: impl portcullis_machine::Operation, ack: Ack) -> Outcome {
        let command = command.proposal();
        let verb = if matches!(command.command(), Command::RevokeGrants(_)) { "revoke" } else { "grant" };
        let tenant = self.world.shape.shards.home(key).tenant();
        let reason_bytes = self.world.shape.reason_bytes;
        let reason = if reason_bytes > 0 { "r".repeat(reason_bytes).parse().ok() } else { None };
        let mut write_request = WriteRequest { tenant, reason, ack, ..write_request(command) };
        // Half of the writes have an idempotency key, like those of the client library, so that they can be retried.
        write_request.idempotency_key = has_key(key).then(|| parsed(&format!("{verb}-{}", key.0)));
        // A shard passes a write to `system` on to the root, which has other revisions.
        let may_overtake = ack == Ack::Everywhere && write_request.tenant != TenantId::system();
        match self.node.writes().write(write_request, Instant::now() + WRITE_TIMEOUT).await {
            Ok(written) => {
                if may_overtake && self.node.visible() < written.revision && self.node.group_status().leads {
                    self.world.overtaking.fetch_add(1, Ordering::Relaxed);
                }
                if !self.host.trap.is_dead() {
                    self.world.wrote(written.revision.0);
                }
                Outcome::Done
            }
            Err(WriteError::Unknown(_) | WriteError::Unconfirmed(_) | WriteError::UnexpectedOutcome) => {
                Outcome::Unknown
            }
            Err(
                WriteError::Refused { .. }
                | WriteError::NoLeader
                | WriteError::LowDisk(_)
                | WriteError::ClockDeviates(_)
                | WriteError::RightLost(_)
                | WriteError::RightsChanging
                | WriteError::GuardChanging
                | WriteError::TooManyPending(_)
                | WriteError::OverQuota(_)
                | WriteError::Crowded(_)
                | WriteError::AckTooEarly
                | WriteError::NoCluster
                | WriteError::Unproven(_)
                | WriteError::Unreachable(_)
                | WriteError::Failed(_),
            ) => Outcome::Nothing,
        }
    }

    async fn check(&self, key: Key, freshness: Freshness) -> Outcome {
        let deadline = Instant::now() + CHECK_TIMEOUT;
        let home = self.world.shape.shards.home(key);
        let mut question = question(key);
        if home == Home::System {
            (question.permission, question.resource) = (parsed("read"), parsed(RIGHT_SCOPE));
        }
        match self.node.checks().check(freshness, &home.tenant(), &question, deadline).await {
            Err(_) => Outcome::Unknown,
            Ok((answer, served)) => {
                let by = match served.by {
                    ServedBy::Lease => By::Lease,
                    ServedBy::Waiting => By::Waiting,
                    ServedBy::Leader | ServedBy::Nothing => By::Leader,
                };
                if answer.decision == Decision::Allow { Outcome::Allow(by) } else { Outcome::Deny(by) }
            }
        }
    }
}

/// Whether the writes for a grant have an idempotency key.
pub(crate) fn has_key(key: Key) -> bool {
    key.0.is_multiple_of(2)
}

/// Returns a write request from an administrator.
pub(crate) fn write_request(command: impl portcullis_machine::Operation) -> WriteRequest {
    WriteRequest {
        tenant: TenantId::default_tenant(),
        actor: Actor { caller: parsed("user:admin"), on_behalf_of: None, verified: Verified::Assumed },
        reason: None,
        idempotency_key: None,
        preconditions: Vec::new(),
        ack: Ack::Everywhere,
        metadata: None,
        proposal: command.proposal().untyped(),
    }
}

pub(crate) fn guarded(guard: Guard, request: WriteRequest) -> WriteRequest {
    let guards = Guards { checks: vec![guard], verdict: GuardVerdict::Unevaluated };
    WriteRequest { preconditions: vec![Precondition::Guards(Box::new(guards))], ..request }
}

/// Returns the command that creates the granted role.
pub(crate) fn role() -> CreateRole {
    CreateRole { id: parsed("viewer"), permissions: [parsed("document#view")].into(), inherits: [].into() }
}

/// Returns the check request that a grant allows.
pub(crate) fn question(key: Key) -> CheckQuery {
    CheckQuery {
        subject: subject(key),
        permission: parsed("view"),
        resource: scope(key),
        context: Context::default(),
        contextual: Contextual::default(),
    }
}

/// Returns the command that creates a grant.
pub(crate) fn grant(key: Key) -> Box<CreateGrant> {
    let id = grant_id(key);
    let (subject, scope) = (subject(key), scope(key));
    Box::new(CreateGrant { id, subject, role: parsed("viewer"), scope, start: None, end: End::Never })
}

/// Like [`grant`]. In `system`, it gives a caller's right.
fn grant_in(home: Home, key: Key) -> Box<CreateGrant> {
    let mut grant = grant(key);
    if home == Home::System {
        (grant.role, grant.scope) = (parsed("reader"), parsed(RIGHT_SCOPE));
    }
    grant
}

/// Returns the command that creates a time-limited grant.
fn grant_within(home: Home, key: Key, window: Window) -> Box<CreateGrant> {
    let (start, end) = (Some(Clocks::true_wall(window.start_ms)), End::At(Clocks::true_wall(window.end_ms)));
    Box::new(CreateGrant { start, end, ..*grant_in(home, key) })
}

/// Returns a grant's ID.
pub(crate) fn grant_id(key: Key) -> GrantId {
    parsed(&format!("g-{}", key.0))
}

fn subject(key: Key) -> Subject {
    parsed(&format!("user:u{}", key.0))
}

fn scope(key: Key) -> Object {
    parsed(&format!("document:d{}", key.0))
}

pub(crate) fn parsed<T: std::str::FromStr>(text: &str) -> T {
    text.parse().ok().expect("INVARIANT: the name matches the grammar")
}
