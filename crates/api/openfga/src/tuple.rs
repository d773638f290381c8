//! Converts tuples to relationships and back, and checks them against a model.

use portcullis_machine::command::{allows_subject, check_tuple};
use portcullis_model::{
    CaveatUse, Context, KEPT, Object, ObjectKey, Qualifier, RelationName, Relationship, Subject, Tuple, TypeName, Value,
};
use portcullis_schema::Schema;
use portcullis_wire::authzed;
use portcullis_wire::openfga::{Struct, v1};

use crate::{Code, Error, name};

/// The limit on the context of a call, as JSON. OpenFGA limits only the message, to about 600 KB.
const CONTEXT_BYTES_MAX: usize = 1_024 * 1_024;

/// Parses `type:id`.
pub fn object(text: &str) -> Result<Object, Error> {
    let malformed = || Code::Validation.error(format!("`{text:.300}` is not an object: give `type:id`"));
    let (object_type, id) = text.split_once(':').filter(|(_, id)| *id != "*").ok_or_else(malformed)?;
    if text.contains(|letter: char| letter.is_control() || letter == '#' || letter == ' ') || id.contains(':') {
        return Err(malformed());
    }
    let key =
        ObjectKey::escape(id).map_err(|problem| Code::Validation.error(format!("in `{text:.300}`: {problem}")))?;
    Ok(Object { object_type: name::native(object_type).ok_or_else(malformed)?, key })
}

/// Parses `type:id`, `type:id#relation` or `type:*`.
pub fn user(text: &str) -> Result<Subject, Error> {
    let parsed = match text.split_once('#') {
        None => match text.strip_suffix(":*") {
            Some(object_type) if !object_type.contains(':') => name::native(object_type).map(Subject::Wildcard),
            // It may be well formed and too long, which has its own message.
            _ if text.split(':').count() == 2 && !text.contains(' ') => Some(Subject::Object(object(text)?)),
            _ => None,
        },
        Some(_) if text.split_once(':').is_some_and(|(_, rest)| rest.contains('*')) => None,
        Some((_, relation)) if relation.contains([':', '#', ' ']) => None,
        Some((of, relation)) => {
            let parts = object(of).ok().zip(name::native(relation));
            parts.map(|(object, relation)| Subject::Userset { object, relation })
        }
    };
    parsed.ok_or_else(|| {
        Code::Validation.error(format!("`{text:.300}` is not a user: give `type:id`, `type:id#relation` or `type:*`"))
    })
}

/// Parses a tuple key without a model.
pub fn relationship(user_text: &str, relation: &str, object_text: &str) -> Result<Relationship, Error> {
    let subject = user(user_text)?;
    let resource = object(object_text)?;
    let malformed = || Code::Validation.error(format!("`{relation:.80}` is not a relation: give one of the model's"));
    Ok(Relationship { resource, relation: name::native(relation).ok_or_else(malformed)?, subject })
}

/// Parses a tuple key whose types and relations the model must define.
pub fn known(model: &Schema, user: &str, relation: &str, object: &str) -> Result<Relationship, Error> {
    let parsed = relationship(user, relation, object)?;
    check_user(model, &parsed.subject)?;
    check_relation(model, &parsed.resource.object_type, Some(&parsed.relation))
        .map_err(|it| it.coded(Code::Validation))?;
    Ok(parsed)
}

/// Checks that the model defines the type and the relation of a user.
pub fn check_user(model: &Schema, user: &Subject) -> Result<(), Error> {
    let checked = match user {
        Subject::Object(Object { object_type, .. }) | Subject::Wildcard(object_type) => {
            check_relation(model, object_type, None)
        }
        Subject::Userset { object, relation } => check_relation(model, &object.object_type, Some(relation)),
    };
    checked.map_err(|error| error.coded(Code::Validation))
}

/// Returns a type that the model defines, and one of its relations unless that is empty.
pub fn defined(model: &Schema, object_type: &str, relation: &str) -> Result<(TypeName, Option<RelationName>), Error> {
    let ours = name::native(object_type).ok_or_else(|| type_not_found(object_type))?;
    check_relation(model, &ours, None)?;
    let named =
        (!relation.is_empty()).then(|| name::native(relation).ok_or_else(|| relation_not_found(object_type, relation)));
    let relation = named.transpose()?;
    check_relation(model, &ours, relation.as_ref())?;
    Ok((ours, relation))
}

/// Parses a tuple that the model must allow. A wrong condition is a `Validation` error, and any other an `InvalidTuple`.
pub fn allowed(model: &Schema, key: &v1::TupleKey) -> Result<Tuple, Error> {
    let invalid = |code: Code, problem: &dyn std::fmt::Display| {
        code.error(format!("invalid tuple `{:.300}#{}@{:.300}`: {problem}", key.object, key.relation, key.user))
    };
    let relationship =
        known(model, &key.user, &key.relation, &key.object).map_err(|it| invalid(Code::InvalidTuple, &it))?;
    if !allows_subject(model, &relationship) {
        let problem = "the model does not allow this kind of user in the relation: add it to the type restrictions";
        return Err(invalid(Code::InvalidTuple, &problem));
    }
    let qualifier = qualifier(key).map_err(|problem| invalid(Code::Validation, &problem))?;
    let tuple = Tuple { relationship, qualifier };
    check_tuple(model, &tuple).map_err(|refusal| invalid(Code::Validation, &refusal))?;
    Ok(tuple)
}

