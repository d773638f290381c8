//! The templates that give new users and groups their objects.

use std::collections::BTreeSet;

use portcullis_identity::template::{FillError, Malformed, Template};
use portcullis_machine::idp::{Kind, ScimSettings};
use portcullis_model::{Label, Object, ObjectKey, TypeName, escape_id, limit};
use portcullis_scim::{Document, ErrorType};

use crate::{Error, error};

#[derive(Debug, thiserror::Error)]
pub(crate) enum TemplateError {
    #[error("the template is longer than {} bytes: shorten it", limit::ID_BYTES_MAX)]
    TooLong,
    #[error("the template `{text}` needs a placeholder, and may have only {{{}}}", .allowed.join("}, {"))]
    Placeholders { text: String, allowed: &'static [&'static str] },
    #[error(transparent)]
    Malformed(#[from] Malformed),
}

/// Refuses settings under which users or groups cannot be told apart.
pub(crate) fn check(settings: &ScimSettings) -> Result<(), Error> {
    if object_type(settings, Kind::User)? == object_type(settings, Kind::Group)? {
        return Err(error::invalid("settings.group", "users and groups have the same type: give each its own"));
    }
    Ok(())
}

pub(super) fn object_type(settings: &ScimSettings, kind: Kind) -> Result<TypeName, Error> {
    let sample = template(settings, kind)?.fill(|_| Some("0"));
    sample.map(|object| object.object_type).map_err(|problem| error::invalid(field(kind), &problem.to_string()))
}

pub(super) fn object(settings: &ScimSettings, kind: Kind, id: &str, document: &Document) -> Result<Object, Error> {
    let template = template(settings, kind)?;
    template.fill(|placeholder| value(id, document, placeholder)).map_err(|problem| {
        let problem = match problem {
            FillError::Missing { placeholder } | FillError::Empty { placeholder } => {
                format!("`{placeholder}` is missing: send it")
            }
            other => other.to_string(),
        };
        ErrorType::InvalidValue.with(format!("the {kind} cannot be named `{template}`, because {problem}")).into()
    })
}

/// Returns the name that the template gives a user today, and the one for its attributes in lower case.
pub(super) fn user_names(settings: &ScimSettings, id: &Label, document: &Document) -> BTreeSet<Object> {
    let Ok(template) = template(settings, Kind::User) else { return BTreeSet::new() };
    let given = |placeholder: &str| value(id.as_str(), document, placeholder);
    let lowered: Vec<_> = template
        .placeholders()
        .filter_map(|placeholder| Some((placeholder, given(placeholder)?.to_lowercase())))
        .collect();
    let lower =
        |placeholder: &str| lowered.iter().find(|(name, _)| *name == placeholder).map(|(_, value)| value.as_str());
    [template.fill(given), template.fill(lower)].into_iter().flatten().collect()
}

/// Returns an object in lower case, if that differs from it.
pub(super) fn lower_case(object: &Object) -> Option<Object> {
    let text = object.key.unescape();
    let lower = Some(text.to_lowercase()).filter(|lower| *lower != text)?;
    Some(Object { object_type: object.object_type.clone(), key: ObjectKey::new(&escape_id(&lower)).ok()? })
}

fn value<'a>(id: &'a str, document: &'a Document, placeholder: &str) -> Option<&'a str> {
    match placeholder {
        "id" => Some(id),
        "email" => document.email(),
        name => document.text(name),
    }
}

fn template(settings: &ScimSettings, kind: Kind) -> Result<Template, Error> {
    let (text, allowed): (_, &[&str]) = match kind {
        Kind::User => (&settings.users, &["userName", "externalId", "email", "id"]),
        Kind::Group => (&settings.groups, &["displayName", "externalId", "id"]),
    };
    parse(text, allowed).map_err(|problem| error::invalid(field(kind), &problem.to_string()))
}

fn field(kind: Kind) -> &'static str {
    if kind == Kind::User { "settings.user" } else { "settings.group" }
}

/// Parses a template that has a placeholder, and only the given ones.
pub(crate) fn parse(text: &str, allowed: &'static [&'static str]) -> Result<Template, TemplateError> {
    if text.len() > limit::ID_BYTES_MAX {
        return Err(TemplateError::TooLong);
    }
    let template = text.parse::<Template>()?;
    if template.placeholders().next().is_none()
        || template.placeholders().any(|placeholder| !allowed.contains(&placeholder))
    {
        return Err(TemplateError::Placeholders { text: text.to_owned(), allowed });
    }
    Ok(template)
}
