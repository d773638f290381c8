//! The names of types, which an expression can compare with the result of `type`.

use super::{Checker, Part};
use crate::edition::Edition;
use crate::kind::Kind;
use crate::syntax::{Expression, ExpressionKind, Name};
use crate::tree::Node;
use crate::value::Value;

const NAMES: [&str; 13] = [
    "bool",
    "bytes",
    "double",
    "google.protobuf.Duration",
    "google.protobuf.Timestamp",
    "int",
    "list",
    "map",
    "null_type",
    "optional_type",
    "string",
    "type",
    "uint",
];

impl Checker<'_> {
    /// Resolves the name of a type. A parameter or variable with the same name takes precedence.
    pub(super) fn type_named(&self, name: &str) -> Option<Part> {
        if self.edition < Edition::V9 {
            return None;
        }
        let name = NAMES.into_iter().find(|known| *known == name)?;
        Some((Node::Constant(Value::Type(name)), Kind::Type))
    }

    /// Resolves a name such as `google.protobuf.Timestamp`, which is parsed as a selection of fields.
    pub(super) fn qualified_type(&self, field: &Name, operand: &Expression) -> Option<Part> {
        let ExpressionKind::Select(package, root) = &operand.kind else { return None };
        let ExpressionKind::Name(root) = &root.kind else { return None };
        let is_declared = self.parameters.iter().any(|(name, _)| **name == **root)
            || self.variables.iter().any(|(name, _)| name == root);
        if is_declared { None } else { self.type_named(&format!("{root}.{}.{}", package.text, field.text)) }
    }
}
