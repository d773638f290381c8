//! Compares the whole result of a lookup with the lines that a validation file expects.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use portcullis_client::v1;
use portcullis_eval::{self as eval, Budget, EvaluationContext, Query, ResourceQuery, SubjectQuery, Verdict};
use portcullis_model::{Context, Object, RelationName, Subject, TypeName, limit};

use super::{Dataset, Failure};
use crate::command::lookup::{subject as subject_line, with_missing};
use crate::command::validation_file::Lookup;

/// The maximum number of differences of one lookup that are explained.
const EXPLAINED_MAX: usize = 5;

pub(super) fn compare(dataset: &Dataset, lookup: &Lookup, line: u64) -> anyhow::Result<Vec<Failure>> {
    let context = lookup.context.as_ref().map(serde_json::to_string).transpose()?;
    let context: Option<Context> = context.map(|json| json.parse()).transpose()?;
    let evaluation = dataset.evaluation(context.as_ref());
    let permission = &lookup.permission.0;
    let (object_type, relation): (TypeName, Option<RelationName>) = match lookup.result_type.split_once('#') {
        Some((object_type, relation)) => (object_type.parse()?, Some(relation.parse()?)),
        None => (lookup.result_type.parse()?, None),
    };
    // A misspelt name finds nothing, so `expect: []` would pass without testing anything.
    dataset.check_defined(&object_type, relation.as_ref(), "`type`")?;
    let subject = lookup.subject.as_ref().map(|subject| &subject.0);
    let resource = lookup.resource.as_ref().map(|resource| &resource.0);
    let within = lookup.within.as_ref().map(|within| &within.0);
    for object in resource.iter().chain(&within) {
        dataset.check_defined(&object.object_type, None, &format!("`{object}`"))?;
    }
    let found = match (subject, resource) {
        (Some(_), None) if relation.is_some() => {
            bail!("`{}` is no type of resources: remove the relation", lookup.result_type)
        }
        (Some(subject), None) => {
            dataset.check_known(subject)?;
            resources(dataset, ResourceQuery { subject, permission, object_type: &object_type, within }, evaluation)?
        }
        (None, Some(_)) if within.is_some() => bail!("`within` limits only a lookup of resources: remove it"),
        (None, Some(resource)) => {
            let query =
                SubjectQuery { permission, resource, subject_type: &object_type, subject_relation: relation.as_ref() };
            subjects(dataset, query, evaluation)?
        }
        (Some(_), Some(_)) | (None, None) => {
            bail!("give either `subject` to list resources, or `resource` to list subjects")
        }
    };
    let expected = lookup.expect.as_ref().context("the lookup has no `expect`: list its results, or give `[]`")?;
    let expected: BTreeSet<String> = expected.iter().map(|result| result.trim().to_owned()).collect();
    let explain = |result: &str| {
        let name = result.split(' ').next()?;
        let subject: Subject = subject.cloned().or_else(|| name.parse().ok())?;
        let resource: Object = resource.cloned().or_else(|| name.parse().ok())?;
        Some(dataset.explain(Query { subject: &subject, permission, resource: &resource }, context.as_ref()))
    };
    let failures = expected.symmetric_difference(&found).enumerate().map(|(index, result)| {
        let difference = if found.contains(result) {
            format!("+ `{result}` is found, but not expected")
        } else {
            format!("- `{result}` is expected, but not found")
        };
        let explanation = if index < EXPLAINED_MAX { explain(result).unwrap_or_default() } else { Vec::new() };
        Failure { line, difference, explanation }
    });
    Ok(failures.collect())
}

fn resources(
    dataset: &Dataset,
    query: ResourceQuery<'_>,
    evaluation: EvaluationContext<'_>,
) -> anyhow::Result<BTreeSet<String>> {
    let budget = &Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&|| false) };
    let candidates = eval::resource_candidates(&dataset.memory, query, budget)?;
    let ids = candidates.ids.to_vec();
    let verdicts = eval::check_resources(&dataset.memory, query, &ids, &candidates.hints, evaluation, budget)?;
    let results = ids.iter().zip(&verdicts).filter(|(_, verdict)| **verdict != Verdict::No);
    Ok(results.map(|(id, verdict)| with_missing(&format!("{}:{id}", query.object_type), &missing(verdict))).collect())
}

fn subjects(
    dataset: &Dataset,
    query: SubjectQuery<'_>,
    evaluation: EvaluationContext<'_>,
) -> anyhow::Result<BTreeSet<String>> {
    let budget = &Budget { visited: limit::LOOKUP_VISITED_MAX, ..Budget::new(&|| false) };
    let memory = &dataset.memory;
    let candidates = eval::subject_candidates(memory, query, evaluation, budget)?;
    let ids = candidates.ids.to_vec();
    let verdicts = eval::check_subjects(memory, query, &ids, evaluation, budget)?;
    let results = ids.iter().zip(&verdicts).filter(|(_, verdict)| **verdict != Verdict::No);
    let mut lines: BTreeSet<String> =
        results.map(|(id, verdict)| with_missing(&query.subject(id).to_string(), &missing(verdict))).collect();
    let anyone = if candidates.wildcard { eval::check_anyone(memory, query, evaluation, budget)? } else { Verdict::No };
    if anyone != Verdict::No {
        let ids = eval::wildcard_exceptions(memory, query, evaluation, budget)?;
        let verdicts = eval::check_subjects(memory, query, &ids, evaluation, budget)?;
        let excluded = ids.iter().zip(&verdicts).filter(|(_, verdict)| ![&Verdict::Yes, &anyone].contains(verdict));
        let excluded = excluded.map(|(id, verdict)| v1::FoundSubject {
            subject: query.subject(id).to_string(),
            missing: missing(verdict),
            excluded: Vec::new(),
        });
        lines.insert(subject_line(&v1::FoundSubject {
            subject: format!("{}:*", query.subject_type),
            missing: missing(&anyone),
            excluded: excluded.collect(),
        }));
    }
    Ok(lines)
}

fn missing(verdict: &Verdict) -> Vec<String> {
    match verdict {
        Verdict::Conditional(names) => names.iter().map(ToString::to_string).collect(),
        Verdict::Yes | Verdict::No => Vec::new(),
    }
}
