//! Opening: from the tree's last flush and the log after it to the transactions that were under way.
//!
//! The log is read from the flushed position, or from the first prepare that may still be asked for. Records before the
//! flushed position are in the tree and only tell of prepares. Then every transaction is one of: committed (applied),
//! prepared without a decision (the shard asks the other participants and decides), or open, which is rolled back.
//!
//! Order of calls: [`Follower::read`](super::Follower::read) and, when the log was read, `Lsm::begin`; of a replica
//! [`Follower::open`](super::Follower::open) instead; then [`lead`](super::Follower::lead), decide all [`Transactions::undecided`], [`Transactions::settle`]; then, when all
//! participants have come so far, [`Transactions::forget_all`].

use super::{InDoubt, Transactions, attachment::Attachment, follower::Found, pending::ANY_STORAGE, record::Decision};
use crate::{
    base::{hash::HashSet, ids::TransactionId, time::Timestamp},
    error::Result,
    storage::{
        log::{Log, LogPosition},
        lsm::{Lsm, Resolution},
    },
};
use std::{collections::BTreeMap, rc::Rc};

impl Transactions {
    /// Records from here on are needed to open it again; `None`: none of those so far.
    pub fn needed_from(&self) -> Option<LogPosition> {
        self.0.retained.needed_from(&self.0.lsm)
    }

    /// Enters the transactions that the records left prepared or decided.
    pub(super) fn take_over(
        &self,
        prepared: BTreeMap<TransactionId, Found>,
        decided: BTreeMap<TransactionId, (Decision, LogPosition)>,
    ) {
        self.0.state.borrow_mut().decided = decided;
        for (transaction, found) in prepared {
            let spilled_storages: &[_] = if found.versions.is_empty() { &[] } else { &[ANY_STORAGE] };
            self.add_prepared(transaction, found, spilled_storages);
        }
    }

    /// Prepared transactions without a decision.
    pub fn undecided(&self) -> Vec<InDoubt> {
        let state = self.0.state.borrow();
        state.prepared.iter().map(|(transaction, prepared)| prepared.in_doubt(*transaction)).collect()
    }

    /// A provisional version that belongs to no prepared or open transaction was never committed.
    pub fn settle(&self) {
        let owned: HashSet<Timestamp> = {
            let state = self.0.state.borrow();
            let prepared = state.prepared.values().flat_map(|prepared| prepared.versions.iter());
            prepared.chain(state.open.values().flat_map(|open| open.own.iter())).copied().collect()
        };
        let mut provisional = self.0.retained.retention.provisional.borrow_mut();
        let open = provisional.iter().filter(|(_, resolution)| *resolution == Resolution::Open);
        let open: Vec<Timestamp> = open.map(|(version, _)| version).filter(|one| !owned.contains(one)).collect();
        provisional.set_all(&open, Resolution::Aborted);
    }

    /// Every participant of every decided transaction has its decision durable.
    pub fn forget_all(&self) {
        let decided: Vec<TransactionId> = self.0.state.borrow().decided.keys().copied().collect();
        self.forget(&decided);
    }
}

/// From where on the log is needed besides a tree with such an attachment, which has everything up to `flushed` in tables.
pub fn needed_from(attachment: &[u8], flushed: LogPosition) -> Result<LogPosition> {
    Ok(Attachment::decode(attachment)?.needed_from(flushed))
}

/// Lets go of the log as far as the durable manifest, with its attachment, does without it.
pub fn release_when_flushed(lsm: &Lsm, log: &Log) {
    let log = log.clone();
    lsm.on_flushed(Rc::new(move |flushed, attachment| match Attachment::decode(attachment) {
        Ok(attachment) => log.release(attachment.needed_from(flushed)),
        Err(error) => tracing::error!(?error, "the log is kept: the manifest's attachment is unreadable"),
    }));
}
