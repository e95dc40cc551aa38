//! The wire form of what cores ask of each other: requests, fragments, batches, answers, errors. Bytes from values and
//! values from bytes; nothing here sends or waits.
//!
//! ```text
//! message    version u8 · kind u8 · form of the value        (encode, decode)
//! envelope   version u8 · kind u8 · places · message         (envelope.rs: what a mailbox would have carried)
//!
//! whole numbers that tend to be small: LEB128, signed ones in zigzag · u64, floats: 8 bytes little-endian
//! text, bytes: length · bytes · lists: count · elements · optional: 0 | 1 · value · enums: number of the variant · parts
//! calls and replies: see calls.rs · protobuf messages: length · bytes
//! parts that may come twice: see Writer::shared · tables: see tables.rs · batches: see batch.rs
//! ```
//!
//! Why it is written by hand and not by serde: an UPDATE by key is a fragment, so plans are on the short path; a plan
//! needs the receiver's catalog to be read; and the number of each variant stands where it can be seen. serde serves for
//! what is rare and long (tables) and for names (functions).
//!
//! How nodes of different versions talk: each reads a range of versions ([`ENCODINGS`]), and nodes whose ranges do not overlap
//! refuse to connect. A new field raises the end of the range, and the new version is written only once the cluster has enabled a
//! feature for it. A new variant needs no new version, but a feature too: a node that does not know it refuses the message.
//! What is refused was not done: the sender is told 0A000, or 08P01 if the bytes make no sense, with effect `NotDone`. An
//! answer that cannot be read leaves it unknown.
//!
//! Invariants: reading never panics, never believes a length or count, allocates at most a constant times what it reads,
//! and stops at a depth ([`WIRE_DEPTH_MAX`](crate::base::limits::WIRE_DEPTH_MAX)). That a plan is read does not make it
//! sound: its sender, a node that has proved who it is, is trusted not to name columns that are not there.
//!
//! Start with [`encode`] and `form.rs`.

mod batch;
pub(super) mod calls;
mod context;
mod envelope;
mod expression;
mod failure;
mod form;
mod function;
mod plan;
mod reader;
pub(crate) mod reads;
mod requests;
mod tables;
mod value;
pub(crate) mod window;
mod words;
mod writer;

#[cfg(test)]
pub(crate) mod testing;
#[cfg(test)]
mod tests;

pub(super) use context::is_base_missing;
pub(crate) use envelope::{Place, Refused, decode_answer, decode_ask, encode_answer, encode_ask};
pub(super) use form::Form;
pub(super) use reader::Reader;
use reader::{broken, unknown_tag};
pub(super) use writer::Writer;

use super::{FragmentRequest, Request, Response, Summary};
use crate::{
    base::{batch::Batch, features::ENCODINGS},
    catalog::Catalog,
    error::{Effect, Result},
};
use std::sync::Arc;

/// The version this code writes.
pub const VERSION: u8 = *ENCODINGS.start();

/// What travels by itself.
pub trait Message: Form {
    const KIND: u8;
    /// What is known of the work when the message cannot be read.
    const EFFECT: Effect;
}

macro_rules! messages {
    ($($kind:literal $message:ty, $effect:ident;)*) => {
        $(impl Message for $message {
            const KIND: u8 = $kind;
            const EFFECT: Effect = Effect::$effect;
        })*
    };
}

messages! {
    1 Request, NotDone;
    2 FragmentRequest, NotDone;
    3 Result<Response>, Unknown;
    4 Batch, Unknown;
    5 Result<Box<Summary>>, Unknown;
}

/// Adds a message to a buffer. `catalog` is the sender's own, for requests and fragments; what the buffer holds after an
/// error is of no use.
pub fn encode<T: Message>(message: &T, catalog: Option<&Arc<Catalog>>, out: &mut Vec<u8>) -> Result<()> {
    encode_with(message, catalog, false, out)
}

/// [`encode`] that may write the catalog of an open schema change as a delta. The caller handles [`is_base_missing`].
pub(super) fn encode_with<T: Message>(
    message: &T,
    catalog: Option<&Arc<Catalog>>,
    allows_delta: bool,
    out: &mut Vec<u8>,
) -> Result<()> {
    out.extend_from_slice(&[VERSION, T::KIND]);
    let mut writer = Writer::new(out, catalog);
    writer.allows_delta = allows_delta;
    message.write(&mut writer);
    writer.finish()
}

/// Reads a message that fills all bytes. `catalog` is the receiver's own, for requests and fragments.
pub fn decode<T: Message>(bytes: &[u8], catalog: Option<&Arc<Catalog>>) -> Result<T> {
    let read = || {
        let mut reader = Reader::new(bytes, catalog);
        match reader.byte()? {
            version if ENCODINGS.contains(&version) => {}
            version => return Err(unknown_tag("version of a message", version)),
        }
        match reader.byte()? {
            kind if kind == T::KIND => {}
            kind => return Err(unknown_tag("kind of message", kind)),
        }
        let message = T::read(&mut reader)?;
        reader.finish()?;
        Ok(message)
    };
    read().map_err(|error| error.with_effect(T::EFFECT))
}
