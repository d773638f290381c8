//! The cluster and the incarnation that a call between nodes is from. The number of an incarnation follows the cluster id unless it is 0.

use std::collections::HashMap;

use portcullis_model::{ClusterId, Revision};
use portcullis_wire::Domain;
use tonic::{Code, Status};
use tonic_types::{ErrorDetails, StatusExt};

const REASON: &str = "GROUP_SUPERSEDED";
const KEY: &str = "incarnation";

pub(crate) fn encode(cluster: ClusterId, incarnation: Revision) -> Vec<u8> {
    let number = (incarnation > Revision::default()).then(|| incarnation.0.to_be_bytes());
    cluster.0.into_iter().chain(number.into_iter().flatten()).collect()
}

pub(super) fn decode(bytes: &[u8]) -> Option<(ClusterId, Revision)> {
    let (cluster, rest) = bytes.split_first_chunk()?;
    let number = if rest.is_empty() { 0 } else { u64::from_be_bytes(rest.try_into().ok()?) };
    Some((ClusterId(*cluster), Revision(number)))
}

/// Refuses a call from an earlier incarnation than `latest`.
pub(super) fn superseded(group: u32, latest: Revision) -> Status {
    let details =
        ErrorDetails::with_error_info(REASON, Domain::NAME, HashMap::from([(KEY.to_owned(), latest.to_string())]));
    Status::with_error_details(Code::FailedPrecondition, format!("group {group} was recovered since"), details)
}

/// Returns the incarnation that a refusal names.
pub(crate) fn later_incarnation(status: &Status) -> Option<Revision> {
    let info = status.get_details_error_info().filter(|info| info.reason == REASON)?;
    info.metadata.get(KEY)?.parse().ok().map(Revision)
}
