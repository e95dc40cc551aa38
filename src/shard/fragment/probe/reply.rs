//! Builds the reply to a probe from the entries that it finds, and reads their rows.

use super::{Halt, Layout, is_page, unread};
use crate::{
    base::{limits::BATCH_BYTES, row::long::Unread, time::Timestamp},
    error::Result,
    fragment::{
        entries::RowKeys,
        owner::{Fragments, TabletContext},
        position::Part,
    },
    rpc::{
        calls::Probe,
        probe::{Entry, HAS_ROW, KEEPS_SHORT_VALUES, LACKS_ROW, VERSIONS_BYTES, entry_bytes, push_columns, push_entry},
    },
    storage::lsm::ValueRef,
    txn::{Look, ReadView},
};

/// Room for most replies.
const BYTES_USUAL: usize = 1000;
/// A longer reply grows at once to the size that its limit suggests, up to this one.
const BYTES_EXPECTED_MAX: usize = 32 << 10;

/// The entries so far. One without any has allocated nothing.
pub(super) struct Reply<'a> {
    layout: Layout<'a>,
    call: &'a Probe,
    must_be_latest: bool,
    row_keys: Option<RowKeys>,
    /// Of the rows that index entries point to.
    unread: Unread,
    bytes: Vec<u8>,
    /// How many more entries it takes.
    room: u32,
    /// The entries that were offered, also those at other positions.
    pub seen: usize,
}

impl<'a> Reply<'a> {
    #[inline]
    pub fn new(layout: Layout<'a>, call: &'a Probe, must_be_latest: bool) -> Reply<'a> {
        let unread = if call.wants_rows { unread(call) } else { Unread::default() };
        Reply { layout, call, must_be_latest, unread, row_keys: None, bytes: Vec::new(), room: call.limit, seen: 0 }
    }

    #[inline]
    pub fn is_full(&self) -> bool {
        self.room == 0
    }

    /// Adds an entry, unless it is at another position. After [`Halt::Waits`] that takes [`Reply::await_row`].
    #[inline]
    pub fn add(&mut self, part: &Part, entry: Entry<'_>, at: Timestamp) -> Result<(), Halt> {
        self.seen += 1;
        if !part.has(self.layout.entries, self.layout.table, entry.0) {
            return Ok(());
        }
        self.room -= 1;
        if self.bytes.capacity() == 0 {
            // A page is usually filled, so it need not begin small and grow.
            let expected = if is_page(self.call) { self.expected_bytes(entry) } else { 0 };
            self.bytes = Vec::with_capacity(expected.max(BYTES_USUAL));
        }
        if self.call.wants_versions {
            push_entry(entry, &at.0.to_le_bytes(), &mut self.bytes);
            self.room = if self.bytes.len() < VERSIONS_BYTES { self.room } else { 0 };
            Ok(())
        } else if self.call.wants_rows {
            self.add_row(&part.tablet, entry)
        } else {
            self.add_plain(entry)
        }
    }

    /// Those of this entry and of the rest up to the limit, if they are like it.
    #[inline]
    fn expected_bytes(&self, entry: Entry<'_>) -> usize {
        entry_bytes(entry).saturating_mul(self.room as usize + 1).min(BYTES_EXPECTED_MAX)
    }

    #[inline(always)]
    fn add_plain(&mut self, entry: Entry<'_>) -> Result<(), Halt> {
        let bytes = entry_bytes(entry);
        if self.bytes.capacity() - self.bytes.len() < bytes {
            self.bytes.reserve(self.expected_bytes(entry));
        }
        match self.call.columns {
            0 | KEEPS_SHORT_VALUES.. => push(entry, &[], &mut self.bytes),
            _ if self.bytes.len() + bytes > BATCH_BYTES => Err(Halt::GivesUp),
            columns => push_columns(entry, columns, &mut self.bytes).ok_or(Halt::Failed),
        }
    }

    fn add_row(&mut self, tablet: &TabletContext, entry: Entry<'_>) -> Result<(), Halt> {
        let (Layout { table, rows, .. }, Probe { view, index, .. }) = (self.layout, self.call);
        let row_keys = match &mut self.row_keys {
            Some(row_keys) => row_keys,
            none => none.insert(RowKeys::new(table, *index)?),
        };
        let (transactions, is_global) = (&tablet.transactions, row_keys.is_global());
        let (home, key) = row_keys.of_entry(table, rows, tablet.id, entry.0, entry.1)?;
        // Only the ownership row tells where the row was at the snapshot, and whether it has left since the partition map was read.
        let (must_be_latest, owns) =
            (self.must_be_latest, |at: &ReadView| matches!(transactions.try_check_read(at, key), Ok(true)));
        let is_here = || home == tablet.id && owns(view) && (!must_be_latest || owns(&ReadView::at(Timestamp::MAX)));
        let suffix: &[u8] = if is_global { &[HAS_ROW] } else { &[] };
        let mut add = |row: &[u8]| push((entry.0, row), suffix, &mut self.bytes);
        let added = if is_global && !is_here() {
            None
        } else if self.must_be_latest {
            let row = transactions.look_version(&ReadView::at(Timestamp::MAX), key, self.unread)?;
            row.map(|row| add(&unchanged(row, view)?))
        } else {
            match transactions.look_columns(view, key, self.unread, add)? {
                // The general plan reports an entry without a row.
                Look::Value(added) | Look::Own(added) => Some(added.unwrap_or(Err(Halt::GivesUp))),
                Look::Wait(_) | Look::Read => None,
            }
        };
        match added {
            Some(added) => added,
            // The caller reads all such rows at the same time.
            None if is_global => push(entry, &[LACKS_ROW], &mut self.bytes),
            None => Err(Halt::Waits),
        }
    }

    /// Adds an entry of a local index whose row is on the disk, or is being committed.
    pub async fn await_row(&mut self, tablet: &TabletContext, entry: Entry<'_>) -> Result<(), Halt> {
        let (row_keys, view) = (self.row_keys.as_mut().ok_or(Halt::Failed)?, &self.call.view);
        let (_, key) = row_keys.of_entry(self.layout.table, self.layout.rows, tablet.id, entry.0, entry.1)?;
        let mut add = |row: &[u8]| push((entry.0, row), &[], &mut self.bytes);
        if self.must_be_latest {
            let row = tablet.transactions.get_version(&ReadView::at(Timestamp::MAX), key, self.unread).await?;
            return add(&unchanged(row, view)?);
        }
        tablet.transactions.get_columns(view, key, self.unread, add).await?.unwrap_or(Err(Halt::GivesUp))
    }

    /// The bytes of the reply. The read of a query counts as a fragment.
    #[inline]
    pub fn finish(self, fragments: &Fragments) -> Vec<u8> {
        if !self.call.wants_versions {
            fragments.router().traffic().scanned_rows.add(self.seen as u64);
            fragments.0.started.update(|count| count + 1);
        }
        self.bytes
    }
}

/// The latest version of a row, if it is that of the snapshot too.
fn unchanged(row: Option<ValueRef>, view: &ReadView) -> Result<ValueRef, Halt> {
    row.filter(|row| row.timestamp() <= view.snapshot).ok_or(Halt::Changed)
}

#[inline(always)]
fn push(entry: Entry<'_>, suffix: &[u8], bytes: &mut Vec<u8>) -> Result<(), Halt> {
    if bytes.len() + entry.0.len() + entry.1.len() > BATCH_BYTES {
        return Err(Halt::GivesUp);
    }
    push_entry(entry, suffix, bytes);
    Ok(())
}
