//! Aggregates one short batch, without an operator.

use super::{accumulator::Accumulator, groups::Groups};
use crate::{
    base::batch::Batch,
    error::Result,
    sql::{
        execute::halves::evaluate_at_once,
        expr::{Aggregate, Context, Expr, select_at_once},
    },
};

/// The keys of each group, followed by its aggregates, which must be [splittable](Aggregate::is_splittable). A batch without rows may
/// have any columns.
pub fn aggregate(batch: &Batch, keys: &[Expr], aggregates: &[Aggregate], context: &Context) -> Result<Batch> {
    let (mut groups, mut numbers) = (Groups::new(keys.iter().map(Expr::data_type).collect()), Vec::new());
    if batch.rows > 0 {
        groups.assign(&evaluate_at_once(keys, batch, context)?, batch.rows, &mut numbers);
    } else if !keys.is_empty() {
        return Ok(Batch::default());
    }
    let mut result = Batch { rows: groups.len(), columns: groups.keys(0, groups.len()) };
    for aggregate in aggregates {
        let mut accumulator = Accumulator::new(aggregate)?;
        accumulator.resize(result.rows);
        let mut update = |rows: &Batch, numbers: &[u32]| -> Result<()> {
            match rows.rows {
                0 => Ok(()),
                _ => accumulator.update(numbers, &evaluate_at_once(&aggregate.arguments, rows, context)?),
            }
        };
        if let Some(filter) = aggregate.filter.as_ref().filter(|_| batch.rows > 0) {
            let passed = select_at_once(filter, batch, context)?;
            update(&batch.take(&passed), &Vec::from_iter(passed.iter().map(|row| numbers[*row as usize])))?;
        } else {
            update(batch, &numbers)?;
        }
        result.columns.push(accumulator.results(0, result.rows)?);
    }
    Ok(result)
}
