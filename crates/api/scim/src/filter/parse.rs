//! The grammar of filters. It also accepts what Entra sends: unquoted strings, and `emails[type eq "work"].value eq "…"`.

use std::cmp::Ordering;

use portcullis_model::Timestamp;
use serde_json::Value;

use super::{Node, Operator};
use crate::path::{Path, Segment};
use crate::schema::{Access, Kind, Type};
use crate::{Error, ErrorType, value};

/// The maximum length of a filter, in bytes.
const BYTES_MAX: usize = 8 * 1_024;
/// The maximum nesting of parentheses and brackets.
const DEPTH_MAX: usize = 20;

struct Parser<'a> {
    kind: Kind,
    rest: &'a str,
    depth: usize,
}

/// Parses a whole filter. With `parent`, its paths name sub-attributes of that attribute.
pub(super) fn filter(kind: Kind, parent: Option<&Segment>, text: &str) -> Result<Node, Error> {
    if text.len() > BYTES_MAX {
        return Err(invalid(&format!("it has {} bytes, and the limit is {BYTES_MAX}: split it", text.len())));
    }
    let mut parser = Parser { kind, rest: text, depth: 0 };
    let node = parser.any(parent)?;
    if parser.rest.trim().is_empty() { Ok(node) } else { Err(parser.expected("`and`, `or` or the end")) }
}

impl<'a> Parser<'a> {
    fn any(&mut self, parent: Option<&Segment>) -> Result<Node, Error> {
        let mut nodes = vec![self.all(parent)?];
        while self.keyword("or") {
            nodes.push(self.all(parent)?);
        }
        Ok(if nodes.len() == 1 { nodes.remove(0) } else { Node::Any(nodes) })
    }

    fn all(&mut self, parent: Option<&Segment>) -> Result<Node, Error> {
        let mut nodes = vec![self.term(parent)?];
        while self.keyword("and") {
            nodes.push(self.term(parent)?);
        }
        Ok(if nodes.len() == 1 { nodes.remove(0) } else { Node::All(nodes) })
    }

    fn term(&mut self, parent: Option<&Segment>) -> Result<Node, Error> {
        let is_negated = self.keyword("not");
        if self.symbol('(') {
            let inner = self.nested(parent, ')')?;
            return Ok(if is_negated { Node::Not(Box::new(inner)) } else { inner });
        }
        if is_negated {
            return Err(self.expected("`(` after `not`"));
        }
        let path = self.path(parent)?;
        if parent.is_some() || !self.symbol('[') {
            return self.condition(path);
        }
        let mut inner = self.nested(Some(path.last()), ']')?;
        if let Some(rest) = self.rest.strip_prefix('.') {
            self.rest = rest;
            let part = self.path(Some(path.last()))?;
            inner = Node::All(vec![inner, self.condition(part)?]);
        }
        Ok(Node::Within(path, Box::new(inner)))
    }

    fn nested(&mut self, parent: Option<&Segment>, end: char) -> Result<Node, Error> {
        self.depth += 1;
        if self.depth > DEPTH_MAX {
            return Err(invalid(&format!("it is nested more than {DEPTH_MAX} levels deep: simplify it")));
        }
        let node = self.any(parent)?;
        self.depth -= 1;
        if self.symbol(end) { Ok(node) } else { Err(self.expected(&format!("`{end}`"))) }
    }

    fn path(&mut self, parent: Option<&Segment>) -> Result<Path, Error> {
        let name = self.word();
        if name.is_empty() {
            return Err(self.expected("an attribute"));
        }
        let path = match parent {
            Some(parent) => parent.part(name).map(|segment| Path(vec![segment])),
            None => Path::resolve(self.kind, name, false),
        };
        let path = path.filter(|path| path.last().attribute.is_none_or(|last| last.access != Access::WriteOnly));
        path.ok_or_else(|| invalid(&format!("`{name:.100}` is not an attribute that can be searched: see `/Schemas`")))
    }

