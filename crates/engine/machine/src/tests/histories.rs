//! Generates and runs random histories: commands of all kinds over a small set of names.

mod stores;
mod webhooks;

use std::fmt::Debug;
use std::num::NonZeroU64;
use std::str::FromStr;
use std::time::Duration;

use portcullis_lease::Roster;
use portcullis_model::{
    Actor, Alert, AlertRule, Authority, ClusterId, Fingerprint, GrantFilter, GrantId, IdempotencyKey, JoinTokenId,
    LockId, NodeId, Object, Quota, Reason, Relationship, RelationshipFilter, Revision, RoleId, Subject, TenantId,
    Timestamp, TupleFilter, Verified,
};
use proptest::collection::{btree_set, vec};
use proptest::option::weighted;
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, RngSeed, TestRunner};

use crate::command::{
    AdmitByToken, AdmitNode, CompactHistory, ConfigureLeases, ConfigureTenant, CreateGrant, CreateJoinToken,
    CreateLock, CreateRole, CreateTenant, DeleteLock, DeleteObject, DeleteRelationships, DeleteRole, DeleteTenant,
    DeleteTuples, DropAuthority, DueEnd, DueLock, DueRelationship, DueStart, End, ExpireGrants, ExpireLocks,
    ExpireRelationships, Initialise, InstallAuthority, RaiseAlert, RaiseVersion, ReplaceSubjects, RetireNode,
    RevokeByFilter, RevokeGrants, RevokeJoinToken, RotateSigningKey, SetNotBefore, SetRisk, SettleLeases, StartGrants,
    Update, UpdateRole, WitnessHead, WriteRelationships, WriteSchema,
};
use crate::elevation::{Elevation, RoleContents, WriteRole};
use crate::memory::Memory;
use crate::script::Machine;
use crate::{Applied, Command, Envelope, Idempotency, Precondition, Stamp, State, Target, VERSION_SUPPORTED};

pub(super) const TENANTS: &[&str] = &["default", "acme", "system", "nobody", stores::STORE];
pub(super) const ROLES: &[&str] = &["r0", "r1", "r2", "r3", "r4"];
pub(super) const GRANTS: &[&str] =
    &["g0", "g1", "g2", "g3", "g4", "g5", "g6", "g7", "g8", "g9", "g10", "g11", "g12", "g13", "g14", "g15"];
