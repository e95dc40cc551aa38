//! The state of a record under `conflict = 'crdt'`: registers, counters and observed-remove sets under one version vector.
//!
//! Each update replaces the *snapshots* that its origin has by one with all ordinary columns, each with the stamp of its last
//! assignment. Concurrent updates leave one snapshot each, and the visible row takes the latest value of each column. The row
//! exists while it has a snapshot. So an update that a delete has not seen keeps a whole row, and a tombstone has no values.

use super::{
    Header, malformed,
    vector::{VersionVector, merge_dotted},
};
use crate::{
    base::{
        limits::SET_ELEMENTS_MAX,
        modes::Conflict,
        row::RowEncoder,
        sqlstate::SqlState,
        time::Timestamp,
        value::Value,
        varint::{Reader, put_bytes, put_count, put_number, put_stamp},
    },
    error::{Error, Result},
};
use std::collections::{BTreeMap, BTreeSet};

/// A counter and a set without entries, as a stored row has them.
const ZERO: &[u8] = &[0];
const EMPTY_SET: &[u8] = &[0x91, 0x90];
/// A delta repeats shorter values, so that a concurrent assignment of one does not spoil it.
const LONG_VALUE_BYTES: usize = 256;

/// What an update does to one column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    /// Leaves an ordinary column as it is. The encoded value is used only if the origin has none.
    Keep(Vec<u8>),
    /// Assigns an encoded value to an ordinary column.
    Set(Vec<u8>),
    /// Adds to a counter.
    Count(i64),
    /// Removes elements from a set, and then adds some.
    Elements { remove: Vec<String>, add: Vec<String> },
}

impl Cell {
    /// [`Cell::Keep`] of a value.
    pub fn keep(value: &Value) -> Cell {
        Cell::Keep(RowEncoder::encode_column(value))
    }

    /// [`Cell::Set`] of a value.
    pub fn set(value: &Value) -> Cell {
        Cell::Set(RowEncoder::encode_column(value))
    }
}

#[derive(Default)]
struct Snapshot<'a> {
    table_version: u32,
    /// By column: when it was assigned, and the encoded value.
    registers: Vec<(Timestamp, &'a [u8])>,
}

/// One origin's share of a counter. All four numbers only grow.
#[derive(Clone, Copy, Default)]
struct Tally {
    added: u64,
    subtracted: u64,
    /// How much of both a delete of the row has seen.
    added_deleted: u64,
    subtracted_deleted: u64,
}

impl Tally {
    fn value(&self) -> i128 {
        let live = |total: u64, deleted: u64| i128::from(total) - i128::from(deleted);
        live(self.added, self.added_deleted) - live(self.subtracted, self.subtracted_deleted)
    }

    fn merge(&mut self, other: Tally) {
        self.added = self.added.max(other.added);
        self.subtracted = self.subtracted.max(other.subtracted);
        self.added_deleted = self.added_deleted.max(other.added_deleted);
        self.subtracted_deleted = self.subtracted_deleted.max(other.subtracted_deleted);
    }
}

/// The keys that only `left` has, in one pass over both.
fn difference<K: Ord + Copy>(left: &BTreeMap<K, ()>, right: &BTreeMap<K, ()>) -> BTreeMap<K, ()> {
    let mut right = right.keys().peekable();
    let is_missing = |key: &K| {
        while right.next_if(|other| *other < key).is_some() {}
        right.next_if(|other| *other == key).is_none()
    };
    left.keys().copied().filter(is_missing).map(|key| (key, ())).collect()
}

#[derive(Default)]
pub(super) struct CrdtRow<'a> {
    seen: VersionVector,
    snapshots: BTreeMap<Timestamp, Snapshot<'a>>,
    /// By column and the stamp that began the tally. An origin that has purged the row's tombstone begins a new one, which an old
    /// tally from another replica then cannot hide.
    tallies: BTreeMap<(usize, Timestamp), Tally>,
    /// Column, element, and the stamp of an addition.
    elements: BTreeMap<(usize, &'a str, Timestamp), ()>,
}

