//! The type-checked expression tree, in which names are resolved to indexes and calls to functions.

use std::sync::Arc;

use crate::address::Range;
use crate::edition::Edition;
use crate::function::Function;
use crate::pattern::Pattern;
use crate::value::Value;

/// A node of a checked expression. The tree is no deeper than the syntax tree it was built from.
#[derive(Debug)]
pub(crate) enum Node {
    Constant(Value),
    /// A parameter, by index.
    Parameter(usize),
    /// A macro variable, indexed from the outermost enclosing macro.
    Variable(usize),
    And(Box<[Node]>),
    Or(Box<[Node]>),
    Not(Box<Node>),
    /// `{0} ? {1} : {2}`
    Choice(Box<[Node; 3]>),
    Call(Function, Box<[Node]>),
    /// `matches` with a constant pattern.
    Matches(Box<Node>, Box<Pattern>),
    /// `in_cidr` with a constant range.
    InRange(Box<Node>, Range),
    List(Box<[Node]>),
    Map(Box<[(Node, Node)]>),
    /// Whether a map has a key.
    Has(Box<Node>, Arc<str>),
    Loop(Box<Loop>),
}

/// A macro that iterates over the elements of a list, the keys of a map, or the content of an optional value.
#[derive(Debug)]
pub(crate) struct Loop {
    pub(crate) kind: LoopKind,
    pub(crate) range: Node,
    /// The filter of a three-argument `map`.
    pub(crate) filter: Option<Node>,
    pub(crate) body: Node,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoopKind {
    All,
    Exists,
    ExistsOne,
    Filter,
    Map,
    OptMap,
    OptFlatMap,
}

impl LoopKind {
    pub(crate) fn named(edition: Edition, name: &str) -> Option<Self> {
        Some(match name {
            "all" => Self::All,
            "exists" => Self::Exists,
            "exists_one" | "existsOne" => Self::ExistsOne,
            "filter" => Self::Filter,
            "map" => Self::Map,
            "optMap" if edition >= Edition::V9 => Self::OptMap,
            "optFlatMap" if edition >= Edition::V9 => Self::OptFlatMap,
            _ => return None,
        })
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::All => "all",
            Self::Exists => "exists",
            Self::ExistsOne => "exists_one",
            Self::Filter => "filter",
            Self::Map => "map",
            Self::OptMap => "optMap",
            Self::OptFlatMap => "optFlatMap",
        }
    }

    pub(crate) fn form(self) -> &'static str {
        match self {
            Self::All => "list.all(x, condition)",
            Self::Exists => "list.exists(x, condition)",
            Self::ExistsOne => "list.exists_one(x, condition)",
            Self::Filter => "list.filter(x, condition)",
            Self::Map => "list.map(x, result)` or `list.map(x, condition, result)",
            Self::OptMap => "optional.optMap(x, result)",
            Self::OptFlatMap => "optional.optFlatMap(x, optional)",
        }
    }
}
