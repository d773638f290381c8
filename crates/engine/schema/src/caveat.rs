//! Caveats: conditions that a relationship may carry.

pub(crate) mod scan;

use portcullis_caveat::Program;
pub use portcullis_caveat::Type as ParameterType;

use crate::location::Location;
use crate::name::CaveatName;

/// A named condition over typed parameters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Caveat {
    /// The name, which no definition shares.
    pub name: CaveatName,
    /// The doc comments.
    pub doc: Option<String>,
    pub parameters: Vec<Parameter>,
    /// The source of the CEL expression between the braces, trimmed of whitespace.
    pub expression: String,
    /// The source location of the name.
    pub location: Location,
    /// The exact source location of the expression.
    pub expression_location: Location,
    /// The compiled expression, or `None` if it is invalid.
    pub(crate) program: Option<Program>,
}

/// A parameter of a caveat.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Parameter {
    /// The name, which is a CEL identifier.
    pub name: String,
    pub parameter_type: ParameterType,
    /// The source location of the name.
    pub location: Location,
}

/// The parameter types that take no type argument.
pub(crate) const SIMPLE: [(&str, ParameterType); 10] = [
    ("any", ParameterType::Any),
    ("bool", ParameterType::Bool),
    ("string", ParameterType::String),
    ("int", ParameterType::Int),
    ("uint", ParameterType::Uint),
    ("double", ParameterType::Double),
    ("bytes", ParameterType::Bytes),
    ("duration", ParameterType::Duration),
    ("timestamp", ParameterType::Timestamp),
    ("ipaddress", ParameterType::IpAddress),
];

impl Caveat {
    /// Returns the compiled expression.
    pub fn program(&self) -> &Program {
        self.program.as_ref().expect("INVARIANT: the caveats of a sound schema compile")
    }

    pub fn parameter(&self, name: &str) -> Option<&Parameter> {
        self.parameters.iter().find(|parameter| parameter.name == name)
    }
}
