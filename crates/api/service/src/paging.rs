//! Page tokens that name their list, so that a token is refused by another list, tenant or filter.
//!
//! A token is `LIST:POSITION`.

use portcullis_wire as wire;
use sha2::{Digest, Sha256};

use crate::{Error, error};

/// Returns the name of the list of one kind for a tenant and a filter, whose parts are `query`.
pub(crate) fn list(kind: &str, query: &[&str]) -> String {
    format!("{kind}-{}", wire::page_token(Some(&Sha256::digest(query.join("\0"))[..4])))
}

/// Returns the size of a page of `list`, and the position after which it begins.
pub(crate) fn parse(list: &str, page_size: u32, page_token: &str) -> Result<(usize, Option<Vec<u8>>), Error> {
    let position = position(list, page_token).ok_or_else(|| {
        let problem =
            format!(
            "`{page_token}` is not a page token of this list: pass the token from the previous page unchanged, with the same \
             tenant and filter"
        );
        error::invalid("page_token", &problem)
    })?;
    Ok(wire::page(page_size, position)?)
}

/// Returns the token of the page of `list` that begins after `next`, or an empty token at the end.
pub(crate) fn token(list: &str, next: Option<&[u8]>) -> String {
    let position = wire::page_token(next);
    if position.is_empty() { position } else { format!("{list}:{position}") }
}

/// Returns the position in a token, or `None` if it is not of this list.
pub(crate) fn position<'a>(list: &str, token: &'a str) -> Option<&'a str> {
    match token.split_once(':') {
        None => token.is_empty().then_some(token),
        Some((named, position)) => (named == list && !position.is_empty()).then_some(position),
    }
}
