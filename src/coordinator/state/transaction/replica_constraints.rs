//! Adding NOT NULL or a validated CHECK constraint to a multi-leader table.
//!
//! Any replica may have a row that no other has, and no lock stops its writers. So the rows of all replicas are checked twice: by
//! the statement, and after its commit, once every replica refuses writes under the old definition. If the second check fails, the
//! constraint is taken back. No acknowledged row is ever removed for it.

use super::deferred::DeferredWrites;
use crate::{
    base::{boxed::boxed, ids::TabletId, key, merge, modes::Quorum, sqlstate::SqlState},
    catalog::{Catalog, RowRules, Table},
    cluster::proto::Proto,
    coordinator::state::{connection::Connection, replicas::for_client},
    error::{Effect, Error, Result},
    kv::{
        CatalogAccess, CatalogLocks, Kv, Transaction,
        quorum::{Consistency, Quorums},
        records::Retry,
    },
    rpc::calls,
    sql::bind::multi_rules::bind_rules,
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

/// The constraints of one definition of a table, for rows that were written under another.
pub struct Constraints<'a> {
    pub table: &'a Table,
    rules: Option<Arc<dyn RowRules>>,
}

impl<'a> Constraints<'a> {
    pub fn of(catalog: &Catalog, table: &'a Table) -> Result<Constraints<'a>> {
        Ok(Constraints { table, rules: (!table.checks.is_empty()).then(|| bind_rules(catalog, table)).transpose()? })
    }

    /// Fails with 23502 or 23514 if a stored row violates one.
    pub fn check(&self, row: &[u8]) -> Result<()> {
        match self.table.forbidden_null(row)? {
            Some(column) => Err(contains_nulls(self.table, &column.name)),
            None => self.rules.as_ref().map_or(Ok(()), |rules| rules.check_stored(row)),
        }
    }
}

/// Fails if a row of any replica, or of the transaction, violates this new definition. Fails with 57P03 unless all replicas answer.
pub async fn validate(connection: &Connection, table: &Table) -> Result<()> {
    let (constraints, own) = (Constraints::of(&connection.catalog(), table)?, connection.replicas().own);
    connection.cancel.race(Box::pin(check_rows(connection.core.shard.kv(), &constraints, &own))).await
}

async fn check_rows(kv: &Kv, constraints: &Constraints<'_>, own: &DeferredWrites) -> Result<()> {
    own.buffer().map_or(Ok(()), |buffer| buffer.check(constraints))?;
    let mut retry = Retry::default();
    loop {
        let (catalog, mut checked) = (kv.router().catalog(), Ok(()));
        for tablet in tablets_of(&catalog, constraints.table) {
            if checked.is_ok() {
                checked = check_tablet(kv, constraints, tablet, own).await;
            }
        }
        match checked {
            // A partition has moved.
            Err(error) if error.is_retryable() => boxed(retry.after(kv, error)).await?,
            checked => return checked.map_err(needs_all_replicas),
        }
    }
}

/// None if the transaction has created the table's storage.
fn tablets_of(committed: &Catalog, table: &Table) -> Vec<TabletId> {
    let keyspace = committed.table_of_storage(table.storage).and_then(|table| committed.keyspace(table.keyspace));
    keyspace.into_iter().flat_map(|keyspace| keyspace.tablets().map(|(tablet, _)| tablet)).collect()
}

async fn check_tablet(kv: &Kv, constraints: &Constraints<'_>, tablet: TabletId, own: &DeferredWrites) -> Result<()> {
    let table = constraints.table;
    let (consistency, session) =
        (Consistency { read: Some(Quorum::All), write: None, sloppy: Some(false) }, RefCell::default());
    let (quorums, keys) = (Quorums { kv, table, consistency, session: &session }, records_of(table.storage));
    let mut next = Some(keys.start.to_vec());
    while let Some(start) = next {
        let (page, has_more) = quorums.scan_page(tablet, start..keys.end.to_vec(), PAGE_ROWS).await?;
        next = page.last().filter(|_| has_more).map(|((last, _), _)| key::successor(last));
        let is_replaced = |key: &[u8]| own.buffer().is_some_and(|buffer| buffer.row(key).is_some());
        let check =
            |record: &[u8]| merge::versions(record)?.iter().try_for_each(|version| constraints.check(version.row));
        let check_page =
            || page.iter().filter(|((key, _), _)| !is_replaced(key)).try_for_each(|((_, record), _)| check(record));
        kv.router().env().run_preemptible(check_page).await?;
    }
    Ok(())
}

fn needs_all_replicas(error: Error) -> Error {
    match error.state() {
        SqlState::CANNOT_CONNECT_NOW => for_client(error).with_hint(
            "Any replica of a multi-leader table may have a violating row, so a new constraint needs all of them. Start or remove the missing nodes.",
        ),
        _ => error,
    }
}

/// A table whose rows may violate the constraints that a transaction adds.
pub struct Tightened {
    table: Arc<Table>,
    /// The columns that become NOT NULL.
    positions: Vec<usize>,
    /// The oids of the CHECK constraints that become valid, and whether each is new.
    checks: Vec<(u32, bool)>,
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
            let was_validated =
                |oid: u32| old.checks.iter().find(|check| check.oid == oid).map(|check| check.validated);
            let checks = table.checks.iter().filter(|check| check.validated && was_validated(check.oid) != Some(true));
            let checks = Vec::from_iter(checks.map(|check| (check.oid, was_validated(check.oid).is_none())));
            (old.storage == table.storage && !(positions.is_empty() && checks.is_empty())).then(|| Tightened {
                table: table.clone(),
                positions,
                checks,
            })
        };
        current.tables_changed_since(base).into_iter().filter_map(of_table).collect()
    }

    /// After the commit: checks the rows that were written meanwhile.
    pub async fn confirm(&self, kv: &Kv) -> Result<()> {
        let Err(error) = self.check_again(kv).await else { return Ok(()) };
        let detail = match self.drop_constraints(kv).await {
            Ok(()) => {
                "The check failed after the commit. The constraints are as before, and other changes stay.".into()
            }
            Err(cause) => {
                format!("The check failed after the commit, and the constraint could not be taken back: {cause}.")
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
        check_rows(kv, &Constraints::of(&catalog, table)?, &DeferredWrites::default()).await
    }

    async fn drop_constraints(&self, kv: &Kv) -> Result<()> {
        let mut transaction = Transaction::begin(kv);
        // The constraint is false, so no open schema change may delay this. One of the same table fails instead.
        CatalogLocks(&mut transaction).begin(CatalogAccess::Metadata, LOCK_TIMEOUT, pending()).await?;
        let catalog = transaction.catalog_mut()?;
        if let Some(mut table) = catalog.table_of_storage(self.table.storage).map(|table| Table::clone(table)) {
            self.positions.iter().for_each(|position| table.columns[*position].not_null = false);
            table.checks.retain(|check| !self.checks.contains(&(check.oid, true)));
            table.checks.iter_mut().for_each(|check| check.validated &= !self.checks.contains(&(check.oid, false)));
            table.version += 1;
            catalog.put_table(table);
        }
        transaction.commit().await
    }
}
