//! A block: sorted versions, prefix-compressed, with places to start reading from.
//!
//! ```text
//! entry*   restart*   tail
//!
//! entry    shared      varint   bytes of the key that are the same as in the entry before
//!          unshared    varint   bytes of the key that follow here
//!          timestamp   varint   zigzag difference to the tail's timestamp
//!          value       varint   length plus one; 0 is a tombstone
//!          key suffix, value
//! restart  u32         where an entry with shared = 0 begins, ascending; the first is 0
//! tail     u64         a timestamp (the first entry's)
//!          u64         the oldest timestamp of any entry
//!          u64         the newest one
//!          u32         number of restarts
//!          u32         number of entries
//!          u32         1 if every entry has a key of its own and a value (the block is *plain*), or 0
//! ```
//!
//! Numbers are little-endian. Index blocks are the same with a table's parts as values. Compression and checksums are
//! around it (see `format`); a block that got here passed its checksum, and is still never trusted: whatever does not add
//! up gives `Malformed`.
//!
//! Invariants: keys ascend, versions of a key descend by timestamp.

mod cursor;

pub use cursor::BlockCursor;

use super::varint;
use crate::base::time::Timestamp;
use crate::storage::lsm::head::{common_bytes, compare_start, head_of, partition_point};
use crate::storage::lsm::preload;
use std::cmp::Ordering;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The most an entry adds to its key and value: four varints, a restart.
pub const ENTRY_OVERHEAD_BYTES_MAX: usize = 5 + 5 + 10 + 5 + 4;

/// So much of what all keys of a block begin with is kept beside it.
const START_BYTES: usize = 16;
/// Longer entries are not preloaded: a search would skip most of their bytes.
const PRELOADED_ENTRY_BYTES_MAX: usize = 384;
/// The entries that a search preloads if it does not know how many it will pass.
const USUAL_RESTART_INTERVAL: usize = 4;

/// Contents that pass their checksum and yet make no sense.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed(pub &'static str);

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(super) struct Tail {
    pub base: U64,
    pub oldest: U64,
    pub newest: U64,
    pub restarts: U32,
    pub entries: U32,
    pub plain: U32,
}

/// A block's contents, checked as far as that is cheap.
pub struct Block {
    bytes: Box<[u8]>,
    /// Where the entries end and the restarts begin.
    entries_end: usize,
    /// A search reads these, which lie side by side, and not keys all over the block.
    restarts: Box<[Restart]>,
    /// What the keys of all restarts begin with is so long.
    shared_bytes: usize,
    /// The first of those bytes.
    start: [u8; START_BYTES],
    base: u64,
    oldest: Timestamp,
    newest: Timestamp,
    plain: bool,
    entries: u32,
    /// The mean length of an entry, or 0 if they are not preloaded.
    preload_bytes: u16,
}

/// A place to start reading from.
#[derive(Clone, Copy)]
struct Restart {
    /// Four bytes of its key, from `Block::shared_bytes` on, as a number that orders like them.
    head: u32,
    /// Where its entry begins.
    at: u32,
}

/// The bytes of a key that tell restarts apart.
#[inline]
fn short_head_of(key: &[u8], skip: usize) -> u32 {
    (head_of(key, skip) >> 32) as u32
}

impl Block {
    /// Takes over uncompressed contents.
    pub fn new(bytes: Box<[u8]>) -> Result<Block, Malformed> {
        let Ok((rest, tail)) = Tail::read_from_suffix(&bytes) else { return Err(Malformed("too short")) };
        let restarts = tail.restarts.get() as usize;
        let Some(entries_end) = restarts.checked_mul(4).and_then(|len| rest.len().checked_sub(len)) else {
            return Err(Malformed("more restarts than bytes"));
        };
        if restarts == 0 {
            return Err(Malformed("no restarts"));
        }
        let restarts: Box<[Restart]> = rest[entries_end..]
            .as_chunks()
            .0
            .iter()
            .map(|at| Restart { head: 0, at: u32::from_le_bytes(*at) })
            .collect();
        let is_sorted = restarts.is_sorted_by(|before, after| before.at < after.at);
        if !is_sorted || restarts[0].at != 0 || restarts[restarts.len() - 1].at as usize >= entries_end {
            return Err(Malformed("restarts out of order"));
        }
        let entry_bytes = entries_end.div_ceil(tail.entries.get().max(1) as usize);
        let mut block = Block {
            preload_bytes: if entry_bytes <= PRELOADED_ENTRY_BYTES_MAX { entry_bytes as u16 } else { 0 },
            entries_end,
            restarts,
            shared_bytes: 0,
            start: [0; START_BYTES],
            base: tail.base.get(),
            oldest: Timestamp(tail.oldest.get()),
            newest: Timestamp(tail.newest.get()),
            plain: tail.plain.get() == 1,
            entries: tail.entries.get(),
            bytes,
        };
        block.find_heads()?;
        Ok(block)
    }

