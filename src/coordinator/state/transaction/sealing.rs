//! Seals the snapshot of a transaction before its client hears that it is taken (`control/seals.rs`), and refuses the statements that
//! may read a tablet which has stayed unsealed.

use crate::{
    catalog::index_keyspace::tablets_of, coordinator::state::connection::Connection, error::Result, kv::Level,
    sql::statement::Statement, txn::Snapshot,
};
use std::rc::Rc;

/// Whether later statements would read at a snapshot that is not sealed yet.
#[inline]
pub fn is_due(connection: &Connection) -> bool {
    let is_unsealed = |snapshot: &Rc<Snapshot>| !snapshot.is_sealed();
    connection.kv().is_some_and(|kv| kv.level() != Level::ReadCommitted && kv.snapshot().is_some_and(is_unsealed))
        && !connection.is_one_call
}

/// Seals the snapshot that the transaction has now.
pub async fn seal(connection: &mut Connection) -> Result<()> {
    let (core, mut unsealed) = (connection.core.clone(), Vec::new());
    let seals = core.shard.control().seals();
    if connection.kv().and_then(|kv| kv.snapshot()).is_none_or(|snapshot| snapshot.is_sealed()) {
        return Ok(());
    }
    // A snapshot that lags would move when it reads more (`admission/clock.rs`). This is the last moment at which it may.
    if connection.lags {
        unsealed = seals.seal_at(core.shard.sequencer().next()).await?;
        let (made, open) = (connection.made_by_now(), connection.open_transaction());
        if open.kv.move_snapshot_to_now().await? {
            open.made = made;
            connection.lags = false;
        }
    }
    if let Some(snapshot) = connection.kv().and_then(|kv| kv.snapshot()) {
        unsealed.extend(seals.seal_at(snapshot.timestamp()).await?);
        snapshot.note_sealed(unsealed);
    }
    Ok(())
}

/// Fails with 40001 if a table of the statement has an unsealed tablet. Rows that have moved are read where the snapshot had them.
pub fn check_tables(connection: &Connection, snapshot: &Snapshot, statement: &Statement) -> Result<()> {
    let (now, then) = (connection.catalog(), connection.transaction.as_ref().and_then(|open| open.made.catalog()));
    for catalog in then.into_iter().chain([&*now]) {
        for table in statement.dependencies.iter().filter_map(|(table, _)| catalog.table(*table)) {
            snapshot.check_sealed(tablets_of(catalog, table))?;
        }
    }
    Ok(())
}
