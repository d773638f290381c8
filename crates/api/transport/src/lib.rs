//! Connections: accepting and limiting them, TLS, the protocol between nodes, and the response guard.
//!
//! This crate is internal to Portcullis and has no stable API. It carries requests and responses without interpreting
//! those of clients.
//!
//! INVARIANT: the value in a [`Guarded`] becomes a response only together with its revalidation, which the connection
//! runs before it writes the response, over HTTP/1 and HTTP/2 alike.

#![expect(clippy::disallowed_methods, reason = "this crate runs the guards of responses")]

pub mod bootstrap;
mod call_meter;
mod cluster_identity;
mod connection;
mod dispatch;
pub mod empty;
mod error;
mod listen;
mod log_limiter;
mod meter;
mod peer;
mod peer_connection;
mod peer_transport;
mod response_guard;
mod serving;
mod tls;

pub use call_meter::{MeasuredCall, meter_calls, render_calls};
pub use cluster_identity::require_own_cluster;
pub use connection::{Connection, Dial};
pub use dispatch::{Dispatcher, Handlers, Replicas};
pub use listen::{serve_clients, serve_http, serve_local_clients, serve_peer_listener, serve_peers};
pub use peer_transport::GrpcTransport;
pub use portcullis_call::routing::origin as redirected_by;
pub use portcullis_call::{
    ConnectionInfo, DEADLINE_MAX, Readiness, decide_until_current, may_send_response, parse_timeout,
};
pub use response_guard::{
    Guarded, Replacement, StreamGuards, changed as answer_changing, grpc_response, grpc_stream, http_stream,
};
pub use serving::{Encoded, HttpHandler, InlineMethod, InlineRequest, Services};
pub use tls::TlsConfig;

/// The metadata of an error whose gRPC status is a number that tonic cannot represent, as those of OpenFGA are.
pub const STATUS_OVERRIDE: &str = "portcullis-grpc-status";
