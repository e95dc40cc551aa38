//! What a leader keeps of transactions that are not open on its tablet, so that their calls are refused.
//!
//! A call states whether its coordinator has [left state](Expected) on the tablet, and is refused if that state is gone. This record
//! covers the calls that cannot state it: those sent before the first reply came.
//!
//! Both lists are bounded, and forgetting never lets a transaction commit that has lost a part:
//! - A transaction that its coordinator has ended cannot commit. If its late write opens it again, `kv/orphans.rs` aborts it.
//! - When any other entry is dropped, all transactions up to its id are refused unless they are open.

use super::{Broken, Failure, ReadView, Transactions, failure::gone, failure::taken_over};
use crate::{
    base::{hash::HashSet, ids::TransactionId},
    cluster::proto::AbortedStatements,
};
use std::collections::{BTreeMap, VecDeque};

/// Stands for all statements of a transaction.
const ALL: u32 = u32::MAX;

/// What a call expects of its transaction on the tablet that it is sent to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expected {
    /// The tablet has not acknowledged a write or a lock of it yet, or the sender does not know.
    #[default]
    Nothing,
    /// The tablet has, so the transaction must still be open there.
    Open,
}

/// See the module.
pub struct Aborted {
    entries_max: usize,
    /// Transactions that their coordinator has ended, and the order in which it did.
    ended: HashSet<TransactionId>,
    order: VecDeque<TransactionId>,
    /// Transactions whose coordinator may go on, each with its last statement that was rolled back here.
    lost: BTreeMap<TransactionId, u32>,
    /// Entries of `lost` with lower ids may have been dropped.
    forgotten_below: TransactionId,
}

impl Aborted {
    /// An empty record with room for `entries_max` transactions in each list.
    pub fn new(entries_max: usize) -> Aborted {
        let (ended, order, lost) = Default::default();
        Aborted { entries_max, ended, order, lost, forgotten_below: TransactionId(0) }
    }

    /// Records that a transaction will not commit.
    pub fn end(&mut self, transaction: TransactionId) {
        self.take_rolled_back(transaction);
        if self.ended.insert(transaction) {
            self.order.push_back(transaction);
        }
        if self.order.len() > self.entries_max
            && let Some(oldest) = self.order.pop_front()
        {
            self.ended.remove(&oldest);
        }
    }

    /// Records that the statements up to `last` were rolled back while the transaction was not open here.
    pub fn roll_back(&mut self, transaction: TransactionId, last: u32) {
        let known = self.lost.entry(transaction).or_default();
        *known = last.max(*known);
        if self.lost.len() > self.entries_max
            && let Some((oldest, _)) = self.lost.pop_first()
        {
            self.forgotten_below = self.forgotten_below.max(TransactionId(oldest.0.saturating_add(1)));
        }
    }

    /// Removes the entry of a transaction that may go on, and returns its last statement that was rolled back.
    pub fn take_rolled_back(&mut self, transaction: TransactionId) -> Option<u32> {
        self.lost.get(&transaction).filter(|last| **last != ALL)?;
        self.lost.remove(&transaction)
    }

    /// Whether a transaction that is not open may have lost writes or locks here.
    #[inline]
    pub fn may_be_lost(&self, transaction: TransactionId) -> bool {
        transaction < self.forgotten_below || self.lost.get(&transaction) == Some(&ALL)
    }

    /// Whether a statement must not open its transaction.
    pub fn refuses(&self, transaction: TransactionId, statement: u32) -> bool {
        transaction < self.forgotten_below
            || self.ended.contains(&transaction)
            || self.lost.get(&transaction).is_some_and(|last| statement <= *last)
    }

    /// The entries for the next leader, and the id below which that one must refuse transactions.
    pub fn export(&self) -> (Vec<AbortedStatements>, TransactionId) {
        let entry = |id: &TransactionId, last_statement, is_lost| AbortedStatements {
            transaction: id.0,
            last_statement,
            is_lost,
        };
        let ended = self.order.iter().map(|id| entry(id, ALL, false));
        (ended.chain(self.lost.iter().map(|(id, last)| entry(id, *last, true))).collect(), self.forgotten_below)
    }

