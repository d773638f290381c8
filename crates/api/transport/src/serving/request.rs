//! An incoming request body. Message sizes are checked before memory is allocated, and messages must arrive in time.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::{Buf, Bytes, BytesMut};
use h2::RecvStream;
use http_body::{Body, Frame};
use tokio::time::Sleep;
use tonic::{Code, Status};

use super::account::InFlightCall;
use super::gzip;
use super::limits::PREFIX_BYTES;
use crate::error;

pub(crate) struct Request {
    body: RecvStream,
    decoder: Option<gzip::Decoder>,
    /// Size of the largest decompressed message. It stays charged to the connection until the call ends, so that a
    /// small message cannot hide it.
    decompressed_bytes: usize,
    messages: Messages,
    call: Arc<InFlightCall>,
    /// Timer that runs while a message is outstanding.
    patience: Option<Pin<Box<Sleep>>>,
}

impl Request {
    pub(super) fn new(body: RecvStream, decoder: Option<gzip::Decoder>, call: Arc<InFlightCall>) -> Self {
        Self { body, decoder, decompressed_bytes: 0, messages: Messages::default(), call, patience: None }
    }

    /// Reads the whole body, and returns its only message without the prefix.
    pub(super) async fn only_message(mut self) -> Result<Bytes, Status> {
        let mut whole = Bytes::new();
        while let Some(bytes) = poll_fn(|context| self.poll_bytes(context)).await? {
            if self.messages.whole + u64::from(self.messages.begun > 0) > 1 {
                return Err(Status::internal("the request has more than one message: send one"));
            }
            if whole.is_empty() {
                whole = bytes;
            } else if !bytes.is_empty() {
                let mut joined = BytesMut::from(whole);
                joined.extend_from_slice(&bytes);
                whole = joined.freeze();
            }
        }
        if !self.messages.are_whole() {
            return Err(Status::internal("the request ended before its message did"));
        }
        if whole[0] != 0 {
            return Err(Status::internal("the message is marked as compressed: set `grpc-encoding` to `gzip`"));
        }
        whole.advance(PREFIX_BYTES);
        Ok(whole)
    }

    fn arrived(&mut self, bytes: &[u8]) -> Result<(), Status> {
        let limits = self.call.account.limits();
        let whole = self.messages.whole;
        let mut refused = None;
        self.messages.read(bytes, |length| {
            if length > limits.message_bytes {
                refused = Some(too_large(length, limits.message_bytes));
            } else if !self.call.ask(length.max(self.decompressed_bytes)) {
                refused = Some(no_room(limits.request_bytes));
            }
        });
        if self.messages.whole > whole {
            self.patience = None;
        }
        refused.map_or(Ok(()), Err)
    }

    /// Returns the next bytes for the service, or `None` at the end of the body.
    fn poll_bytes(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if self.decoder.as_mut().is_some_and(gzip::Decoder::take_yield) {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        loop {
            if let Some(message) = self.decompressed()? {
                return Poll::Ready(Ok(Some(message)));
            }
            let bytes = match self.body.poll_data(context) {
                Poll::Ready(Some(bytes)) => bytes.map_err(Status::from)?,
                Poll::Ready(None) if self.has_compressed_input() => {
                    return Poll::Ready(Err(Status::internal("the request ended inside a message")));
                }
                Poll::Ready(None) => return Poll::Ready(Ok(None)),
                Poll::Pending if self.is_late(context) => {
                    return Poll::Ready(Err(late(self.call.account.limits().message_within)));
                }
                Poll::Pending => return Poll::Pending,
            };
            // This fails only for more bytes than were received.
            let _ = self.body.flow_control().release_capacity(bytes.len());
            self.arrived(&bytes)?;
            match &mut self.decoder {
                Some(decoder) => decoder.push(&bytes),
                None => return Poll::Ready(Ok(Some(bytes))),
            }
        }
    }

    fn decompressed(&mut self) -> Result<Option<Bytes>, Status> {
        let (Some(decoder), limits) = (&mut self.decoder, self.call.account.limits()) else { return Ok(None) };
        let Some(message) = decoder.decode(limits.message_bytes)? else { return Ok(None) };
        self.decompressed_bytes = self.decompressed_bytes.max(message.len());
        if self.call.ask(self.decompressed_bytes) { Ok(Some(message)) } else { Err(no_room(limits.request_bytes)) }
    }

    fn has_compressed_input(&self) -> bool {
        self.decoder.as_ref().is_some_and(gzip::Decoder::has_input)
    }

    /// Returns whether an outstanding message has timed out.
    fn is_late(&mut self, context: &mut Context<'_>) -> bool {
        if self.messages.are_whole() {
            return false;
        }
        let within = self.call.account.limits().message_within;
        let patience = self.patience.get_or_insert_with(|| Box::pin(tokio::time::sleep(within)));
        patience.as_mut().poll(context).is_ready()
    }
}

impl Body for Request {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        self.poll_bytes(context).map(|bytes| bytes.map(|bytes| bytes.map(Frame::data)).transpose())
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream() && !self.has_compressed_input()
    }
}

