//! Parameters that several pages share.

use portcullis_model::{Timestamp, parse};
use portcullis_service::{Error, error};
use portcullis_wire as wire;

use crate::Context;

/// Parses a whole number, if it is given.
pub(super) fn number(cx: &Context, name: &str) -> Result<Option<u64>, Error> {
    let text = cx.param(name);
    let invalid = |_| error::invalid(name, &format!("`{text}` is not a whole number: use digits only"));
    (!text.is_empty()).then(|| text.parse().map_err(invalid)).transpose()
}

/// Returns how many results to skip, for lists that have no page tokens.
pub(super) fn offset(cx: &Context) -> Result<usize, Error> {
    Ok(usize::try_from(number(cx, "skip")?.unwrap_or_default()).unwrap_or(usize::MAX))
}

/// Parses an absolute or relative time. Returns `None` for the present.
pub(super) fn timestamp(cx: &Context, name: &str) -> Result<Option<Timestamp>, Error> {
    let text = cx.param(name);
    if text.is_empty() || text.eq_ignore_ascii_case("now") {
        return Ok(None);
    }
    parse::relative_time(text, now(cx)).map(Some).map_err(|problem| error::invalid(name, &problem.to_string()))
}

pub(super) fn now(cx: &Context) -> Timestamp {
    wire::timestamp("now", &cx.now()).unwrap_or(Timestamp::MAX)
}
