//! Working a batch off in portions, where what is computed of all its rows together would take too much memory.
//!
//! It also keeps an operator from being busy for long: what makes much of a row takes its time, and after each portion
//! others get their turn.

use crate::{base::batch::Batch, error::Result, sql::expr::is_too_much};

/// The rows that are left of a batch.
#[derive(Default)]
pub(crate) struct Portions {
    batch: Batch,
    done: usize,
    /// Rows of a portion.
    rows: usize,
}

impl Portions {
    /// What `compute` makes of a batch, or of its first rows; [`Portions::next`] then gives the others. `None` from
    /// `compute` means the rows as they are.
    pub fn begin(&mut self, batch: Batch, compute: impl Fn(&Batch) -> Result<Option<Batch>>) -> Result<Batch> {
        match compute(&batch) {
            Err(error) if batch.rows > 1 && is_too_much(&error) => {
                *self = Portions { done: 0, rows: batch.rows / 2, batch };
                Ok(self.next(compute)?.unwrap_or_default())
            }
            Err(error) => Err(error),
            Ok(made) => Ok(made.unwrap_or(batch)),
        }
    }

    /// Memory of the batch that is being worked off.
    pub fn bytes(&self) -> usize {
        self.batch.bytes()
    }

    /// What `compute` makes of the next rows, if any are left.
    pub fn next(&mut self, compute: impl Fn(&Batch) -> Result<Option<Batch>>) -> Result<Option<Batch>> {
        while self.done < self.batch.rows {
            let portion = self.batch.slice(self.done, self.rows);
            match compute(&portion) {
                Err(error) if portion.rows > 1 && is_too_much(&error) => self.rows = portion.rows / 2,
                Err(error) => return Err(error),
                Ok(made) => {
                    self.done += portion.rows;
                    if self.done == self.batch.rows {
                        *self = Portions::default();
                    }
                    return Ok(Some(made.unwrap_or(portion)));
                }
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        base::{
            batch::ColumnData,
            limits::COMPUTED_BYTES_MAX,
            types::{DataType, TypeKind},
            value::Value,
        },
        sql::{
            execute::{
                Executor, Step,
                testing::{Row, batch_of, kinds, run, source},
                tests::{aggregation, call},
            },
            expr::{Context, Expr, testing},
            plan::{AggregateMode, Node},
        },
    };
    use std::sync::Arc;

    const ROWS: usize = 500;
    const TIMES: usize = 150_000;

    /// An expression whose literals are the columns of [`rows`].
    fn over_columns(text: &str) -> Expr {
        let mut expr = testing::parse(text).unwrap();
        testing::literals_to_columns(&mut expr, &mut Vec::new());
        expr
    }

    fn rows() -> (Vec<DataType>, Vec<Row>) {
        let bound = Value::Int4(2 * TIMES as i32 + 200);
        let row = |number| vec![Value::text("ab"), Value::Int4((TIMES + number) as i32), bound.clone()];
        (kinds(&[TypeKind::Text, TypeKind::Int4, TypeKind::Int4]), (0..ROWS).map(row).collect())
    }

    #[test]
    fn long_values_are_made_of_a_few_rows_at_once() {
        let (types, rows) = rows();
        let expressions = vec![over_columns("repeat(text 'ab', int4 '1')")];
        let plan = Node::Project { input: Box::new(source(&types)), expressions };
        let mut executor = Executor::new(&plan, Arc::new(Context::default())).unwrap();
        let (mut fed, mut found) = (Some(batch_of(&types, &rows)), Vec::new());
        loop {
            match executor.next().unwrap() {
                Step::Need(source) => executor.feed(source, fed.take()).unwrap(),
                Step::Batch(batch) => {
                    assert!(batch.bytes() <= COMPUTED_BYTES_MAX);
                    let ColumnData::Text(strings) = &batch.columns[0].data else { panic!("not a column of text") };
                    found.extend(strings.iter().map(str::len));
                }
                Step::Spill => panic!("a projection puts nothing aside"),
                Step::Done => break,
            }
        }
        assert_eq!(found, (0..ROWS).map(|number| 2 * (TIMES + number)).collect::<Vec<_>>());
    }

    #[test]
    fn filters_and_aggregates_take_long_values_too() {
        let (types, rows) = rows();
        let predicate = over_columns("length(repeat(text 'ab', int4 '1')) > int4 '1'");
        let filter = Node::Filter { input: Box::new(source(&types)), predicate };
        assert_eq!(run(&filter, &[(&types, &rows)], ROWS).unwrap(), rows[101..]);
        let mut longest = call("max", Some((0, types[0])));
        longest.arguments = vec![over_columns("repeat(text 'ab', int4 '1')")];
        let plan = aggregation(source(&types), AggregateMode::Single, &[], &[longest]);
        let expected = Value::text("ab".repeat(TIMES + ROWS - 1));
        assert!(run(&plan, &[(&types, &rows)], ROWS).unwrap() == [[expected]]);
    }
}
