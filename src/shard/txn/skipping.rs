//! Writes rows, but skips those that another transaction has updated since the snapshot. The coordinator rechecks these.
//!
//! A row is locked and looked up once: its write reuses the version that decided against skipping it.

use super::{
    Failure, TableUse, Transactions,
    buffer::Own,
    write::{Obstacle, Writer},
    write_lock::{WriteLock, mode_of},
};
use crate::{
    base::{lock_mode::LockMode, sqlstate::SqlState, write::Write},
    storage::lsm::{Newest, View},
};
use std::time::Duration;

const ROWS_BETWEEN_YIELDS: usize = 16;

/// Each of `rows` begins with a write of the row's own key. Reports the place and the key of each skipped row, also before a failure.
pub async fn write_unchanged(
    transactions: &Transactions,
    (writer, tables): (&Writer, &[TableUse]),
    rows: Vec<Vec<Write>>,
    mut skip: impl FnMut(usize, Vec<u8>),
) -> Result<(), Failure> {
    transactions.write(writer, Vec::new(), tables).await?;
    for (place, writes) in rows.into_iter().enumerate() {
        let Some(first) = writes.first() else { continue };
        transactions.check_writes(&writes)?;
        match lock_unchanged(WriteLock { transactions, writer, key: &first.key }, mode_of(first)).await? {
            Some(newest) => transactions.write_admitted(writer, writes, newest).await?,
            None => skip(place, first.key.clone()),
        }
        if place % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
            transactions.0.env.yield_if_needed().await;
        }
    }
    Ok(())
}

/// Locks a row, and gives what is known of its newest version. `None` if it was updated, or is held and the writer does not wait.
async fn lock_unchanged(lock: WriteLock<'_>, mode: LockMode) -> Result<Option<Newest>, Failure> {
    let WriteLock { transactions, writer, key } = lock;
    loop {
        let obstacle = match lock.try_acquire(mode)? {
            Some(obstacle) => obstacle,
            None => {
                let cached = newest_cached(lock)?;
                let newest = if cached == Newest::Unknown { transactions.newest(key).await? } else { cached };
                let mut state = transactions.0.state.borrow_mut();
                let open = writer.open(&mut state)?;
                match transactions.check(key, newest, open.snapshot, false, &open.own) {
                    Ok(None) => return Ok(Some(cached)),
                    _ if open.buffer.newest(key) != Own::Nothing => return Ok(Some(cached)),
                    Ok(Some(version)) => Obstacle::Version(version),
                    Err(Failure::Error(error))
                        if error.state() == SqlState::SERIALIZATION_FAILURE
                            && matches!(newest, Newest::Version { live: true, .. }) =>
                    {
                        return Ok(None);
                    }
                    Err(failure) => return Err(failure),
                }
            }
        };
        if matches!(obstacle, Obstacle::Lock(..) | Obstacle::Version(_)) && writer.patience == Some(Duration::ZERO) {
            transactions.unlock(writer, key);
            return Ok(None);
        }
        lock.wait_for(obstacle).await?;
    }
}

/// The newest version as far as it matters for a conflict, if that takes no read from the disk.
fn newest_cached(WriteLock { transactions, writer, key }: WriteLock<'_>) -> Result<Newest, Failure> {
    let spilled = {
        let mut state = transactions.0.state.borrow_mut();
        let open = writer.open(&mut state)?;
        (!open.own.is_empty()).then(|| View { snapshot: open.snapshot, own: open.own.clone() })
    };
    if spilled.is_some_and(|view| transactions.0.lsm.rules_out_conflict(&view, key)) {
        return Ok(Newest::Absent);
    }
    Ok(transactions.0.lsm.newest_cached(key)?)
}
