//! One pass over a table: a single query finds the expired rows, and small transactions delete them by their keys.

use super::{
    Schedule,
    referrers::Referrers,
    statements::{Cutoff, Expired, Subject},
};
use crate::{
    base::{boxed::boxed, datetime::MICROS_PER_MINUTE, ids::TableId, sqlstate::SqlState},
    coordinator::state::shared::Core,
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
/// A row that passes have left without an error for so long is reported.
const LEFT_MICROS_MAX: i64 = MICROS_PER_MINUTE;
/// So is a pass that has lost against other transactions for so long. It may take hours to try each row of a locked table.
const BLOCKED_MAX: Duration = Duration::from_secs(60);

/// What the passes over a table leave for the schedule. Times in microseconds are those of the job's clock.
#[derive(Default)]
pub struct Progress {
    pub is_running: Cell<bool>,
    pub next_pass: Cell<Duration>,
    /// When the oldest row expired that may still be there.
    pub overdue_since: Cell<Option<i64>>,
    pub deleted: Cell<u64>,
    pub errors: Cell<u64>,
    /// Why expired rows stay. Every role can read it, so it has no message of a trigger.
    pub trouble: RefCell<Option<Error>>,
    /// The time of the first pass that has left the oldest row.
    first_left: Cell<Option<i64>>,
    /// The message of the last pass's error, which is not logged again.
    logged: RefCell<Option<String>>,
}

impl Progress {
    pub fn note_overdue(&self, since: i64) {
        self.overdue_since.set(self.overdue_since.get().into_iter().chain([since]).min());
    }
}

/// Makes a pass for the rows that have expired by `now`, and schedules the next.
pub async fn run(core: Rc<Core>, schedule: Rc<Schedule>, table: TableId, progress: Rc<Progress>, now: i64) {
    let (subject, referrers) = (Subject::of(&core.shard.catalog(), table), Referrers::of(&core.shard.catalog(), table));
    if let Some(subject) = &subject {
        let mut pass = Pass {
            core: &core,
            schedule: &schedule,
            subject,
            referrers: referrers.as_ref(),
            progress: &progress,
            began: core.shard.env().now(),
            useful: Duration::ZERO,
            blocked: Duration::ZERO,
            has_failed: false,
        };
        let outcome = pass.sweep(now).await;
        progress.next_pass.set(core.shard.env().now() + pass.finish(outcome, now));
    }
    progress.is_running.set(false);
}

struct Pass<'a> {
    core: &'a Rc<Core>,
    schedule: &'a Schedule,
    subject: &'a Subject,
    referrers: Option<&'a Referrers>,
    progress: &'a Progress,
    began: Duration,
    /// The time of the transactions that have deleted rows, with their pauses.
    useful: Duration,
    /// The same for those that have lost against others.
    blocked: Duration,
    has_failed: bool,
}

