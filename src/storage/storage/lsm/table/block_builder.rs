//! Puts a block together, in the format that `block.rs` reads.

use super::{block::Tail, varint};
use crate::{base::time::Timestamp, storage::lsm::head::common_bytes};
use zerocopy::{
    IntoBytes,
    little_endian::{U32, U64},
};

const TAIL_BYTES: usize = size_of::<Tail>();

/// See the module.
pub struct BlockBuilder {
    bytes: Vec<u8>,
    restarts: Vec<u32>,
    restart_interval: usize,
    base: u64,
    oldest: Timestamp,
    newest: Timestamp,
    plain: bool,
    entries: u32,
    last_key: Vec<u8>,
    last_timestamp: Timestamp,
}

impl BlockBuilder {
    /// An empty block with a full key every so many entries.
    pub fn new(restart_interval: usize) -> BlockBuilder {
        BlockBuilder {
            bytes: Vec::new(),
            restarts: Vec::new(),
            restart_interval: restart_interval.max(1),
            base: 0,
            oldest: Timestamp::MAX,
            newest: Timestamp::MIN,
            plain: true,
            entries: 0,
            last_key: Vec::new(),
            last_timestamp: Timestamp::MAX,
        }
    }

    /// Appends a version; the caller keeps the order.
    pub fn add(&mut self, key: &[u8], timestamp: Timestamp, value: Option<&[u8]>) {
        let common = common_bytes(&self.last_key, key);
        self.add_after((common, common == key.len() && common == self.last_key.len()), key, timestamp, value);
        self.last_key.truncate(common);
        self.last_key.extend_from_slice(&key[common..]);
    }

    /// The same for a caller that keeps the last key itself, and knows how many bytes this one shares with it and whether the two
    /// are equal. Do not mix it with `add` in one block.
    #[inline]
    pub(super) fn add_after(
        &mut self,
        (common, is_equal): (usize, bool),
        key: &[u8],
        timestamp: Timestamp,
        value: Option<&[u8]>,
    ) {
        if self.entries == 0 {
            self.base = timestamp.0;
        }
        let repeated = self.entries > 0 && is_equal;
        self.plain &= !repeated && value.is_some();
        self.oldest = self.oldest.min(timestamp);
        self.newest = self.newest.max(timestamp);
        let shared = if self.entries as usize == self.restarts.len() * self.restart_interval {
            self.restarts.push(self.bytes.len() as u32);
            0
        } else {
            common
        };
        varint::write(&mut self.bytes, shared as u64);
        varint::write(&mut self.bytes, (key.len() - shared) as u64);
        varint::write(&mut self.bytes, varint::zigzag(timestamp.0.wrapping_sub(self.base) as i64));
        varint::write(&mut self.bytes, value.map_or(0, |value| value.len() as u64 + 1));
        // With room for the block's end: growing behind a long value would copy it.
        self.bytes.reserve(key.len() + value.map_or(0, <[u8]>::len) + self.restarts.len() * 4 + TAIL_BYTES);
        self.bytes.extend_from_slice(&key[shared..]);
        self.bytes.extend_from_slice(value.unwrap_or_default());
        self.last_timestamp = timestamp;
        self.entries += 1;
    }

    /// Bytes if it were finished now.
    pub fn len(&self) -> usize {
        self.bytes.len() + self.restarts.len() * 4 + TAIL_BYTES
    }

    /// Whether nothing was added.
    pub fn is_empty(&self) -> bool {
        self.entries == 0
    }

    /// Number of versions.
    pub fn entries(&self) -> usize {
        self.entries as usize
    }

    /// The key added last.
    pub fn last_key(&self) -> &[u8] {
        &self.last_key
    }

    /// The timestamp added last.
    pub fn last_timestamp(&self) -> Timestamp {
        self.last_timestamp
    }

    /// Gives the block's bytes to `take` and begins a new one.
    pub fn finish<T>(&mut self, take: impl FnOnce(&[u8]) -> T) -> T {
        for restart in &self.restarts {
            self.bytes.extend_from_slice(&restart.to_le_bytes());
        }
        let tail = Tail {
            base: U64::new(self.base),
            oldest: U64::new(self.oldest.0),
            newest: U64::new(self.newest.0),
            restarts: U32::new(self.restarts.len() as u32),
            entries: U32::new(self.entries),
            plain: U32::new(u32::from(self.plain)),
        };
        self.bytes.extend_from_slice(tail.as_bytes());
        let taken = take(&self.bytes);
        self.bytes.clear();
        self.restarts.clear();
        self.last_key.clear();
        (self.oldest, self.newest, self.plain) = (Timestamp::MAX, Timestamp::MIN, true);
        self.entries = 0;
        taken
    }
}
