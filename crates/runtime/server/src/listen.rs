//! Starting and stopping the listeners.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use metrics_exporter_prometheus::PrometheusHandle;
use nix::libc::EAFNOSUPPORT;
use portcullis_api_http::Hosts;
use portcullis_node::Node;
use portcullis_pki::tls::Members;
use portcullis_service::Trusted;
use portcullis_transport::{Dispatcher, GrpcTransport, Readiness, serve_clients, serve_http, serve_peer_listener};
use rustls::ServerConfig;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::service::Routes;
use tonic_health::pb::health_server::HealthServer;

use crate::health::Health;
use crate::monitoring::local;
use crate::replicas::{self, Hosted};
use crate::serving::Serving;
use crate::{http, ready};

/// Grace period for in-flight calls at shutdown. Clients retry aborted calls on another node.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// A failure to open a listener. The node must not start.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    #[error("the {name} listener cannot open `{address}`: {}", bind_remedy(source))]
    Bind {
        name: &'static str,
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error(
        "the {name} listener `{address}` is not on loopback, and {lacks}: listen on 127.0.0.1, pass `--tls`, \
         or pass `--insecure` if the network is trusted"
    )]
    Insecure {
        name: &'static str,
        address: SocketAddr,
        /// The missing protection.
        lacks: &'static str,
    },
}

fn bind_remedy(error: &std::io::Error) -> &'static str {
    match error.kind() {
        std::io::ErrorKind::AddrInUse => "is the port in use? choose another address",
        std::io::ErrorKind::AddrNotAvailable => "this machine does not have that address: choose one of its own",
        std::io::ErrorKind::PermissionDenied => "this user may not open that port: choose one above 1023",
        _ => "the operating system returned an error",
    }
}

/// A node's listeners, bound but not yet serving.
pub struct Listeners {
    client: TcpListener,
    peer: TcpListener,
    http: TcpListener,
}

pub struct Running {
    /// In shutdown order.
    served: [Served; 3],
    stopping: watch::Sender<bool>,
    /// Ends the watches and other streams of clients, which would keep their listeners open.
    end_streams: watch::Sender<bool>,
    replicas: Arc<Hosted>,
    node: Weak<Node>,
    /// The TLS configurations of the client and HTTP listeners, if TLS is enabled.
    client_tls: Option<[watch::Sender<Arc<ServerConfig>>; 2]>,
}

struct Served {
    name: &'static str,
    stop: watch::Sender<bool>,
    task: JoinHandle<()>,
}

/// Rejects a non-loopback address that `lacks` some protection, unless `insecure` is set.
pub fn check_insecure(
    name: &'static str,
    address: SocketAddr,
    lacks: Option<&'static str>,
    insecure: bool,
) -> Result<(), ListenError> {
    match lacks {
        Some(lacks) if !insecure && !address.ip().is_loopback() => Err(ListenError::Insecure { name, address, lacks }),
        Some(_) | None => Ok(()),
    }
}

/// Opens a listener. `[::]` means every address of the machine, so it becomes `0.0.0.0` if the kernel has no IPv6.
pub async fn bind(address: SocketAddr) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.raw_os_error() == Some(EAFNOSUPPORT) => {
            tracing::info!(%address, "listening on IPv4 only, because this machine has no IPv6");
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        bound => bound,
    }
}

impl Listeners {
    /// Opens all listeners, or none.
    pub async fn open(client: SocketAddr, peer: SocketAddr, http: SocketAddr) -> Result<Self, ListenError> {
        let open =
            async |name, address| bind(address).await.map_err(|source| ListenError::Bind { name, address, source });
        Ok(Self {
            client: open("client", client).await?,
            peer: open("peer", peer).await?,
            http: open("http", http).await?,
        })
    }

    /// Returns the bound client and peer addresses, with port 0 resolved to the assigned port.
    pub fn addresses(&self) -> std::io::Result<(SocketAddr, SocketAddr)> {
        Ok((self.client.local_addr()?, self.peer.local_addr()?))
    }

    /// Returns the bound address of the HTTP listener.
    pub fn http_address(&self) -> std::io::Result<SocketAddr> {
        self.http.local_addr()
    }