impl Pass<'_> {
    /// False if it has stopped early.
    async fn sweep(&mut self, now: i64) -> Result<bool> {
        let (cutoff, mut may_have_left) = (self.subject.cutoff(now)?, false);
        let mut search = boxed(self.subject.search(self.core, cutoff)).await?;
        while let Some(rows) = search.next().await? {
            rows.iter().for_each(|row| self.progress.note_overdue(row.since));
            // Each with the referrers that are yet to be tried for it.
            let mut batches = Vec::from_iter(rows.chunks(BATCH_ROWS).rev().map(|batch| (batch, self.referrers)));
            while let Some((batch, referrers)) = batches.pop() {
                // The next pass repeats the wasted work, so that must be the smaller part.
                if !self.is_wanted() || self.useful > TURN.max(self.wasted()) {
                    return Ok(false);
                }
                let mut outcome = self.delete(cutoff, batch, None).await?;
                may_have_left |= outcome.as_ref().ok() != Some(&(batch.len() as u64));
                if referrers.is_some() && outcome.as_ref().is_err_and(is_still_referenced) {
                    outcome = self.delete(cutoff, batch, referrers).await?;
                    // Live rows refer to what is left of it. A trigger may still delete those.
                    batches.extend(outcome.is_ok().then_some((batch, None)));
                }
                match outcome {
                    Ok(_) => {}
                    // Halving isolates the rows that cannot be deleted.
                    Err(_) if batch.len() > 1 => {
                        batches.extend(batch.chunks(batch.len().div_ceil(2)).rev().map(|half| (half, referrers)));
                    }
                    Err(error) => self.note_error(&error),
                }
            }
        }
        // A row that its batch did not delete may have been refreshed, or deleted with another.
        let left = if may_have_left { boxed(self.subject.oldest(self.core, cutoff)).await? } else { None };
        self.progress.overdue_since.set(left);
        Ok(true)
    }

    /// Runs one transaction and its pause, and counts the deleted rows.
    async fn delete(&mut self, cutoff: Cutoff, rows: &[Expired], with: Option<&Referrers>) -> Result<Result<u64>> {
        let (core, subject) = (self.core, self.subject);
        let (env, began) = (core.shard.env(), core.shard.env().now());
        let outcome = match with {
            Some(referrers) => boxed(referrers.delete(core, subject, cutoff, rows)).await?,
            None => boxed(subject.delete(core, cutoff, rows)).await?.map(|count| vec![(subject.table, count)]),
        };
        outcome.iter().flatten().for_each(|(table, count)| self.schedule.count_deleted(*table, *count));
        env.sleep(env.now().saturating_sub(began).max(PAUSE_MIN)).await;
        let deleted = outcome.map(|counts| counts.iter().map(|(_, count)| count).sum::<u64>());
        if matches!(deleted, Ok(1..)) {
            self.useful += env.now().saturating_sub(began);
        } else if deleted.as_ref().is_err_and(is_conflict) {
            self.blocked += env.now().saturating_sub(began);
            if self.blocked >= BLOCKED_MAX && !self.has_failed {
                self.progress.trouble.replace(Some(self.stuck()));
            }
        }
        Ok(deleted)
    }

    fn is_wanted(&self) -> bool {
        super::is_runner(self.core) && self.subject.is_current(self.core)
    }

    fn wasted(&self) -> Duration {
        self.core.shard.env().now().saturating_sub(self.began + self.useful)
    }

    /// Losing against another transaction is no error. It is reported if it keeps happening.
    fn note_error(&mut self, error: &Error) {
        if is_conflict(error) {
            return;
        }
        self.progress.errors.update(|count| count + 1);
        if std::mem::replace(&mut self.has_failed, true) {
            return;
        }
        let hint = "The node's log has the error. Remove its cause, or give the rows a later time or NULL.";
        let trouble = self.trouble(&format!("SQLSTATE {}", error.state().as_str())).with_hint(hint);
        self.progress.trouble.replace(Some(trouble));
        if self.progress.logged.replace(Some(error.message().to_owned())).as_deref() != Some(error.message()) {
            tracing::warn!(%error, "expired rows of {} cannot be deleted", self.subject);
        }
    }

    fn trouble(&self, cause: &str) -> Error {
        let message = format!("expired rows of {} cannot be deleted: {cause}", self.subject);
        Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
    }

    fn stuck(&self) -> Error {
        self.trouble("a lock or a trigger keeps them").with_hint(
            "End the transaction that locks them or their children, or correct the trigger that returns NULL.",
        )
    }

    /// Gives the time until the next pass.
    fn finish(mut self, outcome: Result<bool>, now: i64) -> Duration {
        let progress = self.progress;
        let rest = match outcome {
            _ if !self.is_wanted() => return Duration::ZERO,
            Ok(false) => return Duration::ZERO,
            Ok(true) => self.wasted() * REST_FACTOR,
            Err(error) => {
                progress.note_overdue(now);
                self.note_error(&error);
                // Most of the time may have been a wait for a tablet.
                self.wasted()
            }
        };
        let first_left = |since: i64| progress.first_left.get().filter(|first| since <= *first).unwrap_or(now);
        progress.first_left.set(progress.overdue_since.get().map(first_left));
        if !self.has_failed {
            let is_stuck = |first: &i64| now - first >= LEFT_MICROS_MAX || self.blocked >= BLOCKED_MAX;
            progress.trouble.replace(progress.first_left.get().filter(is_stuck).map(|_| self.stuck()));
            progress.logged.take();
        }
        (self.subject.ttl_length / 10).clamp(INTERVAL_MIN, INTERVAL_MAX).max(rest.min(REST_MAX))
    }
}

fn is_conflict(error: &Error) -> bool {
    error.state() == SqlState::LOCK_NOT_AVAILABLE || error.state().as_str().starts_with("40")
}

fn is_still_referenced(error: &Error) -> bool {
    [SqlState::FOREIGN_KEY_VIOLATION, SqlState::RESTRICT_VIOLATION].contains(&error.state())
}
