//! Partial evaluation of expressions.
//!
//! A subexpression has a value, is unknown because parameters are missing, or fails. A short-circuiting operand (`true`
//! in `||`, `false` in `&&`) determines the result regardless of the other operands. Otherwise unknown takes precedence
//! over an error, because the missing parameter could still short-circuit. As a result, one pass finds every parameter
//! that can still matter, and supplying one never reverses a result.

mod loops;

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::apply::{apply, is_match, optional, wrong_operands};
use crate::edition::Edition;
use crate::error::Error;
use crate::function::{Function, Optional};
use crate::meter::{Meter, bytes_steps};
use crate::missing::Missing;
use crate::tree::Node;
use crate::value::{Key, Map, Value};

/// The result of evaluating a subexpression.
#[derive(Clone, Debug)]
pub(crate) enum Outcome {
    Known(Value),
    /// The result depends on these missing parameters.
    Unknown(Missing),
}

pub(crate) type Evaluated = Result<Outcome, Box<Error>>;

/// The state of one evaluation.
pub(crate) struct Evaluation<'p> {
    edition: Edition,
    /// The parameter values by index. `None` means missing.
    parameters: &'p [Option<Value>],
    /// The variables of the macros being evaluated.
    variables: Vec<Outcome>,
    pub(crate) meter: Meter,
}

impl<'p> Evaluation<'p> {
    pub(crate) fn new(edition: Edition, parameters: &'p [Option<Value>]) -> Self {
        Self { edition, parameters, variables: Vec::new(), meter: Meter::new() }
    }

    pub(crate) fn node(&mut self, node: &Node) -> Evaluated {
        self.meter.charge(1)?;
        match node {
            Node::Constant(value) => Ok(Outcome::Known(value.clone())),
            Node::Parameter(number) => Ok(match &self.parameters[*number] {
                Some(value) => Outcome::Known(value.clone()),
                None => Outcome::Unknown(Missing::one(*number)),
            }),
            Node::Variable(number) => Ok(self.variables[*number].clone()),
            Node::And(operands) => self.row(operands, false),
            Node::Or(operands) => self.row(operands, true),
            Node::Not(operand) => Ok(match self.condition(operand, "!")? {
                Truth::Known(value) => Outcome::Known(Value::Bool(!value)),
                Truth::Unknown(missing) => Outcome::Unknown(missing),
            }),
            Node::Choice(parts) => self.choice(parts),
            Node::Call(function @ Function::Optional(Optional::Or | Optional::OrValue), arguments) => {
                self.fallback(*function, &arguments[0], &arguments[1])
            }
            Node::Call(function, arguments) => self.call(*function, arguments),
            Node::Matches(text, pattern) => self.with(text, |value, meter| match value {
                Value::Text(text) => is_match(&text, pattern, meter).map(Value::Bool),
                other => wrong_operands(Function::Matches, &[&other]),
            }),
            Node::InRange(address, range) => {
                let edition = self.edition;
                self.with(address, |value, _| match value {
                    Value::Address(address) => Ok(Value::Bool(range.contains(edition, &address))),
                    other => wrong_operands(Function::InCidr, &[&other]),
                })
            }
            Node::List(items) => self.list(items),
            Node::Map(entries) => self.map(entries),
            Node::Has(map, key) => self.with(map, |value, meter| match value {
                Value::Map(map) => has(&map, key, meter),
                Value::Optional(content) => match content.first() {
                    Some(Value::Map(map)) => has(map, key, meter),
                    _ => Ok(Value::Bool(false)),
                },
                other => wrong_operands(Function::Index, &[&other]),
            }),
            Node::Loop(node) => self.loops(node),
        }
    }

    /// Evaluates a chain of `&&` or `||` operands, which short-circuits on the value `decisive`.
    fn row(&mut self, operands: &[Node], decisive: bool) -> Evaluated {
        let mut row = ShortCircuit::new(decisive);
        for operand in operands {
            let truth = self.condition(operand, if decisive { "||" } else { "&&" });
            if row.add(truth)? {
                break;
            }
        }
        row.end()
    }

    fn choice(&mut self, [condition, first, second]: &[Node; 3]) -> Evaluated {
        match self.condition(condition, "? :")? {
            Truth::Known(true) => self.node(first),
            Truth::Known(false) => self.node(second),
            Truth::Unknown(mut missing) => {
                for branch in [first, second] {
                    missing.add(&self.missing_in(branch)?);
                }
                Ok(Outcome::Unknown(missing))
            }
        }
    }

    /// Returns the missing parameters of a subexpression that may turn out to be irrelevant. Suppressible errors are
    /// ignored.
    fn missing_in(&mut self, node: &Node) -> Result<Missing, Box<Error>> {
        match self.node(node) {
            Ok(Outcome::Known(_)) => Ok(Missing::default()),
            Ok(Outcome::Unknown(missing)) => Ok(missing),
            Err(error) if error.is_suppressible() => Ok(Missing::default()),
            Err(error) => Err(error),
        }
    }

