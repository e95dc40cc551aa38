//! The steps of a program, each over all rows so far.

use super::{Flow, Read, Run, Stop, keys, lists, range};
use crate::{
    base::{
        batch::{Batch, Column, selected},
        boxed::boxed,
        ids::IndexId,
        limits::{BATCH_BYTES, BATCH_ROWS},
        types::Order,
        value::Value,
    },
    error::Result,
    sql::{
        execute::one_batch::{aggregate, distinct, sort},
        expr::{Expr, constant, evaluate, project_at_once, select_at_once},
        plan::JoinKind,
        program::read::{Access, Arguments, Chain, Join, Step, keys_match},
    },
};
use std::borrow::Cow;

/// The most keys that a join looks up in an index, one after the other.
const INDEX_KEYS_MAX: usize = 32;

/// The rows between two steps.
#[derive(Default)]
pub(super) struct Rows {
    pub batch: Batch,
    /// On the right side of a join with several left rows: the left row that each was read for.
    pub origins: Vec<u32>,
    /// The range may have more entries than were read.
    pub is_partial: bool,
}

impl Rows {
    #[inline]
    pub fn of(batch: Batch) -> Rows {
        Rows { batch, origins: Vec::new(), is_partial: false }
    }

    fn origin(&self, row: u32) -> u32 {
        self.origins.get(row as usize).copied().unwrap_or(0)
    }

    /// Keeps some rows, which are in ascending order.
    fn keep(&mut self, rows: &[u32]) {
        if rows.len() < self.batch.rows {
            self.batch = self.batch.take(rows);
            self.origins = rows.iter().filter_map(|row| self.origins.get(*row as usize).copied()).collect();
        }
    }
}

/// The rows of a chain. `joined` has the key for each left row of the enclosing join.
pub(super) async fn chain<'a>(run: &mut Run<'a>, chain: &'a Chain, joined: &[Value]) -> Flow<Rows> {
    let (source, mut computed) = (&chain.source, Vec::new());
    if !source.computed.is_empty() {
        let all = source.computed.iter();
        computed = run.evaluate(|context| all.map(|expr| constant(expr, context)).collect::<Result<_>>()).await?;
    }
    let arguments =
        Arguments { parameters: run.parameters, computed: &computed, joined: joined.first().unwrap_or(&Value::Null) };
    // Boxed, here and below: every read by key would have to have room for them.
    let rows = match &chain.access {
        Access::Range(range) => boxed(range::read(run, (source, range), arguments)).await?,
        Access::Keys(list) => boxed(lists::keys(run, (source, list), arguments, joined)).await?,
        Access::Token(condition) => boxed(lists::token(run, source, condition)).await?,
        Access::Union(parts) => boxed(lists::union(run, parts, joined)).await?,
        Access::Key(key) if joined.len() > 1 => boxed(keys::partners(run, (source, key), arguments, joined)).await?,
        Access::Key(key) => match key.locate(arguments, run.keyspace(source)?) {
            None => Rows::default(),
            Some(key) if source.index == IndexId::PRIMARY => Rows::of(keys::row(run, source, key).await?),
            Some(key) => Rows::of(keys::row_of_entry(run, source, key).await?),
        },
    };
    if chain.steps.is_empty() { Ok(rows) } else { apply(run, &chain.steps, rows).await }
}

/// The rows of a chain for each key of the enclosing join. Its scan has the key in `slot`.
async fn of_each_key<'a>(run: &mut Run<'a>, (right, slot): (&'a Chain, usize), joined: &[Value]) -> Flow<Rows> {
    if joined.len() > INDEX_KEYS_MAX {
        return Err(Stop::TooLong);
    }
    let mut all = Rows::default();
    for (origin, key) in (0_u32..).zip(joined).filter(|(_, key)| !key.is_null()) {
        let earlier = run.reads.0.len();
        let found = chain(run, right, std::slice::from_ref(key)).await;
        // Also after a failure, which leaves them among the reads of earlier iterations.
        run.reads.0[earlier..].iter_mut().for_each(|(.., read)| *read = Read::Lookup(Box::new((slot, key.clone()))));
        let found = found?.batch;
        if found.rows > 0 {
            all.batch.append(&found);
            all.origins.resize(all.batch.rows, origin);
        }
        if all.batch.rows > BATCH_ROWS / 2 || all.batch.bytes() > BATCH_BYTES {
            return Err(Stop::TooLong);
        }
    }
    Ok(all)
}

