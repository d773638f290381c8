//! Runs queries against the Portcullis evaluator.

use portcullis_eval::memory::{Fact, Memory};
use portcullis_eval::{
    Budget, Error, EvaluationContext, Query, ResourceQuery, SubjectQuery, Verdict, check, check_anyone,
    check_resources, check_subjects, resource_candidates, subject_candidates,
};
use portcullis_machine::command::check_tuple;
use portcullis_model::{Clock, Context, Object, ObjectKey, PermissionName, Subject, Timestamp};
use portcullis_schema::{Problems, Schema, compile};

use crate::answer::Answer;
use crate::fixture::Fixture;
use crate::queries::{ResourceLookup, SubjectLookup};

/// A loaded fixture, or the reasons for rejecting it.
pub(crate) struct Ours {
    pub(crate) schema: Result<Schema, Problems>,
    /// Why the relationships were rejected, if they were.
    pub(crate) refused: Option<String>,
    memory: Memory,
    now: Timestamp,
}

impl Ours {
    pub(crate) fn new(world: &Fixture, now: Timestamp) -> Self {
        let schema = compile(&world.text());
        let (mut memory, mut refused) = (Memory::default(), None);
        if let Ok(schema) = &schema {
            memory.put(&Fact::Schema(schema.clone()));
            for tuple in &world.tuples {
                refused = refused.or(check_tuple(schema, tuple).err().map(|refusal| refusal.to_string()));
                if tuple.qualifier.expires.is_none_or(|end| end > now) {
                    memory.put(&Fact::Tuple(tuple.clone()));
                }
            }
        }
        Self { schema, refused, memory, now }
    }

    fn eval_context<'a>(&self, context: &'a Context) -> EvaluationContext<'a> {
        EvaluationContext { clock: Some(Clock { reading: self.now, error_ms: 0 }), context: Some(context) }
    }

    pub(crate) fn check(
        &self,
        resource: &Object,
        permission: &PermissionName,
        subject: &Subject,
        context: &Context,
    ) -> Answer {
        let query = Query { subject, permission, resource };
        match check(&self.memory, query, self.eval_context(context), &Budget::new(&|| false)) {
            Err(error) => Answer::Error(error_chain(&error)),
            Ok(outcome) => match outcome.bounds.decided() {
                Some(true) => Answer::Yes,
                Some(false) => Answer::No,
                None => Answer::Missing(outcome.missing.iter().map(ToString::to_string).collect()),
            },
        }
    }

    /// Returns the evaluation time.
    pub(crate) fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the result of a resource lookup for each of these ids, or its error.
    pub(crate) fn resources(
        &self,
        lookup: &ResourceLookup,
        context: &Context,
        ids: &[ObjectKey],
    ) -> Result<Vec<Answer>, String> {
        let ResourceLookup { object_type, permission, subject, .. } = lookup;
        let query = ResourceQuery { subject, permission, object_type, within: None };
        let found = || {
            let budget = Budget::new(&|| false);
            let candidates = resource_candidates(&self.memory, query, &budget)?;
            let (hints, candidates) = (candidates.hints, candidates.ids.to_vec());
            let eval_context = self.eval_context(context);
            let verdicts = check_resources(&self.memory, query, &candidates, &hints, eval_context, &budget)?;
            Ok(ids.iter().map(move |id| {
                let place = candidates.binary_search(id).ok();
                place.map_or(Answer::No, |place| answer(&verdicts[place]))
            }))
        };
        found().map(Iterator::collect).map_err(|error: Error| error_chain(&error))
    }

    /// Returns the result of a subject lookup for each of these ids, or its error.
    pub(crate) fn subjects(
        &self,
        lookup: &SubjectLookup,
        context: &Context,
        ids: &[ObjectKey],
    ) -> Result<Vec<Answer>, String> {
        let query = SubjectQuery {
            permission: &lookup.permission,
            resource: &lookup.resource,
            subject_type: &lookup.subject_type,
            subject_relation: lookup.subject_relation.as_ref(),
        };
        let found = || {
            let (budget, eval_context) = (Budget::new(&|| false), self.eval_context(context));
            let candidates = subject_candidates(&self.memory, query, eval_context, &budget)?;
            let listed = candidates.ids.to_vec();
            let verdicts = check_subjects(&self.memory, query, &listed, eval_context, &budget)?;
            let others = if candidates.wildcard {
                answer(&check_anyone(&self.memory, query, eval_context, &budget)?)
            } else {
                Answer::No
            };
            // An unlisted subject gets the wildcard's result.
            Ok(ids.iter().map(move |id| {
                let place = listed.binary_search(id).ok();
                place.map_or_else(|| others.clone(), |place| answer(&verdicts[place]))
            }))
        };
        found().map(Iterator::collect).map_err(|error: Error| error_chain(&error))
    }
}

fn answer(verdict: &Verdict) -> Answer {
    match verdict {
        Verdict::Yes => Answer::Yes,
        Verdict::Conditional(names) => Answer::Missing(names.iter().map(ToString::to_string).collect()),
        Verdict::No => Answer::No,
    }
}

/// Formats an error with its sources.
fn error_chain(error: &dyn std::error::Error) -> String {
    match error.source() {
        Some(source) => format!("{error}: {}", error_chain(source)),
        None => error.to_string(),
    }
}
