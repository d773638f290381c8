//! The callers and their credentials: tokens of an issuer that every node trusts, and the API keys that calls created.

use std::fmt;
use std::path::Path;
use std::rc::Rc;

use anyhow::Result;
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use portcullis_model::{Actor, Verified};
use portcullis_server::Trusted;
use ring::signature::{Ed25519KeyPair, KeyPair};
use serde_json::{Value, json};

use super::call::text;
use super::model::{Facts, Moment, SYSTEM};
use super::values::USERS;
use crate::clocks::Clocks;

/// The administrator of the cluster. Requests rarely name it, so it can usually prepare the next episode.
pub(super) const ROOT: &str = "user:root";
/// The users whose tokens list a group, each with that group.
const IN_GROUP: [(&str, &str); 2] = [("user:cy", "ops"), ("user:dee", "ops")];
/// Nothing connects to this name: nodes read the issuer's key from a file.
const ISSUER: &str = "https://issuer.invalid";
/// The number of API keys in use. Older ones are forgotten.
const KEYS_MAX: usize = 3;
/// The lifetime of a token, which is longer than any run.
const TOKEN_LIFETIME_S: i64 = 86_400;

/// A subject with one credential.
pub(super) struct Caller {
    /// The subject, followed by the usersets of the groups in its token.
    pub(super) subjects: Vec<String>,
    pub(super) proof: Proof,
    pub(super) bearer: String,
}

pub(super) enum Proof {
    Token { issued_ms: i64 },
    Key { id: String, secret: u64 },
}

/// The credentials that clients hold.
pub(super) struct Callers {
    pub(super) root: Rc<Caller>,
    pub(super) tokens: Vec<Rc<Caller>>,
    pub(super) keys: Vec<Rc<Caller>>,
}

impl Caller {
    /// Returns a user with a token that was issued at `issued_ms`, rounded up to a second.
    pub(super) fn with_token(user: &str, issued_ms: i64) -> Self {
        let (issued, groups) = ((issued_ms + 999) / 1_000, token_groups(user).collect::<Vec<_>>());
        let claims = json!({
            "iss": ISSUER, "aud": "portcullis", "sub": user.strip_prefix("user:"), "groups": groups,
            "iat": issued, "exp": issued + TOKEN_LIFETIME_S,
        });
        let subjects = std::iter::once(user.to_owned()).chain(usersets(user)).collect();
        Self { subjects, proof: Proof::Token { issued_ms: issued * 1_000 }, bearer: sign("JWT", &claims) }
    }

    /// Returns the name by which a lock covers its API key.
    pub(super) fn key_name(&self) -> Option<String> {
        if let Proof::Key { id, .. } = &self.proof { Some(format!("api_key:{id}")) } else { None }
    }

    /// Returns every name by which a lock covers it.
    pub(super) fn names(&self) -> Vec<String> {
        self.subjects.iter().cloned().chain(self.key_name()).collect()
    }

    /// Returns whether the credential has been neither revoked nor invalidated.
    pub(super) fn is_valid(&self, moment: Moment<'_>) -> bool {
        match &self.proof {
            Proof::Token { issued_ms } => {
                moment.facts.not_before.get(&self.subjects[0]).is_none_or(|time| issued_ms >= time)
            }
            Proof::Key { id, .. } => {
                let is_blocked =
                    || moment.facts.tenants[SYSTEM].blocks().any(|it| it.strip_prefix("api_key:") == Some(id));
                self.key_grant(moment.facts).is_some_and(|grant| moment.is_in_force(grant) && !is_blocked())
            }
        }
    }

    /// Returns whether the credential may be used for a right. An API key is limited to its role.
    pub(super) fn covers(&self, facts: &Facts, right: &str) -> bool {
        self.key_grant(facts).is_none_or(|grant| facts.tenants[SYSTEM].gives(&grant.role, "tenant", right))
    }

    fn key_grant<'a>(&self, facts: &'a Facts) -> Option<&'a super::model::Grant> {
        let Proof::Key { id, secret } = &self.proof else { return None };
        facts.tenants.get(SYSTEM)?.grants.get(&format!("api_key.{id}.{secret}")).map(|grant| &**grant)
    }
}

