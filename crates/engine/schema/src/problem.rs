//! Compile errors in schemas, with their location and remedy.

use std::fmt;
use std::ops::Range;

use portcullis_caveat::Edition;
use portcullis_model::{NameError, unicode};

use crate::excerpt::Excerpt;
use crate::limit;
use crate::old_rules::{phrases, wording};

/// A compile error. Correct the schema and compile it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: ProblemKind,
    /// The byte range in the source. May be empty.
    pub span: Range<usize>,
    /// The one-based line of the start.
    pub line: usize,
    /// The one-based column of the start, in characters.
    pub column: usize,
    pub(crate) excerpt: Excerpt,
}

/// All compile errors found in one pass, in source order. Never empty.
///
/// `Display` prints each with its source line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problems {
    pub(crate) problems: Vec<Problem>,
    /// Whether reporting stopped at `limit::PROBLEMS_MAX`.
    pub(crate) more: bool,
}

/// The kinds of compile error. `Display` prints the problem and its remedy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProblemKind {
    /// The text is longer than `limit::TEXT_BYTES_MAX` and was not parsed.
    #[error("the schema is {length} bytes long: the maximum is {max}")]
    TextTooLong { length: usize, max: usize },
    #[error("unexpected character `{}`: remove it", unicode::escape(*.found))]
    UnexpectedCharacter { found: char },
    #[error("unterminated comment: close it with `*/`")]
    UnterminatedComment,
    #[error("found {found}, expected {expected}")]
    Unexpected { found: String, expected: &'static str },
    #[error("`{word}` is a reserved word: choose another name")]
    ReservedWord { word: String },
    /// A name is malformed or too long.
    #[error(transparent)]
    BadName(#[from] NameError),
    /// An expression is deeper than `limit::NESTING_MAX`.
    #[error("this expression is nested more than {max} levels deep: move parts of it into separate permissions")]
    NestedTooDeep { max: usize },
    /// An arrow is longer than `limit::ARROWS_MAX`.
    #[error("more than {max} chained arrows: move part of the chain into a permission of an intermediate type")]
    TooManyArrows { max: usize },
    /// The schema exceeds `limit::MENTIONS_MAX` after partials are expanded, or has more than `limit::REFERENCES_MAX`
    /// references.
    #[error("the schema has more than {max} {what}: use fewer partials and arrows, or split it")]
    TooLarge {
        /// The quantity that exceeds its limit.
        what: &'static str,
        max: usize,
    },

    #[error("`use {name}` is unknown: the features are {}", crate::parse::features(Edition::LATEST).filter(|feature| *feature != "openfga").collect::<Vec<_>>().join(", "))]
    UnknownFeature {
        /// The word after `use`.
        name: String,
    },
    #[error("`use {name}` comes too late: move it above the first definition or caveat")]
    LateUse {
        /// The word after `use`.
        name: String,
    },
    #[error("duplicate `use {name}`: remove this one")]
    DuplicateUse {
        /// The word after `use`.
        name: String,
    },
    /// A feature is used without its `use` directive.
    #[error("{what} is not enabled: add `use {feature}` at the top")]
    NotInUse {
        /// The construct that needs the feature.
        what: &'static str,
        /// The word after `use`.
        feature: &'static str,
    },
    /// An `import`, which cannot be resolved without a file system.
    #[error("imports cannot be resolved here: send the output of `portcullis schema fmt`")]
    Import,
    #[error("`@` decorators are not supported: remove it")]
    Decorator,

    #[error("type `{name}` is not defined: {}", remedy(.similar.as_deref(), "define it"))]
    UnknownType { name: String, similar: Option<String> },
    #[error("`{object_type}` has no relation or permission `{name}`: {}", remedy(.similar.as_deref(), "add it"))]
    UnknownMember { object_type: String, name: String, similar: Option<String> },
    #[error("caveat `{name}` is not defined: {}", remedy(.similar.as_deref(), "define it"))]
    UnknownCaveat { name: String, similar: Option<String> },
    #[error("partial `{name}` is not defined: {}", remedy(.similar.as_deref(), "define it"))]
    UnknownPartial { name: String, similar: Option<String> },
    #[error("`{name}` is the name of another definition, partial or caveat: rename one of them")]
    DuplicateName { name: String },
    #[error("`{object_type}` has another relation or permission `{name}`: rename one of them")]
    DuplicateMember { object_type: String, name: String },
    #[error("`{relation}` already allows `{subject}`: remove this one")]
    DuplicateSubject {
        relation: String,
        /// The subject as written.
        subject: String,
    },
    #[error("caveat `{caveat}` has another parameter `{name}`: rename one of them")]
    DuplicateParameter { caveat: String, name: String },

    #[error("relation `{name}` allows no subjects: name a type after `:`, as in `relation {name}: user`")]
    EmptyRelation { name: String },
    #[error("permission `{name}` has no expression: write one after `=`, or `nil` for no subjects")]
    EmptyPermission { name: String },
    #[error("`{name}` is a permission of `{object_type}`, and an arrow can follow only relations: use a relation")]
    ArrowOverPermission {
        /// The definition.
        object_type: String,
        name: String,
    },
    #[error("`{relation}` allows `{wildcard}:*`{}, and an arrow cannot follow all objects of a type: \
             keep wildcards in a separate relation", by(.via.as_ref()))]
    ArrowOverWildcard {
        relation: String,
        wildcard: String,
        /// The relation that the wildcard comes from, if it is allowed indirectly.
        via: Option<String>,
    },
    /// A userset refers to a relation that allows a wildcard.
    #[error("`{userset}` allows `{wildcard}:*`{}, and a userset cannot contain all objects of a type: \
             keep wildcards in a separate relation, or allow `{wildcard}:*` here", by(.via.as_ref()))]
    UsersetOfWildcard {
        userset: String,
        wildcard: String,
        /// The relation that the wildcard comes from, if it is allowed indirectly.
        via: Option<String>,
    },
    #[error("a permission cannot be computed from itself: {}: break the cycle", .cycle.join(" -> "))]
    CyclicPermission {
        /// The permissions in the cycle, with the first repeated at the end.
        cycle: Vec<String>,
    },
    #[error("a partial cannot include itself: {}: break the cycle", .cycle.join(" -> "))]
    CyclicPartial {
        /// The partials in the cycle, with the first repeated at the end.
        cycle: Vec<String>,
    },
    #[error("`{name}` may hold for {}, which it does not declare: declare it, or change the expression", list(.types))]
    UndeclaredTypes { name: String, types: Vec<String> },
    /// Checking the declared types would take too long.
    #[error("checking the declared types takes more than {max} steps: declare fewer, or remove `use typechecking`")]
    TypesTooLarge {
        /// The limit in steps.
        max: usize,
    },

    #[error("caveat `{name}` has no parameters, so its result is constant: add a parameter and use it")]
    NoParameters { name: String },
    #[error("caveat `{caveat}` does not use its parameter `{name}`: use it, or remove it")]
    UnusedParameter { caveat: String, name: String },
    #[error("`{name}` is not a parameter type: the types are {}, list<type> and map<type>", simple_types())]
    UnknownParameterType { name: String },
    /// A list or map has no type argument, or another type has one.
    #[error("`{name}` takes {expected}")]
    ParameterTypeArguments {
        name: String,
        /// A description of the expected type argument.
        expected: &'static str,
    },
    /// The type of a parameter is deeper than `limit::PARAMETER_NESTING_MAX`.
    #[error("the type of a parameter is nested more than {max} levels deep: use `any` for the inner levels")]
    ParameterTooDeep { max: usize },
    /// A parameter name is malformed or longer than `limit::PARAMETER_BYTES_MAX`.
    #[error(
        "`{name}` is not a valid parameter name: use at most {max} letters, digits and `_`, and do not start with a digit"
    )]
    BadParameterName { name: String, max: usize },
    #[error("caveat `{name}` has no expression: write a condition between the braces")]
    EmptyCaveat { name: String },
    /// The expression of a caveat does not compile.
    #[error("{0}")]
    Caveat(portcullis_caveat::ProblemKind),
    /// The body of a caveat has no closing brace.
    #[error(
        "the expression of caveat `{name}` is unterminated: close its strings and braces, and end the caveat with `}}`"
    )]
    UnterminatedCaveat { name: String },
    /// `granted` is on the right of a `-`, or in a permission that is.
    #[error("`granted` in `{name}` is excluded by a `-`, so a grant could remove access: exclude a relation instead")]
    GrantedExcluded {
        /// The permission that has the term.
        name: String,
    },
    #[error(
        "`{object_type}#portcullis_parent` {problem}: it must list relations of `{object_type}` that allow only plain objects, as in \
         `permission portcullis_parent = folder + org`, or `define portcullis_parent: folder or org` in OpenFGA"
    )]
    BadContainers { object_type: String, problem: String },
}

