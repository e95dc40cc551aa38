//! A participant's writes and its prepare in one step, for a commit across tablets in one round (`kv/transaction/one_round.rs`).
//!
//! Two-phase commit relies on two things that an earlier call would have established:
//!
//! - **A participant that has answered "not prepared" never prepares.** Usually that is because the transaction's writes are gone.
//!   Here they come with the request, which may be late. So the leader refuses every id up to the greatest one that it was asked about,
//!   and up to its clock when it began to lead. A former leader has answered only after a read barrier, which carried the id on.
//! - **A transaction that has prepared somewhere waits nowhere.** Others wait for its pending keys, and the deadlock detector does not
//!   see those waits. So it refuses at once if a key is taken, and gives up on any other delay after [`WRITE_MAX`].
//!
//! No read barrier is needed: this is the transaction's only call here, the record proves the leadership, and the coordinator shows a
//! refusal to nobody.

use super::{
    Broken, Failure, TableUses, Transactions,
    failure::{conflict, gone},
};
use crate::base::{
    ids::{TabletId, TransactionId},
    time::Timestamp,
    write::Write,
};
use std::time::Duration;

/// How long the writes may take. It affects only how often the coordinator falls back to two rounds.
const WRITE_MAX: Duration = Duration::from_millis(100);

impl Transactions {
    /// Buffers all writes of a new transaction on this tablet, and prepares it. Errors are those of [`Transactions::prepare`].
    pub async fn prepare_writes(
        &self,
        transaction: TransactionId,
        snapshot: Timestamp,
        (writes, tables): (Vec<Write>, &TableUses),
        mut participants: Vec<TabletId>,
    ) -> Result<Timestamp, Failure> {
        self.check_accepts()?;
        if transaction <= self.0.state.borrow().asked_up_to && !self.is_broken(Broken::LatePrepare) {
            return Err(gone());
        }
        if self.busy(writes.iter().map(|write| write.key.as_slice()), None, false).is_some() {
            return Err(conflict());
        }
        if self.is_broken(Broken::PreparesAlone) {
            participants.retain(|tablet| Some(*tablet) == self.catalog().tablet_of_key(&writes[0].key));
        }
        let writer = self.begin(transaction, 0, snapshot, Some(Duration::ZERO))?.using(tables);
        // A handover leaves it out: the call is sent again, with its writes.
        writer.open(&mut self.0.state.borrow_mut())?.has_session = false;
        let prepared = match self.0.env.timeout(WRITE_MAX, self.write(&writer, writes, &tables.uses)).await {
            Some(Ok(())) => self.prepare(transaction, participants).await,
            Some(Err(failure)) => Err(failure),
            None => Err(conflict()),
        };
        prepared.inspect_err(|_| self.abort_open(transaction))
    }
}
