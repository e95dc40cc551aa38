//! Transactions that share a snapshot: `pg_export_snapshot()`, SET TRANSACTION SNAPSHOT, and the snapshot of a new slot.
//!
//! A shared snapshot never moves. So reads follow moved rows to the tablets that had them (`execution/query/reroute.rs`), and a table
//! that was emptied or rewritten since cannot be read (`visibility.rs`).

use super::{sealing, visibility::Made};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        sqlstate::SqlState,
    },
    coordinator::state::connection::Connection,
    error::{Error, Result},
    kv::{
        Level,
        exports::{self, SnapshotExport},
    },
    txn::Snapshot,
};

/// The different snapshots that one transaction exports. Only READ COMMITTED has more than one.
const EXPORTS_MAX: usize = 1024;

/// Fails unless the transaction can still take a snapshot from elsewhere. `what` is the subject of the message.
pub fn check_adoptable(connection: &Connection, what: &str) -> Result<()> {
    let is_late = connection.transaction.as_ref().is_some_and(|open| {
        open.has_queried || open.kv.snapshot().is_some() || open.kv.catalog_change().is_some() || open.savepoints() > 0
    });
    let error = if is_late {
        Error::new(SqlState::ACTIVE_SQL_TRANSACTION, format!("{what} must be called before any query"))
    } else if connection.settings.level() == Level::ReadCommitted {
        let message = "a snapshot-importing transaction must have isolation level SERIALIZABLE or REPEATABLE READ";
        Error::new(SqlState::FEATURE_NOT_SUPPORTED, message)
    } else {
        return Ok(());
    };
    Err(error.with_hint("Send it directly after BEGIN ISOLATION LEVEL REPEATABLE READ."))
}

/// Makes a snapshot that of the transaction, which has passed [`check_adoptable`].
pub fn adopt(connection: &mut Connection, snapshot: Snapshot) -> Boxed<'_, Result<()>> {
    boxed(async move {
        let catalog =
            connection.cancel.race(exports::catalog_at(connection.core.shard.kv(), snapshot.timestamp())).await?;
        connection.lags = false;
        let open = connection.open_transaction();
        (open.made, open.has_queried) = (Made::by(&catalog), true);
        open.kv.adopt_snapshot(snapshot, catalog);
        Ok(())
    })
}

/// SET TRANSACTION SNAPSHOT.
pub(crate) async fn import(connection: &mut Connection, id: &str) -> Result<()> {
    check_adoptable(connection, "SET TRANSACTION SNAPSHOT")?;
    let transaction = connection.open_transaction().kv.id();
    let importing = exports::import(connection.core.shard.kv(), id, transaction, connection.database);
    let snapshot = connection.cancel.race(importing).await?;
    adopt(connection, snapshot).await
}

/// Exports the snapshot that the transaction has taken, until the transaction ends. Returns its id.
pub(crate) async fn export(connection: &mut Connection) -> Result<String> {
    let (kv, database) = (connection.core.shard.kv().clone(), connection.database);
    if connection.open_transaction().kv.has_savepoint() {
        let error = Error::new(SqlState::ACTIVE_SQL_TRANSACTION, "cannot export a snapshot from a subtransaction");
        return Err(error.with_hint("Export it before the first savepoint."));
    }
    let cancel = connection.cancel.clone();
    cancel.race(boxed(sealing::seal(connection))).await?;
    let open = connection.open_transaction();
    let snapshot = open.kv.snapshot().cloned().ok_or_else(|| Error::internal("there is no snapshot to export"))?;
    open.kv.reads_mut().pin();
    if let Some(same) = open.exports.iter().find(|export| export.timestamp() == snapshot.timestamp()) {
        return Ok(same.id());
    }
    if open.exports.len() == EXPORTS_MAX {
        let error = Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the transaction has exported too many snapshots");
        return Err(error.with_hint("End it, and export the next in a new one."));
    }
    let export = SnapshotExport::new(&kv, snapshot, database);
    let id = export.id();
    open.exports.push(export);
    Ok(id)
}
