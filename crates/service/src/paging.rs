//! Page tokens that name their list, so that one list refuses the token of another.
//!
//! A token is `LIST:POSITION`. Nodes before cluster version 9 read only the bare position, so that form is issued until the
//! version is raised, and is always accepted.

use portcullis_wire as wire;

use crate::call::Call;
use crate::{Error, error};

/// The cluster version from which every node reads tokens that name their list.
const NAMED_SINCE: u32 = 9;

/// Returns the size of a page of `list`, and the position after which it begins.
pub(crate) fn parse(list: &str, page_size: u32, page_token: &str) -> Result<(usize, Option<Vec<u8>>), Error> {
    let position = match page_token.split_once(':') {
        None => page_token,
        Some((named, position)) if named == list && !position.is_empty() => position,
        Some(_) => {
            let problem = format!(
                "`{page_token}` is not a page token of this list: pass the token from the previous page \
                 unchanged"
            );
            return Err(error::invalid("page_token", &problem));
        }
    };
    wire::page(page_size, position).map_err(error::field)
}

/// Returns the token of the page of `list` that begins after `next`, or an empty token at the end.
pub(crate) fn token<T>(call: &Call<T>, list: &str, next: Option<&[u8]>) -> String {
    let position = wire::page_token(next);
    let is_named = call.node.active_version().is_some_and(|version| version >= NAMED_SINCE);
    if is_named && !position.is_empty() { format!("{list}:{position}") } else { position }
}