impl<'a> CrdtRow<'a> {
    pub fn decode(record: &'a [u8]) -> Result<CrdtRow<'a>> {
        let header = Header::decode(record).filter(|(it, _)| it.conflict == Conflict::Crdt);
        header.and_then(|(_, state)| CrdtRow::decode_state(state)).ok_or_else(malformed)
    }

    fn decode_state(mut reader: Reader<'a>) -> Option<CrdtRow<'a>> {
        let seen = VersionVector::decode(&mut reader)?;
        let dot = |reader: &mut Reader<'a>| reader.stamp().filter(|stamp| seen.covers(*stamp));
        let snapshots = reader.list(|reader| {
            let (stamp, table_version) = (dot(reader)?, reader.number()?);
            let registers = reader.list(|reader| Some((reader.stamp()?, reader.bytes()?)))?;
            Some((stamp, Snapshot { table_version, registers }))
        })?;
        let tallies = reader.list(|reader| {
            let key = (reader.number()?, dot(reader)?);
            let (added, subtracted) = (reader.number()?, reader.number()?);
            let (added_deleted, subtracted_deleted) = (reader.number()?, reader.number()?);
            Some((key, Tally { added, subtracted, added_deleted, subtracted_deleted }))
        })?;
        let elements = reader.list(|reader| Some(((reader.number()?, reader.text()?, dot(reader)?), ())))?;
        reader.finish(CrdtRow { seen, snapshots, tallies, elements })
    }

    pub fn encode(&self) -> Vec<u8> {
        let newest = self.snapshots.keys().next_back().copied();
        let (stamp, row) = (newest.unwrap_or_else(|| self.seen.latest()), newest.map(|_| self.visible_row()));
        let mut record = Header { conflict: Conflict::Crdt, stamp, row: row.as_deref() }.encode();
        self.encode_state(&mut record);
        record
    }

    fn encode_state(&self, out: &mut Vec<u8>) {
        self.seen.encode(out);
        put_count(self.snapshots.len(), out);
        for (stamp, snapshot) in &self.snapshots {
            put_stamp(*stamp, out);
            put_number(snapshot.table_version.into(), out);
            put_count(snapshot.registers.len(), out);
            for (assigned, value) in &snapshot.registers {
                put_stamp(*assigned, out);
                put_bytes(value, out);
            }
        }
        put_count(self.tallies.len(), out);
        for ((column, began), tally) in &self.tallies {
            put_count(*column, out);
            put_stamp(*began, out);
            for number in [tally.added, tally.subtracted, tally.added_deleted, tally.subtracted_deleted] {
                put_number(number, out);
            }
        }
        put_count(self.elements.len(), out);
        for (column, element, added) in self.elements.keys() {
            put_count(*column, out);
            put_bytes(element.as_bytes(), out);
            put_stamp(*added, out);
        }
    }

    /// Encodes a delta as two states: one with the removed elements, and this one without the elements and the long values that
    /// `old` has too. An encoded value is never empty, so an empty one marks the gap.
    pub fn changes_since(mut self, old: CrdtRow<'a>) -> Vec<u8> {
        for snapshot in self.snapshots.values_mut() {
            for (column, (assigned, value)) in snapshot.registers.iter_mut().enumerate() {
                if value.len() >= LONG_VALUE_BYTES && old.value_assigned_at(column, *assigned) == Some(*value) {
                    *value = &[];
                }
            }
        }
        let elements = difference(&old.elements, &self.elements);
        self.elements = difference(&self.elements, &old.elements);
        let (mut removed, mut delta) = (Vec::new(), Vec::new());
        CrdtRow { seen: old.seen, elements, ..CrdtRow::default() }.encode_state(&mut removed);
        put_bytes(&removed, &mut delta);
        self.encode_state(&mut delta);
        delta
    }

    /// The state of a delta's origin, with what the delta leaves out taken from this one.
    pub fn with_changes(mut self, delta: &'a [u8]) -> Option<CrdtRow<'a>> {
        let mut reader = Reader(delta);
        let removed = CrdtRow::decode_state(Reader(reader.bytes()?))?.elements;
        let mut new = CrdtRow::decode_state(reader)?;
        for snapshot in new.snapshots.values_mut() {
            for (column, (assigned, value)) in snapshot.registers.iter_mut().enumerate() {
                if value.is_empty() {
                    *value = self.value_assigned_at(column, *assigned)?;
                }
            }
        }
        self.elements.retain(|element, ()| new.seen.covers(element.2) && !removed.contains_key(element));
        self.elements.extend(new.elements);
        Some(CrdtRow { elements: self.elements, ..new })
    }

    fn value_assigned_at(&self, column: usize, stamp: Timestamp) -> Option<&'a [u8]> {
        let mut registers = self.snapshots.values().filter_map(|snapshot| snapshot.registers.get(column));
        registers.find(|(assigned, _)| *assigned == stamp).map(|(_, value)| *value)
    }

    pub fn merge(self, other: CrdtRow<'a>) -> CrdtRow<'a> {
        let CrdtRow { mut seen, snapshots, mut tallies, elements } = self;
        let snapshots = merge_dotted((snapshots, &seen), (other.snapshots, &other.seen), |stamp| *stamp);
        let elements = merge_dotted((elements, &seen), (other.elements, &other.seen), |(_, _, stamp)| *stamp);
        other.tallies.into_iter().for_each(|(key, tally)| tallies.entry(key).or_default().merge(tally));
        seen.join(&other.seen);
        CrdtRow { seen, snapshots, tallies, elements }
    }

    /// Whether it keeps an assignment, a tally or an element that a vector covers. An UPDATE keeps the assignment of the key.
    pub fn has_any_of(&self, seen: &VersionVector) -> bool {
        let assigned = self.snapshots.values().flat_map(|it| &it.registers).map(|(assigned, _)| *assigned);
        let began = self.tallies.keys().map(|(_, began)| *began);
        let added = self.elements.keys().map(|(_, _, added)| *added);
        assigned.chain(began).chain(added).any(|stamp| stamp != Timestamp::MIN && seen.covers(stamp))
    }

    /// `map` must keep the order of the stamps, and the node of each.
    pub fn map_stamps(self, map: &mut dyn FnMut(Timestamp) -> Timestamp) -> CrdtRow<'a> {
        let mut mapped = CrdtRow { seen: self.seen.map_stamps(map), ..CrdtRow::default() };
        for (stamp, mut snapshot) in self.snapshots {
            snapshot.registers.iter_mut().for_each(|(assigned, _)| *assigned = map(*assigned));
            mapped.snapshots.insert(map(stamp), snapshot);
        }
        mapped.tallies.extend(self.tallies.into_iter().map(|((column, began), tally)| ((column, map(began)), tally)));
        mapped.elements.extend(self.elements.into_keys().map(|(column, text, added)| ((column, text, map(added)), ())));
        mapped
    }

    /// Creates or updates the row. Only a restore may exceed the limit of a set.
    pub fn update(
        mut self,
        table_version: u32,
        cells: &'a [Cell],
        stamp: Timestamp,
        is_restore: bool,
    ) -> Result<CrdtRow<'a>> {
        let mut snapshot = self.latest_values();
        snapshot.table_version = snapshot.table_version.max(table_version);
        for (column, cell) in cells.iter().enumerate() {
            let register = match cell {
                Cell::Keep(value) => (Timestamp::MIN, value.as_slice()),
                Cell::Set(value) => (stamp, value.as_slice()),
                Cell::Count(amount) => self.count(column, *amount, stamp).map(|()| (Timestamp::MIN, ZERO))?,
                Cell::Elements { remove, add } => {
                    self.change_set(column, (remove, add), stamp, is_restore).map(|()| (Timestamp::MIN, EMPTY_SET))?
                }
            };
            match snapshot.registers.get_mut(column) {
                Some(old) if register.0 == stamp => *old = register,
                Some(_) => {}
                None => snapshot.registers.push(register),
            }
        }
        self.snapshots = BTreeMap::from([(stamp, snapshot)]);
        self.seen.observe(stamp);
        Ok(self)
    }

    /// Deletes all that the record has seen.
    pub fn clear(mut self, stamp: Timestamp) -> CrdtRow<'a> {
        self.snapshots.clear();
        self.elements.clear();
        for tally in self.tallies.values_mut() {
            (tally.added_deleted, tally.subtracted_deleted) = (tally.added, tally.subtracted);
        }
        self.seen.observe(stamp);
        self
    }

