//! Many new versions of one time on their way into the tree past the log: a *bulk*.
//!
//! It is filled with packs, which are kept where they lie; then sorted, put in order, checked against what the tree holds,
//! and installed: from then on it is a memtable that takes no more writes, and the flush task turns it into tables. Nothing
//! of it is in the log, so who installed it waits for [`Lsm::saved`] before anybody may rely on it; after a crash before that
//! it never was, or is a provisional version of a transaction that is gone. A replicated tree logs its files instead (`ingest.rs`).
//!
//! It decides nothing about conflicts: the owner is shown the newest version of each key that the tree knows.
//!
//! A bulk gets its version last and in one step, so that it can be later than all that was written meanwhile (`order.rs`).
//!
//! Invariants: the version of a bulk is provisional and registered when it is installed; between the last look at the tree
//! ([`Lsm::look_again`]) and [`Lsm::install`] nothing waits. Whatever takes time in proportion to a bulk's rows is done
//! before, in small steps: others have work on this core as well.

use super::Newest;
use super::arena::{Mark, Place};
use super::conflicts::sees_table;
use super::engine::Engine;
use super::head::{common_bytes, head_of};
use super::ingest::Sstable;
use super::lookup::{self, Held, Lookup};
use super::memtable::Memtable;
use super::retention::{Resolution, View};
use super::run::{Reading, RunCursor, Walk};
use super::tree::Builder;
use super::version::{Sealed, Snapshot};
use super::{Lsm, file::Table};
use crate::base::ids::StorageId;
use crate::base::key::{self, PREFIX_BYTES};
use crate::base::pack::{self, Pack};
use crate::base::time::Timestamp;
use crate::env::Env;
use crate::error::{Error, Result};
use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::rc::{Rc, Weak};

/// Keys handled between two chances for others.
const STEP_KEYS: usize = 64;
/// Rows sorted at once. Longer lists are merged of these.
const RUN_ROWS: usize = 1024;
/// Versions written since the last look that are compared with a bulk at once.
const NEW_ENTRIES_MAX: usize = 512;
/// What a row takes beside its bytes, until it is in tables.
const ROW_BYTES: usize = size_of::<Row>() + 8;

/// The writes of a load, from their arrival to their installation.
#[derive(Default)]
pub struct Bulk {
    memtable: Rc<Memtable>,
    is_arranged: bool,
    /// Its files, if they were built for its present version.
    pub(super) sstables: Vec<Sstable>,
    /// By the prefix of the keys: each partition of an index by itself, as sorted loads are sorted within these.
    groups: BTreeMap<u64, Group>,
    rows: usize,
    /// In bytes, with its key.
    pub longest_entry: usize,
}

#[derive(Default)]
struct Group {
    rows: Vec<Row>,
    unsorted: bool,
    has_inserts: bool,
}

#[derive(Clone, Copy)]
struct Row {
    place: Place,
    /// Of the statement's input; 0 if that is not known.
    number: u32,
    insert: bool,
}

/// One write of a bulk, as its owner is shown it.
#[derive(Clone, Copy, Debug)]
pub struct BulkRow<'a> {
    pub key: &'a [u8],
    /// Nothing may live at the key.
    pub insert: bool,
    /// The row of the statement's input that it comes from; 0 if that is not known.
    pub number: u32,
}

/// A bulk that was installed. It holds no memory: that is free as soon as the bulk is in tables.
#[derive(Clone)]
pub struct Installed(Weak<Memtable>);

/// The tree as it was when a bulk was compared with it.
pub struct Look {
    snapshot: Rc<Snapshot>,
    /// The end of the active memtable, and the number of its versions, then.
    end: Mark,
    entries: usize,
}

impl Look {
    fn at(snapshot: Rc<Snapshot>) -> Look {
        let active = &snapshot.active;
        Look { end: active.end(), entries: active.len(), snapshot }
    }

