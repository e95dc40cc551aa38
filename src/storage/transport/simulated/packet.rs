//! What travels between simulated ports.
//!
//! ```text
//! +------+-------+---------+--------+---------+
//! | kind | class | session | number | payload |   1, 1, 8 and 8 bytes, then what the kind says
//! +------+-------+---------+--------+---------+
//! ```

use super::super::Class;
use bytes::{Buf, BufMut, Bytes, BytesMut};

const HEADER_BYTES: usize = 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    /// Asks for a connection: a Hello.
    Open,
    /// Grants it: a Hello.
    Accept,
    /// Does not: why.
    Refuse,
    /// A piece of the stream of a class.
    Data,
    /// That piece has come.
    Received,
    Ping,
    Pong,
    /// The connection is not there any more.
    Reset,
}

const KINDS: [Kind; 8] =
    [Kind::Open, Kind::Accept, Kind::Refuse, Kind::Data, Kind::Received, Kind::Ping, Kind::Pong, Kind::Reset];

pub(super) struct Packet {
    pub kind: Kind,
    pub class: Class,
    /// The connection's number.
    pub session: u64,
    /// The piece's.
    pub number: u64,
    pub payload: Bytes,
}

impl Packet {
    pub fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(HEADER_BYTES + self.payload.len());
        out.put_u8(self.kind as u8);
        out.put_u8(self.class.index() as u8);
        out.put_u64_le(self.session);
        out.put_u64_le(self.number);
        out.put_slice(&self.payload);
        out.freeze()
    }

    pub fn decode(mut bytes: Bytes) -> Option<Packet> {
        if bytes.len() < HEADER_BYTES {
            return None;
        }
        let kind = *KINDS.get(usize::from(bytes.get_u8()))?;
        let class = Class::from_wire(u32::from(bytes.get_u8()))?;
        Some(Packet { kind, class, session: bytes.get_u64_le(), number: bytes.get_u64_le(), payload: bytes })
    }
}
