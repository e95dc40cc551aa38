//! The protobuf wire format, for messages between nodes that are encoded straight from the values that the engine uses.
//!
//! Generated message types own their fields, so every row and log entry would be copied into one before it is encoded.

use super::varint::{self, put_number};

/// `fixed32 magic = 1`, with which every outermost message begins. Readers check it, because the encoding of older releases has
/// a version there, or the number of a node, tablet or SSTable, and none of these gets so large.
pub const MAGIC: &[u8] = b"\x0Dddb1";

/// The value of that field in a generated message.
pub const MAGIC_NUMBER: u32 = u32::from_le_bytes(*b"ddb1");

const VARINT: u32 = 0;
const FIXED64: u32 = 1;
const DELIMITED: u32 = 2;
const FIXED32: u32 = 5;

/// The bytes that [`begin`] reserves for a length. They hold that of any message that a node accepts.
const LENGTH_BYTES: usize = 4;

#[inline]
fn put_tag(number: u32, wire_type: u32, out: &mut Vec<u8>) {
    put_number(u64::from((number << 3) | wire_type), out);
}

/// Appends an integer, boolean or enum field.
pub fn put_varint(number: u32, value: u64, out: &mut Vec<u8>) {
    put_tag(number, VARINT, out);
    put_number(value, out);
}

/// Appends a `fixed64` field.
pub fn put_fixed64(number: u32, value: u64, out: &mut Vec<u8>) {
    put_tag(number, FIXED64, out);
    out.extend_from_slice(&value.to_le_bytes());
}

/// Appends a `bytes` or `string` field.
pub fn put_bytes(number: u32, bytes: &[u8], out: &mut Vec<u8>) {
    put_tag(number, DELIMITED, out);
    varint::put_bytes(bytes, out);
}

/// Begins a field whose length is not known yet. The caller appends the contents, and passes the result to [`end`].
#[must_use]
pub fn begin(number: u32, out: &mut Vec<u8>) -> usize {
    put_tag(number, DELIMITED, out);
    out.extend_from_slice(&[0; LENGTH_BYTES]);
    out.len()
}

/// Fills in the length of the contents that begin at `start`. Long contents stay in place behind a padded varint.
pub fn end(start: usize, out: &mut Vec<u8>) {
    let (at, length) = (start - LENGTH_BYTES, out.len() - start);
    if length < 0x80 {
        out[at] = length as u8;
        out.copy_within(start.., at + 1);
        out.truncate(at + 1 + length);
    } else if length < 1 << (7 * LENGTH_BYTES) {
        let group = |index: usize| (length >> (7 * index)) as u8;
        out[at..start].copy_from_slice(&[group(0) | 0x80, group(1) | 0x80, group(2) | 0x80, group(3)]);
    } else {
        let mut longer = Vec::new();
        varint::put_count(length, &mut longer);
        out.splice(at..start, longer);
    }
}

/// The value of a field, by its wire type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wire<'a> {
    Varint(u64),
    Fixed64(u64),
    Bytes(&'a [u8]),
    Fixed32(u32),
}

/// The wire types whose lists a sender may pack into one length-delimited field.
#[derive(Clone, Copy, Debug)]
pub enum Packable {
    Varint,
    Fixed64,
}

impl Packable {
    /// Takes the first element off a packed list. `None` if it is malformed.
    pub fn unpack<'a>(self, list: &mut &'a [u8]) -> Option<Wire<'a>> {
        let mut reader = varint::Reader(std::mem::take(list));
        let element = match self {
            Packable::Varint => Wire::Varint(reader.number()?),
            Packable::Fixed64 => Wire::Fixed64(u64::from_le_bytes(reader.0.split_off(..8)?.try_into().ok()?)),
        };
        *list = reader.0;
        Some(element)
    }
}

/// The fields of a message with their numbers. A malformed field is `None`, and ends the iteration.
pub struct Fields<'a>(pub &'a [u8]);

impl<'a> Iterator for Fields<'a> {
    type Item = Option<(u32, Wire<'a>)>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        if self.0.is_empty() { None } else { Some(self.read()) }
    }
}