    /// The memtables that were written since, each from where that begins, and about how many versions it is; `None` if
    /// some of it is in tables already, or a range of keys was deleted.
    fn newer(&self, now: &Snapshot) -> Option<(Vec<(Rc<Memtable>, Mark)>, usize)> {
        if now.deleted.last() > self.snapshot.deleted.last() {
            return None;
        }
        let (mut newer, mut entries) = (Vec::new(), 0);
        for memtable in now.memtables() {
            if Rc::ptr_eq(memtable, &self.snapshot.active) {
                newer.push((memtable.clone(), self.end));
                return Some((newer, entries + memtable.len() - self.entries));
            }
            newer.push((memtable.clone(), Mark::default()));
            entries += memtable.len();
        }
        None
    }
}

impl Bulk {
    /// The version of its writes, once it has one.
    pub fn version(&self) -> Option<Timestamp> {
        self.memtable.bulk()
    }

    /// Gives its writes a version, or another one.
    pub fn set_version(&mut self, at: Timestamp) {
        self.memtable.set_bulk(at);
        self.sstables.clear();
    }

    pub(super) fn memtable(&self) -> &Rc<Memtable> {
        &self.memtable
    }

    /// Its writes. Those of one key keep their order.
    pub fn entries(&self) -> impl Iterator<Item = pack::Entry<'_>> {
        self.groups.values().flat_map(|group| &group.rows).map(|row| {
            let entry = self.memtable.entry(row.place);
            pack::Entry { key: entry.key, value: entry.value, insert: row.insert, row: row.number.into() }
        })
    }

    /// The same as a pack again.
    pub fn to_pack(&self) -> Pack {
        let mut pack = Pack::with_capacity(self.memtable.bytes());
        self.entries().for_each(|entry| pack.push(entry.key, entry.value, entry.insert, entry.row));
        pack
    }

    /// Number of rows.
    pub fn rows(&self) -> usize {
        self.rows
    }

    /// Memory in use.
    pub fn bytes(&self) -> usize {
        self.memtable.bytes() + self.rows * ROW_BYTES
    }

    /// Takes a pack's writes in.
    pub fn take(&mut self, pack: Pack) -> Result<()> {
        if self.is_arranged {
            return Err(Error::internal("a pack for a bulk that was arranged"));
        }
        let entries = pack.len();
        let mut bytes = pack.into_bytes();
        let mut places = Vec::with_capacity(entries);
        let mut next = 0;
        while let Some((entry, length)) = pack::entry_at(&bytes, next) {
            let Some(prefix) = entry.key.first_chunk::<PREFIX_BYTES>() else {
                return Err(Error::internal("a bulk load of a key without a prefix"));
            };
            let number = u32::try_from(entry.row).unwrap_or_default();
            places.push((u64::from_be_bytes(*prefix), next, number, entry.insert));
            let mark = next + pack::MARK.start..next + pack::MARK.end;
            bytes[mark].fill(0);
            next += length;
            self.longest_entry = self.longest_entry.max(length);
        }
        if next != bytes.len() {
            return Err(Error::internal("a pack of writes that ends early"));
        }
        let start = self.memtable.adopt(bytes);
        self.rows += places.len();
        for (prefix, offset, number, insert) in places {
            let (group, place) = (self.groups.entry(prefix).or_default(), start.after(offset));
            if !group.unsorted
                && let Some(last) = group.rows.last()
            {
                group.unsorted = self.memtable.entry(last.place).key >= self.memtable.entry(place).key;
            }
            group.has_inserts |= insert;
            group.rows.push(Row { place, number, insert });
        }
        Ok(())
    }

    /// Puts the rows in order; gives a row that is written twice although one of the writes is an insert. Of other writes of
    /// the same key the last one remains.
    pub async fn sort(&mut self, env: &Env) -> Option<BulkRow<'_>> {
        for group in self.groups.values_mut().filter(|group| group.unsorted) {
            let rows = std::mem::take(&mut group.rows);
            match sorted(&self.memtable, rows, env).await {
                Ok(rows) => (group.rows, group.unsorted) = (rows, false),
                Err(twice) => return Some(twice.shown(&self.memtable)),
            }
        }
        None
    }

    /// Makes the memtable of the sorted rows, once.
    pub async fn arrange(&mut self, env: &Env) {
        if self.is_arranged {
            return;
        }
        let mut tree = Builder::default();
        for (number, row) in self.groups.values().flat_map(|group| &group.rows).enumerate() {
            tree.push(&self.memtable, row.place);
            if number % STEP_KEYS == 0 {
                env.yield_if_needed().await;
            }
        }
        self.memtable.load(tree);
        self.is_arranged = true;
    }

    /// All keys, in order once it is sorted.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.groups.values().flat_map(|group| &group.rows).map(|row| self.memtable.entry(row.place).key)
    }

    /// The storages that it has keys of, ascending.
    pub fn storages(&self) -> Vec<StorageId> {
        let keys = self.groups.values().filter_map(|group| group.rows.first());
        let mut storages: Vec<StorageId> = keys
            .filter_map(|row| key::split(self.memtable.entry(row.place).key))
            .map(|(storage, ..)| storage)
            .collect();
        storages.dedup();
        storages
    }

    /// The row of a key.
    fn row(&self, key: &[u8]) -> Option<&Row> {
        let rows = &self.groups.get(&u64::from_be_bytes(*key.first_chunk::<PREFIX_BYTES>()?))?.rows;
        let place = rows.binary_search_by(|row| self.memtable.entry(row.place).key.cmp(key)).ok()?;
        rows.get(place)
    }

    /// The first and the last key of each group.
    fn spans(&self) -> impl Iterator<Item = (&Group, &[u8], &[u8])> {
        self.groups.values().filter_map(|group| {
            let (first, last) = (group.rows.first()?, group.rows.last()?);
            Some((group, self.memtable.entry(first.place).key, self.memtable.entry(last.place).key))
        })
    }
}

