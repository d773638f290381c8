//! The type checker, which turns a syntax tree into a well-typed expression tree.
//!
//! A subexpression with an error gets the type [`Kind::Any`], so that each mistake is reported once. Recursion is safe
//! because the parser limits the depth.

mod call;
mod loops;
mod operator;
mod optional;
mod type_name;

use std::ops::Range;
use std::sync::Arc;

use crate::edition::Edition;
use crate::function::Function;
use crate::kind::Kind;
use crate::limit;
use crate::missing::Missing;
use crate::pattern::Budget;
use crate::problem::{Problem, ProblemKind};
use crate::similar::similar;
use crate::syntax::{Expression, ExpressionKind, Name, UnaryOperator};
use crate::tree::Node;
use crate::value::Value;

/// A type-checked expression.
pub(crate) struct Checked {
    pub(crate) node: Node,
    /// The parameters that the expression references.
    pub(crate) referenced: Missing,
}

/// Type-checks an expression. Parameters are numbered by their position in `parameters`.
pub(crate) fn check(
    edition: Edition,
    parameters: &[(Arc<str>, Kind)],
    expression: &Expression,
    budget: &mut Budget,
) -> Result<Checked, Vec<Problem>> {
    let mut checker = Checker {
        edition,
        parameters,
        variables: Vec::new(),
        referenced: Missing::default(),
        patterns: 0,
        pattern_bytes: 0,
        budget,
        problems: Vec::new(),
    };
    let (node, kind) = checker.part(expression);
    // The result must be statically typed as bool, so that a caveat cannot evaluate to another type.
    if kind != Kind::Bool && (kind != Kind::Any || checker.problems.is_empty()) {
        let problem = ProblemKind::NotBool { position: "the result", found: kind.to_string() };
        checker.report(expression.span.clone(), problem);
    }
    match checker.problems {
        problems if problems.is_empty() => Ok(Checked { node, referenced: checker.referenced }),
        mut problems => {
            problems.sort_by_key(|problem| (problem.span.start, problem.span.end));
            Err(problems)
        }
    }
}

struct Checker<'c> {
    edition: Edition,
    parameters: &'c [(Arc<str>, Kind)],
    /// The variables of the enclosing macros, outermost first.
    variables: Vec<(String, Kind)>,
    referenced: Missing,
    /// The number of patterns compiled so far.
    patterns: usize,
    /// The total size of the compiled patterns' automata.
    pattern_bytes: usize,
    budget: &'c mut Budget,
    problems: Vec<Problem>,
}

/// A checked subexpression and its type.
type Part = (Node, Kind);