impl<'a> Fields<'a> {
    /// Most fields have one byte for the tag, and one for the value or length. They need no loop.
    fn read(&mut self) -> Option<(u32, Wire<'a>)> {
        let &[tag @ 8..0x80, short @ 0..0x80, ref rest @ ..] = self.0 else { return self.read_any() };
        let (tag, length) = (u32::from(tag), usize::from(short));
        let (value, rest) = match tag & 7 {
            VARINT => (Wire::Varint(short.into()), rest),
            DELIMITED if length <= rest.len() => (Wire::Bytes(&rest[..length]), &rest[length..]),
            _ => return self.read_any(),
        };
        self.0 = rest;
        Some((tag >> 3, value))
    }

    #[inline(never)]
    fn read_any(&mut self) -> Option<(u32, Wire<'a>)> {
        let mut reader = varint::Reader(std::mem::take(&mut self.0));
        let tag = reader.number::<u32>().filter(|tag| tag >> 3 != 0)?;
        let value = match tag & 7 {
            VARINT => Wire::Varint(reader.number()?),
            FIXED64 => Wire::Fixed64(u64::from_le_bytes(reader.0.split_off(..8)?.try_into().ok()?)),
            DELIMITED => Wire::Bytes(reader.bytes()?),
            FIXED32 => Wire::Fixed32(u32::from_le_bytes(reader.0.split_off(..4)?.try_into().ok()?)),
            _ => return None,
        };
        self.0 = reader.0;
        Some((tag >> 3, value))
    }
}

/// Returns the integer fields 1 to `N` of a message, and passes its length-delimited fields to `delimited`.
/// `None` if the message is malformed, or `delimited` refuses a field.
pub fn read_integers<'a, const N: usize>(
    message: &'a [u8],
    mut delimited: impl FnMut(u32, &'a [u8]) -> Option<()>,
) -> Option<[u64; N]> {
    let mut integers = [0; N];
    for field in Fields(message) {
        match field? {
            (number, Wire::Bytes(bytes)) => delimited(number, bytes)?,
            (number, Wire::Varint(value) | Wire::Fixed64(value)) => {
                if let Some(integer) = integers.get_mut(number as usize - 1) {
                    *integer = value;
                }
            }
            (_, Wire::Fixed32(_)) => {}
        }
    }
    Some(integers)
}

/// [`read_integers`] for a message with one length-delimited field of interest, which is returned too.
pub fn read_integers_and<const N: usize>(message: &[u8], wanted: u32) -> Option<([u64; N], Option<&[u8]>)> {
    let mut found = None;
    let integers = read_integers(message, |number, bytes| {
        if number == wanted {
            found = Some(bytes);
        }
        Some(())
    })?;
    Some((integers, found))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prost_reads_lengths_of_every_width() {
        for length in [0, 1, 127, 128, 16_383, 16_384, (1 << 21) - 1, 1 << 21] {
            let (contents, mut out) = (vec![7_u8; length], Vec::new());
            let start = begin(1, &mut out);
            out.extend_from_slice(&contents);
            end(start, &mut out);
            assert!(<Vec<u8> as prost::Message>::decode(out.as_slice()).unwrap() == contents, "{length}");
            assert!(Fields(&out).eq([Some((1, Wire::Bytes(&contents)))]), "{length}");
        }
    }

    #[test]
    fn short_fields_are_read_like_all_others() {
        for [first, second] in (0..=u16::MAX).map(u16::to_le_bytes) {
            let bytes = [first, second, 1, 2, 3];
            for length in 0..=bytes.len() {
                let (mut short, mut any) = (Fields(&bytes[..length]), Fields(&bytes[..length]));
                assert_eq!((short.read(), short.0), (any.read_any(), any.0), "{bytes:?}");
            }
        }
    }

    #[test]
    fn a_malformed_field_ends_a_message() {
        // Number 0, a group, a cut varint, a cut fixed64, a length beyond the end, and an endless tag.
        let all: [&[u8]; 6] = [&[0, 0], &[11, 12], &[8, 0x80], &[9, 1], &[10, 0xFF, 0xFF, 0xFF, 0x7F, 1], &[0xFF; 11]];
        for bytes in all {
            assert!(Fields(bytes).eq([None]), "{bytes:?}");
        }
    }
}
