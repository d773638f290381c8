//! Pluggable connections, dialed and accepted by a custom network such as the simulation instead of the operating
//! system.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use portcullis_model::NodeId;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;
use tower::Service;

use crate::ConnectionInfo;

/// Timeout for establishing a TCP connection.
pub(crate) const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Why no connection to a peer is attempted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ConnectError {
    #[error("node {0} does not contact its peers until they have accepted its address: see its log")]
    Muted(NodeId),
    #[error(transparent)]
    Address(#[from] tonic::transport::Error),
    #[error(transparent)]
    Credentials(#[from] portcullis_pki::tls::CredentialsError),
    #[error(transparent)]
    ServerName(#[from] rustls::pki_types::InvalidDnsNameError),
}

/// An ordered, bidirectional byte stream.
pub trait Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<C: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection for C {}

/// Connects to `host:port`.
pub type Dial = Arc<dyn Fn(String) -> BoxFuture<'static, io::Result<Box<dyn Connection>>> + Send + Sync>;

/// Adapts [`Dial`] to tonic's connector interface.
#[derive(Clone)]
pub(crate) struct Dialler(pub(crate) Dial);

impl Service<Uri> for Dialler {
    type Response = TokioIo<Box<dyn Connection>>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let address = uri.authority().map_or_default(ToString::to_string);
        let dialled = (self.0)(address);
        async move { dialled.await.map(TokioIo::new) }.boxed()
    }
}

/// A connection that a custom network has accepted.
pub(crate) struct Accepted(pub(crate) Box<dyn Connection>);

impl Connected for Accepted {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        ConnectionInfo::in_process()
    }
}

impl AsyncRead for Accepted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_read(context, buffer)
    }
}

impl AsyncWrite for Accepted {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
