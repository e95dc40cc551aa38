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

use super::varint;
use crate::base::time::Timestamp;
use crate::storage::lsm::head::{common_bytes, compare_start, head_of, partition_point};
use std::cmp::Ordering;
use std::rc::Rc;
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The most an entry adds to its key and value: four varints, a restart.
pub const ENTRY_OVERHEAD_BYTES_MAX: usize = 5 + 5 + 10 + 5 + 4;

/// So much of what all keys of a block begin with is kept beside it.
const START_BYTES: usize = 16;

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
        let mut block = Block {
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
            _ => Self::long_head(entries, &mut next).ok_or(Malformed("an entry's lengths end early"))?,
        };
        let value_start = next.checked_add(unshared).ok_or(Malformed("a key longer than its block"))?;
        let value_end = value_start.checked_add(value.saturating_sub(1)).filter(|&end| end <= self.entries_end);
        let value_end = value_end.ok_or(Malformed("an entry beyond its block"))?;
        let timestamp = Timestamp(self.base.wrapping_add(varint::unzigzag(delta) as u64));
        Ok(Head { shared, key_start: next, value_start, value_end, live: value > 0, timestamp })
    }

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

    /// The newest version of a key from `timestamp` back, without a cursor. The search begins at `restart` if that is known.
    pub(crate) fn find(
        &self,
        restart: Option<usize>,
        key: &[u8],
        timestamp: Timestamp,
    ) -> Result<Option<(Timestamp, Span, Spot)>, Malformed> {
        let restart = restart.map_or_else(|| self.restart_before(key, timestamp), Ok)?;
        let found = self.search(restart, key, timestamp)?.filter(|found| found.is_key);
        Ok(found.map(|Found { head, spot, .. }| (head.timestamp, head.span(), spot)))
    }

    /// The first entry at or after (key, timestamp), from a restart on. No key is put together.
    #[inline(always)]
    fn search(&self, restart: usize, key: &[u8], timestamp: Timestamp) -> Result<Option<Found>, Malformed> {
        let (mut at, mut passed) = (self.restart(restart), 0);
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
                    return Ok(Some(Found { at, head, spot: Spot { restart, passed }, is_key: order.is_eq() }));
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
    spot: Spot,
    is_key: bool,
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

/// Walks a block both ways. The key is put together in a buffer that is kept from block to block.
#[derive(Default)]
pub struct BlockCursor {
    block: Option<Rc<Block>>,
    /// Where the current entry begins, and the one after it.
    here: usize,
    next: usize,
    /// Where the last seek ended.
    spot: Spot,
    key: Vec<u8>,
    timestamp: Timestamp,
    value: Span,
    valid: bool,
    /// The entry's key is that of the entry before, in the direction walked.
    same_key: bool,
    /// For walking back: the entries from the restart up to the current one.
    trail: Vec<Step>,
    trail_keys: Vec<u8>,
    /// Memory for the key of the walk that finds them.
    spare_key: Vec<u8>,
}

/// An entry passed on the way to the current one.
#[derive(Clone, Copy)]
struct Step {
    here: usize,
    next: usize,
    key_start: usize,
    key_end: usize,
    timestamp: Timestamp,
    value: Span,
}

impl BlockCursor {
    /// Stands before the first entry of a block. The key last seen is kept, to tell whether the next is the same.
    pub fn enter(&mut self, block: Rc<Block>) {
        (self.here, self.next, self.valid) = (0, 0, false);
        self.trail.clear();
        self.block = Some(block);
    }

    /// Leaves the block, holding none.
    pub fn leave(&mut self) {
        self.block = None;
        self.valid = false;
    }

    /// Leaves the block, and reports this key and time until it enters another one.
    pub fn stand_at(&mut self, key: &[u8], timestamp: Timestamp) {
        self.leave();
        self.key.clear();
        self.key.extend_from_slice(key);
        self.timestamp = timestamp;
    }

    /// Whether it stands on the first entry of its block, and has not drained any.
    #[inline]
    pub fn is_at_first(&self) -> bool {
        self.here == 0 && self.valid && self.next == self.value.end as usize
    }

    /// Goes to the next entry; false behind the last.
    #[inline]
    pub fn advance(&mut self) -> Result<bool, Malformed> {
        let Some(block) = &self.block else { return Ok(false) };
        self.here = self.next;
        if self.here >= block.entries_end {
            self.valid = false;
            return Ok(false);
        }
        let head = block.head(self.here)?;
        let suffix = &block.bytes[head.key_start..head.value_start];
        if head.shared > 0 {
            if head.shared > self.key.len() || !self.valid {
                return Err(Malformed("a key shares more than there is"));
            }
            self.same_key = suffix.is_empty() && head.shared == self.key.len();
            if !self.same_key {
                self.key.truncate(head.shared);
                self.key.extend_from_slice(suffix);
            }
        } else {
            self.same_key = self.key == suffix;
            if !self.same_key {
                self.key.clear();
                self.key.extend_from_slice(suffix);
            }
        }
        self.timestamp = head.timestamp;
        self.value = head.span();
        self.next = head.value_end;
        self.valid = true;
        Ok(true)
    }

    /// Walks on over a plain block without putting keys together: gives the values behind the current entry, to the
    /// block's end or, once `wanted` were given, to the next restart. Afterwards the cursor's key is one passed before;
    /// `advance` goes on.
    pub fn drain<'a>(&'a mut self, wanted: usize, values: &mut Vec<&'a [u8]>) -> Result<(), Malformed> {
        let Some(block) = self.block.as_ref().filter(|block| block.plain) else { return Ok(()) };
        let (mut at, begin) = (self.next, values.len());
        let mut restart = block.restart_after(at);
        // A restart may lie a few entries behind the last one that is wanted.
        values.reserve(wanted.saturating_add(8).min(block.entries()).min(block.entries_end));
        while at < block.entries_end && values.len() - begin < wanted {
            let end = block.restart(restart);
            while at < end {
                let head = block.head(at)?;
                if !head.live {
                    return Err(Malformed("a tombstone in a plain block"));
                }
                at = head.value_end;
                values.push(&block.bytes[head.value_start..at]);
            }
            restart += 1;
        }
        self.next = at;
        Ok(())
    }

    /// Whether nothing of the block is left to walk over.
    pub fn is_at_end(&self) -> bool {
        self.block.as_ref().is_none_or(|block| self.next >= block.entries_end)
    }

    /// Goes to the first entry at or after (key, timestamp); false if there is none.
    #[inline]
    pub fn seek(&mut self, key: &[u8], timestamp: Timestamp) -> Result<bool, Malformed> {
        let Some(block) = &self.block else { return Ok(false) };
        let restart = block.restart_before(key, timestamp)?;
        self.seek_from(restart, key, timestamp)
    }

    /// The entry that the last seek has found.
    #[inline]
    pub fn spot(&self) -> Spot {
        self.spot
    }

    /// The same, if the restart of this number does not lie behind what is looked for.
    pub fn seek_from(&mut self, restart: usize, key: &[u8], timestamp: Timestamp) -> Result<bool, Malformed> {
        let Some(block) = &self.block else { return Ok(false) };
        self.key.clear();
        (self.here, self.next, self.valid) = (block.entries_end, block.entries_end, false);
        let Some(Found { at, head, spot, .. }) = block.search(restart, key, timestamp)? else { return Ok(false) };
        // With room for the keys that follow, so that the buffer is allocated once.
        self.key.reserve(head.shared + (head.value_start - head.key_start) + START_BYTES);
        self.key.extend_from_slice(&key[..head.shared]);
        self.key.extend_from_slice(&block.bytes[head.key_start..head.value_start]);
        (self.spot, self.same_key, self.timestamp, self.value) = (spot, false, head.timestamp, head.span());
        (self.here, self.next, self.valid) = (at, head.value_end, true);
        Ok(true)
    }

    /// Goes to the last entry before (key, timestamp), or without a key to the very last; false if there is none.
    pub fn seek_before(&mut self, before: Option<(&[u8], Timestamp)>) -> Result<bool, Malformed> {
        let Some(block) = self.block.clone() else { return Ok(false) };
        let restart = match before {
            Some((key, timestamp)) => block.restart_before(key, timestamp)?,
            None => block.restarts.len() - 1,
        };
        self.collect(&block, block.restart(restart), |cursor| match before {
            Some((key, timestamp)) => cursor.key.as_slice().cmp(key).then(timestamp.cmp(&cursor.timestamp)).is_lt(),
            None => true,
        })?;
        self.step_on_trail();
        Ok(self.valid)
    }

    /// Goes to the entry before; false if there is none.
    pub fn retreat(&mut self) -> Result<bool, Malformed> {
        let Some(block) = self.block.clone() else { return Ok(false) };
        if self.trail.is_empty() {
            let here = self.here;
            if here == 0 || !self.valid {
                self.valid = false;
                return Ok(false);
            }
            let key = std::mem::take(&mut self.key);
            // The first restart is at 0, so there is one before.
            self.collect(&block, block.restart(block.restart_after(here - 1) - 1), |cursor| cursor.here < here)?;
            self.key = key;
        }
        self.step_on_trail();
        Ok(self.valid)
    }

    /// Notes the entries from `start` on for which `wanted` holds.
    fn collect(&mut self, block: &Rc<Block>, start: usize, wanted: impl Fn(&Self) -> bool) -> Result<(), Malformed> {
        let key = std::mem::take(&mut self.spare_key);
        let mut walker = BlockCursor { block: Some(block.clone()), next: start, key, ..BlockCursor::default() };
        self.trail.clear();
        self.trail_keys.clear();
        while walker.advance()? && wanted(&walker) {
            let key_start = self.trail_keys.len();
            self.trail_keys.extend_from_slice(&walker.key);
            self.trail.push(Step {
                here: walker.here,
                next: walker.next,
                key_start,
                key_end: self.trail_keys.len(),
                timestamp: walker.timestamp,
                value: walker.value,
            });
        }
        self.spare_key = walker.key;
        Ok(())
    }

    fn step_on_trail(&mut self) {
        let Some(step) = self.trail.pop() else {
            self.valid = false;
            return;
        };
        let key = &self.trail_keys[step.key_start..step.key_end];
        self.same_key = self.key == key;
        self.key.clear();
        self.key.extend_from_slice(key);
        (self.here, self.next) = (step.here, step.next);
        (self.timestamp, self.value, self.valid) = (step.timestamp, step.value, true);
    }

    /// Whether the cursor stands on an entry.
    #[inline]
    pub fn is_valid(&self) -> bool {
        self.valid
    }

    /// The current entry's key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.key
    }

    /// Whether the current key is that of the entry walked over before.
    #[inline]
    pub fn same_key(&self) -> bool {
        self.same_key
    }

    /// The current entry's timestamp.
    #[inline]
    pub fn timestamp(&self) -> Timestamp {
        self.timestamp
    }

    /// Where the current entry's value lies.
    #[inline]
    pub fn span(&self) -> Span {
        self.value
    }

    /// The current entry's value; `None` for a tombstone.
    #[inline]
    pub fn value(&self) -> Option<&[u8]> {
        let block = self.block.as_ref()?;
        self.value.live.then(|| block.slice(self.value.start, self.value.end))
    }

    /// The block walked.
    pub fn block(&self) -> Option<&Rc<Block>> {
        self.block.as_ref()
    }
}
