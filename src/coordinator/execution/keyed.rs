//! Queries in which every scan reads one row by its whole primary key, such as a row joined to its parent.
//!
//! They run on the coordinator, with one call for each row and without fragments or operators. In autocommit they first try to do
//! without the timestamp oracle: they read the latest rows, and keep the result if none has changed after the node's own clock. Those
//! rows are then a current snapshot (`kv/reads.rs`).

use super::{
    Execution,
    followers::Followers,
    host::Served,
    key_batches::KeyBatches,
    nested::locks_rows,
    plan::CachedPlan,
    point::{read_follower, tablet_of},
};
use crate::{
    base::{
        batch::{Batch, Column},
        ids::{IndexId, TabletId},
        row,
        sqlstate::SqlState,
        value::Value,
    },
    catalog::Table,
    coordinator::state::connection::{Connection, Preemptible},
    error::{Error, Result},
    kv::{followers::has_followers, reads},
    sql::{
        access::Need,
        execute::output_types,
        expr::{Context, Expr, evaluate_borrowed, predicate, project_at_once},
        plan::{
            Body, Bound, JoinKind, MultiUse, Node, Scan, Statement,
            coordinated::Nesting,
            expressions::{is_volatile, needs_coordinator},
        },
        spans::push_key_value,
    },
    tablet::reads::BatchView,
    txn::{Broken, Snapshot},
};
use std::slice;

/// Larger plans and expressions take the general path. This bounds the recursion, and the work outside a fiber.
pub(super) const NODES_MAX: usize = 32;
const EXPRESSION_PARTS_MAX: usize = 64;

/// Whether an expression is small, has no side effects, and reads nothing but its input.
pub fn is_plain(expr: &Expr) -> bool {
    fn is_small(expr: &Expr, left: &mut usize) -> bool {
        let Some(rest) = left.checked_sub(1) else { return false };
        *left = rest;
        !matches!(expr, Expr::Subplan { .. }) && expr.children().into_iter().all(|child| is_small(child, left))
    }
    let mut left = EXPRESSION_PARTS_MAX;
    matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. })
        || is_small(expr, &mut left) && !is_volatile(expr) && !needs_coordinator(expr)
}

/// The plan of a query that only reads Raft or leader-follower tables, with no subquery that is run apart.
pub(super) fn plain_query(statement: &Statement) -> Option<&Node> {
    let Body::Query(node) = &statement.body else { return None };
    let is_plain = statement.subplans.is_empty()
        && statement.multi_use == MultiUse::None
        && !statement.reads_sizes
        && !statement.needs.iter().any(|need| matches!(need, Need::Routine { .. }))
        && !locks_rows(statement);
    is_plain.then_some(node)
}

/// Whether [`run`] can execute a statement's plan.
pub fn is_keyed(statement: &Statement) -> bool {
    let mut left = NODES_MAX;
    plain_query(statement).is_some_and(|node| is_by_keys(node, None, &mut left))
}

/// A join of any method.
struct Join<'a> {
    left: &'a Node,
    right: &'a Node,
    kind: JoinKind,
    keys: &'a [(Expr, Expr)],
    residual: Option<&'a Expr>,
    /// Of a lookup: the slot that the right side reads, and its value over the left row.
    lookup: Option<(usize, &'a Expr)>,
}

