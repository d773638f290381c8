//! Asks lagging nodes about whatever has just changed.
//!
//! A stale answer is visible only to a call whose answer has changed, and only for a few milliseconds. So when any node shows
//! a change, the model is searched for questions and callers that it affects, and those calls go out at once.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::sync::Arc;

use rand::RngExt;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};
use serde_json::{Value, json};

use super::api::{METHODS, Method};
use super::call::Call;
use super::callers::Caller;
use super::features::{OTHER_TENANT, TENANT};
use super::ledger::State;
use super::model::{Question, SYSTEM, type_of};
use super::session::Session;
use super::values::stores;

/// The number of questions that are tried on the model after a change.
const SAMPLES: usize = 10;
/// The number of affected questions that are asked after a change.
const QUESTIONS_MAX: usize = 1;
/// The number of reads by an affected caller after a change.
const READS: usize = 2;
/// The number of probes that are kept for repeating.
const RECENT_MAX: usize = 12;

/// The calls whose answers have changed recently.
#[derive(Default)]
pub(super) struct Probes(Vec<Call>);

impl Session {
    /// Sends the probes for a change.
    pub(super) fn aim_probes(&mut self, before: &State, after: &State) {
        let has_changed = |tenant: &&str| {
            let [before, after] = [before, after].map(|state| state.facts.tenants.get(*tenant).map(Arc::as_ptr));
            before != after
        };
        let (changed, now) =
            ([TENANT, OTHER_TENANT, SYSTEM].into_iter().filter(has_changed).collect::<Vec<_>>(), self.now_ms());
        let mut probes = Vec::new();
        let nodes = self.probed_nodes();
        if nodes.is_empty() {
            return;
        }
        for tenant in &changed {
            let mut questions: Vec<Question> =
                (0..SAMPLES).map(|_| self.draw(Method::named("Check"), tenant).question()).collect();
            questions.retain(|question| before.at(now).answer(question) != after.at(now).answer(question));
            probes.extend(questions.iter().take(QUESTIONS_MAX).map(|question| self.check(question)));
            if let Some(question) = questions.first()
                && self.rng.random_bool(0.2)
            {
                probes.extend(self.lookups(question));
            }
        }
        let concerns_callers = changed.contains(&SYSTEM)
            || before.facts.not_before != after.facts.not_before
            || before.tenant(TENANT).deactivated != after.tenant(TENANT).deactivated;
        if concerns_callers {
            for caller in self.callers.users() {
                let standing = |state: &State| {
                    let is_deactivated = state.tenant(TENANT).has_left(&caller.subjects[0], now);
                    let is_key_locked = state.at(now).is_blocked(caller.key_name().as_slice(), SYSTEM);
                    let may_read =
                        changed.contains(&SYSTEM) && state.at(now).has_right(&caller.subjects, "read", TENANT);
                    (caller.is_valid(state.at(now)) && !is_key_locked, is_deactivated, may_read)
                };
                let (before, after) = (standing(before), standing(after));
                let reads = if before.0 == after.0 {
                    usize::from(before != after && self.rng.random_bool(0.25))
                } else {
                    READS
                };
                probes.extend((0..reads).map(|_| self.read_by(&caller)).collect::<Vec<_>>());
            }
        }
        for probe in probes {
            for node in &nodes {
                self.send(*node, probe.clone(), None);
            }
            self.probes.0.push(probe);
        }
        let excess = self.probes.0.len().saturating_sub(RECENT_MAX);
        self.probes.0.drain(..excess);
    }

    /// Repeats a recent probe at some node, which may have been cut off since, or have cached its answer.
    pub(super) fn repeat_probe(&mut self) {
        let (probe, node) =
            (self.probes.0.choose(&mut self.rng).cloned(), self.running_nodes().choose(&mut self.rng).copied());
        if let Some((probe, node)) = probe.zip(node) {
            self.send(node, probe, None);
        }
    }

    /// Returns the nodes to ask: the one that lags most, and one other. A single node is asked only after some changes.
    fn probed_nodes(&mut self) -> BTreeSet<u64> {
        let mut nodes = self.running_nodes();
        if self.world.hosts.len() == 1 && self.rng.random_bool(0.6) {
            return BTreeSet::new();
        }
        nodes.shuffle(&mut self.rng);
        let last = nodes.iter().min_by_key(|id| self.world.hosts[id].node().map(|node| node.visible()));
        last.into_iter().chain(nodes.last()).copied().collect()
    }

    fn check(&self, question: &Question) -> Call {
        let Question { tenant, model, subject, permission, resource, open, contextual } = question;
        if model.is_some() {
            let mut request = pinned(question);
            request["tuple_key"] = json!({"user": subject, "relation": permission, "object": resource});
            return self.by_root("OpenFGAService/Check", request);
        }
        let context = open.map_or_default(|open| json!({"open": open}).to_string());
        let item = json!({"subject": subject, "permission": permission, "resource": resource, "context": context});
        if contextual.is_empty() {
            self.by_root("Check", json!({"tenant": tenant, "item": item}))
        } else {
            self.by_root("CheckContextual", json!({"tenant": tenant, "item": item, "relationships": contextual}))
        }
    }

    /// Returns the two lookups whose results include the answer to a question.
    fn lookups(&self, question: &Question) -> [Call; 2] {
        let Question { tenant, model, subject, permission, resource, open, contextual } = question;
        if model.is_some() {
            let mut objects = pinned(question);
            objects["relation"] = json!(permission);
            let mut users = objects.clone();
            objects["user"] = json!(subject);
            objects["type"] = json!(type_of(resource));
            users["object"] = stores::object(resource);
            users["user_filters"] = json!([{"type": type_of(subject)}]);
            users["contextual_tuples"] = objects["contextual_tuples"]["tuple_keys"].clone();
            return [self.by_root("ListObjects", objects), self.by_root("ListUsers", users)];
        }
        let context = open.map_or_default(|open| json!({"open": open}).to_string());
        let mut resources =
            json!({"tenant": tenant, "permission": permission, "context": context, "relationships": contextual});
        let mut subjects = resources.clone();
        resources["subject"] = json!(subject);
        resources["resource_type"] = json!(type_of(resource));
        subjects["resource"] = json!(resource);
        subjects["subject_type"] = json!(type_of(subject));
        [self.by_root("ListResources", resources), self.by_root("ListSubjects", subjects)]
    }

    /// Draws a read, half of the time one with few fields, since those depend on little besides the caller.
    fn read_by(&mut self, caller: &Rc<Caller>) -> Call {
        let fields_max = if self.rng.random_bool(0.5) { 1 } else { usize::MAX };
        let reads =
            METHODS.iter().filter(|method| !method.is_write && method.descriptor.input().fields().len() <= fields_max);
        let method = reads.choose(&mut self.rng).expect("INVARIANT: there are reads");
        let tenant = if method.has_tenant { TENANT } else { SYSTEM };
        let request = self.draw(method, tenant).request();
        Call { method, caller: Rc::clone(caller), on_behalf_of: None, tenant: tenant.to_owned(), request }
    }
}

/// Returns the fields that OpenFGA's checks and lists share.
fn pinned(Question { tenant, model, open, contextual, .. }: &Question) -> Value {
    let keys: Vec<Value> = contextual.iter().map(|tuple| stores::tuple_key(tuple)).collect();
    let context = open.map_or_else(|| json!({}), |open| json!({"open": open}));
    json!({"store_id": tenant, "authorization_model_id": model, "context": context, "contextual_tuples": {"tuple_keys": keys}})
}
