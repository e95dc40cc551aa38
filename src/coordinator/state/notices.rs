//! The notices that wait for a session's client.
//!
//! The first ones of a statement wait for its end, so that an attempt which is retried can take them back. Once they fill the
//! buffer, a routine pauses until the listener has taken them, so a client that does not read stops only its own statement.

use super::connection::Notice;
use crate::{
    base::sqlstate::SqlState,
    env::signal::Signal,
    error::Error,
    sql::execute::memory::{Budget, Held},
};
use futures_lite::future::yield_now;
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// The notices that a session buffers before it sends them.
const BUFFER_BYTES: usize = 32 << 10;
/// What a notice takes besides its texts.
const NOTICE_BYTES: usize = 384;

/// Whether a listener takes notices while a statement runs.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reader {
    /// The protocol has no notices.
    None,
    /// It takes them after the current call of the session.
    Later,
    Polling,
}

/// The queue of one session. It is charged as results that wait for a client.
pub struct Notices {
    queue: RefCell<Vec<Notice>>,
    /// How many have left the queue for the client.
    taken: Cell<usize>,
    budget: Budget,
    held: RefCell<Held>,
    reader: Cell<Reader>,
    /// The last one in the queue says that further ones are dropped.
    is_dropping: Cell<bool>,
    emptied: Signal,
}

impl Notices {
    /// The queue of a new session, with the warning about its startup parameters if there is one.
    pub fn new(budget: &Budget, warning: Option<Error>) -> Rc<Notices> {
        Rc::new(Notices {
            queue: RefCell::new(warning.map(|error| Notice { severity: "WARNING", error }).into_iter().collect()),
            taken: Cell::new(0),
            budget: budget.clone(),
            held: RefCell::new(budget.hold_result(0)),
            reader: Cell::new(Reader::None),
            is_dropping: Cell::new(false),
            emptied: Signal::new(),
        })
    }

    /// Adds a notice, or drops it if it can neither be sent nor kept.
    pub fn push(&self, mut notice: Notice) {
        if self.is_dropping.get() {
            return;
        }
        if self.is_full() && (self.reader.get() == Reader::None || self.budget.result_bytes() >= self.budget.limit()) {
            self.is_dropping.set(true);
            let error = Error::new(SqlState::WARNING, "further messages of this statement are dropped");
            notice = Notice { severity: "WARNING", error };
        }
        let bytes = self.held.borrow().bytes() + bytes_of(&notice);
        self.held.borrow_mut().change(bytes);
        self.queue.borrow_mut().push(notice);
    }

    /// The same, unless a notice with this message is waiting already.
    pub fn push_once(&self, notice: Notice) {
        let is_waiting = self.queue.borrow().iter().any(|other| other.error.message() == notice.error.message());
        if !is_waiting {
            self.push(notice);
        }
    }

    /// A mark for [`Notices::truncate`].
    pub fn mark(&self) -> usize {
        self.taken.get() + self.queue.borrow().len()
    }

    /// Takes back the notices since a mark, as far as they have not been sent.
    pub fn truncate(&self, mark: usize) {
        if mark < self.mark() {
            let mut queue = self.queue.borrow_mut();
            queue.truncate(mark.saturating_sub(self.taken.get()));
            self.held.borrow_mut().change(queue.iter().map(bytes_of).sum());
            self.is_dropping.set(false);
        }
    }

    /// Whether none wait.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.queue.borrow().is_empty()
    }

    /// Empties the queue.
    pub fn take(&self) -> Vec<Notice> {
        let notices = self.queue.take();
        if !notices.is_empty() {
            self.taken.update(|taken| taken + notices.len());
            self.held.borrow_mut().change(0);
            self.is_dropping.set(false);
            self.emptied.set();
        }
        notices
    }

    /// The listener begins or ends to look for due notices whenever it polls the statement.
    pub fn set_polled(&self, is_polled: bool) {
        self.reader.set(if is_polled { Reader::Polling } else { Reader::Later });
    }

    /// Whether the listener should send the notices before the statement goes on.
    pub fn are_due(&self) -> bool {
        self.is_full() && self.reader.get() == Reader::Polling
    }

    /// Resolves when none are due.
    pub async fn sent(&self) {
        // The listener runs in the same task, and looks at the queue when that is polled again.
        yield_now().await;
        while self.are_due() {
            self.emptied.wait().await;
        }
    }

    fn is_full(&self) -> bool {
        self.held.borrow().bytes() >= BUFFER_BYTES
    }
}

fn bytes_of(notice: &Notice) -> usize {
    let error = &notice.error;
    let names = [error.schema(), error.table(), error.column(), error.data_type(), error.constraint()];
    let texts = [Some(error.message()), error.detail(), error.hint(), error.context()];
    NOTICE_BYTES + texts.into_iter().chain(names).flatten().map(str::len).sum::<usize>()
}
