//! Programs that write one row, as the coordinator runs them. `compile_write.rs` makes them.

use super::{
    KeyFormat, Parent,
    change::{Action, CompiledChange, Results, is_short},
    scalar::{Scope, constants, in_one_slice},
};
use crate::{
    base::{ids::TabletId, value::Value},
    catalog::{Keyspace, Table},
    sql::expr::{Context, Expr, host::SequenceCall},
};
use std::sync::Arc;

/// INSERT of one row. It reads nothing, so the coordinator makes its writes.
#[derive(Debug)]
pub struct InsertProgram {
    pub table: Arc<Table>,
    /// By stored position. They may call sequences and volatile functions.
    pub values: Vec<Expr>,
    /// Computing them has no side effects.
    pub(super) is_scalar: bool,
    /// The positions that take the next value of a sequence, ascending. Empty unless all other values are free of side effects.
    pub draws: Vec<(usize, SequenceCall)>,
    /// Its foreign keys, in the order in which they are checked.
    pub parents: Vec<Parent>,
    /// It has no volatile value and no foreign key.
    pub is_plain: bool,
    /// It has no foreign key and no RETURNING, and its values have no effect but on sequences. So its writes can be sent later.
    pub may_be_held: bool,
    /// The session lists its row in the change journal.
    pub is_published: bool,
    pub(super) results: Results,
}

impl InsertProgram {
    /// The row, if that takes no waiting and has no side effects.
    pub fn plain_row(&self, context: &Context) -> Option<Vec<Value>> {
        if self.is_scalar { constants(&self.values, context) } else { None }
    }

    /// The row with NULL in place of its draws. After `None` the general evaluator must compute all values in their order.
    pub fn row_before_draws(&self, context: &Context) -> Option<Vec<Value>> {
        let (scope, mut draws) = (Scope { row: &[], arguments: &[], context }, self.draws.iter().peekable());
        draws.peek()?;
        in_one_slice(|| {
            let mut row = Vec::with_capacity(self.values.len());
            for (position, value) in self.values.iter().enumerate() {
                let is_drawn = draws.next_if(|draw| draw.0 == position).is_some();
                row.push(if is_drawn { Value::Null } else { scope.value(value)? });
            }
            Some(row)
        })
    }

    /// Checks the row's CHECK constraints, and gives the values of RETURNING. After `None` the general plan must insert it.
    pub fn results(&self, row: &[Value], context: &Context) -> Option<Vec<Value>> {
        if self.results.checks.is_empty() && self.results.returning.is_empty() {
            return Some(Vec::new());
        }
        in_one_slice(|| self.results.of(Scope { row, arguments: &[], context }))
    }
}

/// UPDATE, DELETE or INSERT … ON CONFLICT by primary key.
#[derive(Debug)]
pub struct ChangeProgram {
    pub change: Arc<CompiledChange>,
    /// It has no volatile value.
    pub is_plain: bool,
    /// The session lists its row in the change journal.
    pub is_published: bool,
    /// The journal must be stored even if this is the only change, so the call that makes it cannot commit.
    pub frees_published_value: bool,
    /// All that does not depend on the row: the arguments of the change, and then the values that only the key needs.
    pub(super) constants: Vec<Expr>,
    pub(super) arguments: usize,
    /// The place of each key column among the constants.
    pub(super) key: Vec<usize>,
    pub(super) format: KeyFormat,
}

impl ChangeProgram {
    /// The tablet, the user key and the arguments of one run. After `None` the general plan must run.
    pub fn bind(&self, context: &Context, keyspace: &Keyspace) -> Option<(TabletId, Vec<u8>, Vec<Value>)> {
        let mut values = constants(&self.constants, context).filter(|values| is_short(values))?;
        let (tablet, key) = self.format.locate(self.key.iter().map(|place| &values[*place]), keyspace)?;
        values.truncate(self.arguments);
        Some((tablet, key, values))
    }

    /// The arguments alone.
    pub fn bind_arguments(&self, context: &Context) -> Option<Vec<Value>> {
        constants(&self.constants[..self.arguments], context).filter(|values| is_short(values))
    }

    /// What EXPLAIN calls it.
    pub fn name(&self) -> &'static str {
        match self.change.code.action {
            _ if self.change.code.inserts => "upsert by key",
            Action::Lock => "lock by key",
            Action::Delete => "delete by key",
            Action::Update { .. } | Action::Keep => "update by key",
        }
    }
}
