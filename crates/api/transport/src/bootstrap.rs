//! The bootstrap port: one request and one reply per connection, each preceded by its length.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use portcullis_pki::tls::BootstrapTls;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsConnector;

use crate::connection::Connection;
use crate::serving::Sources;
use crate::tls;

const MESSAGE_BYTES_MAX: u32 = 1 << 20;
const SOURCE_CONNECTIONS_MAX: usize = 256;
/// How long an accepted connection may last.
const SERVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Answers a request from a node that knows the bootstrap secret.
pub type Handler = Arc<dyn Fn(Vec<u8>) -> BoxFuture<'static, Vec<u8>> + Send + Sync>;

/// Serves the port for the life of the process.
pub fn serve(listener: TcpListener, secured: &BootstrapTls, handler: Handler) {
    let sources = Sources::new("bootstrap", SOURCE_CONNECTIONS_MAX);
    let (_, config) = tokio::sync::watch::channel(Arc::clone(&secured.server));
    let mut connections = tls::accept("bootstrap", listener, sources, config).boxed();
    tokio::spawn(async move {
        while let Some(Ok(mut connection)) = connections.next().await {
            let handler = Arc::clone(&handler);
            // The caller reports failures, and retries.
            tokio::spawn(tokio::time::timeout(SERVE_TIMEOUT, async move {
                let reply = handler(read(&mut connection).await?).await;
                write(&mut connection, &reply).await?;
                connection.shutdown().await
            }));
        }
    });
}

pub fn call(
    address: SocketAddr,
    secured: &BootstrapTls,
    request: Vec<u8>,
    timeout: Duration,
) -> BoxFuture<'static, io::Result<Vec<u8>>> {
    let connector = TlsConnector::from(Arc::clone(&secured.client));
    let called = async move {
        let name = ServerName::try_from(BootstrapTls::NAME).map_err(io::Error::other)?;
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let mut connection = connector.connect(name, stream).await.map_err(|error| match error.kind() {
            io::ErrorKind::InvalidData => io::Error::other("it has another bootstrap secret, or is no bootstrap port"),
            _ => error,
        })?;
        write(&mut connection, &request).await?;
        read(&mut connection).await
    };
    async move { tokio::time::timeout(timeout, called).await? }.boxed()
}

async fn read(connection: &mut dyn Connection) -> io::Result<Vec<u8>> {
    let length = connection.read_u32().await?;
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::other(format!("a message exceeds {MESSAGE_BYTES_MAX} bytes")));
    }
    let mut message = vec![0; length as usize];
    connection.read_exact(&mut message).await?;
    Ok(message)
}

async fn write(connection: &mut dyn Connection, message: &[u8]) -> io::Result<()> {
    connection.write_u32(u32::try_from(message.len()).map_err(io::Error::other)?).await?;
    connection.write_all(message).await?;
    connection.flush().await
}
