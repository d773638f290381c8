//! Encodes an [`Error`] as a gRPC status with `google.rpc` details.

use portcullis_service::error::{Cause, Details};
use portcullis_service::{Code, Error};
use portcullis_wire::LEADER_HEADER;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic_types::{ErrorDetails, StatusExt};

/// The longest text of an error once it is percent-encoded. A status carries it up to three times, twice in base64, and stock
/// clients refuse more than 8 KiB of metadata.
const TEXT_BYTES_MAX: usize = 1_800;

/// Converts an error of the service layer.
pub fn of(error: Error) -> Status {
    let Details { code, reason, domain, message, metadata, retry_after, is_retry_unsafe, field, leader, cause } =
        error.into_details();
    if let Some(Cause::Receive(cause)) = cause {
        return Status::from_error(cause);
    }
    let message = shortened(message);
    let mut status = match reason {
        None => Status::new(grpc_code(code), message),
        Some(reason) => {
            let mut details = ErrorDetails::with_error_info(reason, domain, metadata);
            if retry_after.is_some() {
                details.set_retry_info(retry_after);
            }
            if let Some(field) = field {
                details.add_bad_request_violation(shortened(field.field), shortened(field.problem));
            }
            Status::with_error_details(grpc_code(code), message, details)
        }
    };
    if is_retry_unsafe {
        // A negative pushback stops gRPC's own retry policy (gRFC A6).
        status.metadata_mut().insert("grpc-retry-pushback-ms", MetadataValue::from_static("-1"));
    }
    if let Some(leader) = leader.and_then(|leader| leader.parse().ok()) {
        status.metadata_mut().insert(LEADER_HEADER, leader);
    }
    status
}

/// Converts the status of another node back, as far as a stream of checks reports it.
pub fn of_forwarded(status: &Status) -> Error {
    use Code::{AlreadyExists, DeadlineExceeded, FailedPrecondition, Internal, InvalidArgument, NotFound};
    use Code::{OutOfRange, PermissionDenied, ResourceExhausted, Unauthenticated};
    let codes = [
        InvalidArgument,
        DeadlineExceeded,
        NotFound,
        AlreadyExists,
        PermissionDenied,
        ResourceExhausted,
        FailedPrecondition,
        OutOfRange,
        Internal,
        Unauthenticated,
    ];
    let code = codes.into_iter().find(|code| grpc_code(*code) == status.code()).unwrap_or(Code::Unavailable);
    match status.get_details_error_info() {
        Some(info) => Error::new(code, &info.reason, status.message().to_owned()),
        None => Error::without_reason(code, status.message()),
    }
}

/// Wraps the failure to receive a request message, which [`of`] returns unchanged.
pub(crate) fn not_received(status: Status) -> Error {
    Error::without_reason(Code::InvalidArgument, status.message())
        .with(|details| details.cause = Some(Cause::Receive(Box::new(status))))
}

/// Cuts out the middle of a long text. Messages name the value first and the remedy last.
fn shortened(text: String) -> String {
    // Spaces and most punctuation are escaped as three bytes, like every byte outside ASCII.
    let encoded = |letter: char| if letter.is_ascii_alphanumeric() { 1 } else { 3 * letter.len_utf8() };
    if text.chars().map(encoded).sum::<usize>() <= TEXT_BYTES_MAX {
        return text;
    }
    let fitting = |letters: &mut dyn Iterator<Item = char>, mut room: usize| -> usize {
        let fits = |letter: &char| room.checked_sub(encoded(*letter)).inspect(|left| room = *left).is_some();
        letters.take_while(fits).map(char::len_utf8).sum()
    };
    let head = fitting(&mut text.chars(), TEXT_BYTES_MAX * 3 / 4);
    let tail = text.len() - fitting(&mut text.chars().rev(), TEXT_BYTES_MAX / 4);
    format!("{} [{} bytes omitted] {}", &text[..head], tail - head, &text[tail..])
}

fn grpc_code(code: Code) -> tonic::Code {
    match code {
        Code::InvalidArgument => tonic::Code::InvalidArgument,
        Code::DeadlineExceeded => tonic::Code::DeadlineExceeded,
        Code::NotFound => tonic::Code::NotFound,
        Code::AlreadyExists => tonic::Code::AlreadyExists,
        Code::PermissionDenied => tonic::Code::PermissionDenied,
        Code::ResourceExhausted => tonic::Code::ResourceExhausted,
        Code::FailedPrecondition => tonic::Code::FailedPrecondition,
        Code::OutOfRange => tonic::Code::OutOfRange,
        Code::Internal => tonic::Code::Internal,
        Code::Unavailable => tonic::Code::Unavailable,
        Code::Unauthenticated => tonic::Code::Unauthenticated,
    }
}
