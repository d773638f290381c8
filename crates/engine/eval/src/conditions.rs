//! Evaluates the caveats and expiry of stored relationships.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use portcullis_caveat::{Program as Caveat, Verdict};
use portcullis_model::{CaveatName, Clock, Context, SUBJECT_RISK, Subject, Timestamp, Value as ContextValue};

use crate::bounds::Bounds;
use crate::budget::Error;
use crate::program::{Program, reads_risk};
use crate::snapshot::{Edge, QualifierKey, Scored, Snapshot};
use crate::value::{Unknown, Value};

/// The inputs to caveat evaluation, and a cache of its results.
pub(crate) struct Conditions<'a> {
    subject: &'a Subject,
    eval_context: EvaluationContext<'a>,
    /// Cached results, so that rows reaching the same group by several paths are evaluated once. There are few of them.
    known: Vec<(QualifierKey, EdgeValidity)>,
    /// The errors of failed caveats.
    failures: BTreeMap<Unknown, Error>,
    /// Whether a relationship or grant with an expiry was evaluated.
    pub(crate) ends: bool,
    /// Whether the subject stands for those without a stored risk score, to which the request's score applies.
    pub(crate) is_unscored: bool,
}

/// Whether a relationship holds.
#[derive(Clone, Debug)]
pub(crate) struct EdgeValidity {
    /// Whether the relationship exists and has not expired.
    pub(crate) is_there: Bounds,
    /// The result of its caveat.
    pub(crate) caveat: Value,
}

/// The evaluation context: the current time and the caveat context. Can be created from a clock alone.
#[derive(Clone, Copy, Debug, Default)]
pub struct EvaluationContext<'a> {
    /// The current time. Without it, access that expires is never certain.
    pub clock: Option<Clock>,
    /// The request context for caveats.
    pub context: Option<&'a Context>,
}

impl From<Option<Clock>> for EvaluationContext<'_> {
    fn from(clock: Option<Clock>) -> Self {
        Self { clock, context: None }
    }
}

impl EdgeValidity {
    pub(crate) fn value(self) -> Value {
        self.caveat.and(self.is_there.into())
    }
}

/// The maximum number of cached results. Beyond this, a lookup costs about as much as an evaluation.
const KNOWN_MAX: usize = 64;

impl<'a> Conditions<'a> {
    pub(crate) fn new(subject: &'a Subject, eval_context: EvaluationContext<'a>) -> Self {
        Self { subject, eval_context, known: Vec::new(), failures: BTreeMap::new(), ends: false, is_unscored: false }
    }

    /// Returns the same inputs with an empty cache, for a view with other caveats.
    pub(crate) fn for_other_view(&self) -> Self {
        Self { is_unscored: self.is_unscored, ..Self::new(self.subject, self.eval_context) }
    }

