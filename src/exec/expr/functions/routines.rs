//! The kernels through which expressions call users' functions. The first argument says which.

use super::Call;
use crate::{
    base::value::Value,
    catalog::routine::{Routine, RoutineVolatility},
    error::{Error, Result},
    sql::expr::{
        Expr,
        function::Function,
        host::{self, HostCall, RoutineCall, SetHandle},
        kinds::INT4,
        registry::{Entry, Rows, find_internal, internal, internal_set, scalar},
    },
};

const CALL_IMMUTABLE: &str = "call_immutable_function";
const CALL_STABLE: &str = "call_stable_function";
const CALL_VOLATILE: &str = "call_function";
const CALL_SET: &str = "call_set_function";
/// Runs the body of DO.
pub const RUN_BLOCK: &str = "run_block";

pub(crate) const ENTRIES: &[Entry] = &[
    internal(CALL_IMMUTABLE, value).nullable().on_coordinator(),
    internal(CALL_STABLE, value).nullable().stable().on_coordinator(),
    internal(CALL_VOLATILE, value).nullable().volatile().on_coordinator(),
    internal_set(CALL_SET, rows).nullable().volatile().on_coordinator(),
    scalar("pg_trigger_depth", &[], INT4, |_, _| host::call(HostCall::TriggerDepth)).stable().on_coordinator(),
    internal(RUN_BLOCK, block).volatile().on_coordinator(),
];

/// Whether a function is one of the kernels for routines.
pub fn calls_routine(function: Function) -> bool {
    let is_kernel = |name| matches!(name, CALL_IMMUTABLE | CALL_STABLE | CALL_VOLATILE | CALL_SET);
    function.entry().is_some_and(|entry| is_kernel(entry.signature.name))
}

/// The oid of the routine that a call names.
pub fn called_routine(function: Function, arguments: &[Expr]) -> Option<u32> {
    let Expr::Literal { value: Value::Oid(oid), .. } = arguments.first()? else { return None };
    calls_routine(function).then_some(*oid)
}

/// The kernel for a routine that returns one value, and must be called in its turn for each row.
pub fn volatile_kernel() -> Result<Function> {
    find_internal(CALL_VOLATILE)
}

/// The kernel for a routine.
pub fn kernel_of(routine: &Routine) -> Result<Function> {
    find_internal(match routine.volatility {
        _ if routine.returns_set => CALL_SET,
        RoutineVolatility::Immutable => CALL_IMMUTABLE,
        RoutineVolatility::Stable => CALL_STABLE,
        RoutineVolatility::Volatile => CALL_VOLATILE,
    })
}

fn value(call: &Call<'_>, values: &[Value]) -> Result<Value> {
    call_routine(call, values, None)
}

fn call_routine(call: &Call<'_>, values: &[Value], set: Option<SetHandle>) -> Result<Value> {
    let ([Value::Oid(oid), arguments @ ..], [_, types @ ..]) = (values, call.types) else { return Err(misused()) };
    let (arguments, types) = (arguments.to_vec(), types.to_vec());
    host::call(HostCall::Routine(RoutineCall { oid: *oid, arguments, types, result: call.result, set }))
}

fn rows(call: &Call<'_>, values: &[Value]) -> Result<Rows> {
    let (set, mut taken) = (SetHandle::default(), 0);
    let Value::Record(mut rows) = call_routine(call, values, Some(set.clone()))? else { return Err(misused()) };
    let mut next = move || -> Result<Option<Value>> {
        if taken == rows.len() && set.borrow().is_some() {
            let Value::Record(more) = host::call(HostCall::SetRows(set.clone()))? else { return Err(misused()) };
            (rows, taken) = (more, 0);
        }
        taken += 1;
        Ok(rows.get(taken - 1).cloned())
    };
    Ok(Box::new(std::iter::from_fn(move || next().transpose())))
}

fn block(_: &Call<'_>, values: &[Value]) -> Result<Value> {
    let [Value::Text(body)] = values else { return Err(misused()) };
    host::call(HostCall::Block(body.clone()))
}

fn misused() -> Error {
    Error::internal("a call of a user's function has values of other types")
}