    fn count(&mut self, column: usize, amount: i64, stamp: Timestamp) -> Result<()> {
        if amount == 0 {
            return Ok(());
        }
        let out_of_range = || Error::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "counter out of range");
        let value = self.counter(column).unwrap_or_default() + i128::from(amount);
        // A merge may have left the range. A step back towards it then passes.
        if i64::try_from(value).is_err() && (value > 0) == (amount > 0) {
            return Err(out_of_range().with_hint("A counter has the range of bigint."));
        }
        let tallies = self.tallies.range((column, Timestamp::MIN)..=(column, Timestamp::MAX));
        let began = tallies.map(|((_, began), _)| *began).rfind(|began| began.node() == stamp.node());
        let tally = self.tallies.entry((column, began.unwrap_or(stamp))).or_default();
        let total = if amount > 0 { &mut tally.added } else { &mut tally.subtracted };
        *total = total.checked_add(amount.unsigned_abs()).ok_or_else(|| {
            out_of_range().with_detail("The increments of one node, and its decrements, may add up to 2^64 - 1.")
        })?;
        Ok(())
    }

    fn change_set(
        &mut self,
        column: usize,
        (remove, add): (&[String], &'a [String]),
        stamp: Timestamp,
        is_restore: bool,
    ) -> Result<()> {
        let before = self.set(column).count();
        let named: BTreeSet<&str> = remove.iter().chain(add).map(String::as_str).collect();
        self.elements.retain(|(of, element, _), ()| *of != column || !named.contains(element));
        self.elements.extend(add.iter().map(|element| ((column, element.as_str(), stamp), ())));
        if self.set(column).count() > SET_ELEMENTS_MAX.max(before) && !is_restore {
            let message = format!("a set may have {SET_ELEMENTS_MAX} elements at most");
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("Spread the elements over several rows."));
        }
        Ok(())
    }

    /// `None` if the column has no tally.
    fn counter(&self, column: usize) -> Option<i128> {
        let tallies = self.tallies.range((column, Timestamp::MIN)..=(column, Timestamp::MAX));
        tallies.map(|(_, tally)| tally.value()).reduce(|sum, value| sum + value)
    }

    /// The elements of a column, ascending and each once.
    fn set(&self, column: usize) -> impl Iterator<Item = &'a str> {
        let entries = self.elements.range((column, "", Timestamp::MIN)..).map(|(key, ())| *key);
        let mut last = None;
        entries
            .take_while(move |(of, ..)| *of == column)
            .map(|(_, element, _)| element)
            .filter(move |element| last.replace(*element) != Some(*element))
    }

    fn latest_values(&self) -> Snapshot<'a> {
        let mut latest = Snapshot::default();
        for snapshot in self.snapshots.values() {
            latest.table_version = latest.table_version.max(snapshot.table_version);
            for (column, &register) in snapshot.registers.iter().enumerate() {
                match latest.registers.get_mut(column) {
                    Some(known) => *known = register.max(*known),
                    None => latest.registers.push(register),
                }
            }
        }
        latest
    }

    fn visible_row(&self) -> Vec<u8> {
        let (Snapshot { table_version, registers }, mut row) = (self.latest_values(), Vec::new());
        let mut encoder = RowEncoder::new(table_version, registers.len(), &mut row);
        for (column, (_, value)) in registers.into_iter().enumerate() {
            let elements: Vec<Value> = self.set(column).map(Value::text).collect();
            match self.counter(column) {
                // A merge never fails, so a sum beyond the range shows as its end.
                Some(sum) => encoder.push_integer(sum.clamp(i64::MIN.into(), i64::MAX.into()) as i64),
                None if elements.is_empty() => encoder.push_encoded(value),
                None => encoder.push(&Value::array(elements), None),
            }
        }
        row
    }
}
