//! Putting the forms of values into a buffer.

use super::{context::CatalogForm, form::Form};
use crate::{
    base::{limits, msgpack},
    catalog::Catalog,
    error::{Error, Result},
};
use std::sync::Arc;

/// Shared parts that are looked for when another one is written. Beyond these, a part is sent in full once more.
const SHARED_MAX: usize = 64;

/// Writes one message.
pub struct Writer<'a> {
    out: &'a mut Vec<u8>,
    /// The catalog of the core that sends: what the receiver is expected to have as well.
    catalog: Option<&'a Arc<Catalog>>,
    pub(super) catalog_form: CatalogForm,
    shared: Vec<Shared>,
    /// Bytes that the references so far stand for.
    repeated: usize,
    needs: Needs,
    refused: Option<Error>,
}

/// A part that was written, and what it weighs: see [`limits::WIRE_REPEATED_BYTES_MAX`].
struct Shared {
    /// Where it lies in memory, for as long as the message is being written, and in which shape it was written.
    address: (usize, Needs),
    weight: usize,
}

/// What the expressions written so far may ask of the session, beside its names and styles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Needs {
    pub settings: bool,
    pub catalog: bool,
}

impl<'a> Writer<'a> {
    /// Adds to what the buffer holds.
    pub fn new(out: &'a mut Vec<u8>, catalog: Option<&'a Arc<Catalog>>) -> Writer<'a> {
        Writer {
            out,
            catalog,
            catalog_form: CatalogForm::Version,
            shared: Vec::new(),
            repeated: 0,
            needs: Needs::default(),
            refused: None,
        }
    }

    /// Whether all could be written.
    pub fn finish(self) -> Result<()> {
        self.refused.map_or(Ok(()), Err)
    }

    /// Notes that something cannot travel; the first reason counts.
    pub fn refuse(&mut self, error: Error) {
        self.refused.get_or_insert(error);
    }

    pub(super) fn catalog(&self) -> Option<&'a Arc<Catalog>> {
        self.catalog
    }

    pub(super) fn needs(&mut self) -> &mut Needs {
        &mut self.needs
    }

    /// The buffer, for the protobuf fields around the forms.
    #[inline]
    pub(in crate::rpc) fn out(&mut self) -> &mut Vec<u8> {
        self.out
    }

    #[inline]
    pub(super) fn byte(&mut self, byte: u8) {
        self.out.push(byte);
    }

    #[inline]
    pub(super) fn raw(&mut self, bytes: &[u8]) {
        self.out.extend_from_slice(bytes);
    }

    pub(super) fn extend(&mut self, bytes: impl Iterator<Item = u8>) {
        self.out.extend(bytes);
    }

    /// LEB128.
    #[inline]
    pub(super) fn number(&mut self, mut value: u64) {
        while value >= 0x80 {
            self.out.push(value as u8 | 0x80);
            value >>= 7;
        }
        self.out.push(value as u8);
    }

    /// Bytes behind their length.
    #[inline]
    pub(super) fn bytes(&mut self, bytes: &[u8]) {
        self.number(bytes.len() as u64);
        self.out.extend_from_slice(bytes);
    }

    /// Something of which serde knows the form, as MessagePack with names, behind its length in four bytes.
    pub(super) fn named(&mut self, value: &impl serde::Serialize) {
        let start = self.out.len();
        self.out.extend_from_slice(&[0; 4]);
        if let Err(cause) = msgpack::append(self.out, value) {
            self.refuse(Error::internal("a part of a message cannot be encoded").with_cause(cause));
        }
        let length = (self.out.len() - start - 4) as u32;
        self.out[start..start + 4].copy_from_slice(&length.to_le_bytes());
    }

    /// A part that may stand in the message several times: in full the first time, and by its number from then on.
    ///
    /// ```text
    /// 0 · part          nobody else holds it: it will not come again
    /// 1 · part          it gets the next number
    /// number + 2        the part with this number
    /// ```
    pub(super) fn shared<T: Form>(&mut self, part: &Arc<T>) {
        self.share(part, Needs::default(), |to| part.write(to));
    }

    /// The same, for what is written in another shape when more of it is needed.
    pub(super) fn shared_as_needed<T: Form>(&mut self, part: &Arc<T>) {
        self.share(part, self.needs, |to| part.write(to));
    }

    /// The same, for what has a way of its own to be written.
    pub(super) fn shared_with<T: ?Sized>(&mut self, part: &Arc<T>, write: impl FnOnce(&mut Writer<'a>)) {
        self.share(part, Needs::default(), write);
    }

    fn share<T: ?Sized>(&mut self, part: &Arc<T>, shape: Needs, write: impl FnOnce(&mut Writer<'a>)) {
        if Arc::strong_count(part) == 1 {
            self.byte(0);
            return write(self);
        }
        let address = (Arc::as_ptr(part).cast::<u8>() as usize, shape);
        if let Some(number) = self.shared.iter().position(|shared| shared.address == address) {
            let repeated = self.repeated + self.shared[number].weight;
            if repeated <= limits::WIRE_REPEATED_BYTES_MAX {
                self.repeated = repeated;
                return self.number(number as u64 + 2);
            }
        }
        if self.shared.len() >= SHARED_MAX {
            self.byte(0);
            return write(self);
        }
        self.byte(1);
        let start = self.out.len() + self.repeated;
        write(self);
        // In the order in which they end, as the reader numbers them: parts within come before what holds them.
        self.shared.push(Shared { address, weight: self.out.len() + self.repeated - start });
    }

    /// Writes something that may hold more of its kind.
    pub(super) fn nested(&mut self, write: impl FnOnce(&mut Writer<'a>)) {
        crate::base::fiber::recurse(|| write(self));
    }
}