impl<'a> Join<'a> {
    fn of(node: &'a Node) -> Option<Join<'a>> {
        let join = match node {
            Node::HashJoin { left, right, kind, keys, residual, .. } => {
                Join { left, right, kind: *kind, keys, residual: residual.as_ref(), lookup: None }
            }
            Node::LoopJoin { left, right, kind, condition, .. } => {
                Join { left, right, kind: *kind, keys: &[], residual: condition.as_ref(), lookup: None }
            }
            Node::Nested { outer, inner, nesting } => {
                let Nesting::Lookup(it) = &**nesting else { return None };
                let (residual, lookup) = (it.residual.as_ref(), Some((it.slot, &it.key)));
                Join { left: outer, right: inner, kind: it.kind, keys: &it.keys, residual, lookup }
            }
            _ => return None,
        };
        matches!(join.kind, JoinKind::Inner | JoinKind::Left | JoinKind::Semi | JoinKind::Anti).then_some(join)
    }
}

/// Whether a plan gives one row at most, from reads by key. `slot` is that of the lookup whose inner side it is.
fn is_by_keys(node: &Node, slot: Option<usize>, left: &mut usize) -> bool {
    let Some(rest) = left.checked_sub(1) else { return false };
    *left = rest;
    match node {
        // Where an operator runs makes no difference for single rows.
        Node::Gather(gather) => is_by_keys(&gather.input, slot, left),
        Node::Filter { input, predicate } => is_by_keys(input, slot, left) && is_plain(predicate),
        Node::Project { input, expressions } => is_by_keys(input, slot, left) && expressions.iter().all(is_plain),
        Node::Scan(scan) => {
            let is_one_value = |bound: &Bound| match bound {
                Bound::Equal(value) => is_plain(value),
                Bound::In(values) => matches!(values[..], [Expr::Subplan { number, .. }] if Some(number) == slot),
                Bound::Range { .. } => false,
            };
            scan.index == IndexId::PRIMARY
                && !scan.with_key
                && !scan.bounds.is_empty()
                && scan.bounds.len() == scan.table.key_positions().count()
                && scan.bounds.iter().all(is_one_value)
                && scan.filter.iter().all(is_plain)
        }
        node => Join::of(node).is_some_and(|join| {
            let keys = join.keys.iter().flat_map(|(one, other)| [one, other]);
            is_by_keys(join.left, None, left)
                && is_by_keys(join.right, join.lookup.map(|(slot, _)| slot), left)
                && keys.chain(join.residual).chain(join.lookup.map(|(_, key)| key)).all(is_plain)
        }),
    }
}

/// Whether a statement that is about to run would need the timestamp oracle, and [`run_without_oracle`] may do instead.
pub fn may_skip_oracle(execution: &Execution<'_>, plan: &CachedPlan) -> bool {
    let (connection, kv) = (&*execution.connection, execution.connection.core.shard.kv());
    // Any later statement of a transaction would read at this one's snapshot.
    execution.is_autocommit()
        && plan.is_keyed()
        && !kv.control().is_clock_current()
        && connection.settings.consistency().max_staleness.is_none()
        && reads_raft_only(connection, &plan.last())
        && reads::is_available(kv)
}

/// Whether no table of a statement has followers, whose leaders answer no batched reads.
pub fn reads_raft_only(connection: &Connection, statement: &Statement) -> bool {
    let (catalog, kv) = (connection.catalog(), connection.core.shard.kv());
    statement.dependencies.iter().all(|(table, _)| {
        let keyspace = catalog.table(*table).and_then(|table| catalog.keyspace(table.keyspace));
        keyspace.is_some_and(|keyspace| !has_followers(kv, keyspace))
    })
}

/// Runs a plan that [is keyed](is_keyed) at the snapshot of the statement's transaction.
pub async fn run(execution: &mut Execution<'_>, node: &Node, context: &Context) -> Result<Option<Batch>> {
    let fibers = &execution.connection.preemptible();
    Run { source: Source::Transaction(execution), context, fibers }.row(node, None).await
}

/// The same outside any transaction. After an error of any kind nothing has happened, and the statement is to run the usual way.
pub async fn run_without_oracle(execution: &Execution<'_>, node: &Node, context: &Context) -> Result<Option<Batch>> {
    let (snapshot, fibers) =
        (execution.connection.core.shard.transactions().begin_snapshot(), &execution.connection.preemptible());
    let source = Source::Latest(execution, Latest { snapshot, rows: 0, has_newer: false });
    Run { source, context, fibers }.row(node, None).await
}

/// The same beside other statements of a pipeline.
pub(super) async fn run_batched(
    batches: &KeyBatches,
    fibers: &Preemptible,
    node: &Node,
    context: &Context,
) -> Result<Option<Batch>> {
    Run { source: Source::Batches(batches), context, fibers }.row(node, None).await
}

struct Run<'a, 'e> {
    source: Source<'a, 'e>,
    context: &'a Context,
    fibers: &'a Preemptible,
}

/// Where the rows come from.
enum Source<'a, 'e> {
    Transaction(&'a mut Execution<'e>),
    Latest(&'a Execution<'e>, Latest),
    Batches(&'a KeyBatches),
}

/// The state of a run that reads the latest rows.
struct Latest {
    snapshot: Snapshot,
    rows: u32,
    /// One of them has changed after the snapshot, which matters unless it stays the only one.
    has_newer: bool,
}

impl Run<'_, '_> {
    /// The only row of a plan, if it has one. `key` is the value of the enclosing lookup.
    fn row<'r>(&'r mut self, mut node: &'r Node, key: Option<&'r Value>) -> Served<'r, Option<Batch>> {
        while let Node::Gather(gather) = node {
            node = &gather.input;
        }
        match node {
            Node::Scan(scan) => Box::pin(self.scan(scan, key)),
            Node::Filter { input, predicate } => Box::pin(async move {
                let Some(row) = self.row(input, key).await? else { return Ok(None) };
                Ok(self.holds(Some(predicate), &row).await?.then_some(row))
            }),
            Node::Project { input, expressions } => Box::pin(async move {
                let Some(row) = self.row(input, key).await? else { return Ok(None) };
                let context = self.context;
                self.fibers.run_for(expressions, || project_at_once(expressions, &row, context)).await.map(Some)
            }),
            node => Box::pin(self.join(node)),
        }
    }

