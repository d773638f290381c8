//! Compiled caveats.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use portcullis_model::Context;

use crate::check::{Checked, check};
use crate::convert::convert;
use crate::cost::{Assumption, Cost, bound};
use crate::edition::Edition;
use crate::error::Error;
use crate::evaluate::{Evaluation, Outcome};
use crate::kind::Kind;
use crate::limit;
use crate::meter::Meter;
use crate::missing::Missing;
use crate::parse::parse;
use crate::pattern::Budget;
use crate::problem::{Problem, ProblemKind};
use crate::similar::similar;
use crate::tree::Node;
use crate::types::Type;
use crate::value::Value;

/// A compiled caveat. Cheap to clone. Two are equal if they have the same text and parameters.
#[derive(Clone)]
pub struct Program(Arc<Compiled>);

struct Compiled {
    edition: Edition,
    parameters: Vec<(Arc<str>, Type)>,
    expression: String,
    referenced: Missing,
    node: Node,
    cost: Cost,
    /// The budget of each evaluation for the patterns that it builds.
    patterns: Budget,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The condition is true, regardless of any missing parameters.
    Holds,
    /// The condition is false, regardless of any missing parameters.
    Fails,
    /// The result depends on these parameters: all that are missing and can still affect it. Never empty.
    Missing(BTreeSet<Arc<str>>),
}

/// Compiles the expression of a caveat. On failure, returns at least one problem, in source order. A syntax error is
/// reported alone; other problems are reported together, up to [`limit::PROBLEMS_MAX`].
///
/// The parameter names must be distinct.
pub fn compile(parameters: &[(String, Type)], expression: &str) -> Result<Program, Vec<Problem>> {
    compile_in(Edition::LATEST, parameters, expression)
}

/// Like [`compile`], but rejects language features added after `edition`, and evaluates by its rules.
pub fn compile_in(edition: Edition, parameters: &[(String, Type)], expression: &str) -> Result<Program, Vec<Problem>> {
    compile_within(edition, parameters, expression, Budget::UNLIMITED, Budget::UNLIMITED)
}

/// Compiles an expression with one budget for its literal patterns, and another for the `patterns` that an evaluation builds.
pub(crate) fn compile_within(
    edition: Edition,
    parameters: &[(String, Type)],
    expression: &str,
    mut budget: Budget,
    patterns: Budget,
) -> Result<Program, Vec<Problem>> {
    let compiled = build(edition, parameters, expression, &mut budget).or_else(|problems| {
        // Stored text must keep compiling, even if it is valid only by the rules under which it was written.
        let earlier = [Edition::V10.with_openfga(edition.is_openfga()), Edition::V8];
        let mut earlier = earlier.into_iter().filter(|earlier| *earlier < edition);
        earlier.find_map(|earlier| build(earlier, parameters, expression, &mut budget).ok()).ok_or(problems)
    })?;
    Ok(Program(Arc::new(Compiled { edition, patterns, ..compiled })))
}

fn build(
    edition: Edition,
    parameters: &[(String, Type)],
    expression: &str,
    budget: &mut Budget,
) -> Result<Compiled, Vec<Problem>> {
    let refuse = |kind| Err(vec![Problem { kind, span: 0..expression.len() }]);
    let length = expression.len();
    let max = limit::EXPRESSION_BYTES_MAX;
    if length > max {
        return refuse(ProblemKind::TooLong { length, max });
    }
    let count = parameters.len();
    let max = limit::PARAMETERS_MAX;
    if count > max {
        return refuse(ProblemKind::TooManyParameters { count, max });
    }
    let parsed = parse(edition, expression).map_err(|problem| vec![*problem])?;
    let parameters: Vec<(Arc<str>, Type)> =
        parameters.iter().map(|(name, kind)| (Arc::from(name.as_str()), kind.clone())).collect();
    let kinds: Vec<(Arc<str>, Kind)> =
        parameters.iter().map(|(name, kind)| (Arc::clone(name), Kind::of(kind))).collect();
    let Checked { node, referenced } = check(edition, &kinds, &parsed, budget)?;
    let steps = bound(&node, &parameters, Assumption::USUAL);
    let max = limit::STEPS_MAX;
    if steps > max {
        return refuse(ProblemKind::TooCostly { steps, max });
    }
    let most_steps = bound(&node, &parameters, Assumption::WORST).min(max);
    let cost = Cost { assumed_steps: steps, most_steps };
    Ok(Compiled {
        edition,
        parameters,
        expression: expression.to_owned(),
        referenced,
        node,
        cost,
        patterns: Budget::UNLIMITED,
    })
}

