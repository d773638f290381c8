//! Converts verified claims to an identity.

use std::collections::BTreeMap;
use std::sync::Arc;

use portcullis_model::{Clock, Context, Object, Timestamp, Value};

use super::error::Error;
use super::issuers::{AgentClaim, CLIENT_CLAIMS, Groups, Issuer};
use super::json::Members;
use crate::{Identity, Method, Presenter, Sanitized};

/// How far an issuer's clock may be ahead of this node's, in milliseconds. Expiry has no leeway.
const LEEWAY_MS: u64 = 5_000;

/// The claims of a token with a valid signature.
pub(super) struct Claims<'c> {
    issuer: &'c Issuer,
    members: &'c Members,
}

/// A token's validity period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lifetime {
    issued_at: Option<Timestamp>,
    not_before: Option<Timestamp>,
    expires: Timestamp,
}

/// Returns the token's unverified `iss` claim.
pub(super) fn issuer(members: &Members) -> Result<&str, Error> {
    match members.get("iss") {
        Some(Value::Text(issuer)) => Ok(issuer),
        Some(_) => Err(wrong("iss", "a text")),
        None => Err(Error::Missing { claim: "iss".into() }),
    }
}

impl Lifetime {
    /// Returns a lifetime with only an expiry.
    #[cfg(test)]
    pub(super) fn until(expires: Timestamp) -> Self {
        Self { issued_at: None, not_before: None, expires }
    }

    /// Checks that the token has certainly not expired, and is not certainly from the future.
    pub(super) fn check(&self, clock: &Clock) -> Result<(), Error> {
        let latest = clock.latest();
        if latest >= self.expires {
            return Err(Error::Expired { expires: self.expires, latest });
        }
        let is_future = |time: &Timestamp| *time > latest.plus_ms(LEEWAY_MS);
        if let Some(not_before) = self.not_before.filter(is_future) {
            return Err(Error::NotYet { not_before, latest });
        }
        match self.issued_at.filter(is_future) {
            Some(issued_at) => Err(Error::Future { issued_at, latest }),
            None => Ok(()),
        }
    }

    /// Checks that the token was not issued before its subject's not-before time.
    pub(super) fn check_void(&self, not_before: Option<Timestamp>) -> Result<(), Error> {
        match (not_before, self.issued_at) {
            (None, _) => Ok(()),
            (Some(not_before), Some(issued_at)) if issued_at >= not_before => Ok(()),
            (Some(not_before), Some(_)) => Err(Error::Void { not_before }),
            (Some(_), None) => Err(Error::Missing { claim: "iat".into() }),
        }
    }
}

impl<'c> Claims<'c> {
    pub(super) fn new(issuer: &'c Issuer, members: &'c Members) -> Self {
        Self { issuer, members }
    }

    pub(super) fn lifetime(&self) -> Result<Lifetime, Error> {
        // Round the end of the period down and its start up.
        let issued_at = self.time("iat", f64::floor)?;
        let mut expires = self.time("exp", f64::floor)?.ok_or_else(|| Error::Missing { claim: "exp".into() })?;
        if let Some(max_age) = self.issuer.max_age {
            let no_age = || Error::NoAge { issuer: Arc::clone(&self.issuer.issuer), max_age };
            let age = u64::try_from(max_age.as_millis()).unwrap_or(u64::MAX);
            expires = expires.min(issued_at.ok_or_else(no_age)?.plus_ms(age));
        }
        Ok(Lifetime { issued_at, not_before: self.time("nbf", f64::ceil)?, expires })
    }

    pub(super) fn check_audience(&self) -> Result<(), Error> {
        self.check_audience_by(|ours, given| ours == given)
    }

    /// Requires that a configured audience `accepts` one of the token's.
    pub(super) fn check_audience_by(&self, accepts: fn(&str, &str) -> bool) -> Result<(), Error> {
        let expected = "a string or a list of strings";
        let audiences: Vec<&str> = match self.members.get("aud") {
            None => return Err(Error::Missing { claim: "aud".into() }),
            Some(Value::Text(audience)) => vec![audience],
            Some(list) => texts(list).ok_or_else(|| wrong("aud", expected))?,
        };
        if audiences.iter().any(|audience| self.issuer.audiences.iter().any(|ours| accepts(ours, audience))) {
            return Ok(());
        }
        let quoted: Vec<String> = audiences.iter().map(|audience| format!("`{audience}`")).collect();
        let given = if quoted.is_empty() { "nobody".to_owned() } else { quoted.join(", ") };
        Err(Error::Audience { given: Sanitized::new(&given) })
    }

    pub(super) fn identity(&self, lifetime: &Lifetime) -> Result<Identity, Error> {
        for claim in ["sub", "jti"] {
            self.text(claim)?;
        }
        Ok(Identity {
            subject: self.subject()?,
            groups: self.groups()?,
            context: self.context()?,
            method: Method::Jwt { issuer: Arc::clone(&self.issuer.issuer) },
            issued_at: lifetime.issued_at,
            expires: Some(lifetime.expires),
            presenter: self.presenter()?,
        })
    }

