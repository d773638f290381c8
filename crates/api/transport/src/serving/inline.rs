//! Unary methods that run on their connection's task.
//!
//! A check usually completes without waiting, and takes less time than routing it through axum and tonic, spawning a task
//! and writing its response alone. The calls that arrive together therefore run one after the other, and their responses
//! share a write. A call that has to wait moves to a task of its own.
//!
//! The limits, the metrics and the response guard are those of any other call.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;

use h2::RecvStream;
use h2::server::SendResponse;
use http::Request;
use portcullis_call::DECISIONS_MAX;
use tonic::{Code, Status};

use super::account::InFlightCall;
use super::answer::Chunk;
use super::services::{InlineRequest, Services};
use super::{deadline, gzip, request, respond};
use crate::call_meter::MeasuredCall;
use crate::{ConnectionInfo, cluster_identity, response_guard};

/// A call of the inline method at the position `index`.
pub(super) struct InlineCall {
    pub(super) services: Arc<Services>,
    pub(super) index: usize,
    pub(super) connection: Option<ConnectionInfo>,
    pub(super) call: Arc<InFlightCall>,
}

impl InlineCall {
    pub(super) async fn serve(self, request: Request<RecvStream>, mut respond: SendResponse<Chunk>) {
        let measured = MeasuredCall::begin(request.uri().path(), request.headers());
        let own = self.services.own_cluster(request.headers());
        let trailers = respond::Trailers::of(request.uri().path());
        let served = async {
            let answered = tokio::select! {
                biased;
                answered = self.answer(own.as_ref(), request) => answered,
                _ = poll_fn(|context| respond.poll_reset(context)) => return Code::Cancelled,
            };
            let is_forwarded = matches!(answered, Ok((_, true)));
            let chunk = answered.map(|(chunk, _)| chunk);
            // The stream is the only place to report an error to.
            respond::send_unary(chunk, own.as_ref(), is_forwarded, trailers, respond)
                .await
                .unwrap_or_else(|ended| ended.0)
        };
        measured.run(pin!(served), |code| *code).await;
    }

    /// Returns a response that has just been revalidated, and whether another node has produced it.
    async fn answer(
        &self,
        own: Option<&http::HeaderValue>,
        request: Request<RecvStream>,
    ) -> Result<(Chunk, bool), Status> {
        let (mut head, body) = request.into_parts();
        cluster_identity::check(own, &head.headers)?;
        let timeout = deadline::timeout(&head.headers, self.call.account.limits().answer_within);
        let body = request::Request::new(body, gzip::Decoder::negotiate(&mut head.headers), Arc::clone(&self.call));
        let answered = async {
            let message = body.only_message().await?;
            let headers = Arc::new(head.headers);
            for _ in 0..DECISIONS_MAX {
                let connection = self.connection.clone();
                let request = InlineRequest { headers: Arc::clone(&headers), connection, message: message.clone() };
                let mut is_forwarded = false;
                let bytes = self.services.inline[self.index].call(request).await?.map(|encoded| {
                    is_forwarded = encoded.is_forwarded;
                    encoded.bytes
                });
                if let Some(chunk) = Chunk::whole(bytes, &self.call.account)? {
                    return Ok((chunk, is_forwarded));
                }
            }
            Err(response_guard::changed())
        };
        deadline::within(timeout, pin!(answered)).await?
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use bytes::Bytes;
    use futures::future::BoxFuture;
    use futures::{future, stream};
    use h2::client::SendRequest;
    use http::HeaderMap;
    use tokio::sync::watch;
    use tonic::service::Routes;

    use super::super::limits::Limits;
    use super::super::{Encoded, InlineMethod, serve_grpc};
    use super::*;
    use crate::Guarded;

    /// Returns its message, which says whether access is `revoked` meanwhile, the first answer is outdated `once`, or the call `waits`
    /// for ever.
    #[derive(Default)]
    struct Echo {
        was_outdated: AtomicBool,
    }

    impl InlineMethod for Echo {
        fn serves(&self, path: &str, _: &HeaderMap) -> bool {
            path == "/echo"
        }

        fn call(
            &self,
            InlineRequest { message, .. }: InlineRequest,
        ) -> BoxFuture<'_, Result<Guarded<Encoded>, Status>> {
            Box::pin(async move {
                if message == "waits" {
                    future::pending::<()>().await;
                }
                let is_outdated =
                    message == "revoked" || (message == "once" && !self.was_outdated.swap(true, Ordering::Relaxed));
                Ok(Guarded::new(Encoded { bytes: message, is_forwarded: false }, move || !is_outdated))
            })
        }
    }

