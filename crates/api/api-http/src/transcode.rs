//! Serves an HTTP call by calling the gRPC service of the same node.

mod check;
pub(crate) mod lookup;

use std::convert::Infallible;
use std::pin::pin;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue};
use axum::response::Response;
use bytes::Bytes;
use futures::{Stream, StreamExt, future, stream};
use http_body_util::BodyExt;
use portcullis_service::{Service, TENANT_HEADER, error};
use portcullis_transport::{MeasuredCall, decide_until_current, may_send_response};
use prost_reflect::MethodDescriptor;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::ServiceExt;

use crate::body::Budget;
use crate::codec::Codec;
use crate::failure::{Failure, Style};
use crate::metadata::copy_metadata;
use crate::methods;

const CONNECT_TIMEOUT: &str = "connect-timeout-ms";

#[derive(Clone, Copy)]
pub(crate) struct Backend<'a> {
    pub(crate) grpc: &'a Routes,
    pub(crate) budget: &'a Budget,
    /// The service behind `grpc`, for the shorter route of [`check`].
    pub(crate) service: Option<&'a Service>,
}

pub(crate) async fn call(
    backend: Backend<'_>,
    method: &'static MethodDescriptor,
    style: Style,
    request: Request,
) -> Result<Response, Failure> {
    call_with(backend, method, style, None, request).await
}

/// Like [`call`]. With `fields`, the request is one of OpenFGA's, whose path and query have these fields.
pub(crate) async fn call_with(
    backend: Backend<'_>,
    method: &'static MethodDescriptor,
    style: Style,
    fields: Option<crate::openfga::Fields>,
    request: Request,
) -> Result<Response, Failure> {
    let codec = Codec::of(method, style, request.headers())?;
    let measured = MeasuredCall::begin(&methods::grpc_path(method), request.headers());
    let mut is_converted = false;
    let answered =
        measured.run(pin!(converted(backend, codec, fields, request, &mut is_converted)), Failure::code_of).await;
    match answered {
        // Connect's streams report every error in their last envelope.
        Err(failure) if codec.is_enveloped() => Ok(response(codec, codec.end(Some(&failure)).into())),
        // SpiceDB's gateway refuses a malformed body before its stream begins.
        Err(failure) if codec.is_streamed() && style != Style::Connect && is_converted => {
            Ok(failure.respond_with(&failure.to_stream_end(style)))
        }
        other => other,
    }
}

/// Converts Connect's timeout header to gRPC's, which the service layer reads.
pub(crate) fn convert_timeout(headers: &mut HeaderMap) -> Result<(), Failure> {
    let Some(given) = headers.get(CONNECT_TIMEOUT) else { return Ok(()) };
    let given = String::from_utf8_lossy(given.as_bytes());
    let Ok(millis) = given.parse::<u64>() else {
        let problem = format!("`{given:.40}` is not a timeout: give a number of milliseconds");
        return Err(error::invalid("Connect-Timeout-Ms", &problem).into());
    };
    let timeout = HeaderValue::try_from(format!("{millis}m")).expect("INVARIANT: a number is printable ASCII");
    headers.insert("grpc-timeout", timeout);
    Ok(())
}

/// Converts the request, sets `is_converted`, calls the method and converts its response.
async fn converted(
    backend: Backend<'_>,
    codec: Codec,
    fields: Option<crate::openfga::Fields>,
    request: Request,
    is_converted: &mut bool,
) -> Result<Response, Failure> {
    let Backend { grpc, budget, service } = backend;
    let (mut head, body) = request.into_parts();
    convert_timeout(&mut head.headers)?;
    let (body, _charge) = budget.read(&head.headers, body).await?;
    if let Some(service) = service
        && let Some(message) = check::parse(codec, &head.headers, &body)
    {
        return check::call(service, codec, head, &body, message).await;
    }
    let tenant = head.headers.get(TENANT_HEADER).cloned();
    let size = body.len();
    let convert = move || match fields {
        Some(fields) => crate::openfga::request(codec.method, &body, fields),
        None => codec.request(&body, tenant.as_ref().map_or(&[], HeaderValue::as_bytes)),
    };
    let framed = budget.convert(size, convert).await?;
    *is_converted = true;

    head.uri = methods::grpc_path(codec.method).try_into().expect("INVARIANT: a method's name is a valid path");
    head.headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/grpc"));
    for name in [CONTENT_LENGTH.as_str(), "grpc-encoding", "grpc-accept-encoding"] {
        head.headers.remove(name);
    }
    let lookup = lookup::Lookup::of(grpc, &head, codec, &framed);
    if lookup.is_none() && !codec.is_streamed() {
        // An answer can become outdated while it is converted.
        let decide = || unary(grpc, budget, codec, head.clone(), framed.clone());
        return decide_until_current(decide, |response| may_send_response(response.extensions())).await;
    }
    let answer = send(grpc, head, framed).await?;
    if let Some(lookup) = lookup {
        let mut headers = response(codec, Body::empty()).into_parts().0.headers;
        copy_metadata(answer.headers(), &mut headers);
        let mut converted = lookup.respond(answer);
        *converted.headers_mut() = headers;
        return Ok(converted);
    }
    let (head, body) = answer.into_parts();
    Ok(with_head(head, response(codec, Body::from_stream(streamed(codec, body)))))
}

