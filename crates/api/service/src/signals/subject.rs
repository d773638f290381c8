//! Maps the subject identifiers of an event (RFC 9493) to an object.
//!
//! The session in a subject is ignored, so an event about one session acts on all of the user's. Portcullis does not know the
//! provider's sessions, and Keycloak names the session `ALL` when an administrator signs a user out.

use std::collections::{BTreeMap, BTreeSet};

use portcullis_identity::jwt::SecurityEvent;
use portcullis_identity::template::Template;
use portcullis_machine::idp::{Entry, Kind, Lookup};
use portcullis_model::{Object, TenantId, Value};
use portcullis_node::LatestReader;

use super::rejected;
use crate::{Error, scim};

/// The fields of the formats of subject identifiers.
const FIELDS: [&str; 7] = ["sub", "iss", "email", "id", "uri", "url", "phone_number"];

#[derive(Clone)]
pub(super) enum Mapping {
    Template(Template),
    /// It is a user that was provisioned through SCIM.
    Scim,
}

pub(super) struct Subjects {
    pub(super) names: Vec<Object>,
    /// Whether they are those of several users, of whom the event is about one.
    pub(super) is_ambiguous: bool,
}

impl Mapping {
    pub(super) fn parse(text: &str) -> Result<Self, scim::naming::TemplateError> {
        if text == "scim" { Ok(Self::Scim) } else { scim::naming::parse(text, &FIELDS).map(Self::Template) }
    }

    /// Returns whether the names contain the issuer, so that subjects of different issuers cannot be confused.
    pub(super) fn includes_issuer(&self) -> bool {
        matches!(self, Self::Template(template) if template.placeholders().any(|placeholder| placeholder == "iss"))
    }

    /// Returns the subjects. A template gives one, but any number of provisioned users may share an address or an external ID.
    pub(super) fn subjects(
        &self,
        identifiers: &[Value],
        rows: &LatestReader,
        tenant: &TenantId,
    ) -> Result<Subjects, Error> {
        let unfit =
            |problem: &str| rejected("invalid_request", format!("the event does not identify a user: {problem}"));
        if let Self::Template(template) = self {
            let found = identifiers.iter().find_map(|one| template.fill(|name| text(one, name)).ok());
            let remedy = || format!("send a subject with the fields of `{template}`, or change `--subject`");
            return found
                .map(|subject| Subjects { names: vec![subject], is_ambiguous: false })
                .ok_or_else(|| unfit(&remedy()));
        }
        let all = |name: &'static str| identifiers.iter().filter_map(move |one| text(one, name));
        let ids: Vec<Lookup> = all("sub").chain(all("id")).map(|id| Lookup::ExternalId(id.to_owned())).collect();
        let addresses = || all("email").map(str::to_lowercase);
        let addresses: Vec<Lookup> = addresses().map(Lookup::Name).chain(addresses().map(Lookup::Email)).collect();
        if ids.is_empty() && addresses.is_empty() {
            return Err(unfit("send a subject with `sub`, `id` or `email`"));
        }
        let mut users: BTreeMap<_, Entry> = BTreeMap::new();
        // An address may have passed to somebody else, so it counts only if no ID matches.
        for lookups in [ids, addresses] {
            for lookup in &lookups {
                for id in rows.scim_ids(tenant, Kind::User, lookup)? {
                    users.extend(rows.scim_entry(tenant, Kind::User, &id)?.map(|user| (id, user)));
                }
            }
            if !users.is_empty() {
                break;
            }
        }
        if users.values().any(|user| user.is_active) {
            users.retain(|_, user| user.is_active);
        }
        let names: BTreeSet<Object> = users.values().map(|user| user.object.clone()).collect();
        Ok(Subjects { names: names.into_iter().collect(), is_ambiguous: users.len() > 1 })
    }
}

/// Removes the identifiers of other issuers, because a `sub` is unique only within its `iss`. Refuses an event that has no others.
pub(super) fn of_issuers(mut identifiers: Vec<Value>, issuers: &[String]) -> Result<Vec<Value>, Error> {
    let is_listed = |given: &str| issuers.iter().any(|one| one.trim_end_matches('/') == given.trim_end_matches('/'));
    let foreign = identifiers.extract_if(.., |one| text(one, "iss").is_some_and(|given| !is_listed(given))).last();
    if !identifiers.is_empty() {
        return Ok(identifiers);
    }
    let Some(foreign) = foreign else { return Ok(identifiers) };
    let issuer = text(&foreign, "iss").unwrap_or_default();
    tracing::warn!(issuer = ?format!("{issuer:.200}"), "refused a security event about a subject of another issuer");
    let remedy = "if its subjects are this tenant's users, add `from ISSUER` to `--subject`";
    Err(rejected("invalid_request", format!("the subject belongs to the issuer `{issuer:.200}`: {remedy}")))
}

/// Returns the simple identifiers of the user that a token is about. Older transmitters put the subject in the event.
pub(super) fn identifiers(token: &SecurityEvent) -> Vec<Value> {
    let subjects = token.subject.iter().chain(token.events.values().filter_map(|event| member(event, "subject")));
    let users = subjects.map(|subject| member(subject, "user").unwrap_or(subject));
    let aliases = |user: &Value| match member(user, "identifiers") {
        Some(Value::List(aliases)) => aliases.clone(),
        _ => vec![user.clone()],
    };
    users.flat_map(aliases).collect()
}

pub(super) fn member<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    if let Value::Map(members) = object { members.get(name) } else { None }
}

pub(super) fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    if let Value::Text(text) = member(object, name)? { Some(text) } else { None }
}
