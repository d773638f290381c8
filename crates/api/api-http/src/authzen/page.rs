//! Page tokens, which are valid only for the search and the limit that they were issued for.
//!
//! A token is `POSITION.SIZE.CHECKSUM`. The checksum catches mistakes and is not a security measure.

use data_encoding::HEXLOWER;
use portcullis_service::reason;
use sha2::{Digest, Sha256};

use super::query::{Problem, Query};
use crate::failure::Failure;

/// The default and maximum number of results on a page.
const SIZE_MAX: u32 = 1_000;

pub(super) struct Page {
    pub(super) size: u32,
    /// The position after which the page begins, or nothing for the first.
    pub(super) after: String,
    /// The hash of the search.
    search: Sha256,
}

impl Page {
    /// Returns the page that a query asks for. `fields` are the values that select the results.
    pub(super) fn of(query: &Query, fields: &[String]) -> Result<Self, Failure> {
        let requested = query.page().map_err(Problem::into_failure)?;
        let limit = requested.limit.filter(|limit| *limit > 0);
        let limit = limit.map(|limit| u32::try_from(limit).unwrap_or(SIZE_MAX).min(SIZE_MAX));
        let search = Sha256::new_with_prefix(fields.join("\0"));
        let token = requested.token.as_deref().or(requested.next_token.as_str()).unwrap_or_default();
        if token.is_empty() {
            return Ok(Self { size: limit.unwrap_or(SIZE_MAX), after: String::new(), search });
        }
        let mut parts = token.split('.');
        let after = parts.next().unwrap_or_default().to_owned();
        let size = parts.next().and_then(|size| size.parse().ok());
        // The certification scenario sends a token without repeating the limit.
        let page = Self { size: limit.or(size).unwrap_or_default().clamp(1, SIZE_MAX), after, search };
        if page.token(&page.after) != token {
            let message =
                "`page.token` is not from this search: repeat the subject, action, resource, context and limit";
            return Err(Failure::new(reason::CURSOR_INVALID, message.to_owned()));
        }
        Ok(page)
    }

    /// Returns the token of the page that begins after a position, which contains no dot. An empty position ends the search.
    pub(super) fn token(&self, after: &str) -> String {
        if after.is_empty() {
            return String::new();
        }
        let start = format!("{after}.{}", self.size);
        format!("{start}.{}", HEXLOWER.encode(&self.search.clone().chain_update(&start).finalize()[..8]))
    }
}
