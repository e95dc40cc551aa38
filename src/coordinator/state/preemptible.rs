//! Runs the long synchronous work of a statement without holding up its core.

use super::{cancel::Cancel, shared::Core};
use crate::{base::boxed::boxed, error::Result, sql::expr::Expr};
use std::rc::Rc;

/// Runs parsing, planning or expressions in a fiber, so that other tasks get their turns and a timeout or a cancel request
/// stops the work. The work must not keep a `RefCell` of the core borrowed.
pub struct Preemptible {
    pub(super) cancel: Rc<Cancel>,
    pub(super) core: Rc<Core>,
}

impl Preemptible {
    pub async fn run<T>(&self, work: impl FnOnce() -> Result<T>) -> Result<T> {
        self.cancel.race(self.core.shard.env().run_preemptible(work)).await
    }

    /// The same for work that evaluates only `expressions`. Columns, literals and parameters need no fiber.
    pub async fn run_for<T>(&self, expressions: &[Expr], work: impl FnOnce() -> Result<T>) -> Result<T> {
        let is_leaf = |expr: &Expr| matches!(expr, Expr::Column { .. } | Expr::Literal { .. } | Expr::Parameter { .. });
        if expressions.iter().all(is_leaf) { work() } else { boxed(self.run(work)).await }
    }
}
