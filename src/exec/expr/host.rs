//! Host calls: how a kernel asks the statement's task for something that pure code cannot do.
//!
//! The kernel leaves a request and parks its fiber. The coordinator, which polls the work inside [`collect`], finds the request,
//! serves it and polls again. So requests are served one at a time, in the order in which rows are evaluated.

use crate::{
    base::{fiber, sqlstate::SqlState, types::DataType, value::Value},
    error::{Error, Result},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
};

/// What a kernel may ask for.
#[derive(Debug)]
pub enum HostCall {
    Sequence(SequenceCall),
    Routine(RoutineCall),
    /// Gives the session the change of a setting that is in the statement's context.
    ChangeSetting,
    /// The next rows of a set-returning function, as the fields of one record.
    SetRows(SetHandle),
    Transaction(super::functions::locks::TransactionCall),
    Outcome(super::functions::transactions::OutcomeCall),
    Backend(super::functions::backend::BackendCall),
    Slot(Box<super::functions::slots::SlotCall>),
    Message(Box<super::functions::messages::MessageCall>),
    Cursor(super::functions::current_of::CursorColumn),
    /// Runs an uncorrelated subquery, by its number in the statement of this context, which keeps the result.
    Subquery {
        number: usize,
        context: std::sync::Arc<super::Context>,
        /// No row needs the value yet, so an error that depends on the data is kept, and the answer is NULL.
        is_early: bool,
    },
    /// An array of the next records of a data-modifying WITH query, after so many were read. It is empty after the last.
    WithRows {
        number: usize,
        read: usize,
    },
    /// `pg_trigger_depth`.
    TriggerDepth,
    /// The arguments of `pg_restore_relation_stats` or `pg_restore_attribute_stats`.
    RestoreStatistics {
        pairs: Vec<Value>,
        is_of_column: bool,
    },
    /// The body of DO.
    Block(std::sync::Arc<str>),
    /// So many bytes that cannot be predicted. The kernel bounds their number.
    RandomBytes(usize),
}

/// A function of sequences, which are named by their oids.
#[derive(Clone, Copy, Debug)]
pub enum SequenceCall {
    /// `nextval`. That of an identity column needs no privilege. The caller will use `wanted` values, of which an ordered
    /// sequence may give several at once: as a record of the first, their number and the increment.
    Next { oid: u32, checks_privileges: bool, wanted: u32 },
    /// `currval`.
    Current(u32),
    /// `lastval`.
    Last,
    /// `setval`.
    Set { oid: u32, value: i64, is_called: bool },
    /// The row of `SELECT * FROM sequence`, as a record. Reading the relation takes SELECT; otherwise USAGE will do.
    Read { oid: u32, as_relation: bool },
}

/// A call of a user's function. The first rows of one that returns a set come back as the fields of one record.
#[derive(Debug)]
pub struct RoutineCall {
    pub oid: u32,
    pub arguments: Vec<Value>,
    /// Of the arguments and the result, as resolved for this call.
    pub types: Vec<DataType>,
    pub result: DataType,
    /// Present if it returns a set.
    pub set: Option<SetHandle>,
}

/// Where the coordinator leaves the unread rows of a set-returning function. The kernel owns it, so the rows and their temporary
/// file end with the operator that reads them.
pub type SetHandle = Rc<RefCell<Option<Box<dyn std::any::Any>>>>;

/// Where a parked kernel finds its answer.
pub struct Reply(Rc<Cell<Option<Result<Value>>>>);

impl Reply {
    /// The kernel goes on when its work is polled again.
    pub fn send(self, answer: Result<Value>) {
        self.0.set(Some(answer));
    }
}

/// Requests in the order in which they were made.
pub type Requests = Vec<(HostCall, Reply)>;

thread_local! {
    /// Present only inside [`collect`].
    static REQUESTS: RefCell<Option<Requests>> = const { RefCell::new(None) };
}

/// Puts back the requests of the enclosing [`collect`], also after a panic.
struct Restore(Option<Requests>);

impl Drop for Restore {
    fn drop(&mut self) {
        REQUESTS.set(self.0.take());
    }
}

/// Runs one poll of some work, and gives the requests that its kernels have made. The caller must answer all or drop the work.
pub fn collect<T>(poll: impl FnOnce() -> T) -> (T, Requests) {
    let _outer = Restore(REQUESTS.replace(Some(Vec::new())));
    (poll(), REQUESTS.take().unwrap_or_default())
}

/// Waits for the answer to a request. Fails with 0A000 where no statement serves requests.
pub fn call(request: HostCall) -> Result<Value> {
    if !fiber::is_running() {
        return Err(unavailable());
    }
    let answer = Rc::new(Cell::new(None));
    let reply = Reply(answer.clone());
    REQUESTS.with_borrow_mut(|open| open.as_mut().map(|open| open.push((request, reply)))).ok_or_else(unavailable)?;
    loop {
        fiber::park();
        if let Some(answer) = answer.take() {
            return answer;
        }
        if Rc::strong_count(&answer) == 1 {
            return Err(unavailable());
        }
    }
}

/// The error for a host call in a place that cannot serve it.
pub fn unavailable() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "sequence, lock and user-defined functions cannot be called here")
        .with_hint("Compute the value in a query first, or move the call to the select list or WHERE clause.")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::fiber::Fiber;

    fn last() -> Result<Value> {
        call(HostCall::Sequence(SequenceCall::Last))
    }

    #[test]
    fn a_kernel_waits_until_it_is_answered() {
        let mut fiber = Fiber::new(last).unwrap();
        let (done, mut requests) = collect(|| fiber.resume());
        assert!(done.is_none() && requests.len() == 1);
        assert!(fiber.resume().is_none() && fiber.is_parked());
        requests.remove(0).1.send(Ok(Value::Int8(7)));
        assert!(matches!(fiber.resume(), Some(Ok(Value::Int8(7)))));
    }

    #[test]
    fn a_call_without_a_host_fails() {
        assert!(collect(last).0.is_err(), "outside a fiber");
        let mut fiber = Fiber::new(last).unwrap();
        assert_eq!(fiber.resume().unwrap().unwrap_err().state(), SqlState::FEATURE_NOT_SUPPORTED);
    }
}
