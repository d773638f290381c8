//! The part of Envoy's `envoy.service.auth.v3` that Portcullis uses. The encoding is Envoy's; other fields are skipped.
//!
//! Strings are decoded as bytes and maps as lists of entries. That is the same on the wire, and copies nothing.

use prost::Message;
use prost::bytes::Bytes;

pub use generated::{authorization_client, authorization_server};

#[expect(clippy::pedantic, clippy::allow_attributes, clippy::allow_attributes_without_reason, reason = "generated")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/envoy.service.auth.v3.Authorization.rs"));
}

/// `HeaderAppendAction.OVERWRITE_IF_EXISTS_OR_ADD`.
const OVERWRITE: i32 = 2;

/// The request of `Authorization.Check`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CheckRequest {
    /// What Envoy knows about the request.
    #[prost(message, optional, tag = "1")]
    pub attributes: Option<AttributeContext>,
}

/// The attributes of a request.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct AttributeContext {
    /// Envoy's client.
    #[prost(message, optional, tag = "1")]
    pub source: Option<Peer>,
    /// The request.
    #[prost(message, optional, tag = "4")]
    pub request: Option<Request>,
    /// Values from the configuration of Envoy's route.
    #[prost(message, repeated, tag = "10")]
    pub context_extensions: Vec<Entry>,
}

/// One end of a connection.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Peer {
    /// Its certificate in percent-encoded PEM, with `include_peer_certificate`.
    #[prost(bytes = "bytes", tag = "5")]
    pub certificate: Bytes,
}

/// A request in any protocol.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Request {
    /// The request, if it is HTTP.
    #[prost(message, optional, tag = "2")]
    pub http: Option<HttpRequest>,
}

/// An HTTP request.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HttpRequest {
    /// The method.
    #[prost(bytes = "bytes", tag = "2")]
    pub method: Bytes,
    /// The headers, with names in lower case.
    #[prost(message, repeated, tag = "3")]
    pub headers: Vec<Entry>,
    /// The path and the query, not decoded.
    #[prost(bytes = "bytes", tag = "4")]
    pub path: Bytes,
    /// The host.
    #[prost(bytes = "bytes", tag = "5")]
    pub host: Bytes,
    /// The headers, with `encode_raw_headers`.
    #[prost(message, optional, tag = "13")]
    pub header_map: Option<HeaderMap>,
}

/// An entry of a map of strings, or a `HeaderValue` without its raw value.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Entry {
    /// The key.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// Headers that may repeat.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HeaderMap {
    /// The headers.
    #[prost(message, repeated, tag = "1")]
    pub headers: Vec<RawHeader>,
}

/// A `HeaderValue` with its raw value.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct RawHeader {
    /// The name.
    #[prost(bytes = "bytes", tag = "1")]
    pub key: Bytes,
    /// The value.
    #[prost(bytes = "bytes", tag = "3")]
    pub raw_value: Bytes,
}

/// The response of `Authorization.Check`. **Envoy allows the request unless `status` has a code other than 0.**
#[derive(Clone, PartialEq, Eq, Message)]
pub struct CheckResponse {
    /// The decision.
    #[prost(message, optional, tag = "1")]
    pub status: Option<Status>,
    /// The response to a denied request.
    #[prost(message, optional, tag = "2")]
    pub denied_response: Option<DeniedHttpResponse>,
    /// The changes to an allowed request.
    #[prost(message, optional, tag = "3")]
    pub ok_response: Option<OkHttpResponse>,
}

/// A `google.rpc.Status`, or without a message an `HttpStatus`.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct Status {
    /// The code.
    #[prost(int32, tag = "1")]
    pub code: i32,
    /// The cause, which Envoy does not send to its client.
    #[prost(string, tag = "2")]
    pub message: String,
}

/// The response that Envoy sends to its client.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct DeniedHttpResponse {
    /// The HTTP status.
    #[prost(message, optional, tag = "1")]
    pub status: Option<Status>,
    /// The headers.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<HeaderValueOption>,
    /// The body.
    #[prost(string, tag = "3")]
    pub body: String,
}

/// The changes that Envoy makes before it passes a request on.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct OkHttpResponse {
    /// The headers to set.
    #[prost(message, repeated, tag = "2")]
    pub headers: Vec<HeaderValueOption>,
}

/// A header to set.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct HeaderValueOption {
    /// The name and the value.
    #[prost(message, optional, tag = "1")]
    pub header: Option<Entry>,
    /// What happens to existing values.
    #[prost(int32, tag = "3")]
    pub append_action: i32,
}

impl HeaderValueOption {
    /// Sets a header, and removes any value that the client gave it.
    pub fn overwrite(name: &'static str, value: impl Into<Bytes>) -> Self {
        Self { header: Some(Entry { key: name.into(), value: value.into() }), append_action: OVERWRITE }
    }
}
