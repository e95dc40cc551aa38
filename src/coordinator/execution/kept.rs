//! Rows that are there before the client asks for them, such as those of RETURNING.

use crate::{
    base::batch::Batch,
    error::Result,
    sql::{
        execute::memory::{Budget, Held},
        expr::{Context, Expr, is_too_much, project_at_once},
    },
};
use std::collections::VecDeque;

/// Batches in the order they go out.
#[derive(Debug, Default)]
pub struct Kept {
    /// Before all others: most often it is the only one.
    first: Option<Batch>,
    others: VecDeque<Batch>,
    /// Of rows that may be many.
    held: Option<Held>,
    /// Of rows that count until the client has taken them.
    _sending: Option<Held>,
}

impl Kept {
    /// Nothing yet; what is added counts as memory of the core's statements.
    pub fn counted(budget: &Budget) -> Kept {
        Kept { held: Some(budget.hold(0)), ..Kept::default() }
    }

    /// A few rows.
    pub fn of(batch: Batch) -> Kept {
        Kept { first: Some(batch).filter(|batch| batch.rows > 0), ..Kept::default() }
    }

    /// Rows that go to a client next; 53200 if they are long and too many results wait.
    pub fn for_client(batch: Batch, budget: &Budget) -> Result<Kept> {
        // They are there a second time in the form that they are sent in.
        let sending = budget.hold_result(2 * batch.bytes());
        budget.check_results(sending.bytes())?;
        Ok(Kept { _sending: Some(sending), ..Kept::of(batch) })
    }

    /// Adds rows; 53200 when the core has no memory for them.
    pub fn push(&mut self, batch: Batch) -> Result<()> {
        let bytes = batch.bytes();
        self.others.push_back(batch);
        match &mut self.held {
            Some(held) => held.grow(bytes),
            None => Ok(()),
        }
    }

    /// Adds the values of `expressions` for the rows of a batch. Long values are computed for few rows at a time, so that
    /// the budget is checked before much more than it is taken.
    pub fn push_projected(&mut self, expressions: &[Expr], batch: &Batch, context: &Context) -> Result<()> {
        if batch.rows == 0 {
            return Ok(());
        }
        match project_at_once(expressions, batch, context) {
            Err(error) if batch.rows > 1 && is_too_much(&error) => {
                let half = batch.rows / 2;
                self.push_projected(expressions, &batch.slice(0, half), context)?;
                self.push_projected(expressions, &batch.slice(half, batch.rows), context)
            }
            projected => self.push(projected?),
        }
    }

    /// The next rows.
    pub fn pop(&mut self) -> Option<Batch> {
        let batch = self.first.take().or_else(|| self.others.pop_front())?;
        if let Some(held) = &mut self.held {
            held.change(held.bytes().saturating_sub(batch.bytes()));
        }
        Some(batch)
    }

    /// Puts rows back that were not needed yet.
    pub fn put_back(&mut self, batch: Batch) {
        if let Some(held) = &mut self.held {
            held.change(held.bytes() + batch.bytes());
        }
        if let Some(next) = self.first.replace(batch) {
            self.others.push_front(next);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{
        types::{DataType, TypeKind},
        value::Value,
    };

    #[test]
    fn what_is_kept_is_counted_until_it_goes() {
        let mut batch = Batch::new([DataType::of(TypeKind::Text)]);
        batch.push_row([Value::text("x".repeat(400))]);
        batch.push_row([Value::text("y".repeat(300))]);
        let budget = Budget::new(1000);
        let mut kept = Kept::counted(&budget);
        kept.push(batch.clone()).unwrap();
        assert_eq!(budget.used(), batch.bytes());
        assert_eq!(kept.push(batch.clone()).unwrap_err().state().as_str(), "53200");
        assert_eq!(kept.pop().unwrap().rows, 2);
        kept.put_back(batch.slice(1, 1));
        assert_eq!(kept.pop().unwrap().row(0), batch.row(1));
        assert_eq!(budget.used(), batch.bytes());
        drop(kept);
        assert_eq!(budget.used(), 0);
        assert!(Kept::of(batch.slice(0, 0)).pop().is_none());
        assert_eq!(Kept::of(batch).pop().unwrap().rows, 2);
    }
}
