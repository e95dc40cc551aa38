//! A core's side of the pause in which a job switches tables (`jobs/pause.rs`).
//!
//! A session that holds the job's subject (`holds.rs`) goes on. Any other waits before a statement that would make it a holder. So
//! once a core has no holder, it gets none until the pause ends. A pause is a lease, which lapses if its job has died.
//!
//! A move need not wait for a long transaction that has no write or lock among the moving rows. Such a **bystander** holds the
//! subject only during its statements, and waits before its next one.

use super::{
    activity::SessionActivity,
    holds::{Subject, Use},
    shared::Core,
};
use crate::{
    base::{
        ids::{KeyspaceId, TableId},
        time::Timestamp,
    },
    catalog::Catalog,
    env::signal::Signal,
    rpc::activity::{PauseReport, PauseRequest},
};
use std::{
    cell::{Cell, RefCell},
    time::Duration,
};

/// How long a pause lasts after the last word from its job.
const LEASE: Duration = Duration::from_secs(3);
/// A younger transaction is no bystander: it will end soon, and the holders may be waiting for its locks.
pub const BYSTANDER_AGE: Duration = Duration::from_secs(2);
/// After a pause, sessions run for so many times as long as they have waited.
const REST_FACTOR: u32 = 4;

struct Pause {
    request: PauseRequest,
    until: Duration,
    /// When the first session began to wait.
    awaited_since: Option<Duration>,
}

impl Pause {
    fn waited(&self, now: Duration) -> Duration {
        self.awaited_since.map_or(Duration::ZERO, |since| now.min(self.until).saturating_sub(since))
    }
}

/// How a session stands to the subject of a request.
enum Role {
    /// No statement of it can use the subject.
    Outsider,
    None,
    Bystander,
    Holder {
        since: Duration,
    },
}

fn subject_of(request: &PauseRequest) -> Subject {
    match request.table {
        0 => Subject::Keyspace(KeyspaceId(request.keyspace)),
        table => Subject::Table(TableId(table)),
    }
}

fn role_of(session: &SessionActivity, request: &PauseRequest, catalog: &Catalog, now: Duration) -> Role {
    let (subject, holds) = (subject_of(request), &session.holds);
    if subject.is_outside(catalog, session.database_id()) {
        return Role::Outsider;
    }
    let written = holds.written_since(subject, catalog);
    let stands_by = matches!(subject, Subject::Keyspace(_))
        && written.is_some_and(|since| now >= since + BYSTANDER_AGE)
        && session.transaction().is_some_and(|id| request.writers.binary_search(&id.0).is_err());
    let running = holds.statement_reaches(subject, catalog).filter(|reaches| *reaches || written.is_some());
    let all = [running.map(|_| session.began()), holds.cursor_since(subject, catalog), written.filter(|_| !stands_by)];
    match all.into_iter().flatten().min() {
        Some(since) => Role::Holder { since },
        None if stands_by => Role::Bystander,
        None => Role::None,
    }
}

/// The pauses in effect on a core.
#[derive(Default)]
pub struct Pauses {
    current: RefCell<Vec<Pause>>,
    ended: Signal,
    /// No pause should begin before this time.
    rest_until: Cell<Duration>,
}

impl Pauses {
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.current.borrow().is_empty()
    }
}

/// If a session has to wait before a statement: the time after which that pause lapses, unless it is renewed.
pub fn delay_of(core: &Core, session: &SessionActivity, statement: &Use) -> Option<Duration> {
    let (catalog, now, mut current) = (core.shard.catalog(), core.shard.env().now(), core.pauses.current.borrow_mut());
    current.retain(|pause| now < pause.until);
    let pause = current.iter_mut().find(|pause| match role_of(session, &pause.request, &catalog, now) {
        Role::None => statement.reaches(subject_of(&pause.request), &catalog),
        Role::Bystander => true,
        Role::Outsider | Role::Holder { .. } => false,
    })?;
    pause.awaited_since.get_or_insert(now);
    Some(pause.until - now)
}

/// Waits until no pause keeps a session from a statement.
pub async fn wait(core: &Core, session: &SessionActivity, statement: &Use) {
    while let Some(delay) = delay_of(core, session, statement) {
        core.shard.env().timeout(delay, core.pauses.ended.wait()).await;
    }
}

/// This core's answer to [`calls::PauseSessions`](crate::rpc::calls::PauseSessions).
pub(super) fn answer(core: &Core, request: PauseRequest) -> PauseReport {
    let (pauses, now, mut report) = (&core.pauses, core.shard.env().now(), PauseReport::default());
    let mut current = pauses.current.borrow_mut();
    current.retain(|pause| now < pause.until);
    let rest = current.iter().map(|pause| pause.waited(now) * REST_FACTOR).max().unwrap_or_default();
    let rest = rest.max(pauses.rest_until.get().saturating_sub(now));
    if request.ends_at != 0 {
        core.shard.sequencer().shared().saw(Timestamp(request.ends_at));
        current.retain(|pause| pause.request.id != request.id);
        pauses.rest_until.set(now + rest);
        pauses.ended.set();
        return report;
    }
    report.rest_micros = rest.as_micros() as u64;
    let catalog = core.shard.catalog();
    for session in core.session_activities() {
        match role_of(&session, &request, &catalog, now) {
            Role::Outsider | Role::None => {}
            Role::Bystander => report.bystanders.extend(session.transaction().map(|id| id.0)),
            Role::Holder { since } => {
                report.add_holder(session.process_id, now.saturating_sub(since).as_micros() as u64)
            }
        }
    }
    match current.iter_mut().find(|pause| pause.request.id == request.id) {
        Some(pause) => (report.waited_micros, pause.until) = (pause.waited(now).as_micros() as u64, now + LEASE),
        None if request.begins => current.push(Pause { request, until: now + LEASE, awaited_since: None }),
        None => {}
    }
    report
}
