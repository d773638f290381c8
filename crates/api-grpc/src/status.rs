//! Encodes an [`Error`] as a gRPC status with `google.rpc` details.

use portcullis_service::error::{Cause, Details};
use portcullis_service::{Code, Error};
use portcullis_wire::LEADER_HEADER;
use tonic::Status;
use tonic::metadata::MetadataValue;
use tonic_types::{ErrorDetails, StatusExt};

pub(crate) fn of(error: Error) -> Status {
    let Details { code, reason, domain, message, metadata, retry_after, is_retry_unsafe, field, leader, cause } =
        error.into_details();
    if let Some(Cause::Receive(cause)) = cause {
        return Status::from_error(cause);
    }
    let mut status = match reason {
        None => Status::new(grpc_code(code), message),
        Some(reason) => {
            let mut details = ErrorDetails::with_error_info(reason, domain, metadata);
            if retry_after.is_some() {
                details.set_retry_info(retry_after);
            }
            if let Some(field) = field {
                details.add_bad_request_violation(field.field, field.problem);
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

/// Wraps the failure to receive a request message, which [`of`] returns unchanged.
pub(crate) fn not_received(status: Status) -> Error {
    Error::without_reason(Code::InvalidArgument, status.message())
        .with(|details| details.cause = Some(Cause::Receive(Box::new(status))))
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
