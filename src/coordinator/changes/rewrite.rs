//! The changes of a transaction that has rewritten a table: the difference between its old and its new storage.
//!
//! Both are sorted by a digest of the columns that identify a row, since keys change their encoding and hidden row ids are drawn anew.
//! A column is *kept* if its old values can be read as values of its new type. An old row has NULL in the others.

use super::{
    published::{PublishedTable, RowDecoder},
    record::Change,
    source::{PastRows, Rows},
    transaction::Commit,
};
use crate::{
    base::{
        ids::IndexId,
        merge,
        sqlstate::SqlState,
        time::Timestamp,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Table, publication::identity_columns},
    error::{Error, Result},
    fragment::scratch::{Sorted, Sorter},
};

/// The last byte of a row's sort key.
const OLD: u8 = 0;
const NEW: u8 = 1;

fn keeps_values(from: DataType, to: DataType) -> bool {
    use TypeKind as K;
    let is_wider = matches!(
        (from.kind, to.kind),
        (K::Int2, K::Int4 | K::Int8) | (K::Int4, K::Int8) | (K::Text | K::Varchar, K::Text | K::Varchar)
    );
    from.array == to.array && (from.kind == to.kind || is_wider)
}

/// A table before and after a rewrite.
pub struct Rewrite<'a> {
    old: &'a Table,
    old_decoder: RowDecoder,
    new: &'a PublishedTable,
    /// By stored position.
    is_kept: Vec<bool>,
    /// Whether the reader can find the old rows by their replica identity.
    pub keeps_identity: bool,
    /// The columns by which rows are paired, and whether no two new rows agree in them.
    paired_by: Vec<usize>,
    is_key: bool,
}

impl<'a> Rewrite<'a> {
    pub fn new(old: &'a Table, new: &'a PublishedTable) -> Result<Rewrite<'a>> {
        let table = &new.table;
        let is_kept =
            Vec::from_iter(table.columns.iter().enumerate().map(
                |(position, column)| match old.columns.get(position) {
                    Some(was) => !column.dropped && keeps_values(was.data_type, column.data_type),
                    None => false,
                },
            ));
        let are_kept = |columns: &[usize]| !columns.is_empty() && columns.iter().all(|position| is_kept[*position]);
        let identity = identity_columns(table);
        let keeps_identity = are_kept(&identity);
        // An identity of fewer than all columns is a unique key.
        let key = match identity.len() < table.live_columns().count() && keeps_identity {
            true => identity,
            false => table.key_positions().collect(),
        };
        let is_key = are_kept(&key);
        let paired_by = if is_key { key } else { (0..is_kept.len()).filter(|position| is_kept[*position]).collect() };
        Ok(Rewrite { old, old_decoder: RowDecoder::new(old)?, new, is_kept, keeps_identity, paired_by, is_key })
    }

    /// Adds the changes that turn the old rows into the new ones.
    pub async fn compare(&self, commit: &Commit<'_>, mut new: Rows<'_>, changes: &mut Sorter) -> Result<()> {
        let mut sorter = commit.source.sorter();
        let mut rows = PastRows::new(commit.before, self.old, IndexId::PRIMARY, Timestamp(commit.at.0 - 1))?;
        while let Some((_, row)) = rows.next(commit.source).await? {
            let row = self.converted(&row)?;
            sorter.push(self.sort_key(&row, OLD)?, row).await?;
        }
        while let Some((_, row)) = new.next(commit.source).await? {
            sorter.push(self.sort_key(&row, NEW)?, row).await?;
        }
        let mut sorted = sorter.finish().await?;
        while let Some(digest) = sorted.peek().and_then(<[u8]>::split_last).map(|(_, digest)| digest.to_vec()) {
            self.compare_group(&digest, &mut sorted, changes).await?;
        }
        Ok(())
    }

    /// An old row that the new definition can decode.
    fn converted(&self, row: &[u8]) -> Result<Vec<u8>> {
        let mut values = self.old_decoder.decode(row)?;
        values
            .iter_mut()
            .zip(&self.is_kept)
            .filter(|(_, is_kept)| !**is_kept)
            .for_each(|(value, _)| *value = Value::Null);
        Ok(self.old_decoder.encode(&values, 0..values.len()))
    }

    fn sort_key(&self, row: &[u8], side: u8) -> Result<Vec<u8>> {
        let columns = self.new.decoder.encode(&self.new.decoder.decode(row)?, self.paired_by.iter().copied());
        Ok([&merge::digest(&columns)[..], &[side]].concat())
    }

    /// Pairs the rows that have one digest. Without a key, those of each side are interchangeable.
    async fn compare_group(&self, digest: &[u8], sorted: &mut Sorted, changes: &mut Sorter) -> Result<()> {
        let (mut old, mut unpaired, mut has_duplicates) = (Vec::new(), 0_u64, false);
        while let Some((key, row)) = sorted.next_with(digest).await? {
            match key.last() {
                // The key is new. A reader could not tell which of the rows that shared it has stayed, so all go.
                Some(&OLD) if self.is_key && unpaired > 0 => {
                    has_duplicates = true;
                    self.send(digest, Change::delete(&row), changes).await?;
                }
                Some(&OLD) => (old, unpaired) = (row, unpaired + 1),
                _ if unpaired == 0 || has_duplicates => self.send(digest, Change::insert(&row), changes).await?,
                _ => {
                    unpaired -= 1;
                    self.compare_pair(digest, &old, &row, changes).await?;
                }
            }
        }
        for _ in 0..unpaired {
            self.send(digest, Change::delete(&old), changes).await?;
        }
        Ok(())
    }

    async fn compare_pair(&self, digest: &[u8], old: &[u8], new: &[u8], changes: &mut Sorter) -> Result<()> {
        let PublishedTable { decoder, columns, actions, unique_keys, .. } = self.new;
        // Without an identity the reader has to convert its own rows, as it always must with PostgreSQL.
        let compared = Vec::from_iter(columns.iter().copied().filter(|at| self.keeps_identity || self.is_kept[*at]));
        let is_retyped = compared.iter().any(|at| *at < self.old.columns.len() && !self.is_kept[*at]);
        if !is_retyped && !decoder.differ(&decoder.decode(old)?, &decoder.decode(new)?, &compared) {
            return Ok(());
        }
        // What the reader has in such a column is unknown, so the update may free a value.
        let is_unknown = unique_keys.iter().flat_map(|key| &key.columns).any(|at| !self.is_kept[*at]);
        let may_free = is_unknown || self.new.table.key_positions().any(|at| !self.paired_by.contains(&at));
        if may_free && actions.insert && actions.update && actions.delete {
            self.send(digest, Change::delete(old), changes).await?;
            return self.send(digest, Change::insert(new), changes).await;
        }
        self.send(digest, Change { old: Some(old), new: Some(new) }, changes).await
    }

    async fn send(&self, digest: &[u8], change: Change<'_>, changes: &mut Sorter) -> Result<()> {
        let is_published = if change.new.is_some() { self.new.actions.update } else { self.new.actions.delete };
        if change.old.is_some() && is_published && !self.keeps_identity {
            let message = format!("the rewrite of table \"{}\" cannot be sent as changes of rows", self.new.table.name);
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
                .with_detail(
                    "Its transaction changed both rows and their replica identity, and truncates were not published.",
                )
                .with_hint("Create a new slot, and copy the table again."));
        }
        self.new.add(digest, change, changes).await
    }
}