impl Row {
    fn shown<'m>(&self, memtable: &'m Memtable) -> BulkRow<'m> {
        BulkRow { key: memtable.entry(self.place).key, insert: self.insert, number: self.number }
    }
}

/// Rows in the order of their keys, each key once; or one that is there twice and may not.
async fn sorted(memtable: &Memtable, rows: Vec<Row>, env: &Env) -> Result<Vec<Row>, Row> {
    let key = |row: &Row| memtable.entry(row.place).key;
    let mut heads = heads(memtable, &rows, env).await;
    let rest = |at: u32| key(&rows[at as usize]);
    let compare = |left: &Head, right: &Head| {
        left.0.cmp(&right.0).then_with(|| rest(left.1).cmp(rest(right.1))).then(left.1.cmp(&right.1))
    };
    for run in heads.chunks_mut(RUN_ROWS) {
        run.sort_unstable_by(compare);
        env.yield_if_needed().await;
    }
    let mut run_rows = RUN_ROWS;
    while run_rows < heads.len() {
        heads = merged(&heads, run_rows, &compare, env).await;
        run_rows *= 2;
    }
    let (mut sorted, mut last_head): (Vec<Row>, _) = (Vec::with_capacity(rows.len()), None);
    for (number, (head, at)) in heads.into_iter().enumerate() {
        let row = rows[at as usize];
        let twice = last_head.replace(head) == Some(head);
        match sorted.last_mut().filter(|last| twice && key(last) == key(&row)) {
            None => sorted.push(row),
            Some(last) if last.insert || row.insert => return Err(row),
            Some(last) => *last = row,
        }
        if number % STEP_KEYS == 0 {
            env.yield_if_needed().await;
        }
    }
    Ok(sorted)
}

/// Eight bytes of a row's key as a number that orders like them, and where the row is in its list.
type Head = (u64, u32);

