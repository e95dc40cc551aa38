//! The order in which an UPDATE or DELETE that runs in fragments waits for rows: that of their primary keys.
//!
//! Fragments lock their rows at the same time, so they first run without waiting (`kv/transaction/ordered.rs` says why). After a
//! conflict the coordinator releases their locks, locks the first rows in order, and runs them again.

use crate::{
    base::{
        key,
        limits::ORDERED_LOCKS_MAX,
        lock_mode::RowLockMode,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Table,
    coordinator::execution::Execution,
    error::{Error, Result},
    sql::{
        expr::{Context, Expr},
        plan::{
            Gather, Node, Scan, Targets,
            expressions::{column, is_volatile},
        },
    },
    txn::ReadView,
};
use std::{collections::BTreeMap, sync::Arc};

/// The scan of a change whose rows may lie on several tablets, and are the same when they are read again.
pub fn spread_scan(input: &Gather) -> Option<&Scan> {
    if matches!(input.targets, Targets::PartitionOf(_)) {
        return None;
    }
    let mut plan = &*input.input;
    loop {
        match plan {
            Node::Filter { input, predicate } if !is_volatile(predicate) => plan = input,
            Node::Scan(scan) if !scan.filter.iter().any(is_volatile) => return Some(scan),
            _ => return None,
        }
    }
}

/// Undoes the running statement, whose fragments have met a conflict, and locks the rows with the least keys.
pub async fn lock_first_rows(
    execution: &mut Execution<'_>,
    table: &Table,
    (input, scan): (&Gather, &Scan),
    mode: RowLockMode,
    context: &Arc<Context>,
) -> Result<()> {
    let (cancel, transaction) = (execution.connection.cancel.clone(), execution.transaction());
    cancel.race(transaction.release_statement(transaction.statement())).await?;
    let view = execution.statement_view();
    let keys = least_keys(execution, (input, scan), context, view).await?;
    execution.connection.lock_before_change(table, &keys, mode).await
}

/// The keys of the rows that a change waits for in order.
pub async fn least_keys(
    execution: &mut Execution<'_>,
    (input, scan): (&Gather, &Scan),
    context: &Arc<Context>,
    view: ReadView,
) -> Result<Vec<Vec<u8>>> {
    let plan = first_keys(input, scan);
    let mut query =
        execution.connection.preemptible().run(|| execution.query_at(&plan, context.clone(), view, None)).await?;
    let mut keys = BTreeMap::new();
    while let Some(batch) = execution.next_batch(&mut query).await? {
        for value in batch.columns.iter().flat_map(|column| column.values()) {
            let Value::Bytea(key) = value else { return Err(Error::internal("a row came without its key")) };
            // The prefix has the bucket, which is no part of the order.
            keys.insert(key.get(key::PREFIX_BYTES..).unwrap_or_default().to_vec(), key.to_vec());
            if keys.len() > ORDERED_LOCKS_MAX {
                keys.pop_last();
            }
        }
    }
    Ok(keys.into_values().collect())
}

/// A query for the keys of each tablet's first rows.
fn first_keys(input: &Gather, scan: &Scan) -> Node {
    let (bytea, int8) = (DataType::of(TypeKind::Bytea), DataType::of(TypeKind::Int8));
    let limit = Some(Expr::Literal { value: Value::Int8(ORDERED_LOCKS_MAX as i64), data_type: int8 });
    let first = Node::Limit { input: Box::new(Node::clone(&input.input)), limit, offset: None };
    let keys = Node::Project { input: Box::new(first), expressions: vec![column(scan.columns.len(), bytea)] };
    Node::Gather(Gather::new(Arc::new(keys), input.targets.clone(), vec![bytea]))
}
