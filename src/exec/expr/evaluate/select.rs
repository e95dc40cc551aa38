//! Conditions as selection vectors: the ascending numbers of the rows for which a condition is true.
//!
//! A filter treats false and NULL alike, so each operand of AND sees only the rows that all before it kept, and each
//! operand of OR only those that none before it did.

use super::{Evaluator, logic::Truth};
use crate::{base::batch::selected, error::Result, sql::expr::Expr};

impl Evaluator<'_, '_> {
    /// The rows for which a condition is true.
    pub(super) fn select(&self, expr: &Expr) -> Result<Vec<u32>> {
        let Expr::And(list) = expr else { return self.select_first(expr) };
        let Some((first, rest)) = list.split_first() else { return self.select_first(expr) };
        self.descend(|inner| {
            let mut rows = inner.select(first)?;
            rest.iter().try_for_each(|operand| inner.narrow(operand, &mut rows))?;
            Ok(rows)
        })
    }

    fn select_first(&self, expr: &Expr) -> Result<Vec<u32>> {
        if !matches!(expr, Expr::And(_) | Expr::Or(_)) {
            return Ok(selected(&self.mask(expr)?));
        }
        let mut rows = (0..self.batch.rows as u32).collect();
        self.narrow(expr, &mut rows)?;
        Ok(rows)
    }

    /// Keeps those of `rows` for which a condition is true. No other row raises an error.
    pub(super) fn narrow(&self, expr: &Expr, rows: &mut Vec<u32>) -> Result<()> {
        match expr {
            _ if rows.is_empty() => {}
            Expr::And(list) => self.descend(|inner| list.iter().try_for_each(|operand| inner.narrow(operand, rows)))?,
            Expr::Or(list) => self.descend(|inner| inner.narrow_to_any(list, rows))?,
            // Where most rows are selected, copying them costs more than evaluating the others too.
            _ if rows.len() == self.batch.rows || (rows.len() > self.batch.rows / 2 && self.is_infallible(expr)) => {
                let mask = self.mask(expr)?;
                retain(rows, |_, row| mask[row]);
            }
            _ => {
                let mask = self.on_rows(&[expr], rows, |inner| inner.mask(expr))?;
                retain(rows, |at, _| mask[at]);
            }
        }
        Ok(())
    }

    fn narrow_to_any(&self, list: &[Expr], rows: &mut Vec<u32>) -> Result<()> {
        let mut is_kept = vec![false; self.batch.rows];
        let (mut open, mut kept) = (rows.clone(), Vec::new());
        for operand in list {
            kept.clone_from(&open);
            self.narrow(operand, &mut kept)?;
            kept.iter().for_each(|&row| is_kept[row as usize] = true);
            if kept.len() == open.len() {
                break;
            }
            if !kept.is_empty() {
                retain(&mut open, |_, row| !is_kept[row]);
            }
        }
        retain(rows, |_, row| is_kept[row]);
        Ok(())
    }

    /// For each row whether a condition is true.
    pub(super) fn mask(&self, expr: &Expr) -> Result<Vec<bool>> {
        let before = self.meter.made();
        let Truth { mut values, nulls } = self.truth(expr)?;
        self.meter.drop_since(before);
        if let Some(nulls) = nulls {
            nulls.ones().for_each(|row| values[row] = false);
        }
        Ok(values)
    }
}

/// Keeps the rows that pass a test of their position in `rows` and their number. It does not branch on the outcome, which
/// cannot be predicted.
#[inline]
pub(super) fn retain(rows: &mut Vec<u32>, keep: impl Fn(usize, usize) -> bool) {
    let all = rows.as_mut_slice();
    let mut count = 0;
    for at in 0..all.len() {
        let row = all[at];
        all[count] = row;
        count += usize::from(keep(at, row as usize));
    }
    rows.truncate(count);
}
