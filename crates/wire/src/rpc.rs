//! Every RPC as a typed path, and a codec that leaves messages encoded.
//!
//! tonic's generated clients and servers instantiate all of its machinery for each method. With [`BytesCodec`] it is
//! compiled once, and a [`Method`] adds only the encoding and decoding of its own messages.
//!
//! This module serves the workspace's own client and server, and has no stable API.

mod layout;

use std::marker::PhantomData;

use futures::stream::{self, BoxStream, StreamExt};
use prost::Message;
use prost::bytes::{Buf, BufMut};
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::v1::{MethodClass, WriteOptions};
use layout::{Field, Kind};

pub use layout::Layout;
pub use prost::bytes::Bytes;

/// Follows the path of a call that sets a field with the option `since`. A node that would ignore the field knows no such path, and
/// answers `UNIMPLEMENTED` before it acts. Unlike the checks of headers, this also holds at a node that the call is forwarded to.
pub const STRICT_SUFFIX: &str = ".strict";

/// Returns the path of the method that a call's path selects.
pub fn method_path(path: &str) -> &str {
    path.strip_suffix(STRICT_SUFFIX).unwrap_or(path)
}

/// The request of a method of `portcullis.v1`, with the options that the method declares.
pub trait NativeRequest {
    /// The method's `method_class`, which is never `Unspecified`.
    const CLASS: MethodClass;
    /// The method's `is_decision`.
    const IS_DECISION: bool;

    /// Returns the request's `options`, if its type has them. Sets them if they are unset.
    fn write_options(&mut self) -> Option<&mut WriteOptions> {
        None
    }
}

/// An RPC. `Request` and `Response` are each [`One`] or [`Many`].
pub struct Method<Request, Response> {
    /// The HTTP path, as `/package.Service/Method`.
    pub path: &'static str,
    /// The fields of the request, for a native method. The other APIs ignore unknown fields, as their own servers do.
    pub layout: Option<&'static Layout>,
    messages: PhantomData<fn(Request) -> Response>,
}

impl<Request, Response> Method<Request, Response> {
    /// Declares the RPC at `path`.
    pub const fn new(path: &'static str, layout: Option<&'static Layout>) -> Self {
        Self { path, layout, messages: PhantomData }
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
pub fn decode<T: Message + Default>(bytes: &[u8]) -> Result<T, Status> {
    T::decode(bytes).map_err(|problem| malformed(&problem))
}

fn malformed(problem: &prost::DecodeError) -> Status {
    Status::internal(problem.to_string())
}

/// Decodes the messages of a stream, which ends after the first error.
pub fn decode_stream<T: Send + 'static, E: Send + 'static>(
    messages: BoxStream<'static, Result<Bytes, E>>,
    decode: impl Fn(&[u8]) -> Result<T, E> + Copy + Send + 'static,
) -> BoxStream<'static, Result<T, E>> {
    let next = move |mut messages: BoxStream<'static, Result<Bytes, E>>| async move {
        let Some(bytes) = messages.next().await else { return Ok(None) };
        Ok(Some((decode(&bytes?)?, messages)))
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
        let decode = |bytes: &[u8]| decode::<GetLockRequest>(bytes).map_err(|status| status.code());
        let decoded = decode_stream(stream::iter(messages.map(Ok)).boxed(), decode);
        assert_eq!(block_on(decoded.collect::<Vec<_>>()), [Ok(request), Err(tonic::Code::Internal)]);
    }
}