    /// Serves the node until [`Running::stop`]. Clients are served on the separate runtime `clients`, so that a flood
    /// of requests cannot block traffic between nodes. Fails if a listener cannot be moved to that runtime or the
    /// node's certificates are unusable; the node must then stop.
    pub fn serve(
        self,
        node: &Arc<Node>,
        transport: Arc<GrpcTransport>,
        metrics: PrometheusHandle,
        clients: &Handle,
        serving: &Serving,
    ) -> std::io::Result<Running> {
        let secured = secured(node, serving)?.map(|configs| configs.map(watch::Sender::new));
        let client_tls = secured.as_ref().map(|[_, clients, http]| [clients.clone(), http.clone()]);
        let secured = secured.map(|configs| configs.map(|config| config.subscribe()));
        let (peers, callers, watchers) = secured.map_or((None, None, None), |[a, b, c]| (Some(a), Some(b), Some(c)));
        let peers = peers.zip(serving.credentials.clone());
        let dispatcher = Dispatcher::new(node, transport, clients.clone());
        let peer = Served::start("peer", |stopped| {
            serve_peer_listener(node, Arc::clone(&dispatcher), self.peer, peers, stopped)
        });
        let _within = clients.enter();
        let client = handed_over(self.client)?;
        let http = handed_over(self.http)?;
        let hosts = Hosts::new(http.local_addr()?, serving.callers.are_authenticated(), &serving.http_api_hosts);
        let (announce, stopping) = watch::channel(false);
        let (ready, reporter) = Readiness::unready();
        node.spawn_essential("readiness", Box::pin(ready::report(Arc::downgrade(node), reporter, stopping.clone())));
        portcullis_transport::meter_calls(
            portcullis_api_grpc::methods()
                .into_iter()
                .chain(portcullis_api_http::authzen_methods())
                .chain(portcullis_api_http::idp_methods())
                .chain([portcullis_api_grpc::ext_authz_method(), portcullis_api_http::forward_auth_method()])
                .chain([portcullis_api_http::kubernetes_method()])
                .collect(),
        );
        let (end_streams, stopped) = watch::channel(false);
        let health = Health {
            root: Arc::downgrade(node),
            ready: ready.clone(),
            stopping: stopping.clone(),
            stopped: stopped.clone(),
        };
        let watched = http::Watched {
            node: Arc::clone(node).into(),
            service: replicas::service(node, serving, &ready, &stopped),
            recorded: metrics,
            monitoring: serving.monitoring.clone(),
            ready: ready.clone(),
            stopping,
        };
        let replicas = Hosted::start(replicas::Shared {
            serving: serving.clone(),
            dispatcher,
            health: Routes::new(HealthServer::new(health)),
            watched: watched.clone(),
            hosts,
            clients: clients.clone(),
            stopped,
        });
        let (services, handler) = replicas.listeners();
        Ok(Running {
            stopping: announce,
            end_streams,
            replicas,
            node: Arc::downgrade(node),
            client_tls,
            served: [
                Served::start("client", |stopped| {
                    serve_clients(client, callers, serving.source_connections, services, ready.clone(), stopped)
                }),
                Served::start("http", |stopped| {
                    local::serve(&serving.monitoring.data_dir, watched, stopped.clone());
                    serve_http(http, watchers, handler, ready, stopped)
                }),
                peer,
            ],
        })
    }
}

impl Running {
    /// Reports the node as not ready, so that clients and load balancers move on while it still answers.
    pub fn announce_stop(&self) {
        self.stopping.send_replace(true);
    }

    /// Replaces the trusted issuers of tokens and client certificates. Changes nothing if their files are invalid.
    pub fn reload_callers(&self, serving: &Serving, trusted: &Trusted) -> std::io::Result<()> {
        serving.callers.reload(trusted).map_err(std::io::Error::other)?;
        if let (Some([clients, http]), Some(credentials)) = (&self.client_tls, &serving.credentials) {
            let authorities = serving.callers.authorities();
            clients.send_replace(credentials.accept_clients(&authorities).map_err(std::io::Error::other)?);
            http.send_replace(credentials.accept_http(&authorities).map_err(std::io::Error::other)?);
        }
        Ok(())
    }

    /// Waits until a listener exits unexpectedly, and returns a message that names it. The node must then stop.
    pub async fn failed(&self) -> String {
        loop {
            if let Some(ended) = self.served.iter().find(|served| served.task.is_finished()) {
                return format!("the {} listener ended unexpectedly: restart the node, and report the log", ended.name);
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }

    /// Stops accepting calls and waits for those in flight, up to [`STOP_TIMEOUT`] per listener.
    ///
    /// The peer listener stops last, because calls wait for messages from peers, such as the outcome of a write.
    pub async fn stop(self) {
        self.end_streams.send_replace(true);
        for served in self.served {
            served.stop().await;
        }
        self.replicas.stop();
        let replicas = self.node.upgrade().map_or_default(|node| node.process().replicas());
        futures::future::join_all(replicas.iter().map(|replica| crate::archive::drain(replica))).await;
    }
}

impl Served {
    fn start(name: &'static str, serve: impl FnOnce(watch::Receiver<bool>) -> JoinHandle<()>) -> Self {
        let (stop, stopped) = watch::channel(false);
        Self { name, stop, task: serve(stopped) }
    }

    async fn stop(mut self) {
        self.stop.send_replace(true);
        match tokio::time::timeout(STOP_TIMEOUT, &mut self.task).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::error!(%error, listener = self.name, "a listener did not stop cleanly"),
            Err(_) => {
                tracing::warn!(listener = self.name, "aborting in-flight calls after the shutdown timeout");
                self.task.abort();
            }
        }
    }
}

/// Returns the TLS configurations of the peer, client and HTTP listeners, if TLS is enabled.
fn secured(node: &Arc<Node>, serving: &Serving) -> std::io::Result<Option<[Arc<ServerConfig>; 3]>> {
    let Some(credentials) = &serving.credentials else { return Ok(None) };
    let node = Arc::downgrade(node);
    // Accept any node that has not been removed. If this node does not know it yet, its certificate proves that it was
    // admitted.
    let members: Members = Arc::new(move |id| {
        let Some(node) = node.upgrade() else { return false };
        // Each call of a former member of a recovered group is refused with the reason, so that it stops.
        node.is_excluded(id).is_ok_and(|is| !is) || node.process().directory().is_former_member(id)
    });
    let configs = [
        credentials.accept_peers(members),
        credentials.accept_clients(&serving.callers.authorities()),
        credentials.accept_http(&serving.callers.authorities()),
    ];
    let [peers, clients, http] = configs.map(|config| config.map_err(std::io::Error::other));
    Ok(Some([peers?, clients?, http?]))
}

/// Moves a listener from the runtime that opened it to the current runtime.
fn handed_over(listener: TcpListener) -> std::io::Result<TcpListener> {
    TcpListener::from_std(listener.into_std()?)
}

#[cfg(test)]
pub(crate) mod tests;
