//! The stored form of a change journal. It needs the feature `exact_changes`.
//!
//! ```text
//! key     JOURNAL · 1 · 0 · database u32 · transaction u64 · tablet u32 · chunk u32 · has messages u8
//! chunks  (number | entry)*                     of one tablet, cut at any byte
//! entry   flags | old key? | new key? | old row?
//!         16 | options | (table | old storage | new storage)*
//!         17 | transactional | lsn | prefix | content
//! ```
//!
//! Each part is a varint, or bytes behind their length. Numbers begin at 1, and order the entries of all tablets.

use crate::{
    base::{
        ids::{DatabaseId, IndexId, PartitionId, StorageId, TableId, TabletId, TransactionId},
        key,
        time::Timestamp,
        varint::{Reader, put_bytes, put_count, put_number},
    },
    error::{Error, Result},
    txn::HAS_MESSAGES,
};

/// Writes to a primary index would count as rows.
const CHUNKS: IndexId = IndexId(1);

const HAS_OLD_KEY: u8 = 1;
const HAS_NEW_KEY: u8 = 2;
const KEEPS_KEY: u8 = 4;
const HAS_OLD_ROW: u8 = 8;
const TRUNCATE: u8 = 16;
const MESSAGE: u8 = 17;

/// What the keys of a database's journals begin with.
pub fn prefix(database: DatabaseId) -> Vec<u8> {
    [&key::prefix(StorageId::JOURNAL, CHUNKS, PartitionId(0))[..], &database.0.to_be_bytes()].concat()
}

/// `has_messages` tells the tablet that the chunk may not use its disk reserve.
pub(super) fn chunk_key(
    database: DatabaseId,
    transaction: TransactionId,
    (tablet, chunk): (TabletId, u32),
    has_messages: bool,
) -> Vec<u8> {
    let mark = [if has_messages { HAS_MESSAGES } else { 0 }];
    [&prefix(database)[..], &transaction.0.to_be_bytes(), &tablet.0.to_be_bytes(), &chunk.to_be_bytes(), &mark].concat()
}

/// Whether an encoded entry is a [`Message`].
pub(super) fn is_message(entry: &[u8]) -> bool {
    entry.first() == Some(&MESSAGE)
}

/// One thing that a statement has done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    Row(RowEntry<'a>),
    Truncate(Truncate),
    Message(Message<'a>),
}

/// The change of a row. An insert has no old key, and a delete no new one. An upsert may have both, whatever it did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RowEntry<'a> {
    pub old_key: Option<&'a [u8]>,
    pub new_key: Option<&'a [u8]>,
    /// Present if the transaction may have written the old row, because no version keeps such a row.
    pub old_row: Option<&'a [u8]>,
}

impl<'a> RowEntry<'a> {
    pub fn insert(key: &'a [u8]) -> RowEntry<'a> {
        RowEntry { old_key: None, new_key: Some(key), old_row: None }
    }
}

/// One TRUNCATE.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Truncate {
    pub cascade: bool,
    pub restart_identity: bool,
    pub tables: Vec<Emptied>,
}

/// A table that has left one storage for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Emptied {
    pub table: TableId,
    pub old: StorageId,
    pub new: StorageId,
}

/// A call of `pg_logical_emit_message`. One that is not transactional has a commit of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Message<'a> {
    pub is_transactional: bool,
    /// What the call has returned, if it is transactional.
    pub lsn: Timestamp,
    pub prefix: &'a str,
    pub content: &'a [u8],
}

impl<'a> Entry<'a> {
    pub fn encode(&self) -> Vec<u8> {
        match self {
            Entry::Row(RowEntry { old_key, new_key, old_row }) => {
                let keeps_key = old_key == new_key;
                let parts =
                    [(HAS_OLD_KEY, *old_key), (HAS_NEW_KEY, new_key.filter(|_| !keeps_key)), (HAS_OLD_ROW, *old_row)];
                let mut out = Vec::with_capacity(16 + parts.iter().flat_map(|it| it.1).map(<[u8]>::len).sum::<usize>());
                out.push(if keeps_key { KEEPS_KEY } else { 0 });
                for (flag, bytes) in parts.into_iter().filter_map(|(flag, bytes)| Some((flag, bytes?))) {
                    out[0] |= flag;
                    put_bytes(bytes, &mut out);
                }
                out
            }
            Entry::Truncate(Truncate { cascade, restart_identity, tables }) => {
                let mut out = vec![TRUNCATE, u8::from(*cascade) | u8::from(*restart_identity) << 1];
                put_count(tables.len(), &mut out);
                let numbers = tables.iter().flat_map(|it| [it.table.0, it.old.0, it.new.0]);
                numbers.for_each(|number| put_number(number.into(), &mut out));
                out
            }
            Entry::Message(Message { is_transactional, lsn, prefix, content }) => {
                let mut out = vec![MESSAGE, u8::from(*is_transactional)];
                put_number(lsn.0, &mut out);
                put_bytes(prefix.as_bytes(), &mut out);
                put_bytes(content, &mut out);
                out
            }
        }
    }

    pub fn decode(bytes: &'a [u8]) -> Result<Entry<'a>> {
        let mut reader = Reader(bytes);
        let entry = Entry::read(&mut reader).and_then(|entry| reader.finish(entry));
        entry.ok_or_else(|| Error::corrupt("an entry of a change journal cannot be read"))
    }

    fn read(reader: &mut Reader<'a>) -> Option<Entry<'a>> {
        Some(match reader.byte()? {
            TRUNCATE => {
                let options = reader.byte()?;
                let tables = reader.list(|it| {
                    let (table, old, new) = (it.number()?, it.number()?, it.number()?);
                    Some(Emptied { table: TableId(table), old: StorageId(old), new: StorageId(new) })
                })?;
                Entry::Truncate(Truncate { cascade: options & 1 != 0, restart_identity: options & 2 != 0, tables })
            }
            MESSAGE => Entry::Message(Message {
                is_transactional: reader.byte()? != 0,
                lsn: Timestamp(reader.number()?),
                prefix: reader.text()?,
                content: reader.bytes()?,
            }),
            flags @ ..TRUNCATE => {
                let mut part = |flag: u8| if flags & flag == 0 { Some(None) } else { reader.bytes().map(Some) };
                let (old_key, new_key, old_row) = (part(HAS_OLD_KEY)?, part(HAS_NEW_KEY)?, part(HAS_OLD_ROW)?);
                let new_key = if flags & KEEPS_KEY == 0 { new_key } else { old_key };
                Entry::Row(RowEntry { old_key, new_key, old_row })
            }
            _ => return None,
        })
    }
}

/// Appends an entry behind a number.
pub(super) fn put_framed(number: u64, entry: &[u8], out: &mut Vec<u8>) {
    put_number(number, out);
    put_bytes(entry, out);
}

/// Takes the first number and entry off `bytes`, if it has all of them.
pub fn take_framed<'a>(bytes: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let mut reader = Reader(bytes);
    let framed = (reader.number()?, reader.bytes()?);
    *bytes = reader.0;
    Some(framed)
}