fn remedy(similar: Option<&str>, otherwise: &str) -> String {
    similar.map_or_else(|| otherwise.to_owned(), |similar| format!("{otherwise}, or did you mean `{similar}`?"))
}

fn by(via: Option<&String>) -> String {
    via.map_or_else(String::new, |via| format!(" through `{via}`"))
}

fn list(names: &[String]) -> String {
    names.iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

fn simple_types() -> String {
    crate::caveat::SIMPLE.map(|(word, _)| word).join(", ")
}

impl Problems {
    /// Returns the problems in source order, at most `limit::PROBLEMS_MAX`.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Problem> {
        self.problems.iter()
    }

    /// Returns whether reporting stopped early because there were too many problems.
    pub fn more(&self) -> bool {
        self.more
    }

    /// Returns the `Display` output in the wording of `edition`.
    pub fn message(&self, edition: Edition) -> String {
        if edition == Edition::V8 { wording::problems(&phrases::problems(self)) } else { self.to_string() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}: {}", self.line, self.column, self.kind)
    }
}

impl std::error::Error for Problem {}

impl fmt::Display for Problems {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, problem) in self.problems.iter().enumerate() {
            if index > 0 {
                f.write_str("\n\n")?;
            }
            write!(f, "{}\n{}", problem.kind, problem.excerpt)?;
        }
        if self.more {
            write!(f, "\n\nonly the first {} problems are shown", limit::PROBLEMS_MAX)?;
        }
        Ok(())
    }
}

impl std::error::Error for Problems {}
