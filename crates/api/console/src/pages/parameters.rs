//! Parameters that several pages share.

use std::ops::Range;

use portcullis_service::{Error, error};

use crate::Context;

/// Parses a whole number, if it is given.
pub(super) fn number(cx: &Context, name: &str) -> Result<Option<u64>, Error> {
    let text = cx.param(name);
    let invalid = |_| error::invalid(name, &format!("`{text}` is not a whole number: use digits only"));
    (!text.is_empty()).then(|| text.parse().map_err(invalid)).transpose()
}

/// Returns how many results to skip, for lists that have no page tokens.
pub(super) fn offset(cx: &Context) -> Result<usize, Error> {
    Ok(page(cx, "skip", 0)?.start)
}

/// Returns the positions of a page of `size` rows, whose offset is in the field `name`.
pub(super) fn page(cx: &Context, name: &str, size: u32) -> Result<Range<usize>, Error> {
    let skip = usize::try_from(number(cx, name)?.unwrap_or_default()).unwrap_or(usize::MAX);
    Ok(skip..skip.saturating_add(size as usize))
}

/// Returns the value of a field that offers these choices.
pub(super) fn choice<'a>(cx: &'a Context, name: &str, choices: &[(&str, &str)]) -> Result<&'a str, Error> {
    let given = cx.param(name);
    let is_offered = choices.iter().any(|(value, _)| *value == given);
    if is_offered { Ok(given) } else { Err(error::invalid(name, &format!("`{given:.100}` is not one of the choices"))) }
}
