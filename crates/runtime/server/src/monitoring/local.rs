//! The local socket, through which `portcullis node` reads the status and metrics of a node on the same machine.
//!
//! It is an abstract Unix socket, so it leaves no file behind and the data folder's path may have any length. Such a socket has
//! no permissions, so each end checks the other's user. The client sends one byte, and the node replies with text and closes.

use std::io;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::fs::MetadataExt;
use std::os::unix::net::{self, SocketAddr};
use std::path::Path;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::http::Watched;

/// A file that keeps its inode for as long as the node runs.
const ANCHOR: &str = "log/ACKED";
const ROOT: u32 = 0;
const TIMEOUT: Duration = Duration::from_secs(10);
/// Ends a reply, so that one that was cut off is not mistaken for a whole one.
const END: char = '\0';

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Query {
    /// The node's status, as JSON.
    Status = 1,
    /// The node's metrics, in the Prometheus text format.
    Metrics = 2,
}

pub async fn query(data_dir: &Path, query: Query) -> io::Result<String> {
    let (address, owner) = address(data_dir)?;
    let stream = net::UnixStream::connect_addr(&address)?;
    stream.set_nonblocking(true)?;
    let mut stream = UnixStream::from_std(stream)?;
    if !is_trusted(&stream, owner) {
        return Err(io::Error::other("the process that answers does not run as the user that owns the data"));
    }
    let mut reply = String::new();
    let exchange = async {
        stream.write_u8(query as u8).await?;
        stream.read_to_string(&mut reply).await
    };
    tokio::time::timeout(TIMEOUT, exchange).await??;
    if reply.pop() == Some(END) { Ok(reply) } else { Err(io::ErrorKind::ConnectionReset.into()) }
}

/// Answers queries until `stopped`. A node that cannot open the socket runs without it.
pub(crate) fn serve(data_dir: &Path, watched: Watched, mut stopped: watch::Receiver<bool>) {
    let (listener, owner) = match listen(data_dir) {
        Ok(opened) => opened,
        Err(error) => return tracing::warn!(%error, "cannot open the local socket, so `portcullis node` will not work"),
    };
    tokio::spawn(async move {
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = stopped.wait_for(|stopped| *stopped) => return,
            };
            match accepted {
                Ok((stream, _)) if is_trusted(&stream, owner) => {
                    // The client reports a failed exchange.
                    tokio::spawn(tokio::time::timeout(TIMEOUT, answer(stream, watched.clone())));
                }
                Ok(_) => {}
                // The process is out of file descriptors, which the other listeners log.
                Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
            }
        }
    });
}

fn listen(data_dir: &Path) -> io::Result<(UnixListener, u32)> {
    let (address, owner) = address(data_dir)?;
    let listener = net::UnixListener::bind_addr(&address)?;
    listener.set_nonblocking(true)?;
    Ok((UnixListener::from_std(listener)?, owner))
}

async fn answer(mut stream: UnixStream, watched: Watched) -> io::Result<()> {
    let mut reply = match stream.read_u8().await? {
        byte if byte == Query::Status as u8 => watched.status().await,
        byte if byte == Query::Metrics as u8 => watched.metrics(false).await?,
        _ => return Ok(()),
    };
    reply.push(END);
    stream.write_all(reply.as_bytes()).await
}

/// Returns the socket's address, and the user that owns the node's data.
fn address(data_dir: &Path) -> io::Result<(SocketAddr, u32)> {
    let file = std::fs::metadata(data_dir.join(ANCHOR))?;
    Ok((SocketAddr::from_abstract_name(format!("portcullis/{}/{}", file.dev(), file.ino()))?, file.uid()))
}

/// Returns whether the other end could read the node's data anyway.
fn is_trusted(stream: &UnixStream, owner: u32) -> bool {
    stream.peer_cred().is_ok_and(|peer| [ROOT, owner, nix::unistd::geteuid().as_raw()].contains(&peer.uid()))
}
