//! Calls, fragments and their replies as the `Envelope` of `proto/tablet.proto`.
//!
//! Values are encoded and decoded directly. Generated types would need a conversion for each call, which is more code than these
//! tables, and a copy of each row. `field.rs` maps Rust's types to protobuf's, `types.rs` numbers the fields of each struct, and
//! `calls.rs` does so for the call tables. A test derives the schema from these and compares it with the `.proto` file.
//!
//! Invariant: no message contains itself, so the schema bounds the depth. What nests freely is embedded, and bounded by [`Reader`].

pub(in crate::rpc) mod calls;
mod converted;
mod field;
mod macros;
mod summary;
mod types;

#[cfg(test)]
pub(in crate::rpc) mod schema;
#[cfg(test)]
mod tests;

pub(in crate::rpc) use field::{Field, malformed, members_of, or_absent};
pub(in crate::rpc) use macros::{members, message};

use super::{
    Address, Message, Reader, Writer,
    reader::{broken, unknown},
};
use crate::{
    base::{
        ids::TabletId,
        protobuf::{self, MAGIC, Wire},
        sqlstate::SqlState,
    },
    error::{Error, Result},
};
use bytes::Bytes;

const TABLET: u32 = 2;
const FORWARD: u32 = 3;

/// The field of `Envelope.body` that holds a kind of message.
fn body_number<T: Message>() -> u32 {
    FORWARD + u32::from(T::KIND)
}

pub(super) fn encode<T: Message>(tablet: Option<TabletId>, message: &T, mut to: Writer<'_>) -> Result<()> {
    to.raw(MAGIC);
    tablet.put_member(TABLET, &mut to);
    message.put(body_number::<T>(), &mut to);
    to.finish()
}

pub(super) fn decode<'a, T: Message>(envelope: &'a [u8], from: &mut Reader<'a>) -> Result<T> {
    check_magic(envelope)?;
    let (_, body) = protobuf::read_integers_and::<0>(envelope, body_number::<T>()).ok_or_else(malformed)?;
    T::take(Wire::Bytes(body.ok_or_else(|| unknown("kind of message"))?), from)
}

/// The address of an encoded request.
pub(crate) fn address(envelope: &[u8]) -> Result<Address> {
    check_magic(envelope)?;
    let [_magic, tablet, forward] = protobuf::read_integers::<3>(envelope, |_, _| Some(())).ok_or_else(malformed)?;
    let tablet = tablet.try_into().map(TabletId).map_err(|_| broken("it does not say what it is for"))?;
    Ok(Address { tablet, is_forwarded: forward != 0 })
}

/// A copy of an encoded request that its receiver is to forward.
pub(in crate::rpc) fn forwarded(envelope: &[u8]) -> Bytes {
    let mut mark = Vec::new();
    protobuf::put_varint(FORWARD, 1, &mut mark);
    [envelope, mark.as_slice()].concat().into()
}

/// The encoding of older releases might pass for protobuf with another meaning.
#[inline]
fn check_magic(envelope: &[u8]) -> Result<()> {
    if envelope.starts_with(MAGIC) { Ok(()) } else { Err(older_encoding()) }
}

#[cold]
fn older_encoding() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "a node has sent a message in an encoding that is no longer supported")
        .with_hint("Upgrade that node. It runs an older release, and has not enabled the feature protobuf_calls.")
}
