//! The state of a tablet as files alone, for a replica that cannot have it from the log.
//!
//! What records up to some position add up to is the tree, the provisional versions in it with their owners, and the
//! promises of prepared transactions. A restart finds the promises in the log; whoever gets only files must find them
//! there. So they are *carried*: put into the attachment of the flush that the image is made of (see `attachment.rs`).
//! Decisions that are not there to stay do not count: the image has the promise, and the decision comes by the log.

use super::{
    Changes, Follower, Transactions,
    attachment::{Retained, decided},
    record::{Decision, Encoder},
    spill::pairs,
};
use crate::{
    base::{
        ids::{TabletId, TransactionId},
        time::Timestamp,
    },
    storage::{log::LogPosition, lsm::Imaging},
};
use std::rc::Rc;

impl Transactions {
    /// Begins to make an image of all that is there to stay now, up to the position that is given back.
    pub fn image(&self) -> (LogPosition, Imaging) {
        self.apply_durable();
        let kept = self.0.journal.durable_end();
        self.carry(kept);
        (kept, self.0.lsm.image(kept))
    }

    /// Keeps decisions in the attachment from now on, whose log would else be kept until all have heard of them. Whether there
    /// are any new ones: flush the attachment then, before the log is let go of.
    pub fn carry_decided(&self) -> bool {
        let state = self.0.state.borrow();
        let may_be_undone = |transaction| state.deciding.iter().any(|(_, deciding, ..)| *deciding == transaction);
        self.0.retained.carry(state.decided.iter().filter(|(transaction, _)| !may_be_undone(**transaction)))
    }

    fn carry(&self, kept: LogPosition) {
        let state = self.0.state.borrow();
        self.0.retained.carry(&state.decided);
        let mut prepares = self.0.retained.prepares.borrow_mut();
        let deciding = state.deciding.iter().map(|(_, transaction, _, prepared)| (transaction, prepared));
        for (transaction, prepared) in state.prepared.iter().chain(deciding) {
            if prepared.end <= kept {
                let (participants, versions) = (&prepared.participants, &prepared.versions);
                let record = promise(
                    *transaction,
                    prepared.pending.proposed,
                    participants,
                    versions,
                    &prepared.pending.changes,
                    &prepared.locked,
                );
                prepares.insert((prepared.start, *transaction), Some(record));
            }
        }
    }
}

impl Follower {
    /// Begins to make an image of all that was applied, the last of it at `applied`: a leader whose first own entry waits for
    /// the replica that needs the image does not run transactions yet.
    pub fn image(&self, applied: LogPosition) -> Imaging {
        self.carry();
        self.lsm.image(applied)
    }

    /// See [`Transactions::carry_decided`].
    pub fn carry_decided(&self) -> bool {
        self.retained.carry(&self.decided)
    }

    fn carry(&self) {
        self.retained.carry(&self.decided);
        let mut prepares = self.retained.prepares.borrow_mut();
        for (transaction, found) in &self.prepared {
            let record = promise(
                *transaction,
                found.proposed,
                &found.participants,
                &found.versions,
                &found.changes,
                &found.locked,
            );
            prepares.insert((found.start, *transaction), Some(record));
        }
    }
}

impl Retained {
    /// Carries decisions; whether one of them was not carried before.
    fn carry<'a>(&self, all: impl IntoIterator<Item = (&'a TransactionId, &'a (Decision, LogPosition))>) -> bool {
        let mut prepares = self.prepares.borrow_mut();
        all.into_iter().fold(false, |is_new, (transaction, (decision, start))| {
            let before = prepares.insert((*start, *transaction), Some(decided(*transaction, *decision)));
            is_new || before.flatten().is_none()
        })
    }
}

/// The record of a prepare.
fn promise(
    transaction: TransactionId,
    proposed: Timestamp,
    participants: &[TabletId],
    versions: &[Timestamp],
    changes: &Changes,
    locked: &[Vec<u8>],
) -> Rc<[u8]> {
    let mut record = Vec::new();
    Encoder::prepare(&mut record, transaction, proposed, participants, versions).locks(locked).writes(pairs(changes));
    record.into()
}
