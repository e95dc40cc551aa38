//! EXPLAIN: shows a plan; with ANALYZE the statement is run first, and what its operators did is shown beside.

use super::{gather::Query, kept::Kept, subplans::statement_context};
use crate::{
    base::value::Value,
    coordinator::execution::{Execution, read::point_read},
    error::{Error, Result},
    sql::{
        self,
        execute::{Clock, Measured, Measurements, SubplanMeasurements},
        expr::Context,
        program::Program,
        statement::{Body, Explain, ExplainFormat, Statement},
    },
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// What is found out about a statement while it runs.
pub struct Watch {
    pub clock: Clock,
    pub measured: Measurements,
    pub subplans: SubplanMeasurements,
    /// The statement's query, after its last rows.
    pub query: Option<Query>,
}

impl Watch {
    /// Notes what a fragment did that changes rows: it is the only source of its statement.
    pub fn add_fragment(&mut self, measured: Measurements) {
        self.measured.add(Measurements { sources: vec![measured], ..Measurements::default() });
    }
}

/// The lines of the output; a JSON document is one line. `change` runs an INSERT, UPDATE or DELETE for EXPLAIN ANALYZE.
pub async fn run_explain(
    execution: &mut Execution<'_>,
    explain: &Explain,
    values: Vec<Value>,
    change: impl AsyncFnOnce(&mut Execution<'_>, &Body, &Arc<Context>) -> Result<(u64, Kept)>,
) -> Result<Vec<String>> {
    let shape = explain.shape;
    let (costs, verbose, timing) = (shape.costs, shape.verbose, shape.timing);
    // ANALYZE reports the fragments that did run.
    let routed = (costs && !shape.analyze).then(|| (execution.connection.catalog(), execution.context(values.clone())));
    let mut options = sql::explain::Options { costs, verbose, timing, ..sql::explain::Options::default() };
    // ANALYZE runs the operators, to measure them. COSTS OFF hides the line, as it hides JIT in PostgreSQL.
    options.program = explain
        .statement
        .program
        .as_ref()
        .filter(|it| costs && !shape.analyze && !matches!(it, Program::Total(_)))
        .map(Program::name);
    options.routes = routed.as_ref().map(|(catalog, context)| sql::explain::Routes {
        catalog,
        context,
        role: execution.connection.actor(catalog).role,
    });
    let measured = if shape.analyze {
        let (rows, took, watch) = run_to_the_end(execution, explain, values, change).await?;
        let topology = execution.connection.core.shard.control().topology();
        options.node_names = topology.members.iter().map(|(node, member)| (*node, member.name.clone())).collect();
        options.elapsed_nanos = took.as_nanos() as u64;
        if shape.summary {
            options.summary.push(("Rows", rows as f64));
            options.summary.push(("Execution Time", took.as_secs_f64() * 1000.0));
        }
        Some(watch)
    } else {
        None
    };
    options.measured = measured.as_ref().map(|watch| &watch.measured);
    options.subplans = measured.as_ref().map(|watch| &watch.subplans);
    let types = execution.connection.style().types;
    Ok(match shape.format {
        ExplainFormat::Text => {
            sql::explain::text(&explain.statement, &options).iter().map(|line| types.resolve(line)).collect()
        }
        ExplainFormat::Json => vec![types.resolve_json(&sql::explain::json(&explain.statement, &options))],
    })
}

/// Runs the statement; its rows are counted and dropped.
async fn run_to_the_end(
    execution: &mut Execution<'_>,
    explain: &Explain,
    values: Vec<Value>,
    change: impl AsyncFnOnce(&mut Execution<'_>, &Body, &Arc<Context>) -> Result<(u64, Kept)>,
) -> Result<(u64, Duration, Box<Watch>)> {
    let env = execution.connection.core.shard.env().clone();
    let (began, timing) = (env.now(), explain.shape.timing);
    let clock: Clock = Rc::new(move || if timing { env.now() } else { Duration::ZERO });
    let watch = Watch { clock, measured: Measurements::default(), subplans: SubplanMeasurements::new(), query: None };
    execution.state.watch = Some(Box::new(watch));
    let rows = match statement_context(execution, &explain.statement, values).await {
        Ok(context) => count_rows(execution, &explain.statement, &context, change).await,
        Err(error) => Err(error),
    };
    let (watch, took) =
        (execution.state.watch.take(), execution.connection.core.shard.env().now().saturating_sub(began));
    let (rows, busy_nanos) = (rows?, took.as_nanos() as u64);
    let mut watch = watch.ok_or_else(|| Error::internal("a statement has lost its measurements"))?;
    if let Some(query) = watch.query.take() {
        let measuring = async { Ok(query.measurements(&mut watch.subplans).await) };
        let measured = execution.connection.cancel.race(measuring).await?;
        watch.measured = measured;
    }
    if watch.measured.operators.is_empty() {
        watch.measured.operators.push(Measured { rows, busy_nanos, runs: 1, ..Measured::default() });
    }
    Ok((rows, took, watch))
}

async fn count_rows(
    execution: &mut Execution<'_>,
    statement: &Statement,
    context: &Arc<Context>,
    change: impl AsyncFnOnce(&mut Execution<'_>, &Body, &Arc<Context>) -> Result<(u64, Kept)>,
) -> Result<u64> {
    let body = &statement.body;
    Ok(match body {
        Body::Query(node) => {
            let (mut query, mut rows) = (execution.main_query(node, context)?, 0);
            while let Some(batch) = execution.next_batch(&mut query).await? {
                rows += batch.rows as u64;
            }
            execution.end_main_query(query);
            rows
        }
        Body::PointRead(_) => point_read(execution, statement, context).await?.rows as u64,
        _ if body.is_change() => {
            execution.connection.check_writable(body.command())?;
            change(execution, body, context).await?.0
        }
        _ => return Err(Error::unsupported("EXPLAIN ANALYZE of this statement")),
    })
}
