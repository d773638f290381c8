//! Evaluates comprehension macros over the elements of a list, or over the keys of a map in key order.

use super::{Evaluated, Evaluation, Outcome, ShortCircuit, Truth};
use crate::error::Error;
use crate::missing::Missing;
use crate::tree::{Loop, LoopKind, Node};
use crate::value::Value;

impl Evaluation<'_> {
    pub(super) fn loops(&mut self, node: &Loop) -> Evaluated {
        let operation = node.kind.name();
        let is_optional = matches!(node.kind, LoopKind::OptMap | LoopKind::OptFlatMap);
        let elements = match self.node(&node.range)? {
            Outcome::Known(Value::Optional(content)) if is_optional => content.items().to_vec(),
            Outcome::Known(Value::List(list)) if !is_optional => list.items().to_vec(),
            Outcome::Known(Value::Map(map)) if !is_optional => {
                map.entries().keys().map(crate::value::Key::value).collect()
            }
            Outcome::Known(other) => {
                return Err(Box::new(Error::WrongOperands { operation, given: other.kind().to_owned() }));
            }
            Outcome::Unknown(missing) => return self.unknown_range(node, missing),
        };
        self.meter.charge(elements.len() as u64)?;
        match node.kind {
            LoopKind::All => self.some(elements, &node.body, false),
            LoopKind::Exists => self.some(elements, &node.body, true),
            LoopKind::ExistsOne => self.exactly_one(elements, &node.body),
            LoopKind::Filter => self.selected(elements, Some(&node.body), None),
            LoopKind::Map => self.selected(elements, node.filter.as_ref(), Some(&node.body)),
            LoopKind::OptMap | LoopKind::OptFlatMap => self.mapped(elements.into_iter().next(), node),
        }
    }

    /// Evaluates `optMap` or `optFlatMap` on the content of an optional value.
    fn mapped(&mut self, content: Option<Value>, node: &Loop) -> Evaluated {
        let Some(content) = content else { return Value::optional(None).map(Outcome::Known) };
        self.variables.push(Outcome::Known(content));
        let result = self.with(&node.body, |result, _| match result {
            _ if node.kind == LoopKind::OptMap => Value::optional(Some(result)),
            Value::Optional(_) => Ok(result),
            other => {
                Err(Box::new(Error::WrongOperands { operation: node.kind.name(), given: other.kind().to_owned() }))
            }
        });
        self.variables.pop();
        result
    }

    /// Handles an unknown range. Evaluates the filter and body once with an unknown element to find their missing
    /// parameters.
    fn unknown_range(&mut self, node: &Loop, mut missing: Missing) -> Evaluated {
        for part in node.filter.iter().chain([&node.body]) {
            self.variables.push(Outcome::Unknown(Missing::default()));
            let more = self.missing_in(part);
            self.variables.pop();
            missing.add(&more?);
        }
        Ok(Outcome::Unknown(missing))
    }

    fn some(&mut self, elements: Vec<Value>, body: &Node, decisive: bool) -> Evaluated {
        let mut row = ShortCircuit::new(decisive);
        for element in elements {
            let truth = self.of_element(element, body, if decisive { "exists" } else { "all" });
            if row.add(truth)? {
                break;
            }
        }
        row.end()
    }

    fn exactly_one(&mut self, elements: Vec<Value>, body: &Node) -> Evaluated {
        let mut count = 0_u64;
        let mut unknown = None;
        for element in elements {
            match self.of_element(element, body, "exists_one")? {
                Truth::Known(is_true) => count += u64::from(is_true),
                Truth::Unknown(more) => unknown.get_or_insert_with(Missing::default).add(&more),
            }
        }
        Ok(unknown.map_or(Outcome::Known(Value::Bool(count == 1)), Outcome::Unknown))
    }

    /// Returns the elements that pass `filter`, mapped through `body` if there is one.
    fn selected(&mut self, elements: Vec<Value>, filter: Option<&Node>, body: Option<&Node>) -> Evaluated {
        let mut selected = Vec::new();
        let mut unknown = None;
        for element in elements {
            if let Some(filter) = filter {
                match self.of_element(element.clone(), filter, "filter")? {
                    Truth::Known(true) => {}
                    Truth::Known(false) => continue,
                    Truth::Unknown(more) => {
                        let missing = unknown.get_or_insert_with(Missing::default);
                        missing.add(&more);
                        if let Some(body) = body {
                            self.variables.push(Outcome::Known(element));
                            let more = self.missing_in(body);
                            self.variables.pop();
                            missing.add(&more?);
                        }
                        continue;
                    }
                }
            }
            let Some(body) = body else {
                selected.push(element);
                continue;
            };
            self.variables.push(Outcome::Known(element));
            let result = self.node(body);
            self.variables.pop();
            match result? {
                Outcome::Known(value) => selected.push(value),
                Outcome::Unknown(more) => unknown.get_or_insert_with(Missing::default).add(&more),
            }
        }
        match unknown {
            Some(missing) => Ok(Outcome::Unknown(missing)),
            None => Value::list(selected).map(Outcome::Known),
        }
    }

    fn of_element(&mut self, element: Value, body: &Node, operation: &'static str) -> Result<Truth, Box<Error>> {
        self.variables.push(Outcome::Known(element));
        let truth = self.condition(body, operation);
        self.variables.pop();
        truth
    }
}
