//! Locks a table for a step of an online rebuild, at a moment when no READ COMMITTED session relies on it (`jobs/pause.rs`).

use super::concurrent::{Step, is_automatic, lock};
use crate::{
    base::{boxed::boxed, ids::TableId, sqlstate::SqlState},
    coordinator::{
        execution::Execution,
        jobs::pause::{Pause, has_given_way},
    },
    error::{Error, Result},
};
use futures_lite::future::or;
use std::time::Duration;

/// The time between two attempts.
const RETRY: Duration = Duration::from_millis(500);
/// How long the cluster waits for the swap of its own rebuild. Giving up discards the copy, and waiting holds up the next index.
const AUTOMATIC_SWAP_MAX: Duration = Duration::from_secs(120);

/// Ends the open transaction, which must have changed nothing, and begins one that has the lock. The caller keeps the result
/// until it has committed. `lock_timeout` limits the whole wait.
pub async fn lock_paused(execution: &mut Execution<'_>, id: TableId, step: Step) -> Result<Pause> {
    let (env, limit) = (execution.connection.core.shard.env().clone(), execution.connection.settings.limits().lock);
    let limit = if step == Step::Swap && is_automatic(execution) { Some(AUTOMATIC_SWAP_MAX) } else { limit };
    let locking = boxed(attempts(execution, id, step));
    let Some(limit) = limit else { return locking.await };
    let timed_out = || Err(Error::new(SqlState::LOCK_NOT_AVAILABLE, "canceling statement due to lock timeout"));
    env.timeout(limit, locking).await.unwrap_or_else(timed_out)
}

async fn attempts(execution: &mut Execution<'_>, id: TableId, step: Step) -> Result<Pause> {
    let (core, cancel) = (execution.connection.core.clone(), execution.connection.cancel.clone());
    let mut delay = Duration::ZERO;
    loop {
        execution.connection.roll_back().await;
        // This transaction only ties the wait to the session's advisory locks.
        let session = (execution.connection.open_transaction().kv.id(), execution.connection.activity.process_id);
        let pausing = async {
            core.shard.env().sleep(delay).await;
            boxed(Pause::of_table(&core, id, Some(session))).await
        };
        let locked = match cancel.race(pausing).await {
            Ok(pause) => {
                execution.connection.roll_back().await;
                let locked = or(boxed(lock(execution, id, step)), async { Err(pause.overdue().await) }).await;
                locked.map(|()| pause)
            }
            failed => failed,
        };
        if !locked.as_ref().is_err_and(has_given_way) {
            return locked;
        }
        delay = RETRY;
    }
}
