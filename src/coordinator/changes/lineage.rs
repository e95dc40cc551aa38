//! The storages that published tables have had during one transaction.
//!
//! Each TRUNCATE in the journal leads from one storage of a table to the next. Followed backwards from the storage after the commit,
//! they end at the *first* storage whose rows the table's last definition can decode. That is the one from before the transaction,
//! unless the transaction has created or rewritten the table.

use super::transaction::Commit;
use crate::{
    base::ids::{StorageId, TableId},
    catalog::Table,
    coordinator::state::transaction::journal::entry::{Emptied, Truncate},
};
use std::{collections::BTreeMap, sync::Arc};

/// How a table has got a storage.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// It had it before the transaction.
    Earlier,
    /// By a statement that has no entry, and that may have filled it.
    Filled,
    /// By the TRUNCATE with this number.
    Truncate(u64),
}

/// One storage of a table.
pub struct Holding {
    /// As it is after the commit.
    pub last: Arc<Table>,
    pub origin: Origin,
    storage: StorageId,
    truncations: u32,
}

impl Holding {
    /// The table as it would be had it kept the storage.
    pub fn table(&self) -> Table {
        Table { storage: self.storage, truncations: self.truncations, ..Table::clone(&self.last) }
    }
}

/// The storages of the tables that have got a new one.
pub struct Lineage(pub BTreeMap<StorageId, Holding>);

impl Lineage {
    pub fn of(commit: &Commit<'_>, truncates: &[(u64, Truncate)]) -> Lineage {
        let emptied =
            truncates.iter().flat_map(|(number, it)| it.tables.iter().map(|table| (table.new, (*number, table))));
        let (mut made_by, mut storages) = (BTreeMap::from_iter(emptied), BTreeMap::new());
        for last in commit.tables_with_new_storages() {
            let (mut storage, mut truncations) = (last.storage, last.truncations);
            while let Some((number, Emptied { old, .. })) = made_by.remove(&storage) {
                storages.insert(
                    storage,
                    Holding { last: last.clone(), origin: Origin::Truncate(number), storage, truncations },
                );
                (storage, truncations) = (*old, truncations.wrapping_sub(1));
            }
            let mut first = Holding { last: last.clone(), origin: Origin::Earlier, storage, truncations };
            if commit.has_new_storage(&first.table()) {
                first.origin = Origin::Filled;
            }
            storages.insert(storage, first);
        }
        Lineage(storages)
    }

    /// The table and the origin of a storage. `None` if its changes are not sent, or only as part of a rewrite.
    pub fn find(&self, commit: &Commit<'_>, storage: StorageId) -> Option<(TableId, Origin)> {
        match self.0.get(&storage) {
            Some(holding) => Some((holding.last.id, holding.origin)),
            None => {
                let table = commit.after.table_of_storage(storage).filter(|table| !commit.has_new_storage(table))?;
                Some((table.id, Origin::Earlier))
            }
        }
    }
}