    /// Notes what the keys of all restarts begin with, and what follows that in each.
    fn find_heads(&mut self) -> Result<(), Malformed> {
        let (first, last) = (self.restart_key(0)?.0, self.restart_key(self.restarts.len() - 1)?.0);
        let shared_bytes = common_bytes(first, last);
        let kept = shared_bytes.min(START_BYTES);
        let mut start = [0; START_BYTES];
        start[..kept].copy_from_slice(&first[..kept]);
        (self.shared_bytes, self.start) = (shared_bytes, start);
        for index in 0..self.restarts.len() {
            self.restarts[index].head = short_head_of(self.restart_key(index)?.0, shared_bytes);
        }
        Ok(())
    }

    /// Memory held.
    pub fn bytes(&self) -> usize {
        self.bytes.len() + size_of_val(&*self.restarts) + size_of::<Block>()
    }

    /// What [`Block::new`] was given.
    pub(crate) fn contents(&self) -> &[u8] {
        &self.bytes
    }

    /// If every entry has a key of its own and a value: the oldest and the newest timestamp.
    #[inline]
    pub fn plain_times(&self) -> Option<(Timestamp, Timestamp)> {
        self.plain.then_some((self.oldest, self.newest))
    }

    /// The number of its entries.
    pub fn entries(&self) -> usize {
        self.entries as usize
    }

