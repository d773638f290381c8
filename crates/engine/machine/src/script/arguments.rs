//! Parses the arguments that several kinds of script command share.

use std::num::NonZeroU64;

use portcullis_model::{GrantFilter, NameError};

use super::{LineError, number};
use crate::Command;
use crate::command::{CreateGrant, CreateRole, End, UpdateRole};

pub(super) fn parsed<T, C>(words: &[&str]) -> Result<C, LineError>
where
    T: std::str::FromStr<Err = NameError>,
    C: FromIterator<T>,
{
    Ok(words.iter().map(|word| word.parse()).collect::<Result<C, _>>()?)
}

/// Parses `create-role` or `update-role`, if the words are one.
pub(super) fn role(words: &[&str]) -> Result<Option<Command>, LineError> {
    let [verb @ ("create-role" | "update-role"), id, words @ ..] = words else { return Ok(None) };
    let (permissions, inherits) = contents(words);
    let id = id.parse()?;
    let permissions = parsed(permissions)?;
    let inherits = parsed(inherits)?;
    Ok(Some(if *verb == "create-role" {
        Command::CreateRole(CreateRole { id, permissions, inherits })
    } else {
        Command::UpdateRole(UpdateRole { id, permissions, inherits })
    }))
}

/// The permissions of a role and, after `inherits`, the roles that it inherits.
fn contents<'a, 'b>(words: &'a [&'b str]) -> (&'a [&'b str], &'a [&'b str]) {
    let split = words.iter().position(|word| *word == "inherits");
    split.map_or((words, &[]), |at| (&words[..at], &words[at + 1..]))
}

pub(super) fn create_grant([id, subject, role, scope]: [&str; 4], window: &[&str]) -> Result<CreateGrant, LineError> {
    let (start, window) = match window {
        ["from", time, window @ ..] => (Some(time.parse()?), window),
        window => (None, window),
    };
    let id = id.parse()?;
    let subject = subject.parse()?;
    let role = role.parse()?;
    let scope = scope.parse()?;
    Ok(CreateGrant { id, subject, role, scope, start, end: end(window)? })
}

pub(super) fn end(words: &[&str]) -> Result<End, LineError> {
    Ok(match words {
        [] => End::Never,
        ["until", time] => End::At(time.parse()?),
        ["for", duration] => End::After(milliseconds(duration)?),
        _ => return Err(LineError::Unclear),
    })
}

/// `250ms`, `90s`, `2h`.
pub(super) fn milliseconds(duration: &str) -> Result<NonZeroU64, LineError> {
    let unit_at = duration.find(|letter: char| !letter.is_ascii_digit()).ok_or(LineError::Unclear)?;
    let (count, unit) = duration.split_at(unit_at);
    let unit = match unit {
        "ms" => 1,
        "s" => 1_000,
        "h" => 3_600_000,
        _ => return Err(LineError::Unclear),
    };
    let ms = number::<u64>(count)?.checked_mul(unit).and_then(NonZeroU64::new);
    ms.ok_or(LineError::Unclear)
}

pub(super) fn grant_filter(words: &[&str]) -> Result<GrantFilter, LineError> {
    let (pairs, rest) = words.as_chunks::<2>();
    let mut filter = GrantFilter::default();
    for [part, value] in pairs {
        match *part {
            "subject" => filter.subject = Some(value.parse()?),
            "role" => filter.role = Some(value.parse()?),
            "scope" => filter.scope = Some(value.parse()?),
            _ => return Err(LineError::Unclear),
        }
    }
    if rest.is_empty() { Ok(filter) } else { Err(LineError::Unclear) }
}
