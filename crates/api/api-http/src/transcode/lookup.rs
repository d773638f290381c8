//! Streams a lookup over HTTP, and resumes it if a result is revoked while it is converted.
//!
//! HTTP/1 can withdraw a queued chunk only by closing the connection. So each chunk is revalidated just before it is queued, and one
//! that fails is replaced by a new call from the last cursor that was sent.

use std::convert::Infallible;

use axum::http::request::Parts;
use axum::response::Response;
use bytes::Bytes;
use futures::{StreamExt, stream};
use portcullis_transport::{Guarded, StreamGuards, answer_changing, http_stream};
use portcullis_wire::{Message, ResumableLookup, authzed, v1};
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic_types::StatusExt;

use super::{next_chunk, send};
use crate::codec::Codec;
use crate::envelope::{envelop, envelopes};
use crate::failure::Failure;

/// The most calls in a row that send nothing.
const ATTEMPTS_MAX: usize = 8;

/// A lookup that can be called again.
pub(super) struct Lookup {
    grpc: Routes,
    head: Parts,
    codec: Codec,
    request: Box<dyn Remainder>,
}

/// The request for the results that have not been sent.
trait Remainder: Send + Sync {
    /// Returns the request for the results after a chunk, or `None` if there are none.
    fn after(&self, chunk: &[u8]) -> Result<Option<Box<dyn Remainder>>, Status>;
    fn framed(&self) -> Vec<u8>;
}

impl<R: ResumableLookup> Remainder for R {
    fn after(&self, chunk: &[u8]) -> Result<Option<Box<dyn Remainder>>, Status> {
        let malformed = || Status::internal("a response cannot be decoded");
        let mut rest = self.clone();
        for message in envelopes(chunk).ok_or_else(malformed)? {
            if !rest.advance(&R::Response::decode(message).map_err(|_| malformed())?) {
                return Ok(None);
            }
        }
        Ok(Some(Box::new(rest)))
    }

    fn framed(&self) -> Vec<u8> {
        let mut framed = Vec::new();
        envelop(&mut framed, 0, &self.encode_to_vec());
        framed
    }
}

impl Lookup {
    /// Returns `None` if the gRPC request is not a lookup.
    pub(super) fn of(grpc: &Routes, head: &Parts, codec: Codec, framed: &[u8]) -> Option<Self> {
        fn decode<R: ResumableLookup>(framed: &[u8]) -> Option<Box<dyn Remainder>> {
            Some(Box::new(R::decode(envelopes(framed)?.into_iter().next()?).ok()?))
        }
        let decode = match codec.method.input().full_name() {
            "portcullis.v1.LookupResourcesRequest" => decode::<v1::LookupResourcesRequest>,
            "portcullis.v1.LookupSubjectsRequest" => decode::<v1::LookupSubjectsRequest>,
            "portcullis.v1.ListResourcesRequest" => decode::<v1::ListResourcesRequest>,
            "portcullis.v1.ListSubjectsRequest" => decode::<v1::ListSubjectsRequest>,
            "authzed.api.v1.LookupResourcesRequest" => decode::<authzed::v1::LookupResourcesRequest>,
            "authzed.api.v1.LookupSubjectsRequest" => decode::<authzed::v1::LookupSubjectsRequest>,
            _ => return None,
        };
        Some(Self { request: decode(framed)?, grpc: grpc.clone(), head: head.clone(), codec })
    }

    /// Converts the response of the first call, and of any that resume it.
    pub(super) fn respond(self, first: Response<Body>) -> Response {
        let codec = self.codec;
        let chunks = stream::unfold(Some((self, Some(first))), move |state| async move {
            let (mut lookup, mut response) = state?;
            // The connection writes the previous chunk now, instead of keeping it queued while more are converted.
            tokio::task::yield_now().await;
            match lookup.next(&mut response).await {
                Ok(Some(chunk)) => Some((chunk, Some((lookup, response)))),
                ended => {
                    let end = codec.end(ended.err().map(Failure::from).as_ref());
                    (!end.is_empty()).then(|| (Guarded::denial(end), None))
                }
            }
        });
        http_stream(chunks.map(Ok::<_, Infallible>))
    }

    /// Returns the next chunk that may be sent. `open` is the current call's response, and becomes `None` after the last result.
    async fn next(&mut self, open: &mut Option<Response<Body>>) -> Result<Option<Guarded<Bytes>>, Status> {
        let Some(response) = open else { return Ok(None) };
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                *response = send(&self.grpc, self.head.clone(), self.request.framed()).await?;
            }
            let data = match next_chunk(response.body_mut()).await {
                Ok(Some(data)) => data,
                Err(status) if status.get_details_error_info().is_some_and(|info| info.reason == "ANSWER_CHANGING") => {
                    continue;
                }
                ended => return ended.map(|_| None),
            };
            let rest = self.request.after(&data)?;
            let guards = response.extensions().get::<StreamGuards>();
            let chunk =
                guards.ok_or_else(|| Status::internal("a lookup has no guard"))?.wrap(self.codec.response(&data)?);
            if chunk.may_send() {
                match rest {
                    Some(rest) => self.request = rest,
                    None => *open = None,
                }
                return Ok(Some(chunk));
            }
        }
        Err(answer_changing())
    }
}