/// Tracks message boundaries in a request body.
#[derive(Debug, Default, PartialEq, Eq)]
struct Messages {
    prefix: [u8; PREFIX_BYTES],
    /// Prefix bytes received so far.
    begun: usize,
    /// Bytes of the current message that are still outstanding.
    left: usize,
    /// Number of complete messages.
    whole: u64,
}

impl Messages {
    /// Consumes `bytes` and calls `begins` with the length of each message that starts in them.
    fn read(&mut self, mut bytes: &[u8], mut begins: impl FnMut(usize)) {
        while !bytes.is_empty() {
            if self.left == 0 {
                let (prefix, rest) = bytes.split_at(bytes.len().min(PREFIX_BYTES - self.begun));
                self.prefix[self.begun..self.begun + prefix.len()].copy_from_slice(prefix);
                self.begun += prefix.len();
                bytes = rest;
                if self.begun < PREFIX_BYTES {
                    return;
                }
                let [_, length @ ..] = self.prefix;
                self.left = u32::from_be_bytes(length) as usize;
                begins(self.left);
            } else {
                let (read, rest) = bytes.split_at(bytes.len().min(self.left));
                self.left -= read.len();
                bytes = rest;
            }
            if self.left == 0 {
                self.begun = 0;
                self.whole += 1;
            }
        }
    }

    /// Returns whether at least one message is complete and none is partial.
    fn are_whole(&self) -> bool {
        self.whole > 0 && self.begun == 0
    }
}

fn too_large(length: usize, max: usize) -> Status {
    let message = format!("the message is {length} bytes long, which exceeds the limit of {max}: split the request");
    error::status(Code::ResourceExhausted, "MESSAGE_TOO_LARGE", message)
}

fn no_room(max: usize) -> Status {
    let message = format!(
        "the requests in flight on this connection exceed {max} bytes: wait for responses, or use more \
         connections"
    );
    error::status(Code::ResourceExhausted, "CONNECTION_CROWDED", message)
}

fn late(within: std::time::Duration) -> Status {
    let message = format!("the message did not arrive within {within:?}: send it faster, or send smaller messages");
    error::status(Code::DeadlineExceeded, "MESSAGE_LATE", message)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_boundaries_are_found_for_any_chunk_size() {
        let messages: Vec<u8> = [
            [0, 0, 0, 0, 3].as_slice(),
            b"abc",
            &[0, 0, 0, 0, 0],
            &[0, 0, 0, 1, 0],
            &[7; 256],
            &[0, 0xff, 0xff, 0xff, 0xff],
        ]
        .concat();
        for size in 1..messages.len() {
            let (mut found, mut lengths) = (Messages::default(), Vec::new());
            for chunk in messages.chunks(size) {
                found.read(chunk, |length| lengths.push(length));
            }
            assert_eq!(lengths, [3, 0, 256, 0xffff_ffff], "in chunks of {size}");
            assert_eq!((found.whole, found.left), (3, 0xffff_ffff));
            assert!(!found.are_whole());
        }
    }
}
