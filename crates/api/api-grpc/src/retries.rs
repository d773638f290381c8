//! Refuses a gRPC library's automatic retry of a native write that has no idempotency key.
//!
//! A retry policy applies to a method, whatever its message. If only the response was lost, the retry would run the write again, and
//! could undo a revocation that came in between. Attempts that never reached a server are not marked as retries, and pass.

use std::sync::LazyLock;

use portcullis_service::{Request, reason};
use portcullis_wire::rpc::Bytes;
use prost_reflect::{DescriptorPool, DynamicMessage};
use tonic::Status;

use crate::status;

const ATTEMPTS_HEADER: &str = "grpc-previous-rpc-attempts";
/// How the names of the writes begin that can only take access. Refusing one is worse than repeating it.
const RESTRICTIONS: [&str; 7] =
    ["Block", "CreateLock", "Deactivate", "Offboard", "Relinquish", "Revoke", "SetNotBefore"];

static POOL: LazyLock<DescriptorPool> = LazyLock::new(|| {
    DescriptorPool::decode(portcullis_wire::DESCRIPTORS).expect("INVARIANT: the build wrote these descriptors")
});

/// Returns the error for a request that is such a retry.
pub(crate) fn refusal(path: &str, request: &Request<Bytes>) -> Option<Status> {
    if request.headers.get(ATTEMPTS_HEADER)? == "0" {
        return None;
    }
    let (service, name) = path.strip_prefix('/')?.split_once('/')?;
    let input = POOL.get_service_by_name(service)?.methods().find(|method| method.name() == name)?.input();
    let options = input.get_field_by_name("options")?;
    // The handler reports a malformed message.
    let message = DynamicMessage::decode(input, request.message.clone()).ok()?;
    let is_harmless = message.get_field(&options).as_message()?.has_field_by_name("idempotency_key")
        || ["dry_run", "validate_only"].iter().any(|flag| message.has_field_by_name(flag))
        || RESTRICTIONS.iter().any(|prefix| name.starts_with(prefix));
    if is_harmless {
        return None;
    }
    let error = reason::OUTCOME_UNKNOWN.error(format!(
        "the outcome is unknown: an earlier attempt of this `{name}` may have been applied, so it is not repeated: read the \
         state, and set `options.idempotency_key` in writes that are retried"
    ));
    Some(status::of(error.with(|details| details.is_retry_unsafe = true)))
}
