//! Compares the answers of checks and lookups with the model's.
//!
//! A linearizable answer must be right at some revision from the last one that any node showed or acknowledged before the call
//! to the last one shown at its return. That is the promise, and it holds only if the answer lay within the bounds of the
//! pending-write overlay. Any other answer must be right at the revision that it names.

use anyhow::{Result, ensure};
use serde_json::Value;

use super::{Answered, stores};
use crate::generator::call::{Call, Reply, list, text};
use crate::generator::ledger::parameter;
use crate::generator::model::{Answer, Decision, ERRORS, Moment, Question, type_of};
use crate::generator::values::{RESOURCES, USERS};

pub(super) fn match_the_model(answered: &Answered<'_>) -> Result<()> {
    let Answered { call, reply, .. } = answered;
    let mut claims = if call.method.is_openfga() { stores::claims(call, reply) } else { claims(call, reply) };
    claims.retain(|(question, _)| type_of(&question.subject) == "user" && !question.subject.contains(['*', '#']));
    let mode = call.request["consistency"].as_object().and_then(|mode| mode.keys().next());
    let (revisions, times) = match mode.map(String::as_str) {
        Some("linearizable" | "fully_consistent") => (answered.revisions, answered.times),
        None if !call.method.is_authzed => (answered.revisions, answered.times),
        Some("fail_closed") => {
            claims.retain(|(_, answer)| *answer == Ok(Decision::Allow));
            (answered.revisions, answered.times)
        }
        _ => match reply.message()["evaluation"]["position"]["revision"].as_u64() {
            Some(revision) => ((revision, revision), (i64::MIN, answered.times.1)),
            None => return Ok(()),
        },
    };
    let is_right = |moment: Moment<'_>| claims.iter().all(|(question, answer)| moment.answer(question) == *answer);
    if claims.is_empty() || answered.ever_within(revisions, times, &is_right) {
        return Ok(());
    }
    // A lookup drops what is revoked while it runs, so each of its results may be right at another moment.
    if ["resource_type", "subject_type", "type", "user_filters"].iter().any(|field| call.request.get(field).is_some()) {
        claims
            .retain(|(question, answer)| !answered.ever_within(revisions, times, &|at| at.answer(question) == *answer));
    }
    let state = &answered.ledger.between(revisions.0, revisions.1)[0].1;
    for (question, answer) in &claims {
        let expected = state.at(times.0).answer(question);
        ensure!(expected == *answer, "the answer is {answer:?} and the model's is {expected:?}, for {question:?}");
    }
    Ok(())
}

/// Returns the questions that a reply answers, with their answers.
fn claims(call: &Call, reply: &Reply) -> Vec<(Question, Answer)> {
    let (request, response) = (&call.request, reply.message());
    let ask = |item: &Value| Question {
        tenant: call.tenant.clone(),
        model: None,
        subject: name(&item["subject"]),
        permission: text(&item["permission"]).to_owned(),
        resource: name(&item["resource"]),
        open: item["context"]["open"].as_bool().or_else(|| parameter(text(&item["context"]))),
        contextual: list(&request["relationships"]).iter().map(|it| text(it).to_owned()).collect(),
    };
    let one = |item: &Value, result: &Value, reason: &str| Some((ask(item), answer(result, reason)?));
    match call.method.name().trim_end_matches("Contextual") {
        "Check" | "Explain" => Vec::from_iter(one(&request["item"], response, reply.reason())),
        "CheckPermission" => Vec::from_iter(one(request, response, "")),
        "StreamCheck" => Vec::from_iter(one(&request["item"], &response["result"], text(&response["error_reason"]))),
        "WatchCheck" => Vec::from_iter(one(&request["item"], &response["result"], "")),
        "BatchCheck" => {
            let pairs = list(&request["items"]).iter().zip(list(&response["results"]));
            pairs.filter_map(|(item, result)| one(item, result, text(&result["error_reason"]))).collect()
        }
        "CheckBulkPermissions" | "BulkCheckPermission" => {
            list(&response["pairs"]).iter().filter_map(|pair| one(&pair["request"], &pair["item"], "")).collect()
        }
        "LookupPermissions" => {
            let allowed = |name| (Question { permission: text(name).to_owned(), ..ask(request) }, Ok(Decision::Allow));
            list(&response["permissions"]).iter().map(allowed).collect()
        }
        "LookupResources" | "ListResources" if !call.method.is_authzed => {
            let found = found(call, reply, "resource", &RESOURCES).into_iter();
            found.map(|(resource, decision)| (Question { resource, ..ask(request) }, Ok(decision))).collect()
        }
        "LookupSubjects" | "ListSubjects" if !call.method.is_authzed => {
            let found = found(call, reply, "subject", &USERS).into_iter();
            found.map(|(subject, decision)| (Question { subject, ..ask(request) }, Ok(decision))).collect()
        }
        _ => Vec::new(),
    }
}

/// Returns the decisions that a lookup implies for some names: it lists those that are allowed, and omits the others.
fn found(call: &Call, reply: &Reply, kind: &str, names: &[&str]) -> Vec<(String, Decision)> {
    let results: Vec<&Value> = reply.messages.iter().flat_map(|message| list(&message[format!("{kind}s")])).collect();
    // The token of a historical lookup gives the past.
    if text(&call.request["page_token"]).starts_with("02") {
        return Vec::new();
    }
    let is_part = ["page_size", "page_token", "within"].iter().any(|field| call.request.get(field).is_some());
    let is_whole = reply.error.is_none() && !reply.is_cut && !is_part;
    let wildcard = results.iter().copied().find(|result| text(&result[kind]).ends_with(":*"));
    let certainly =
        |result: &Value, decision| if list(&result["missing"]).is_empty() { decision } else { Decision::Conditional };
    let decide = |name: &&str| {
        let listed = results.iter().copied().find(|result| result[kind] == *name);
        let excluded = wildcard.and_then(|all| list(&all["excluded"]).iter().find(|one| one[kind] == *name));
        let decision = match (listed, excluded, wildcard) {
            (Some(result), ..) | (None, None, Some(result)) => certainly(result, Decision::Allow),
            (None, Some(excluded), _) => certainly(excluded, Decision::Deny),
            (None, None, None) => Decision::Deny,
        };
        // A part of a lookup may give less access than a check, but never more.
        (is_whole || decision == Decision::Allow).then(|| ((*name).to_owned(), decision))
    };
    names.iter().filter(|name| call.request[format!("{kind}_type")] == type_of(name)).filter_map(decide).collect()
}

fn answer(result: &Value, reason: &str) -> Option<Answer> {
    match result["decision"].as_str().or(result["permissionship"].as_str()) {
        Some("DECISION_ALLOW" | "PERMISSIONSHIP_HAS_PERMISSION") => Some(Ok(Decision::Allow)),
        Some("DECISION_DENY" | "PERMISSIONSHIP_NO_PERMISSION") => Some(Ok(Decision::Deny)),
        Some(_) => Some(Ok(Decision::Conditional)),
        None => ERRORS.into_iter().find(|error| *error == reason).map(Err),
    }
}

/// Returns the text of a subject or an object of either API.
fn name(value: &Value) -> String {
    if let Some(object) = value.get("object") {
        return name(object) + &value["optional_relation"].as_str().map_or_default(|relation| format!("#{relation}"));
    }
    value
        .as_str()
        .map_or_else(|| format!("{}:{}", text(&value["object_type"]), text(&value["object_id"])), str::to_owned)
}
