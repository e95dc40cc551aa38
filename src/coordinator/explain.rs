//! EXPLAIN: shows a plan; with ANALYZE the statement is run first, and what its operators did is shown beside.

use super::{
    gather::Query,
    prepared::Prepared,
    run::statement_name,
    session::{Session, Started},
};
use crate::{
    base::value::Value,
    error::{Error, Result},
    sql::{
        self,
        execute::{Clock, Measured, Measurements},
        expr::Context,
        plan::{Body, Explain, ExplainFormat, Node},
    },
};
use std::{rc::Rc, sync::Arc, time::Duration};

/// What is found out about a statement while it runs.
pub(super) struct Watch {
    clock: Clock,
    measured: Measurements,
    /// The statement's query, after its last rows.
    query: Option<Query>,
}

impl Watch {
    /// Notes what a fragment did that changes rows: it is the only source of its statement.
    pub(super) fn add_fragment(&mut self, measured: Measurements) {
        self.measured.add(Measurements { sources: vec![measured], ..Measurements::default() });
    }
}

impl Session {
    /// A row a line; one row for a document.
    pub(super) async fn run_explain(
        &mut self,
        explain: &Explain,
        values: Vec<Value>,
        prepared: &Prepared,
    ) -> Result<Started> {
        let shape = explain.shape;
        let (costs, timing) = (shape.costs, shape.timing);
        let mut options = sql::explain::Options { costs, timing, ..sql::explain::Options::default() };
        let measured = if shape.analyze {
            let (rows, took, measured) = self.run_to_the_end(explain, values).await?;
            if shape.summary {
                options.summary.push(("Rows", rows as f64));
                options.summary.push(("Execution Time", took.as_secs_f64() * 1000.0));
            }
            Some(measured)
        } else {
            None
        };
        options.measured = measured.as_ref();
        let lines = match shape.format {
            ExplainFormat::Text => sql::explain::text(&explain.statement, &options),
            ExplainFormat::Json => vec![sql::explain::json(&explain.statement, &options)],
        };
        self.text_rows(lines.into_iter().map(|line| vec![line]).collect(), 1, "EXPLAIN");
        Ok(Started::Rows(prepared.shared_fields()))
    }

    /// Runs the statement; its rows are counted and dropped.
    async fn run_to_the_end(&mut self, explain: &Explain, values: Vec<Value>) -> Result<(u64, Duration, Measurements)> {
        let began = self.core.shard.env().now();
        let context = self.statement_context(&explain.statement, values).await?;
        let env = self.core.shard.env().clone();
        let timing = explain.shape.timing;
        let clock: Clock = Rc::new(move || if timing { env.now() } else { Duration::ZERO });
        self.watch = Some(Box::new(Watch { clock, measured: Measurements::default(), query: None }));
        let rows = self.count_rows(&explain.statement.body, &context).await;
        let (watch, took) = (self.watch.take(), self.core.shard.env().now().saturating_sub(began));
        let (rows, busy_nanos) = (rows?, took.as_nanos() as u64);
        let mut measured = match watch.map(|watch| (watch.query, watch.measured)).unwrap_or_default() {
            (Some(query), _) => self.cancel.race(async { Ok(query.measurements().await) }).await?,
            (None, measured) => measured,
        };
        if measured.operators.is_empty() {
            measured.operators.push(Measured { rows, busy_nanos, runs: 1, ..Measured::default() });
        }
        Ok((rows, took, measured))
    }

    async fn count_rows(&mut self, body: &Body, context: &Arc<Context>) -> Result<u64> {
        Ok(match body {
            Body::Query(node) => {
                let (mut query, mut rows) = (self.main_query(node, context)?, 0);
                while let Some(batch) = self.next_of_query(&mut query).await? {
                    rows += batch.rows as u64;
                }
                self.end_main_query(query);
                rows
            }
            Body::PointRead(read) => self.point_read(read, context).await?.rows as u64,
            Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::ChangeFound(_) => {
                self.check_writable(statement_name(body))?;
                self.change(body, context).await?.0
            }
            _ => return Err(Error::unsupported("EXPLAIN ANALYZE of this statement")),
        })
    }

    /// Sets up the query that a statement has its rows from: it is measured if the statement is watched.
    pub(super) fn main_query(&mut self, node: &Node, context: &Arc<Context>) -> Result<Query> {
        let (view, clock) = (self.read_view(), self.watch.as_ref().map(|watch| watch.clock.clone()));
        self.query_at(node, context.clone(), view, clock)
    }

    /// After its last rows.
    pub(super) fn end_main_query(&mut self, query: Query) {
        if let Some(watch) = &mut self.watch {
            watch.query = Some(query);
        }
    }
}