    async fn connect() -> (SendRequest<Bytes>, watch::Sender<bool>) {
        let ((near, far), (stop, stopped)) = (tokio::io::duplex(1 << 16), watch::channel(false));
        let mut services = Services::from(Routes::default());
        services.inline.push(Box::new(Echo::default()));
        serve_grpc("test", stream::iter([Ok(near)]), Limits::of_clients(), services, stopped);
        let (client, connection) = h2::client::handshake(far).await.unwrap();
        tokio::spawn(connection);
        (client, stop)
    }

    /// Sends one frame for each chunk, and returns the status code and the response.
    async fn call(client: &SendRequest<Bytes>, header: (&str, &str), chunks: &[&'static [u8]]) -> (String, Vec<u8>) {
        let request = Request::post("http://node/echo").header(header.0, header.1).body(()).unwrap();
        let (response, mut body) = client.clone().ready().await.unwrap().send_request(request, false).unwrap();
        for (index, chunk) in chunks.iter().enumerate() {
            body.send_data(Bytes::from_static(chunk), index + 1 == chunks.len()).unwrap();
        }
        let ((head, mut body), mut received) = (response.await.unwrap().into_parts(), Vec::new());
        while let Some(chunk) = body.data().await {
            received.extend(chunk.unwrap());
        }
        let last = body.trailers().await.unwrap().unwrap_or(head.headers);
        (last["grpc-status"].to_str().unwrap().to_owned(), received)
    }

    const PLAIN: (&str, &str) = ("grpc-encoding", "identity");

    #[tokio::test]
    async fn only_one_whole_message_is_answered_and_only_while_its_guard_holds() {
        let (client, _stop) = connect().await;
        let cases: [(_, &[&[u8]], _, &[u8]); 10] = [
            (PLAIN, &[b"\0\0\0\0\x05allow"], "0", b"allow"),
            (PLAIN, &[b"\0\0", b"\0\0\x05al", b"low", b""], "0", b"allow"),
            (PLAIN, &[b"\0\0\0\0\x07revoked"], "14", b""),
            (PLAIN, &[b"\0\0\0\0\x04once"], "0", b"once"),
            (PLAIN, &[b""], "13", b""),
            (PLAIN, &[b"\0\0\0\0\x05al"], "13", b""),
            (PLAIN, &[b"\0\0\0\0\x01a", b"\0\0\0\0\x01b"], "13", b""),
            (PLAIN, &[b"\x01\0\0\0\x01a"], "13", b""),
            (PLAIN, &[b"\0\xff\0\0\0"], "8", b""),
            (("grpc-encoding", "snappy"), &[b"\0\0\0\0\x01a"], "12", b""),
        ];
        for (header, chunks, code, response) in cases {
            assert_eq!(call(&client, header, chunks).await, (code.to_owned(), response.to_vec()), "{chunks:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_call_that_waits_delays_no_other_and_ends_at_its_deadline() {
        let ((client, _stop), began) = (connect().await, tokio::time::Instant::now());
        let waiting = call(&client, ("grpc-timeout", "5S"), &[b"\0\0\0\0\x05waits"]);
        let others = async {
            let answers = future::join_all((0..100).map(|_| call(&client, PLAIN, &[b"\0\0\0\0\x01a"]))).await;
            assert!(answers.iter().all(|(code, response)| code == "0" && response == b"a"));
            assert!(began.elapsed().is_zero());
        };
        let ((code, _), ()) = tokio::join!(biased; waiting, others);
        assert_eq!((code.as_str(), began.elapsed().as_secs()), ("4", 5));
    }
}
