//! Sends the same checks to the source and to the copy.

use std::collections::BTreeMap;

use portcullis_client::Error;
use portcullis_model::{Object, Relationship, Subject};
use portcullis_openfga::tuple;
use portcullis_wire::openfga::v1;
use rand::RngExt;
use rand::seq::IndexedRandom;

use super::copy::{Copy, text};
use super::source::Refused;

/// How many tuples lead at most from the object of a check to its user.
const STEPS_MAX: usize = 4;
/// How many draws are made at most for each check.
const DRAWS_MAX: usize = 20;

#[derive(Default)]
pub(super) struct Compared {
    pub(super) checks: usize,
    pub(super) differences: Vec<String>,
}

/// Compares checks under the newest model. They have no context, so one that depends on a missing parameter fails on both sides.
pub(super) async fn sample(copy: &mut Copy<'_>, count: usize) -> anyhow::Result<Compared> {
    let mut compared = Compared::default();
    for key in questions(copy, count) {
        let mut answers = ask(copy, &key).await?;
        if answers[0] != answers[1] {
            // The source may have changed.
            copy.catch_up().await?;
            answers = ask(copy, &key).await?;
        }
        let [there, here] = answers;
        compared.checks += 1;
        if there != here {
            compared.differences.push(format!("`{}` is {there} at the source, and {here} here", text(&key)));
        }
    }
    anyhow::ensure!(compared.checks > 0, "--compare: the newest model has no tuples to sample checks from");
    Ok(compared)
}

/// Chooses checks. Random pairs would nearly all be denied, so most users are found by following tuples from the object.
fn questions(copy: &Copy<'_>, count: usize) -> Vec<v1::TupleKey> {
    let Some((_, model)) = copy.models.last() else { return Vec::new() };
    let allowed = copy.tuples.keys().filter(|one| portcullis_machine::command::allows_subject(model, one));
    let all: Vec<&Relationship> = allowed.collect();
    let mut by_object: BTreeMap<&Object, Vec<&Relationship>> = BTreeMap::new();
    for relationship in &all {
        by_object.entry(&relationship.resource).or_default().push(relationship);
    }
    let rng = &mut rand::rng();
    let mut question = || {
        let first = *all.choose(rng)?;
        let mut last = if rng.random_ratio(1, 4) { *all.choose(rng)? } else { first };
        for _ in 0..rng.random_range(0..STEPS_MAX) {
            let (Subject::Object(next) | Subject::Userset { object: next, .. }) = &last.subject else { break };
            last = by_object.get(next).and_then(|tuples| tuples.choose(rng)).map_or(last, |tuple| tuple);
        }
        let members: Vec<_> = model.definition(&first.resource.object_type)?.members().collect();
        let relation = model.stored_name(members.choose(rng)?.name()).parse().ok()?;
        Some(Relationship { resource: first.resource.clone(), relation, subject: last.subject.clone() })
    };
    // A small store has fewer different checks than were asked for.
    let mut asked = std::collections::BTreeSet::new();
    let different =
        (0..count.saturating_mul(DRAWS_MAX)).filter_map(|_| question()).filter(|it| asked.insert(it.clone()));
    different.take(count).map(|relationship| tuple::key(&relationship.into())).collect()
}

/// Returns the answers of the source and of the copy.
async fn ask(copy: &Copy<'_>, key: &v1::TupleKey) -> anyhow::Result<[&'static str; 2]> {
    let v1::TupleKey { user, relation, object, .. } = key.clone();
    let request = v1::CheckRequest {
        store_id: copy.source.store.id.clone(),
        tuple_key: Some(v1::CheckRequestTupleKey { user, relation, object }),
        authorization_model_id: copy.models.last().map_or_default(|(id, _)| id.to_string()),
        consistency: v1::ConsistencyPreference::HigherConsistency.into(),
        ..Default::default()
    };
    let there = match copy.source.post::<v1::CheckResponse>("/check", &request).await {
        Err(error) if error.downcast_ref::<Refused>().is_some_and(|refused| refused.status == 400) => None,
        answer => Some(answer?.allowed),
    };
    let undecidable =
        ["CONTEXT_MISSING", "CAVEAT_EVALUATION_FAILED", "DEPTH_EXCEEDED", "VISITED_EXCEEDED", "VALIDATION_ERROR"];
    let here = match copy.client.openfga().check(request).await {
        Err(Error::Answered { reason, .. }) if undecidable.contains(&reason.as_str()) => None,
        answer => Some(answer?.allowed),
    };
    Ok([there, here].map(|answer| answer.map_or("an error", |allowed| if allowed { "allowed" } else { "denied" })))
}
