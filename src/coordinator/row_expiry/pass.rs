//! One pass over a table: a single query finds the expired rows, and small transactions delete them by their keys.

use super::statements::{Expired, Subject};
use crate::{
    base::{boxed::boxed, ids::TableId, sqlstate::SqlState},
    coordinator::state::{connection::UNIX_TO_2000_MICROS, shared::Core},
    error::{Error, Result},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

/// The rows of one transaction.
const BATCH_ROWS: usize = 200;
/// A transaction is followed by a pause that is as long as it took, or this.
const PAUSE_MIN: Duration = Duration::from_millis(10);
/// Passes are a tenth of the `ttl` apart, within these limits.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(60);
/// Searching and failing take at most about one part in so many of the time, unless the rest would be longer than the limit.
const REST_FACTOR: u32 = 10;
const REST_MAX: Duration = Duration::from_secs(3600);
/// After deleting for so long, a pass releases its snapshot and lets other tables have a turn.
const TURN: Duration = Duration::from_secs(60);

/// What the passes over a table leave for the schedule.
#[derive(Default)]
pub struct Progress {
    pub is_running: Cell<bool>,
    pub next_pass: Cell<Duration>,
    /// When the oldest row expired that may still be there, by [`clock`].
    pub overdue_since: Cell<Option<i64>>,
    pub deleted: Cell<u64>,
    pub errors: Cell<u64>,
    /// The message of the last pass's error, which is not logged again.
    logged: RefCell<Option<String>>,
}

impl Progress {
    pub fn note_overdue(&self, since: i64) {
        self.overdue_since.set(self.overdue_since.get().into_iter().chain([since]).min());
    }
}

/// The wall clock, as a `timestamptz`.
pub fn clock(core: &Core) -> i64 {
    core.shard.env().wall_micros() - UNIX_TO_2000_MICROS
}

/// Makes a pass, and schedules the next.
pub async fn run(core: Rc<Core>, table: TableId, progress: Rc<Progress>) {
    if let Some(subject) = Subject::of(&core.shard.catalog(), table) {
        let (began, useful) = (core.shard.env().now(), Duration::ZERO);
        let mut pass =
            Pass { core: &core, subject: &subject, progress: &progress, began, useful, left: None, has_failed: false };
        let outcome = pass.sweep().await;
        progress.next_pass.set(core.shard.env().now() + pass.finish(outcome));
    }
    progress.is_running.set(false);
}

struct Pass<'a> {
    core: &'a Rc<Core>,
    subject: &'a Subject,
    progress: &'a Progress,
    began: Duration,
    /// The time of the transactions that have deleted rows, with their pauses.
    useful: Duration,
    /// When the oldest row expired that was found but not deleted.
    left: Option<i64>,
    has_failed: bool,
}

impl Pass<'_> {
    /// False if it has stopped early.
    async fn sweep(&mut self) -> Result<bool> {
        let mut search = boxed(self.subject.search(self.core)).await?;
        while let Some(rows) = search.next().await? {
            rows.iter().for_each(|row| self.progress.note_overdue(row.since));
            let mut batches = Vec::from_iter(rows.chunks(BATCH_ROWS).rev());
            while let Some(batch) = batches.pop() {
                // The next pass repeats the wasted work, so that must be the smaller part.
                if !self.is_wanted() || self.useful > TURN.max(self.wasted()) {
                    return Ok(false);
                }
                let (env, began) = (self.core.shard.env(), self.core.shard.env().now());
                let outcome = boxed(self.subject.delete(self.core, search.cutoff, batch)).await?;
                env.sleep(env.now().saturating_sub(began).max(PAUSE_MIN)).await;
                match outcome {
                    Ok(deleted) => self.note_deleted(batch, deleted, env.now().saturating_sub(began)),
                    // Halving isolates the rows that cannot be deleted.
                    Err(_) if batch.len() > 1 => batches.extend(batch.chunks(batch.len().div_ceil(2)).rev()),
                    Err(error) => {
                        self.note_error(&error);
                        self.note_deleted(batch, Vec::new(), Duration::ZERO);
                    }
                }
            }
        }
        Ok(true)
    }

    fn is_wanted(&self) -> bool {
        super::is_runner(self.core) && self.subject.is_current(self.core)
    }

    fn wasted(&self) -> Duration {
        self.core.shard.env().now().saturating_sub(self.began + self.useful)
    }

    /// `deleted` has [`Expired::since`] of the rows that have gone.
    fn note_deleted(&mut self, batch: &[Expired], mut deleted: Vec<i64>, took: Duration) {
        self.progress.deleted.update(|count| count + deleted.len() as u64);
        if !deleted.is_empty() {
            self.useful += took;
        }
        for row in batch {
            match deleted.iter().position(|since| *since == row.since) {
                Some(place) => _ = deleted.swap_remove(place),
                None => self.left = self.left.into_iter().chain([row.since]).min(),
            }
        }
    }

    /// Losing against another transaction is no error. The lag shows if it keeps happening.
    fn note_error(&mut self, error: &Error) {
        if error.state() == SqlState::LOCK_NOT_AVAILABLE || error.state().as_str().starts_with("40") {
            return;
        }
        self.progress.errors.update(|count| count + 1);
        if !std::mem::replace(&mut self.has_failed, true)
            && self.progress.logged.replace(Some(error.message().to_owned())).as_deref() != Some(error.message())
        {
            tracing::warn!(%error, "expired rows of {} cannot be deleted", self.subject);
        }
    }

    /// Gives the time until the next pass.
    fn finish(mut self, outcome: Result<bool>) -> Duration {
        let rest = match outcome {
            _ if !self.is_wanted() => return Duration::ZERO,
            Ok(false) => return Duration::ZERO,
            Ok(true) => {
                self.progress.overdue_since.set(self.left);
                self.progress.logged.borrow_mut().take_if(|_| !self.has_failed);
                (self.wasted() * REST_FACTOR).min(REST_MAX)
            }
            Err(error) => {
                self.progress.note_overdue(clock(self.core));
                self.note_error(&error);
                // Most of the time may have been a wait for a tablet.
                self.wasted().min(REST_MAX)
            }
        };
        (self.subject.ttl_length / 10).clamp(INTERVAL_MIN, INTERVAL_MAX).max(rest)
    }
}