    fn condition(&mut self, mut path: Path) -> Result<Node, Error> {
        let name = self.word().to_ascii_lowercase();
        let operator = match name.as_str() {
            "pr" => return Ok(Node::Present(path)),
            "eq" | "ne" => Operator::Equal,
            "co" => Operator::Contains,
            "sw" => Operator::StartsWith,
            "ew" => Operator::EndsWith,
            "gt" | "ge" => Operator::Ordered(Ordering::Greater, name == "ge"),
            "lt" | "le" => Operator::Ordered(Ordering::Less, name == "le"),
            _ => return Err(invalid(&format!("`{name:.40}` is not one of eq, ne, co, sw, ew, gt, ge, lt, le, pr"))),
        };
        let node = match self.operand(path.last())? {
            None if operator == Operator::Equal => Node::Not(Box::new(Node::Present(path))),
            operand => {
                // A complex attribute is compared by its value.
                let value = path.last().attribute.and_then(|_| path.last().part("value"));
                path.0.extend(value);
                let operand = operand.and_then(|operand| suitable(path.last(), operator, operand));
                let unsuitable =
                    || invalid(&format!("`{}` cannot be compared by `{name}` with this value", path.last().name));
                let operand = operand.ok_or_else(unsuitable)?;
                Node::Compare(path, operator, operand)
            }
        };
        Ok(if name == "ne" { Node::Not(Box::new(node)) } else { node })
    }

    /// Parses a value. Returns `None` for `null`.
    fn operand(&mut self, segment: &Segment) -> Result<Option<Value>, Error> {
        self.rest = self.rest.trim_start();
        if self.rest.starts_with('"') {
            let mut strings = serde_json::Deserializer::from_str(self.rest).into_iter::<Value>();
            let text = strings.next().and_then(Result::ok).ok_or_else(|| self.expected("a JSON string"))?;
            self.rest = &self.rest[strings.byte_offset()..];
            return Ok(Some(text));
        }
        match self.word() {
            "" => Err(self.expected("a value")),
            "null" => Ok(None),
            word if segment.attribute.is_some() => Ok(Some(word.into())),
            word => Ok(Some(serde_json::from_str(word).unwrap_or_else(|_| word.into()))),
        }
    }

    fn word(&mut self) -> &'a str {
        let rest = self.rest.trim_start();
        let end = rest.find(|next: char| next.is_whitespace() || "()[]\"".contains(next)).unwrap_or(rest.len());
        self.rest = &rest[end..];
        &rest[..end]
    }

    fn keyword(&mut self, expected: &str) -> bool {
        let before = self.rest;
        let is_next = self.word().eq_ignore_ascii_case(expected);
        if !is_next {
            self.rest = before;
        }
        is_next
    }

    fn symbol(&mut self, expected: char) -> bool {
        let after = self.rest.trim_start().strip_prefix(expected);
        self.rest = after.unwrap_or(self.rest);
        after.is_some()
    }

    fn expected(&self, what: &str) -> Error {
        match self.rest.trim() {
            "" => invalid(&format!("it ends where {what} is expected")),
            rest => invalid(&format!("{what} is expected at `{rest:.40}`")),
        }
    }
}

/// Converts an operand to the type of its attribute, if the comparison is defined.
fn suitable(segment: &Segment, operator: Operator, operand: Value) -> Option<Value> {
    let Some(attribute) = segment.attribute else { return Some(operand) };
    match (attribute.of, operator) {
        (Type::Boolean, Operator::Equal) => value::boolean(&operand).map(Value::Bool),
        (Type::Time, Operator::Equal | Operator::Ordered(..)) => {
            operand.as_str()?.parse::<Timestamp>().is_ok().then_some(operand)
        }
        (Type::Text | Type::Choice(_) | Type::Reference(_), _) | (Type::Binary, Operator::Equal) => Some(operand),
        (Type::Boolean | Type::Time | Type::Binary | Type::Complex(_), _) => None,
    }
}

fn invalid(problem: &str) -> Error {
    ErrorType::InvalidFilter.with(format!("the filter is invalid: {problem}"))
}
