//! What the clients send. A history is a series of episodes, each with its own [`Features`], on the same few names.
//!
//! These futures are polled after every step of the simulation, so they need no wakers.

use std::cell::RefCell;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::Poll;
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD as BASE64;
use futures::future::join_all;
use portcullis_wire::openfga::ID_HEADER;
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use serde_json::{Value, json};

use super::api::Method;
use super::call::{Call, list, text};
use super::callers::{Caller, ROOT};
use super::export_edit;
use super::features::{Features, OTHER_TENANT, SHARD, TENANT, is_step, pick};
use super::model::{Decision, SYSTEM};
use super::request::Draw;
use super::session::{Flight, Session};
use super::values::{ADMINISTRATORS, ROLES, USERS, schema, stores};
use super::webhooks::{URL, WEBHOOK};

/// The number of calls that are drawn in an episode.
const EPISODE_CALLS: usize = 120;
/// The probability that the tenant starts moving to another shard before a call.
const MOVES: f64 = 0.03;
/// The longest pause between the calls of a client of a cluster, which spreads them over the faults.
const PAUSE_MS_MAX: u64 = 120;
/// The number of times that a client follows a cursor or a page token.
const CONTINUATIONS_MAX: usize = 6;
/// The most edits of one export that are tried, and the number of calls that follow each.
const NEIGHBOURS_MAX: usize = 12;
const CALLS_AFTER_IMPORT: usize = 6;
/// The most calls that are drawn in search of those that follow an edit.
const DRAWS_MAX: usize = 24;
/// The most exports of an episode whose edits are tried in turn.
const SWEEPS_MAX: usize = 4;
/// The methods that every episode of a cluster under faults enables: those that the promise is about.
const UNDER_FAULTS: [&str; 5] = ["CreateGrant", "RevokeGrants", "CreateLock", "DeleteLock", "SetNotBefore"];

/// The clients of a run.
#[derive(Clone, Copy)]
pub(super) struct Workload<'a> {
    pub(super) session: &'a RefCell<Session>,
    /// Whether the first episode has more relationships than any one command may read.
    pub(super) is_large: bool,
    /// The share of episodes that are about the parties to temporary access.
    pub(super) parties_share: f64,
}

