//! The features of an episode: a random subset of the services, fields and habits of clients.
//!
//! With everything enabled, calls that undo each other keep the state shallow. An episode therefore concentrates on a few
//! services and on those that they refer to, and favours some fields and omits others.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::api::{METHODS, Method};
use super::idp;
use super::model::SYSTEM;

/// The tenant of most calls. Its name is also valid for an OpenFGA store.
pub(super) const TENANT: &str = "0000000000000000000000ACME";
/// Another tenant, which may not exist.
pub(super) const OTHER_TENANT: &str = "beta";
/// The shard of both, in a history with shards.
pub(super) const SHARD: &str = "eu";
/// Another shard, which may not exist.
pub(super) const OTHER_SHARD: &str = "us";

/// The weight of a write of an enabled service is drawn from these. Other methods weigh less than any but the first.
const WRITE_WEIGHTS: [f64; 5] = [0.5, 2.0, 4.0, 6.0, 9.0];
const READ_WEIGHT: f64 = 0.3;
const DISABLED_WEIGHT: f64 = 0.015;
/// The share of episodes in which the tenant is a store.
const STORE_SHARE: f64 = 0.2;
/// The least weights of methods in those episodes. OpenFGA's other methods have that of a read.
const IN_STORE: [(&str, f64); 13] = [
    ("OpenFGAService/Write", 9.0),
    ("OpenFGAService/WriteAuthorizationModel", 2.5),
    ("OpenFGAService/Check", 4.0),
    ("OpenFGAService/BatchCheck", 1.5),
    ("OpenFGAService/ListObjects", 1.5),
    ("OpenFGAService/ListUsers", 1.5),
    ("OpenFGAService/WriteAssertions", 0.7),
    ("Relationships/WriteRelationships", 2.0),
    ("Locks/CreateLock", 1.5),
    ("Locks/DeleteLock", 1.0),
    ("Offboarding/DeactivateSubject", 0.3),
    ("Offboarding/ReactivateSubject", 0.5),
    ("Tenants/ImportTenant", 0.5),
];
/// The weights of methods in an episode about parties. Any other is disabled.
const ABOUT_PARTIES: [(&str, f64); 28] = [
    ("CreateEntitlement", 2.0),
    ("EditEntitlement", 0.4),
    ("DeleteEntitlement", 0.15),
    ("CreateAccessRequest", 8.0),
    ("CreateAccessRequestWithKeepAlive", 0.4),
    ("ReviewAccessRequest", 12.0),
    ("ApproveAccessRequest", 0.5),
    ("RetractReview", 0.3),
    ("WithdrawAccessRequest", 0.3),
    ("CancelAccessRequest", 0.4),
    ("RenewGrant", 6.0),
    ("KeepGrantAlive", 1.5),
    ("RelinquishGrant", 3.5),
    ("RevokeGrants", 0.4),
    ("CreateLock", 5.0),
    ("DeleteLock", 9.0),
    ("DeactivateSubject", 0.6),
    ("ReactivateSubject", 5.0),
    ("CreateApiKey", 0.2),
    ("Relationships/WriteRelationships", 1.5),
    ("Check", 0.5),
    ("PushEvent", 1.2),
    ("ProvisionUser", 0.5),
    ("ReplaceUser", 0.3),
    ("PatchUser", 0.3),
    ("DeprovisionUser", 0.1),
    ("ProvisionGroup", 0.2),
    ("PatchGroup", 0.4),
];
/// The share of those episodes that are about the rights over tenants, in `system`, and their weights.
const OVER_TENANTS_SHARE: f64 = 0.12;
const OVER_TENANTS: [(&str, f64); 9] = [
    ("CreateEntitlement", 3.0),
    ("DeleteEntitlement", 0.5),
    ("CreateAccessRequest", 5.0),
    ("ReviewAccessRequest", 2.0),
    ("RenewGrant", 1.0),
    ("RelinquishGrant", 0.5),
    ("Relationships/WriteRelationships", 2.0),
    ("CreateTenant", 1.5),
    ("DeleteTenant", 1.0),
];
/// The probability that an enabled optional field is set is drawn from these.
const DENSITIES: [f64; 2] = [0.3, 0.8];

