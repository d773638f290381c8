//! Hides late data frames from the server if it has already reset their stream.
//!
//! The `h2` crate ignores such data for one second and responds with an error after that. It measures that second by
//! the system clock, and `hyper` has no setting for it, so a slow machine would send a packet that a fast one does not
//! and the run would diverge.
//!
//! Such a frame is rewritten to an unknown type, which the receiver must ignore (RFC 9113, 4.1). Its share of the
//! connection's flow-control window is not returned; that is the remainder of one call, out of several megabytes.

use std::collections::{BTreeSet, VecDeque};

/// The HTTP/2 connection preface that a client sends before its first frame.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
/// A frame header has three bytes of length, a type, flags, and four bytes of stream ID.
const HEAD_BYTES: usize = 9;
const TYPE_AT: usize = 3;
const DATA: u8 = 0;
const RST_STREAM: u8 = 3;
const UNKNOWN: u8 = 0xff;

/// Tracks the frames in both directions at the server end of a connection.
pub(crate) struct LateDataFilter {
    incoming: Frames,
    outgoing: Frames,
    ended: BTreeSet<u32>,
    /// The filtered incoming bytes, ready to be read.
    pub(crate) sifted: VecDeque<u8>,
}

impl LateDataFilter {
    pub(crate) fn new() -> Self {
        let incoming = Frames { rest: PREFACE.len(), ..Frames::default() };
        Self { incoming, outgoing: Frames::default(), ended: BTreeSet::new(), sifted: VecDeque::new() }
    }

    pub(crate) fn sent(&mut self, mut bytes: &[u8]) {
        while let Some(piece) = self.outgoing.next(&mut bytes) {
            if let Piece::Head { head, stream } = piece
                && head[TYPE_AT] == RST_STREAM
            {
                self.ended.insert(stream);
            }
        }
    }

    pub(crate) fn arrived(&mut self, mut bytes: &[u8]) {
        while let Some(piece) = self.incoming.next(&mut bytes) {
            match piece {
                Piece::Payload(payload) => self.sifted.extend(payload),
                Piece::Head { mut head, stream } => {
                    if head[TYPE_AT] == DATA && self.ended.contains(&stream) {
                        head[TYPE_AT] = UNKNOWN;
                    }
                    self.sifted.extend(head);
                }
            }
        }
    }
}

/// The frame parser for one direction.
#[derive(Default)]
struct Frames {
    /// The bytes until the next frame header.
    rest: usize,
    /// The part of that header received so far.
    begun: Vec<u8>,
}

enum Piece<'a> {
    Head { head: [u8; HEAD_BYTES], stream: u32 },
    Payload(&'a [u8]),
}

impl Frames {
    /// Takes the next piece from `bytes`; `None` once they are used up.
    fn next<'a>(&mut self, bytes: &mut &'a [u8]) -> Option<Piece<'a>> {
        if self.rest > 0 {
            let payload = bytes.split_off(..self.rest.min(bytes.len())).filter(|payload| !payload.is_empty())?;
            self.rest -= payload.len();
            return Some(Piece::Payload(payload));
        }
        self.begun.extend(bytes.split_off(..(HEAD_BYTES - self.begun.len()).min(bytes.len()))?);
        let head: [u8; HEAD_BYTES] = *self.begun.first_chunk()?;
        self.begun.clear();
        let [high, middle, low, _, _, stream @ ..] = head;
        self.rest = u32::from_be_bytes([0, high, middle, low]) as usize;
        Some(Piece::Head { head, stream: u32::from_be_bytes(stream) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, stream: u8, length: u8) -> Vec<u8> {
        [vec![0, 0, length, kind, 0, 0, 0, 0, stream], vec![RST_STREAM; length.into()]].concat()
    }

    #[test]
    fn only_data_on_reset_streams_is_hidden_however_the_bytes_are_split() {
        let sent = [frame(DATA, 1, 20), frame(RST_STREAM, 3, 4)].concat();
        let incoming = |late| {
            [PREFACE.to_vec(), frame(late, 3, 11), frame(DATA, 1, 5), frame(late, 3, 0), frame(RST_STREAM, 3, 4)]
                .concat()
        };
        for size in 1..=incoming(DATA).len() {
            let mut sieve = LateDataFilter::new();
            sent.chunks(size).for_each(|bytes| sieve.sent(bytes));
            incoming(DATA).chunks(size).for_each(|bytes| sieve.arrived(bytes));
            assert_eq!(sieve.sifted, incoming(UNKNOWN), "in pieces of {size}");
        }
    }
}