impl Checker<'_> {
    fn part(&mut self, expression: &Expression) -> Part {
        match &expression.kind {
            ExpressionKind::Null => (Node::Constant(Value::Null), Kind::Null),
            ExpressionKind::Bool(value) => (Node::Constant(Value::Bool(*value)), Kind::Bool),
            ExpressionKind::Int(value) => (Node::Constant(Value::Int(*value)), Kind::Int),
            ExpressionKind::Uint(value) => (Node::Constant(Value::Uint(*value)), Kind::Uint),
            ExpressionKind::Double(value) => (Node::Constant(Value::Double(*value)), Kind::Double),
            ExpressionKind::Text(text) => (Node::Constant(Value::text(text)), Kind::Text),
            ExpressionKind::Bytes(bytes) => (Node::Constant(Value::Bytes(bytes.as_slice().into())), Kind::Bytes),
            ExpressionKind::Name(name) => self.name(name, &expression.span),
            ExpressionKind::Select(field, operand) => self.select(field, operand),
            ExpressionKind::Call { receiver, name, arguments } => {
                self.call(receiver.as_deref(), name, arguments, &expression.span)
            }
            ExpressionKind::Unary(UnaryOperator::Not, operand) => {
                (Node::Not(Box::new(self.condition(operand, "the operand of `!`"))), Kind::Bool)
            }
            ExpressionKind::Unary(UnaryOperator::Negate, operand) => self.negate(operand, &expression.span),
            ExpressionKind::Binary(operator, left, right) => self.binary(*operator, left, right, &expression.span),
            ExpressionKind::And(operands) => (Node::And(self.conditions(operands, "each side of `&&`")), Kind::Bool),
            ExpressionKind::Or(operands) => (Node::Or(self.conditions(operands, "each side of `||`")), Kind::Bool),
            ExpressionKind::Choice(parts) => self.choice(parts, &expression.span),
            ExpressionKind::Index(operand, index) => self.index(operand, index, &expression.span),
            ExpressionKind::OptionalIndex(operand, index) => self.optional_index(operand, index, &expression.span),
            ExpressionKind::IfPresent(value) => self.if_present(value),
            ExpressionKind::List(items) => self.list(items),
            ExpressionKind::Map(entries) => self.map(entries),
        }
    }

    /// Checks a subexpression that must be a bool.
    fn condition(&mut self, expression: &Expression, position: &'static str) -> Node {
        let (node, kind) = self.part(expression);
        if !matches!(kind, Kind::Bool | Kind::Any) {
            self.report(expression.span.clone(), ProblemKind::NotBool { position, found: kind.to_string() });
        }
        node
    }

    fn conditions(&mut self, operands: &[Expression], position: &'static str) -> Box<[Node]> {
        operands.iter().map(|operand| self.condition(operand, position)).collect()
    }

    fn name(&mut self, name: &str, span: &Range<usize>) -> Part {
        if let Some(number) = self.variables.iter().rposition(|(variable, _)| variable == name) {
            return (Node::Variable(number), self.variables[number].1.clone());
        }
        if let Some(number) = self.parameters.iter().position(|(parameter, _)| parameter.as_ref() == name) {
            self.referenced.add(&Missing::one(number));
            return (Node::Parameter(number), self.parameters[number].1.clone());
        }
        if let Some(named) = self.type_named(name) {
            return named;
        }
        if self.is_full() {
            return (Node::Constant(Value::Null), Kind::Any);
        }
        let parameters = self.parameters.iter().map(|(parameter, _)| parameter.as_ref());
        let known = parameters.chain(self.variables.iter().map(|(variable, _)| variable.as_str()));
        let similar = similar(name, known).map(str::to_owned);
        self.refused(span, ProblemKind::UnknownName { name: name.to_owned(), similar })
    }

    fn select(&mut self, field: &Name, operand: &Expression) -> Part {
        if let Some(named) = self.qualified_type(field, operand) {
            return named;
        }
        let (node, kind) = self.part(operand);
        let Some(value) = field_kind(&kind) else {
            let problem = ProblemKind::NoFields { found: kind.to_string(), field: field.text.clone() };
            return self.refused(&field.span, problem);
        };
        let key = Node::Constant(Value::text(&field.text));
        (Node::Call(Function::Index, Box::new([node, key])), value)
    }

    fn choice(&mut self, [condition, first, second]: &[Expression; 3], span: &Range<usize>) -> Part {
        let condition = self.condition(condition, "the condition before `?`");
        let (first, one) = self.part(first);
        let (second, two) = self.part(second);
        if !one.agrees(&two) && !self.is_null_pair(&one, &two) {
            let problem = ProblemKind::Branches { first: one.to_string(), second: two.to_string() };
            return self.refused(span, problem);
        }
        (Node::Choice(Box::new([condition, first, second])), one.joined(&two))
    }

    fn list(&mut self, items: &[Expression]) -> Part {
        let mut element: Option<Kind> = None;
        let mut nodes = Vec::with_capacity(items.len());
        for item in items {
            let (node, kind) = self.part(item);
            element = Some(element.map_or_else(|| kind.clone(), |known| known.joined(&kind)));
            nodes.push(node);
        }
        let kind = Kind::list(element.unwrap_or(Kind::Any));
        if items.iter().any(optional::is_marked) {
            return (optional::list(items, nodes), kind);
        }
        let constants: Option<Vec<Value>> = nodes.iter().map(constant).map(Option::<&Value>::cloned).collect();
        match constants.map(Value::list) {
            Some(Ok(list)) => (Node::Constant(list), kind),
            _ => (Node::List(nodes.into()), kind),
        }
    }

    fn map(&mut self, entries: &[(Expression, Expression)]) -> Part {
        let mut kinds: Option<(Kind, Kind)> = None;
        let mut nodes = Vec::with_capacity(entries.len());
        for (key, value) in entries {
            let (key_node, key_kind) = self.part(key);
            let (value_node, value_kind) = self.part(value);
            if !matches!(key_kind, Kind::Any | Kind::Bool | Kind::Int | Kind::Uint | Kind::Text) {
                self.report(key.span.clone(), ProblemKind::BadKey { found: key_kind.to_string() });
            }
            kinds = Some(match kinds {
                Some((keys, values)) => (keys.joined(&key_kind), values.joined(&value_kind)),
                None => (key_kind, value_kind),
            });
            nodes.push((key_node, value_node));
        }
        let (keys, values) = kinds.unwrap_or((Kind::Any, Kind::Any));
        let is_marked = entries.iter().any(|(_, value)| optional::is_marked(value));
        (if is_marked { optional::map(entries, nodes) } else { Node::Map(nodes.into()) }, Kind::map(keys, values))
    }

    /// Returns whether one type is `null` and the other is one that CEL lets `null` stand in for.
    fn is_null_pair(&self, one: &Kind, two: &Kind) -> bool {
        let is_nullable =
            |kind: &Kind| matches!(kind, Kind::Timestamp | Kind::Duration | Kind::Address | Kind::Optional(_));
        self.edition >= Edition::V9
            && ((*one == Kind::Null && is_nullable(two)) || (*two == Kind::Null && is_nullable(one)))
    }

    fn report(&mut self, span: Range<usize>, kind: ProblemKind) {
        if !self.is_full() {
            self.problems.push(Problem { kind, span });
        }
    }

    /// Returns whether the limit on reported problems has been reached, after which diagnosis is skipped.
    fn is_full(&self) -> bool {
        self.problems.len() >= limit::PROBLEMS_MAX
    }

    /// Reports a problem and returns a placeholder that is compatible with every type.
    fn refused(&mut self, span: &Range<usize>, kind: ProblemKind) -> Part {
        self.report(span.clone(), kind);
        (Node::Constant(Value::Null), Kind::Any)
    }
}

/// Returns the type of the fields of `kind`, or `None` if it has no fields.
fn field_kind(kind: &Kind) -> Option<Kind> {
    match kind {
        Kind::Any => Some(Kind::Any),
        Kind::Map(entry) if entry.0.meets(&Kind::Text) => Some(entry.1.clone()),
        Kind::Optional(content) => field_kind(content).map(Kind::optional),
        _ => None,
    }
}

fn constant(node: &Node) -> Option<&Value> {
    match node {
        Node::Constant(value) => Some(value),
        Node::Parameter(_)
        | Node::Variable(_)
        | Node::And(_)
        | Node::Or(_)
        | Node::Not(_)
        | Node::Choice(_)
        | Node::Call(..)
        | Node::Matches(..)
        | Node::InRange(..)
        | Node::List(_)
        | Node::Map(_)
        | Node::Has(..)
        | Node::Loop(_) => None,
    }
}
