//! Lists of records and lookups in an index, at one snapshot and with a transaction's own writes laid over it.

use super::{
    invalid,
    multi::{MultiRecords, RecordOptions},
    namespace::{Namespace, Record, RecordKey, decode_key, encode_column},
    transaction::Accesses,
};
use crate::{
    base::{
        ids::IndexId,
        json_field,
        key::{PREFIX_BYTES, successor},
        limits::KEY_BYTES_MAX,
        sqlstate::SqlState,
        time::Timestamp,
        write::check_key_bytes,
    },
    error::{Error, Result},
    kv::{Kv, Scan, followers::FollowerRoutes},
    sql::execute::memory::Budget,
    txn::ReadView,
};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
};

/// The most records of a page.
const LIMIT_MAX: usize = 10_000;
/// A page ends with the record that brings it to this size.
pub(super) const PAGE_BYTES: usize = 8 << 20;
/// Index entries that are read at once.
const ENTRIES_AT_ONCE: usize = 4096;
/// Memory of the keys that one lookup finds, and what each takes besides its bytes.
const FOUND_BYTES_MAX: usize = 64 << 20;
const FOUND_KEY_BYTES: usize = 128;

/// Which records a page lists. They come in the byte order of their partition keys, and then of their clustering keys.
#[derive(Clone, Debug)]
pub struct Listing {
    /// Bounds of the encoded key columns. The end is excluded.
    start: Vec<u8>,
    end: Option<Vec<u8>>,
    /// Encoded, if all records have the same.
    partition_key: Option<Vec<u8>>,
    limit: usize,
    offset: usize,
    skips_clustered: bool,
}

/// Records in key order.
#[derive(Debug, Default)]
pub struct Page {
    /// Fewer than the limit if they are long.
    pub records: Vec<Record>,
    /// For [`Listing::after`]; `None` if no record follows.
    pub next: Option<Vec<u8>>,
}

impl Listing {
    /// The first records of a namespace.
    pub fn new(limit: usize) -> Result<Listing> {
        if !(1..=LIMIT_MAX).contains(&limit) {
            return Err(invalid(format!("limit cannot be {limit}"), format!("Give a number from 1 to {LIMIT_MAX}.")));
        }
        Ok(Listing { start: Vec::new(), end: None, partition_key: None, limit, offset: 0, skips_clustered: false })
    }

    /// The records without a clustering key, from a partition key on. A page may have fewer than a large limit asks for.
    pub fn unclustered(from: &[u8], limit: usize) -> Result<Listing> {
        Ok(Listing { start: encoded(&[from])?, skips_clustered: true, ..Listing::new(limit.clamp(1, LIMIT_MAX))? })
    }

    /// Only those of one partition key, and between two clustering keys, which are both included.
    pub fn within(self, partition_key: &[u8], from: Option<&[u8]>, to: Option<&[u8]>) -> Result<Listing> {
        let start = encoded(&[partition_key, from.unwrap_or_default()])?.max(self.start);
        let partition = encoded(&[partition_key])?;
        let end = match to {
            Some(to) => successor(&encoded(&[partition_key, to])?),
            None => [&partition[..], &[u8::MAX]].concat(),
        };
        Ok(Listing { start, end: Some(end), partition_key: Some(partition), ..self })
    }

    /// Without the first records.
    pub fn skip(self, offset: usize) -> Listing {
        Listing { offset, ..self }
    }

    /// Only those that follow an earlier page.
    pub fn after(self, cursor: &[u8]) -> Result<Listing> {
        check_key_bytes(cursor.len(), 2 * KEY_BYTES_MAX)?;
        decode_key(cursor)?;
        Ok(Listing { start: successor(cursor).max(self.start), ..self })
    }

    /// Whether encoded key columns are within its bounds.
    pub(super) fn covers(&self, columns: &[u8]) -> bool {
        self.start.as_slice() <= columns && self.end.as_deref().is_none_or(|end| columns < end)
    }

    /// Whether a record within its bounds counts.
    pub(super) fn takes(&self, record: &Record) -> bool {
        !self.skips_clustered || record.key().clustering.is_empty()
    }

    /// How many records it skips or returns at most.
    pub(super) fn records_max(&self) -> usize {
        self.offset.saturating_add(self.limit)
    }
}

/// Reads one namespace at the timestamp of an open snapshot.
pub(super) struct Reader<'a> {
    pub kv: &'a Kv,
    pub namespace: &'a Namespace,
    pub view: ReadView,
    /// What the reading transaction has done to the namespace.
    pub own: Option<&'a Accesses>,
    pub budget: &'a Budget,
    /// The options of the request, exactly if the namespace is a multi-leader table. It is then read at R instead of with `view`.
    pub multi: Option<&'a RecordOptions>,
    pub followers: Option<FollowerRoutes<'a>>,
}

