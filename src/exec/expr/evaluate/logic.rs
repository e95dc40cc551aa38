//! Three-valued logic, and the expressions that choose what is evaluated: AND, OR, CASE, COALESCE.

use super::{
    Evaluator, NODE_UNITS, VALUE_UNITS, compare::under_date_cast, meter::outside_bytes, operand::Operand,
    select::retain,
};
use crate::{
    base::{
        batch::{Batch, Bitmap, Column, ColumnData},
        fiber,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::{Error, Result},
    sql::expr::{Expr, cast::is_relabel},
};
use std::borrow::Cow;

/// A condition's value in each row. Where `nulls` says so it is unknown, and `values` means nothing.
#[derive(Debug)]
pub(super) struct Truth {
    pub values: Vec<bool>,
    pub nulls: Option<Bitmap>,
}

impl Truth {
    pub fn unknown(rows: usize) -> Truth {
        Truth { values: vec![false; rows], nulls: Some(Bitmap::filled(true, rows)) }
    }

    pub fn same(value: bool, rows: usize) -> Truth {
        Truth { values: vec![value; rows], nulls: None }
    }

    pub fn is_null(&self, row: usize) -> bool {
        self.nulls.as_ref().is_some_and(|nulls| nulls.get(row))
    }

    pub fn negated(mut self) -> Truth {
        self.values.iter_mut().for_each(|value| *value = !*value);
        self
    }
}

/// AND (`decisive` false) or OR (`decisive` true) of the conditions so far: one with the decisive value decides a row.
pub(super) struct Decision {
    decisive: bool,
    decided: Vec<bool>,
    /// The rows for which some condition was unknown.
    unknown: Option<Bitmap>,
}

impl Decision {
    pub fn new(decisive: bool, rows: usize) -> Decision {
        Decision { decisive, decided: vec![false; rows], unknown: None }
    }

    pub fn add(&mut self, Truth { mut values, nulls }: Truth) {
        let decisive = self.decisive;
        if let Some(nulls) = nulls {
            nulls.ones().for_each(|row| values[row] = !decisive);
            self.unknown = Some(self.unknown.as_ref().map(|unknown| unknown.union(&nulls)).unwrap_or(nulls));
        }
        self.decided.iter_mut().zip(values).for_each(|(decided, value)| *decided |= value == decisive);
    }

    /// Adds a condition that was evaluated only for some rows.
    fn add_for(&mut self, rows: &[u32], truth: &Truth) {
        let count = self.decided.len();
        for (at, &row) in rows.iter().enumerate() {
            if truth.is_null(at) {
                self.unknown.get_or_insert_with(|| Bitmap::filled(false, count)).set(row as usize, true);
            } else {
                self.decided[row as usize] = truth.values[at] == self.decisive;
            }
        }
    }

    /// The rows that are not decided yet.
    fn open(&self) -> Vec<u32> {
        let mut rows = (0..self.decided.len() as u32).collect();
        retain(&mut rows, |_, row| !self.decided[row]);
        rows
    }

    pub fn finish(self) -> Truth {
        let nulls = self.unknown.map(|unknown| unknown.without(&Bitmap::from_bools(&self.decided)));
        let truth = Truth { values: self.decided, nulls };
        if self.decisive { truth } else { truth.negated() }
    }
}

impl<'a> Evaluator<'a, '_> {
    /// A condition as a column.
    pub(super) fn condition(&self, expr: &Expr) -> Result<Operand<'a>> {
        let truth = self.truth_of_node(expr)?;
        Ok(Operand::owned(ColumnData::Bool(truth.values), truth.nulls))
    }

    /// Any boolean expression.
    pub(super) fn truth(&self, expr: &Expr) -> Result<Truth> {
        self.descend(|inner| inner.truth_of_node(expr))
    }

    fn truth_of_node(&self, expr: &Expr) -> Result<Truth> {
        match expr {
            Expr::And(list) => self.junction(list, false),
            Expr::Or(list) => self.junction(list, true),
            Expr::Not(operand) => Ok(self.truth(operand)?.negated()),
            Expr::IsNull { operand, negated } => {
                let rows = self.batch.rows;
                let values = match self.operand(operand)? {
                    Operand::Constant(value) => vec![is_null_value(&value, *negated) != *negated; rows],
                    Operand::Column(column) => is_null_column(&column, *negated),
                };
                Ok(Truth { values, nulls: None })
            }
            Expr::IsBool { operand, is, negated } => {
                let truth = self.truth(operand)?;
                let holds = |row: usize| (!truth.is_null(row) && truth.values[row] == *is) != *negated;
                Ok(Truth { values: (0..self.batch.rows).map(holds).collect(), nulls: None })
            }
            Expr::Compare { operator, left, right } => self.compare(*operator, left, right),
            Expr::InList { operand, list, negated } => self.in_list(operand, list, *negated),
            Expr::InSorted { operand, members, negated } => self.in_sorted(operand, members, *negated),
            Expr::CompareRows { operator, pairs } => self.compare_rows(*operator, pairs),
            _ => self.truth_of_operand(self.node(expr)?),
        }
    }

    fn truth_of_operand(&self, operand: Operand<'a>) -> Result<Truth> {
        let rows = self.batch.rows;
        match operand {
            Operand::Constant(Value::Bool(value)) => Ok(Truth::same(value, rows)),
            Operand::Constant(Value::Null) => Ok(Truth::unknown(rows)),
            Operand::Constant(_) => Err(Error::internal("a condition is not boolean")),
            Operand::Column(column) => {
                let column = column.into_owned();
                match column.data {
                    ColumnData::Bool(values) => Ok(Truth { values, nulls: column.nulls }),
                    _ => Err(Error::internal("a condition is not boolean")),
                }
            }
        }
    }

    /// AND or OR, see [`Decision`]. An operand that may fail is evaluated only over rows that no earlier one decided.
    fn junction(&self, list: &[Expr], decisive: bool) -> Result<Truth> {
        let mut decision = Decision::new(decisive, self.batch.rows);
        for expr in list {
            let before = self.meter.made();
            if !decision.decided.contains(&true) {
                decision.add(self.truth(expr)?);
            } else if !decision.decided.contains(&false) {
                break;
            } else if self.is_infallible(expr) {
                decision.add(self.truth(expr)?);
            } else {
                let open = decision.open();
                decision.add_for(&open, &self.on_rows(&[expr], &open, |inner| inner.truth(expr))?);
            }
            self.meter.drop_since(before);
        }
        Ok(decision.finish())
    }

    /// Evaluates `exprs` over some rows of the batch only. Columns and locals that they do not read are left empty.
    pub(super) fn on_rows<T>(
        &self,
        exprs: &[&Expr],
        rows: &[u32],
        run: impl FnOnce(&Evaluator<'_, '_>) -> Result<T>,
    ) -> Result<T> {
        if rows.len() == self.batch.rows {
            return run(self);
        }
        let width = self.batch.columns.len();
        fiber::charge(VALUE_UNITS * (width + self.locals.len()));
        let empty = Column::new(DataType::of(TypeKind::Bool));
        let mut batch = Batch { rows: rows.len(), columns: vec![empty; width] };
        let mut locals = vec![Operand::Constant(Value::Null); self.locals.len()];
        let take = |column: &Column| {
            let taken = column.take(rows);
            fiber::charge(taken.bytes());
            taken
        };
        let mut open = exprs.to_vec();
        while let Some(expr) = open.pop() {
            fiber::charge(NODE_UNITS);
            match *expr {
                Expr::Column { position, .. } if position < width && batch.columns[position].is_empty() => {
                    batch.columns[position] = take(&self.batch.columns[position]);
                }
                // One of a nested `Let` only makes this take a local that is not needed.
                Expr::Local { index, .. } if locals.get(index).is_some_and(Operand::is_always_null) => {
                    locals[index] = match &self.locals[index] {
                        Operand::Constant(value) => Operand::Constant(value.clone()),
                        Operand::Column(column) => Operand::Column(Cow::Owned(take(column))),
                    };
                }
                _ => open.extend(expr.children()),
            }
        }
        run(&Evaluator { batch: &batch, locals: &locals, ..*self })
    }

    /// Whether evaluating can raise no error, whatever the rows hold: then it may run over rows that do not need it.
    pub(super) fn is_infallible(&self, expr: &Expr) -> bool {
        let mut open = vec![expr];
        while let Some(expr) = open.pop() {
            fiber::charge(NODE_UNITS);
            match expr {
                Expr::Compare { left, right, .. } => open.extend([under_date_cast(left).0, under_date_cast(right).0]),
                Expr::Cast { operand, to, .. } if is_relabel(operand.data_type(), *to) => open.push(operand.as_ref()),
                Expr::Call { .. } | Expr::Chain { .. } | Expr::Cast { .. } | Expr::Array { .. } | Expr::Row(_) => {
                    return false;
                }
                Expr::Subplan { .. } if !self.context.subplan_errors.is_empty() => return false,
                _ => open.extend(expr.children()),
            }
        }
        true
    }

    /// CASE: each branch is evaluated over the rows that come to it.
    pub(super) fn case(
        &self,
        branches: &[(Expr, Expr)],
        otherwise: Option<&Expr>,
        data_type: DataType,
    ) -> Result<Operand<'a>> {
        let rows = self.batch.rows;
        let mut choice = Choice::new(data_type, rows);
        let mut open: Vec<u32> = (0..rows as u32).collect();
        for (condition, result) in branches {
            if open.is_empty() {
                break;
            }
            let mask = self.on_rows(&[condition], &open, |inner| inner.mask(condition))?;
            let mut taken = open.clone();
            retain(&mut taken, |at, _| mask[at]);
            if taken.len() == rows {
                return self.operand(result);
            }
            retain(&mut open, |at, _| !mask[at]);
            self.choose(&mut choice, result, &taken)?;
        }
        match otherwise {
            Some(otherwise) if rows > 0 && open.len() == rows => return self.operand(otherwise),
            Some(otherwise) => self.choose(&mut choice, otherwise, &open)?,
            None => {}
        }
        Ok(choice.finish())
    }

    /// COALESCE: the next operand only for rows that are still NULL.
    pub(super) fn coalesce(&self, operands: &[Expr], data_type: DataType) -> Result<Operand<'a>> {
        let rows = self.batch.rows;
        let Some((first, rest)) = operands.split_first() else { return Ok(Operand::Constant(Value::Null)) };
        let first = self.operand(first)?;
        let no_nulls = match &first {
            Operand::Constant(value) => !value.is_null(),
            Operand::Column(column) => !column.has_nulls(),
        };
        if no_nulls || rest.is_empty() {
            return Ok(first);
        }
        let mut choice = Choice::new(data_type, rows);
        let mut open: Vec<u32> = (0..rows as u32).collect();
        choice.put(first.into_column(data_type, rows), &open);
        open.retain(|&row| choice.is_null(row));
        for operand in rest {
            if open.is_empty() {
                break;
            }
            self.choose(&mut choice, operand, &open)?;
            open.retain(|&row| choice.is_null(row));
        }
        Ok(choice.finish())
    }

    /// Evaluates a result for some rows and notes it as theirs.
    fn choose(&self, choice: &mut Choice, expr: &Expr, rows: &[u32]) -> Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        let data_type = choice.data_type;
        let column = self.on_rows(&[expr], rows, |inner| {
            Ok(match inner.operand(expr)? {
                Operand::Constant(value) => {
                    inner.meter.add(outside_bytes(&value).saturating_mul(rows.len()))?;
                    Column::constant(data_type, &value, 1)
                }
                Operand::Column(column) => column.into_owned(),
            })
        })?;
        choice.put(column, rows);
        Ok(())
    }
}

