//! Maps the subject identifiers of an event (RFC 9493) to an object.
//!
//! The session in a subject is ignored, so an event about one session acts on all of the user's. Portcullis does not know the
//! provider's sessions, and Keycloak names the session `ALL` when an administrator signs a user out.

use std::collections::BTreeSet;

use portcullis_identity::jwt::SecurityEvent;
use portcullis_identity::template::Template;
use portcullis_machine::idp::{Kind, Lookup};
use portcullis_model::{Object, TenantId, Value};
use portcullis_node::LatestReader;

use super::rejected;
use crate::{Error, scim};

/// The fields of the formats of subject identifiers.
const FIELDS: [&str; 7] = ["sub", "iss", "email", "id", "uri", "url", "phone_number"];

/// How an event's subject is found.
#[derive(Clone)]
pub(super) enum Mapping {
    Template(Template),
    /// It is a user that was provisioned through SCIM.
    Scim,
}

impl Mapping {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        if text == "scim" { Ok(Self::Scim) } else { scim::naming::parse(text, &FIELDS).map(Self::Template) }
    }

    /// Returns the subjects. A template gives one, but any number of provisioned users may share an address or an external ID.
    pub(super) fn subjects(
        &self,
        identifiers: &[Value],
        rows: &LatestReader,
        tenant: &TenantId,
    ) -> Result<Vec<Object>, Error> {
        let unfit =
            |problem: &str| rejected("invalid_request", format!("the event does not identify a user: {problem}"));
        if let Self::Template(template) = self {
            let found = identifiers.iter().find_map(|one| template.fill(|name| text(one, name)).ok());
            let remedy = || format!("send a subject with the fields of `{template}`, or change `--subject`");
            return found.map(|subject| vec![subject]).ok_or_else(|| unfit(&remedy()));
        }
        let all = |name: &'static str| identifiers.iter().filter_map(move |one| text(one, name));
        let ids: Vec<Lookup> = all("sub").chain(all("id")).map(|id| Lookup::ExternalId(id.to_owned())).collect();
        let addresses = || all("email").map(str::to_lowercase);
        let addresses: Vec<Lookup> = addresses().map(Lookup::Name).chain(addresses().map(Lookup::Email)).collect();
        if ids.is_empty() && addresses.is_empty() {
            return Err(unfit("send a subject with `sub`, `id` or `email`"));
        }
        let mut users = Vec::new();
        // An address may have passed to somebody else, so it counts only if no ID matches.
        for lookups in [ids, addresses] {
            for lookup in &lookups {
                for id in rows.scim_ids(tenant, Kind::User, lookup)? {
                    users.extend(rows.scim_entry(tenant, Kind::User, &id)?.map(|user| (user.object, user.is_active)));
                }
            }
            if !users.is_empty() {
                break;
            }
        }
        if users.iter().any(|(_, is_active)| *is_active) {
            users.retain(|(_, is_active)| *is_active);
        }
        let distinct: BTreeSet<Object> = users.into_iter().map(|(object, _)| object).collect();
        Ok(distinct.into_iter().collect())
    }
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

fn member<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    if let Value::Map(members) = object { members.get(name) } else { None }
}

/// Returns a member of an object, if it is a string.
pub(super) fn text<'a>(object: &'a Value, name: &str) -> Option<&'a str> {
    if let Value::Text(text) = member(object, name)? { Some(text) } else { None }
}
