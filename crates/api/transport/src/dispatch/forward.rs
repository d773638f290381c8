//! Both ends of `Peer.Forward`, which carries a client's call of any protocol to a node that hosts its shard.
//!
//! Credentials in headers travel as they are. The forwarding node vouches that the client holds the key of its certificate, and the
//! hosting node verifies that certificate against its own settings.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::response::Response;
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, future};
use http::{HeaderMap, HeaderName, HeaderValue, StatusCode};
use http_body::Frame;
use http_body_util::{BodyExt, StreamBody};
use portcullis_call::routing::Redirect;
use portcullis_model::{GroupId, NodeId, Revision};
use portcullis_wire::peer::forward_part::Kind;
use portcullis_wire::peer::peer_client::PeerClient;
use portcullis_wire::peer::{ForwardEnd, ForwardHeader, ForwardPart, ForwardRequest, ForwardResponse, ForwardedCaller};
use tokio::time::Instant;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

use super::{CONNECT_TIMEOUT_HEADER, Call, Dispatcher, Protocol, REPORT_TIME_MAX, TIMEOUT_HEADER, requested_timeout};
use crate::ConnectionInfo;

/// The most of a call's time that is kept for the way to the host and back.
const REPLY_TIME_MAX: Duration = Duration::from_millis(300);
/// The path of `Peer.Forward`. Its calls have connections of their own.
pub(crate) const PATH: &str = "/portcullis.peer.v1.Peer/Forward";
/// The flow-control windows of a forwarded call and of its connection in both directions, in bytes. A call that is not being
/// read must not use up the window of the others.
pub(crate) const WINDOWS: (u32, u32) = (512 * 1_024, 1 << 30);

pub(crate) type Parts = BoxStream<'static, Result<ForwardPart, Status>>;

pub(super) struct Failure {
    pub(super) why: String,
    /// Whether the host may have received the call.
    pub(super) was_sent: bool,
}

/// Sends a call to a host, and returns once its response begins.
pub(super) async fn send(from: &Dispatcher, call: &Call, to: Redirect, host: NodeId) -> Result<Response, Failure> {
    let shard = to.shard;
    let sent = Arc::new(AtomicBool::new(false));
    let failed = |why: String| Failure { why: format!("node {host}: {why}"), was_sent: sent.load(Ordering::Acquire) };
    let directory = from.root.process().directory();
    let address = directory.nodes.get(&host).ok_or_else(|| failed("its address is unknown".to_owned()))?;
    let client = from.transport.forwarding(host, &address.peer).map_err(|error| failed(error.to_string()))?;
    let mut headers = call.head.headers.clone();
    // The host must give up in time for its error to reach the client. A stream may have a longer timeout than a call.
    let is_timed = requested_timeout(&headers).is_some_and(|timeout| timeout <= crate::DEADLINE_MAX);
    let deadline = if is_timed { call.deadline() } else { Instant::now() + crate::DEADLINE_MAX };
    if is_timed {
        let left = deadline.saturating_duration_since(Instant::now());
        let left_ms = left.saturating_sub((left / 10).min(REPLY_TIME_MAX)).as_millis();
        headers.remove(CONNECT_TIMEOUT_HEADER);
        headers.extend(
            HeaderValue::try_from(format!("{left_ms}m")).map(|left| (HeaderName::from_static(TIMEOUT_HEADER), left)),
        );
    }
    let head = ForwardRequest {
        route: Some(from.transport.request(host, Vec::new())),
        shard: shard.0,
        is_grpc: call.protocol == Protocol::Grpc,
        method: call.head.method.to_string(),
        uri: call.head.uri.to_string(),
        headers: encode_headers(&headers),
        hops: call.hops,
        epoch: to.epoch.0,
        caller: call.head.extensions.get().map(encode_caller),
    };
    let is_sent = Arc::clone(&sent);
    let head = stream::once(async move {
        is_sent.store(true, Ordering::Release);
        ForwardPart { kind: Some(Kind::Request(head)) }
    });
    // The stream ends without its last part if the client's body fails.
    let body = encode_body(call.body.reader()).scan((), |(), part| future::ready(part.ok()));
    let opened = open(client, head.chain(body));
    let begun = async {
        let mut parts = opened.await?.into_inner();
        let Some(Kind::Response(head)) = parts.message().await?.and_then(|part| part.kind) else {
            return Err(Status::internal("the response has no head"));
        };
        let status = u16::try_from(head.status).ok().and_then(|status| StatusCode::from_u16(status).ok());
        let mut response = Response::new(decode_body(parts, call.protocol));
        *response.status_mut() = status.ok_or_else(|| Status::internal("the response has no status"))?;
        *response.headers_mut() = decode_headers(head.headers)?;
        mark(response.headers_mut());
        // A gRPC error has no body, and clients read its status only from headers that end the stream.
        if response.headers().contains_key("grpc-status") {
            *response.body_mut() = Body::empty();
        }
        Ok(response)
    };
    tokio::select! {
        response = begun => response.map_err(|status| failed(status.message().to_owned())),
        () = from.root.shards().until_silent(shard, host) => Err(failed("it has stopped answering".to_owned())),
        () = tokio::time::sleep_until(deadline + REPORT_TIME_MAX) => Err(failed("it did not answer in time".to_owned())),
    }
}

/// Tells the client that another node would answer sooner.
pub(crate) fn mark(response: &mut HeaderMap) {
    response.insert(portcullis_wire::FORWARDED_HEADER, HeaderValue::from_static("true"));
}