impl Workload<'_> {
    /// Runs episodes until there have been `episodes`, or calls have taken the administrator's rights.
    pub(super) async fn run(self, episodes: usize) {
        self.initialise().await;
        let has_shards = self.session.borrow().mode.has_shards;
        for episode in 0..episodes {
            let is_cluster = self.session.borrow().world.hosts.len() > 1;
            let mut features =
                self.roll(|rng| Features::draw(rng, if is_cluster { &UNDER_FAULTS } else { &[] }, has_shards));
            if self.chance(self.parties_share) {
                features = self.roll(|rng| features.about_parties(rng));
            }
            self.session.borrow_mut().features = features;
            self.session.borrow().note(format_args!("episode {episode}"));
            if !self.prepare(self.is_large && episode == 0).await {
                return;
            }
            let clients = if is_cluster { 4 } else { self.roll(|rng| pick(rng, &[1, 1, 2, 4])) };
            let calls = join_all((0..clients).map(|_| self.client(EPISODE_CALLS / clients)));
            if episode + 1 == episodes && !self.is_large {
                Box::pin(self.with_leaver(calls)).await;
            } else {
                calls.await;
            }
            if has_shards && !is_cluster {
                Box::pin(self.compare_reads_across_move()).await;
            }
        }
    }

    /// Changes the shards again and again, or without any the lease configuration, with any options.
    pub(super) async fn operate(self) {
        loop {
            self.pause(self.roll(|rng| rng.random_range(300..1_200))).await;
            if self.session.borrow().mode.has_shards {
                self.operate_shards().await;
            } else {
                self.converse(self.draw(Method::named("SetLeaseConfig")).0).await;
            }
        }
    }

    async fn client(self, calls: usize) {
        let Features { imports, overlaps, pauses, is_about_parties, .. } = self.session.borrow().features;
        let is_cluster = self.session.borrow().world.hosts.len() > 1;
        // Seldom, because a few take as many calls as an episode.
        let mut sweeps_left = if !is_cluster && !is_about_parties && calls == EPISODE_CALLS { SWEEPS_MAX } else { 0 };
        for _ in 0..calls {
            let call = self.draw_any();
            let state = self.session.borrow().latest.clone();
            let has_shards = self.session.borrow().mode.has_shards;
            if has_shards && self.chance(MOVES) {
                let shard = self.roll(|rng| pick(rng, &[SHARD, "root"]));
                self.by_root("MoveTenant", json!({"id": TENANT, "shard": shard})).await;
                self.pause(self.roll(|rng| rng.random_range(0..1_200))).await;
            }
            if call.method.name() == "ImportTenant"
                || self.chance(if state.records(TENANT).has_open() { imports } else { imports / 8.0 })
            {
                self.move_tenant().await;
            } else if self.chance(overlaps) {
                let mut other = self.draw_any();
                let have_ids = call.request["id"].is_string() && other.request["id"].is_string();
                if have_ids && other.method.service() == call.method.service() {
                    other.request["id"] = call.request["id"].clone();
                }
                join_all([call, other].map(|call| self.converse(call))).await;
            } else {
                let (method, subject) = (call.method, call.request["id"].clone());
                if self.converse(call).await && sweeps_left > 0 && is_step(method) && self.is_pending(&subject) {
                    sweeps_left -= 1;
                    self.sweep_imports(method, &subject).await;
                }
            }
            if self.chance(0.25) {
                self.repair().await;
            }
            if is_cluster {
                self.pause(self.roll(|rng| rng.random_range(0..PAUSE_MS_MAX))).await;
            } else if self.chance(pauses) {
                self.pause(self.roll(|rng| pick(rng, &[300, 1_100, 1_100, 4_200]))).await;
            }
        }
    }

    /// Replaces the tenant or the users' rights, if calls have removed them.
    async fn repair(self) {
        let state = self.session.borrow().latest.clone();
        if self.session.borrow().features.is_about_parties {
            self.session.borrow_mut().callers.sign_in_again(&state.facts);
        }
        if state.facts.tenants.contains_key(TENANT) {
            self.give_rights().await;
        } else {
            self.furnish(false).await;
        }
    }

    /// Draws a call to any method, and rarely one that refers to a kind of thing of which none exists.
    fn draw_any(self) -> Call {
        loop {
            let method = {
                let Session { features, rng, .. } = &mut *self.session.borrow_mut();
                features.method(rng)
            };
            let (call, is_vain) = self.draw(method);
            if !is_vain || self.chance(0.04) {
                return call;
            }
        }
    }

    /// Draws a request and its caller. Also returns whether it is in vain.
    pub(super) fn draw(self, method: &'static Method) -> (Call, bool) {
        let session = &mut *self.session.borrow_mut();
        let (tenant, now) = (session.features.tenant(method, &mut session.rng), session.now_ms());
        let mut draw = session.draw(method, tenant);
        let (request, Draw { owner, likely, is_vain, .. }) = (draw.request(), draw);
        let Session { rng, callers, features, latest, .. } = session;
        let (tenant, mut users) = (if method.has_tenant { tenant } else { SYSTEM }, callers.users());
        let owns = |user: &Rc<Caller>| Some(&user.subjects[0]) == owner.as_ref();
        let mut on_behalf_of = rng.random_bool(features.impersonations).then(|| pick(rng, &USERS).to_owned());
        if let Some(who) = likely.choose(rng) {
            let caller = if on_behalf_of.is_some() && who != ROOT { pick(rng, &ADMINISTRATORS) } else { who.as_str() };
            on_behalf_of = (caller != who).then(|| who.clone());
            users.retain(|user| user.subjects[0] == caller && user.is_valid(latest.at(now)));
        } else if users.iter().any(owns) && rng.random_bool(0.7) {
            // A review is by someone else, and any other call about a request, a grant or a key by its subject.
            users.retain(|user| {
                owns(user) != (method.name().contains("Review") || method.name().starts_with("Approve"))
            });
        } else if rng.random_bool(if tenant == SYSTEM { 0.8 } else { features.root_share() }) {
            users.clear();
        } else if rng.random_bool(0.85) {
            let (moment, subject) = (latest.at(now), |user: &Rc<Caller>| user.subjects[0].clone());
            users
                .retain(|user| user.is_valid(moment) && moment.is_locked(tenant, &subject(user), "") == Decision::Deny);
        }
        let caller = Rc::clone(users.choose(rng).unwrap_or(&callers.root));
        let on_behalf_of = match features.leaver {
            Some(leaver) if rng.random_bool(0.1) => Some(leaver.to_owned()),
            _ => on_behalf_of,
        };
        (Call { method, caller, on_behalf_of, tenant: tenant.to_owned(), request }, is_vain)
    }

    /// Makes a call, sometimes repeats it under its idempotency key, and continues it if its reply says how.
    async fn converse(self, mut call: Call) -> bool {
        let mut flight = self.call(call.clone(), None).await;
        let succeeded = flight.reply().error.is_none();
        self.session.borrow_mut().features.note_result(call.method, !succeeded);
        if call.request["options"]["idempotency_key"].is_string() && self.chance(0.6) {
            self.call(call.clone(), Some(Rc::clone(&flight))).await;
        }
        for _ in 0..CONTINUATIONS_MAX {
            let last = flight.reply().messages.last().unwrap_or(&Value::Null);
            let next = ["cursor", "page_token"]
                .into_iter()
                .find_map(|field| Some((field, last.get(format!("next_{field}"))?)));
            let Some((field, value)) = next else { break };
            call.request[field] = value.clone();
            if let Some(options) = call.request.get_mut("options").and_then(Value::as_object_mut) {
                options.remove("idempotency_key");
            }
            flight = self.call(call.clone(), None).await;
        }
        succeeded
    }

    /// Lifts what would block the users, and usually replaces the tenant. Returns `false` if the administrator cannot.
    async fn prepare(self, is_large: bool) -> bool {
        let state = self.session.borrow().latest.clone();
        self.session.borrow_mut().callers.sign_in_again(&state.facts);
        let system = state.tenant(SYSTEM);
        if !system.grants.is_empty() && !state.at(i64::MIN).has_right(&[ROOT.to_owned()], "administer", SYSTEM) {
            return false;
        }
        for id in system.locks.keys() {
            self.by_root("DeleteLock", json!({"tenant": SYSTEM, "id": id})).await;
        }
        let copies: Vec<_> =
            self.session.borrow().ledgers.values().skip(1).map(|it| it.latest().tenant(SYSTEM)).collect();
        for caller in copies.iter().flat_map(|copy| copy.blocks()) {
            self.by_root("UnblockCaller", json!({"name": SHARD, "caller": caller})).await;
        }
        let rights =
            system.grants.iter().filter(|(_, grant)| grant.subject != ROOT && grant.scope.starts_with("tenant:"));
        let ids: Vec<&String> =
            rights.filter(|(_, grant)| grant.scope != format!("tenant:{TENANT}")).map(|(id, _)| id).collect();
        if !ids.is_empty() && self.chance(0.7) {
            self.by_root("RevokeGrants", json!({"tenant": SYSTEM, "ids": ids})).await;
        }
        for subject in &system.deactivated {
            self.by_root("ReactivateSubject", json!({"tenant": SYSTEM, "subject": subject})).await;
        }
        let is_other_kind = state.tenant(TENANT).is_store != self.session.borrow().features.has_store;
        let is_about_parties = self.session.borrow().features.is_about_parties;
        if state.tenant(TENANT).roles.is_empty() || is_other_kind || is_about_parties || self.chance(0.85) {
            self.by_root("DeleteTenant", json!({"id": TENANT})).await;
            self.furnish(is_large).await;
        }
        self.give_rights().await;
        let prerequisites = self.session.borrow().features.prerequisites.clone();
        for method in prerequisites {
            let mut created = 0;
            for _ in 0..8 {
                let (call, is_vain) = self.draw(method);
                created += usize::from(created < 2 && !is_vain && self.converse(call).await);
            }
        }
        if self.chance(0.1) {
            let quotas = json!({"grants": self.roll(|rng| rng.random_range(1..5)), "relationships": 4});
            let quotas = if self.chance(0.3) { json!({"storage_bytes": 0}) } else { quotas };
            self.by_root("ConfigureTenant", json!({"id": TENANT, "quotas": quotas})).await;
        }
        true
    }

    /// Creates the tenant with roles, a group and some grants.
    async fn furnish(self, is_large: bool) {
        let mut links = vec!["document:a#parent@folder:x".to_owned()];
        let declared = "document:b#space@folder:x".to_owned();
        if self.session.borrow().features.has_store && !is_large {
            self.create_store().await;
            links.push(declared);
        } else {
            if !self.place(TENANT).await {
                self.by_root("CreateTenant", json!({"id": TENANT})).await;
            }
            if is_large || self.chance(0.5) {
                self.by_root("WriteSchema", json!({"tenant": TENANT, "schema": self.roll(schema)})).await;
                links.push(declared);
            }
        }
        if self.session.borrow().world.shape.shards.outside > 0 {
            self.by_root("CreateWebhook", json!({"tenant": TENANT, "id": WEBHOOK, "url": URL})).await;
        }
        let permissions = [json!(["document#view", "folder#view"]), json!(["document#edit"]), json!(["folder#edit"])];
        for (id, permissions) in ROLES.into_iter().zip(permissions) {
            self.by_root("CreateRole", json!({"tenant": TENANT, "id": id, "permissions": permissions})).await;
        }
        let members = USERS.into_iter().filter(|_| self.chance(0.9)).map(|user| format!("group:eng#member@{user}"));
        self.touch(members.chain(links).collect()).await;
        for batch in 0..if is_large { 11 } else { 0 } {
            self.touch((0..1_000).map(|nth| format!("document:{batch}-{nth}#viewer@user:*")).collect()).await;
        }
        for method in ["Relationships/WriteRelationships", "CreateGrant", "CreateGrant"] {
            let (mut call, _) = self.draw(Method::named(method));
            call.caller = Rc::clone(&self.session.borrow().callers.root);
            self.call(call, None).await;
        }
        self.give_rights().await;
    }

    /// Creates the tenant as a store with two models. A store begins in the root, and reaches the shard by a move.
    async fn create_store(self) {
        self.by_root("CreateStore", json!({"name": "shop", ID_HEADER: TENANT})).await;
        for _ in 0..2 {
            self.by_root("WriteAuthorizationModel", self.roll(|rng| stores::model(TENANT, rng))).await;
        }
        if self.session.borrow().mode.has_shards {
            self.create_shard().await;
        }
    }

    /// Creates a tenant in the shard. Returns `false` in a history without shards.
    async fn place(self, tenant: &str) -> bool {
        let has_shards = self.session.borrow().mode.has_shards;
        if has_shards {
            self.create_shard().await;
            self.by_root("CreateTenant", json!({"id": tenant, "shard": SHARD})).await;
        }
        has_shards
    }

    async fn touch(self, relationships: Vec<String>) {
        let update = |relationship| json!({"operation": "OPERATION_TOUCH", "relationship": relationship});
        let updates: Vec<Value> = relationships.into_iter().map(update).collect();
        self.by_root("Relationships/WriteRelationships", json!({"tenant": TENANT, "updates": updates})).await;
    }

    async fn give_rights(self) {
        let (system, scope) = (self.session.borrow().latest.tenant(SYSTEM), format!("tenant:{TENANT}"));
        let Features { are_rights_limited: are_limited, is_about_parties, .. } = self.session.borrow().features;
        for &user in if are_limited { &USERS[..] } else { &["user:*"] } {
            if !system.grants.values().any(|grant| grant.subject == user && grant.scope == scope) {
                let role = self.roll(|rng| pick(rng, &["admin", "granter", "reviewer", "reader"]));
                let role = match (are_limited, is_about_parties) {
                    (true, false) => role,
                    (true, true) if !ADMINISTRATORS.contains(&user) => "reviewer",
                    _ => "admin",
                };
                self.by_root("CreateGrant", json!({"tenant": SYSTEM, "subject": user, "role": role, "scope": scope}))
                    .await;
            }
        }
    }

    /// Exports the tenant and imports it with one value changed, usually in its own place, so that the history continues there.
    async fn move_tenant(self) {
        let Some(original) = self.export().await else { return };
        let mut edited = original.clone();
        let edit = self.roll(|rng| export_edit::edit(&mut edited, rng));
        self.session.borrow().note(format_args!("the export is edited: {edit}"));
        if self.chance(0.1) {
            self.import(OTHER_TENANT, &edited, self.chance(0.5)).await;
            return;
        }
        if !self.import(TENANT, &edited, true).await {
            self.import(TENANT, &original, true).await;
        }
        self.give_rights().await;
    }

    /// Whether an access request or a review with this id is still open.
    fn is_pending(self, id: &Value) -> bool {
        let records = self.session.borrow().latest.records(TENANT);
        records.requests.get(text(id)).is_some_and(|request| request.record.is_open())
            || records.reviews.get(text(id)) == Some(&true)
    }

    /// Something is half done, which few histories reach. Imports it with each small edit in turn, and takes its next step there.
    async fn sweep_imports(self, step: &'static Method, id: &Value) {
        let Some(original) = self.export().await else { return };
        let mut neighbours = export_edit::neighbours(&original, id);
        self.roll(|rng| neighbours.shuffle(rng));
        for (edited, edit) in neighbours.into_iter().take(NEIGHBOURS_MAX) {
            self.session.borrow().note(format_args!("the export is edited: {edit}"));
            if self.import(TENANT, &edited, true).await {
                self.give_rights().await;
                let calls = std::iter::repeat_with(|| self.draw(step).0).take(DRAWS_MAX);
                for call in calls.filter(|call| call.request["id"] == *id).take(CALLS_AFTER_IMPORT) {
                    self.converse(call).await;
                    if !self.is_pending(id) {
                        break;
                    }
                }
            }
        }
        self.import(TENANT, &original, true).await;
        self.give_rights().await;
    }

    /// Returns the tenant's records, unless they are many.
    async fn export(self) -> Option<Vec<String>> {
        let export = self.by_root("ExportTenant", json!({"id": TENANT})).await;
        let lines = export.reply().messages.iter().flat_map(|message| list(&message["records"]));
        let records: Vec<String> = lines.map(|line| text(line).to_owned()).collect();
        (export.reply().error.is_none() && records.len() <= 1_000).then_some(records)
    }

    async fn import(self, tenant: &str, records: &[String], deletes: bool) -> bool {
        if deletes {
            self.by_root("DeleteTenant", json!({"id": tenant})).await;
        }
        self.place(tenant).await;
        let checksum = BASE64.encode(ring::digest::digest(&ring::digest::SHA256, records.join("\n").as_bytes()));
        let half = if self.chance(0.1) { records.len() / 2 } else { 0 };
        let skipped = usize::from(self.chance(0.02));
        for (offset, part) in [(0, &records[..0]), (0, &records[..half]), (half + skipped, &records[half..])]
            .into_iter()
            .skip(usize::from(half == 0))
        {
            let request = json!({"id": tenant, "checksum": checksum, "total_records": records.len(), "offset": offset, "records": part});
            if self.by_root("ImportTenant", request).await.reply().error.is_some() {
                return false;
            }
            if offset == 0 && half > 0 {
                self.converse(self.draw_any()).await;
            }
        }
        true
    }

    /// Makes a call as the administrator, and repeats it a few times while nodes are unavailable.
    pub(super) async fn by_root(self, method: &str, request: Value) -> Rc<Flight> {
        let call = self.session.borrow().by_root(method, request);
        let mut flight = self.call(call.clone(), None).await;
        for _ in 0..3 {
            if flight.reply().is_unavailable() {
                flight = self.call(call.clone(), None).await;
            }
        }
        flight
    }

    /// Calls a running node, and waits for the reply. Without shards, it prefers one that knows the leader.
    pub(super) async fn call(self, call: Call, repeats: Option<Rc<Flight>>) -> Rc<Flight> {
        let node = {
            let session = &mut *self.session.borrow_mut();
            let leader = crate::nemesis::leader(&session.world);
            let follows = |id: &u64| {
                session.mode.has_shards
                    || session.world.hosts[id].node().and_then(|node| node.leader()).map(|node| node.0) == leader
            };
            let weighted: Vec<_> =
                session.running_nodes().into_iter().map(|id| (id, if follows(&id) { 20 } else { 1 })).collect();
            weighted.choose_weighted(&mut session.rng, |(_, weight)| *weight).map_or(1, |(id, _)| *id)
        };
        self.call_at(node, call, repeats).await
    }

    pub(super) async fn call_at(self, node: u64, call: Call, repeats: Option<Rc<Flight>>) -> Rc<Flight> {
        let flight = self.session.borrow_mut().send(node, call, repeats);
        until(&|| flight.landed.get().is_some()).await;
        flight
    }

    pub(super) async fn pause(self, ms: u64) {
        let world = self.session.borrow().world.clone();
        let end = world.now() + Duration::from_millis(ms);
        until(&|| world.now() >= end).await;
    }

    fn chance(self, probability: f64) -> bool {
        self.session.borrow_mut().rng.random_bool(probability)
    }

    pub(super) fn roll<T>(self, draw: impl FnOnce(&mut StdRng) -> T) -> T {
        draw(&mut self.session.borrow_mut().rng)
    }
}

pub(super) async fn until(is_so: &dyn Fn() -> bool) {
    poll_fn(|_| if is_so() { Poll::Ready(()) } else { Poll::Pending }).await;
}
