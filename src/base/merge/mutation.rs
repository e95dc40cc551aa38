//! Mutations: what a coordinator asks of an origin, which turns each into a new record.

use super::{
    Header,
    crdt::{Cell, CrdtRow},
    latest_stamp, malformed, merge,
    siblings::Siblings,
    vector::VersionVector,
};
use crate::{
    base::{
        limits::MERGED_RECORD_BYTES_MAX,
        modes::Conflict,
        time::Timestamp,
        varint::{Reader, put_bytes, put_count, put_number},
        write::check_row_bytes,
    },
    error::{Error, Result},
};

/// One change of one row.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mutation {
    /// The row's user key.
    pub key: Vec<u8>,
    pub change: Change,
}

/// The write and the delete of each conflict mode. Rows are stored rows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// `lww`: replaces the row.
    Put(Vec<u8>),
    /// `lww`: deletes it.
    Delete,
    /// `vector`: replaces the siblings that the context has seen. With an empty context it only adds one.
    PutVersion { row: Vec<u8>, context: VersionVector },
    /// `vector`: deletes the siblings that the context has seen.
    DeleteVersions(VersionVector),
    /// `crdt`: creates or updates the row. It has one cell for each stored column of this version of the table.
    Update { version: u32, cells: Vec<Cell> },
    /// `crdt`: deletes all that the origin has seen of the row.
    Clear,
    /// Any mode: merges a record that was made elsewhere. Its stamps stay.
    Merge(Vec<u8>),
}

impl Change {
    /// The record that an origin makes of its current one. It must apply the changes of one key one after another.
    ///
    /// `stamp` comes from the origin's clock. It is raised above the old record and the context if necessary, so the clock must then
    /// observe [`latest_stamp`] of the result. Fails with 54000 or 22003 if the change exceeds a limit.
    pub fn apply(&self, old: Option<&[u8]>, stamp: Timestamp) -> Result<Vec<u8>> {
        self.apply_as(old, stamp, false)
    }

    /// The same. A restore may make as many siblings and elements as merges had left, within the limit of a record's length.
    pub fn apply_as(&self, old: Option<&[u8]>, stamp: Timestamp, is_restore: bool) -> Result<Vec<u8>> {
        let seen = old.map(latest_stamp).transpose()?.max(self.context().map(VersionVector::latest));
        let stamp = match seen.filter(|seen| *seen >= stamp) {
            None => stamp,
            Some(seen) => {
                let next_tick = (seen.0 | (Timestamp::STEP - 1)).checked_add(1).ok_or_else(malformed)?;
                Timestamp(next_tick + u64::from(stamp.node()))
            }
        };
        let siblings = || old.map(Siblings::decode).transpose().map(Option::unwrap_or_default);
        let crdt = || old.map(CrdtRow::decode).transpose().map(Option::unwrap_or_default);
        let record = match self {
            Change::Put(row) => Header { conflict: Conflict::Lww, stamp, row: Some(row) }.encode(),
            Change::Delete => Header { conflict: Conflict::Lww, stamp, row: None }.encode(),
            Change::PutVersion { row, context } => siblings()?.write(context, Some(row), stamp, is_restore)?.encode(),
            Change::DeleteVersions(context) => siblings()?.write(context, None, stamp, is_restore)?.encode(),
            Change::Update { version, cells } => crdt()?.update(*version, cells, stamp, is_restore)?.encode(),
            Change::Clear => crdt()?.clear(stamp).encode(),
            // Merges may have taken it beyond the limit.
            Change::Merge(record) => {
                return Ok(match old {
                    Some(old) => merge(old, record)?.unwrap_or_else(|| old.to_vec()),
                    None => latest_stamp(record).map(|_| record.clone())?,
                });
            }
        };
        check_row_bytes(record.len(), MERGED_RECORD_BYTES_MAX)?;
        Ok(record)
    }

    /// Whether it needs a new stamp.
    pub fn is_stamped(&self) -> bool {
        !matches!(self, Change::Merge(_))
    }

    /// Whether the new record depends on the old one only through its stamp.
    pub fn is_blind(&self) -> bool {
        matches!(self, Change::Put(_) | Change::Delete)
    }

    /// Whether it removes whatever its origin has seen of a row or of some elements.
    pub fn removes_what_origin_has(&self) -> bool {
        let removes = |cell: &Cell| matches!(cell, Cell::Elements { remove, .. } if !remove.is_empty());
        matches!(self, Change::Clear) || matches!(self, Change::Update { cells, .. } if cells.iter().any(removes))
    }