impl Program {
    /// Returns the parameters in declaration order.
    pub fn parameters(&self) -> &[(Arc<str>, Type)] {
        &self.0.parameters
    }

    pub fn expression(&self) -> &str {
        &self.0.expression
    }

    /// Returns the parameters that the expression references, in declaration order.
    pub fn referenced(&self) -> impl Iterator<Item = &Arc<str>> {
        self.names(self.0.referenced)
    }

    /// Returns upper bounds on the cost of an evaluation.
    pub fn cost_bound(&self) -> Cost {
        self.0.cost
    }

    /// Validates a context to be stored with a relationship: every field must be a parameter and match its type.
    pub fn check_context(&self, context: &Context) -> Result<(), Error> {
        self.check_context_in(self.0.edition, context)
    }

    /// Like [`Program::check_context`], but accepts only the spellings of `edition`, whichever the caveat was compiled in.
    pub fn check_context_in(&self, edition: Edition, context: &Context) -> Result<(), Error> {
        let edition = edition.with_openfga(self.0.edition.is_openfga());
        for (name, value) in context.fields() {
            let Some((parameter, expected)) = self.0.parameters.iter().find(|(parameter, _)| parameter == name) else {
                let known = self.0.parameters.iter().map(|(parameter, _)| parameter.as_ref());
                let similar = similar(name, known).map(Arc::from);
                return Err(Error::UnknownParameter { name: Arc::clone(name), similar });
            };
            convert(edition, parameter, expected, value).map_err(|error| *error)?;
        }
        Ok(())
    }

    /// Evaluates the caveat. The relationship's context takes precedence over the request's. Fields that are not
    /// parameters are ignored, because several caveats share one request context.
    ///
    /// The result depends only on the arguments, so it is the same on every node and at any time.
    pub fn evaluate(&self, relationship: &Context, request: &Context) -> Result<Verdict, Error> {
        self.run(relationship, request).0
    }

    /// Evaluates the caveat and also returns the number of steps used. [`Program::cost_bound`] gives the upper bound.
    pub fn measure(&self, relationship: &Context, request: &Context) -> (Result<Verdict, Error>, u64) {
        let (verdict, meter) = self.run(relationship, request);
        (verdict, meter.taken())
    }

    /// Returns the verdict and the remaining budget.
    fn run(&self, relationship: &Context, request: &Context) -> (Result<Verdict, Error>, Meter) {
        let mut parameters = Vec::with_capacity(self.0.parameters.len());
        for (name, expected) in &self.0.parameters {
            let given = relationship.fields().get(name).or_else(|| request.fields().get(name));
            match given.map(|given| convert(self.0.edition, name, expected, given)).transpose() {
                Ok(value) => parameters.push(value),
                Err(error) => return (Err(*error), Meter::new()),
            }
        }
        let mut evaluation = Evaluation::new(self.0.edition, &parameters);
        evaluation.meter.patterns = self.0.patterns;
        let outcome = evaluation.node(&self.0.node);
        (self.verdict(outcome), evaluation.meter)
    }

    fn verdict(&self, outcome: Result<Outcome, Box<Error>>) -> Result<Verdict, Error> {
        match outcome.map_err(|error| *error)? {
            Outcome::Known(Value::Bool(true)) => Ok(Verdict::Holds),
            Outcome::Known(Value::Bool(false)) => Ok(Verdict::Fails),
            // The type checker rules this out. The state machine evaluates conditions, so a gap in it must not stop a node.
            Outcome::Known(other) => {
                Err(Error::WrongOperands { operation: "the result", given: other.kind().to_owned() })
            }
            Outcome::Unknown(missing) => Ok(Verdict::Missing(self.names(missing).cloned().collect())),
        }
    }

    fn names(&self, set: Missing) -> impl Iterator<Item = &Arc<str>> {
        self.0.parameters.iter().enumerate().filter(move |(number, _)| set.has(*number)).map(|(_, (name, _))| name)
    }
}

impl PartialEq for Program {
    fn eq(&self, other: &Self) -> bool {
        self.0.parameters == other.0.parameters && self.0.expression == other.0.expression
    }
}

impl Eq for Program {}

impl fmt::Debug for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parameters: BTreeMap<&str, String> =
            self.0.parameters.iter().map(|(name, kind)| (name.as_ref(), kind.to_string())).collect();
        f.debug_struct("Program").field("parameters", &parameters).field("expression", &self.0.expression).finish()
    }
}