/// The eight bytes behind what all keys share: the rest is looked at only where these are the same.
async fn heads(memtable: &Memtable, rows: &[Row], env: &Env) -> Vec<Head> {
    let key = |row: &Row| memtable.entry(row.place).key;
    let first = rows.first().map_or(&[][..], key);
    let mut shared = first.len();
    for step in rows.chunks(STEP_KEYS) {
        shared = step.iter().map(|row| common_bytes(&first[..shared], key(row))).min().unwrap_or(shared);
        env.yield_if_needed().await;
    }
    let mut heads = Vec::with_capacity(rows.len());
    for step in rows.chunks(STEP_KEYS) {
        for row in step {
            heads.push((head_of(key(row), shared), heads.len() as u32));
        }
        env.yield_if_needed().await;
    }
    heads
}

/// Merges each two neighbours of sorted runs of a length.
async fn merged(heads: &[Head], run_rows: usize, compare: &impl Fn(&Head, &Head) -> Ordering, env: &Env) -> Vec<Head> {
    let mut out = Vec::with_capacity(heads.len());
    for pair in heads.chunks(2 * run_rows) {
        let (mut left, mut right) = pair.split_at(run_rows.min(pair.len()));
        while let (Some(first), Some(second)) = (left.first(), right.first()) {
            match compare(first, second).is_le() {
                true => left = take(left, &mut out),
                false => right = take(right, &mut out),
            }
            if out.len() % STEP_KEYS == 0 {
                env.yield_if_needed().await;
            }
        }
        for rest in [left, right] {
            for step in rest.chunks(RUN_ROWS) {
                out.extend_from_slice(step);
                env.yield_if_needed().await;
            }
        }
    }
    out
}

/// Moves the first one of a list over; gives the others.
fn take<'h>(from: &'h [Head], to: &mut Vec<Head>) -> &'h [Head] {
    match from.split_first() {
        Some((first, rest)) => {
            to.push(*first);
            rest
        }
        None => from,
    }
}

