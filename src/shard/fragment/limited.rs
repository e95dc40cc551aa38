//! The commonest short read, a `LIMIT` over columns of a scan, which needs no operators and reads hardly more rows than it gives.

use super::source::Source;
use crate::{
    base::{
        batch::{Batch, Column},
        limits::BATCH_BYTES,
    },
    env::Env,
    error::Result,
    sql::{
        expr::{Context, Expr, constant, select_at_once},
        plan::{Node, Scan},
    },
};

/// While a filter has passed too few rows, each batch is so many times larger for the rows that are missing.
const GROWTH: usize = 4;

/// Such a fragment.
pub(super) struct Limited<'a> {
    scan: &'a Scan,
    /// Different columns of the scan; `None` if all are put out.
    columns: Option<&'a [Expr]>,
    limit: usize,
}

impl<'a> Limited<'a> {
    /// `None` for any other fragment.
    pub fn of(plan: &'a Node, context: &Context) -> Option<Limited<'a>> {
        let Node::Limit { input, limit: Some(limit @ (Expr::Literal { .. } | Expr::Parameter { .. })), offset: None } =
            plan
        else {
            return None;
        };
        let (input, columns) = match &**input {
            Node::Project { input, expressions } => (&**input, Some(&expressions[..])),
            input => (input, None),
        };
        let Node::Scan(scan) = input else { return None };
        let mut named = 0_u128;
        let is_new_column = |expr: &Expr| match expr {
            Expr::Column { position: position @ ..128, .. } if named & (1 << *position) == 0 => {
                named |= 1 << *position;
                *position < scan.columns.len() + usize::from(scan.with_key)
            }
            _ => false,
        };
        let limit = usize::try_from(constant(limit, context).ok()?.as_integer()?).ok()?;
        columns.unwrap_or_default().iter().all(is_new_column).then_some(Limited { scan, columns, limit })
    }

    /// The scan for the source, which does not evaluate the filter.
    pub fn scan(&self) -> Scan {
        let Scan { table, bounds, columns, rows_per_key, .. } = self.scan;
        let (table, bounds, columns) = (table.clone(), bounds.clone(), columns.clone());
        Scan { table, bounds, columns, rows_per_key: rows_per_key.clone(), filter: None, ..*self.scan }
    }

    /// All rows; `None` if they are long, or not among the first `rows_read_max` of the source.
    pub async fn read(
        &self,
        source: &mut Source,
        env: &Env,
        context: &Context,
        rows_read_max: usize,
    ) -> Result<Option<Vec<Batch>>> {
        let (mut batches, mut bytes, mut left, mut factor) = (Vec::with_capacity(1), 0, self.limit, 1_usize);
        while left > 0 {
            if source.rows_read() >= rows_read_max {
                return Ok(None);
            }
            // One more, because the filter of keyset paging drops the last row of the page before.
            let filtered = || left.saturating_mul(factor).saturating_add(1);
            let wanted = if self.scan.filter.is_some() { filtered() } else { left };
            let Some(mut batch) = source.next_few(wanted).await? else { break };
            if let Some(filter) = self.scan.filter.as_ref().filter(|_| batch.rows > 0) {
                let passed = env.run_preemptible(|| select_at_once(filter, &batch, context)).await?;
                if passed.len() < batch.rows {
                    batch = batch.take(&passed[..passed.len().min(left)]);
                }
            }
            factor = factor.saturating_mul(GROWTH);
            let batch = self.output(batch, left);
            (left, bytes) = (left - batch.rows, bytes + batch.bytes());
            if bytes > BATCH_BYTES {
                return Ok(None);
            }
            batches.extend((batch.rows > 0).then_some(batch));
        }
        Ok(Some(batches))
    }

    /// The columns that are put out, of `rows_max` rows at most.
    fn output(&self, mut batch: Batch, rows_max: usize) -> Batch {
        if let Some(expressions) = self.columns {
            let mut columns: Vec<Option<Column>> = batch.columns.into_iter().map(Some).collect();
            let take = |expr: &Expr| match expr {
                Expr::Column { position, .. } => columns.get_mut(*position)?.take(),
                _ => None,
            };
            batch.columns = expressions.iter().filter_map(take).collect();
        }
        if batch.rows > rows_max {
            batch.rows = rows_max;
            batch.columns.iter_mut().for_each(|column| column.truncate(rows_max));
        }
        batch
    }
}
