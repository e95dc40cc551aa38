//! Stopping a statement that runs: a cancel request, a statement timeout, a client that is gone, or the node shutting
//! down.
//!
//! Single-threaded. A statement awaits everything that may be given up through [`Cancel::race`]; a commit in flight may
//! succeed, so it is never reported as cancelled ([`Cancel::race_commit`]). What is dropped is cancelled wherever it runs; besides, fragments
//! and waits for locks take the statement's [deadline](Cancel::deadline()) along.

use crate::{
    base::{
        boxed::{Boxed, boxed},
        sqlstate::SqlState,
    },
    env::{Env, Task, TaskClass},
    error::{Effect, Error, Result},
    rpc::Router,
};
use futures_lite::future;
use std::{
    cell::{Cell, RefCell},
    future::{Future, poll_fn},
    rc::{Rc, Weak},
    task::{Poll, Waker},
    time::Duration,
};

/// How much later than its session others give a statement up: it is for the session to say why it ends.
const GRACE: Duration = Duration::from_millis(100);

/// How long a cancelled statement still waits for the outcome of its commit, and for the release of its locks.
const COMMIT_GRACE: Duration = Duration::from_secs(1);
const ROLLBACK_GRACE: Duration = Duration::from_millis(200);

/// Why a statement stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// A cancel request of the user.
    User,
    /// `statement_timeout` ran out.
    Timeout,
    /// `transaction_timeout` ran out, which ends the session.
    TransactionTimeout,
    /// Nobody is there to be answered.
    ClientGone,
    /// The node stops.
    Shutdown,
    /// Somebody has ended the session.
    Terminated,
    /// The lease on the transaction's advisory locks has ended.
    LocksLost,
}

impl Reason {
    /// Whether it holds for the statements that follow as well.
    fn is_final(self) -> bool {
        matches!(self, Reason::ClientGone | Reason::Shutdown | Reason::Terminated | Reason::TransactionTimeout)
    }
}

/// The flag of one session.
#[derive(Default)]
pub struct Cancel {
    reason: Cell<Option<Reason>>,
    waker: RefCell<Option<Waker>>,
    /// When the running statement has had its time, on the core's clock.
    deadline: Cell<Option<Duration>>,
    /// The same for the transaction.
    transaction_deadline: Cell<Option<Duration>>,
    transaction_timer: RefCell<Timer>,
}

impl Cancel {
    /// Begins a statement: what was asked of those before is forgotten.
    pub fn begin(&self) {
        if !self.reason.get().is_some_and(Reason::is_final) {
            self.reason.set(None);
        }
        self.deadline.set(None);
    }

    /// When work that others do for the running statement is of no use any more, on the core's clock.
    pub fn deadline(&self) -> Option<Duration> {
        self.deadline.get().map(|deadline| deadline + GRACE)
    }

    /// Applies `transaction_timeout`. As in PostgreSQL, a timer that runs keeps its deadline unless the limit is turned off.
    #[inline]
    pub fn limit_transaction(self: &Rc<Self>, env: &Env, limit: Option<Duration>) {
        let deadline = limit.map(|limit| self.transaction_deadline().unwrap_or_else(|| env.now() + limit));
        self.set_transaction_deadline(env, deadline);
    }

    /// When the transaction has had its time, on the core's clock.
    pub fn transaction_deadline(&self) -> Option<Duration> {
        self.transaction_deadline.get()
    }

    #[inline]
    pub fn set_transaction_deadline(self: &Rc<Self>, env: &Env, deadline: Option<Duration>) {
        match deadline {
            Some(at) => self.transaction_timer.borrow_mut().start_until(env, self, Reason::TransactionTimeout, at),
            None => self.transaction_deadline.set(None),
        }
    }

    /// Stops the transaction's timer. A timeout during a commit is withdrawn, or the client would take the commit for failed.
    #[inline]
    pub fn end_transaction(&self, has_committed: bool) {
        self.transaction_deadline.set(None);
        if has_committed && self.reason.get() == Some(Reason::TransactionTimeout) {
            self.reason.set(None);
        }
    }

    fn deadline_for(&self, timeout: Reason) -> &Cell<Option<Duration>> {
        if timeout == Reason::TransactionTimeout { &self.transaction_deadline } else { &self.deadline }
    }

    /// Asks the running statement to stop.
    pub fn request(&self, reason: Reason) {
        // A transaction timeout can be withdrawn, so it must not hide another reason to end the session.
        let gives_way = |old: Reason| !old.is_final() || old == Reason::TransactionTimeout && reason.is_final();
        if self.reason.get().is_none_or(gives_way) {
            self.reason.set(Some(reason));
        }
        if let Some(waker) = self.waker.borrow_mut().take() {
            waker.wake();
        }
    }

    /// Fails if the statement is to stop.
    pub fn check(&self) -> Result<()> {
        match self.reason.get() {
            None => Ok(()),
            Some(reason) => Err(stopped(reason)),
        }
    }

    /// Resolves when the statement is to stop.
    pub async fn requested(&self) -> Error {
        poll_fn(|context| match self.check() {
            Err(error) => Poll::Ready(error),
            Ok(()) => {
                self.wake_later(context.waker());
                Poll::Pending
            }
        })
        .await
    }

