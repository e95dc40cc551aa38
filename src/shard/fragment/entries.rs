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
    /// The primary key follows the columns of an entry.
    is_plain: bool,
    is_global: bool,
    key: Vec<u8>,
    /// The partition of the last row, which often has the next one too.
    pid: usize,
}

impl RowKeys {
    /// For an index other than the primary key.
    pub fn new(table: &Table, index: IndexId) -> Result<RowKeys> {
        let (is_plain, is_global) =
            table.index(index).map_or((true, true), |it| (!it.unique && !it.is_inverted(), it.is_global()));
        let (columns, key) = (key_columns(table, index)?, Vec::with_capacity(64));
        Ok(RowKeys { index, columns, is_plain, is_global, key, pid: usize::MAX })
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
        let primary_key = match if self.is_plain { None } else { table.index(self.index) } {
            Some(index) if index.unique => Some(table.entry_row_key(index, value)),
            Some(_) => behind_token(columns),
            None => self.behind_columns(columns),
        };
        let primary_key = primary_key.ok_or_else(|| Error::corrupt("an index entry cannot be decoded"))?;
        let position = keyspace.partitioner().position(table.partition_key(primary_key));
        // A follower is sent only scans whose rows are in its own tablet.
        let is_elsewhere = self.is_global && own.as_follower().is_none();
        let tablet = if is_elsewhere { self.tablet_at(keyspace, &position) } else { own };
        self.key.clear();
        self.key.extend_from_slice(&key::prefix(table.storage, IndexId::PRIMARY, position.bucket()));
        self.key.extend_from_slice(primary_key);
        Ok((tablet, &self.key))
    }

    /// Whether the rows may be in other tablets than their entries.
    #[inline]
    pub(super) fn is_global(&self) -> bool {
        self.is_global
    }

    fn tablet_at(&mut self, keyspace: &Keyspace, position: &[u8]) -> TabletId {
        let partitions = keyspace.partitions();
        let is_same = keyspace.partitioner().is_ordered()
            && partitions.get(self.pid).is_some_and(|last| self.pid == 0 || *last.start <= *position)
            && partitions.get(self.pid + 1).is_none_or(|next| *position < *next.start);
        if !is_same {
            self.pid = keyspace.pid_at(position);
        }
        partitions[self.pid].tablet
    }

    /// The primary key's bytes in an entry of an index that is not unique.
    fn behind_columns<'e>(&self, entry: &'e [u8]) -> Option<&'e [u8]> {
        self.columns.iter().try_fold(entry, |rest, column| key::skip_value(rest, column.data_type, column.descending))
    }
}
