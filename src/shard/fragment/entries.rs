//! From the entries of an index to the rows that they point to.

use crate::{
    base::{
        ids::{IndexId, TabletId},
        key,
    },
    catalog::{Keyspace, Table},
    error::{Error, Result},
    sql::{
        inverted::behind_token,
        spans::{KeyColumn, key_columns},
    },
};

/// Makes the user keys of rows, one at a time in the same memory.
pub struct RowKeys {
    index: IndexId,
    columns: Vec<KeyColumn>,
    key: Vec<u8>,
}

impl RowKeys {
    /// For an index other than the primary key.
    pub fn new(table: &Table, index: IndexId) -> Result<RowKeys> {
        Ok(RowKeys { index, columns: key_columns(table, index)?, key: Vec::with_capacity(64) })
    }

    /// The tablet and the user key of the row of an entry, which was read on the tablet `own`.
    pub fn of_entry(
        &mut self,
        table: &Table,
        keyspace: &Keyspace,
        own: TabletId,
        entry: &[u8],
        value: &[u8],
    ) -> Result<(TabletId, &[u8])> {
        let Some((.., columns)) = key::split(entry) else {
            return Err(Error::corrupt("an index entry without a prefix"));
        };
        let primary_key = match table.index(self.index) {
            Some(index) if index.unique => Some(table.entry_row_key(index, value)),
            Some(index) if index.is_inverted() => behind_token(columns),
            _ => self.behind_columns(columns),
        };
        let primary_key = primary_key.ok_or_else(|| Error::corrupt("an index entry cannot be decoded"))?;
        let position = keyspace.partitioner().position(table.partition_key(primary_key));
        // A follower is sent only scans whose rows are in its own tablet.
        let is_elsewhere = table.is_placed_by_own_columns(self.index) && own.as_follower().is_none();
        let tablet = if is_elsewhere { keyspace.tablet_at(&position) } else { own };
        self.key.clear();
        self.key.extend_from_slice(&key::prefix(table.storage, IndexId::PRIMARY, position.bucket()));
        self.key.extend_from_slice(primary_key);
        Ok((tablet, &self.key))
    }

    /// The primary key's bytes in an entry of an index that is not unique.
    fn behind_columns<'e>(&self, entry: &'e [u8]) -> Option<&'e [u8]> {
        self.columns.iter().try_fold(entry, |rest, column| key::skip_value(rest, column.data_type, column.descending))
    }
}