/// `IS NULL` of a single value. A row is NULL when all its fields are, and NOT NULL when none is.
fn is_null_value(value: &Value, negated: bool) -> bool {
    match value {
        Value::Null => true,
        Value::Record(fields) if negated => fields.iter().any(Value::is_null),
        Value::Record(fields) => crate::base::types::field_values(fields).iter().all(Value::is_null),
        _ => false,
    }
}

fn is_null_column(column: &Column, negated: bool) -> Vec<bool> {
    match &column.data {
        ColumnData::Values(values) => (0..values.len())
            .map(|row| (column.is_null(row) || is_null_value(&values[row], negated)) != negated)
            .collect(),
        _ => {
            let mut values = vec![negated; column.len()];
            column.nulls.iter().flat_map(Bitmap::ones).for_each(|row| values[row] = !negated);
            values
        }
    }
}

/// Puts a column together from pieces that were computed for different rows.
struct Choice {
    data_type: DataType,
    /// All results so far, end to end. Row 0 is NULL: for rows that nothing was chosen for.
    results: Column,
    /// For each row of the batch its place in `results`.
    places: Vec<u32>,
}

impl Choice {
    fn new(data_type: DataType, rows: usize) -> Choice {
        let mut results = Column::new(data_type);
        results.push_null();
        Choice { data_type, results, places: vec![0; rows] }
    }

    /// Notes results for rows: one each, or one for all.
    fn put(&mut self, column: Column, rows: &[u32]) {
        let start = self.results.len() as u32;
        let single = column.len() == 1;
        self.results.append(&column);
        for (at, &row) in rows.iter().enumerate() {
            self.places[row as usize] = start + if single { 0 } else { at as u32 };
        }
    }

    fn is_null(&self, row: u32) -> bool {
        self.results.is_null(self.places[row as usize] as usize)
    }

    fn finish<'a>(self) -> Operand<'a> {
        let mut column = self.results.take(&self.places);
        if !column.has_nulls() {
            column.nulls = None;
        }
        Operand::Column(Cow::Owned(column))
    }
}