    fn subject(&self) -> Result<Object, Error> {
        let template = &self.issuer.subject;
        for claim in template.placeholders() {
            // If users can enter any address, an unverified one would let them impersonate its owner.
            if self.text(claim)?.is_some() && claim == "email" && !self.is_email_verified() {
                return Err(Error::EmailNotVerified);
            }
        }
        template.fill(|claim| self.text(claim).ok().flatten()).map_err(Error::Subject)
    }

    /// Entra has no `email_verified`. Its `xms_edov`, a boolean or a string, says that the domain's owner is verified.
    fn is_email_verified(&self) -> bool {
        match (self.members.get("email_verified"), self.members.get("xms_edov")) {
            (Some(verified), _) => *verified == Value::Bool(true),
            (None, Some(Value::Text(verified))) => matches!(&**verified, "1" | "true"),
            (None, verified) => verified == Some(&Value::Bool(true)),
        }
    }

    fn groups(&self) -> Result<Vec<Object>, Error> {
        let Some(Groups { claim, object }) = &self.issuer.groups else { return Ok(Vec::new()) };
        if self.is_elsewhere(claim) {
            return Err(Error::GroupsElsewhere { claim: claim.clone() });
        }
        let names = match nested(self.members, claim).map_err(|()| wrong(claim, "a path through objects"))? {
            // Entra signals the same with `hasgroups` in tokens that must stay short.
            None if self.members.get("hasgroups").is_some_and(|has| *has != Value::Bool(false)) => {
                return Err(Error::GroupsElsewhere { claim: claim.clone() });
            }
            None => Vec::new(),
            Some(Value::Text(name)) => vec![&**name],
            Some(list) => texts(list).ok_or_else(|| wrong(claim, "a string or a list of strings"))?,
        };
        let mut groups = Vec::new();
        for name in names {
            let group = object.fill(|_| Some(name)).map_err(Error::Group)?;
            if !groups.contains(&group) {
                groups.push(group);
            }
        }
        Ok(groups)
    }

    /// Only the outermost `act` counts. Those within it are earlier actors (RFC 8693, section 4.1).
    fn presenter(&self) -> Result<Presenter, Error> {
        let has_actor = self.members.contains_key("act");
        let Some(AgentClaim { claim, object, except }) = &self.issuer.agent else {
            return Ok(if has_actor { Presenter::Unmapped } else { Presenter::Subject });
        };
        let refusal = |why| Error::Agent { claim: claim.clone(), why };
        let invalid = || refusal("correct `agent.claim`, or have the issuer put the agent's id there, as a string");
        let is_own = |client: &str| except.iter().any(|own| own == client);
        // An ID token may name no client. But if another claim names an agent, `claim` is probably misspelt.
        let is_by_client = CLIENT_CLAIMS.contains(&claim.as_str()) || !(except.is_empty() || claim.starts_with("act."));
        let mut clients = CLIENT_CLAIMS.iter().filter_map(|name| self.members.get(*name));
        let has_other_client = is_by_client && clients.any(|client| !matches!(client, Value::Text(id) if is_own(id)));
        match nested(self.members, claim).map_err(|()| invalid())? {
            Some(Value::Text(name)) if !is_own(name) => {
                object.fill(|_| Some(&**name)).map(Presenter::Agent).map_err(|_| invalid())
            }
            // An exception for a client says nothing about an actor that uses it.
            Some(Value::Text(_)) if !has_actor || claim.starts_with("act.") => Ok(Presenter::Subject),
            None if !has_actor && !has_other_client && !self.is_elsewhere(claim) => Ok(Presenter::Subject),
            Some(Value::Text(_)) | None if has_actor && !claim.starts_with("act.") => {
                Err(refusal("the token names one in `act`, so set `agent.claim` to `act.sub`"))
            }
            None if has_other_client => Err(refusal(
                "`azp`, `client_id`, `cid` or `appid` names a client, so set `agent.claim` to that claim, or add the client to `agent.except`",
            )),
            Some(_) | None => Err(invalid()),
        }
    }

    /// An issuer may omit a claim and reference its location instead (OIDC Core, 5.6.2).
    fn is_elsewhere(&self, claim: &str) -> bool {
        let Some(Value::Map(elsewhere)) = self.members.get("_claim_names") else { return false };
        elsewhere.contains_key(claim) || elsewhere.contains_key(claim.split('.').next().unwrap_or(claim))
    }

