//! Users' functions, procedures and triggers while they run, and the requests that expressions make of the coordinator.
//!
//! Start at `call.rs`. PL/pgSQL is interpreted: `frame.rs` has the variables of a call, and `steps.rs` runs its statements.

mod arrays;
mod assignments;
mod call;
mod code;
mod command;
mod conversion;
mod cursors;
mod errors;
mod expressions;
mod extra_checks;
mod frame;
mod inserts;
mod loops;
mod row_types;
mod rows;
mod sequences;
mod slot;
mod steps;
mod transactions;
mod values;

pub use errors::is_raised;

use super::{
    dml::run_statement,
    execution::{
        Execution,
        admission::Admitted,
        host::{Runtime, Served},
        nested::{Cursor, TriggerCall, domains::DomainChecks},
        plan::CachedPlan,
        query::{kept::Kept, subplans::run_when_needed},
    },
};
use crate::{
    base::value::Value,
    sql::expr::{Context, host::HostCall},
};
use std::{cell::Cell, collections::BTreeMap, sync::Arc};

/// The runtime of one session.
#[derive(Default)]
pub struct Routines {
    code: code::CodeCache,
    cursors: cursors::Cursors,
    loops: loops::OpenLoops,
    domain_checks: DomainChecks,
    row_types: row_types::RowTypes,
    /// Triggers that are running.
    trigger_depth: Cell<i32>,
}

impl Runtime for Routines {
    fn serve<'a>(&'a self, execution: &'a mut Execution<'_>, call: HostCall) -> Served<'a, Value> {
        match call {
            HostCall::Sequence(call) => {
                let is_for_multi = execution.state.admission.multi_use() == crate::sql::statement::MultiUse::Only;
                Box::pin(execution.connection.sequences.serve(execution.connection, call, is_for_multi))
            }
            HostCall::Subquery { number, context, is_early } => {
                Box::pin(run_when_needed(execution, number, context, is_early))
            }
            HostCall::WithRows { number, read } => {
                Box::pin(super::execution::query::with_rows::serve(execution, number, read))
            }
            HostCall::Routine(call) => Box::pin(call::call_routine(self, execution, call)),
            HostCall::ChangeSetting => {
                Box::pin(std::future::ready(super::execution::settings::serve(execution).map(|()| Value::Null)))
            }
            HostCall::SetRows(set) => Box::pin(rows::next_of_set(set)),
            HostCall::Block(text) => Box::pin(call::run_block(self, execution, text)),
            HostCall::Transaction(call) => Box::pin(super::execution::host::locking::serve(execution, call)),
            HostCall::TriggerDepth => Box::pin(std::future::ready(Ok(Value::Int4(self.trigger_depth.get())))),
            HostCall::Slot(call) => Box::pin(super::execution::host::slots::serve(execution, *call)),
            HostCall::Message(call) => Box::pin(super::execution::host::messages::serve(execution, *call)),
            HostCall::Backend(call) => Box::pin(super::execution::host::backend::serve(execution, call)),
            HostCall::RestoreStatistics { pairs, is_of_column } => {
                Box::pin(super::execution::host::given_statistics::restore(execution, pairs, is_of_column))
            }
            HostCall::Outcome(call) => Box::pin(super::execution::host::outcomes::serve(execution, call)),
            HostCall::Cursor(wanted) => Box::pin(super::execution::host::current_of::serve(execution, wanted)),
            HostCall::RandomBytes(count) => {
                let mut bytes = vec![0; count];
                execution.connection.core.shard.env().fill_random(&mut bytes);
                Box::pin(std::future::ready(Ok(Value::bytea(bytes))))
            }
        }
    }

    fn change<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        statement: &'a Admitted,
        context: &'a Arc<Context>,
    ) -> Served<'a, (u64, Kept)> {
        Box::pin(run_statement(execution, statement, context))
    }

    fn command<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        plan: &'a CachedPlan,
        values: Vec<Value>,
    ) -> Served<'a, Kept> {
        Box::pin(command::run(execution, plan, values))
    }

    fn trigger<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        call: TriggerCall<'a>,
    ) -> Served<'a, Option<Vec<Value>>> {
        Box::pin(call::fire(self, execution, call))
    }

    fn has_cursors(&self) -> bool {
        !self.cursors.is_empty()
    }

    fn take_cursors(&self) -> BTreeMap<String, Cursor> {
        self.cursors.take_all()
    }

    fn cursor_mark(&self) -> u64 {
        self.cursors.mark()
    }

    fn close_cursors_since(&self, mark: u64) {
        self.cursors.close_since(mark);
    }

    fn has_fetched_since(&self, mark: u64) -> bool {
        self.cursors.has_fetched_since(mark)
    }
}
