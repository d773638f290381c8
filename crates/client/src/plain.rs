//! Plaintext connections that detect when the node requires TLS.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use http::Uri;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tonic::transport::{Channel, Endpoint};
use tower::service_fn;

use crate::diagnosis::LastProblem;

/// The first bytes of a TLS alert: the record type and the major version used by all TLS 1.3 records. No HTTP/2 frame
/// starts this way, because it would exceed the initial maximum frame size.
const ALERT: [u8; 2] = [21, 3];

/// Returns a channel with unencrypted connections.
pub(crate) fn channel(endpoint: &Endpoint, address: Option<SocketAddr>, troubles: &Arc<LastProblem>) -> Channel {
    let troubles = Arc::clone(troubles);
    endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| {
        let troubles = Arc::clone(&troubles);
        async move {
            let stream = connect(&uri, address).await?;
            troubles.opened_plaintext();
            Ok::<_, io::Error>(TokioIo::new(Plain { stream, troubles, is_new: true }))
        }
    }))
}

/// Connects to `address`, or without one to the host and port of `uri`.
pub(crate) async fn connect(uri: &Uri, address: Option<SocketAddr>) -> io::Result<TcpStream> {
    let host = uri.host().unwrap_or_default().trim_start_matches('[').trim_end_matches(']');
    let stream = match address {
        Some(address) => TcpStream::connect(address).await?,
        None => TcpStream::connect((host, uri.port_u16().unwrap_or_default())).await?,
    };
    stream.set_nodelay(true)?;
    Ok(stream)
}

struct Plain {
    stream: TcpStream,
    troubles: Arc<LastProblem>,
    /// Whether nothing has been read yet.
    is_new: bool,
}

impl Plain {
    /// A node closes the connection after its alert, which a failed write would leave unread. The read reports the end instead.
    fn written(&self, result: io::Result<usize>, bytes: usize) -> io::Result<usize> {
        match result.as_ref().map_err(io::Error::kind) {
            Err(io::ErrorKind::BrokenPipe | io::ErrorKind::ConnectionReset) if self.is_new => Ok(bytes),
            Ok(_) | Err(_) => result,
        }
    }
}

impl AsyncRead for Plain {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.stream).poll_read(context, buffer))?;
        if std::mem::take(&mut self.is_new) {
            if buffer.filled()[before..].starts_with(&ALERT) {
                self.troubles.refused_plaintext();
            } else {
                self.troubles.note(None);
            }
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Plain {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes).map(|result| self.written(result, bytes.len()))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = buffers.iter().map(|buffer| buffer.len()).sum();
        Pin::new(&mut self.stream).poll_write_vectored(context, buffers).map(|result| self.written(result, bytes))
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
