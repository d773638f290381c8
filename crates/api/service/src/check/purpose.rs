//! The header by which a caller says that its checks only decide what to show.

use http::HeaderMap;
use portcullis_decisions::Purpose;
use portcullis_node::Right;
use portcullis_wire::PURPOSE_HEADER;

use crate::{Error, RequiresPermissions, error};

pub(crate) fn of(message: &dyn RequiresPermissions, headers: &HeaderMap) -> Result<Option<Purpose>, Error> {
    let mut purpose = None;
    for value in headers.get_all(PURPOSE_HEADER) {
        if value != "filter" {
            let given = String::from_utf8_lossy(value.as_bytes());
            return Err(error::invalid(
                PURPOSE_HEADER,
                &format!("`{given:.40}` is not a purpose: give `filter`, or omit the header"),
            ));
        }
        // The guard of a write is always an attempt.
        purpose = message.rights().contains(&Right::Check).then_some(Purpose::Filter);
    }
    Ok(purpose)
}