    /// Appends the values of all entries of a plain block.
    pub fn plain_values<'a>(&'a self, values: &mut Vec<&'a [u8]>) -> Result<(), Malformed> {
        let (mut at, before) = (0, values.len());
        while at < self.entries_end {
            let head = self.head(at)?;
            if !head.live {
                return Err(Malformed("a tombstone in a plain block"));
            }
            at = head.value_end;
            values.push(&self.bytes[head.value_start..at]);
        }
        if values.len() - before == self.entries() { Ok(()) } else { Err(Malformed("a wrong number of entries")) }
    }

    /// Part of the contents, as a cursor named it.
    #[inline]
    pub fn slice(&self, start: u32, end: u32) -> &[u8] {
        self.bytes.get(start as usize..end as usize).unwrap_or_default()
    }

    /// Where the entry of a restart begins; where all end if there is none of this number.
    #[inline]
    fn restart(&self, index: usize) -> usize {
        self.restarts.get(index).map_or(self.entries_end, |restart| restart.at as usize)
    }

    /// The number of the first restart behind `at`; one too many if there is none.
    fn restart_after(&self, at: usize) -> usize {
        self.restarts.partition_point(|restart| restart.at as usize <= at)
    }

    /// Reads an entry's head at `at`.
    #[inline(always)]
    fn head(&self, at: usize) -> Result<Head, Malformed> {
        let entries = &self.bytes[..self.entries_end];
        let mut next = at;
        let (shared, unshared, delta, value) = match entries.get(at..at + 4) {
            Some(&[shared, unshared, delta, value]) if (shared | unshared | delta | value) < 0x80 => {
                next += 4;
                (shared as usize, unshared as usize, u64::from(delta), value as usize)
            }
            // Values of 128 bytes to 16 KiB.
            Some(&[shared, unshared, delta, low])
                if (shared | unshared | delta) < 0x80
                    && entries.get(at + 4).is_some_and(|high| (1..0x80).contains(high)) =>
            {
                next += 5;
                let value = usize::from(low & 0x7f) | (usize::from(entries[at + 4]) << 7);
                (shared as usize, unshared as usize, u64::from(delta), value)
            }
            // Rows that were written at different times.
            Some(&[shared, unshared, ..]) if (shared | unshared) < 0x80 => {
                next += 2;
                let rest = varint::read(entries, &mut next).zip(varint::read(entries, &mut next));
                let (delta, value) = rest.ok_or(Malformed("an entry's lengths end early"))?;
                (shared as usize, unshared as usize, delta, usize::try_from(value).unwrap_or(usize::MAX))
            }
            _ => Self::long_head(entries, &mut next).ok_or(Malformed("an entry's lengths end early"))?,
        };
        let value_start = next.checked_add(unshared).ok_or(Malformed("a key longer than its block"))?;
        let value_end = value_start.checked_add(value.saturating_sub(1)).filter(|&end| end <= self.entries_end);
        let value_end = value_end.ok_or(Malformed("an entry beyond its block"))?;
        let timestamp = Timestamp(self.base.wrapping_add(varint::unzigzag(delta) as u64));
        Ok(Head { shared, key_start: next, value_start, value_end, live: value > 0, timestamp })
    }

    #[cold]
    fn long_head(entries: &[u8], at: &mut usize) -> Option<(usize, usize, u64, usize)> {
        let shared = usize::try_from(varint::read(entries, at)?).ok()?;
        let unshared = usize::try_from(varint::read(entries, at)?).ok()?;
        let delta = varint::read(entries, at)?;
        Some((shared, unshared, delta, usize::try_from(varint::read(entries, at)?).ok()?))
    }

    /// The key and the time of the entry at a restart.
    #[inline]
    fn restart_key(&self, index: usize) -> Result<(&[u8], Timestamp), Malformed> {
        let head = self.head(self.restart(index))?;
        if head.shared != 0 {
            return Err(Malformed("a restart with a shortened key"));
        }
        Ok((&self.bytes[head.key_start..head.value_start], head.timestamp))
    }

    /// The last restart whose entry is before (key, timestamp), or the first one.
    #[inline]
    fn restart_before(&self, key: &[u8], timestamp: Timestamp) -> Result<usize, Malformed> {
        let shared = match self.start.get(..self.shared_bytes) {
            Some(shared) => shared,
            None => &self.restart_key(0)?.0[..self.shared_bytes],
        };
        match compare_start(key, shared) {
            Ordering::Less => return Ok(0),
            Ordering::Greater => return Ok(self.restarts.len() - 1),
            Ordering::Equal => {}
        }
        let head = short_head_of(key, self.shared_bytes);
        // All of them could be read when the heads were found.
        let is_before =
            |restart| self.restart_key(restart).is_ok_and(|(here, at)| here.cmp(key).then(timestamp.cmp(&at)).is_lt());
        let before = partition_point(&self.restarts, |restart| restart.head.cmp(&head), is_before);
        Ok(before.saturating_sub(1))
    }

    /// Brings about so many entries from `at` on into the processor's cache. A walk would wait for one after the other.
    #[inline]
    pub(crate) fn preload(&self, at: usize, entries: usize) {
        let end = self.entries_end.min(at + entries * usize::from(self.preload_bytes));
        preload::bytes(self.bytes.get(at..end).unwrap_or_default());
    }

    /// The route to an entry.
    #[inline]
    pub(crate) fn route(&self, Spot { restart, passed }: Spot) -> Route {
        Route { start: self.restart(restart), passed }
    }

    /// The newest version of a key from `timestamp` back, without a cursor.
    pub(crate) fn find(&self, key: &[u8], timestamp: Timestamp) -> Result<Option<(Timestamp, Span, Route)>, Malformed> {
        let start = self.restart(self.restart_before(key, timestamp)?);
        self.preload(start, USUAL_RESTART_INTERVAL);
        let found = self.search(start, key, timestamp)?.filter(|found| found.is_key);
        Ok(found.map(|Found { head, passed, .. }| (head.timestamp, head.span(), Route { start, passed })))
    }

    /// The same, if that version is at the end of a route.
    pub(crate) fn find_along(&self, route: Route, key: &[u8], timestamp: Timestamp) -> Option<(Timestamp, Span)> {
        self.preload(route.start, route.passed + 1);
        let Found { head, passed, is_key, .. } = self.search(route.start, key, timestamp).ok()??;
        (is_key && passed == route.passed).then(|| (head.timestamp, head.span()))
    }

    /// The first entry at or after (key, timestamp), from the restart at `start` on. No key is put together.
    #[inline(always)]
    fn search(&self, start: usize, key: &[u8], timestamp: Timestamp) -> Result<Option<Found>, Malformed> {
        let (mut at, mut passed) = (start, 0);
        // Of the entry before: the length of its key, and how much of that is as in the key looked for.
        let (mut before_bytes, mut common) = (0, 0);
        while at < self.entries_end {
            let head = self.head(at)?;
            if head.shared > before_bytes {
                return Err(Malformed("a key shares more than there is"));
            }
            before_bytes = head.shared + (head.value_start - head.key_start);
            // An entry that shares more with the one before than the key does lies before the key as well.
            if head.shared <= common {
                let (suffix, rest) = (&self.bytes[head.key_start..head.value_start], &key[head.shared..]);
                let equal = common_bytes(suffix, rest);
                let order = suffix.get(equal).cmp(&rest.get(equal));
                if order.is_gt() || order.is_eq() && head.timestamp <= timestamp {
                    return Ok(Some(Found { at, head, passed, is_key: order.is_eq() }));
                }
                common = head.shared + equal;
            }
            (at, passed) = (head.value_end, passed + 1);
        }
        Ok(None)
    }
}

struct Head {
    shared: usize,
    key_start: usize,
    value_start: usize,
    value_end: usize,
    live: bool,
    timestamp: Timestamp,
}

impl Head {
    #[inline]
    fn span(&self) -> Span {
        Span { start: self.value_start as u32, end: self.value_end as u32, live: self.live }
    }
}

/// Where a search has ended.
struct Found {
    at: usize,
    head: Head,
    passed: usize,
    is_key: bool,
}

/// A [`Spot`] that can be reached without reading the block's restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Route {
    /// Where the restart's entry begins.
    pub start: usize,
    pub passed: usize,
}

/// An entry of a block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Spot {
    /// Number of the restart that a search for the entry begins from.
    pub restart: usize,
    /// How many entries it passes on the way.
    pub passed: usize,
}

/// Where a version's value lies in its block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Span {
    pub start: u32,
    pub end: u32,
    /// False for a tombstone.
    pub live: bool,
}