pub(super) struct Features {
    /// Whether the calls are about the parties to temporary access, and the restrictions on them.
    pub(super) is_about_parties: bool,
    /// The creations of the services that the enabled ones refer to.
    pub(super) prerequisites: Vec<&'static Method>,
    /// The probability that a call is sent together with a second one.
    pub(super) overlaps: f64,
    /// The probability that a call is replaced by an export and an edited import, while a request or a review is open.
    pub(super) imports: f64,
    /// The probability that a client lets time pass after a call.
    pub(super) pauses: f64,
    /// The probability that a caller acts for another subject.
    pub(super) impersonations: f64,
    /// The probability that a value is extreme or malformed.
    pub(super) extremes: f64,
    /// Whether users have various roles over the tenant. Otherwise all administer it.
    pub(super) are_rights_limited: bool,
    /// Whether the tenant is created as an OpenFGA store.
    pub(super) has_store: bool,
    /// A subject that many calls name, and that is erased after the episode.
    pub(super) leaver: Option<&'static str>,
    /// How often in a row each method has failed.
    failures: BTreeMap<&'static str, f64>,
    /// How many of 256 optional fields are enabled.
    enabled_share: u8,
    system_share: f64,
    weights: Vec<(&'static Method, f64)>,
    salt: u64,
}

impl Features {
    /// `always` names methods that are enabled in any case.
    pub(super) fn draw(rng: &mut StdRng, always: &[&str], has_shards: bool) -> Self {
        let is_possible = |method: &Method| has_shards || !method.is_write || method.service() != "Shards";
        let services: BTreeSet<&str> = METHODS
            .iter()
            .filter(|it| it.is_write && is_possible(it) && !it.is_openfga())
            .map(Method::service)
            .collect();
        let (services, count) = (Vec::from_iter(services), rng.random_range(1..=2));
        let chosen = services.sample_weighted(rng, count, |service| complexity(service));
        let chosen: Vec<&str> = chosen.expect("INVARIANT: weights are positive").copied().collect();
        let direct: Vec<&str> = chosen.iter().flat_map(|service| referred_by(service)).collect();
        let mut referred: Vec<&str> = direct.iter().flat_map(|service| referred_by(service)).collect();
        referred.extend(direct);
        let mut weight =
            |method: &Method| match (chosen.contains(&method.service()), referred.contains(&method.service())) {
                _ if always.contains(&method.name()) => 1.5,
                (false, false) => DISABLED_WEIGHT,
                _ if !method.is_write => READ_WEIGHT,
                (true, _) => pick(rng, &WRITE_WEIGHTS) * depth(method),
                (false, true) => pick(rng, &WRITE_WEIGHTS) * depth(method) / 4.0,
            };
        let mut weights: Vec<_> =
            METHODS.iter().filter(|it| is_possible(it)).map(|method| (method, weight(method))).collect();
        let has_store = rng.random_bool(STORE_SHARE);
        if has_store {
            for (method, weight) in &mut weights {
                let least = IN_STORE.iter().find(|(path, _)| *path == method.path).map(|(_, least)| *least);
                *weight =
                    least.or(method.is_openfga().then_some(READ_WEIGHT)).map_or(*weight, |least| least.max(*weight));
            }
        }
        // Every tenant begins with roles and grants.
        referred.retain(|service| !["Roles", "Grants", "Shards"].contains(service));
        let creates = |service| METHODS.iter().find(|it| it.service() == service && it.name().starts_with("Create"));
        let mut prerequisites: Vec<_> = referred.into_iter().filter_map(creates).collect();
        if chosen.contains(&idp::SERVICE) {
            prerequisites.extend(["SetScim", "SetTransmitter"].map(Method::named));
        }
        Self {
            is_about_parties: false,
            prerequisites,
            are_rights_limited: rng.random_bool(0.15),
            has_store,
            leaver: None,
            failures: BTreeMap::new(),
            enabled_share: pick(rng, &[30, 70, 140]),
            overlaps: pick(rng, &[0.0, 0.05, 0.4]),
            imports: pick(rng, &[0.0, 0.0, 0.0, 0.15]),
            pauses: pick(rng, &[0.0, 0.0, 0.01, 0.025]),
            impersonations: pick(rng, &[0.0, 0.0, 0.03, 0.25]),
            extremes: pick(rng, &[0.0, 0.0, 0.003, 0.03]),
            system_share: pick(rng, &[0.0, 0.0, 0.0, 0.0, 0.0, 0.1, 0.9]),
            weights,
            salt: rng.random(),
        }
    }

    /// Makes the episode one about parties.
    pub(super) fn about_parties(mut self, rng: &mut StdRng) -> Self {
        let is_over_tenants = rng.random_bool(OVER_TENANTS_SHARE);
        let (weights, prerequisites): (&[_], &[_]) = if is_over_tenants {
            (&OVER_TENANTS, &[])
        } else {
            (&ABOUT_PARTIES, &["CreateEntitlement", "CreateApiKey", "SetScim", "SetTransmitter"])
        };
        self.weights.iter_mut().for_each(|(_, weight)| *weight = DISABLED_WEIGHT / 2.0);
        self.weights.extend(weights.iter().map(|(name, weight)| (Method::named(name), *weight)));
        Self {
            is_about_parties: true,
            prerequisites: prerequisites.iter().map(|name| Method::named(name)).collect(),
            are_rights_limited: true,
            overlaps: pick(rng, &[0.0, 0.1]),
            imports: 0.0,
            pauses: 0.0,
            impersonations: if is_over_tenants { 0.0 } else { pick(rng, &[0.0, 0.15]) },
            extremes: 0.0,
            system_share: if is_over_tenants { 1.0 } else { 0.0 },
            ..self
        }
    }

