//! The write side of a connection, which blocks responses that have failed revalidation.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::account::Account;
use super::hold::Hold;

/// A connection that fails all writes once one of its responses has failed revalidation.
pub(crate) struct GuardedIo<I> {
    inner: I,
    account: Arc<Account>,
    /// Whether a write has blocked since the last flush.
    has_blocked: bool,
    hold: Hold,
    /// Whether a buffered response has failed revalidation.
    is_poisoned: bool,
}

impl<I> GuardedIo<I> {
    pub(crate) fn new(inner: I, account: Arc<Account>) -> Self {
        Self { inner, account, has_blocked: false, hold: Hold::default(), is_poisoned: false }
    }

    /// Revalidates delayed responses, then performs the write.
    fn let_out<T>(
        &mut self,
        context: &mut Context<'_>,
        write: impl FnOnce(Pin<&mut I>, &mut Context<'_>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>>
    where
        I: Unpin,
    {
        if !self.is_poisoned && (self.has_blocked || self.hold.is_waiting() || self.account.has_delayed()) {
            self.is_poisoned = !ready!(self.hold.poll(context, || self.account.revalidate()));
        }
        if self.is_poisoned {
            return Poll::Ready(Err(io::Error::new(
                io::ErrorKind::ConnectionAborted,
                "a buffered response failed revalidation",
            )));
        }
        let written = write(Pin::new(&mut self.inner), context);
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
        let read = ready!(Pin::new(&mut self.inner).poll_read(context, buffer));
        self.account.record_read();
        Poll::Ready(read)
    }
}

impl<I: AsyncWrite + Unpin> AsyncWrite for GuardedIo<I> {
    fn poll_write(mut self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.let_out(context, |inner, context| inner.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffers: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.let_out(context, |inner, context| inner.poll_write_vectored(context, buffers))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    /// A completed flush means that everything has been handed to the operating system.
    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.let_out(context, AsyncWrite::poll_flush);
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

    use super::super::hold::tests::behind_write;
    use super::super::limits::Limits;
    use super::*;
    use crate::response_guard::ResponseGuard;

    #[tokio::test(start_paused = true)]
    async fn a_pending_write_closes_the_connection_only_if_it_revokes_a_buffered_allow() {
        for revokes in [false, true] {
            let account = Account::open(Arc::new(Limits::of_clients()));
            let mut socket = GuardedIo::new(Vec::new(), Arc::clone(&account));
            account.write(&behind_write(5, revokes));
            account.note_delay();
            assert_eq!(socket.write_all(b"allow").await.is_err(), revokes);
            assert_eq!(socket.inner.is_empty(), revokes);
        }
    }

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
