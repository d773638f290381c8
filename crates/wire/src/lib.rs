//! The generated messages and services, and the only conversions between them and the model.
//!
//! All input is parsed here, once, so the model values that this crate returns are valid by construction. Errors name
//! the field, the value and the remedy.

#![warn(missing_docs)]

mod access_review;
pub mod authzed;
mod contextual;
mod deactivation;
mod elevation;
pub mod envoy;
mod error;
mod from_model;
mod guard;
pub mod json;
mod lookup;
pub mod openfga;
mod route;
#[doc(hidden)]
pub mod rpc;
mod to_model;

pub use access_review::*;
pub use deactivation::*;
pub use elevation::*;
pub use error::{Domain, FieldError};
pub use from_model::*;
pub use guard::{guard, only_if};
pub use lookup::ResumableLookup;
pub use prost::Message;
pub use prost_types::{Duration, FieldMask, Timestamp};
pub use route::*;
pub use to_model::*;

/// The metadata key under which an `UNAVAILABLE` error gives the leader's address as `host:port`, if the node knows it.
/// A retry is most likely to succeed at the leader.
pub const LEADER_HEADER: &str = "portcullis-leader";

/// The metadata key under which a call gives the identity of its intended cluster, or [`ANY_CLUSTER`]. A node of
/// another cluster refuses the call with `CLUSTER_MISMATCH`. The response to such a call carries the node's own cluster
/// identity under the same key.
pub const CLUSTER_HEADER: &str = "portcullis-cluster";

/// The metadata key under which a call about one Raft group, such as a transfer of leadership, names its shard. Without
/// it, such a call goes to the root. Any other call fails with it.
pub const SHARD_HEADER: &str = "portcullis-shard";

/// The metadata key under which a call says why it checks. The only value is `filter`: the checks only decide what to
/// show, so their denials raise no alerts.
pub const PURPOSE_HEADER: &str = "portcullis-purpose";

/// The metadata key that marks a response from a node that does not host the call's shard. A node that does is faster.
pub const FORWARDED_HEADER: &str = "portcullis-forwarded";

/// The value of [`CLUSTER_HEADER`] that every cluster accepts.
pub const ANY_CLUSTER: &str = "any";

/// The public API.
#[expect(clippy::pedantic, clippy::allow_attributes, clippy::allow_attributes_without_reason, reason = "generated")]
pub mod v1 {
    tonic::include_proto!("portcullis.v1");
}

/// The internal protocol between nodes.
#[expect(clippy::pedantic, clippy::allow_attributes, clippy::allow_attributes_without_reason, reason = "generated")]
pub mod peer {
    tonic::include_proto!("portcullis.peer.v1");
}

/// The descriptors of all messages and services, for reflection and for JSON.
pub const DESCRIPTORS: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptors.bin"));

/// Returns the full names of the services in an encoded descriptor set, or `None` if it is malformed.
pub fn service_names(descriptors: &[u8]) -> Option<Vec<String>> {
    let mut names = Vec::new();
    for file in prost_types::FileDescriptorSet::decode(descriptors).ok()?.file {
        names.extend(file.service.iter().map(|service| format!("{}.{}", file.package(), service.name())));
    }
    Some(names)
}

/// A method of a gRPC service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MethodName {
    /// The full name of the service.
    pub service: String,
    /// The name of the method.
    pub method: String,
    /// Whether the request or the response is a stream.
    pub streams: bool,
}

/// Returns the methods in an encoded descriptor set, or `None` if it is malformed.
pub fn method_names(descriptors: &[u8]) -> Option<Vec<MethodName>> {
    let mut names = Vec::new();
    for file in prost_types::FileDescriptorSet::decode(descriptors).ok()?.file {
        for service in &file.service {
            names.extend(service.method.iter().map(|method| MethodName {
                service: format!("{}.{}", file.package(), service.name()),
                method: method.name().to_owned(),
                streams: method.client_streaming() || method.server_streaming(),
            }));
        }
    }
    Some(names)
}

#[cfg(test)]
mod tests {
    use prost::Message;

    use crate::peer::{CallRequest, CallResponse};

    /// Nodes running different builds must be able to read these messages.
    #[test]
    fn the_peer_envelope_encoding_never_changes() {
        let request = CallRequest { cluster: vec![1, 2], group: 1, from: 300, to: 2, body: vec![9] };
        let bytes = [0x0a, 2, 1, 2, 0x10, 1, 0x18, 0xac, 2, 0x20, 2, 0x2a, 1, 9];
        assert_eq!(request.encode_to_vec(), bytes);
        assert_eq!(CallRequest::decode(&bytes[..]).unwrap(), request);
        let response = CallResponse { body: vec![9] };
        assert_eq!(response.encode_to_vec(), [0x0a, 1, 9]);
    }
}
