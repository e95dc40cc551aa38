//! The keys and values of a short scan in one piece of memory.
//!
//! The thread that has asked for them makes its own copies. A core would allocate twice for each key, and memory that another thread
//! frees is slow to get back.

use super::layout::decode_record;
use crate::{error::Result, rpc::calls::KeyValue};

/// Room is made in advance for so many records of the size of the first.
const EXPECTED_RECORDS_MAX: usize = 1024;
/// A buffer of this size is emptied. A long scan would otherwise stall its core to grow it, and need its memory twice in the end.
const BUFFER_BYTES: usize = 256 << 10;

/// Up to a limit of keys with their values, in the order in which they were added.
pub struct Found {
    /// Those that came before the buffer was last emptied.
    earlier: Vec<KeyValue>,
    bytes: Vec<u8>,
    /// Where each key ends, and where its value does.
    ends: Vec<(usize, usize)>,
    limit: usize,
}

impl Found {
    /// None yet.
    pub fn new(limit: usize) -> Found {
        let ends = Vec::with_capacity(limit.min(EXPECTED_RECORDS_MAX));
        Found { earlier: Vec::new(), bytes: Vec::new(), ends, limit }
    }

    /// How many more it takes.
    #[inline]
    pub fn room(&self) -> usize {
        self.limit - self.earlier.len() - self.ends.len()
    }

    /// Adds a key with its value, if there is room.
    #[inline]
    pub fn push(&mut self, key: &[u8], value: &[u8]) {
        if self.room() == 0 {
            return;
        }
        if self.bytes.len() >= BUFFER_BYTES {
            self.unpack();
        }
        if self.ends.is_empty() {
            self.bytes.reserve(((key.len() + value.len()) * self.ends.capacity()).min(BUFFER_BYTES));
        }
        self.bytes.extend_from_slice(key);
        let key_end = self.bytes.len();
        self.bytes.extend_from_slice(value);
        self.ends.push((key_end, self.bytes.len()));
    }

    /// The same for a stored row, unless the key-value calls do not see it.
    #[inline]
    pub(super) fn push_row(&mut self, row: &[u8]) -> Result<()> {
        if let Some((key, value)) = decode_record(row)? {
            self.push(key, value);
        }
        Ok(())
    }

    /// Drops what was added since it had this much [room](Found::room).
    pub(super) fn restore(&mut self, room: usize) {
        self.earlier.truncate(self.limit - room);
        self.ends.truncate(self.limit - room - self.earlier.len());
        self.bytes.truncate(self.ends.last().map_or(0, |(_, end)| *end));
    }

    /// The keys and values, each in memory of its own.
    pub fn into_pairs(mut self) -> Vec<KeyValue> {
        self.unpack();
        self.earlier
    }

    fn unpack(&mut self) {
        let mut start = 0;
        let pair = |(key_end, end): (usize, usize)| {
            (self.bytes[std::mem::replace(&mut start, end)..key_end].to_vec(), self.bytes[key_end..end].to_vec())
        };
        self.earlier.extend(self.ends.drain(..).map(pair));
        self.bytes.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_keeps_the_first_pairs_and_can_take_some_back() {
        let mut found = Found::new(3);
        found.push(b"", b"one");
        let room = found.room();
        // The second one empties the buffer.
        found.push(b"lost", &vec![0; BUFFER_BYTES]);
        found.push(b"lost too", b"");
        found.restore(room);
        for (key, value) in [(&b"b"[..], &b""[..]), (b"c", b"three"), (b"d", b"four")] {
            found.push(key, value);
        }
        let pair = |key: &str, value: &str| (key.as_bytes().to_vec(), value.as_bytes().to_vec());
        assert_eq!(found.into_pairs(), [pair("", "one"), pair("b", ""), pair("c", "three")]);
        assert!(Found::new(0).into_pairs().is_empty());
    }
}