    /// Draws a method. One that keeps failing becomes less likely.
    pub(super) fn method(&self, rng: &mut StdRng) -> &'static Method {
        loop {
            let method =
                self.weights.choose_weighted(rng, |(_, weight)| *weight).expect("INVARIANT: weights are positive").0;
            if self
                .failures
                .get(method.path.as_str())
                .is_none_or(|failures| rng.random_bool(1.0 / (1.0 + failures * failures / 16.0)))
            {
                return method;
            }
        }
    }

    pub(super) fn note_result(&mut self, method: &'static Method, has_failed: bool) {
        let failures = self.failures.entry(&method.path).or_default();
        *failures = if has_failed { *failures + 1.0 } else { 0.0 };
    }

    pub(super) fn tenant(&self, method: &Method, rng: &mut StdRng) -> &'static str {
        let restricts_party = self.is_about_parties && ["Locks", "Offboarding"].contains(&method.service());
        // A restriction in `system` stops every call of its subject, so it is lifted sooner.
        let restricts_in_system = if method.creates() { 0.3 } else { 0.55 };
        if rng.random_bool(if restricts_party { restricts_in_system } else { self.system_share }) {
            SYSTEM
        } else if rng.random_bool(0.01) {
            OTHER_TENANT
        } else {
            TENANT
        }
    }

    /// Returns the probability that the administrator of the cluster makes a call in a tenant.
    pub(super) fn root_share(&self) -> f64 {
        if self.is_about_parties { 0.5 } else { 0.05 }
    }

    /// Returns the probability that an optional field with this name is set.
    pub(super) fn density(&self, field: &str) -> f64 {
        let mut hasher = DefaultHasher::new();
        (self.salt, field).hash(&mut hasher);
        let [share, nth, ..] = hasher.finish().to_le_bytes();
        if share < self.enabled_share { DENSITIES[usize::from(nth) % DENSITIES.len()] } else { 0.0 }
    }
}

/// Returns the services after which a field of a write of `service` is named, as `role` is after `Roles`, or whose objects
/// it returns.
fn referred_by(service: &str) -> Vec<&'static str> {
    let mut nouns = BTreeSet::new();
    for Method { descriptor, .. } in writes_of(service) {
        nouns.extend(descriptor.input().fields().map(|field| field.name().trim_end_matches('s').to_owned()));
        nouns.extend(
            descriptor.output().fields().filter_map(|field| Some(field.kind().as_message()?.name().to_lowercase())),
        );
    }
    let services: BTreeSet<&str> = METHODS.iter().map(Method::service).collect();
    let is_named = |other: &&str| nouns.contains(other.to_lowercase().trim_end_matches('s'));
    services.into_iter().filter(|other| *other != service && *other != "Tenants").filter(is_named).collect()
}

/// Favours the writes that take something a step further over those that end it, so that things live through several calls.
fn depth(method: &Method) -> f64 {
    let begins = |verbs: &[&str]| verbs.iter().any(|verb| method.name().starts_with(verb));
    if begins(&["Delete", "Revoke", "Cancel", "Withdraw", "Relinquish", "Complete"]) {
        0.25
    } else if is_step(method) {
        5.0
    } else if begins(&["Create", "Edit", "Update", "Renew"]) {
        2.0
    } else {
        1.0
    }
}

/// Whether a write is one of several that something open needs.
pub(super) fn is_step(method: &Method) -> bool {
    ["Approve", "Review", "Decide"].iter().any(|verb| method.name().starts_with(verb))
}

/// Estimates how many rules a service has: by its writes, and more if they depend on other services.
fn complexity(service: &str) -> f64 {
    let writes = writes_of(service).fold(0.0, |sum: f64, _| sum + 1.0).min(6.0);
    referred_by(service).iter().fold(writes, |sum, other| sum + writes * if *other == "Roles" { 0.25 } else { 3.0 })
}

fn writes_of(service: &str) -> impl Iterator<Item = &'static Method> {
    METHODS.iter().filter(move |method| method.is_write && method.service() == service)
}

pub(super) fn pick<T: Clone>(rng: &mut StdRng, pool: &[T]) -> T {
    pool.choose(rng).expect("INVARIANT: pools are not empty").clone()
}