    fn call(&mut self, function: Function, arguments: &[Node]) -> Evaluated {
        let (first, second) = match arguments {
            [only] => (self.node(only)?, None),
            [first, second] => (self.node(first)?, Some(self.node(second)?)),
            // INVARIANT: the type checker only builds calls with one or two arguments.
            _ => unreachable!("`{}` takes one value or two", function.name()),
        };
        match (first, second) {
            (Outcome::Known(first), None) => {
                apply(self.edition, function, &first, None, &mut self.meter).map(Outcome::Known)
            }
            (Outcome::Known(first), Some(Outcome::Known(second))) => {
                apply(self.edition, function, &first, Some(&second), &mut self.meter).map(Outcome::Known)
            }
            (Outcome::Unknown(mut one), Some(Outcome::Unknown(two))) => {
                one.add(&two);
                Ok(Outcome::Unknown(one))
            }
            (Outcome::Unknown(missing), _) | (_, Some(Outcome::Unknown(missing))) => Ok(Outcome::Unknown(missing)),
        }
    }

    /// Evaluates `or` or `orValue`, whose argument matters only if the receiver is empty.
    fn fallback(&mut self, function: Function, receiver: &Node, argument: &Node) -> Evaluated {
        let receiver = match self.node(receiver)? {
            Outcome::Known(receiver) => receiver,
            Outcome::Unknown(mut missing) => {
                missing.add(&self.missing_in(argument)?);
                return Ok(Outcome::Unknown(missing));
            }
        };
        let edition = self.edition;
        match optional::without_fallback(function, &receiver) {
            Some(value) => Ok(Outcome::Known(value)),
            None => self.with(argument, |argument, meter| apply(edition, function, &receiver, Some(&argument), meter)),
        }
    }

    /// Applies `go_on` to the value of a subexpression, if the value is known.
    fn with(&mut self, node: &Node, go_on: impl FnOnce(Value, &mut Meter) -> Result<Value, Box<Error>>) -> Evaluated {
        match self.node(node)? {
            Outcome::Known(value) => go_on(value, &mut self.meter).map(Outcome::Known),
            Outcome::Unknown(missing) => Ok(Outcome::Unknown(missing)),
        }
    }

    fn list(&mut self, items: &[Node]) -> Evaluated {
        let mut values = Vec::with_capacity(items.len());
        let mut missing = None;
        for item in items {
            match self.node(item)? {
                Outcome::Known(value) => values.push(value),
                Outcome::Unknown(more) => missing.get_or_insert_with(Missing::default).add(&more),
            }
        }
        match missing {
            Some(missing) => Ok(Outcome::Unknown(missing)),
            None => Value::list(values).map(Outcome::Known),
        }
    }

    fn map(&mut self, entries: &[(Node, Node)]) -> Evaluated {
        let mut values = BTreeMap::new();
        let mut missing = None;
        for (key, value) in entries {
            let key = self.node(key)?;
            let value = self.node(value)?;
            let (Outcome::Known(key), Outcome::Known(value)) = (&key, &value) else {
                let missing = missing.get_or_insert_with(Missing::default);
                for outcome in [key, value] {
                    if let Outcome::Unknown(more) = outcome {
                        missing.add(&more);
                    }
                }
                continue;
            };
            if matches!(key, Value::Double(_)) {
                return wrong_operands(Function::Index, &[key]);
            }
            let Some(key) = key.key() else {
                return wrong_operands(Function::Index, &[key]);
            };
            if values.contains_key(&key) {
                return Err(Box::new(Error::DuplicateKey { key: key.display() }));
            }
            values.insert(key, value.clone());
        }
        match missing {
            Some(missing) => Ok(Outcome::Unknown(missing)),
            None => Value::map(values).map(Outcome::Known),
        }
    }

    fn condition(&mut self, node: &Node, operation: &'static str) -> Result<Truth, Box<Error>> {
        match self.node(node)? {
            Outcome::Known(Value::Bool(value)) => Ok(Truth::Known(value)),
            Outcome::Known(other) => Err(Box::new(Error::WrongOperands { operation, given: other.kind().to_owned() })),
            Outcome::Unknown(missing) => Ok(Truth::Unknown(missing)),
        }
    }
}

fn has(map: &Arc<Map>, key: &Arc<str>, meter: &mut Meter) -> Result<Value, Box<Error>> {
    meter.charge(bytes_steps(key.len()))?;
    Ok(Value::Bool(map.entries().contains_key(&Key::Text(Arc::clone(key)))))
}

/// The result of evaluating a condition.
enum Truth {
    Known(bool),
    Unknown(Missing),
}

/// Accumulates a chain of conditions, which short-circuits on the value `decisive`.
struct ShortCircuit {
    decisive: bool,
    decided: bool,
    missing: Option<Missing>,
    error: Option<Box<Error>>,
}

impl ShortCircuit {
    fn new(decisive: bool) -> Self {
        Self { decisive, decided: false, missing: None, error: None }
    }

    /// Adds the next condition and returns whether the chain has short-circuited.
    fn add(&mut self, truth: Result<Truth, Box<Error>>) -> Result<bool, Box<Error>> {
        match truth {
            Ok(Truth::Known(value)) => self.decided = value == self.decisive,
            Ok(Truth::Unknown(more)) => self.missing.get_or_insert_with(Missing::default).add(&more),
            // Keep the first error, so that the result does not depend on later ones.
            Err(error) if error.is_suppressible() => drop(self.error.get_or_insert(error)),
            Err(error) => return Err(error),
        }
        Ok(self.decided)
    }

    fn end(self) -> Evaluated {
        match self {
            Self { decided: true, decisive, .. } => Ok(Outcome::Known(Value::Bool(decisive))),
            Self { missing: Some(missing), .. } => Ok(Outcome::Unknown(missing)),
            Self { error: Some(error), .. } => Err(error),
            Self { decisive, .. } => Ok(Outcome::Known(Value::Bool(!decisive))),
        }
    }
}