/// What some steps make of rows.
pub(super) async fn apply<'a>(run: &mut Run<'a>, steps: &'a [Step], mut rows: Rows) -> Flow<Rows> {
    for step in steps {
        let batch = &mut rows.batch;
        match step {
            Step::Limit(limit) => {
                let wanted = limit.rows(run.parameters).ok_or(Stop::Declined)?;
                if std::mem::take(&mut rows.is_partial) && batch.rows < wanted.end {
                    return Err(Stop::TooFew);
                } else if wanted.start >= batch.rows {
                    *batch = Batch::default();
                } else if wanted.start > 0 || wanted.end < batch.rows {
                    *batch = batch.slice(wanted.start, wanted.end.min(batch.rows) - wanted.start);
                }
            }
            Step::Aggregate { groups, aggregates } => {
                *batch = run.evaluate(|context| aggregate(batch, groups, aggregates, context)).await?;
            }
            _ if batch.rows == 0 => {}
            Step::Distinct(types) => distinct(batch, types),
            Step::Filter(condition) => {
                let passed = run.evaluate(|context| select_at_once(condition, batch, context)).await?;
                rows.keep(&passed);
            }
            Step::Pick(positions) => pick(batch, positions),
            Step::Project(list) => *batch = run.evaluate(|context| project_at_once(list, batch, context)).await?,
            Step::Sort(keys) => sort(batch, keys),
            Step::Join(with) => boxed(join(run, with, &mut rows)).await?,
        }
    }
    Ok(rows)
}

pub(super) fn pick(batch: &mut Batch, positions: &[usize]) {
    if positions.is_sorted() {
        positions.iter().enumerate().for_each(|(place, position)| batch.columns.swap(place, *position));
        return batch.columns.truncate(positions.len());
    }
    let mut columns = Vec::from_iter(std::mem::take(&mut batch.columns).into_iter().map(Some));
    batch.columns = positions.iter().filter_map(|position| columns[*position].take()).collect();
}

/// The values of an expression.
async fn column<'b>(run: &Run<'_>, expr: &Expr, batch: &'b Batch) -> Flow<Cow<'b, Column>> {
    match expr {
        Expr::Column { position, .. } => Ok(Cow::Borrowed(&batch.columns[*position])),
        _ => run.evaluate(|context| evaluate(expr, batch, context)).await.map(Cow::Owned),
    }
}

