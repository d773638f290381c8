//! Errors in OpenFGA's terms.
//!
//! An error that says nothing about the request, such as a lost lease or an exhausted quota, keeps its standard gRPC code, which
//! clients and proxies know how to retry.

use portcullis_machine::Refusal;
use portcullis_machine::openfga::Refusal as StoreRefusal;
use portcullis_model::Ulid;
use portcullis_openfga::{CODE_HEADER, Code, Error, name, tuple};
use portcullis_service as service;
use portcullis_service::error::{Cause, Details};
use portcullis_transport::STATUS_OVERRIDE;
use portcullis_wire::Message;
use tonic::Status;
use tonic::metadata::MetadataValue;

use crate::status;

pub(super) enum Failure {
    Request(Error),
    Service(service::Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        Self::Request(error)
    }
}

impl From<service::Error> for Failure {
    fn from(error: service::Error) -> Self {
        Self::Service(error)
    }
}

impl From<Failure> for Status {
    fn from(failure: Failure) -> Self {
        let (code, is_numeric, error) = match failure {
            Failure::Request(Error { code, message, is_malformed }) => {
                (code, !is_malformed, service::Error::new(standard(code), &code.name().to_uppercase(), message))
            }
            Failure::Service(error) => match code_of(&error) {
                Some(code) => (code, true, error.with(|details| details.code = standard(code))),
                None if error.details().reason.as_deref() == Some("CONDITION_DIFFERS") => {
                    return Self::aborted(error.to_string());
                }
                None => return status::of(error),
            },
        };
        let mut status = status::of(error.with(|details| details.message = in_their_terms(details)));
        status.metadata_mut().insert(CODE_HEADER, MetadataValue::from_static(code.name()));
        if is_numeric {
            // Go's gRPC reports an internal error if the details have another code. The later of two values of a field applies.
            let numeric = tonic_types::Status { code: code as i32, ..Default::default() };
            let details = [status.details(), &numeric.encode_to_vec()].concat().into();
            status =
                Self::with_details_and_metadata(status.code(), status.message(), details, status.metadata().clone());
            status.metadata_mut().insert(STATUS_OVERRIDE, (code as u32).into());
        }
        status
    }
}

/// Returns a message with the names that the caller knows, and with a remedy that its API has.
fn in_their_terms(details: &Details) -> String {
    if let Some(Cause::Refused(Refusal::RelationshipExists(relationship))) = &details.cause {
        return format!(
            "cannot write a tuple which already exists: `{}`; set `on_duplicate` to `ignore` if that is expected",
            tuple::text(relationship)
        );
    }
    if let Some(Cause::Refused(Refusal::OpenFga(
        StoreRefusal::TupleMissing(named) | StoreRefusal::ConditionDiffers(named),
    ))) = &details.cause
    {
        return details.message.replace(&named.to_string(), &tuple::text(named));
    }
    let is_in_name = |letter: char| letter.is_ascii_alphanumeric() || letter == '_';
    let words = details.message.split_inclusive(|letter| !is_in_name(letter));
    let unescaped = words.map(|word| {
        let (name, end) = word.split_at(word.trim_end_matches(|letter| !is_in_name(letter)).len());
        [&name::unescape(name), end].concat()
    });
    unescaped.collect()
}

pub(super) fn model_missing(id: Option<&Ulid>) -> Error {
    match id {
        Some(id) => Code::ModelNotFound.error(StoreRefusal::ModelMissing(id.clone()).to_string()),
        None => Code::NoModel
            .error("the store does not exist or has no authorization model: check its ID, or write a model"),
    }
}

/// Returns OpenFGA's code for an error of the service, if it has one.
pub(super) fn code_of(error: &service::Error) -> Option<Code> {
    let details = error.details();
    Some(match (&details.cause, details.reason.as_deref().unwrap_or_default()) {
        (Some(Cause::Refused(Refusal::OpenFga(StoreRefusal::NoModel))), _) => Code::NoModel,
        (Some(Cause::Refused(Refusal::RelationshipExists(_))), _) | (_, "TUPLE_NOT_FOUND") => Code::WriteFailed,
        (Some(Cause::Refused(Refusal::SchemaInvalid(_) | Refusal::SchemaLocked { .. })), _) => Code::InvalidModel,
        // A newer model may arrive after the adapter has checked a request.
        (
            Some(Cause::Refused(
                Refusal::TypeUnknown(_)
                | Refusal::RelationUnknown { .. }
                | Refusal::NotARelation { .. }
                | Refusal::SubjectNotAllowed { .. }
                | Refusal::CaveatContext { .. },
            )),
            _,
        )
        | (_, "CAVEAT_EVALUATION_FAILED" | "CONTEXT_MISSING" | "PERMISSION_NOT_FOUND") => Code::Validation,
        (_, "CONTEXTUAL_RELATIONSHIP_INVALID") => Code::InvalidTuple,
        (_, "DEPTH_EXCEEDED" | "NESTING_EXCEEDED" | "VISITED_EXCEEDED") => Code::TooComplex,
        (_, "MODEL_NOT_FOUND") => Code::ModelNotFound,
        (_, "TENANT_NOT_FOUND" | "STORE_NOT_FOUND") => Code::StoreNotFound,
        (_, "TOO_MANY") => Code::LimitExceeded,
        _ if details.code == service::Code::PermissionDenied => Code::Forbidden,
        _ if details.code == service::Code::Unauthenticated && details.message == service::NO_CREDENTIAL => {
            Code::BearerTokenMissing
        }
        _ if details.code == service::Code::Unauthenticated => Code::Unauthenticated,
        _ => return None,
    })
}

/// Returns the standard code that the call is counted under, and from which its HTTP status follows.
fn standard(code: Code) -> service::Code {
    match code {
        Code::BearerTokenMissing | Code::Unauthenticated => service::Code::Unauthenticated,
        Code::Forbidden => service::Code::PermissionDenied,
        Code::StoreNotFound => service::Code::NotFound,
        _ => service::Code::InvalidArgument,
    }
}