    async fn holds(&self, condition: Option<&Expr>, row: &Batch) -> Result<bool> {
        let (Some(condition), context) = (condition, self.context) else { return Ok(true) };
        Ok(self.fibers.run_for(slice::from_ref(condition), || predicate(condition, row, context)).await? == [true])
    }

    async fn value(&self, expr: &Expr, row: &Batch) -> Result<Value> {
        let context = self.context;
        self.fibers.run_for(slice::from_ref(expr), || Ok(evaluate_borrowed(expr, row, context)?.value(0))).await
    }

    async fn join(&mut self, node: &Node) -> Result<Option<Batch>> {
        let join = Join::of(node).ok_or_else(|| Error::internal("a query by keys has another operator"))?;
        let Some(mut row) = self.row(join.left, None).await? else { return Ok(None) };
        let key = match join.lookup {
            Some((_, key)) => Some(self.value(key, &row).await?),
            None => None,
        };
        let width = row.columns.len();
        let is_matched = match self.row(join.right, key.as_ref()).await? {
            Some(right) if self.have_same_keys(join.keys, &row, &right).await? => {
                row.columns.extend(right.columns);
                self.holds(join.residual, &row).await?
            }
            _ => false,
        };
        if !is_matched || join.kind == JoinKind::Semi {
            row.columns.truncate(width);
        }
        if !is_matched && join.kind == JoinKind::Left {
            let nulls =
                output_types(join.right).into_iter().map(|data_type| Column::constant(data_type, &Value::Null, 1));
            row.columns.extend(nulls);
        }
        Ok((join.kind == JoinKind::Left || is_matched != (join.kind == JoinKind::Anti)).then_some(row))
    }

