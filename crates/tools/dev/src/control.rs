//! How `dev partition`, `dev heal` and `bench revoke` reach the process that simulates the network.
//!
//! That process listens on one abstract Unix socket per node, named after the node's client port, so `--endpoint` selects the
//! cluster. A connection carries one request and one response, in JSON. Only the user who started the cluster is served.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, anyhow, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{UnixListener, UnixStream};
use tokio::task::JoinSet;

use super::network::{ACCEPT_RETRY_DELAY, Network};

const TIMEOUT: Duration = Duration::from_secs(5);
const MESSAGE_BYTES_MAX: u64 = 64 * 1_024;

/// A request to the simulated network.
#[derive(Debug, Deserialize, Serialize)]
pub enum Request {
    /// Cuts these nodes off from the others.
    Partition(BTreeSet<u64>),
    /// Ends the partition.
    Heal,
    /// Only returns the delays.
    Describe,
}

/// The one-way delay between each two nodes, indexed by their ids minus one.
pub type Delays = Vec<Vec<Duration>>;

/// Sends a request to the simulated network of the first endpoint that has one. Returns `None` if none has.
pub async fn call(endpoints: &[String], request: &Request) -> anyhow::Result<Option<Delays>> {
    for port in endpoints.iter().filter_map(|endpoint| local_port(endpoint)) {
        let Ok(mut stream) = UnixStream::connect(socket_name(port)).await else { continue };
        let exchange = async {
            write(&mut stream, &serde_json::to_vec(request)?).await?;
            anyhow::Ok(serde_json::from_slice::<Result<Delays, String>>(&read(&mut stream).await?)?)
        };
        let response = tokio::time::timeout(TIMEOUT, exchange).await.context("`portcullis dev` does not respond")??;
        return response.map(Some).map_err(|error| anyhow!(error));
    }
    Ok(None)
}

/// Starts serving requests that name this client port.
pub(super) fn serve(network: &Arc<Network>, client_port: u16, tasks: &mut JoinSet<()>) -> anyhow::Result<()> {
    let listener = UnixListener::bind(socket_name(client_port))
        .with_context(|| format!("another cluster uses port {client_port}: stop it, or give another --base-port"))?;
    let network = Arc::clone(network);
    tasks.spawn(async move {
        loop {
            match listener.accept().await {
                // The caller reports a failed exchange.
                Ok((stream, _)) => drop(tokio::time::timeout(TIMEOUT, respond(&network, stream)).await),
                Err(_) => tokio::time::sleep(ACCEPT_RETRY_DELAY).await,
            }
        }
    });
    Ok(())
}

async fn respond(network: &Network, mut stream: UnixStream) -> anyhow::Result<()> {
    let request = serde_json::from_slice(&read(&mut stream).await?)?;
    let response = execute(network, request, stream.peer_cred()?.uid()).map_err(|error| error.to_string());
    Ok(write(&mut stream, &serde_json::to_vec(&response)?).await?)
}

fn execute(network: &Network, request: Request, user: u32) -> anyhow::Result<Delays> {
    let owner = nix::unistd::geteuid().as_raw();
    ensure!(user == owner || user == 0, "the cluster belongs to user {owner}: run this command as that user");
    match request {
        Request::Partition(nodes) => network.partition(nodes)?,
        Request::Heal => network.heal(),
        Request::Describe => {}
    }
    let regions = network.regions();
    Ok(regions.iter().map(|from| regions.iter().map(|to| from.one_way_to(*to)).collect()).collect())
}

async fn read(stream: &mut UnixStream) -> std::io::Result<Vec<u8>> {
    let mut message = Vec::new();
    stream.take(MESSAGE_BYTES_MAX).read_to_end(&mut message).await?;
    Ok(message)
}

async fn write(stream: &mut UnixStream, message: &[u8]) -> std::io::Result<()> {
    stream.write_all(message).await?;
    stream.shutdown().await
}

/// The leading zero byte makes the name abstract, so no file outlives the process.
fn socket_name(client_port: u16) -> String {
    format!("\0portcullis-dev-{client_port}")
}

fn local_port(endpoint: &str) -> Option<u16> {
    let address: SocketAddr = endpoint.replace("localhost", "127.0.0.1").parse().ok()?;
    address.ip().is_loopback().then_some(address.port())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_endpoints_on_this_machine_select_a_cluster() {
        assert_eq!(["127.0.0.1:8620", "localhost:8630"].map(local_port), [Some(8620), Some(8630)]);
        assert_eq!(["192.0.2.1:8620", "example.com:8620", "127.0.0.1"].map(local_port), [None; 3]);
    }
}
