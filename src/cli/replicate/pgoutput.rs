//! Decodes a logical replication stream: version 1 of `pgoutput`, with values as text.

use crate::{
    Error, Result,
    base::{datetime::UNIX_EPOCH_MICROS, sqlstate::SqlState},
    env::wall_micros,
};
use bytes::Bytes;
use std::{fmt, str::FromStr};

/// A position in the source's stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lsn(u64);

impl FromStr for Lsn {
    type Err = Error;

    fn from_str(text: &str) -> Result<Lsn> {
        let half = |digits| u32::from_str_radix(digits, 16).ok().map(u64::from);
        let parsed = text.split_once('/').and_then(|(high, low)| Some(Lsn((half(high)? << 32) | half(low)?)));
        parsed.ok_or_else(malformed)
    }
}

impl fmt::Display for Lsn {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:X}/{:X}", self.0 >> 32, self.0 as u32)
    }
}

#[derive(PartialEq, Eq)]
pub enum Value {
    Null,
    /// A long value that an update has left as it was.
    Unchanged,
    Text(Bytes),
}

/// A table, as the following changes have it.
pub struct Relation {
    pub oid: u32,
    pub name: String,
    /// REPLICA IDENTITY FULL.
    pub has_full_identity: bool,
    pub columns: Vec<Attribute>,
}

pub struct Attribute {
    pub is_key: bool,
    pub name: String,
    /// The oid and the modifier.
    pub data_type: (u32, i32),
}

pub enum Change {
    Insert(Vec<Value>),
    /// Without `old`, the key is equal to what it was.
    Update {
        old: Option<Vec<Value>>,
        new: Vec<Value>,
    },
    Delete(Vec<Value>),
}

pub enum Message {
    /// Between transactions it says that all up to this position were sent.
    Keepalive(Lsn),
    /// With the position of the commit itself. A snapshot at a later position has the transaction.
    Begin(Lsn),
    /// With the position after the transaction.
    Commit(Lsn),
    Relation(Relation),
    Row(u32, Change),
    Truncate(Vec<u32>),
}

impl Message {
    /// Decodes the content of a CopyData message. `None` for one that changes nothing.
    pub fn parse(data: Bytes) -> Result<Option<Message>> {
        let mut input = Input(data);
        match input.byte()? {
            b'k' => return Ok(Some(Message::Keepalive(input.position()?))),
            // Two positions and a time.
            b'w' => input.take(24)?,
            _ => return Err(malformed()),
        };
        Ok(Some(match input.byte()? {
            b'B' => Message::Begin(input.position()?),
            b'C' => {
                // Flags, and the position of the commit itself.
                input.take(9)?;
                Message::Commit(input.position()?)
            }
            b'R' => Message::Relation(input.relation()?),
            kind @ (b'I' | b'U' | b'D') => Message::Row(input.number()?, input.change(kind)?),
            b'T' => {
                let (count, _options) = (input.number()?, input.byte()?);
                Message::Truncate((0..count).map(|_| input.number()).collect::<Result<_>>()?)
            }
            // The name of a type, or the origin of a transaction.
            b'Y' | b'O' => return Ok(None),
            _ => return Err(malformed()),
        }))
    }
}

/// Reports a position as written, flushed and applied, and asks for a keepalive. The time becomes the source's `reply_time`.
pub fn status_update(position: Lsn) -> Vec<u8> {
    let now = wall_micros() - UNIX_EPOCH_MICROS;
    [&b"r"[..], &position.0.to_be_bytes().repeat(3), &now.to_be_bytes(), &[1]].concat()
}

pub fn malformed() -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "the source sent an invalid replication message")
        .with_hint("Connect to the source directly, without a connection pooler.")
}

struct Input(Bytes);

impl Input {
    fn take(&mut self, length: usize) -> Result<Bytes> {
        if length <= self.0.len() { Ok(self.0.split_to(length)) } else { Err(malformed()) }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?[..].try_into().map_err(|_| malformed())
    }

    fn byte(&mut self) -> Result<u8> {
        self.array().map(u8::from_be_bytes)
    }

    fn number(&mut self) -> Result<u32> {
        self.array().map(u32::from_be_bytes)
    }

    fn position(&mut self) -> Result<Lsn> {
        self.array().map(u64::from_be_bytes).map(Lsn)
    }

    fn name(&mut self) -> Result<String> {
        let length = memchr::memchr(0, &self.0).ok_or_else(malformed)?;
        Ok(String::from_utf8_lossy(&self.take(length + 1)?[..length]).into_owned())
    }

    fn columns<T>(&mut self, read: fn(&mut Input) -> Result<T>) -> Result<Vec<T>> {
        (0..u16::from_be_bytes(self.array()?)).map(|_| read(self)).collect()
    }

    fn relation(&mut self) -> Result<Relation> {
        let (oid, schema, name, identity) = (self.number()?, self.name()?, self.name()?, self.byte()?);
        let columns = self.columns(|input| {
            let (flags, name) = (input.byte()?, input.name()?);
            Ok(Attribute { is_key: flags & 1 != 0, name, data_type: (input.number()?, input.number()? as i32) })
        })?;
        Ok(Relation { oid, name: format!("{schema}.{name}"), has_full_identity: identity == b'f', columns })
    }

    fn change(&mut self, kind: u8) -> Result<Change> {
        let (tag, first) = (self.byte()?, self.columns(Input::value)?);
        match (kind, tag) {
            (b'I', b'N') => Ok(Change::Insert(first)),
            (b'U', b'N') => Ok(Change::Update { old: None, new: first }),
            (b'U', b'K' | b'O') if self.byte()? == b'N' => {
                Ok(Change::Update { old: Some(first), new: self.columns(Input::value)? })
            }
            (b'D', b'K' | b'O') => Ok(Change::Delete(first)),
            _ => Err(malformed()),
        }
    }

    fn value(&mut self) -> Result<Value> {
        match self.byte()? {
            b'n' => Ok(Value::Null),
            b'u' => Ok(Value::Unchanged),
            b't' => self.number().and_then(|length| self.take(length as usize)).map(Value::Text),
            _ => Err(malformed()),
        }
    }
}