    async fn have_same_keys(&self, keys: &[(Expr, Expr)], left: &Batch, right: &Batch) -> Result<bool> {
        for (of_left, of_right) in keys {
            let (one, other) = (self.value(of_left, left).await?, self.value(of_right, right).await?);
            if one.is_null() || one.compare_as(&other, of_left.data_type()).is_ne() {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn scan(&mut self, scan: &Scan, key: Option<&Value>) -> Result<Option<Batch>> {
        let Some((tablet, key)) = self.locate(scan, key).await? else { return Ok(None) };
        let Some(stored) = self.read(&scan.table, tablet, key).await? else { return Ok(None) };
        let wanted = scan.columns.iter().map(|position| {
            let column = scan.table.columns.get(*position);
            let column = column.ok_or_else(|| Error::internal("a scan of a column that its table does not have"))?;
            Ok((column.data_type, column.missing_value()?))
        });
        let wanted = wanted.collect::<Result<Vec<_>>>()?;
        let mut row = Batch { rows: 1, columns: wanted.iter().map(|(data_type, _)| Column::new(*data_type)).collect() };
        row::decode_columns(&stored, &scan.columns, &wanted, &mut row.columns)?;
        Ok(self.holds(scan.filter.as_ref(), &row).await?.then_some(row))
    }

    /// The tablet and the user key of a scan's row; `None` if no row can have these values.
    async fn locate(&self, scan: &Scan, key: Option<&Value>) -> Result<Option<(TabletId, Vec<u8>)>> {
        let (table, no_columns, mut encoded) =
            (&scan.table, Batch { rows: 1, columns: Vec::new() }, Vec::with_capacity(32));
        // The key of a lookup by several columns is a record with a field for each.
        let is_several = scan.bounds.iter().filter(|bound| matches!(bound, Bound::In(_))).count() > 1;
        let mut fields = match key {
            Some(Value::Record(fields)) if is_several => fields.iter(),
            _ => [].iter(),
        };
        for (bound, position) in scan.bounds.iter().zip(table.key_positions()) {
            let column = table.columns.get(position).ok_or_else(|| Error::internal("a key lacks its column"))?;
            let is_possible = if let Bound::Equal(expr) = bound {
                push_key_value(&self.value(expr, &no_columns).await?, column.data_type, &mut encoded)
            } else {
                let value = fields.next().or(key).ok_or_else(|| Error::internal("a lookup has no key"))?;
                push_key_value(value, column.data_type, &mut encoded)
            };
            if !is_possible {
                return Ok(None);
            }
        }
        match tablet_of(table, &encoded, &self.context.session.catalog) {
            // Too long to be stored.
            Err(error) if error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => Ok(None),
            found => found.map(Some),
        }
    }

    async fn read(&mut self, table: &Table, tablet: TabletId, key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        let catalog = &self.context.session.catalog;
        let execution = match &mut self.source {
            Source::Transaction(execution) => execution,
            Source::Latest(execution, latest) => {
                execution.count_op(catalog, table, &key);
                return execution.connection.cancel.race(Box::pin(latest.read(execution, tablet, key))).await;
            }
            Source::Batches(batches) => return batches.read(catalog, table, (tablet, key)).await,
        };
        execution.count_op(catalog, table, &key);
        let cancel = execution.connection.cancel.clone();
        if let Some(followers) = Followers::of(execution) {
            return cancel.race(Box::pin(read_follower(execution, &followers, table, (tablet, key)))).await;
        }
        let view = execution.statement_view().of_table(table);
        cancel.race(execution.transaction().get_at(view, tablet, key)).await
    }
}

impl Latest {
    async fn read(&mut self, execution: &Execution<'_>, tablet: TabletId, key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        let (shard, snapshot) = (&execution.connection.core.shard, self.snapshot.timestamp());
        let needs_oracle =
            || Error::new(SqlState::SERIALIZATION_FAILURE, "the rows are no snapshot of the node's clock");
        if self.has_newer {
            return Err(needs_oracle());
        }
        let view = BatchView { snapshot, is_latest: true, catalog: execution.state.planned_with };
        let fetched =
            reads::fetch(shard.kv(), view, &[(tablet, key)]).await.pop().flatten().ok_or_else(needs_oracle)?;
        self.rows += 1;
        self.has_newer = fetched.changed > snapshot && !shard.transactions().is_broken(Broken::IgnoresNewerRows);
        if self.has_newer && self.rows > 1 { Err(needs_oracle()) } else { Ok(fetched.value) }
    }
}
