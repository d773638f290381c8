//! The rules of OpenFGA's API. Its responses name no revision, so each must be right at some moment of its call.

use std::collections::BTreeSet;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::Answered;
use crate::generator::call::{Call, Reply, list, text};
use crate::generator::model::{Answer, Decision, MODEL_MISSING, Moment, Question, Tenant, type_of};
use crate::generator::values::stores::relationship;
use crate::generator::values::{RESOURCES, USERS};

pub(super) fn shows_the_state(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    if call.method.is_openfga() && reply.error.is_none() && !reply.is_cut {
        let (response, missing) = (reply.message(), Tenant::default());
        let id = call.request["store_id"].as_str().unwrap_or(text(&response["id"]));
        let is_shown = |at: Moment<'_>| agrees(call, response, at.facts.tenants.get(id).map_or(&missing, |it| it));
        ensure!(answered.ever(&is_shown), "no state during the call agrees with {reply}");
    }
    Ok(())
}

fn agrees(call: &Call, response: &Value, tenant: &Tenant) -> bool {
    let request = &call.request;
    let stored = |key: &Value| tenant.relationships.get(relationship(key).as_str());
    let is_stored = |key: &Value| {
        let condition = (key.get("condition").is_some(), key["condition"]["context"]["open"].as_bool());
        stored(key).is_some_and(|edge| (edge.has_caveat, edge.open) == condition)
    };
    let is_whole = request.get("continuation_token").is_none() && response.get("continuation_token").is_none();
    match call.method.name() {
        "CreateStore" | "GetStore" => tenant.is_store,
        "DeleteStore" => !tenant.is_store,
        "WriteAuthorizationModel" => {
            let written = tenant.models.get(text(&response["authorization_model_id"]));
            written.is_some() && written == tenant.schema.as_ref()
        }
        "Write" => {
            list(&request["writes"]["tuple_keys"]).iter().all(is_stored)
                && list(&request["deletes"]["tuple_keys"]).iter().all(|key| stored(key).is_none())
        }
        "Read" => {
            let tuples = list(&response["tuples"]);
            let is_all = is_whole && tenant.is_store && request.get("tuple_key").is_none();
            tuples.iter().all(|tuple| is_stored(&tuple["key"]))
                && (!is_all || tuples.len() == tenant.relationships.len())
        }
        _ => true,
    }
}

/// Returns the questions that a reply answers, with their answers.
pub(super) fn claims(call: &Call, reply: &Reply) -> Vec<(Question, Answer)> {
    let (request, response) = (&call.request, reply.message());
    let ask = |item: &Value| {
        let (key, given) = (item.get("tuple_key").unwrap_or(item), &item["contextual_tuples"]);
        Question {
            tenant: call.tenant.clone(),
            model: request["authorization_model_id"].as_str().filter(|id| !id.is_empty()).map(str::to_owned),
            subject: text(&key["user"]).to_owned(),
            permission: text(&key["relation"]).to_owned(),
            resource: key["object"].as_str().map_or_else(|| name(&key["object"]), str::to_owned),
            open: item["context"]["open"].as_bool(),
            contextual: list(given.get("tuple_keys").unwrap_or(given)).iter().map(contextual).collect(),
        }
    };
    let decided = |is_allowed: bool| Ok(if is_allowed { Decision::Allow } else { Decision::Deny });
    let is_whole = reply.error.is_none() && !reply.is_cut;
    // A list that is not whole says nothing about what it omits.
    let listed = |names: &[&'static str], of_type: &Value, found: BTreeSet<String>, is_whole: bool| {
        let names = names.iter().copied().filter(|name| *of_type == type_of(name));
        let known = names.map(|name| (name, found.contains(name))).filter(|(_, is_found)| *is_found || is_whole);
        known.map(|(name, is_found)| (name.to_owned(), decided(is_found))).collect::<Vec<_>>()
    };
    match (call.method.name(), reply.reason()) {
        ("Check", "OK") => vec![(ask(request), decided(response["allowed"] == true))],
        ("Check", "CONTEXT_MISSING") => vec![(ask(request), Ok(Decision::Conditional))],
        ("Check", MODEL_MISSING) => vec![(ask(request), Err(MODEL_MISSING))],
        ("BatchCheck", _) => {
            let result = |item: &Value| response["result"][text(&item["correlation_id"])]["allowed"].as_bool();
            list(&request["checks"]).iter().filter_map(|item| Some((ask(item), decided(result(item)?)))).collect()
        }
        ("ListObjects" | "StreamedListObjects", _) => {
            let found = reply.messages.iter().flat_map(|it| list(&it["objects"]).iter().chain(it.get("object")));
            let found = listed(&RESOURCES, &request["type"], found.map(|it| text(it).to_owned()).collect(), is_whole);
            found.into_iter().map(|(resource, answer)| (Question { resource, ..ask(request) }, answer)).collect()
        }
        ("ListUsers", _) => {
            let (users, filter) = (list(&response["users"]), &request["user_filters"][0]);
            if !text(&filter["relation"]).is_empty() {
                return Vec::new();
            }
            // A wildcard cannot show its exceptions.
            let is_whole = is_whole && users.iter().all(|user| user.get("wildcard").is_none());
            let found = listed(&USERS, &filter["type"], users.iter().map(|it| name(&it["object"])).collect(), is_whole);
            found.into_iter().map(|(subject, answer)| (Question { subject, ..ask(request) }, answer)).collect()
        }
        _ => Vec::new(),
    }
}

fn contextual(key: &Value) -> String {
    let caveat = match key.get("condition").map(|condition| condition["context"]["open"].as_bool()) {
        None => String::new(),
        Some(None) => "[flag]".to_owned(),
        Some(Some(open)) => format!("[flag:{open}]"),
    };
    relationship(key) + &caveat
}

fn name(object: &Value) -> String {
    format!("{}:{}", text(&object["type"]), text(&object["id"]))
}