impl Lsm {
    /// Shows the owner the newest version (not aborted) of each key of a sorted bulk that the tree may have; after a look
    /// `before`, of those that have got one since. The look is to be had again, with [`Lsm::look_again`], when the bulk is
    /// installed. Writes that are no inserts may be left out if the `writer` sees all versions of their keys.
    pub async fn look<E: From<Error>>(
        &self,
        bulk: &Bulk,
        writer: &View,
        before: Option<Look>,
        show: &mut impl FnMut(BulkRow<'_>, Newest) -> Result<(), E>,
    ) -> Result<Look, E> {
        let engine = self.engine();
        let look = Look::at(engine.current());
        let Some((newer, _)) = before.and_then(|before| before.newer(&look.snapshot)) else {
            self.look_at_all(bulk, writer, &look.snapshot, show).await?;
            return Ok(look);
        };
        for (memtable, mark) in &newer {
            for (number, entry) in memtable.since(*mark).enumerate() {
                self.show_newer(bulk, &newer, entry.key, show)?;
                if number % STEP_KEYS == 0 {
                    engine.env.yield_if_needed().await;
                }
            }
        }
        Ok(look)
    }

    async fn look_at_all<E: From<Error>>(
        &self,
        bulk: &Bulk,
        writer: &View,
        snapshot: &Rc<Snapshot>,
        show: &mut impl FnMut(BulkRow<'_>, Newest) -> Result<(), E>,
    ) -> Result<(), E> {
        let engine = self.engine();
        let mut looked = 0;
        for (group, first, last) in bulk.spans() {
            let provisional = &engine.options.retention.provisional;
            let matters = |table: &Table| group.has_inserts || !sees_table(table, first, writer, &provisional.borrow());
            if !touches(snapshot, first, last, matters).await? {
                continue;
            }
            for row in &group.rows {
                let row = row.shown(&bulk.memtable);
                let newest = newest(engine, snapshot, row.key).await?;
                show(row, newest)?;
                looked += 1;
                if looked % STEP_KEYS == 0 {
                    engine.env.yield_if_needed().await;
                }
            }
        }
        Ok(())
    }

    /// The same for what was written since, without waiting. False if that is too much to do at once.
    pub fn look_again<E: From<Error>>(
        &self,
        bulk: &Bulk,
        before: &Look,
        show: &mut impl FnMut(BulkRow<'_>, Newest) -> Result<(), E>,
    ) -> Result<bool, E> {
        let newer = before.newer(&self.engine().current());
        let Some((newer, _)) = newer.filter(|(_, entries)| *entries <= NEW_ENTRIES_MAX) else { return Ok(false) };
        for (memtable, mark) in &newer {
            for entry in memtable.since(*mark) {
                self.show_newer(bulk, &newer, entry.key, show)?;
            }
        }
        Ok(true)
    }

    /// Shows the newest version of a key in memtables, newest first, if the bulk has the key as well.
    fn show_newer<E>(
        &self,
        bulk: &Bulk,
        memtables: &[(Rc<Memtable>, Mark)],
        key: &[u8],
        show: &mut impl FnMut(BulkRow<'_>, Newest) -> Result<(), E>,
    ) -> Result<(), E> {
        let Some(row) = bulk.row(key) else { return Ok(()) };
        let newest = {
            let provisional = self.engine().options.retention.provisional.borrow();
            let accept = |at| (provisional.get(at) != Some(Resolution::Aborted)).then_some(at);
            memtables.iter().find_map(|(memtable, _)| {
                let (place, at) = memtable.find(key, Timestamp::MAX, accept)?;
                Some(Newest::Version { at, live: memtable.entry(place).value.is_some() })
            })
        };
        newest.map_or(Ok(()), |newest| show(row.shown(&bulk.memtable), newest))
    }

    /// Waits until no other bulk is on its way into tables: several at once would fill the memory for memtables, and other
    /// writers would have to wait for that.
    pub async fn room_for_bulk(&self) -> Result<()> {
        self.engine().until(|snapshot| !snapshot.sealed.iter().any(|sealed| sealed.memtable.bulk().is_some())).await
    }

    /// Puts an arranged bulk that has its version into the tree.
    pub fn install(&self, bulk: Bulk) -> Installed {
        debug_assert!(bulk.is_arranged && bulk.version().is_some(), "a bulk is installed before it is ready");
        let (at, memtable) = (bulk.version().unwrap_or_default(), bulk.memtable);
        if !bulk.sstables.is_empty() {
            memtable.set_sstables(bulk.sstables);
        }
        let installed = Installed(Rc::downgrade(&memtable));
        self.engine().install_bulk(memtable, at);
        installed
    }

    /// Waits until an installed bulk is in tables, durably.
    pub async fn saved(&self, installed: &Installed) -> Result<()> {
        let is_it = |sealed: &Sealed| Rc::as_ptr(&sealed.memtable) == installed.0.as_ptr();
        self.engine().until(|snapshot| !snapshot.sealed.iter().any(is_it)).await
    }
}

/// The newest version of a key that was not aborted, in a snapshot.
async fn newest(engine: &Engine, snapshot: &Snapshot, key: &[u8]) -> Result<Newest> {
    let mut held = Held::default();
    loop {
        match engine.find_newest(snapshot, &held, key)? {
            Lookup::Found(lookup::Version { at, value }) => return Ok(Newest::Version { at, live: value.is_some() }),
            Lookup::Absent => return Ok(Newest::Absent),
            Lookup::Need(need) => held.load(need).await?,
        }
    }
}

/// Whether there is any version of a key in `first..=last`, in memory or in a table that matters.
async fn touches(snapshot: &Snapshot, first: &[u8], last: &[u8], matters: impl Fn(&Table) -> bool) -> Result<bool> {
    if snapshot.deleted.iter().any(|range| range.touches(first, last))
        || snapshot.memtables().any(|memtable| memtable.touches(first, last))
    {
        return Ok(true);
    }
    for table in snapshot.version.tables().filter(|table| table.meta.overlaps(first, last)) {
        if matters(table) && table_touches(table, first, last).await? {
            return Ok(true);
        }
    }
    Ok(false)
}

async fn table_touches(table: &Rc<Table>, first: &[u8], last: &[u8]) -> Result<bool> {
    let reading = Reading { read_ahead_bytes: 0, keep: true, eager: false };
    let mut run = RunCursor::new(vec![table.clone()], true, Bound::Included(last.to_vec()), reading);
    run.seek(Some((first, Timestamp::MAX)));
    loop {
        match run.resume()? {
            Walk::Entry => return Ok(run.key() <= last),
            Walk::End => return Ok(false),
            Walk::Load => run.load().await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{IndexId, PartitionId};
    use crate::env::sim::{Disk, Simulation};

    /// Sorts rows (key, value), each a pack of a few; gives the keys and values of the memtable that comes of it, or the row
    /// that is there twice.
    fn sorted(rows: Vec<(Vec<u8>, u32, bool)>) -> Result<Vec<(Vec<u8>, u32)>, u32> {
        let simulation = Simulation::new(1);
        let env = simulation.node(Disk::new()).env();
        let steps = env.clone();
        let sorting = async move {
            let mut bulk = Bulk::default();
            for step in rows.chunks(7) {
                let mut pack = Pack::default();
                for (key, value, insert) in step {
                    pack.push(key, Some(&value.to_be_bytes()), *insert, u64::from(*value));
                }
                bulk.take(pack).unwrap();
            }
            if let Some(twice) = bulk.sort(&steps).await {
                return Err(twice.number);
            }
            bulk.arrange(&steps).await;
            assert!(bulk.take(Pack::default()).is_err());
            for at in [Timestamp(5), Timestamp(10)] {
                bulk.set_version(at);
                assert!(bulk.memtable.since(Mark::default()).all(|entry| entry.timestamp == at));
            }
            let value = |row: &Row| bulk.memtable.entry(row.place).value.and_then(|value| value.try_into().ok());
            let rows = bulk.groups.values().flat_map(|group| &group.rows);
            let rows: Vec<(Vec<u8>, u32)> = rows
                .map(|row| (row.shown(&bulk.memtable).key.to_vec(), u32::from_be_bytes(value(row).unwrap())))
                .collect();
            assert!(rows.iter().all(|(key, _)| bulk.memtable.touches(key, key)));
            Ok(rows)
        };
        simulation.block_on(&env, 10_000_000, sorting).unwrap()
    }

    fn key(partition: u16, rest: &[u8]) -> Vec<u8> {
        [&key::prefix(StorageId(9), IndexId::PRIMARY, PartitionId(partition)), rest].concat()
    }

    #[test]
    fn many_rows_in_any_order_become_sorted_ones_and_the_last_write_of_a_key_remains() {
        let mut state = 3u64;
        let mut next = || {
            state = state.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
            (state >> 33) as u32
        };
        for rows in [1, RUN_ROWS, RUN_ROWS + 1, 7 * RUN_ROWS + 13] {
            // Some of the keys differ in their first bytes, others far behind, and each comes about twice.
            let rows: Vec<(Vec<u8>, u32, bool)> = (1..=rows as u32)
                .map(|number| {
                    let value = next() % (rows as u32 / 2 + 1);
                    let rest = match value % 3 {
                        0 => value.to_be_bytes().to_vec(),
                        1 => [b"a long beginning of many keys ".as_slice(), &value.to_be_bytes()].concat(),
                        _ => vec![7; value as usize % 20],
                    };
                    (key((value % 2) as u16, &rest), number, false)
                })
                .collect();
            let model: BTreeMap<Vec<u8>, u32> = rows.iter().map(|(key, number, _)| (key.clone(), *number)).collect();
            assert_eq!(sorted(rows), Ok(model.into_iter().collect()));
        }
    }

    #[test]
    fn an_insert_of_a_key_that_comes_twice_is_found_wherever_it_is() {
        let rows: Vec<(Vec<u8>, u32, bool)> =
            (1..=5000u32).map(|number| (key(0, &(number * 7919 % 5003).to_be_bytes()), number, true)).collect();
        assert_eq!(sorted(rows.clone()).map(|rows| rows.len()), Ok(5000));
        for twice in [0, 1000, 4999] {
            let mut rows = rows.clone();
            rows.push((rows[twice].0.clone(), 5001, false));
            assert_eq!(sorted(rows), Err(5001));
        }
    }
}
