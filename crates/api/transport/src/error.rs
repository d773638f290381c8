//! The errors that a connection reports itself, in the same form as those of the services.

use std::collections::HashMap;
use std::time::Duration;

use portcullis_wire::Domain;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

/// The suggested retry delay after `UNAVAILABLE`.
const RETRY_AFTER: Duration = Duration::from_millis(100);

pub(crate) fn status(code: Code, reason: &str, message: String) -> Status {
    let mut details = ErrorDetails::with_error_info(reason, Domain::NAME, HashMap::new());
    if code == Code::Unavailable {
        details.set_retry_info(Some(RETRY_AFTER));
    }
    Status::with_error_details(code, message, details)
}