    fn context(&self) -> Result<Context, Error> {
        let mut fields: BTreeMap<Arc<str>, Value> = BTreeMap::new();
        for claim in &self.issuer.context {
            if let Some(value) = self.members.get(claim.as_str()) {
                fields.insert(claim.as_str().into(), value.clone());
            }
        }
        if let Some(class) = self.text("acr")? {
            fields.insert("acr".into(), Value::Text(class.into()));
        }
        if let Some(methods) = self.members.get("amr") {
            texts(methods).ok_or_else(|| wrong("amr", "a list of strings"))?;
            fields.insert("amr".into(), methods.clone());
        }
        // Conditions take timestamps as strings.
        if let Some(time) = self.time("auth_time", f64::floor)? {
            fields.insert("auth_time".into(), Value::Text(time.to_string().into()));
        }
        Context::new(fields).map_err(Error::Context)
    }

    pub(super) fn text(&self, claim: &str) -> Result<Option<&'c str>, Error> {
        match self.members.get(claim) {
            None => Ok(None),
            Some(Value::Text(text)) => Ok(Some(text)),
            Some(_) => Err(wrong(claim, "a text")),
        }
    }

    /// Parses a claim that holds seconds since the Unix epoch, possibly fractional.
    pub(super) fn time(&self, claim: &str, round: fn(f64) -> f64) -> Result<Option<Timestamp>, Error> {
        let expected = "a number of seconds since 1970 before the year 10000";
        let milliseconds = match self.members.get(claim) {
            None => return Ok(None),
            Some(Value::Int(seconds)) => seconds.checked_mul(1_000),
            #[expect(clippy::cast_possible_truncation, reason = "an out-of-range value saturates and is then rejected")]
            Some(Value::Double(seconds)) => Some(round(seconds.get() * 1_000.0) as i64),
            Some(_) => None,
        };
        let time = milliseconds.map(Timestamp).filter(|time| (Timestamp(0)..=Timestamp::MAX).contains(time));
        time.map(Some).ok_or_else(|| wrong(claim, expected))
    }
}

/// Returns the items of a list, if they are all strings.
fn texts(list: &Value) -> Option<Vec<&str>> {
    let Value::List(items) = list else { return None };
    let mut texts = Vec::new();
    for item in items {
        let Value::Text(text) = item else { return None };
        texts.push(&**text);
    }
    Some(texts)
}

/// Finds a claim by name, or else by a dotted path. Names may contain dots, as URLs and client IDs do, so the longest
/// name that is present is followed. Fails if the path passes through a value that is not an object.
fn nested<'m>(members: &'m Members, path: &str) -> Result<Option<&'m Value>, ()> {
    if let Some(value) = members.get(path) {
        return Ok(Some(value));
    }
    match path.rmatch_indices('.').find_map(|(at, _)| Some((members.get(&path[..at])?, &path[at + 1..]))) {
        None => Ok(None),
        Some((Value::Map(inner), rest)) => nested(inner, rest),
        Some(_) => Err(()),
    }
}

fn wrong(claim: &str, expected: &'static str) -> Error {
    Error::Claim { claim: claim.to_owned(), expected }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jwt::{Issuers, json};

    fn groups(claim: &str, token: &str) -> String {
        let issuer = serde_json::json!([{
            "issuer": "https://a", "audiences": ["a"], "algorithms": ["EdDSA"], "jwks-file": "/keys", "subject": "user:{sub}",
            "groups": { "claim": claim, "object": "group:{}" },
        }]);
        let issuers: Issuers = serde_json::from_value(issuer).unwrap();
        match Claims::new(&issuers.0[0], &json::object(token.as_bytes()).unwrap()).groups() {
            Ok(groups) => groups.iter().map(ToString::to_string).collect::<Vec<_>>().join(" "),
            Err(Error::GroupsElsewhere { .. }) => "overage".to_owned(),
            Err(_) => "refused".to_owned(),
        }
    }

    #[test]
    fn groups_are_read_or_the_token_is_refused() {
        for (claim, token, expected) in [
            ("groups", "{}", ""),
            ("groups", r#"{"groups": "a"}"#, "group:a"),
            ("groups", r#"{"hasgroups": true}"#, "overage"),
            ("groups", r#"{"hasgroups": "true"}"#, "overage"),
            ("groups", r#"{"hasgroups": false}"#, ""),
            ("roles", r#"{"hasgroups": true, "roles": ["a"]}"#, "group:a"),
            ("realm_access.roles", r#"{"realm_access": {"roles": ["a", "b"]}}"#, "group:a group:b"),
            ("realm_access.roles", r#"{"realm_access": {}}"#, ""),
            ("realm_access.roles", r#"{"realm_access": ["a"]}"#, "refused"),
            ("realm_access.roles", r#"{"_claim_names": {"realm_access": "x"}}"#, "overage"),
            ("access.my.app.roles", r#"{"access": {"my.app": {"roles": ["a"]}}}"#, "group:a"),
            ("https://x.org/groups", r#"{"https://x.org/groups": ["a"]}"#, "group:a"),
        ] {
            assert_eq!(groups(claim, token), expected, "{claim} in {token}");
        }
    }
}
