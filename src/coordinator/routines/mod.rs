//! Users' functions, procedures and triggers while they run, and the requests that expressions make of the coordinator.

use super::{
    ddl::run_define,
    dml::run_change,
    execution::{
        Execution,
        host::{Runtime, Served},
        kept::Kept,
        nested::TriggerCall,
        plan::CachedPlan,
    },
};
use crate::{
    base::value::Value,
    sql::{
        expr::{
            Context,
            host::{HostCall, unavailable},
        },
        plan::Body,
    },
};
use std::sync::Arc;

/// The runtime of one session.
#[derive(Default)]
pub struct Routines {}

impl Runtime for Routines {
    fn serve<'a>(&'a self, _execution: &'a mut Execution<'_>, _call: HostCall) -> Served<'a, Value> {
        Box::pin(async { Err(unavailable()) })
    }

    fn change<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        body: &'a Body,
        context: &'a Arc<Context>,
    ) -> Served<'a, (u64, Kept)> {
        Box::pin(run_change(execution, body, context))
    }

    fn command<'a>(
        &'a self,
        execution: &'a mut Execution<'_>,
        plan: &'a CachedPlan,
        _: Vec<Value>,
    ) -> Served<'a, Kept> {
        Box::pin(async move { run_define(execution, plan).await.map(|_| Kept::default()) })
    }

    fn trigger<'a>(&'a self, _: &'a mut Execution<'_>, _: TriggerCall<'a>) -> Served<'a, Option<Vec<Value>>> {
        Box::pin(async { Err(unavailable()) })
    }

    fn discard_sequences(&self) {}
}
