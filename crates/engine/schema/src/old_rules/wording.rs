//! The diagnostics in the wording of cluster version 8.
//!
//! Log entries up to that version store this text in the hashed state, so every later build must reproduce it when it
//! applies such an entry. The `Display` implementations are not used for those entries and can be reworded.
//!
//! INVARIANT: no text in this file changes. The recorded logs in `tests/releases` are replayed to check it.

use portcullis_caveat::Edition;
use portcullis_model::{NameError, unicode};

use crate::problem::{ProblemKind, Problems};

const FEATURES: &str = "expiration, import, partial, self, typechecking";
const SIMPLE_TYPES: &str = "any, bool, string, int, uint, double, bytes, duration, timestamp, ipaddress";

pub(crate) fn problems(problems: &Problems) -> String {
    let mut parts: Vec<String> =
        problems.iter().map(|one| format!("{}\n{}", problem(&one.kind), one.excerpt)).collect();
    if problems.more() {
        parts.push(format!("and more: only the first {} are shown", parts.len()));
    }
    parts.join("\n\n")
}

#[expect(clippy::too_many_lines, reason = "one arm for each kind")]
fn problem(kind: &ProblemKind) -> String {
    match kind {
        ProblemKind::TextTooLong { length, max } => format!("the schema is {length} bytes long: the most is {max}"),
        ProblemKind::UnexpectedCharacter { found } => {
            format!("`{}` means nothing here: remove it", unicode::escape(*found))
        }
        ProblemKind::UnterminatedComment => "this comment does not end: close it by `*/`".to_owned(),
        ProblemKind::Unexpected { found, expected } => format!("found {found}, expected {expected}"),
        ProblemKind::ReservedWord { word } => format!("`{word}` is a word of the language: choose another name"),
        ProblemKind::BadName(error) => name(error),
        ProblemKind::NestedTooDeep { max } => format!(
            "this expression is nested more than {max} levels deep: move parts of it into permissions of their own"
        ),
        ProblemKind::TooManyArrows { max } => {
            format!("more than {max} arrows in a row: go part of the way in a permission of the type on the way")
        }
        ProblemKind::TooLarge { what, max } => {
            format!("the schema has more than {max} {what}: split it, or spread and follow fewer types")
        }
        ProblemKind::UnknownFeature { name } => format!("`use {name}` is unknown: there are {FEATURES}"),
        ProblemKind::LateUse { name } => {
            format!("`use {name}` comes too late: move it above the first definition or caveat")
        }
        ProblemKind::DuplicateUse { name } => format!("`use {name}` is there already: remove this one"),
        ProblemKind::NotInUse { what, feature } => {
            format!("{what} has to be switched on: add `use {feature}` at the top")
        }
        ProblemKind::Import => {
            "there are no files to import from here: send the compiled text, which `zed schema compile` prints"
                .to_owned()
        }
        ProblemKind::Decorator => "`@` introduces nothing in this language: remove it".to_owned(),
        ProblemKind::UnknownType { name, similar } => {
            format!("type `{name}` is not defined: {}", remedy(similar.as_deref(), "define it"))
        }
        ProblemKind::UnknownMember { object_type, name, similar } => {
            format!("`{object_type}` has no relation or permission `{name}`: {}", remedy(similar.as_deref(), "add it"))
        }
        ProblemKind::UnknownCaveat { name, similar } => {
            format!("caveat `{name}` is not defined: {}", remedy(similar.as_deref(), "define it"))
        }
        ProblemKind::UnknownPartial { name, similar } => {
            format!("partial `{name}` is not defined: {}", remedy(similar.as_deref(), "define it"))
        }
        ProblemKind::DuplicateName { name } => {
            format!("`{name}` is the name of another definition, partial or caveat: rename one of them")
        }
        ProblemKind::DuplicateMember { object_type, name } => {
            format!("`{object_type}` has another relation or permission `{name}`: rename one of them")
        }
        ProblemKind::DuplicateSubject { relation, subject } => {
            format!("`{relation}` allows `{subject}` already: remove this one")
        }
        ProblemKind::DuplicateParameter { caveat, name } => {
            format!("caveat `{caveat}` has another parameter `{name}`: rename one of them")
        }
        ProblemKind::EmptyRelation { name } => {
            format!("relation `{name}` allows no subjects: name a type after `:`, as in `relation {name}: user`")
        }
        ProblemKind::EmptyPermission { name } => {
            format!("permission `{name}` is computed from nothing: write an expression after `=`, or `nil` for nobody")
        }
        ProblemKind::ArrowOverPermission { object_type, name } => format!(
            "`{name}` is a permission of `{object_type}`, and an arrow follows relations only: name a relation before it"
        ),
        ProblemKind::ArrowOverWildcard { relation, wildcard, via } => format!(
            "`{relation}` allows `{wildcard}:*`{}, and an arrow cannot follow all objects of a type: \
             keep wildcards in a relation of their own",
            by(via.as_ref())
        ),
        ProblemKind::UsersetOfWildcard { userset, wildcard, via } => format!(
            "`{userset}` allows `{wildcard}:*`{}, and a userset must not hold all objects of a type: \
             keep wildcards in a relation of their own, or allow `{wildcard}:*` here",
            by(via.as_ref())
        ),
        ProblemKind::CyclicPermission { cycle } => format!(
            "a permission cannot be computed from itself: {}: take one of them out of the circle",
            cycle.join(" -> ")
        ),
        ProblemKind::CyclicPartial { cycle } => {
            format!("a partial cannot be made of itself: {}: take one of them out of the circle", cycle.join(" -> "))
        }
        ProblemKind::UndeclaredTypes { name, types } => format!(
            "`{name}` may hold for {}, which it does not declare: declare it, or change the expression",
            list(types)
        ),
        ProblemKind::TypesTooLarge { max } => format!(
            "checking the declared types takes more than {max} steps: declare fewer, or leave out `use typechecking`"
        ),
        ProblemKind::NoParameters { name } => {
            format!("caveat `{name}` has no parameters, so it is always the same: add one that it looks at")
        }
        ProblemKind::UnusedParameter { caveat, name } => {
            format!("caveat `{caveat}` does not use its parameter `{name}`: use it, or remove it")
        }
        ProblemKind::UnknownParameterType { name } => {
            format!("`{name}` is no type of a parameter: there are {SIMPLE_TYPES}, list<type> and map<type>")
        }
        ProblemKind::ParameterTypeArguments { name, expected } => format!("`{name}` takes {expected}"),
        ProblemKind::ParameterTooDeep { max } => {
            format!("the type of a parameter is nested more than {max} levels deep: use `any` within")
        }
        ProblemKind::BadParameterName { name, max } => format!(
            "`{name}` is not a valid parameter: give letters, digits and `_`, no digit first, at most {max} bytes"
        ),
        ProblemKind::EmptyCaveat { name } => {
            format!("caveat `{name}` has no expression: write a condition between the braces")
        }
        // This does not occur in version 8.
        ProblemKind::GrantedExcluded { .. } | ProblemKind::BadContainers { .. } => kind.to_string(),
        ProblemKind::Caveat(kind) => kind.message(Edition::V8),
        ProblemKind::UnterminatedCaveat { name } => format!(
            "the expression of caveat `{name}` does not end: close what is open in it, and then the caveat by `}}`"
        ),
    }
}

fn name(error: &NameError) -> String {
    match error {
        NameError::Empty { kind, expected } => format!("{kind} is empty: give {expected}"),
        NameError::TooLong { kind, value, length, most: max } => {
            let start: String = value.chars().take(40).collect();
            format!("{kind} `{start}…` is {length} bytes long: the most is {max}")
        }
        NameError::Malformed { kind, value, expected } => format!("`{value}` is not a valid {kind}: give {expected}"),
    }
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
