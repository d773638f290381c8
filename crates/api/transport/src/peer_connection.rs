//! A TLS connection between nodes, which fails once the CA of the peer's certificate is no longer trusted.
//!
//! Peer connections last indefinitely, so a check in the handshake alone would let the holder of a dropped CA keep one.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use portcullis_pki::tls::PeerChain;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

pub(crate) struct PeerConnection<S> {
    pub(crate) stream: S,
    pub(crate) chain: PeerChain,
}

impl<S: Unpin> PeerConnection<S> {
    fn trusted(&mut self) -> io::Result<Pin<&mut S>> {
        self.chain.verify().map_err(|why| io::Error::new(io::ErrorKind::ConnectionAborted, why))?;
        Ok(Pin::new(&mut self.stream))
    }
}

impl<S: Connected> Connected for PeerConnection<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.stream.connect_info()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PeerConnection<S> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        self.get_mut().trusted()?.poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PeerConnection<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.get_mut().trusted()?.poll_write(context, bytes)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.get_mut().trusted()?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().stream).poll_shutdown(context)
    }
}