async fn unary(
    grpc: &Routes,
    budget: &Budget,
    codec: Codec,
    head: axum::http::request::Parts,
    framed: Vec<u8>,
) -> Result<Response, Failure> {
    let (head, body) = send(grpc, head, framed).await?.into_parts();
    let whole = body.collect().await?;
    whole.trailers().map(check_status).transpose()?;
    let whole = whole.to_bytes();
    Ok(with_head(head, response(codec, budget.convert(whole.len(), move || codec.response(&whole)).await?.into())))
}

/// Gives a converted response the metadata and the guard of the original.
fn with_head(head: axum::http::response::Parts, mut converted: Response) -> Response {
    copy_metadata(&head.headers, converted.headers_mut());
    *converted.extensions_mut() = head.extensions;
    converted
}

/// Converts each chunk of a gRPC body as it is polled, and ends with the call's status.
fn streamed(codec: Codec, body: tonic::body::Body) -> impl Stream<Item = Result<Bytes, Infallible>> {
    let chunks = stream::unfold(Some(body), move |body| async move {
        let mut body = body?;
        match next_chunk(&mut body).await.and_then(|data| data.map(|data| codec.response(&data)).transpose()) {
            Ok(Some(chunk)) => Some((chunk, Some(body))),
            ended => Some((codec.end(ended.err().map(Failure::from).as_ref()), None)),
        }
    });
    chunks.filter(|chunk| future::ready(!chunk.is_empty())).map(Ok)
}

fn send(
    grpc: &Routes,
    head: Parts,
    framed: Vec<u8>,
) -> impl Future<Output = Result<Response<tonic::body::Body>, Status>> + use<> {
    let answer = grpc.clone().oneshot(Request::from_parts(head, Body::from(framed)));
    async {
        let Ok(answer) = answer.await;
        check_status(answer.headers())?;
        Ok(answer)
    }
}

/// Returns the next chunk of a gRPC body, or else the call's status.
async fn next_chunk(body: &mut tonic::body::Body) -> Result<Option<Bytes>, Status> {
    let Some(frame) = body.frame().await.transpose()? else { return Ok(None) };
    match frame.into_data() {
        Ok(data) => Ok(Some(data)),
        Err(frame) => frame.trailers_ref().map_or(Ok(()), check_status).map(|()| None),
    }
}

fn check_status(headers: &HeaderMap) -> Result<(), Status> {
    Status::from_header_map(headers).filter(|status| status.code() != Code::Ok).map_or(Ok(()), Err)
}

