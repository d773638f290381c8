//! The rules for single fields, which apply before a request is authorized or a model is read.

use std::ops::RangeInclusive;

use portcullis_model::{TenantId, Ulid};
use portcullis_wire::openfga::v1;

use crate::{Code, Error};

const TYPE_CHARS_MAX: usize = 254;
const RELATION_CHARS_MAX: usize = 50;
const OBJECT_CHARS: RangeInclusive<usize> = 2..=256;
const USER_BYTES_MAX: usize = 512;
const PAGE_DEFAULT: usize = 50;
const PAGE_MAX: usize = 100;
const CONTEXTUAL_MAX: usize = 100;

/// Returns the tenant of a store.
pub fn store_id(id: &str) -> Result<TenantId, Error> {
    Ok(ulid("store_id", id)?.as_str().parse().expect("INVARIANT: a ULID is a valid tenant name"))
}

/// Parses the model of a request, which may be left out.
pub fn model_id(id: &str) -> Result<Option<Ulid>, Error> {
    (!id.is_empty()).then(|| ulid("authorization_model_id", id)).transpose()
}

pub fn ulid(field: &str, id: &str) -> Result<Ulid, Error> {
    Ulid::new(id).map_err(|problem| Code::Validation.malformed(field, problem))
}

pub fn store_name(name: &str) -> Result<(), Error> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || is_space(letter) || ".-/^_&@".contains(letter);
    let problem = || format!("`{name:.80}`: give 3 to 64 letters, digits, spaces and `. - / ^ _ & @`");
    require((3..=64).contains(&name.len()) && name.chars().all(is_allowed), "name", problem)
}

pub fn type_name(field: &str, name: &str) -> Result<(), Error> {
    identifier(field, name, TYPE_CHARS_MAX).map_err(|error| error.coded(Code::TypePattern))
}

/// Checks the name of a relation, a condition, a parameter or a module.
pub fn name(field: &str, name: &str) -> Result<(), Error> {
    identifier(field, name, RELATION_CHARS_MAX)
}

/// Like [`name`], but the field may be empty.
pub fn optional_name(field: &str, value: &str) -> Result<(), Error> {
    if value.is_empty() { Ok(()) } else { name(field, value) }
}

/// Checks the relation and the object of a tuple key. Either may be empty.
pub fn relation_and_object(relation: &str, object: &str) -> Result<(), Error> {
    optional_name("relation", relation)?;
    if object.is_empty() { Ok(()) } else { word("object", object, OBJECT_CHARS) }
}

/// Checks the fields of a check or an assertion.
pub fn check_key(user: &str, relation: &str, object: &str) -> Result<(), Error> {
    word("user", user, 2..=USER_BYTES_MAX)?;
    name("relation", relation)?;
    word("object", object, OBJECT_CHARS)
}

pub fn user(user: &str) -> Result<(), Error> {
    require(user.len() <= USER_BYTES_MAX, "user", || format!("`{user:.40}…` is longer than {USER_BYTES_MAX} bytes"))
}

pub fn tuple_key(key: &v1::TupleKey) -> Result<(), Error> {
    user(&key.user)?;
    relation_and_object(&key.relation, &key.object)?;
    key.condition.iter().try_for_each(|condition| word("condition.name", &condition.name, OBJECT_CHARS))
}

pub fn contextual(keys: &[v1::TupleKey]) -> Result<(), Error> {
    count("contextual_tuples", keys.len(), 0..=CONTEXTUAL_MAX)?;
    keys.iter().try_for_each(tuple_key)
}

pub fn count(field: &str, given: usize, allowed: RangeInclusive<usize>) -> Result<(), Error> {
    require(allowed.contains(&given), field, || match allowed.end() {
        &usize::MAX => "there are no items: give at least one".to_owned(),
        max => format!("there are {given} items: give {} to {max}", allowed.start()),
    })
}

/// Checks a consistency preference. Every one is served linearizably.
pub fn consistency(preference: i32) -> Result<(), Error> {
    let problem = || format!("`{preference}` is no preference: omit the field");
    require(v1::ConsistencyPreference::try_from(preference).is_ok(), "consistency", problem)
}

pub fn page_size(size: Option<i32>) -> Result<usize, Error> {
    let Some(size) = size else { return Ok(PAGE_DEFAULT) };
    let valid = usize::try_from(size).ok().filter(|size| (1..=PAGE_MAX).contains(size));
    valid.ok_or_else(|| Code::PageSizeInvalid.malformed("page_size", format_args!("`{size}`: give 1 to {PAGE_MAX}")))
}

/// Returns the `tuple_key` of a request.
pub fn required_key<T>(key: Option<&T>) -> Result<&T, Error> {
    key.ok_or_else(|| Code::TupleKeyMissing.malformed("tuple_key", "a value is required"))
}

pub fn require(holds: bool, field: &str, problem: impl FnOnce() -> String) -> Result<(), Error> {
    if holds { Ok(()) } else { Err(Code::Validation.malformed(field, problem())) }
}

fn identifier(field: &str, value: &str, chars_max: usize) -> Result<(), Error> {
    let is_valid =
        (1..=chars_max).contains(&value.chars().count()) && !value.contains(|it| is_space(it) || ":#@".contains(it));
    require(is_valid, field, || {
        format!("`{value:.80}`: give 1 to {chars_max} characters other than `:`, `#`, `@` and spaces")
    })
}

fn word(field: &str, value: &str, chars: RangeInclusive<usize>) -> Result<(), Error> {
    let is_valid = chars.contains(&value.chars().count()) && !value.contains(is_space);
    require(is_valid, field, || {
        format!("`{value:.80}`: give {} to {} characters without spaces", chars.start(), chars.end())
    })
}

/// The class `\s` of Go's regular expressions.
pub(crate) fn is_space(letter: char) -> bool {
    letter.is_ascii_whitespace()
}
