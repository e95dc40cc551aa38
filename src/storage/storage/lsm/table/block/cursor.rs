//! The cursor over the entries of one block.

use super::{Block, Found, Malformed, START_BYTES, Span, Spot};
use crate::base::time::Timestamp;
use std::rc::Rc;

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

    /// Bytes of the buffers that it keeps from block to block.
    pub(crate) fn buffer_bytes(&self) -> usize {
        self.key.capacity() + self.trail_keys.capacity() + self.spare_key.capacity()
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
        block.preload(at, wanted.min(block.entries()));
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

    /// Lets the next step pass the older versions of the current key in this block. It searches the restarts, and so reads the
    /// heads of two restart intervals at most.
    #[inline]
    pub fn pass_versions(&mut self) -> Result<(), Malformed> {
        let Some(block) = self.block.as_ref().filter(|block| !block.plain) else { return Ok(()) };
        while self.next < block.entries_end {
            let head = block.head(self.next)?;
            if self.key.get(head.shared..) != Some(&block.bytes[head.key_start..head.value_start]) {
                break;
            }
            let last_restart = match head.shared {
                0 => block.restart(block.restart_before(&self.key, Timestamp::MIN)?),
                _ => 0,
            };
            self.next = head.value_end.max(last_restart);
        }
        Ok(())
    }

    /// Backward: false if the entry before is known to have another key.
    #[inline]
    pub fn may_have_newer(&self) -> bool {
        self.trail.last().is_none_or(|step| self.trail_keys[step.key_start..step.key_end] == self.key)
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
        let Some(Found { at, head, passed, .. }) = block.search(block.restart(restart), key, timestamp)? else {
            return Ok(false);
        };
        let spot = Spot { restart, passed };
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
