//! Reserves a commit timestamp ahead of the prepare, so that a serializable transaction can validate its reads at that time
//! (`kv/transaction/serializable.rs`).
//!
//! The written keys are pending from the reservation on, as if the transaction had prepared, but nothing is logged or promised: it is
//! still open, and any abort ends the reservation. Its prepare then proposes exactly the reserved timestamp.

use super::{Failure, Transactions, failure::gone, pending::Pending};
use crate::base::{ids::TransactionId, time::Timestamp};
use std::rc::Rc;

impl Transactions {
    /// Reserves a timestamp after `least` and after every read that was served here. A later call raises it to `least`, which wakes
    /// the readers below that. The transaction must not write any more.
    pub async fn reserve_commit(&self, transaction: TransactionId, least: Timestamp) -> Result<Timestamp, Failure> {
        self.save_loads(transaction).await?;
        self.check_accepts()?;
        self.check_prepare(transaction)?;
        self.check_clock()?;
        self.0.sequencer.saw(least);
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        let open = state.open.get_mut(&transaction).ok_or_else(gone)?;
        let proposed = match open.reserved {
            Some((reserved, _)) if reserved >= least => return Ok(reserved),
            Some((_, number)) => {
                state.pending.remove(number, open.buffer.keys());
                least
            }
            None => self.draw(),
        };
        let pending = Rc::new(Pending {
            prepared: true,
            transaction: Some(transaction),
            storages: open.spilled_storages.clone(),
            spilled: !open.spilled.is_empty(),
            ..Pending::new(proposed, open.buffer.keys().map(|key| (key.to_vec(), None)).collect())
        });
        open.reserved = Some((proposed, state.pending.insert(pending, open.buffer.keys())));
        Ok(proposed)
    }
}
