//! The program of an UPDATE or DELETE that takes one job from a queue:
//!
//! ```sql
//! DELETE FROM job WHERE id = (SELECT id FROM job WHERE … ORDER BY … LIMIT 1 FOR UPDATE SKIP LOCKED)
//! ```
//!
//! The subquery becomes a page of candidates without locks, and the statement around it a change by key.

use super::{ChangeProgram, Operand, Program, ReadProgram, compile_write, read::first_rows};
use crate::{
    base::{
        ids::{IndexId, TabletId},
        lock_mode::{LockWait, RowLockMode},
        value::Value,
    },
    catalog::{Catalog, Keyspace},
    sql::{
        expr::{Expr, functions::lock_batch::Clause},
        plan::{
            Bound, Gather, Node, Scan, SubplanKind, SubplanRuns, Targets, expressions::columns_of,
            first_rows::repeatable_scan,
        },
        statement::{Body, Statement},
    },
};
use std::sync::Arc;

/// The entries of the page that is read first, and of the one that is read if none of those rows was free.
const PAGE_ENTRIES: [i64; 2] = [10, 120];

/// Changes the first row of an index range that no other transaction holds.
#[derive(Debug)]
pub struct ClaimProgram {
    /// The candidates in their order.
    pub pages: [ReadProgram; 2],
    /// The column of a page that has the primary key.
    pub key_column: usize,
    pub mode: RowLockMode,
    /// Only its change and its arguments count. [`ClaimProgram::locate`] gives the key.
    pub by_key: Arc<ChangeProgram>,
    limit: Operand,
}

impl ClaimProgram {
    pub(super) fn of(statement: &Statement, catalog: &Catalog) -> Option<ClaimProgram> {
        let [subplan] = &statement.subplans[..] else { return None };
        let gives_keys = matches!(subplan.kind, SubplanKind::Scalar | SubplanKind::Array);
        (gives_keys && subplan.runs == SubplanRuns::Once && !statement.reads_sizes).then_some(())?;
        let mut key_column = 0;
        let Node::Limit { input, limit: Some(limit), offset: None } = trace(&subplan.plan, &mut key_column)? else {
            return None;
        };
        let Node::Filter { input, predicate } = trace(input, &mut key_column)? else { return None };
        let Node::Gather(gather) = trace(input, &mut key_column)? else { return None };
        let Node::Scan(scan) = trace(&gather.input, &mut key_column)? else { return None };
        let (clause, limit) = (Clause::of(predicate)?, Operand::of_key(limit)?);
        let is_claim = clause.wait == LockWait::SkipLocked
            && matches!(clause.mode, RowLockMode::Update | RowLockMode::NoKeyUpdate)
            && !matches!(&limit, Operand::Constant(count) if count.as_integer() != Some(1))
            // A page has no column for the user key, which `ctid` reads.
            && !scan.filter.iter().any(|filter| columns_of(filter).contains(&scan.columns.len()))
            && scan.table.key_positions().eq([*scan.columns.get(key_column)?]);
        is_claim.then_some(())?;
        let by_key = change_by_key(statement, catalog).filter(|it| it.change.table.id == scan.table.id)?;
        let scan = Scan { with_key: false, ..scan.clone() };
        let [short, long] = PAGE_ENTRIES.map(|entries| first_rows(&scan, &gather.targets, entries, catalog));
        Some(ClaimProgram { pages: [short?, long?], key_column, mode: clause.mode, by_key, limit })
    }

    /// Whether the LIMIT of this run is 1.
    pub fn wants_one(&self, parameters: &[Value]) -> bool {
        self.limit.value(parameters).as_integer() == Some(1)
    }

    /// The tablet and the user key of a candidate.
    pub fn locate(&self, key: &Value, keyspace: &Keyspace) -> Option<(TabletId, Vec<u8>)> {
        self.by_key.format.locate(std::iter::once(key), keyspace)
    }
}

/// Follows a column down through projections. `None` if one of them computes anything.
fn trace<'p>(mut node: &'p Node, column: &mut usize) -> Option<&'p Node> {
    while let Node::Project { input, expressions } = node {
        expressions.iter().all(|it| matches!(it, Expr::Column { .. })).then_some(())?;
        let Expr::Column { position, .. } = expressions.get(*column)? else { return None };
        (node, *column) = (&**input, *position);
    }
    Some(node)
}

/// The program that the statement would have with a constant key, if the subquery is its only condition.
fn change_by_key(statement: &Statement, catalog: &Catalog) -> Option<Arc<ChangeProgram>> {
    let mut alone = Statement { subplans: Vec::new().into(), ..statement.clone() };
    let gather = changed_rows(&mut alone.body)?;
    let scan = repeatable_scan(&gather.input).filter(|it| it.index == IndexId::PRIMARY && it.filter.is_none())?;
    let keys = match &scan.bounds[..] {
        [Bound::Equal(key)] => std::slice::from_ref(key),
        [Bound::In(keys)] => &keys[..],
        _ => return None,
    };
    let [Expr::Subplan { number: 0, data_type }] = *keys else { return None };
    gather.targets = Targets::PartitionOf(vec![Expr::Literal { value: Value::Null, data_type }]);
    match compile_write::compile(&alone, catalog)? {
        Program::Change(program) if !program.frees_published_value => Some(program),
        _ => None,
    }
}

fn changed_rows(body: &mut Body) -> Option<&mut Gather> {
    let input = match body {
        Body::Update(update) => return Some(&mut update.input),
        Body::Delete(delete) => return Some(&mut delete.input),
        Body::Write(plan) => &mut plan.input,
        _ => return None,
    };
    let below = match input {
        Node::Project { input, .. } => &mut **input,
        other => other,
    };
    if let Node::Gather(gather) = below { Some(gather) } else { None }
}
