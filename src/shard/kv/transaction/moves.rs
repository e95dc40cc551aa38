//! Notices that a partition has moved away from under a transaction's writes.
//!
//! Such a transaction cannot commit. Until it tries, a later snapshot lets it read the partition at its new tablet, which lacks those
//! writes and cannot know that. A read goes there only by a newer catalog, so the participants are asked after each catalog with a move.

use super::{Transaction, all};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
    rpc::calls,
    txn::Expected,
};

impl Transaction {
    /// Whether [`Transaction::check_own_writes`] is due.
    #[inline]
    pub fn may_have_lost_writes(&mut self) -> bool {
        let router = self.kv.router();
        if self.participants.is_empty() {
            self.placed_under = router.catalog_version();
        }
        router.tablets().own().last_move() > self.placed_under
    }

    /// Fails with 40001 if the statements so far may have missed some of the transaction's own writes.
    pub async fn check_own_writes(&mut self) -> Result<()> {
        let (router, version) = (self.kv.router(), self.kv.router().catalog_version());
        let call = || calls::CheckOwnWrites { transaction: self.id, expected: Expected::Nothing };
        let calls = self.participants.iter().map(|tablet| router.call(*tablet, call())).collect();
        all(calls).await.map_err(lost)?;
        self.placed_under = version;
        Ok(())
    }
}

/// After a participant's refusal another attempt at the statement would not help. Other errors, such as that of an unreachable
/// leader, say nothing about the writes.
fn lost(cause: Error) -> Error {
    if cause.state() != SqlState::SERIALIZATION_FAILURE {
        return cause;
    }
    Error::new(SqlState::SERIALIZATION_FAILURE, "earlier writes of the transaction are lost")
        .with_detail("Their partition was moved, split or merged, or has rolled the transaction back.")
        .with_hint("Run the transaction again.")
        .with_cause(cause)
}
