//! In a cluster: bringing this node's clock up to date, so that a statement's snapshot has all that was acknowledged before it,
//! on any node.
//!
//! As a rule the leader of the system tablet is asked (`shard::oracle`), once for all statements that wait on a core. A statement
//! about one row that is a transaction of its own can do without it, and so goes on while the system tablet has no majority.

use super::{modify::only_row, session::Session};
use crate::{
    base::{ids::TabletId, value::Value},
    error::Result,
    sql::plan::{Body, Node, Statement},
};

impl Session {
    /// Before a statement that reads; see the module.
    pub(super) async fn catch_up(&mut self, statement: &Statement, values: &[Value]) -> Result<()> {
        let has_snapshot = self.transaction.as_ref().is_some_and(|transaction| transaction.snapshot.is_some());
        let needs_none = match &statement.body {
            _ if !statement.subplans.is_empty() => false,
            // It reads what its tablet has now.
            Body::PointRead(_) => self.transaction.is_none(),
            // It reads nothing; but statements after it would, at its snapshot.
            Body::Insert(insert) => {
                self.is_alone() && matches!(insert.input, Node::Values { .. }) && insert.on_conflict.is_none()
            }
            Body::Utility(utility) => utility.is_brief(),
            _ => false,
        };
        if has_snapshot || needs_none || self.core.shard.nodes().is_none() {
            return Ok(());
        }
        let (cancel, core) = (self.cancel.clone(), self.core.clone());
        // Boxed: every statement would have to have room for it.
        cancel.race(Box::pin(core.shard.catch_up_or_with(|| self.only_row_read(statement, values)))).await
    }

    /// The row that is all that a statement, and its transaction, will read.
    fn only_row_read(&mut self, statement: &Statement, values: &[Value]) -> Option<(TabletId, Vec<u8>)> {
        let input = match &statement.body {
            _ if !self.is_alone() || !statement.subplans.is_empty() => return None,
            Body::Update(update) => &update.input,
            Body::Delete(delete) => &delete.input,
            _ => return None,
        };
        // What is wrong with the key is told when the statement runs.
        only_row(input, &self.catalog(), &self.context(values.to_vec())).ok()?
    }
}
