//! The write side of a connection, which blocks responses that have failed revalidation.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::account::Account;

/// A connection that fails all writes once one of its responses has failed revalidation.
pub(crate) struct GuardedIo<I> {
    inner: I,
    account: Arc<Account>,
    /// Whether a write has blocked since the last flush.
    has_blocked: bool,
}

impl<I> GuardedIo<I> {
    pub(crate) fn new(inner: I, account: Arc<Account>) -> Self {
        Self { inner, account, has_blocked: false }
    }

    /// Revalidates delayed responses, then performs the write.
    fn let_out<T>(&mut self, write: impl FnOnce(&mut I) -> Poll<io::Result<T>>) -> Poll<io::Result<T>> {
        if self.has_blocked || self.account.has_delayed() {
            self.account.revalidate();
        }
        if self.account.is_poisoned() {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "a buffered response failed revalidation",
            )));
        }
        let written = write(&mut self.inner);
        self.has_blocked |= written.is_pending();
        written
    }
}

impl<I: AsyncRead + Unpin> AsyncRead for GuardedIo<I> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = std::task::ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        self.account.record_read();
        Poll::Ready(read)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for GuardedIo<I> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.let_out(|inner| Pin::new(inner).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.let_out(|inner| Pin::new(inner).poll_write_vectored(context, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    /// A completed flush means that everything has been handed to the operating system.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.let_out(|inner| Pin::new(inner).poll_flush(context));
        if let Poll::Ready(Ok(())) = flushed {
            self.has_blocked = false;
            self.account.wrote();
        }
        flushed
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::super::limits::Limits;
    use super::*;
    use crate::response_guard::ResponseGuard;

    #[tokio::test]
    async fn an_allow_revoked_while_the_socket_buffer_is_full_is_not_sent() {
        let account = Account::open(Arc::new(Limits::of_clients()));
        let (near, mut far) = tokio::io::duplex(4);
        let mut outlet = GuardedIo::new(near, Arc::clone(&account));
        let holds = Arc::new(AtomicBool::new(true));
        let response_guard = ResponseGuard::new({
            let holds = Arc::clone(&holds);
            move || holds.load(Ordering::Relaxed)
        });
        let mut read = [0; 4];

        account.write(&response_guard);
        let (written, _) = tokio::join!(outlet.write_all(b"allowed"), far.read_exact(&mut read));
        written.unwrap();
        far.read_exact(&mut read[..3]).await.unwrap();
        outlet.flush().await.unwrap();
        holds.store(false, Ordering::Relaxed);
        outlet.write_all(b"more").await.expect("flushed responses are not revalidated");

        holds.store(true, Ordering::Relaxed);
        account.write(&response_guard);
        let taken_away = async {
            holds.store(false, Ordering::Relaxed);
            far.read_exact(&mut read).await
        };
        let (written, _) = tokio::join!(outlet.write_all(b"allowed"), taken_away);
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::ConnectionAborted);
    }
}