impl Reader<'_> {
    pub async fn list(&self, listing: &Listing) -> Result<Page> {
        let (mut page, mut memory) = (Page::default(), self.budget.hold(0));
        let (mut start, mut to_skip, mut last) = (Some(listing.start.clone()), listing.offset, Vec::new());
        while let Some(from) = start.take().filter(|start| listing.end.as_ref().is_none_or(|end| start < end)) {
            // One more than the page takes tells whether there is a next page.
            let wanted = to_skip.saturating_add(listing.limit + 1 - page.records.len()).min(LIMIT_MAX + 1);
            let records;
            (records, start) = self.next_records(listing, &from, wanted).await?;
            for (columns, record) in records {
                if !listing.takes(&record) {
                    continue;
                }
                if to_skip > 0 {
                    to_skip -= 1;
                } else if page.records.len() == listing.limit || memory.bytes() >= PAGE_BYTES {
                    return Ok(Page { next: Some(last), ..page });
                } else {
                    memory.grow(record.bytes())?;
                    page.records.push(record);
                    last = columns;
                }
            }
            self.kv.router().env().yield_if_needed().await;
        }
        Ok(page)
    }

    /// All records from `start` up to some key, by their key columns, and that key unless it is the end.
    async fn next_records(
        &self,
        listing: &Listing,
        start: &[u8],
        wanted: usize,
    ) -> Result<(BTreeMap<Vec<u8>, Record>, Option<Vec<u8>>)> {
        let partition_key =
            listing.partition_key.as_deref().filter(|_| self.namespace.table.partition_columns == Some(1));
        let (rows, has_more) =
            self.scan(IndexId::PRIMARY, partition_key, wanted).run(start, listing.end.as_deref()).await?;
        let rest = rows.last().filter(|_| has_more).map(|((key, _), _)| successor(&key[PREFIX_BYTES..]));
        let mut records = BTreeMap::new();
        for ((key, row), at) in rows {
            let record = match self.multi {
                Some(options) => MultiRecords { kv: self.kv, namespace: self.namespace, options }.decode(&key, &row)?,
                // The transaction's own write.
                None if at == Timestamp::MAX => self.namespace.decode(row, self.view.snapshot)?,
                None => self.namespace.decode(row, at)?,
            };
            records.extend(record.map(|record| (key[PREFIX_BYTES..].to_vec(), record)));
        }
        let end = rest.as_deref().or(listing.end.as_deref()).map_or(Bound::Unbounded, Bound::Excluded);
        for (columns, access) in
            self.own.into_iter().flat_map(|own| own.range::<[u8], _>((Bound::Included(start), end)))
        {
            match &access.write {
                Some(Some(record)) => drop(records.insert(columns.clone(), record.clone())),
                Some(None) => drop(records.remove(columns)),
                None => {}
            }
        }
        Ok((records, rest))
    }

    /// The encoded key columns of the records whose value has a field with this text.
    pub async fn query_index(&self, field: &str, value: &str) -> Result<BTreeSet<Vec<u8>>> {
        let index = self.namespace.index_on(field)?;
        let (mut found, mut memory) = (BTreeSet::new(), self.budget.hold(0));
        let prefix = encoded(&[value.as_bytes()])?;
        let (mut start, end) = (Some(prefix.clone()), [&prefix[..], &[u8::MAX]].concat());
        let scan = self.scan(index.id, index.is_global().then_some(&prefix), ENTRIES_AT_ONCE);
        while let Some(from) = start.take() {
            let (entries, has_more) = scan.run(&from, Some(&end)).await?;
            start = entries.last().filter(|_| has_more).map(|((key, _), _)| successor(&key[PREFIX_BYTES..]));
            for ((mut key, _), _) in entries {
                memory.grow(key.len() + FOUND_KEY_BYTES)?;
                found.insert(key.split_off(PREFIX_BYTES + prefix.len()));
            }
            if memory.bytes() > FOUND_BYTES_MAX {
                return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many records have this value")
                    .with_hint("Page through them with SQL: WHERE distdb_field(value, 'name') = '…' with LIMIT."));
            }
            self.kv.router().env().yield_if_needed().await;
        }
        for (columns, access) in self.own.into_iter().flatten() {
            let Some(write) = &access.write else { continue };
            match write.as_ref().and_then(|record| json_field::field(record.value(), field)) {
                Some(written) if written == value => found.insert(columns.clone()),
                _ => found.remove(columns),
            };
        }
        Ok(found)
    }

    fn scan<'s>(&'s self, index: IndexId, partition_key: Option<&'s [u8]>, limit: usize) -> Scan<'s> {
        let Namespace { table, keyspace, .. } = self.namespace;
        Scan {
            router: self.kv.router(),
            view: self.view,
            keyspace,
            table,
            index,
            partition_key,
            limit,
            followers: self.followers,
            quorums: self.multi.map(|options| options.quorums(self.kv, table)),
        }
    }
}

/// The encoded key columns of a record.
pub(super) fn columns_of(key: RecordKey<'_>) -> Result<Vec<u8>> {
    encoded(&[key.partition, key.clustering])
}

fn encoded(columns: &[&[u8]]) -> Result<Vec<u8>> {
    check_key_bytes(columns.iter().map(|column| column.len()).sum(), KEY_BYTES_MAX)?;
    let mut bytes = Vec::new();
    columns.iter().for_each(|column| encode_column(column, &mut bytes));
    Ok(bytes)
}