const SUBJECTS: &[&str] = &["user:u0", "user:u1", "user:u2", "user:*", "group:a#member"];
const LOCKS: &[&str] = &["l0", "l1"];
pub(super) const SCOPES: &[&str] = &["document:d0", "document:d1", "folder:f0"];
const RELATIONSHIPS: &[&str] = &[
    "group:a#member@user:u0",
    "group:a#member@user:u1",
    "group:b#member@group:a#member",
    "document:d0#parent@folder:f0",
    "document:d1#parent@folder:f0",
    "group:b#member@group:a#manager",
    "document:d0#parent@folder:*",
    "document:d0#viewer@user:u0",
];
/// Relationship qualifiers, for tenants without a schema or with one of the first two [`SCHEMAS`].
const QUALIFIERS: &[&str] = &["", "", "", "[c]", "[expiration:2027-01-15T08:00:30Z]"];
const SCHEMAS: &[&str] = &[
    "use expiration caveat c(k int) { k == 1 } definition user {} definition folder {}
     definition group { relation member: user | user with c | user with expiration | group#member }
     definition document { relation parent: folder }",
    "use expiration caveat c(k int) { k == 1 } definition user {} definition folder {}
     definition group { relation member: user | user with c | user with expiration | group#member | user:* }
     definition document { relation parent: folder relation viewer: user permission view = viewer - parent->none }",
    "definition user {} definition group { relation member: user }",
    "definition user {} definition group { relation member: nobody }",
];
const FILTERS: &[&str] = &["*", "group", "group:a", "*#member", "*@user:u0", "document:d0#parent@folder:f0", "folder"];
/// Filters that use the richer syntax.
const WIDE: &[&str] = &["*", "group", "group:a…", "*@user:…", "*#member@group:…#…", "document:d…"];
/// The start time of every history.
const START_TIME: Timestamp = Timestamp(1_800_000_000_000);

/// A command template, which is completed from the state that it runs against.
#[derive(Clone, Debug)]
pub(super) struct EnvelopeTemplate {
    version: u32,
    tenant: TenantId,
    caller: Subject,
    reason: Option<Reason>,
    idempotency: Option<(IdempotencyKey, u8)>,
    wishes: Vec<PreconditionTemplate>,
    /// The time since the previous step, by the leader's clock. Negative if a new leader's clock is behind.
    later_ms: i64,
    error_ms: u64,
    act: Act,
}

#[derive(Clone, Debug)]
struct PreconditionTemplate {
    target: Target,
    expected: Expected,
}

#[derive(Clone, Copy, Debug)]
enum Expected {
    Exists,
    Missing,
    /// This many revisions before the target's current one.
    Before(u64),
}

#[derive(Clone, Debug)]
enum Act {
    Plain(Command),
    Grant { grant: Box<CreateGrant>, start_ms: Option<i64>, end_ms: Option<i64> },
    Start(Vec<Due>),
    Expire(Vec<Due>),
    Unlock(Vec<(TenantId, LockId)>),
}

#[derive(Clone, Debug)]
struct Due {
    tenant: TenantId,
    id: GrantId,
    /// This many revisions before the grant's current one.
    before: u64,
    /// A wrong scope for the leader to send, if any.
    scope: Option<Object>,
}

/// One command of a history, with the states before and after it.
pub(super) struct Moment<'a> {
    pub(super) before: &'a Memory,
    pub(super) envelope: &'a Envelope,
    pub(super) applied: &'a Applied,
    pub(super) after: &'a Memory,
}

/// Runs a history from an empty state, calls `look` after each command, and returns the final state.
pub(super) fn walk(
    history: &[EnvelopeTemplate],
    mut look: impl FnMut(&Moment<'_>) -> Result<(), TestCaseError>,
) -> Result<Memory, TestCaseError> {
    let (mut state, mut now) = (Memory::default(), START_TIME);
    for (revision, step) in (1..).map(Revision).zip(history) {
        now = Timestamp(now.0 + step.later_ms);
        let (before, envelope) = (state.clone(), step.envelope(&state, now));
        let applied = Machine::apply(&mut state, revision, envelope.clone()).unwrap();
        look(&Moment { before: &before, envelope: &envelope, applied: &applied, after: &state })?;
    }
    Ok(state)
}

/// Returns a deterministic runner. A failure prints its history; set `PROPTEST_SEED` to generate different ones.
pub(crate) fn runner(cases: u32) -> TestRunner {
    let seed = std::env::var("PROPTEST_SEED").map_or(7, |seed| seed.parse().expect("a number"));
    println!("replay with PROPTEST_SEED={seed}");
    TestRunner::new(Config {
        cases,
        failure_persistence: None,
        rng_algorithm: RngAlgorithm::ChaCha,
        rng_seed: RngSeed::Fixed(seed),
        ..Config::default()
    })
}

impl EnvelopeTemplate {
    fn plain((tenant, command): &(TenantId, Command)) -> Self {
        Self {
            version: VERSION_SUPPORTED,
            tenant: tenant.clone(),
            caller: "user:admin".parse().unwrap(),
            reason: None,
            idempotency: None,
            wishes: Vec::new(),
            later_ms: 1,
            error_ms: 250,
            act: Act::Plain(command.clone()),
        }
    }

    fn envelope(&self, state: &Memory, now: Timestamp) -> Envelope {
        Envelope {
            version: self.version,
            tenant: self.tenant.clone(),
            actor: Actor { caller: self.caller.clone(), on_behalf_of: None, verified: Verified::Assumed },
            reason: self.reason.clone(),
            idempotency: self.idempotency.clone().map(|(key, digest)| Idempotency { key, digest: [digest; 32] }),
            preconditions: self.wishes.iter().map(|wish| wish.precondition(state, &self.tenant)).collect(),
            stamp: Stamp { reading_ms: now.0, error_ms: self.error_ms },
            salt: [7; 16],
            metadata: (self.later_ms % 2 == 0).then(|| r#"{"by":"sync"}"#.parse().unwrap()),
            command: self.act.command(state, now),
        }
    }
}

impl PreconditionTemplate {
    fn precondition(&self, state: &Memory, tenant: &TenantId) -> Precondition {
        let target = self.target.clone();
        let at = match &target {
            Target::Role(role) => state.role(tenant, role).unwrap().map(|role| role.modified),
            Target::Grant(grant) => state.grant(tenant, grant).unwrap().map(|grant| grant.modified),
            Target::Relationship(_) | Target::Tuples(_) => None,
        };
        match self.expected {
            Expected::Exists => Precondition::Exists(target),
            Expected::Missing => Precondition::Missing(target),
            Expected::Before(count) => Precondition::At(target, earlier(at.unwrap_or_default(), count)),
        }
    }
}

impl Act {
    fn is_system_command(&self) -> bool {
        match self {
            Self::Plain(command) => command.is_system_command(),
            Self::Start(_) | Self::Expire(_) | Self::Unlock(_) => true,
            Self::Grant { .. } => false,
        }
    }

    fn command(&self, state: &Memory, now: Timestamp) -> Command {
        let at = |ms: i64| Timestamp(now.0 + ms);
        match self {
            Self::Plain(Command::NoteDeliveries(note)) => {
                let mut note = note.clone();
                for ((tenant, id), deliveries) in &mut note.webhooks {
                    // Sometimes keep a wrong creation revision, as for a deleted webhook.
                    if let Some(webhook) = state.webhook(tenant, id).unwrap()
                        && deliveries.created.0 > 9
                    {
                        deliveries.created = webhook.created;
                    }
                }
                Command::NoteDeliveries(note)
            }
            Self::Plain(command) => command.clone(),
            Self::Grant { grant, start_ms, end_ms } => {
                let end = end_ms.map_or(grant.end, |ms| End::At(at(ms)));
                Command::CreateGrant(Box::new(CreateGrant { start: start_ms.map(at), end, ..(**grant).clone() }))
            }
            Self::Start(due) => {
                Command::StartGrants(StartGrants { due: due.iter().map(|due| due.start(state)).collect() })
            }
            Self::Expire(due) => {
                Command::ExpireGrants(ExpireGrants { due: due.iter().map(|due| due.end(state)).collect() })
            }
            Self::Unlock(due) => {
                let made = |tenant, id| state.lock(tenant, id).unwrap().map(|lock| lock.created).unwrap_or_default();
                let due = due.iter().map(|(tenant, id)| DueLock {
                    tenant: tenant.clone(),
                    id: id.clone(),
                    version: made(tenant, id),
                });
                Command::ExpireLocks(ExpireLocks { due: due.collect() })
            }
        }
    }
}

impl Due {
    fn start(&self, state: &Memory) -> DueStart {
        let DueEnd { tenant, id, version } = self.end(state);
        let known = state.grant(&tenant, &id).unwrap();
        let (subject, role, scope) = known.map_or_else(
            || ("user:u0".parse().unwrap(), "r0".parse().unwrap(), "document:d0".parse().unwrap()),
            |grant| (grant.subject, grant.role, grant.scope),
        );
        DueStart { tenant, id, version, subject, role, scope: self.scope.clone().unwrap_or(scope) }
    }

    fn end(&self, state: &Memory) -> DueEnd {
        let at = state.grant(&self.tenant, &self.id).unwrap().map(|grant| grant.modified);
        let version = earlier(at.unwrap_or_default(), self.before);
        DueEnd { tenant: self.tenant.clone(), id: self.id.clone(), version }
    }
}

fn earlier(revision: Revision, count: u64) -> Revision {
    Revision(revision.0.saturating_sub(count))
}

/// Generates a history: an initialised cluster with a tenant and a few roles, followed by random commands.
pub(super) fn history() -> impl Strategy<Value = Vec<EnvelopeTemplate>> {
    let (default, acme) = (TenantId::default_tenant(), TenantId::new("acme").unwrap());
    let role = |id: &str| {
        let (id, permissions) = (id.parse().unwrap(), ["document#view".parse().unwrap()].into());
        Command::CreateRole(CreateRole { id, permissions, inherits: [].into() })
    };
    let (store, [create_store, write_model]) = (TenantId::new(stores::STORE).unwrap(), stores::first());
    let first = [
        (TenantId::system(), Command::Initialise(Initialise { cluster: ClusterId([1; 16]), node: NodeId(1) })),
        (TenantId::system(), Command::CreateTenant(CreateTenant { id: acme.clone() })),
        (default.clone(), role("r0")),
        (default.clone(), role("r1")),
        (default, role("r2")),
        (acme.clone(), role("r0")),
        (acme, role("r1")),
        (TenantId::system(), create_store),
        (store.clone(), write_model),
        (store, role("r0")),
    ];
    // Some clusters authenticate their nodes.
    let token =
        CreateJoinToken { id: "t1".parse().unwrap(), proof: [1; 32], expires: "2027-01-18T08:00:00Z".parse().unwrap() };
    let trusting =
        [install(1), install(2), Command::CreateJoinToken(token)].map(|command| (TenantId::system(), command));
    (weighted(0.3, Just(trusting)), vec(step(), 70..135)).prop_map(move |(trusting, steps)| {
        let first = first.iter().cloned().chain(trusting.into_iter().flatten());
        first.map(|command| EnvelopeTemplate::plain(&command)).chain(steps).collect()
    })
}

fn step() -> impl Strategy<Value = EnvelopeTemplate> {
    let call = (
        tenant(),
        named(&["user:admin", "user:bob"]),
        weighted(0.3, named(&["an audit", "an accident"])),
        weighted(0.3, (named(&["k0", "k1", "k2", "k3", "k4"]), 0..2_u8)),
        prop_oneof![7 => Just(Vec::new()), 1 => vec(wish(), 1..3)],
    );
    let hour = 3_600_000_i64;
    let later = prop_oneof![8 => 0..60_000_i64, 1 => -hour..0, 1 => hour..20 * hour];
    // Commands carry the old version until the whole cluster is upgraded.
    let version = prop_oneof![1 => Just(1), 3 => Just(VERSION_SUPPORTED)];
    let strays = prop_oneof![1 => Just(true), 5 => Just(false)];
    (version, strays, call, later, 0..500_u64, act()).prop_map(|(version, strays, call, later_ms, error_ms, act)| {
        let (tenant, caller, reason, idempotency, wishes) = call;
        let tenant = match &act {
            _ if strays => tenant,
            Act::Plain(command) if stores::needs_store(command) => stores::STORE.parse().unwrap(),
            _ if act.is_system_command() => TenantId::system(),
            _ => tenant,
        };
        // A store exists only in a cluster that is upgraded.
        let version = if tenant.as_str() == stores::STORE { VERSION_SUPPORTED } else { version };
        EnvelopeTemplate { version, tenant, caller, reason, idempotency, wishes, later_ms, error_ms, act }
    })
}

fn tenant() -> impl Strategy<Value = TenantId> {
    prop_oneof![12 => named(&TENANTS[..1]), 5 => named(&TENANTS[1..2]), 1 => named(&TENANTS[2..4]), 1 => named(&TENANTS[4..])]
}

fn wish() -> impl Strategy<Value = PreconditionTemplate> {
    let target = prop_oneof![
        named(ROLES).prop_map(Target::Role),
        named(GRANTS).prop_map(Target::Grant),
        named(FILTERS).prop_map(Target::Relationship),
    ];
    let expected = prop_oneof![
        2 => Just(Expected::Exists),
        2 => Just(Expected::Missing),
        1 => Just(Expected::Before(0)),
        1 => Just(Expected::Before(1)),
    ];
    (target, expected).prop_map(|(target, expected)| PreconditionTemplate { target, expected })
}

fn act() -> impl Strategy<Value = Act> {
    prop_oneof![
        10 => create_grant(),
        4 => vec(due(), 1..9).prop_map(Act::Start),
        2 => vec(due(), 1..6).prop_map(Act::Expire),
        1 => vec((tenant(), named(LOCKS)), 1..4).prop_map(Act::Unlock),
        18 => plain().prop_map(Act::Plain),
        2 => stores::command().prop_map(Act::Plain),
    ]
}

fn plain() -> impl Strategy<Value = Command> {
    let node = || (1..9_u64).prop_map(NodeId);
    let tenant = || named::<TenantId>(&["acme", "other", "other", "default"]);
    prop_oneof![
        1 => Just(Command::Initialise(Initialise { cluster: ClusterId([2; 16]), node: NodeId(2) })),
        1 => (0..9_u32).prop_map(|version| Command::RaiseVersion(RaiseVersion { version })),
        1 => node().prop_map(|node| Command::AdmitNode(AdmitNode { node })),
        1 => node().prop_map(|node| Command::RetireNode(RetireNode { node })),
        1 => configure_leases(),
        5 => trust(),
        6 => webhooks::webhook(),
        1 => prop_oneof![2 => Just(0), 1 => 0..40_u64]
            .prop_map(|changed_at| Command::SettleLeases(SettleLeases { changed_at })),
        1 => (1..90_u64).prop_map(|floor| Command::CompactHistory(CompactHistory { floor: Revision(floor) })),
        4 => lock(),
        3 => (named(&["user:u0", "user:u1"]), weighted(0.5, 0..100_u32)).prop_map(|(subject, score)| {
            Command::SetRisk(SetRisk { subject, score: score.map(|score| score.try_into().unwrap()) })
        }),
        2 => named::<Subject>(SUBJECTS).prop_map(|subject| {
            let alert = Alert { rule: AlertRule::DenialBurst, subject, with: None, times: 50 };
            Command::RaiseAlert(RaiseAlert { alert })
        }),
        2 => tenant().prop_map(|id| Command::CreateTenant(CreateTenant { id })),
        1 => (named(&["default", "acme", "other", "system"]), prop::sample::select(&Quota::ALL[..]), weighted(0.7, 0..9_u64))
            .prop_map(|(id, quota, max)| Command::ConfigureTenant(ConfigureTenant { id, quotas: [(quota, max)].into() })),
        1 => (named(&["user:a", "user:b"]), weighted(0.7, named(&["2026-01-01T00:00:00Z", "2029-01-01T00:00:00Z"])))
            .prop_map(|(subject, time)| Command::SetNotBefore(SetNotBefore { subject, time })),
        1 => tenant().prop_map(|id| Command::DeleteTenant(DeleteTenant { id })),
        9 => role(),
        3 => named(ROLES).prop_map(|id| Command::DeleteRole(DeleteRole { id })),
        2 => btree_set(named::<GrantId>(GRANTS), 0..3)
            .prop_map(|ids| Command::RevokeGrants(RevokeGrants { ids })),
        2 => grant_filter().prop_map(|filter| Command::RevokeByFilter(RevokeByFilter { filter })),
        4 => vec(update(), 0..4).prop_map(|updates| Command::WriteRelationships(WriteRelationships { updates })),
        1 => named::<RelationshipFilter>(FILTERS)
            .prop_map(|filter| Command::DeleteRelationships(DeleteRelationships { filter })),
        1 => (named::<TupleFilter>(WIDE), 0..3_u64, any::<bool>())
            .prop_map(|(filter, max, partly)| Command::DeleteTuples(DeleteTuples { filter, max, partly })),
        1 => (named::<Relationship>(RELATIONSHIPS), vec(update(), 0..3)).prop_map(|(Relationship { resource, relation, .. }, updates)| {
            Command::ReplaceSubjects(ReplaceSubjects { resource, relation, kept: WriteRelationships { updates } })
        }),
        1 => named(&["group:a", "user:u0", "document:d0", "folder:f0"]).prop_map(|object| Command::DeleteObject(DeleteObject { object })),
        1 => named::<String>(SCHEMAS).prop_map(|text| Command::WriteSchema(WriteSchema { text })),
        1 => vec((tenant(), named(&RELATIONSHIPS[..5]), named(&["2027-01-15T08:00:30Z"])), 1..3).prop_map(|due| {
            let due = due.into_iter().map(|(tenant, relationship, expires)| DueRelationship { tenant, relationship, expires });
            Command::ExpireRelationships(ExpireRelationships { due: due.collect() })
        }),
    ]
}

/// Generates trust commands, with few ids so that they collide.
fn trust() -> impl Strategy<Value = Command> {
    let token = || named::<JoinTokenId>(&["t1", "t2", "t3"]);
    let proof = || prop::sample::select(vec![[1_u8; 32], [1; 32], [1; 32], [1; 32], [1; 32], [2; 32]]);
    let fingerprint = || prop::sample::select(vec![1_u8, 2]).prop_map(|byte| Fingerprint([byte; 32]));
    prop_oneof![
        2 => (1..3_u8).prop_map(install),
        2 => fingerprint().prop_map(|fingerprint| Command::DropAuthority(DropAuthority { fingerprint })),
        1 => (1..5_u8).prop_map(|key| {
            Command::RotateSigningKey(RotateSigningKey { first: [0; 32], public: [key; 32], sealed: vec![key] })
        }),
        9 => witness(),
        9 => (token(), Just([1; 32]), named(&["2027-01-16T08:00:00Z", "2027-01-18T08:00:00Z", "2027-01-21T08:00:00Z", "2026-01-01T00:00:00Z"]))
            .prop_map(|(id, proof, expires)| Command::CreateJoinToken(CreateJoinToken { id, proof, expires })),
        6 => token().prop_map(|id| Command::RevokeJoinToken(RevokeJoinToken { id })),
        3 => (token(), proof(), (9..90_u64).prop_map(NodeId))
            .prop_map(|(token, proof, node)| Command::AdmitByToken(AdmitByToken { node, token, proof, applicant: [3; 32] })),
    ]
}

/// Generates heads of other logs, with few sizes so that they often extend the stored head.
fn witness() -> impl Strategy<Value = Command> {
    let root = |size: u64, is_forked: bool| if is_forked { [0; 32] } else { [u8::try_from(size).unwrap(); 32] };
    (prop::sample::select(vec!["a", "b"]), 1..4_u64, 0..4_u64, weighted(0.1, Just(())), 1..3_u8).prop_map(
        move |(log, size, before, forked, key)| {
            let before = (1..size).contains(&before).then(|| (before, root(before, forked.is_some())));
            let (keys, root) = (vec![[key; 32], [1; 32]], root(size, forked.is_some()));
            Command::WitnessHead(WitnessHead { log: log.to_owned(), key: [key; 32], keys, before, size, root })
        },
    )
}

/// Generates commands that create or delete a lock.
fn lock() -> impl Strategy<Value = Command> {
    let target = named(&["user:u0", "user:u1", "group:a#member", "group:b#member", "folder:f0", "group:a#manager"]);
    let end = prop_oneof![
        1 => Just(End::Never),
        2 => (1..100_000_u64).prop_map(|ms| End::After(NonZeroU64::new(ms).unwrap())),
        1 => named(&["2027-01-15T08:00:30Z"]).prop_map(End::At),
    ];
    prop_oneof![
        3 => (named(LOCKS), target, end).prop_map(|(id, target, end)| Command::CreateLock(CreateLock { id, target, end })),
        2 => named(LOCKS).prop_map(|id| Command::DeleteLock(DeleteLock { id })),
    ]
}

fn install(nth: u8) -> Command {
    let authority = Authority {
        fingerprint: Fingerprint([nth; 32]),
        certificate: vec![nth],
        cross_certificate: Vec::new(),
        sealed_key: vec![2],
    };
    Command::InstallAuthority(InstallAuthority { authority })
}

fn configure_leases() -> impl Strategy<Value = Command> {
    let time = |ms: [u64; 3]| weighted(0.5, prop::sample::select(ms.to_vec()).prop_map(Duration::from_millis));
    let roster = prop_oneof![
        1 => Just(Roster::Everyone),
        2 => btree_set(1..4_u64, 0..3).prop_map(Roster::Only),
    ];
    let times = (time([150, 2_000, 61_000]), time([0, 100, 250]), time([0, 500, 900]));
    let drift = weighted(0.3, prop::sample::select(vec![0, 10_000, 50_000_u32]));
    (times, drift, weighted(0.5, roster)).prop_map(|((length, renewal, lag), drift_ppm, roster)| {
        Command::ConfigureLeases(ConfigureLeases { length, renewal, lag, drift_ppm, roster })
    })
}

fn role() -> impl Strategy<Value = Command> {
    let permissions = btree_set(named(&["document#view", "document#edit", "folder#*"]), 0..3);
    let inherits = btree_set(named(ROLES), 0..3);
    let how = weighted(0.2, any::<bool>());
    (any::<bool>(), named::<RoleId>(ROLES), permissions, inherits, how).prop_map(
        |(is_new, id, permissions, inherits, how)| {
            if let Some(elevated_only) = how {
                let role = if is_new {
                    RoleContents::New(CreateRole { id, permissions, inherits })
                } else {
                    RoleContents::Changed(UpdateRole { id, permissions, inherits })
                };
                Command::Elevate(Elevation::WriteRole(WriteRole { role, elevated_only }))
            } else if is_new {
                Command::CreateRole(CreateRole { id, permissions, inherits })
            } else {
                Command::UpdateRole(UpdateRole { id, permissions, inherits })
            }
        },
    )
}

fn create_grant() -> impl Strategy<Value = Act> {
    let duration = prop_oneof![
        1 => Just(End::Never),
        2 => (1..100_000_u64).prop_map(|ms| End::After(NonZeroU64::new(ms).unwrap())),
    ];
    // The first roles exist from the start.
    let role = prop_oneof![5 => named(&ROLES[..2]), 1 => named(ROLES)];
    let words = (named(GRANTS), named(SUBJECTS), role, named(SCOPES));
    let times = (weighted(0.7, -60_000..600_000_i64), weighted(0.2, -60_000..600_000_i64));
    (words, duration, times).prop_map(|((id, subject, role, scope), end, (start_ms, end_ms))| Act::Grant {
        grant: Box::new(CreateGrant { id, subject, role, scope, start: None, end }),
        start_ms,
        end_ms,
    })
}

fn grant_filter() -> impl Strategy<Value = GrantFilter> {
    (weighted(0.4, named(SUBJECTS)), weighted(0.4, named(ROLES)), weighted(0.4, named(SCOPES)))
        .prop_map(|(subject, role, scope)| GrantFilter { subject, role, scope })
}

fn due() -> impl Strategy<Value = Due> {
    let before = prop_oneof![9 => Just(0_u64), 1 => Just(1)];
    let scope = weighted(0.1, named(&["document:elsewhere"]));
    (tenant(), named(GRANTS), before, scope).prop_map(|(tenant, id, before, scope)| Due { tenant, id, before, scope })
}

fn update() -> impl Strategy<Value = Update> {
    // The first five can be stored.
    let relationship = || prop_oneof![9 => named(&RELATIONSHIPS[..5]), 1 => named(RELATIONSHIPS)];
    let tuple = || {
        let qualifier = prop::sample::select(QUALIFIERS);
        (relationship(), qualifier)
            .prop_map(|(one, under): (Relationship, &str)| format!("{one}{under}").parse().unwrap())
    };
    prop_oneof![
        tuple().prop_map(Update::create),
        tuple().prop_map(Update::touch),
        relationship().prop_map(Update::Delete),
    ]
}

fn named<T: FromStr<Err: Debug> + Debug>(names: &'static [&'static str]) -> impl Strategy<Value = T> {
    prop::sample::select(names).prop_map(|name| name.parse().unwrap())
}