/// Parses the condition of a tuple.
pub fn qualifier(key: &v1::TupleKey) -> Result<Qualifier, Error> {
    let Some(condition) = &key.condition else { return Ok(Qualifier::default()) };
    let unknown = || Code::Validation.error(format!("the condition `{}` is not in the model", condition.name));
    let name = respelled(&condition.name, name::escape).parse().map_err(|_| unknown())?;
    Ok(Qualifier {
        caveat: Some(CaveatUse { name, context: plain_context(condition.context.as_ref())? }),
        expires: None,
    })
}

/// Changes the spelling of a condition's name, but not that of the mark [`KEPT`] before it.
fn respelled(name: &str, spell: fn(&str) -> std::borrow::Cow<'_, str>) -> String {
    match name.split_once('/') {
        Some((KEPT, own)) => format!("{KEPT}/{}", spell(own)),
        _ => spell(name).into_owned(),
    }
}

/// Parses the context of a request.
pub fn context(given: Option<&Struct>) -> Result<Context, Error> {
    authzed::context_within("context", given, CONTEXT_BYTES_MAX)
        .map_err(|problem| Code::Validation.error(problem.to_string()))
}

/// Refuses a context that is too long to be stored.
pub fn check_stored(context: &Context) -> Result<(), Error> {
    Context::new(context.fields().clone()).map(drop).map_err(|problem| Code::Validation.error(problem.to_string()))
}

/// Like [`context`], where OpenFGA refuses control characters.
pub fn plain_context(given: Option<&Struct>) -> Result<Context, Error> {
    let context = context(given)?;
    if context.fields().iter().any(|(name, value)| name.contains(char::is_control) || has_control(value)) {
        return Err(Code::Validation.error("the context contains a control character: remove it"));
    }
    Ok(context)
}

pub fn object_text(object_type: &TypeName, id: &ObjectKey) -> String {
    [&name::unescape(object_type.as_str()), ":", &id.unescape()].concat()
}

pub fn user_text(user: &Subject) -> String {
    match user {
        Subject::Object(object) => object_text(&object.object_type, &object.key),
        Subject::Userset { object, relation } => {
            format!("{}#{}", object_text(&object.object_type, &object.key), name::unescape(relation.as_str()))
        }
        Subject::Wildcard(object_type) => format!("{}:*", name::unescape(object_type.as_str())),
    }
}

/// Returns a tuple as the store's callers write it.
pub fn text(relationship: &Relationship) -> String {
    let Relationship { resource, relation, subject } = relationship;
    let object = object_text(&resource.object_type, &resource.key);
    format!("{object}#{}@{}", name::unescape(relation.as_str()), user_text(subject))
}

pub fn key(Tuple { relationship, qualifier }: &Tuple) -> v1::TupleKey {
    v1::TupleKey {
        user: user_text(&relationship.subject),
        relation: name::unescape(relationship.relation.as_str()).into_owned(),
        object: object_text(&relationship.resource.object_type, &relationship.resource.key),
        condition: qualifier.caveat.as_ref().map(|caveat| v1::RelationshipCondition {
            name: respelled(caveat.name.as_str(), name::unescape),
            context: Some(authzed::struct_of(&caveat.context)),
        }),
    }
}

fn check_relation(model: &Schema, object_type: &TypeName, relation: Option<&RelationName>) -> Result<(), Error> {
    let type_name = || name::unescape(object_type.as_str());
    let definition = model.definition(object_type).ok_or_else(|| type_not_found(&type_name()))?;
    match relation.filter(|relation| definition.member(relation.as_str()).is_none()) {
        Some(unknown) => Err(relation_not_found(&type_name(), &name::unescape(unknown.as_str()))),
        None => Ok(()),
    }
}

fn type_not_found(name: &str) -> Error {
    Code::TypeNotFound.error(format!("type '{name}' not found: correct the name, or add it to the model"))
}

fn relation_not_found(object_type: &str, name: &str) -> Error {
    Code::RelationNotFound
        .error(format!("relation '{object_type}#{name}' not found: correct the name, or add it to the model"))
}

fn has_control(value: &Value) -> bool {
    match value {
        Value::Text(text) => text.contains(char::is_control),
        Value::List(items) => items.iter().any(has_control),
        Value::Map(fields) => fields.iter().any(|(name, value)| name.contains(char::is_control) || has_control(value)),
        Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_keep_their_text_and_their_meaning() {
        for (text, ours) in [
            ("user:anne@x.org", "user:anne@x.org"),
            ("user:a%2Fb", "user:a%252Fb"),
            ("user:a*", "user:a%2A"),
            ("user:Zoë", "user:Zo%C3%AB"),
            ("user:*", "user:*"),
            ("Team:a|b#is-in", "x___team:a|b#x__is_1in"),
        ] {
            let parsed = user(text).unwrap();
            assert_eq!((parsed.to_string().as_str(), user_text(&parsed).as_str()), (ours, text));
        }
        for text in ["", "*", "anne", ":a", "user:", "a:b:c", "a:b:*", "a:b c", "a:*#r", "a:b#", "a:b#r#s", "a:b\n"] {
            assert_eq!(user(text).unwrap_err().code, Code::Validation, "{text}");
        }
        assert!(object("doc:*").is_err() && object("doc:a#r").is_err());
    }
}