    /// Resolves when the session is to end although nothing runs.
    pub async fn terminated(&self) -> Error {
        poll_fn(|context| match self.reason.get() {
            Some(reason @ (Reason::Terminated | Reason::TransactionTimeout)) => Poll::Ready(stopped(reason)),
            _ => {
                self.wake_later(context.waker());
                Poll::Pending
            }
        })
        .await
    }

    #[inline]
    fn wake_later(&self, waker: &Waker) {
        let mut known = self.waker.borrow_mut();
        if !known.as_ref().is_some_and(|known| known.will_wake(waker)) {
            *known = Some(waker.clone());
        }
    }

    /// Awaits `future`, unless the statement is to stop: then it is dropped.
    // Not an `async fn`: that would keep room for the future twice.
    #[inline]
    pub fn race<T>(&self, future: impl Future<Output = Result<T>>) -> impl Future<Output = Result<T>> {
        future::or(async { Err(self.requested().await) }, future)
    }

    /// Awaits a call that commits the statement. In a cluster it may stay unanswered for long, so a while after a cancel request it
    /// fails with an unknown effect, which the caller reports as 40003.
    #[inline]
    pub fn race_commit<T>(
        &self,
        router: &Router,
        call: impl Future<Output = Result<T>>,
    ) -> impl Future<Output = Result<T>> {
        future::or(call, async move { Err(self.overdue(router, COMMIT_GRACE).await.with_effect(Effect::Unknown)) })
    }

    /// Resolves when a cancelled statement has waited long enough for its rollback.
    pub fn rollback_overdue<'a>(&'a self, router: &'a Router) -> Boxed<'a, ()> {
        boxed(async move { drop(self.overdue(router, ROLLBACK_GRACE).await) })
    }

    /// Resolves `grace` after the statement was asked to stop. The tablets of a single node always answer, and a node that shuts down
    /// cannot leave work to the background, so these wait on.
    async fn overdue(&self, router: &Router, grace: Duration) -> Error {
        if router.has_other_nodes() {
            let error = self.requested().await;
            if self.reason.get() != Some(Reason::Shutdown) {
                boxed(router.env().sleep(grace)).await;
                return error;
            }
        }
        std::future::pending().await
    }

    /// Whether a timeout lets the statement commit in its call. In a cluster, a leader that has just lost its majority would leave
    /// the outcome unknown, whereas a write in a transaction simply times out.
    #[inline]
    pub fn allows_commit_in_call(&self, router: &Router) -> bool {
        !router.has_other_nodes()
            || self.deadline.get().is_none() && self.transaction_deadline.get().is_none() && self.reason.get().is_none()
    }
}

#[cold]
fn stopped(reason: Reason) -> Error {
    match reason {
        Reason::User => Error::new(SqlState::QUERY_CANCELED, "canceling statement due to user request"),
        Reason::Timeout => Error::new(SqlState::QUERY_CANCELED, "canceling statement due to statement timeout"),
        Reason::TransactionTimeout => {
            Error::new(SqlState::TRANSACTION_TIMEOUT, "terminating connection due to transaction timeout")
        }
        Reason::LocksLost => locks_lost(),
        Reason::ClientGone => Error::new(SqlState::CONNECTION_FAILURE, "connection to client lost"),
        Reason::Shutdown | Reason::Terminated => {
            Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
        }
    }
}

/// The error of a transaction that cannot rely on its advisory locks any more.
pub(super) fn locks_lost() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the session's advisory locks were lost")
        .with_detail("The leader of the system tablet has failed, or could not reach this node.")
        .with_hint("Take the locks again, and run the transaction again.")
}

/// The timer of a session's statements or transactions: one task at most, however many there are. Each only says when it
/// has had its time; the task sleeps until the earliest time that was said, and looks anew.
#[derive(Default)]
pub struct Timer {
    /// The task, and when it wakes. Dropped, and so stopped, with the session.
    task: Option<(Task<()>, Rc<Cell<Option<Duration>>>)>,
}

impl Timer {
    /// The statement that just began is to stop when `time` is over.
    pub fn start(&mut self, env: &Env, cancel: &Rc<Cancel>, time: Duration) {
        self.start_until(env, cancel, Reason::Timeout, env.now() + time);
    }

    fn start_until(&mut self, env: &Env, cancel: &Rc<Cancel>, timeout: Reason, deadline: Duration) {
        cancel.deadline_for(timeout).set(Some(deadline));
        if let Some((_, wakes)) = &self.task
            && wakes.get().is_some_and(|at| at <= deadline)
        {
            return;
        }
        let wakes = Rc::new(Cell::new(Some(deadline)));
        let task = env.spawn(TaskClass::Query, watch(env.clone(), Rc::downgrade(cancel), timeout, wakes.clone()));
        self.task = Some((task, wakes));
    }
}

/// Stops the statement or transaction at its deadline; ends when none has one.
async fn watch(env: Env, cancel: Weak<Cancel>, timeout: Reason, wakes: Rc<Cell<Option<Duration>>>) {
    while let Some(deadline) = cancel.upgrade().and_then(|cancel| cancel.deadline_for(timeout).get()) {
        let now = env.now();
        if now < deadline {
            wakes.set(Some(deadline));
            env.sleep(deadline - now).await;
        } else if let Some(cancel) = cancel.upgrade() {
            cancel.deadline_for(timeout).set(None);
            cancel.request(timeout);
        }
    }
    wakes.set(None);
}
