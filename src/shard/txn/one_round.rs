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
//!
//! The last row of an open transaction can come with its prepare too (`kv/transaction/deferred_row.rs`).

use super::{
    Broken, Failure, TableUse, TableUses, Transactions,
    buffer::Own,
    failure::{conflict, gone},
    new_rows::NewRows,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{TabletId, TransactionId},
        time::Timestamp,
        write::Write,
    },
    storage::lsm::Newest,
};
use std::time::Duration;

/// How long the writes may take. It affects only how often the coordinator falls back to two rounds.
const WRITE_MAX: Duration = Duration::from_millis(100);
/// How long a deferred row waits for a table lock to admit its transaction, which takes the lock's owner one round of calls.
const ADMISSION_MAX: Duration = Duration::from_secs(5);

impl Transactions {
    /// Opens a transaction only to make it a writer of a table. False, without an effect, if that would wait or fail.
    pub(crate) fn hold_table(&self, (transaction, statement): (TransactionId, u32), table: TableUse) -> bool {
        let hold = || -> Result<(), Failure> {
            self.check_space()?;
            let writer = self.begin(transaction, statement, Timestamp::MAX, None)?;
            writer.open(&mut self.0.state.borrow_mut())?.use_tables(&[table], statement);
            Ok(())
        };
        let is_open = self.0.state.borrow().open.contains_key(&transaction);
        !is_open && matches!(self.check_tables(None, &[table]), Ok(None)) && hold().is_ok()
    }

    /// Ends that hold, which does not count as an abort. False if this leader does not have it.
    pub(crate) fn release_table(&self, transaction: TransactionId) -> bool {
        self.0.state.borrow_mut().take_open(transaction).is_some()
    }

    /// Buffers a row with a new id for a transaction that is open here, and may have prepared elsewhere.
    pub(crate) async fn add_deferred_row(
        &self,
        (transaction, statement): (TransactionId, u32),
        write: Write,
        table: TableUse,
    ) -> Result<(), Failure> {
        self.check_writes(std::slice::from_ref(&write))?;
        self.0.lsm.throttle().await;
        self.check_accepts()?;
        // A handover between the write and the prepare makes the call come again.
        if self.0.state.borrow().open.get(&transaction).ok_or_else(gone)?.buffer.newest(&write.key) != Own::Nothing {
            return Ok(());
        }
        let writer = self.begin(transaction, statement, Timestamp::MAX, None)?;
        let writing = async {
            self.admit(&writer, &[table]).await?;
            self.write_admitted(&writer, vec![write], Newest::Unknown).await
        };
        let written = self.0.env.timeout(ADMISSION_MAX, writing).await;
        written.unwrap_or_else(|| {
            self.abort_unilaterally(transaction);
            Err(conflict())
        })
    }

    /// Buffers all writes of a new transaction on this tablet, and prepares it. Errors are those of [`Transactions::prepare`].
    pub async fn prepare_writes(
        &self,
        transaction: TransactionId,
        snapshot: Timestamp,
        (mut writes, tables): (Vec<Write>, &TableUses),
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
        if let Some(rows) = NewRows::of(self, snapshot, &mut writes, &tables.uses) {
            self.0.journal.room().await;
            let appended = self.0.env.timeout(WRITE_MAX, boxed(rows.prepare(&writer, &participants))).await;
            let appended = appended.unwrap_or_else(|| Err(conflict())).inspect_err(|_| self.abort_open(transaction));
            if let Some((proposed, end)) = appended? {
                return self.prepared(proposed, end).await;
            }
        }
        let prepared = match self.0.env.timeout(WRITE_MAX, self.write(&writer, writes, &tables.uses)).await {
            Some(Ok(())) => self.prepare(transaction, participants).await,
            Some(Err(failure)) => Err(failure),
            None => Err(conflict()),
        };
        prepared.inspect_err(|_| self.abort_open(transaction))
    }
}