impl Callers {
    pub(super) fn new() -> Self {
        let sign_in = |user| Rc::new(Caller::with_token(user, Clocks::true_wall(0).0 - 60_000));
        Self { root: sign_in(ROOT), tokens: USERS.map(sign_in).into(), keys: Vec::new() }
    }

    /// Replaces the tokens that have been invalidated.
    pub(super) fn sign_in_again(&mut self, facts: &Facts) {
        for caller in self.tokens.iter_mut().chain([&mut self.root]) {
            let is_valid = caller.is_valid(Moment { facts, now: 0, ends_late: false });
            if !is_valid && let Some(time) = facts.not_before.get(&caller.subjects[0]) {
                *caller = Rc::new(Caller::with_token(&caller.subjects[0], *time));
            }
        }
    }

    /// Keeps the API key in a response, if it has one.
    pub(super) fn keep_key(&mut self, response: &Value) {
        let (Some(bearer), key) = (response["key"].as_str(), &response["api_key"]) else { return };
        let proof = Proof::Key { id: text(&key["id"]).to_owned(), secret: key["secret"].as_u64().unwrap_or_default() };
        let subjects = vec![text(&key["subject"]).to_owned()];
        self.keys.push(Rc::new(Caller { subjects, proof, bearer: bearer.to_owned() }));
        if self.keys.len() > KEYS_MAX {
            self.keys.remove(0);
        }
    }

    /// Returns every credential except the administrator's.
    pub(super) fn users(&self) -> Vec<Rc<Caller>> {
        self.tokens.iter().chain(&self.keys).cloned().collect()
    }
}

impl fmt::Display for Caller {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.proof {
            Proof::Token { issued_ms } => write!(f, "{} (token of {issued_ms})", self.subjects[0]),
            Proof::Key { id, secret } => write!(f, "{} (key {id}.{secret})", self.subjects[0]),
        }
    }
}

/// Returns the names by which a lock covers an actor, each with the usersets of the groups in its token.
pub(super) fn names(actor: &Actor) -> Vec<(String, Vec<String>)> {
    let caller = actor.caller.to_string();
    let groups = if actor.verified == Verified::Token { usersets(&caller).collect() } else { Vec::new() };
    let key = if let Verified::ApiKey(id) = actor.verified { Some(format!("api_key:{id}")) } else { None };
    let others = actor.on_behalf_of.iter().map(ToString::to_string).chain(key);
    std::iter::once((caller, groups)).chain(others.map(|name| (name, Vec::new()))).collect()
}

/// Returns a user's bearer token.
pub fn token(user: &str, issued_ms: i64) -> String {
    Caller::with_token(user, issued_ms).bearer
}

/// Returns a token of this type, signed by the issuer.
pub fn sign(kind: &str, claims: &Value) -> String {
    let [header, claims] = [&json!({"alg": "EdDSA", "typ": kind}), claims].map(|part| BASE64.encode(part.to_string()));
    let signed = format!("{header}.{claims}");
    format!("{signed}.{}", BASE64.encode(signing_key().sign(signed.as_bytes())))
}

/// Returns the issuer's public key as a JSON Web Key Set.
pub fn key_set() -> String {
    json!({"keys": [{"kty": "OKP", "crv": "Ed25519", "x": BASE64.encode(signing_key().public_key())}]}).to_string()
}

/// Writes the issuer's key to `file`, and returns the configuration that trusts it.
pub fn trusted(file: &Path) -> Result<Trusted> {
    std::fs::write(file, key_set())?;
    let issuer = json!({
        "issuer": ISSUER, "audiences": ["portcullis"], "algorithms": ["EdDSA"], "jwks-file": file,
        "subject": "user:{sub}", "groups": {"claim": "groups", "object": "group:{}"},
    });
    Ok(serde_json::from_value(json!({"issuers": [issuer]}))?)
}

fn token_groups(user: &str) -> impl Iterator<Item = &'static str> {
    IN_GROUP.into_iter().filter(move |(member, _)| *member == user).map(|(_, group)| group)
}

fn usersets(user: &str) -> impl Iterator<Item = String> {
    token_groups(user).map(|group| format!("group:{group}#member"))
}

fn signing_key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("INVARIANT: any 32 bytes are a seed")
}
