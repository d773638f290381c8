//! Who connects and means no good, while others are served.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context;
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use portcullis_client::Client;
use portcullis_tests::cluster::PATIENCE;
use portcullis_tests::{Cluster, schedule, wait};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;

use crate::asking::{make_viewer, may_view, views};

/// Connections that never finish their handshake.
const HALF_OPEN: usize = 10_000;
/// Connections that one address may have, where few are allowed for.
const OF_SOURCE: usize = 50;
/// Files that this process needs for itself.
const OWN_FILES: usize = 500;
/// How long a check over a new connection may take beside a flood, on a machine that does both.
const CHECK_WITHIN: Duration = Duration::from_secs(2);

/// A node with TLS, and a grant. Whoever connects to it has the address of everybody else here, so many may have one.
async fn node() -> anyhow::Result<Cluster> {
    let cluster = Cluster::start_proving_with(1, &["--source-connections", "20000"]).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    Ok(cluster)
}

/// Connects as a client of a cluster does that speaks only this version of TLS.
async fn connect(
    cluster: &Cluster,
    version: &'static SupportedProtocolVersion,
) -> anyhow::Result<TlsStream<TcpStream>> {
    connect_to(cluster, &cluster.node(1).client_address, version, b"h2").await
}

/// The same to any listener of the cluster, for the protocol that is spoken there.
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
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let config = ClientConfig::builder_with_provider(provider).with_protocol_versions(&[version])?;
    let mut config = config.with_root_certificates(roots).with_no_client_auth();
    config.alpn_protocols = vec![protocol.to_vec()];
    let stream = TcpStream::connect(address).await?;
    Ok(TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("127.0.0.1")?, stream).await?)
}

/// Checks over connections that are open and over new ones, until it is told to stop. Returns how many, and how long the slowest
/// took.
async fn ask_until(stop: &AtomicBool, cluster: &Cluster) -> anyhow::Result<(usize, Duration)> {
    let open = cluster.client(1);
    let (mut count, mut slowest) = (0, Duration::ZERO);
    while !stop.load(Ordering::Relaxed) {
        let new: Client = cluster.node(1).client_within(PATIENCE)?;
        for client in [open, &new] {
            let begun = Instant::now();
            client.check(views("alice", "plan")).await?;
            slowest = slowest.max(begun.elapsed());
            count += 1;
        }
    }
    Ok((count, slowest))
}

/// Checks while something else goes on, which says what it did.
async fn ask_beside(cluster: &Cluster, other: impl Future<Output = anyhow::Result<String>>) -> anyhow::Result<()> {
    let stop = AtomicBool::new(false);
    let other = async {
        let done = other.await;
        stop.store(true, Ordering::Relaxed);
        done
    };
    let (asked, done) = tokio::join!(ask_until(&stop, cluster), other);
    let ((count, slowest), done) = (asked?, done?);
    println!("beside {done}: {count} checks, the slowest took {slowest:?}");
    assert!(count > 0 && slowest < CHECK_WITHIN, "beside {done}: {count} checks, the slowest took {slowest:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn handshakes_that_never_end_keep_nobody_else_waiting() -> anyhow::Result<()> {
    let _machine = schedule::exclusive().await;
    let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, hard, hard)?;
    let most = HALF_OPEN.min(usize::try_from(hard)?.saturating_sub(OWN_FILES));
    if most < HALF_OPEN {
        println!("this machine lets a process open {hard} files, so there are only {most} connections");
    }
    let cluster = node().await?;
    let flood = async {
        let mut open = Vec::new();
        for nth in 0..most {
            let mut stream = TcpStream::connect(&cluster.node(1).client_address).await?;
            // Every other one begins a handshake: a record of 512 bytes, of which one comes.
            if nth % 2 == 0 {
                stream.write_all(&[22, 3, 1, 2, 0, 1]).await?;
            }
            open.push(stream);
        }
        // They stay open until the node gives them up.
        let first = open.first_mut().context("there is none")?;
        let ended = tokio::time::timeout(PATIENCE, first.read_to_end(&mut Vec::new())).await;
        let _ = ended.context("the node waits for a handshake that does not go on")?;
        Ok(format!("{} connections without a handshake", open.len()))
    };
    ask_beside(&cluster, flood).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn one_address_does_not_take_the_places_of_others() -> anyhow::Result<()> {
    let cluster = Cluster::start_with(1, &["--source-connections", &OF_SOURCE.to_string()]).await?;
    make_viewer(cluster.client(1)).await?;
    cluster.client(1).create_grant(may_view("alice", "plan")).await?;
    let mut open = Vec::new();
    for nth in 0..2 * OF_SOURCE {
        // All of loopback is this machine, so there are others to come from.
        let socket = TcpSocket::new_v4()?;
        socket.bind("127.0.0.2:0".parse()?)?;
        let mut stream = socket.connect(cluster.node(1).client_address.parse()?).await?;
        if nth >= OF_SOURCE {
            let ended = tokio::time::timeout(PATIENCE, stream.read_to_end(&mut Vec::new())).await;
            let _ = ended.with_context(|| format!("connection {nth} is not closed"))?;
        }
        open.push(stream);
    }
    let new: Client = cluster.node(1).client_within(PATIENCE)?;
    for client in [cluster.client(1), &new] {
        client.check(views("alice", "plan")).await?;
    }
    drop(open);
    cluster.finish()
}

/// In TLS 1.3 nothing is renegotiated, but either end may have the other change its keys, as often as it likes.
#[tokio::test(flavor = "multi_thread")]
async fn keys_that_are_changed_without_end_keep_nobody_else_waiting() -> anyhow::Result<()> {
    let _machine = schedule::exclusive().await;
    let cluster = node().await?;
    let mut stream = connect(&cluster, &rustls::version::TLS13).await?;
    let flood = async {
        let (begun, mut changes) = (Instant::now(), 0_u32);
        while begun.elapsed() < Duration::from_secs(2) {
            stream.get_mut().1.refresh_traffic_keys()?;
            changes += 1;
            // The node may have had enough, or leave what it has to say about it until somebody reads.
            let flushed = tokio::time::timeout(Duration::from_millis(200), stream.flush()).await;
            if !matches!(flushed, Ok(Ok(()))) {
                break;
            }
        }
        Ok(format!("{changes} changes of keys"))
    };
    ask_beside(&cluster, flood).await?;
    cluster.finish()
}

#[tokio::test(flavor = "multi_thread")]
async fn nobody_talks_a_node_into_an_older_tls() -> anyhow::Result<()> {
    let cluster = node().await?;
    assert!(connect(&cluster, &rustls::version::TLS13).await.is_ok());
    let refused = connect(&cluster, &rustls::version::TLS12).await.expect_err("it is too old");
    assert!(format!("{refused:?}").contains("ProtocolVersion"), "{refused:?}");
    wait::until_true("the node to say why", PATIENCE, async || {
        Ok(cluster.node(1).log().contains("a handshake failed"))
    })
    .await?;
    cluster.finish()
}
