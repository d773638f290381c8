//! Bounds how long a stream that holds a database snapshot waits for its reader.

use std::time::Duration;

use futures::{StreamExt, stream};
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;

use crate::Stream;
use crate::reason::Reason;

/// How long a caller may leave a message unread. Meanwhile, the node cannot free the space of overwritten rows.
const READ_TIMEOUT: Duration = Duration::from_mins(5);

/// Passes messages on until the caller stops reading or the node stops. Either drops `source`, and ends the stream with `reason`.
pub(crate) fn relay<T: Send + 'static>(
    mut source: Stream<T>,
    mut stopped: watch::Receiver<bool>,
    reason: Reason,
) -> Stream<T> {
    let (messages, waiting) = mpsc::channel(1);
    let (end, ended) = oneshot::channel();
    tokio::spawn(async move {
        let relay = async {
            while let Some(message) = source.next().await {
                if tokio::time::timeout(READ_TIMEOUT, messages.send(message)).await.ok()?.is_err() {
                    break;
                }
            }
            Some(())
        };
        let why = tokio::select! {
            relayed = relay => relayed.is_none().then_some("the caller stopped reading"),
            _ = stopped.wait_for(|stopped| *stopped) => Some("the node is stopping"),
        };
        let _ = end.send(why);
    });
    let end = stream::once(ended).filter_map(move |why| {
        let why = why.unwrap_or(Some("the node failed to produce the rest"));
        std::future::ready(why.map(|why| Err(reason.error(format!("{why}: start again")))))
    });
    Box::pin(ReceiverStream::new(waiting).chain(end))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_unread_stream_releases_its_source_and_fails() {
        let (held, (_stop, stopped)) = (Arc::new(()), watch::channel(false));
        let source = stream::repeat(Arc::clone(&held)).map(|_| Ok(())).boxed();
        let relayed = relay(source, stopped, crate::reason::EXPORT_INTERRUPTED);
        while Arc::strong_count(&held) > 1 {
            tokio::time::advance(READ_TIMEOUT).await;
        }
        let last = relayed.collect::<Vec<_>>().await.pop().unwrap();
        assert_eq!(last.unwrap_err().details().reason.as_deref(), Some("EXPORT_INTERRUPTED"));
    }
}
