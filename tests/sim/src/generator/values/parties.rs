//! The values of an episode about the parties to temporary access.
//!
//! Their rules show only several valid calls deep, as when the requester of a pending renewal is locked. So each request here is
//! drawn to fit the present state, and names the subjects that could make it. The order of the calls stays random.

use std::sync::Arc;

use portcullis_model::{AccessRequest, Timestamp};
use rand::seq::{IndexedRandom, IteratorRandom};
use serde_json::{Value, json};

use super::{ADMINISTRATORS, AGED, GROUPS, RESOURCES, ROLES, USERS};
use crate::generator::callers::{self, ROOT};
use crate::generator::features::{OTHER_TENANT, TENANT, pick};
use crate::generator::ledger::Records;
use crate::generator::model::{Decision, SYSTEM};
use crate::generator::request::Draw;

const ENTITLEMENTS: [&str; 3] = ["a", "b", "c"];
/// How far ahead a booking starts.
const BOOKED_MS: i64 = 60_000;

impl Draw<'_> {
    /// Replaces the fields of a request, other than its tenant and options, if its method has suitable values here.
    pub(in crate::generator) fn suit_parties(&mut self, request: &mut Value) {
        let (records, was_vain) = (self.state.records(self.tenant), std::mem::take(&mut self.is_vain));
        let mut fields = match self.method.name() {
            "CreateEntitlement" => self.new_entitlement(&records),
            "CreateAccessRequest" => self.access_request(&records),
            "ReviewAccessRequest" => self.review(&records),
            "RenewGrant" | "KeepGrantAlive" => self.extension(&records),
            "RelinquishGrant" => self.relinquishment(&records),
            "CreateLock" if self.tenant != SYSTEM && self.chance(0.1) => {
                let target = self.pick(&[GROUPS[0], RESOURCES[2], RESOURCES[3]]);
                self.by(&[ROOT], json!({"target": target}))
            }
            "CreateLock" => json!({"target": self.restricted_name(true)}),
            "DeactivateSubject" => json!({"subject": self.restricted_name(false)}),
            "DeleteLock" => json!({"id": self.lifted(self.state.tenant(self.tenant).locks.keys())}),
            "ReactivateSubject" => json!({"subject": self.lifted(self.state.tenant(self.tenant).deactivated.iter())}),
            "CreateApiKey" => {
                let subject = self.pick(&USERS);
                self.by(&[ROOT], json!({"subject": subject}))
            }
            "WriteRelationships" if self.tenant == SYSTEM && !self.method.is_authzed => {
                let relationship = format!("tenant:{TENANT}#parent@tenant:{OTHER_TENANT}");
                json!({"updates": [{"operation": "OPERATION_TOUCH", "relationship": relationship}]})
            }
            "CreateTenant" | "DeleteTenant" => self.by(&[ROOT], json!({"id": OTHER_TENANT})),
            _ => {
                self.is_vain = was_vain;
                return;
            }
        };
        for kept in ["tenant", "options"] {
            if let Some(value) = request.get(kept) {
                fields[kept] = value.clone();
            }
        }
        if let Some(options) = fields.get_mut("options").and_then(Value::as_object_mut)
            && self.chance(0.8)
        {
            options.retain(|name, _| name != "preconditions" && name != "ack");
        }
        *request = fields;
        self.prefer_unlocked();
    }

    fn new_entitlement(&mut self, records: &Records) -> Value {
        let id = ENTITLEMENTS.into_iter().filter(|id| !records.entitlements.contains_key(*id)).choose(self.rng);
        self.is_vain |= id.is_none();
        let is_system = self.tenant == SYSTEM;
        let (role, scope) = if is_system {
            (self.pick(&["reader", "admin"]), format!("tenant:{}", self.pick(&[OTHER_TENANT, OTHER_TENANT, TENANT])))
        } else {
            (self.pick(&ROLES), self.pick(&RESOURCES))
        };
        let everyone = if is_system { "user:*" } else { pick(self.rng, &["user:*", GROUPS[0]]) };
        let mut entitlement = json!({
            "id": id.unwrap_or(ENTITLEMENTS[0]), "role": role, "scope": scope, "who": [everyone],
            "default_duration": "60s", "max_duration": "600s", "max_total": "7200s",
            "on_narrow": self.pick(&["NARROWED_KEEP", "NARROWED_CLAMP", "NARROWED_REVOKE"]),
        });
        if self.chance(if is_system { 0.2 } else { 0.75 }) {
            let quorum = json!({"approvals": pick(self.rng, &[1, 1, 2]), "reviewers": [everyone]});
            entitlement["steps"] = json!([{"alternatives": [quorum]}]);
            entitlement["strict"] = self.chance(0.7).into();
            entitlement["emergency"] = self.chance(0.05).into();
        }
        for (field, value) in [("cool_down", "60s"), ("keep_alive", "60s"), ("deny_if", AGED)] {
            if self.chance(0.25) {
                entitlement[field] = value.into();
            }
        }
        self.by(&[ROOT], json!({"entitlement": entitlement}))
    }

    fn access_request(&mut self, records: &Records) -> Value {
        let entitlement = records.entitlements.values().choose(self.rng);
        self.is_vain |= entitlement.is_none() || open(records).len() >= 3;
        let mut request = json!({"entitlement": entitlement.map_or("a", |it| it.id.as_str())});
        if self.chance(if entitlement.is_some_and(|it| it.policy.cool_down_ms > 0) { 0.5 } else { 0.1 }) {
            request["start"] = Timestamp(self.now_ms + BOOKED_MS).to_string().into();
        }
        if self.chance(0.2) {
            request["beneficiary"] = self.user().into();
        }
        if self.tenant == SYSTEM && self.chance(0.7) {
            request["scope"] = format!("tenant:{TENANT}").into();
        }
        self.by(&USERS, request)
    }

    fn review(&mut self, records: &Records) -> Value {
        let request = open(records).choose(self.rng).cloned();
        self.is_vain |= request.is_none();
        let parties = request.as_deref().map_or_default(parties);
        let others: Vec<&str> = USERS.into_iter().filter(|user| !parties.iter().any(|party| party == user)).collect();
        let verdict = if self.chance(0.92) && !others.is_empty() { "VERDICT_APPROVE" } else { "VERDICT_DENY" };
        let fields = json!({"id": request.as_ref().map_or("a", |it| it.id.as_str()), "verdict": verdict});
        self.by(if self.tenant == SYSTEM || others.is_empty() { &[ROOT] } else { &others }, fields)
    }

    /// A grant is extended by its holder, or for it by an administrator.
    fn extension(&mut self, records: &Records) -> Value {
        let is_renewal = self.method.name() == "RenewGrant";
        let is_pending = |id: &str| open(records).iter().any(|it| renews(records, it, id));
        let weight = |id: &str| match &records.terms[id] {
            terms if !is_renewal => u32::from(terms.keep_alive_ms.is_some()),
            _ if is_pending(id) => 0,
            terms if terms.entitlement.as_ref().is_some_and(|id| records.strict.contains(id.as_str())) => 5,
            _ => 1,
        };
        let (id, holder) = self.requested_grant(records, &weight);
        self.by(&[holder.as_str(), holder.as_str(), ADMINISTRATORS[0], ADMINISTRATORS[1]], json!({"id": id}))
    }

    /// A grant is relinquished by a party to its request or to one of its renewals.
    fn relinquishment(&mut self, records: &Records) -> Value {
        let requests = || records.requests.values().map(|it| &it.record);
        let is_renewed = |id: &str| requests().any(|it| renews(records, it, id) && !it.is_open());
        let weight = |id: &str| if is_renewed(id) || records.issued[id].window.start.is_some() { 6 } else { 1 };
        let (id, _) = self.requested_grant(records, &weight);
        let own = requests().filter(|it| it.id.as_str() == id || renews(records, it, &id));
        self.likely = own.flat_map(|request| parties(request)).collect();
        json!({"id": id})
    }

    /// Returns the id and the holder of a live grant that was requested.
    fn requested_grant(&mut self, records: &Records, weight: &dyn Fn(&str) -> u32) -> (String, String) {
        let tenant = self.state.tenant(self.tenant);
        let is_requested = |id: &String| records.requests.contains_key(id) && records.terms.contains_key(id);
        let live: Vec<_> = tenant.grants.iter().filter(|(id, _)| is_requested(id)).collect();
        let found = live.choose_weighted(self.rng, |(id, _)| weight(id)).ok();
        self.is_vain |= found.is_none();
        found.map_or_else(|| ("a".to_owned(), ROOT.to_owned()), |(id, grant)| ((*id).clone(), grant.subject.clone()))
    }

    /// Returns a name of a caller, usually of one that has acted on an open request.
    fn restricted_name(&mut self, with_groups: bool) -> String {
        let mut names = Vec::new();
        for request in open(&self.state.records(TENANT)) {
            let mut parties: Vec<&_> = Vec::new();
            if self.tenant == SYSTEM {
                parties.extend(request.reviews.iter().map(|review| &review.by));
            }
            parties.push(&request.requested_by);
            for (name, groups) in parties.into_iter().flat_map(callers::names) {
                // A lock on the beneficiary stops the request by an older rule, which would hide the others.
                if self.tenant == SYSTEM || name != request.beneficiary.to_string() {
                    names.push(name);
                }
                names.extend(groups);
            }
        }
        self.is_vain |= names.is_empty() && self.chance(0.7);
        if names.is_empty() || self.chance(0.15) {
            names = self.callers.users().iter().flat_map(|caller| caller.names()).collect();
        }
        names.retain(|name| name != ROOT && (with_groups || !name.contains('#')));
        let caller =
            if self.tenant != SYSTEM && self.chance(0.15) { self.pick(&ADMINISTRATORS) } else { ROOT.to_owned() };
        self.likely = vec![caller];
        names.choose(self.rng).map_or(USERS[0], String::as_str).to_owned()
    }

    /// Returns one of these restrictions, which an administrator lifts.
    fn lifted<'r>(&mut self, restrictions: impl Iterator<Item = &'r String>) -> String {
        let found = restrictions.choose(self.rng).cloned();
        self.is_vain |= found.is_none();
        self.likely = vec![ROOT.to_owned()];
        if self.tenant != SYSTEM {
            self.likely.extend(ADMINISTRATORS.map(str::to_owned));
        }
        found.unwrap_or_else(|| USERS[0].to_owned())
    }

    fn by(&mut self, callers: &[&str], fields: Value) -> Value {
        self.likely = callers.iter().map(|caller| (*caller).to_owned()).collect();
        fields
    }

    /// Usually leaves out the callers that are locked by name. Those that only a key or a token brings under a lock stay.
    fn prefer_unlocked(&mut self) {
        let (moment, tenant) = (self.state.at(self.now_ms), self.tenant);
        let is_free = |who: &String| [tenant, SYSTEM].iter().all(|it| moment.is_locked(it, who, "") == Decision::Deny);
        if self.likely.iter().any(is_free) && self.chance(0.75) {
            self.likely.retain(is_free);
        }
    }
}

fn open(records: &Records) -> Vec<Arc<AccessRequest>> {
    let is_current = |it: &AccessRequest| {
        let is_live = |grant: &String| records.issued.get(grant).is_some_and(|grant| grant.state.is_live());
        it.is_open() && records.renews.get(it.id.as_str()).is_none_or(is_live)
    };
    records.requests.values().map(|it| Arc::clone(&it.record)).filter(|it| is_current(it)).collect()
}

fn renews(records: &Records, request: &AccessRequest, grant: &str) -> bool {
    records.renews.get(request.id.as_str()).is_some_and(|id| id == grant)
}

/// Returns the beneficiary, the requester under both of its names, and the reviewers.
fn parties(request: &AccessRequest) -> Vec<String> {
    let by = &request.requested_by;
    let acted = request.reviews.iter().map(|review| review.by.person()).chain([&by.caller, by.person()]);
    acted.map(ToString::to_string).chain([request.beneficiary.to_string()]).collect()
}
