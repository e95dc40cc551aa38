//! Reads ahead along a chain of primary keys whose rows lie on other cores.
//!
//! Each link needs the row before it, so a chain would take one round trip for each. But rows that refer to each other were often
//! inserted together, and have neighbouring keys. So a long chain fetches a row together with those that follow it, for as long as
//! it goes on to use them. All are read at the query's view, and only those that are used count as reads of the transaction.

use super::{
    Run,
    probes::{Probes, ask},
};
use crate::{
    base::{boxed::boxed, ids::TabletId, key::PREFIX_BYTES, limits::BATCH_BYTES},
    rpc::probe::{entries, push_range},
    sql::{
        execute::memory::{Budget, Held},
        program::read::Source,
    },
};
use std::collections::BTreeMap;

/// Rows that are read singly at first, and after a window that has not paid. That doubles each time.
const PAUSE_MIN: u32 = 16;
const PAUSE_MAX: u32 = 4096;
/// Rows of a tablet's first window, and the most that this grows to.
const WINDOW_ROWS_MIN: usize = 16;
const WINDOW_ROWS_MAX: usize = 128;
/// A window pays if one in so many of its rows is used.
const ROWS_PER_USE_MAX: usize = 8;

/// What one join has read ahead.
pub(super) struct Neighbours {
    windows: BTreeMap<TabletId, Window>,
    /// The memory of all windows. At most [`BATCH_BYTES`].
    held: Held,
    /// The last key that no window had. It tells the direction of the chain.
    missed: Vec<u8>,
    /// Rows that are still to be read singly, and the length of the next pause.
    pause: u32,
    next_pause: u32,
}

/// Consecutive rows of a tablet.
struct Window {
    /// Keys and values, in ascending order.
    rows: Vec<(Vec<u8>, Vec<u8>)>,
    bytes: usize,
    uses: usize,
}

impl Neighbours {
    pub fn new(budget: &Budget) -> Neighbours {
        Neighbours {
            windows: BTreeMap::new(),
            held: budget.hold(0),
            missed: Vec::new(),
            pause: PAUSE_MIN,
            next_pause: PAUSE_MIN,
        }
    }

    /// The row with a key. After `None` the caller has to read it by itself.
    pub async fn row(&mut self, run: &Run<'_>, source: &Source, (tablet, key): (TabletId, &[u8])) -> Option<&[u8]> {
        let router = run.shard.router();
        if router.local_core(tablet) == Some(router.core()) {
            return None;
        }
        let mut place = self.windows.get(&tablet).and_then(|window| window.find(key));
        if place.is_none() {
            let reverse = key < &self.missed[..];
            self.missed.clear();
            self.missed.extend_from_slice(key);
            let rows = self.next_window_rows(tablet)?;
            let window = boxed(Window::read(run, source, (tablet, key), (rows, reverse))).await;
            let Some(window) = window.filter(|window| self.held.bytes() + window.bytes <= BATCH_BYTES) else {
                self.begin_pause();
                return None;
            };
            place = window.find(key);
            self.held.change(self.held.bytes() + window.bytes);
            self.windows.insert(tablet, window);
        }
        let (place, window) = place.zip(self.windows.get_mut(&tablet))?;
        window.uses += 1;
        Some(&window.rows[place].1)
    }

    /// Drops the window of a tablet, and gives the size of the next one unless there is a pause.
    fn next_window_rows(&mut self, tablet: TabletId) -> Option<usize> {
        if self.pause > 0 {
            self.pause -= 1;
            return None;
        }
        let Some(last) = self.windows.remove(&tablet) else { return Some(WINDOW_ROWS_MIN) };
        self.held.change(self.held.bytes() - last.bytes);
        // Its first row would have been read anyway.
        if last.uses < 2 || last.uses * ROWS_PER_USE_MAX < last.rows.len() {
            self.begin_pause();
            return None;
        }
        let has_room = 4 * last.bytes * (self.windows.len() + 1) <= BATCH_BYTES;
        Some(if has_room { 2 * last.rows.len() } else { last.rows.len() }.min(WINDOW_ROWS_MAX))
    }

    fn begin_pause(&mut self) {
        (self.pause, self.next_pause) = (self.next_pause, PAUSE_MAX.min(2 * self.next_pause));
        self.windows.clear();
        self.held.change(0);
    }
}

impl Window {
    /// The first rows from a key on. It reports no error, since the read of that key will.
    async fn read(
        run: &Run<'_>,
        source: &Source,
        (tablet, key): (TabletId, &[u8]),
        (count, reverse): (usize, bool),
    ) -> Option<Window> {
        let (table, columns) = (&*source.table, key.get(PREFIX_BYTES..)?);
        let mut probes = Probes::new(run, source, count).ok()?;
        // Other cores do not know a temporary table, and each bucket would take a cursor.
        if table.id.is_temporary() || probes.layout.entries.partitioner().buckets() > 1 {
            return None;
        }
        let (start, end) =
            if reverse { (Vec::new(), Some([columns, &[0]].concat())) } else { (columns.to_vec(), None) };
        probes.add_tablet(tablet);
        probes.call.reverse = reverse;
        push_range(&start, end.as_deref(), &mut probes.call.ranges);
        let reply = ask(run, probes.layout, None, probes.call).await.ok()?;
        let mut rows = Vec::from_iter(entries(&reply).map(|(key, row)| (key.to_vec(), row.to_vec())));
        if reverse {
            rows.reverse();
        }
        Some(Window { bytes: reply.len() + size_of_val(&rows[..]), rows, uses: 0 })
    }

    fn find(&self, key: &[u8]) -> Option<usize> {
        self.rows.binary_search_by(|(own, _)| own[..].cmp(key)).ok()
    }
}