/// Joins rows, of which there is one at least. They keep their order.
async fn join<'a>(run: &mut Run<'a>, join: &'a Join, left: &mut Rows) -> Flow<()> {
    let _held = (left.batch.rows > 1).then(|| run.shard.scratch().budget().hold_result(left.batch.bytes()));
    let joined: Vec<Value> = match &join.lookup {
        Some(key) => column(run, key, &left.batch).await?.values().collect(),
        None => Vec::new(),
    };
    let mut right = match join.index_slot {
        Some(slot) => boxed(of_each_key(run, (&join.right, slot), &joined)).await?,
        None => chain(run, &join.right, &joined).await?,
    };
    for (of_left, of_right) in &join.keys {
        if right.batch.rows > 0 {
            let (ones, others) = (column(run, of_left, &left.batch).await?, column(run, of_right, &right.batch).await?);
            let is_equal = |row: &u32| {
                let (one, other) = (ones.value(right.origin(*row) as usize), others.value(*row as usize));
                keys_match(&one, &other, of_left.data_type())
            };
            let equal = Vec::from_iter((0..right.batch.rows as u32).filter(is_equal));
            drop(others);
            right.keep(&equal);
        }
    }
    if let Some(among) = join.among.as_ref().filter(|_| right.batch.rows > 0) {
        let listed = listed_rows(run, among, &left.batch, &right).await?;
        right.keep(&listed);
    }
    // A left row is there once for each of its partners.
    if join.has_several_partners && right.batch.rows * left.batch.bytes() > left.batch.rows * BATCH_BYTES {
        return Err(Stop::TooLong);
    }
    let origins = |right: &Rows| Vec::from_iter((0..right.batch.rows as u32).map(|row| right.origin(row)));
    if let Some(condition) = join.residual.as_ref().filter(|_| right.batch.rows > 0) {
        let mut pairs = left.batch.take(&origins(&right));
        pairs.columns.extend(right.batch.columns.iter().cloned());
        right.keep(&run.evaluate(|context| select_at_once(condition, &pairs, context)).await?);
    }
    let mut matched = origins(&right);
    if join.has_several_partners {
        repeat_left_rows(join.kind, &mut left.batch, &mut matched);
    }
    let all = 0..left.batch.rows as u32;
    match join.kind {
        JoinKind::Anti => left.keep(&Vec::from_iter(all.filter(|row| matched.binary_search(row).is_err()))),
        JoinKind::Semi => left.keep(&matched),
        JoinKind::Left if matched.len() < left.batch.rows => {
            let mut found = if matched.is_empty() { Batch::new(join.right_types.iter().copied()) } else { right.batch };
            found.columns.iter_mut().for_each(Column::push_null);
            let partners = Vec::from_iter(all.map(|row| matched.binary_search(&row).unwrap_or(matched.len()) as u32));
            left.batch.columns.extend(found.columns.iter().map(|column| column.take(&partners)));
        }
        _ => {
            left.keep(&matched);
            left.batch.columns.extend(right.batch.columns);
        }
    }
    Ok(())
}

/// The right rows that meet [`Join::among`].
async fn listed_rows(
    run: &Run<'_>,
    (operand, values): &(Expr, Vec<Expr>),
    left: &Batch,
    right: &Rows,
) -> Flow<Vec<u32>> {
    let (order, operands) = (Order::uncollated(operand.data_type()), column(run, operand, &right.batch).await?);
    let mut is_listed = vec![false; right.batch.rows];
    for expr in values {
        let lists = column(run, expr, left).await?;
        for (row, is_listed) in is_listed.iter_mut().enumerate() {
            let (own, list) = (operands.value(row), lists.value(right.origin(row as u32) as usize));
            let elements =
                if let Value::Array(array) = &list { &array.values[..] } else { std::slice::from_ref(&list) };
            if elements.len() > BATCH_ROWS {
                return Err(Stop::TooLong);
            }
            let is_equal = |element: &Value| !element.is_null() && order.compare_values(&own, element).is_eq();
            *is_listed |= !own.is_null() && elements.iter().any(is_equal);
        }
    }
    Ok(selected(&is_listed))
}

/// Gives each left row one partner at most. `matched` has the left row of each partner, in ascending order.
fn repeat_left_rows(kind: JoinKind, left: &mut Batch, matched: &mut Vec<u32>) {
    if matches!(kind, JoinKind::Semi | JoinKind::Anti) {
        return matched.dedup();
    }
    let (mut repeated, mut partners) = (Vec::new(), matched.iter_mut().peekable());
    for row in 0..left.rows as u32 {
        let before = repeated.len();
        while let Some(origin) = partners.next_if(|origin| **origin == row) {
            *origin = repeated.len() as u32;
            repeated.push(row);
        }
        if repeated.len() == before {
            repeated.push(row);
        }
    }
    if repeated.len() > left.rows {
        *left = left.take(&repeated);
    }
}