fn open(
    mut client: PeerClient<Channel>,
    parts: impl Stream<Item = ForwardPart> + Send + 'static,
) -> BoxFuture<'static, Result<tonic::Response<Streaming<ForwardPart>>, Status>> {
    Box::pin(async move { client.forward(parts).await })
}

/// Answers a call that another node has forwarded. That node has been authenticated.
pub(crate) async fn serve(
    dispatcher: Arc<Dispatcher>,
    head: ForwardRequest,
    body: Streaming<ForwardPart>,
) -> Result<tonic::Response<Parts>, Status> {
    let mut request = Request::new(decode_body(body, Protocol::Http));
    *request.method_mut() = head.method.parse().map_err(|_| Status::invalid_argument("the method is invalid"))?;
    *request.uri_mut() = head.uri.parse().map_err(|_| Status::invalid_argument("the URI is invalid"))?;
    *request.headers_mut() = decode_headers(head.headers)?;
    if let Some(caller) = head.caller {
        request.extensions_mut().insert(decode_caller(caller));
    }
    let call = Call::new(if head.is_grpc { Protocol::Grpc } else { Protocol::Http }, request, head.hops);
    // A flood of forwarded calls must not delay the traffic between nodes.
    let clients = dispatcher.clients.clone();
    let mut answered = tokio::task::JoinSet::new();
    let by = Redirect { shard: GroupId(head.shard), is_read: false, epoch: Revision(head.epoch) };
    answered.spawn_on(async move { dispatcher.dispatch(call, Some(by)).await }, &clients);
    let Some(Ok(response)) = answered.join_next().await else {
        return Err(Status::unavailable("the node is stopping"));
    };
    let (head, body) = response.into_parts();
    let first = ForwardResponse { status: head.status.as_u16().into(), headers: encode_headers(&head.headers) };
    let first = stream::iter([Ok(ForwardPart { kind: Some(Kind::Response(first)) })]);
    let mut response = tonic::Response::new(first.chain(encode_body(body)).boxed());
    // They hold the response's guard, which the peer listener runs like any other.
    *response.extensions_mut() = head.extensions;
    Ok(response)
}

fn encode_body(body: Body) -> impl Stream<Item = Result<ForwardPart, Status>> + Send + 'static {
    stream::try_unfold(Some(body), async |body| {
        let Some(mut body) = body else { return Ok(None) };
        let end = |trailers| Some((ForwardPart { kind: Some(Kind::End(ForwardEnd { trailers })) }, None));
        let frame = body.frame().await.transpose().map_err(|error| Status::unavailable(error.to_string()))?;
        Ok(match frame.map(Frame::into_data) {
            Some(Ok(data)) => Some((ForwardPart { kind: Some(Kind::Data(data.into())) }, Some(body))),
            Some(Err(trailers)) => end(trailers.trailers_ref().map_or_default(encode_headers)),
            None => end(Vec::new()),
        })
    })
}

/// A body that is cut off fails. A gRPC response does so with a status, so that its client tries again.
fn decode_body(parts: Streaming<ForwardPart>, protocol: Protocol) -> Body {
    let frames = stream::try_unfold(Some(parts), move |parts| async move {
        let Some(mut parts) = parts else { return Ok(None) };
        let why = match parts.message().await.map(|part| part.and_then(|part| part.kind)) {
            Ok(Some(Kind::Data(data))) => return Ok(Some((Frame::data(Bytes::from(data)), Some(parts)))),
            Ok(Some(Kind::End(end))) if end.trailers.is_empty() => return Ok(None),
            Ok(Some(Kind::End(end))) => return Ok(Some((Frame::trailers(decode_headers(end.trailers)?), None))),
            Ok(Some(Kind::Request(_) | Kind::Response(_)) | None) => "it ended early".to_owned(),
            Err(status) => status.message().to_owned(),
        };
        let status = Status::unavailable(format!("a call between two nodes was cut off: {why}"));
        if protocol == Protocol::Http {
            return Err(status);
        }
        let mut trailers = HeaderMap::new();
        status.add_header(&mut trailers)?;
        Ok(Some((Frame::trailers(trailers), None)))
    });
    Body::new(StreamBody::new(frames.boxed().fuse()))
}

fn encode_headers(headers: &HeaderMap) -> Vec<ForwardHeader> {
    headers
        .iter()
        .map(|(name, value)| ForwardHeader { name: name.to_string(), value: value.as_bytes().to_vec() })
        .collect()
}

fn decode_headers(headers: Vec<ForwardHeader>) -> Result<HeaderMap, Status> {
    let mut decoded = HeaderMap::new();
    for ForwardHeader { name, value } in headers {
        let header = HeaderName::try_from(name).ok().zip(HeaderValue::try_from(value).ok());
        let appended = header.and_then(|(name, value)| decoded.try_append(name, value).ok());
        appended.ok_or_else(|| Status::invalid_argument("a header is invalid"))?;
    }
    Ok(decoded)
}

fn encode_caller(connection: &ConnectionInfo) -> ForwardedCaller {
    let chain = connection.certificate.iter().chain(connection.intermediates.iter());
    ForwardedCaller {
        address: connection.from.map_or_default(|from| from.to_string()),
        certificates: chain.map(|certificate| certificate.to_vec()).collect(),
    }
}

fn decode_caller(ForwardedCaller { address, certificates }: ForwardedCaller) -> ConnectionInfo {
    let mut chain = certificates.into_iter().map(Into::into);
    ConnectionInfo {
        from: address.parse().ok(),
        is_local: false,
        is_forwarded: true,
        certificate: chain.next(),
        intermediates: chain.collect(),
        node: None,
        state: Arc::default(),
    }
}
