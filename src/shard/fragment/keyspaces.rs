//! The partition maps that a fragment works with: those of this core's catalog, unless the statement has brought its own.

use super::owner::TabletContext;
use crate::{
    base::{
        ids::{IndexId, TabletId},
        key,
        sqlstate::SqlState,
    },
    catalog::{Keyspace, Table},
    error::{Error, Result},
    sql::expr::Context,
};
use std::sync::Arc;

/// The keyspace of a table's rows, or of the entries of an index.
pub(super) fn keyspace_of(
    tablet: &TabletContext,
    table: &Table,
    index: IndexId,
    context: &Context,
) -> Result<Arc<Keyspace>> {
    let id = table.keyspace_of(index);
    let new = context.new_keyspaces.iter().find(|keyspace| keyspace.id == id).cloned();
    let known = new.or_else(|| tablet.transactions.with_catalog(|catalog| catalog.keyspace(id).cloned()));
    known.or_else(|| tablet.transactions.dropped_keyspace(id)).ok_or_else(|| {
        let part = if id == table.keyspace { "table" } else { "an index of table" };
        let message = format!("{part} \"{}\" was dropped or is not known here yet", table.name);
        Error::new(SqlState::SERIALIZATION_FAILURE, message)
            .with_hint("Run the transaction again.")
            .with_stale_catalog()
    })
}

/// All keyspaces of a table, for a fragment that writes to it.
pub(super) struct TableKeyspaces {
    pub rows: Arc<Keyspace>,
    indexes: Vec<(IndexId, Arc<Keyspace>)>,
}

impl TableKeyspaces {
    pub fn new(tablet: &TabletContext, table: &Table, context: &Context) -> Result<TableKeyspaces> {
        let mut indexes = Vec::new();
        for index in table.indexes.iter().filter(|index| index.keyspace.is_some()) {
            indexes.push((index.id, keyspace_of(tablet, table, index.id, context)?));
        }
        Ok(TableKeyspaces { rows: keyspace_of(tablet, table, IndexId::PRIMARY, context)?, indexes })
    }

    /// The tablet of a row or index entry.
    #[inline]
    pub fn tablet_of_key(&self, table: &Table, user_key: &[u8]) -> Option<TabletId> {
        let own = self.indexes.iter().find(|(id, _)| key::split(user_key).is_some_and(|(_, index, ..)| index == *id));
        own.map_or(&self.rows, |(_, keyspace)| keyspace).tablet_of_key(table, user_key)
    }
}
