//! LEB128 numbers and length-prefixed bytes, for small formats that need one canonical encoding.

use super::time::Timestamp;

/// Appends a number, seven bits to a byte.
#[inline]
pub fn put_number(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// Appends the length of a list.
pub fn put_count(count: usize, out: &mut Vec<u8>) {
    put_number(count as u64, out);
}

/// Appends bytes behind their length.
pub fn put_bytes(bytes: &[u8], out: &mut Vec<u8>) {
    put_count(bytes.len(), out);
    out.extend_from_slice(bytes);
}

/// Appends a timestamp as eight big-endian bytes.
pub fn put_stamp(stamp: Timestamp, out: &mut Vec<u8>) {
    out.extend_from_slice(&stamp.0.to_be_bytes());
}

/// The bytes that have not been read yet. Every read gives `None` if they are malformed.
pub struct Reader<'a>(pub &'a [u8]);

impl<'a> Reader<'a> {
    /// One byte.
    #[inline]
    pub fn byte(&mut self) -> Option<u8> {
        self.0.split_off_first().copied()
    }

    /// A number that fits `T`.
    #[inline]
    pub fn number<T: TryFrom<u64>>(&mut self) -> Option<T> {
        let (mut number, mut shift) = (0, 0);
        while shift < u64::BITS {
            let byte = self.byte()?;
            number |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                return T::try_from(number).ok();
            }
            shift += 7;
        }
        None
    }

    /// Bytes behind their length.
    #[inline]
    pub fn bytes(&mut self) -> Option<&'a [u8]> {
        let length: usize = self.number()?;
        self.0.split_off(..length)
    }

    /// The same as text.
    pub fn text(&mut self) -> Option<&'a str> {
        std::str::from_utf8(self.bytes()?).ok()
    }

    /// A timestamp.
    #[inline]
    pub fn stamp(&mut self) -> Option<Timestamp> {
        let (stamp, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(Timestamp(u64::from_be_bytes(*stamp)))
    }

    /// A list behind its length. Each item takes at least a byte, so the input bounds the memory.
    pub fn list<T, L: FromIterator<T>>(&mut self, mut item: impl FnMut(&mut Self) -> Option<T>) -> Option<L> {
        let count = self.number::<usize>().filter(|count| *count <= self.0.len())?;
        (0..count).map(|_| item(self)).collect()
    }

    /// `value`, if all bytes have been read.
    pub fn finish<T>(self, value: T) -> Option<T> {
        self.0.is_empty().then_some(value)
    }
}
