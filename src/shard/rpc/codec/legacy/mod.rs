//! Calls as nodes without the feature `protobuf_calls` send them. Only rolling upgrades need this module.
//!
//! ```text
//! message    version u8 · kind u8 · form of the value
//! request    [0xFFFFFFFF, if it is to be forwarded] · tablet u32 · message
//! ```

pub(in crate::rpc) mod calls;
mod reads;
mod requests;
mod transactions;

use super::{Address, Message, Reader, VERSION, Writer, reader::unknown_tag};
use crate::{
    base::{features::ENCODINGS, ids::TabletId},
    error::Result,
};

const FORWARD: &[u8] = &[0xFF; 4];

pub(super) fn encode<T: Message>(tablet: Option<TabletId>, message: &T, to: &mut Writer<'_>) {
    if let Some(tablet) = tablet {
        to.raw(&tablet.0.to_le_bytes());
    }
    to.raw(&[VERSION, T::KIND]);
    message.write(to);
}

pub(super) fn decode<T: Message>(mut from: Reader<'_>) -> Result<T> {
    match from.byte()? {
        version if ENCODINGS.contains(&version) => {}
        version => return Err(unknown_tag("version of a message", version)),
    }
    match from.byte()? {
        kind if kind == T::KIND => {}
        kind => return Err(unknown_tag("kind of message", kind)),
    }
    let message = T::read(&mut from)?;
    from.finish()?;
    Ok(message)
}

/// The address of a request, and its message.
pub(super) fn split_address(request: &[u8]) -> Option<(Address, &[u8])> {
    let forwarded = request.strip_prefix(FORWARD);
    let (tablet, message) = forwarded.unwrap_or(request).split_first_chunk::<4>()?;
    Some((Address { tablet: TabletId(u32::from_le_bytes(*tablet)), is_forwarded: forwarded.is_some() }, message))
}

pub(super) fn forwarded(request: &[u8]) -> Vec<u8> {
    [FORWARD, request].concat()
}