    /// Adds an entry of the previous leader.
    pub fn import(&mut self, entry: AbortedStatements) {
        match entry.is_lost || entry.last_statement != ALL {
            true => self.roll_back(TransactionId(entry.transaction), entry.last_statement),
            false => self.end(TransactionId(entry.transaction)),
        }
    }
}

impl Transactions {
    /// Rolls a transaction back without its coordinator, which may go on and must then be refused.
    pub(super) fn abort_unilaterally(&self, transaction: TransactionId) {
        let forgets = self.is_broken(Broken::ForgetsAborts) || self.is_broken(Broken::TrustsMemory);
        if !forgets && self.0.state.borrow().open.contains_key(&transaction) {
            self.0.state.borrow_mut().aborted.roll_back(transaction, ALL);
        }
        self.abort(transaction);
    }

    /// The same for a transaction that has lost something other than writes or row locks, and need not be open here.
    pub(super) fn refuse(&self, transaction: TransactionId) {
        self.0.state.borrow_mut().aborted.roll_back(transaction, ALL);
        self.abort(transaction);
    }

    /// Fails with 40001 if a call expects its transaction to be open here, and it is not.
    #[inline]
    pub fn check_expected(&self, transaction: TransactionId, expected: Expected) -> Result<(), Failure> {
        if expected == Expected::Nothing || self.0.state.borrow().readable(transaction).is_some() {
            return Ok(());
        }
        // The next leader may have it.
        self.check_leads()?;
        if self.is_broken(Broken::IgnoresExpected) || self.is_broken(Broken::TrustsMemory) {
            return Ok(());
        }
        Err(if transaction.0 < self.0.led_from.0 { taken_over() } else { gone() })
    }

    /// Fails with 40001 if a reader may have lost writes here: it would miss its own rows, and learn why only at its commit.
    #[inline]
    pub(super) fn check_own_writes(&self, view: &ReadView) -> Result<(), Failure> {
        let Some(transaction) = view.transaction else { return Ok(()) };
        let state = self.0.state.borrow();
        if state.readable(transaction).is_some() {
            return Ok(());
        }
        self.check_expected(transaction, view.expected)?;
        if transaction.0 < self.0.led_from.0 {
            return Err(taken_over());
        }
        if state.aborted.may_be_lost(transaction) { Err(gone()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ended_transactions_never_displace_a_lost_one() {
        let mut aborted = Aborted::new(2);
        aborted.roll_back(TransactionId(5), ALL);
        aborted.end(TransactionId(5));
        (10..20).for_each(|id| aborted.end(TransactionId(id)));
        assert!(aborted.may_be_lost(TransactionId(5)) && aborted.refuses(TransactionId(5), 9));
        assert!(!aborted.refuses(TransactionId(4), 1), "an older transaction is not affected");
    }

    #[test]
    fn a_dropped_entry_stays_refused() {
        let mut aborted = Aborted::new(2);
        [7, 5, 9].into_iter().for_each(|id| aborted.roll_back(TransactionId(id), ALL));
        let lost = |id| aborted.may_be_lost(TransactionId(id));
        assert_eq!([4, 5, 6, 7, 9].map(lost), [true, true, false, true, true]);
        assert_eq!(aborted.export().1, TransactionId(6));
    }

    #[test]
    fn rollbacks_of_transactions_that_have_ended_take_no_room() {
        let mut aborted = Aborted::new(2);
        for id in (10..20).map(TransactionId) {
            aborted.roll_back(id, 3);
            assert!(aborted.refuses(id, 3) && !aborted.refuses(id, 4) && !aborted.may_be_lost(id));
            aborted.end(id);
        }
        assert!(!aborted.refuses(TransactionId(1), 1));
    }
}