    /// Returns the request context for a caveat, or `None` if a pending write may change it.
    pub(crate) fn given<S: Snapshot>(&self, snapshot: &S, caveat: &Caveat) -> Option<Cow<'a, Context>> {
        let given = self.eval_context.context.map_or_else(|| Cow::Owned(Context::default()), Cow::Borrowed);
        if self.is_unscored || !reads_risk(caveat) {
            return Some(given);
        }
        // The members of a set have different risk scores, so a score in the request cannot apply to all of them.
        let Subject::Object(subject) = self.subject else { return Some(Cow::Owned(given.without(SUBJECT_RISK))) };
        match snapshot.risk(subject) {
            None => Some(given),
            // The stored score overrides one supplied by the caller.
            Some(Scored::At(score)) => {
                Some(Cow::Owned(given.with(SUBJECT_RISK, ContextValue::Int(u32::from(score).into()))))
            }
            Some(Scored::InDoubt) => None,
        }
    }

    /// Returns whether the time is before the end of a grant.
    pub(crate) fn is_before(&mut self, end: Option<Timestamp>) -> Bounds {
        self.ends |= end.is_some();
        before(end, self.eval_context.clock)
    }

    /// Like [`Conditions::evaluate`], for a relationship that is to give access.
    #[inline]
    pub(crate) fn giving<S: Snapshot>(&mut self, snapshot: &S, edge: &Edge) -> Value {
        if is_kept(snapshot, edge) { Value::NO } else { self.evaluate(snapshot, edge) }
    }

    /// Returns whether a relationship holds, even if it only carries bans and locks.
    #[inline]
    pub(crate) fn evaluate<S: Snapshot>(&mut self, snapshot: &S, edge: &Edge) -> Value {
        match edge.qualifier {
            None => edge.certainty.into(),
            Some(_) => self.validity(snapshot, edge).value(),
        }
    }

    /// Like `evaluate`, but returns existence and the caveat result separately.
    pub(crate) fn validity<S: Snapshot>(&mut self, snapshot: &S, edge: &Edge) -> EdgeValidity {
        let EdgeValidity { is_there, mut caveat } = match edge.qualifier {
            None => EdgeValidity { is_there: Bounds::YES, caveat: Value::YES },
            Some(key) => self.qualified(snapshot, key),
        };
        // Write sets omit caveats, so a pending write may give the relationship one that fails. Under `.all`, that
        // removes access, which the absence of the relationship would not.
        if !edge.certainty.lower && snapshot.program().is_some_and(Program::has_caveats) {
            caveat = caveat.and(Bounds::MAYBE.into());
        }
        EdgeValidity { is_there: edge.certainty.and(is_there), caveat }
    }

    fn qualified<S: Snapshot>(&mut self, snapshot: &S, key: QualifierKey) -> EdgeValidity {
        if let Some((_, validity)) = self.known.iter().find(|(known, _)| *known == key) {
            return validity.clone();
        }
        let qualifier = snapshot.qualifier(key).unmarked();
        let caveat = match &qualifier.caveat {
            None => Value::YES,
            Some(caveat) => self.caveat(snapshot, &caveat.name, &caveat.context),
        };
        self.ends |= qualifier.expires.is_some();
        let validity = EdgeValidity { is_there: before(qualifier.expires, self.eval_context.clock), caveat };
        if self.known.len() < KNOWN_MAX {
            self.known.push((key, validity.clone()));
        }
        validity
    }

    fn caveat<S: Snapshot>(&mut self, snapshot: &S, name: &CaveatName, stored: &Context) -> Value {
        let error = match snapshot.program().and_then(|program| program.caveat(name)) {
            None => Error::CaveatMissing { caveat: name.clone() },
            Some(caveat) => {
                let Some(given) = self.given(snapshot, caveat) else { return Bounds::MAYBE.into() };
                // OpenFGA requires every parameter, even if the others decide the result.
                if snapshot.program().is_some_and(Program::is_model) {
                    let is_given = |name: &Arc<str>| [stored, &given].iter().any(|it| it.fields().contains_key(name));
                    let names = caveat.parameters().iter().map(|(name, _)| name);
                    let missing: BTreeSet<_> = names.filter(|name| !is_given(name)).cloned().collect();
                    if !missing.is_empty() {
                        return Value::conditional(missing);
                    }
                }
                match caveat.evaluate(stored, &given) {
                    Ok(Verdict::Holds) => return Value::YES,
                    Ok(Verdict::Fails) => return Value::NO,
                    Ok(Verdict::Missing(names)) => return Value::conditional(names),
                    Err(source) => Error::Caveat { caveat: name.clone(), source: Arc::new(source) },
                }
            }
        };
        let failed = Unknown::FailedCaveat(format!("{name} {}", failure_of(&error)).into());
        self.failures.insert(failed.clone(), error);
        Value::unknown([failed].into())
    }

    /// Returns the caveat error that `value` depends on, if any. Every node picks the same one.
    pub(crate) fn failure(&self, value: &Value) -> Option<Error> {
        value.unknowns().find_map(|unknown| self.failures.get(unknown)).cloned()
    }
}

/// Returns whether an offboarding kept a relationship, so that it gives no access.
#[inline]
pub(crate) fn is_kept<S: Snapshot>(snapshot: &S, edge: &Edge) -> bool {
    edge.qualifier.is_some_and(|key| snapshot.qualifier(key).is_kept())
}

fn failure_of(error: &Error) -> String {
    std::error::Error::source(error).map_or_default(ToString::to_string)
}

/// Returns whether the clock's time is before `end`. Once the clock's error bound reaches `end`, the result is
/// uncertain.
pub(crate) fn before(end: Option<Timestamp>, clock: Option<Clock>) -> Bounds {
    match (end, clock) {
        (None, _) => Bounds::YES,
        (Some(end), Some(clock)) if clock.latest() < end => Bounds::YES,
        (Some(_), _) => Bounds::MAYBE,
    }
}
