//! Hostile connections do not keep a node from serving other clients.

use std::io::ErrorKind;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use anyhow::Context;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use portcullis_client::Client;
use portcullis_tests::cluster::WAIT_TIMEOUT;
use portcullis_tests::{Cluster, schedule, wait};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::checks::{make_viewer, may_view, views};

/// Connections that never finish their handshake.
const HALF_OPEN: usize = 10_000;
/// The per-address connection limit in the test of that limit.
const OF_SOURCE: usize = 50;
/// The file descriptors reserved for the other tests of this process.
const OWN_FILES: usize = 2_000;
/// The rounds of checks that must be answered while a flood of key updates lasts.
const ROUNDS: usize = 20;

/// Starts a TLS node with one grant. All clients share one address, so the per-address limit is raised.
async fn node() -> anyhow::Result<Cluster> {
    let cluster = Cluster::start_with_tls_and_flags(1, &["--source-connections", "20000"]).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    Ok(cluster)
}

/// Connects to the client listener with only this TLS version.
async fn connect(
    cluster: &Cluster,
    version: &'static SupportedProtocolVersion,
) -> anyhow::Result<TlsStream<TcpStream>> {
    connect_to(cluster, &cluster.node(1).client_address, version, b"h2").await
}

/// Connects to any listener of the cluster, with this TLS version and ALPN protocol.
pub(crate) async fn connect_to(
    cluster: &Cluster,
    address: &str,
    version: &'static SupportedProtocolVersion,
    protocol: &[u8],
) -> anyhow::Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    for certificate in CertificateDer::pem_file_iter(cluster.authorities(1))? {
        roots.add(certificate?)?;
    }
    let provider = portcullis_pki::tls::provider();
    let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version])?;
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    let stream = TcpStream::connect(address).await?;
    Ok(TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("127.0.0.1")?, stream).await?)
}

/// Runs a check over an existing and a new connection.
async fn ask(cluster: &Cluster, existing: &Client) -> anyhow::Result<()> {
    for client in [existing, &cluster.node(1).client_within(WAIT_TIMEOUT)?] {
        client.check(views("alice", "plan")).await?;
    }
    Ok(())
}

/// Runs checks, all of which must succeed, until `flood` ends. Counts them in `answered`.
async fn ask_beside(
    cluster: &Cluster,
    answered: &AtomicUsize,
    flood: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    let (stop, existing) = (AtomicBool::new(false), cluster.node(1).client_within(WAIT_TIMEOUT)?);
    ask(cluster, &existing).await?;
    let flood = async {
        flood.await?;
        stop.store(true, Ordering::Relaxed);
        anyhow::Ok(())
    };
    let checks = async {
        while !stop.load(Ordering::Relaxed) {
            ask(cluster, &existing).await?;
            answered.fetch_add(1, Ordering::Relaxed);
        }
        anyhow::Ok(())
    };
    tokio::try_join!(checks, flood).map(drop)
}

/// Opens a connection that sends one byte of a 512-byte handshake record.
async fn stall(cluster: &Cluster) -> anyhow::Result<TcpStream> {
    let mut stream = TcpStream::connect(&cluster.node(1).client_address).await?;
    stream.write_all(&[22, 3, 1, 2, 0, 1]).await?;
    Ok(stream)
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_cannot_exhaust_the_connections() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--source-connections", &OF_SOURCE.to_string()]).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let mut open = Vec::new();
    for nth in 0..2 * OF_SOURCE {
        // Any loopback address is local, so this one can act as a second source.
        let socket = TcpSocket::new_v4()?;
        socket.bind("127.0.0.2:0".parse()?)?;
        let mut stream = socket.connect(cluster.node(1).client_address.parse()?).await?;
        if nth >= OF_SOURCE {
            let ended = tokio::time::timeout(WAIT_TIMEOUT, stream.read_to_end(&mut Vec::new())).await;
            let _ = ended.with_context(|| format!("connection {nth} is not closed"))?;
        }
        open.push(stream);
    }
    let new: Client = cluster.node(1).client_within(WAIT_TIMEOUT)?;
    for client in [cluster.client(1), &new] {
        client.check(views("alice", "plan")).await?;
    }
    drop(open);
    cluster.finish()
}

/// TLS 1.3 has no renegotiation, but either peer may request key updates without limit.
#[tokio::test(flavor = "multi_thread")]
async fn a_flood_of_key_updates_does_not_delay_other_clients() -> anyhow::Result<()> {
    let _machine = schedule::busy().await;
    let cluster = node().await?;
    let answered = AtomicUsize::new(0);
    let updates = async {
        loop {
            let mut stream = connect(&cluster, &rustls::version::TLS13).await?;
            // The node may close the connection, or block until its replies are read.
            while stream.get_mut().1.refresh_traffic_keys().is_ok() && stream.flush().await.is_ok() {
                tokio::task::yield_now().await;
            }
        }
    };
    let enough = wait::until_true("checks during the flood", WAIT_TIMEOUT, async || {
        Ok(answered.load(Ordering::Relaxed) >= ROUNDS)
    });
    let flood = async {
        tokio::select! {
            failed = updates => failed,
            done = enough => done,
        }
    };
    Box::pin(ask_beside(&cluster, &answered, flood)).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_refuses_tls_1_2() -> anyhow::Result<()> {
    let cluster = node().await?;
    assert!(connect(&cluster, &rustls::version::TLS13).await.is_ok());
    let refused = connect(&cluster, &rustls::version::TLS12).await.expect_err("it is too old");
    assert!(format!("{refused:?}").contains("ProtocolVersion"), "{refused:?}");
    wait::until_true("the node to say why", WAIT_TIMEOUT, async || {
        Ok(cluster.node(1).log().contains("a handshake failed"))
    })
    .await?;
    cluster.finish()
}

/// The flood loads every core and takes most file descriptors.
#[cfg(test)]
mod slow {
    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn unfinished_handshakes_do_not_delay_other_clients() -> anyhow::Result<()> {
        let _machine = schedule::busy().await;
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
        let max = HALF_OPEN.min(usize::try_from(hard)?.saturating_sub(OWN_FILES));
        if max < HALF_OPEN {
            println!("this machine lets a process open {hard} files, so there are only {max} connections");
        }
        let cluster = node().await?;
        let flood = async {
            let mut open = Vec::new();
            for nth in 0..max {
                // Every second connection stays silent.
                let address = &cluster.node(1).client_address;
                open.push(if nth % 2 == 0 { stall(&cluster).await? } else { TcpStream::connect(address).await? });
            }
            // A node that made clients wait for stalled handshakes would close this one before it answered.
            wait::until_true("a check to overtake a stalled handshake", WAIT_TIMEOUT, async || {
                let stalled = stall(&cluster).await?.into_std()?;
                ask(&cluster, cluster.client(1)).await?;
                Ok(stalled.peek(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock))
            })
            .await?;
            // The connections stay open until the node closes them.
            let first = open.first_mut().context("there is none")?;
            let ended = tokio::time::timeout(WAIT_TIMEOUT, first.read_to_end(&mut Vec::new())).await;
            let _ = ended.context("the node did not close a stalled handshake")?;
            Ok(())
        };
        ask_beside(&cluster, &AtomicUsize::new(0), flood).await?;
        cluster.finish()
    }
}
