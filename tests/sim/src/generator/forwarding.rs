//! Receives the calls that other nodes forward.
//!
//! The sending end is the product's. Its receiving end belongs to a peer listener with a real socket, so this stands in for it on
//! a port of its own. It reads a request to its end, does not authenticate the sender, and does not count hops.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Weak};

use axum::body::{Body, HttpBody};
use axum::response::IntoResponse;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, future};
use http::{HeaderMap, HeaderName, HeaderValue};
use portcullis_call::routing::{Redirect, routed};
use portcullis_model::{GroupId, NodeId, Revision};
use portcullis_node::Node;
use portcullis_transport::{
    Connection, ConnectionInfo, GrpcTransport, Handlers, Replicas, Services, serve_local_clients,
};
use portcullis_wire::peer::forward_part::Kind;
use portcullis_wire::peer::peer_server::{Peer, PeerServer};
use portcullis_wire::peer::{
    CallRequest, CallResponse, ExchangeRequest, ExchangeResponse, ForwardEnd, ForwardHeader, ForwardPart,
    ForwardRequest, ForwardResponse, PostResponse,
};
use tokio::sync::watch;
use tonic::codegen::Service as _;
use tonic::service::Routes;
use tonic::{Request, Response, Status, Streaming};

use crate::host::Host;
use crate::network::{PEER_PORT, dial, listen};
use crate::world::World;

const FORWARDING_PORT: u16 = PEER_PORT + 2;

type Parts<T> = BoxStream<'static, Result<T, Status>>;

pub(super) struct Receiver {
    pub(super) replicas: Weak<dyn Replicas>,
    /// The handlers that the node's own clients reach, which follow redirects.
    pub(super) entry: Handlers,
}

/// Returns a transport that reaches the [`Receiver`] of other nodes.
pub(super) fn transport(world: &Arc<World>, host: &Arc<Host>, node: &Arc<Node>) -> Arc<GrpcTransport> {
    let dial = dial(host, world);
    let dial = move |peer: String| dial(peer.replace(&format!(":{PEER_PORT}"), &format!(":{FORWARDING_PORT}")));
    let transport = GrpcTransport::dialling(NodeId(host.id), Arc::new(dial));
    transport.identify(node);
    transport
}

impl Receiver {
    pub(super) async fn serve(
        self,
        host: &Arc<Host>,
        node: &Arc<Node>,
        stopped: watch::Receiver<bool>,
    ) -> std::io::Result<()> {
        let accepted = listen(FORWARDING_PORT, host).await?;
        let connections =
            accepted.filter_map(|it| future::ready(it.ok().map(|it| Box::new(it) as Box<dyn Connection>)));
        let services = Services::of_clients(node, Routes::new(PeerServer::new(self)), Vec::new());
        serve_local_clients(connections, services, stopped);
        Ok(())
    }

    async fn answer(&self, head: &ForwardRequest, body: &Bytes) -> axum::response::Response {
        let by = Redirect { shard: GroupId(head.shard), is_read: false, epoch: Revision(head.epoch) };
        if let Some(handlers) = self.replicas.upgrade().and_then(|replicas| replicas.handlers(by.shard))
            && let Ok(response) = routed(Some(by), call(&handlers, head, body)).await
        {
            return response;
        }
        call(&self.entry, head, body).await
    }
}

#[tonic::async_trait]
impl Peer for Receiver {
    type ExchangeStream = Parts<ExchangeResponse>;
    type ForwardStream = Parts<ForwardPart>;

    async fn forward(&self, request: Request<Streaming<ForwardPart>>) -> Result<Response<Self::ForwardStream>, Status> {
        let (mut parts, mut head, mut body) = (request.into_inner(), ForwardRequest::default(), Vec::new());
        loop {
            match parts.message().await?.and_then(|part| part.kind) {
                Some(Kind::Request(first)) => head = first,
                Some(Kind::Data(data)) => body.extend_from_slice(&data),
                Some(Kind::End(_)) => break,
                Some(Kind::Response(_)) | None => return Err(Status::unavailable("the call was cut off")),
            }
        }
        let (head, body) = self.answer(&head, &body.into()).await.into_parts();
        let first = ForwardResponse { status: head.status.as_u16().into(), headers: encode_headers(&head.headers) };
        let kinds = stream::iter([Ok(Kind::Response(first))]).chain(stream::try_unfold(Some(body), next_part));
        let mut response = Response::new(kinds.map(|kind| Ok(ForwardPart { kind: Some(kind?) })).boxed());
        // They hold the response's guard.
        *response.extensions_mut() = head.extensions;
        Ok(response)
    }

    async fn call(&self, _: Request<CallRequest>) -> Result<Response<CallResponse>, Status> {
        Err(wrong_port())
    }

    async fn post(&self, _: Request<Streaming<CallRequest>>) -> Result<Response<PostResponse>, Status> {
        Err(wrong_port())
    }

    async fn exchange(&self, _: Request<Streaming<ExchangeRequest>>) -> Result<Response<Self::ExchangeStream>, Status> {
        Err(wrong_port())
    }
}

async fn call(handlers: &Handlers, head: &ForwardRequest, body: &Bytes) -> axum::response::Response {
    let connection = ConnectionInfo { is_local: false, is_forwarded: true, ..ConnectionInfo::in_process() };
    let mut request = http::Request::builder().method(&*head.method).uri(&head.uri).extension(connection);
    for ForwardHeader { name, value } in &head.headers {
        request = request.header(name, value.as_slice());
    }
    let request = request.body(Body::from(body.clone())).expect("INVARIANT: it was a request at its sender");
    if head.is_grpc {
        let response = handlers.grpc.clone().call(request);
        response.await.into_response()
    } else {
        handlers.http.call(request).await
    }
}

async fn next_part(body: Option<Body>) -> Result<Option<(Kind, Option<Body>)>, Status> {
    let Some(mut body) = body else { return Ok(None) };
    let frame = poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await;
    let Some(frame) = frame.transpose().map_err(|error| Status::unavailable(error.to_string()))? else {
        return Ok(Some((Kind::End(ForwardEnd::default()), None)));
    };
    Ok(Some(match frame.into_data() {
        Ok(data) => (Kind::Data(data.into()), Some(body)),
        Err(end) => (Kind::End(ForwardEnd { trailers: end.trailers_ref().map_or_default(encode_headers) }), None),
    }))
}

fn encode_headers(headers: &HeaderMap) -> Vec<ForwardHeader> {
    let encode = |(name, value): (&HeaderName, &HeaderValue)| ForwardHeader {
        name: name.to_string(),
        value: value.as_bytes().to_vec(),
    };
    headers.iter().map(encode).collect()
}

fn wrong_port() -> Status {
    Status::unimplemented("this port receives only forwarded calls")
}
