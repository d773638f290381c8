//! Sends a response on an HTTP/2 stream.
//!
//! Bytes that the connection has accepted cannot be withdrawn without closing it. Guarded bytes are therefore handed
//! over only as far as the stream's flow-control window allows, and the rest is revalidated when the window opens. A
//! revocation then fails that stream alone.
//!
//! gRPC never retries a call whose headers have arrived. A guarded unary response is therefore polled, and so revalidated, before its
//! headers are sent, and a refusal has trailers only.

use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Buf;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, HeaderName, HeaderValue, Response};
use http_body::{Body, Frame};
use tonic::{Code, Status};

use super::answer::{Answer, Chunk, trailers};
use crate::{STATUS_OVERRIDE, cluster_identity, response_guard};

static STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// The stream has ended early: either side has reset it, or the connection has failed. The code is the one that the call
/// is counted under.
pub(super) struct Ended(pub(super) Code);

impl From<h2::Error> for Ended {
    fn from(error: h2::Error) -> Self {
        tracing::debug!(?error, "a response was not sent completely");
        Self(Code::Cancelled)
    }
}

/// The constant trailers of a method.
#[derive(Clone, Copy)]
pub(super) struct Trailers(&'static [(&'static str, &'static str)]);

impl Trailers {
    /// SpiceDB's SQL proxy logs an error for a check or a lookup without these counts. Each is one local evaluation here.
    pub(super) fn of(path: &str) -> Self {
        const COUNTS: [(&str, &str); 2] = [
            ("io.spicedb.respmeta.dispatchedoperationscount", "1"),
            ("io.spicedb.respmeta.cachedoperationscount", "0"),
        ];
        let method = path.strip_prefix("/authzed.api.v1.PermissionsService/").unwrap_or_default();
        Self(if method.starts_with("Check") || method.starts_with("Lookup") { &COUNTS } else { &[] })
    }

    fn add_to(self, trailers: &mut HeaderMap) {
        for (name, value) in self.0 {
            trailers.insert(*name, HeaderValue::from_static(value));
        }
    }
}

/// Sends a response, and returns its status code.
pub(super) async fn send(
    response: Response<Answer>,
    constant: Trailers,
    mut respond: SendResponse<Chunk>,
) -> Result<Code, Ended> {
    let (mut head, mut body) = response.into_parts();
    let mut first = None;
    if body.is_guarded() {
        first = Some(next_frame(&mut body, |context| respond.poll_reset(context)).await?);
    }
    let mut is_empty = first.is_none() && body.is_end_stream();
    if let Some(Some(Ok(frame))) = &first
        && let Some(trailers) = frame.trailers_ref()
    {
        head.headers.extend(trailers.clone());
        is_empty = true;
    }
    let early = code(&head.headers);
    override_status(&mut head.headers);
    let mut stream = respond.send_response(Response::from_parts(head, ()), is_empty)?;
    if is_empty {
        return Ok(early);
    }
    loop {
        let next = match first.take() {
            Some(first) => first,
            None => next_frame(&mut body, |context| stream.poll_reset(context)).await?,
        };
        let Some(frame) = next else {
            stream.send_data(body.empty_chunk(), true)?;
            return Ok(early);
        };
        let Ok(frame) = frame else {
            stream.send_reset(Reason::INTERNAL_ERROR);
            return Err(Ended(Code::Internal));
        };
        match frame.into_data() {
            Ok(chunk) => send_chunk(chunk, &mut stream).await?,
            Err(frame) => {
                let mut trailers = frame.into_trailers().unwrap_or_default();
                let code = code(&trailers);
                override_status(&mut trailers);
                constant.add_to(&mut trailers);
                stream.send_trailers(trailers)?;
                return Ok(code);
            }
        }
    }
}

/// Waits for the next frame of a body, unless the client resets the stream.
async fn next_frame<T>(
    body: &mut Answer,
    mut poll_reset: impl FnMut(&mut Context<'_>) -> Poll<T>,
) -> Result<Option<Result<Frame<Chunk>, Status>>, Ended> {
    poll_fn(|context| match poll_reset(context) {
        Poll::Ready(_) => Poll::Ready(Err(Ended(Code::Cancelled))),
        Poll::Pending => Pin::new(&mut *body).poll_frame(context).map(Ok),
    })
    .await
}

/// Sends one message or an error, and returns the status code. `own` is the node's cluster, if the call asked for it.
pub(super) async fn send_unary(
    message: Result<Chunk, Status>,
    own: Option<&HeaderValue>,
    is_forwarded: bool,
    constant: Trailers,
    mut respond: SendResponse<Chunk>,
) -> Result<Code, Ended> {
    let (mut head, chunk) = match message {
        Ok(chunk) => (Response::new(()), Ok(chunk)),
        Err(status) => {
            let code = status.code();
            let mut head = status.into_http();
            override_status(head.headers_mut());
            (head, Err(code))
        }
    };
    head.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    cluster_identity::announce(own, head.headers_mut());
    if is_forwarded {
        crate::dispatch::forward::mark(head.headers_mut());
    }
    let mut stream = respond.send_response(head, chunk.is_err())?;
    match chunk {
        Ok(chunk) => send_chunk(chunk, &mut stream).await?,
        Err(code) => return Ok(code),
    }
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(&STATUS, HeaderValue::from_static("0"));
    constant.add_to(&mut trailers);
    stream.send_trailers(trailers)?;
    Ok(Code::Ok)
}

/// Sends the status that an adapter has put in [`STATUS_OVERRIDE`]. The header stays, for a node that forwarded the call.
fn override_status(headers: &mut HeaderMap) {
    if let Some(status) = headers.get(STATUS_OVERRIDE).cloned()
        && headers.contains_key(&STATUS)
    {
        headers.insert(&STATUS, status);
    }
}

fn code(headers: &HeaderMap) -> Code {
    headers.get(&STATUS).map_or(Code::Unknown, |value| Code::from_bytes(value.as_bytes()))
}

/// Sends a chunk, which consists of whole gRPC messages.
async fn send_chunk(mut chunk: Chunk, stream: &mut SendStream<Chunk>) -> Result<(), Ended> {
    let length = chunk.remaining();
    while chunk.has_remaining() {
        stream.reserve_capacity(chunk.remaining());
        let must_wait = stream.capacity() == 0;
        while stream.capacity() == 0 {
            poll_fn(|context| stream.poll_capacity(context)).await.ok_or(Ended(Code::Cancelled))??;
        }
        if (must_wait || chunk.is_stale()) && !Box::pin(chunk.revalidate()).await {
            match trailers(&response_guard::changed()) {
                Ok(trailers) if chunk.remaining() == length => stream.send_trailers(trailers)?,
                // Clients report a status inside a message as INTERNAL. This is the only code that they map to
                // UNAVAILABLE, and its promise that a retry is safe holds: only reads are guarded.
                _ => stream.send_reset(Reason::REFUSED_STREAM),
            }
            return Err(Ended(Code::Unavailable));
        }
        let capacity = if chunk.is_guarded() { stream.capacity() } else { usize::MAX };
        if capacity >= chunk.remaining() {
            return Ok(stream.send_data(chunk, false)?);
        }
        stream.send_data(chunk.split_to(capacity), false)?;
    }
    Ok(())
}
