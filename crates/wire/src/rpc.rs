//! Every RPC as a typed path, and a codec that leaves messages encoded.
//!
//! tonic's generated clients and servers instantiate all of its machinery for each method. With [`BytesCodec`] it is
//! compiled once, and a [`Method`] adds only the encoding and decoding of its own messages.
//!
//! This module serves the workspace's own client and server, and has no stable API.

use std::marker::PhantomData;

use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use prost::bytes::{Buf, BufMut};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

pub use prost::bytes::Bytes;

/// An RPC. `Request` and `Response` are each [`One`] or [`Many`].
pub struct Method<Request, Response> {
    /// The HTTP path, as `/package.Service/Method`.
    pub path: &'static str,
    messages: PhantomData<fn(Request) -> Response>,
}

impl<Request, Response> Method<Request, Response> {
    /// Declares the RPC at `path`.
    pub const fn new(path: &'static str) -> Self {
        Self { path, messages: PhantomData }
    }
}

// A derive would require the messages to be `Copy`.
impl<Request, Response> Clone for Method<Request, Response> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Response> Copy for Method<Request, Response> {}

/// A request or response that is a single message.
pub struct One<T>(PhantomData<T>);

/// A request or response that is a stream of messages.
pub struct Many<T>(PhantomData<T>);

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

/// Encodes a message.
pub fn encode(message: &impl Message) -> Bytes {
    message.encode_to_vec().into()
}

/// Decodes a message, and fails as tonic does.
pub fn decode<T: Message + Default>(bytes: Bytes) -> Result<T, Status> {
    T::decode(bytes).map_err(|problem| malformed(&problem))
}

fn malformed(problem: &prost::DecodeError) -> Status {
    Status::internal(problem.to_string())
}

/// Decodes the messages of a stream, which ends after the first error.
pub fn decode_stream<T: Message + Default + 'static, E: Send + 'static>(
    messages: BoxStream<'static, Result<Bytes, E>>,
    error: fn(Status) -> E,
) -> BoxStream<'static, Result<T, E>> {
    let next = move |mut messages: BoxStream<'static, Result<Bytes, E>>| async move {
        let Some(bytes) = messages.next().await else { return Ok(None) };
        match decode(bytes?) {
            Ok(message) => Ok(Some((message, messages))),
            Err(status) => Err(error(status)),
        }
    };
    // Unlike tonic's streams, `try_unfold` is not specified to tolerate a poll after its end.
    stream::try_unfold(messages, next).fuse().boxed()
}

/// Passes encoded messages through unchanged.
#[derive(Clone, Copy)]
pub struct BytesCodec;

impl Codec for BytesCodec {
    type Encode = Bytes;
    type Decode = Bytes;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self
    }

    fn decoder(&mut self) -> Self {
        Self
    }
}

impl Encoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn encode(&mut self, message: Bytes, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.put_slice(&message);
        Ok(())
    }
}

impl Decoder for BytesCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(buffer.copy_to_bytes(buffer.remaining())))
    }
}

#[cfg(test)]
mod tests {
    use futures::executor::block_on;

    use super::*;
    use crate::v1::GetLockRequest;

    #[test]
    fn a_stream_ends_at_its_first_malformed_message() {
        let request = GetLockRequest { id: "stolen".to_owned(), ..Default::default() };
        let messages = [encode(&request), Bytes::from_static(&[0xff]), encode(&request)];
        let decoded =
            decode_stream::<GetLockRequest, _>(stream::iter(messages.map(Ok)).boxed(), |status| status.code());
        assert_eq!(block_on(decoded.collect::<Vec<_>>()), [Ok(request), Err(tonic::Code::Internal)]);
    }
}
