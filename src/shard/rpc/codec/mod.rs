//! The wire form of what cores ask of each other: requests, fragments, batches, answers, errors. Bytes from values and
//! values from bytes; nothing here sends or waits.
//!
//! A message is protobuf (`protobuf/`). It embeds plans, values and batches as their [`Form`], which the other files define:
//!
//! ```text
//! whole numbers that tend to be small: LEB128, signed ones in zigzag · u64, floats: 8 bytes little-endian
//! text, bytes: length · bytes · lists: count · elements · optional: 0 | 1 · value · enums: number of the variant · parts
//! parts that may come twice: see Writer::shared · tables: see tables.rs · batches: see batch.rs
//! ```
//!
//! Why forms are written by hand and not by serde: an UPDATE by key is a fragment, so plans are on the short path; a plan
//! needs the receiver's catalog to be read; and the number of each variant stands where it can be seen. serde serves for
//! what is rare and long (tables) and for names (functions).
//!
//! How nodes of different versions talk: each reads a range of versions ([`ENCODINGS`]), and nodes whose ranges do not overlap
//! refuse to connect. A new field in a form raises the end of the range, and the new version is written only once the cluster has enabled a
//! feature for it. A new variant needs no new version, but a feature too: a node that does not know it refuses the message.
//! What is refused was not done: the sender is told 0A000, or 08P01 if the bytes make no sense, with effect `NotDone`. An
//! answer that cannot be read leaves it unknown.
//!
//! Invariants: reading never panics, never believes a length or count, allocates at most a constant times what it reads,
//! and stops at a depth ([`WIRE_DEPTH_MAX`](crate::base::limits::WIRE_DEPTH_MAX)). That a plan is read does not make it
//! sound: its sender, a node that has proved who it is, is trusted not to name columns that are not there.
//!
//! Start with [`encode_request`] and `protobuf/mod.rs`.

mod batch;
mod context;
mod envelope;
mod expression;
mod failure;
mod form;
mod function;
mod measurements;
mod older_join;
mod plan;
pub(super) mod protobuf;
mod reader;
mod row_change;
mod tables;
mod value;
pub(crate) mod window;
mod words;
mod writer;

#[doc(hidden)]
pub mod testing;
#[cfg(test)]
mod tests;

pub(crate) use context::{CatalogForm, lacks_catalog};
pub(crate) use envelope::{Place, Refused, decode_answer, decode_ask, encode_answer, encode_ask};
use form::Form;
pub(crate) use older_join::translate_older_join;
pub(crate) use protobuf::address;
pub(super) use protobuf::{calls::encode_calls, forwarded};
pub(super) use reader::Reader;
pub(crate) use tables::lacks_table_version;
pub(super) use writer::Writer;

use super::{FragmentRequest, Request, Response, Summary};
use crate::{
    base::{batch::Batch, features::ENCODINGS, ids::TabletId},
    catalog::Catalog,
    error::{Effect, Result},
};
use bytes::Bytes;
use std::sync::Arc;

/// The version of the forms that this code writes.
pub const VERSION: u8 = *ENCODINGS.start();

/// What travels by itself.
pub trait Message: protobuf::Field {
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

/// What a request between nodes is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Address {
    pub tablet: TabletId,
    /// The receiver is to pass it on to the tablet's leader.
    pub is_forwarded: bool,
}

/// Adds a message to a buffer. `catalog` is the sender's own, for requests and fragments; what the buffer holds after an error is
/// of no use.
pub fn encode<T: Message>(message: &T, catalog: Option<&Arc<Catalog>>, out: &mut Vec<u8>) -> Result<()> {
    protobuf::encode(None, message, Writer::new(out, catalog))
}

/// A call or a fragment for another node. If its expressions may read the catalog, the caller handles [`lacks_catalog`].
pub(crate) fn encode_request<T: Message>(
    tablet: TabletId,
    request: &T,
    catalog: Option<&Arc<Catalog>>,
    catalog_form: CatalogForm,
) -> Result<Bytes> {
    /// Enough for most that are about one row.
    const USUAL_BYTES: usize = 384;
    let mut body = Vec::with_capacity(USUAL_BYTES);
    let mut writer = Writer::new(&mut body, catalog);
    writer.catalog_form = catalog_form;
    protobuf::encode(Some(tablet), request, writer)?;
    Ok(body.into())
}

/// Reads a message that fills all bytes. `catalog` is the receiver's own, for requests and fragments.
pub fn decode<T: Message>(bytes: &[u8], catalog: Option<&Arc<Catalog>>) -> Result<T> {
    protobuf::decode::<T>(bytes, &mut Reader::new(bytes, catalog)).map_err(|error| error.with_effect(T::EFFECT))
}
