//! Frames as bytes: a length of four bytes, little end first, then a protobuf message of `proto/transport.proto`.
//!
//! ```text
//! +----------------+-----------------------------+
//! | length, 4 bytes| Frame (protobuf)            |
//! +----------------+-----------------------------+
//! ```
//!
//! A length above the limit, and bytes that are no message, are violations: the connection is closed, since nothing after
//! them can be trusted to begin where it seems to. A kind of frame that this version does not know is no violation.
//! The code of the messages is generated; `tests` makes it anew and compares. Start at [`put`] and [`Decoder`].

#[rustfmt::skip]
#[allow(clippy::all, reason = "generated")]
mod generated;
#[cfg(test)]
mod tests;

use crate::base::limits;
use bytes::{Buf, Bytes};
use prost::Message as _;
use std::{collections::VecDeque, mem};

pub(super) use generated::{
    Cancel, Chunk, Credit, Failure, Frame, Hello, Message, Open, Request, Response, frame::Body,
};

const LENGTH_BYTES: usize = 4;

/// The peer broke the protocol: how.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation(pub String);

/// Appends a frame.
pub(super) fn put(out: &mut Vec<u8>, body: &Body) {
    let start = out.len();
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    // A `Frame` is its body and nothing else.
    body.encode(out);
    // Bodies were checked against their limit, which is far below.
    let length = u32::try_from(out.len() - start - LENGTH_BYTES).unwrap_or(u32::MAX);
    out[start..][..LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// A frame by itself, with its length.
pub(super) fn encode(body: Body) -> Bytes {
    let mut out = Vec::new();
    put(&mut out, &body);
    out.into()
}

/// Cuts what arrives into frames. Only those that came in several pieces are copied: a body is a slice of its piece, and keeps
/// all of that alive.
#[derive(Default)]
pub struct Decoder {
    /// The part of a frame that came before `pieces`.
    begun: Vec<u8>,
    pieces: VecDeque<Bytes>,
}

impl Decoder {
    /// Takes in what has arrived.
    pub(super) fn take(&mut self, piece: Bytes) {
        self.pieces.push_back(piece);
    }

    /// The next frame; `None` until more has arrived. The body is `None` for a kind that this version does not know.
    #[inline]
    pub(super) fn next(&mut self) -> Result<Option<Option<Body>>, Violation> {
        while let Some(piece) = self.pieces.front_mut() {
            if self.begun.is_empty()
                && let Some(frame) = piece.get(LENGTH_BYTES..needed_bytes(piece)?)
            {
                let decoded = Frame::decode(Slice { rest: frame, of: piece });
                piece.advance(LENGTH_BYTES + frame.len());
                if piece.is_empty() {
                    self.pieces.pop_front();
                }
                let unreadable = |error| Violation(format!("a frame that cannot be read: {error}"));
                return decoded.map(|frame| Some(frame.body)).map_err(unreadable);
            }
            let count = piece.len().min(needed_bytes(&self.begun)? - self.begun.len());
            self.begun.extend_from_slice(&piece[..count]);
            piece.advance(count);
            if piece.is_empty() {
                self.pieces.pop_front();
            }
            if self.begun.len() == needed_bytes(&self.begun)? {
                self.pieces.push_front(mem::take(&mut self.begun).into());
            }
        }
        Ok(None)
    }

    /// Counts the frames in bytes that nobody vouches for, which come in pieces.
    pub fn count<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Result<usize, Violation> {
        let mut decoder = Decoder::default();
        let mut count = 0;
        for piece in pieces {
            decoder.take(Bytes::copy_from_slice(piece));
            while decoder.next()?.is_some() {
                count += 1;
            }
        }
        Ok(count)
    }
}

/// How long a frame is that begins so, with its length, as far as that can be told yet.
fn needed_bytes(begin: &[u8]) -> Result<usize, Violation> {
    match begin.first_chunk().map_or(0, |length| u32::from_le_bytes(*length) as usize) {
        length if length > limits::FRAME_BYTES_MAX => Err(Violation(format!("a frame of {length} bytes"))),
        length => Ok(LENGTH_BYTES + length),
    }
}

/// Read as cheaply as a slice, and gives out bodies without copying them.
struct Slice<'a> {
    rest: &'a [u8],
    of: &'a Bytes,
}

impl Buf for Slice<'_> {
    #[inline]
    fn remaining(&self) -> usize {
        self.rest.len()
    }

    #[inline]
    fn chunk(&self) -> &[u8] {
        self.rest
    }

    #[inline]
    fn advance(&mut self, count: usize) {
        self.rest.advance(count);
    }

    #[inline]
    fn copy_to_bytes(&mut self, count: usize) -> Bytes {
        let bytes = self.of.slice_ref(&self.rest[..count]);
        self.advance(count);
        bytes
    }
}
