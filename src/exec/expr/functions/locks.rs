//! The functions of advisory locks and notifications, and the one that locking clauses call for each row. All are host calls.

use super::{
    Call, bytea, integer,
    lock_batch::{LockBatch, Verdicts},
    rows_of, text,
};
use crate::{
    base::{
        ids::TableId,
        lock_mode::{LockMode, LockWait, RowLockMode},
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{
        Expr,
        host::{self, HostCall},
        kinds::{BOOL, INT4, INT8, TEXT},
        registry::{Entry, Rows, ScalarKernel, find_internal, internal, scalar, set_of},
        resolve::Slot,
    },
};
use std::{cell::RefCell, rc::Rc};

const LOCK_ROW: &str = "lock_row";
const VOID: Slot = Slot::Exact(DataType::of(TypeKind::Void));

/// What these functions ask of the session.
#[derive(Debug)]
pub enum TransactionCall {
    /// Gives whether the row is to be returned.
    LockRow {
        table: TableId,
        key: Vec<u8>,
        mode: RowLockMode,
        wait: LockWait,
    },
    /// Leaves its answer in the cell.
    LockRows(Box<LockBatch>, Rc<RefCell<Verdicts>>),
    /// The keys of the next row that comes out of such a batch. Gives whether the row is to be returned.
    ReturnRow(Vec<(TableId, Vec<u8>)>),
    /// Gives whether the lock was taken.
    Lock {
        lock: Advisory,
        is_for_session: bool,
        waits: bool,
    },
    /// Gives whether the lock was held.
    Unlock(Advisory),
    UnlockAll,
    Notify {
        channel: String,
        payload: String,
    },
    /// Gives the channels as a record.
    Channels,
}

/// An advisory lock in the session's database.
#[derive(Clone, Copy, Debug)]
pub struct Advisory {
    /// The halves of a bigint, or two integers.
    pub key: [u32; 2],
    pub is_pair: bool,
    pub mode: LockMode,
}

const fn host(name: &'static str, arguments: &'static [Slot], result: Slot, run: ScalarKernel) -> Entry {
    scalar(name, arguments, result, run).volatile().on_coordinator()
}

/// Each function for a bigint and for two integers, and then the other entries.
macro_rules! entries {
    ($($name:literal, $result:expr, $run:expr;)* [$($other:expr,)*]) => {
        &[$(host($name, &[INT8], $result, $run), host($name, &[INT4, INT4], $result, $run),)* $($other,)*]
    };
}

const SESSION: bool = true;
const TRANSACTION: bool = false;

pub(crate) const ENTRIES: &[Entry] = entries! {
    "pg_advisory_lock", VOID, |_, key| wait(key, LockMode::Exclusive, SESSION);
    "pg_advisory_lock_shared", VOID, |_, key| wait(key, LockMode::Share, SESSION);
    "pg_advisory_xact_lock", VOID, |_, key| wait(key, LockMode::Exclusive, TRANSACTION);
    "pg_advisory_xact_lock_shared", VOID, |_, key| wait(key, LockMode::Share, TRANSACTION);
    "pg_try_advisory_lock", BOOL, |_, key| attempt(key, LockMode::Exclusive, SESSION);
    "pg_try_advisory_lock_shared", BOOL, |_, key| attempt(key, LockMode::Share, SESSION);
    "pg_try_advisory_xact_lock", BOOL, |_, key| attempt(key, LockMode::Exclusive, TRANSACTION);
    "pg_try_advisory_xact_lock_shared", BOOL, |_, key| attempt(key, LockMode::Share, TRANSACTION);
    "pg_advisory_unlock", BOOL, |_, key| ask(TransactionCall::Unlock(advisory(key, LockMode::Exclusive)?));
    "pg_advisory_unlock_shared", BOOL, |_, key| ask(TransactionCall::Unlock(advisory(key, LockMode::Share)?));
    [
        host("pg_advisory_unlock_all", &[], VOID, |_, _| perform(TransactionCall::UnlockAll)),
        host("pg_notify", &[TEXT, TEXT], VOID, notify).nullable(),
        set_of("pg_listening_channels", &[], TEXT, channels).volatile().on_coordinator(),
        // Stored settings apply to new sessions without it.
        scalar("pg_reload_conf", &[], BOOL, |_, _| Ok(Value::Bool(true))).volatile(),
        internal(LOCK_ROW, lock_row).nullable().volatile().on_coordinator(),
    ]
};

pub(super) fn ask(call: TransactionCall) -> Result<Value> {
    host::call(HostCall::Transaction(call))
}

/// The same for a function that returns void.
fn perform(call: TransactionCall) -> Result<Value> {
    ask(call).map(|_| Value::text(""))
}

fn advisory(arguments: &[Value], mode: LockMode) -> Result<Advisory> {
    let (first, is_pair) = (integer(arguments, 0)?, arguments.len() == 2);
    let key = if is_pair { [first, integer(arguments, 1)?] } else { [first >> 32, first] };
    Ok(Advisory { key: key.map(|half| half as u32), is_pair, mode })
}

fn wait(key: &[Value], mode: LockMode, is_for_session: bool) -> Result<Value> {
    perform(TransactionCall::Lock { lock: advisory(key, mode)?, is_for_session, waits: true })
}

fn attempt(key: &[Value], mode: LockMode, is_for_session: bool) -> Result<Value> {
    ask(TransactionCall::Lock { lock: advisory(key, mode)?, is_for_session, waits: false })
}

fn notify(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    let argument = |position: usize| match arguments.get(position) {
        Some(Value::Null) => Ok(String::new()),
        _ => text(arguments, position).map(str::to_owned),
    };
    perform(TransactionCall::Notify { channel: argument(0)?, payload: argument(1)? })
}

fn channels(_: &Call<'_>, _: &[Value]) -> Result<Rows> {
    match ask(TransactionCall::Channels)? {
        Value::Record(channels) => Ok(rows_of(channels.to_vec())),
        _ => Err(Error::internal("the channels came in another form")),
    }
}

/// The condition that locks the row with this key. It is false if the row is skipped.
pub fn row_lock(table: TableId, key: Expr, mode: RowLockMode, wait: LockWait) -> Result<Expr> {
    let number = |number: i64| Expr::Literal { value: Value::Int8(number), data_type: DataType::of(TypeKind::Int8) };
    let arguments = vec![key, number(table.0.into()), number(mode as i64), number(wait as i64)];
    Ok(Expr::Call { function: find_internal(LOCK_ROW)?, arguments, data_type: DataType::of(TypeKind::Bool) })
}

/// Whether an expression is a call that takes or releases an advisory lock, notifies, or sends a logical message.
pub fn locks_or_notifies(expr: &Expr) -> bool {
    let Expr::Call { function, .. } = expr else { return false };
    let name = function.entry().map(|entry| entry.signature.name);
    name.is_some_and(|name| ["pg_notify", super::messages::EMIT_MESSAGE].contains(&name) || name.contains("_advisory_"))
}

/// The table whose rows a condition locks, if it is such a call.
pub fn locked_table(expr: &Expr) -> Option<TableId> {
    let Expr::Call { function, arguments, .. } = expr else { return None };
    let Some(Expr::Literal { value: Value::Int8(table), .. }) = arguments.get(1) else { return None };
    function.entry().filter(|entry| entry.signature.name == LOCK_ROW).map(|_| TableId(*table as u32))
}

/// Whether a condition is such a call for FOR UPDATE without NOWAIT or SKIP LOCKED.
pub fn waits_for_update(expr: &Expr) -> bool {
    let Expr::Call { arguments, .. } = expr else { return false };
    let is = |place: usize, wanted: i64| matches!(arguments.get(place), Some(Expr::Literal { value: Value::Int8(it), .. }) if *it == wanted);
    locked_table(expr).is_some() && is(2, RowLockMode::Update as i64) && is(3, LockWait::Wait as i64)
}

/// Whether such a call skips a row that it cannot lock.
pub fn skips_locked(expr: &Expr) -> bool {
    let Expr::Call { arguments, .. } = expr else { return false };
    let Some(Expr::Literal { value: Value::Int8(wait), .. }) = arguments.get(3) else { return false };
    *wait == LockWait::SkipLocked as i64
}

fn lock_row(_: &Call<'_>, arguments: &[Value]) -> Result<Value> {
    // An outer join in a subquery has no row of the table here.
    if matches!(arguments.first(), Some(Value::Null)) {
        return Ok(Value::Bool(true));
    }
    let mode = RowLockMode::ALL.get(integer(arguments, 2)? as usize);
    let (mode, wait) = mode
        .zip(LockWait::ALL.get(integer(arguments, 3)? as usize))
        .ok_or_else(|| Error::internal("a row lock has no mode"))?;
    let (table, key) = (TableId(integer(arguments, 1)? as u32), bytea(arguments, 0)?.to_vec());
    ask(TransactionCall::LockRow { table, key, mode: *mode, wait: *wait })
}
