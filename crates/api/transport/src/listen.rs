//! Serves a bound listener, with or without TLS, until it is stopped.

use std::num::NonZeroUsize;
use std::sync::Arc;

use futures::{Stream, StreamExt};
use portcullis_call::Readiness;
use portcullis_node::Node;
use portcullis_pki::tls::Credentials;
use portcullis_wire::peer::peer_server::PeerServer;
use tokio::net::TcpListener;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::Routes;

use crate::connection::{Accepted, Connection};
use crate::serving::{self, HttpHandler, Limits, PEER_MESSAGE_BYTES_MAX, Services, Sources};
use crate::tls::TlsConfig;
use crate::{Dispatcher, peer, tls};

/// Serves gRPC to clients, with at most `source_connections` connections per IPv4 address or IPv6 network.
pub fn serve_clients(
    listener: TcpListener,
    secured: Option<TlsConfig>,
    source_connections: NonZeroUsize,
    services: Services,
    readiness: Readiness,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()> {
    let limits = Limits { of_source: source_connections.get(), readiness, ..Limits::of_clients() };
    serve_grpc("client", listener, secured, limits, services, stopped)
}

/// Serves the other nodes. With TLS, each must present its own node certificate.
pub fn serve_peer_listener(
    node: &Arc<Node>,
    dispatcher: Arc<Dispatcher>,
    listener: TcpListener,
    secured: Option<(TlsConfig, Credentials)>,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()> {
    let limits = Limits::of_peers();
    let services = peer_services(node, Some(dispatcher), secured.is_some(), stopped.clone());
    let Some((config, credentials)) = secured else {
        return serve_grpc("peer", listener, None, limits, services, stopped);
    };
    let accepted = tls::accept("peer", listener, Sources::new("peer", limits.of_source), config);
    let connections = accepted.map(move |connection| connection.map(|connection| connection.into_peer(&credentials)));
    serving::serve_grpc("peer", connections, limits, services, stopped)
}

/// Serves peers over connections from a source other than a TCP listener. Ends on `stopped`, or when the stream and all
/// open connections have ended.
pub fn serve_peers<C, I>(node: &Arc<Node>, connections: C, stopped: watch::Receiver<bool>) -> JoinHandle<()>
where
    C: Stream<Item = std::io::Result<I>> + Send + 'static,
    I: Connection,
{
    let connections = connections.map(|connection| connection.map(|connection| Accepted(Box::new(connection))));
    let services = peer_services(node, None, false, stopped.clone());
    serving::serve_grpc("peer", connections, Limits::of_peers(), services, stopped)
}

/// Like [`serve_peers`], for clients in the same process.
pub fn serve_local_clients<C>(connections: C, services: Services, stopped: watch::Receiver<bool>) -> JoinHandle<()>
where
    C: Stream<Item = Box<dyn Connection>> + Send + 'static,
{
    let connections = connections.map(|connection| Ok(Accepted(connection)));
    serving::serve_grpc("client", connections, Limits::of_clients(), services, stopped)
}

/// Serves HTTP/1.
pub fn serve_http(
    listener: TcpListener,
    secured: Option<TlsConfig>,
    handler: Arc<dyn HttpHandler>,
    readiness: Readiness,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()> {
    let limits = Limits { readiness, ..Limits::of_http() };
    let sources = Sources::new("http", limits.of_source);
    match secured {
        Some(config) => {
            serving::serve_http("http", tls::accept("http", listener, sources, config), limits, handler, stopped)
        }
        None => serving::serve_http("http", serving::accept(listener, sources), limits, handler, stopped),
    }
}

pub(crate) fn serve_grpc(
    name: &'static str,
    listener: TcpListener,
    secured: Option<TlsConfig>,
    limits: Limits,
    services: Services,
    stopped: watch::Receiver<bool>,
) -> JoinHandle<()> {
    let sources = Sources::new(name, limits.of_source);
    match secured {
        Some(config) => {
            serving::serve_grpc(name, tls::accept(name, listener, sources, config), limits, services, stopped)
        }
        None => serving::serve_grpc(name, serving::accept(listener, sources), limits, services, stopped),
    }
}

fn peer_services(
    node: &Arc<Node>,
    dispatcher: Option<Arc<Dispatcher>>,
    proves: bool,
    stopped: watch::Receiver<bool>,
) -> Services {
    let service = PeerServer::new(peer::Service { node: Arc::clone(node).into(), dispatcher, stopped, proves })
        .max_decoding_message_size(PEER_MESSAGE_BYTES_MAX)
        .max_encoding_message_size(PEER_MESSAGE_BYTES_MAX);
    Routes::new(service).into()
}