    /// The writes that it replaces, if it names them.
    pub fn context(&self) -> Option<&VersionVector> {
        match self {
            Change::PutVersion { context, .. } | Change::DeleteVersions(context) => Some(context),
            Change::Put(_) | Change::Delete | Change::Update { .. } | Change::Clear | Change::Merge(_) => None,
        }
    }

    /// Makes it replace these writes too, if it names the ones that it replaces.
    pub fn replace_also(&mut self, others: &VersionVector) {
        if let Change::PutVersion { context, .. } | Change::DeleteVersions(context) = self {
            context.join(others);
        }
    }

    /// About the memory that it takes.
    pub fn bytes(&self) -> usize {
        let of_cell = |cell: &Cell| match cell {
            Cell::Keep(value) | Cell::Set(value) => value.len(),
            Cell::Count(_) => 0,
            Cell::Elements { remove, add } => remove.iter().chain(add).map(|it| it.len() + size_of::<String>()).sum(),
        };
        let values = match self {
            Change::Put(row) | Change::PutVersion { row, .. } | Change::Merge(row) => row.len(),
            Change::Update { cells, .. } => cells.iter().map(|cell| of_cell(cell) + size_of::<Cell>()).sum(),
            Change::Delete | Change::DeleteVersions(_) | Change::Clear => 0,
        };
        size_of::<Change>() + values + self.context().map_or(0, |context| size_of_val(context.stamps()))
    }

    fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Change::Put(row) => {
                out.push(0);
                put_bytes(row, out);
            }
            Change::Delete => out.push(1),
            Change::PutVersion { row, context } => {
                out.push(2);
                put_bytes(row, out);
                context.encode(out);
            }
            Change::DeleteVersions(context) => {
                out.push(3);
                context.encode(out);
            }
            Change::Update { version, cells } => {
                out.push(4);
                put_number((*version).into(), out);
                put_count(cells.len(), out);
                cells.iter().for_each(|cell| encode_cell(cell, out));
            }
            Change::Clear => out.push(5),
            Change::Merge(record) => {
                out.push(6);
                put_bytes(record, out);
            }
        }
    }

    fn decode(reader: &mut Reader<'_>) -> Option<Change> {
        Some(match reader.byte()? {
            0 => Change::Put(reader.bytes()?.to_vec()),
            1 => Change::Delete,
            2 => Change::PutVersion { row: reader.bytes()?.to_vec(), context: VersionVector::decode(reader)? },
            3 => Change::DeleteVersions(VersionVector::decode(reader)?),
            4 => Change::Update { version: reader.number()?, cells: reader.list(decode_cell)? },
            5 => Change::Clear,
            6 => Change::Merge(reader.bytes()?.to_vec()),
            _ => return None,
        })
    }
}

fn encode_cell(cell: &Cell, out: &mut Vec<u8>) {
    match cell {
        Cell::Keep(value) | Cell::Set(value) => {
            out.push(u8::from(matches!(cell, Cell::Set(_))));
            put_bytes(value, out);
        }
        Cell::Count(amount) => {
            out.push(2);
            put_number(amount.cast_unsigned(), out);
        }
        Cell::Elements { remove, add } => {
            out.push(3);
            for elements in [remove, add] {
                put_count(elements.len(), out);
                elements.iter().for_each(|element| put_bytes(element.as_bytes(), out));
            }
        }
    }
}

fn decode_cell(reader: &mut Reader<'_>) -> Option<Cell> {
    let element = |reader: &mut Reader<'_>| reader.text().map(str::to_owned);
    Some(match reader.byte()? {
        0 => Cell::Keep(reader.bytes()?.to_vec()),
        1 => Cell::Set(reader.bytes()?.to_vec()),
        2 => Cell::Count(reader.number::<u64>()?.cast_signed()),
        3 => Cell::Elements { remove: reader.list(element)?, add: reader.list(element)? },
        _ => return None,
    })
}

/// Mutations as they travel between nodes.
pub fn encode_mutations(mutations: &[Mutation]) -> Vec<u8> {
    let mut out = Vec::with_capacity(mutations.iter().map(|it| it.key.len() + it.change.bytes()).sum());
    put_count(mutations.len(), &mut out);
    for Mutation { key, change } in mutations {
        put_bytes(key, &mut out);
        change.encode(&mut out);
    }
    out
}

/// Reads what [`encode_mutations`] has written; XX001 for other bytes.
pub fn decode_mutations(bytes: &[u8]) -> Result<Vec<Mutation>> {
    let mut reader = Reader(bytes);
    let mutations =
        reader.list(|reader| Some(Mutation { key: reader.bytes()?.to_vec(), change: Change::decode(reader)? }));
    mutations.and_then(|it| reader.finish(it)).ok_or_else(|| Error::corrupt("a list of mutations cannot be decoded"))
}
