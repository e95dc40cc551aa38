//! Messages as bytes. Commands are not copied when they are decoded: they keep the memory that they arrived in.

mod legacy;
mod protobuf;

use super::{Body, Message};
use crate::{base::protobuf::Encoding, error::Result};
use bytes::Bytes;

/// As many as a core has groups that are busy, as a rule.
const USUAL_MESSAGES: usize = 8;

impl Message {
    /// Appends the message to a parcel.
    pub fn encode(&self, encoding: Encoding, into: &mut Vec<u8>) {
        match encoding {
            Encoding::Legacy => legacy::encode(self, into),
            Encoding::Protobuf => protobuf::encode(self, into),
        }
    }

    /// Whether many of its kind travel in one frame.
    pub(super) fn is_beat(&self) -> bool {
        matches!(self.body, Body::Heartbeat { .. } | Body::HeartbeatAnswer { .. } | Body::Sleep { .. })
    }
}

/// Appends beats between two nodes.
pub(super) fn encode_beats(encoding: Encoding, beats: &[Message], into: &mut Vec<u8>) {
    match encoding {
        Encoding::Legacy => legacy::encode_beats(beats, into),
        Encoding::Protobuf => beats.iter().for_each(|beat| protobuf::encode(beat, into)),
    }
}

/// Reads what was written one after the other by [`Message::encode`] and for a [`Coalescer`](super::Coalescer).
pub fn decode(encoding: Encoding, bytes: Bytes) -> Result<Vec<Message>> {
    match encoding {
        Encoding::Legacy => legacy::decode(bytes),
        Encoding::Protobuf => protobuf::decode(&bytes),
    }
}
