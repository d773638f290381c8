//! The gRPC services of a listener.

use std::sync::Arc;

use bytes::{BufMut, Bytes};
use futures::future::BoxFuture;
use http::{HeaderMap, HeaderValue};
use portcullis_node::{Node, TypeErased};
use portcullis_wire::Message;
use tonic::Status;
use tonic::service::Routes;

use super::gzip;
use super::limits::PREFIX_BYTES;
use crate::{ConnectionInfo, Guarded, cluster_identity};

/// The services of a listener: every method in `routes`, and a faster route for some of them.
pub struct Services {
    pub(super) routes: Routes,
    pub(super) inline: Vec<Box<dyn InlineMethod>>,
    /// The node whose clients call the services. Only their calls are measured.
    node: Option<TypeErased<Arc<Node>>>,
}

impl Services {
    /// Returns the services for a node's clients, which refuse calls that name another cluster.
    pub fn of_clients(node: &Arc<Node>, routes: Routes, inline: Vec<Box<dyn InlineMethod>>) -> Self {
        let routes = cluster_identity::require_own_cluster(node, routes).prepare();
        Self { routes, inline, node: Some(Arc::clone(node).into()) }
    }

    pub(crate) fn with_inline(mut self, method: impl InlineMethod + 'static) -> Self {
        self.inline.push(Box::new(method));
        self
    }

    pub(super) fn are_measured(&self) -> bool {
        self.node.is_some()
    }

    /// Returns the position of the inline method that serves a call.
    pub(super) fn find_inline(&self, path: &str, headers: &HeaderMap) -> Option<usize> {
        let position = self.inline.iter().position(|method| method.serves(path, headers))?;
        if !gzip::is_supported(headers) {
            return None;
        }
        Some(position)
    }

    pub(super) fn own_cluster(&self, headers: &HeaderMap) -> Option<HeaderValue> {
        cluster_identity::own(self.node.as_ref()?, headers)
    }
}

impl From<Routes> for Services {
    fn from(routes: Routes) -> Self {
        Self { routes: routes.prepare(), inline: Vec::new(), node: None }
    }
}

/// A unary method that never computes for long between two waits.
pub trait InlineMethod: Send + Sync {
    /// Returns whether it serves a call. Any other call takes the general route.
    fn serves(&self, path: &str, headers: &HeaderMap) -> bool;

    fn call(&self, request: InlineRequest) -> BoxFuture<'_, Result<Guarded<Encoded>, Status>>;
}

/// A call whose message has arrived.
#[derive(Clone)]
pub struct InlineRequest {
    /// The metadata.
    pub headers: Arc<HeaderMap>,
    /// The connection, if it uses TLS.
    pub connection: Option<ConnectionInfo>,
    /// The encoded message, without its prefix.
    pub message: Bytes,
}

/// A response message with its gRPC prefix.
pub struct Encoded {
    pub(crate) bytes: Bytes,
    /// Whether another node has produced it.
    pub(crate) is_forwarded: bool,
}

impl Encoded {
    pub fn new(message: &impl Message) -> Self {
        let length = message.encoded_len();
        let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
        bytes.put_u8(0);
        bytes.put_u32(u32::try_from(length).expect("INVARIANT: a response is smaller than 4 GiB"));
        message.encode(&mut bytes).expect("INVARIANT: a vector has room");
        Self { bytes: bytes.into(), is_forwarded: false }
    }
}
