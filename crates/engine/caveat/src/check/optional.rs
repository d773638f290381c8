//! Type-checks optional values: `m.?f`, `m[?k]`, entries marked with `?`, and the functions on them.

use std::ops::Range;

use super::operator::{INDEXES, element_kind};
use super::{Checker, Part};
use crate::edition::Edition;
use crate::function::{Function, Optional};
use crate::kind::Kind;
use crate::problem::ProblemKind;
use crate::syntax::{Expression, ExpressionKind, Name};
use crate::tree::Node;
use crate::value::Value;

const NEEDS_OPTIONAL: &str = "it takes an optional value, such as `m.?f`";

impl Checker<'_> {
    pub(super) fn optional_index(&mut self, operand: &Expression, index: &Expression, span: &Range<usize>) -> Part {
        let (operand, one) = self.part(operand);
        let (index, two) = self.part(index);
        let function = Function::Optional(Optional::Index);
        match element_kind(one.content().as_ref().unwrap_or(&one), &two) {
            Some(kind) => (self.folded(function, vec![operand, index], span), Kind::optional(kind)),
            None => self.wrong_operands(function, &[one, two], INDEXES, span),
        }
    }

    /// Checks an entry that is marked with `?`. The type is that of its content.
    pub(super) fn if_present(&mut self, value: &Expression) -> Part {
        let (node, kind) = self.part(value);
        (node, self.content(&kind, "?", &value.span))
    }

    /// Returns the type of the content of an operand that must be optional.
    pub(super) fn content(&mut self, kind: &Kind, operator: &'static str, span: &Range<usize>) -> Kind {
        kind.content().unwrap_or_else(|| {
            self.refused(span, ProblemKind::WrongOperands { operator, given: kind.to_string(), remedy: NEEDS_OPTIONAL })
                .1
        })
    }

    /// Checks a call of `optional.of`, `optional.ofNonZeroValue` or `optional.none`. Returns `None` for any other call.
    pub(super) fn constructor(
        &mut self,
        receiver: &Expression,
        name: &Name,
        arguments: &[Expression],
        span: &Range<usize>,
    ) -> Option<Part> {
        if self.edition < Edition::V9 || !matches!(&receiver.kind, ExpressionKind::Name(root) if root == "optional") {
            return None;
        }
        match (name.text.as_str(), arguments) {
            ("none", []) => Some((Node::Constant(Value::optional(None).ok()?), Kind::optional(Kind::Any))),
            ("of" | "ofNonZeroValue", _) => {
                let name = Name { text: format!("optional.{}", name.text), span: name.span.clone() };
                Some(self.call(None, &name, arguments, span))
            }
            _ => None,
        }
    }

    /// Infers the result of a function whose arguments fit its signature.
    pub(super) fn optional_result(&mut self, operation: Optional, kinds: &[Kind], span: &Range<usize>) -> Kind {
        let content = |index: usize| kinds[index].content().unwrap_or(Kind::Any);
        let (own, fallback) = match operation {
            Optional::Of | Optional::OfNonZero => return Kind::optional(kinds[0].clone()),
            Optional::HasValue => return Kind::Bool,
            Optional::Value => return content(0),
            // These are operators, which have no signature.
            Optional::Index | Optional::Compact => return Kind::Any,
            Optional::Or => (Kind::optional(content(0)), Kind::optional(content(1))),
            Optional::OrValue => (content(0), kinds[1].clone()),
        };
        if own.agrees(&fallback) || self.is_null_pair(&own, &fallback) {
            return own.joined(&fallback);
        }
        let remedy = "the fallback must have the type of the optional value";
        self.wrong_operands(Function::Optional(operation), kinds, remedy, span).1
    }
}

pub(super) fn is_marked(entry: &Expression) -> bool {
    matches!(entry.kind, ExpressionKind::IfPresent(_))
}

/// Builds a list literal that has marked elements: all elements are made optional, and the empty ones are dropped.
pub(super) fn list(items: &[Expression], nodes: Vec<Node>) -> Node {
    let nodes = items.iter().zip(nodes).map(|(item, node)| as_optional(item, node));
    call(Optional::Compact, Node::List(nodes.collect()))
}

/// Like [`list`], for a map literal.
pub(super) fn map(entries: &[(Expression, Expression)], nodes: Vec<(Node, Node)>) -> Node {
    let nodes = entries.iter().zip(nodes).map(|((_, value), (key, node))| (key, as_optional(value, node)));
    call(Optional::Compact, Node::Map(nodes.collect()))
}

fn as_optional(entry: &Expression, node: Node) -> Node {
    if is_marked(entry) { node } else { call(Optional::Of, node) }
}

fn call(operation: Optional, argument: Node) -> Node {
    Node::Call(Function::Optional(operation), Box::new([argument]))
}