fn response(codec: Codec, body: Body) -> Response {
    let mut response = Response::new(body);
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(codec.response_type()));
    if codec.is_streamed() {
        // Otherwise nginx holds messages back until its buffer is full.
        response.headers_mut().insert("x-accel-buffering", HeaderValue::from_static("no"));
    }
    response
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, Ordering};

    use axum::Router;
    use axum::response::IntoResponse;
    use portcullis_transport::{Guarded, Readiness, http_stream, serve_http};
    use portcullis_wire::{Message, v1};
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// More than the buffers of a loopback connection hold.
    const READ_BYTES_MAX: u64 = 128 << 20;

    fn framed(message: &impl Message) -> Bytes {
        let message = message.encode_to_vec();
        [&[0][..], &u32::try_from(message.len()).unwrap().to_be_bytes(), &message].concat().into()
    }

    /// Calls a method that allows access, or streams results without end, and returns what the client can read.
    async fn received(method: &str, media_type: &str, body: &str, still_holds: bool) -> Vec<u8> {
        let allow = framed(&v1::CheckResponse { decision: v1::Decision::Allow.into(), ..Default::default() });
        let found = framed(&v1::LookupResourcesResponse { next_page_token: "x".repeat(1 << 20), ..Default::default() });
        let path = format!("/portcullis.v1.Authorization/{method}");
        let method = methods::at(&path).unwrap();
        let grpc = Routes::from(Router::new().fallback(move || async move {
            if !method.is_server_streaming() {
                return Guarded::new(allow, move || still_holds).into_response();
            }
            let next = move || {
                // The first revalidation precedes the wait for the reader.
                let is_first = AtomicBool::new(true);
                Ok::<_, Infallible>(Guarded::new(found.clone(), move || {
                    is_first.swap(false, Ordering::Relaxed) || still_holds
                }))
            };
            http_stream(stream::repeat_with(next))
        }));
        let router = Router::new().fallback(move |request: Request| async move {
            call(Backend { grpc: &grpc, budget: &Budget::default(), service: None }, method, Style::Connect, request)
                .await
                .unwrap()
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let (_stop, stopped) = tokio::sync::watch::channel(false);
        serve_http(listener, None, std::sync::Arc::new(router), Readiness::default(), stopped);
        let head = format!("POST {path} HTTP/1.0\r\ncontent-type: {media_type}\r\ncontent-length: {}", body.len());
        client.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await.unwrap();
        let mut received = Vec::new();
        client.take(READ_BYTES_MAX).read_to_end(&mut received).await.unwrap();
        received
    }

    #[tokio::test]
    async fn a_converted_allow_is_revalidated() {
        let check = async |holds| String::from_utf8(received("Check", crate::JSON, "{}", holds).await).unwrap();
        assert!(check(true).await.contains("DECISION_ALLOW"));
        let revoked = check(false).await;
        assert!(revoked.contains(" 503 ") && !revoked.contains("ALLOW"), "{revoked}");
    }

    /// The runtime has one thread, so the server fills the connection before the client reads.
    #[tokio::test]
    async fn converted_results_that_wait_for_their_reader_are_revalidated() {
        let lookup = |holds| received("LookupResources", "application/connect+proto", "\0\0\0\0\0", holds);
        assert_eq!(lookup(true).await.len() as u64, READ_BYTES_MAX);
        assert!((lookup(false).await.len() as u64) < READ_BYTES_MAX);
    }

    #[tokio::test]
    async fn a_lookup_resumes_after_a_result_that_is_revoked_while_it_is_converted() {
        let grpc = Routes::from(Router::new().fallback(async |body: Bytes| {
            let request = v1::LookupResourcesRequest::decode(&body[5..]).unwrap();
            let ids = match (request.page_token.as_str(), request.page_size) {
                ("", 3) => ["first", "revoked"],
                ("first", 2) => ["second", "third"],
                other => panic!("{other:?}"),
            };
            http_stream(stream::iter(ids).map(|id| {
                let resources = vec![v1::FoundResource { resource: id.to_owned(), missing: Vec::new() }];
                let message =
                    v1::LookupResourcesResponse { resources, next_page_token: id.to_owned(), evaluation: None };
                Ok::<_, Infallible>(Guarded::new(framed(&message), move || id != "revoked"))
            }))
        }));
        let method = methods::at("/portcullis.v1.Authorization/LookupResources").unwrap();
        let request = Request::post("/").header(CONTENT_TYPE, crate::JSON).body(r#"{"pageSize":3}"#.into()).unwrap();
        let response =
            call(Backend { grpc: &grpc, budget: &Budget::default(), service: None }, method, Style::Connect, request)
                .await
                .unwrap();
        let body = response.into_body().collect().await.unwrap().to_bytes();
        let lines = serde_json::Deserializer::from_slice(&body).into_iter::<serde_json::Value>();
        let ids: Vec<_> = lines.map(|line| line.unwrap()["result"]["resources"][0]["resource"].take()).collect();
        assert_eq!(ids, ["first", "second", "third"]);
    }
}
