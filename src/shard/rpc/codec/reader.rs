//! Taking the forms of values off the front of some bytes, of which nothing is believed.

use super::form::Form;
use crate::{
    base::{limits, msgpack, sqlstate::SqlState},
    catalog::Catalog,
    error::{Error, Result},
};
use std::{any::Any, sync::Arc};

/// Reads one message.
///
/// What it allocates is at most a constant times what it reads: a count is believed only if that many of the smallest
/// elements still fit into the bytes that are left.
pub struct Reader<'a> {
    rest: &'a [u8],
    /// The catalog of the core that reads.
    catalog: Option<&'a Arc<Catalog>>,
    shared: Vec<Shared>,
    /// Bytes that the references so far stand for.
    repeated: usize,
    depth_left: usize,
    /// The least that `depth_left` was in the shared part that is being read.
    deepest: usize,
}

/// A part that may come again.
struct Shared {
    part: Box<dyn Any>,
    weight: usize,
    /// How many levels it has.
    depth: usize,
}

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8], catalog: Option<&'a Arc<Catalog>>) -> Reader<'a> {
        let depth_left = limits::WIRE_DEPTH_MAX;
        Reader { rest: bytes, catalog, shared: Vec::new(), repeated: 0, depth_left, deepest: depth_left }
    }

    /// Reads the form that fills a protobuf field. It may refer to the shared parts of the fields before it.
    pub(super) fn embedded<T: Form>(&mut self, field: &'a [u8]) -> Result<T> {
        self.rest = field;
        let value = T::read(self)?;
        if self.rest.is_empty() { Ok(value) } else { Err(broken("it is longer than what it says")) }
    }

    pub(super) fn catalog(&self) -> Result<&'a Arc<Catalog>> {
        self.catalog.ok_or_else(|| broken("it names what is in the catalog"))
    }

    #[inline]
    pub(super) fn raw(&mut self, count: usize) -> Result<&'a [u8]> {
        let (bytes, rest) = self.rest.split_at_checked(count).ok_or_else(cut)?;
        self.rest = rest;
        Ok(bytes)
    }

    /// What was not read yet.
    #[inline]
    pub(super) fn rest(&self) -> &'a [u8] {
        self.rest
    }

    #[inline]
    pub(super) fn byte(&mut self) -> Result<u8> {
        let (&byte, rest) = self.rest.split_first().ok_or_else(cut)?;
        self.rest = rest;
        Ok(byte)
    }

    #[inline]
    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk::<N>().ok_or_else(cut)?;
        self.rest = rest;
        Ok(*bytes)
    }

    /// LEB128.
    #[inline]
    pub(super) fn number(&mut self) -> Result<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.byte()?;
            let part = u64::from(byte & 0x7F);
            if part << shift >> shift != part {
                break;
            }
            value |= part << shift;
            if byte & 0x80 == 0 {
                return Ok(value);
            }
        }
        Err(broken("a number is too large"))
    }

    /// How many of something follow, each of `bytes_min` bytes or more.
    #[inline]
    pub(super) fn count(&mut self, bytes_min: usize) -> Result<usize> {
        let count = usize::try_from(self.number()?).map_err(|_| cut())?;
        match count.checked_mul(bytes_min) {
            Some(bytes) if bytes <= self.rest.len() => Ok(count),
            _ => Err(cut()),
        }
    }

    /// As many as there can be of what takes at least a byte each.
    pub(super) fn at_most(&self, count: usize) -> usize {
        count.min(self.rest.len())
    }

    /// Bytes behind their length.
    #[inline]
    pub(super) fn bytes(&mut self) -> Result<&'a [u8]> {
        let count = self.count(1)?;
        self.raw(count)
    }

    pub(super) fn text(&mut self) -> Result<&'a str> {
        std::str::from_utf8(self.bytes()?).map_err(|_| broken("a text is not UTF-8"))
    }

    /// What [`Writer::named`](super::writer::Writer::named) wrote.
    pub(super) fn named<T: serde::de::DeserializeOwned>(&mut self, what: &str) -> Result<T> {
        self.named_with(what, msgpack::decode)
    }

    /// The same with a given decoder.
    pub(super) fn named_with<T>(
        &mut self,
        what: &str,
        decode: fn(&[u8]) -> std::result::Result<T, rmp_serde::decode::Error>,
    ) -> Result<T> {
        let length = u32::from_le_bytes(self.array()?) as usize;
        let bytes = self.raw(length)?;
        decode(bytes).map_err(|cause| unknown(what).with_cause(cause))
    }

    /// What [`Writer::shared`](super::writer::Writer::shared) wrote.
    pub(super) fn shared<T: Form + 'static>(&mut self) -> Result<Arc<T>> {
        self.shared_with(|from| T::read(from).map(Arc::new))
    }

    /// The same, for what has a way of its own to come into an [`Arc`].
    pub(super) fn shared_with<T: ?Sized + 'static>(
        &mut self,
        read: impl FnOnce(&mut Reader<'a>) -> Result<Arc<T>>,
    ) -> Result<Arc<T>> {
        let number = match self.number()? {
            0 => return read(self),
            1 => {
                let (left, repeated) = (self.rest.len(), self.repeated);
                let deepest = std::mem::replace(&mut self.deepest, self.depth_left);
                let part = read(self)?;
                let weight = left - self.rest.len() + self.repeated - repeated;
                let depth = self.depth_left - self.deepest;
                self.deepest = self.deepest.min(deepest);
                self.shared.push(Shared { part: Box::new(part.clone()), weight, depth });
                return Ok(part);
            }
            number => usize::try_from(number - 2).map_err(|_| cut())?,
        };
        let shared = self.shared.get(number).ok_or_else(|| broken("it refers to a part that it has not"))?;
        let part = shared.part.downcast_ref::<Arc<T>>().ok_or_else(|| broken("it refers to a part of another kind"))?;
        // As deep as if it stood here.
        let depth_left = self.depth_left.checked_sub(shared.depth).ok_or_else(too_deep)?;
        self.deepest = self.deepest.min(depth_left);
        self.repeated += shared.weight;
        if self.repeated > limits::WIRE_REPEATED_BYTES_MAX {
            return Err(broken("its parts repeat too often"));
        }
        Ok(part.clone())
    }

    /// Reads something that may hold more of its kind.
    pub(super) fn nested<T>(&mut self, read: impl FnOnce(&mut Reader<'a>) -> Result<T>) -> Result<T> {
        self.depth_left = self.depth_left.checked_sub(1).ok_or_else(too_deep)?;
        self.deepest = self.deepest.min(self.depth_left);
        let read = crate::base::fiber::recurse(|| read(self));
        self.depth_left += 1;
        read
    }
}

#[cold]
fn too_deep() -> Error {
    Error::new(SqlState::STATEMENT_TOO_COMPLEX, "a message of another node is nested too deeply")
}

/// It ends too early, or something in it says that it is longer than it is.
#[cold]
pub(super) fn cut() -> Error {
    broken("it is shorter than what it says")
}

#[cold]
pub(super) fn broken(why: &str) -> Error {
    Error::new(SqlState::PROTOCOL_VIOLATION, "a message of another node cannot be read")
        .with_detail(format!("As for its form, {why}."))
}

/// Something that this version does not know: whoever sent it is newer.
#[cold]
pub(super) fn unknown(what: &str) -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, format!("another node has sent a {what} that is not known here"))
        .with_hint("The nodes run different versions: bring this one up to date.")
}

/// The same, by its number.
#[cold]
pub(super) fn unknown_tag(what: &str, tag: u8) -> Error {
    unknown(what).with_detail(format!("Its number is {tag}."))
}
