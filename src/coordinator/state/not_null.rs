//! Adding NOT NULL to a multi-leader table.
//!
//! Any replica may have a row that no other has, and no lock stops its writers. So the rows of all replicas are checked twice: by
//! the statement, and after its commit, once every replica refuses writes under the old definition. If the second check fails, the
//! constraint is dropped again. No acknowledged row is ever removed for it.

use super::{deferred::DeferredWrites, replicas::for_client};
use crate::{
    base::{ids::TabletId, key, modes::Quorum, sqlstate::SqlState},
    catalog::{Catalog, Table},
    cluster::proto::Proto,
    error::{Effect, Error, Result},
    kv::{
        CatalogAccess, CatalogLocks, Kv, Transaction,
        quorum::{Consistency, Quorums},
        records::Retry,
    },
    rpc::calls,
    tablet::multi::records_of,
};
use std::{cell::RefCell, future::pending, sync::Arc, time::Duration};

/// Records that are read at once.
const PAGE_ROWS: u32 = 1024;
const LOCK_TIMEOUT: Option<Duration> = Some(Duration::from_secs(10));

/// The error for a column that cannot become NOT NULL.
pub fn contains_nulls(table: &Table, column: &str) -> Error {
    let message = format!("column \"{column}\" of relation \"{}\" contains null values", table.name);
    Error::new(SqlState::NOT_NULL_VIOLATION, message).with_table("public", &table.name).with_column(column)
}

/// Fails with 23502 if a row of any replica, or of the transaction, has a NULL that this new definition forbids. Fails with 57P03
/// unless all replicas answer.
pub async fn check_rows(kv: &Kv, table: &Table, own: &DeferredWrites) -> Result<()> {
    own.buffer().map_or(Ok(()), |buffer| buffer.check_not_null(table))?;
    let mut retry = Retry::default();
    loop {
        let (catalog, mut checked) = (kv.router().catalog(), Ok(()));
        for tablet in tablets_of(&catalog, table) {
            if checked.is_ok() {
                checked = check_tablet(kv, table, tablet, own).await;
            }
        }
        match checked {
            // A partition has moved.
            Err(error) if error.is_retryable() => Box::pin(retry.after(kv, error)).await?,
            checked => return checked.map_err(needs_all_replicas),
        }
    }
}

/// None if the transaction has created the table's storage.
fn tablets_of(committed: &Catalog, table: &Table) -> Vec<TabletId> {
    let keyspace = committed.table_of_storage(table.storage).and_then(|table| committed.keyspace(table.keyspace));
    keyspace.into_iter().flat_map(|keyspace| keyspace.tablets().map(|(tablet, _)| tablet)).collect()
}

async fn check_tablet(kv: &Kv, table: &Table, tablet: TabletId, own: &DeferredWrites) -> Result<()> {
    let (consistency, session) =
        (Consistency { read: Some(Quorum::All), write: None, sloppy: Some(false) }, RefCell::default());
    let (quorums, keys) = (Quorums { kv, table, consistency, session: &session }, records_of(table.storage));
    let mut next = Some(keys.start.to_vec());
    while let Some(start) = next {
        let (page, has_more) = quorums.scan_page(tablet, start..keys.end.to_vec(), PAGE_ROWS).await?;
        next = page.last().filter(|_| has_more).map(|((last, _), _)| key::successor(last));
        for ((key, record), _) in page {
            if let Some(column) = table.forbidden_null_in_record(&record)?
                && own.buffer().is_none_or(|buffer| buffer.row(&key).is_none())
            {
                return Err(contains_nulls(table, &column.name));
            }
        }
    }
    Ok(())
}

fn needs_all_replicas(error: Error) -> Error {
    match error.state() {
        SqlState::CANNOT_CONNECT_NOW => for_client(error).with_hint(
            "Any replica of a multi-leader table may have a NULL, so NOT NULL needs all of them. Start or remove the missing nodes.",
        ),
        _ => error,
    }
}

/// A table whose rows may have a NULL in columns that a transaction makes NOT NULL.
pub struct Tightened {
    table: Arc<Table>,
    positions: Vec<usize>,
}

impl Tightened {
    /// All such tables of a change of the catalog.
    pub fn between(base: &Catalog, current: &Catalog) -> Vec<Tightened> {
        let of_table = |id| {
            let (old, table) = (base.table(id)?, current.table(id).filter(|table| table.is_multi())?);
            let may_have_null = |position: usize| match old.columns.get(position) {
                Some(column) => !column.not_null,
                None => table.columns[position].missing_value().is_ok_and(|value| value.is_null()),
            };
            let columns = table.live_columns().filter(|(position, column)| column.not_null && may_have_null(*position));
            let positions = Vec::from_iter(columns.map(|(position, _)| position));
            (old.storage == table.storage && !positions.is_empty())
                .then(|| Tightened { table: table.clone(), positions })
        };
        current.tables_changed_since(base).into_iter().filter_map(of_table).collect()
    }

    /// After the commit: checks the rows that were written meanwhile.
    pub async fn confirm(&self, kv: &Kv) -> Result<()> {
        let Err(error) = self.check_again(kv).await else { return Ok(()) };
        let detail = match self.drop_constraints(kv).await {
            Ok(()) => "The check failed after the commit. The column allows NULL, and all other changes stay.".into(),
            Err(cause) => {
                format!("The check failed after the commit, and NOT NULL could not be dropped again: {cause}.")
            }
        };
        let error = if error.is_retryable() {
            Error::new(SqlState::STATEMENT_COMPLETION_UNKNOWN, error.message())
        } else {
            error
        };
        Err(needs_all_replicas(error).with_detail(detail).with_effect(Effect::Unknown))
    }

    async fn check_again(&self, kv: &Kv) -> Result<()> {
        kv.control().refresh_catalog().await?;
        let (router, catalog) = (kv.router(), kv.router().catalog());
        // Another session may have changed the table again.
        let Some(table) = catalog.table_of_storage(self.table.storage) else { return Ok(()) };
        let mut informed = Vec::new();
        for tablet in tablets_of(&catalog, table) {
            for seat in router.replicas_of(tablet) {
                if !informed.contains(&seat.node) {
                    kv.control().push_catalog(seat.node, &catalog).await?;
                    informed.push(seat.node);
                }
                // It passes the replica's writer, after all writes that were admitted under the old definition.
                router.call_replica(seat, tablet, calls::MergeRecords { request: Proto::default() }).await?;
            }
        }
        check_rows(kv, table, &DeferredWrites::default()).await
    }

    async fn drop_constraints(&self, kv: &Kv) -> Result<()> {
        let mut transaction = Transaction::begin(kv);
        // The constraint is false, so no open schema change may delay this. One of the same table fails instead.
        CatalogLocks(&mut transaction).begin(CatalogAccess::Metadata, LOCK_TIMEOUT, pending()).await?;
        let catalog = transaction.catalog_mut()?;
        if let Some(mut table) = catalog.table_of_storage(self.table.storage).map(|table| Table::clone(table)) {
            self.positions.iter().for_each(|position| table.columns[*position].not_null = false);
            table.version += 1;
            catalog.put_table(table);
        }
        transaction.commit().await
    }
}
