//! The timestamp oracle, which orders all transactions of a cluster.
//!
//! The leader of the system tablet allocates *epochs*: the upper part of timestamps, each once and after all earlier ones. Between
//! two epochs a node allocates timestamps by itself ([`Sequencer`]), never in an epoch that may still be allocated. So a snapshot
//! that begins with a new epoch sees everything acknowledged before on any node, and a commit on one tablet needs no oracle call.
//!
//! Epochs are reserved in advance by a row of the system tablet, and a new leader starts behind the reservation. An epoch is
//! allocated only after a read barrier, or if the leader and the caller's follower are a majority.
//!
//! An epoch has a few thousand timestamps, and writes must go on while the oracle is down. So epochs *lapse*: a leader skips one
//! every [`LAPSE`], and a new leader skips [`OWN_EPOCHS_MAX`]. A node that runs out continues into those that have certainly lapsed
//! since the last epoch it has seen. This is the only assumption about clocks: none runs eight times as fast as another.

use crate::{
    base::{
        boxed::boxed,
        ids::PartitionId,
        key,
        limits::OWN_EPOCHS_MAX,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{SYSTEM_STORAGE, control_rows},
    env::signal::Signal,
    error::{Error, Result},
    tablet::{Tablet, raft::FollowerTerm},
    txn::{ReadView, Sequencer, Whole},
};
use std::{cell::Cell, time::Duration};

/// Epochs that are reserved at once: about so many milliseconds.
const RESERVATION: u64 = 3_000;
/// Rounding may take half of what lapses. It is slower than the wall clock, which therefore catches up.
const LAPSE: Duration = Duration::from_millis(Sequencer::OWN_EPOCH_MILLIS / 16);

/// The state of the system tablet's leader.
#[derive(Default)]
pub(super) struct Oracle {
    /// The term that the state is valid for.
    term: Cell<u64>,
    last: Cell<u64>,
    /// When `last` was allocated.
    last_at: Cell<Duration>,
    /// Epochs before this one may be allocated.
    reserved: Cell<u64>,
    is_reserving: Cell<bool>,
    changed: Signal,
}

/// Held by the caller that writes the next reservation. If that caller gives up, another one takes over.
struct ReservationGuard<'a>(&'a Oracle);

impl Drop for ReservationGuard<'_> {
    fn drop(&mut self) {
        self.0.is_reserving.set(false);
        self.0.changed.set();
    }
}

pub(super) fn reservation_key() -> Vec<u8> {
    // The catalog's rows have another index number.
    [&key::prefix(SYSTEM_STORAGE, control_rows::EPOCHS, PartitionId(0)), &b"epochs"[..]].concat()
}

impl Oracle {
    /// Allocates an epoch and returns its first timestamp. `follower` is the caller's replica of the system tablet.
    pub async fn allocate(&self, system: &Tablet, follower: Option<FollowerTerm>) -> Result<Timestamp> {
        system.read_barrier_with(follower).await?;
        let (env, term) = (system.env(), system.term());
        if self.term.get() != term {
            let reserved = stored_reservation(system).await?;
            // A concurrent caller may have allocated an epoch meanwhile.
            if self.term.get() != term {
                self.term.set(term);
                self.last.set(reserved + OWN_EPOCHS_MAX);
                self.last_at.set(env.now());
                self.reserved.set(reserved);
            }
        }
        // Epochs never go back, so they do not follow a clock that is far ahead of the others.
        let wall = env.wall_micros().min(system.transactions.sequencer().peer_clocks().agreed_micros(env));
        let wall = u64::try_from(wall / 1000).unwrap_or(0);
        let wall = wall.max(system.transactions.with_catalog(|catalog| catalog.clock_floor_millis()));
        let now = env.now();
        loop {
            let lapsed = now.saturating_sub(self.last_at.get()).div_duration_f64(LAPSE) as u64;
            let epoch = (self.last.get() + lapsed.max(1)).max(wall);
            if epoch < self.reserved.get() && self.term.get() == term {
                self.last.set(epoch);
                self.last_at.set(now.max(self.last_at.get()));
                return Ok(Timestamp::from_millis(epoch));
            }
            if self.is_reserving.replace(true) {
                self.changed.wait().await;
                continue;
            }
            let (guard, until) = (ReservationGuard(self), epoch + RESERVATION);
            let reserved = boxed(self.reserve(system, until)).await;
            drop(guard);
            reserved?;
            if self.term.get() == term {
                // Timestamps were allocated in that epoch, maybe also by a former leader whose reservation was lost.
                self.last.update(|last| last + 1);
                self.reserved.set(until.max(self.reserved.get()));
            }
        }
    }

    async fn reserve(&self, system: &Tablet, until: u64) -> Result<()> {
        // The reservation may be the first write after a restart.
        system.transactions.sequencer().observe(Timestamp::from_millis(self.last.get() + 1));
        let write = Write { key: reservation_key(), kind: WriteKind::Put(until.to_be_bytes().to_vec()) };
        match system.transactions.commit_one(Timestamp::MAX, vec![write], &[]).await {
            Ok(Whole::Committed(_)) => Ok(()),
            Ok(Whole::Locked(_)) => Err(Error::internal("the reservation of epochs is locked")),
            Err(failure) => Err(system.error(failure)),
        }
    }
}

/// The limit up to which former leaders may have allocated epochs.
async fn stored_reservation(system: &Tablet) -> Result<u64> {
    let snapshot = system.transactions.begin_snapshot();
    let view = ReadView::at(snapshot.timestamp());
    let stored = system.transactions.get(&view, &reservation_key()).await.map_err(|failure| system.error(failure))?;
    let Some(bytes) = stored else { return Ok(0) };
    bytes.try_into().map(u64::from_be_bytes).map_err(|_| Error::corrupt("the reservation of epochs cannot be decoded"))
}

#[cfg(test)]
mod tests {
    use super::Oracle;
    use crate::{base::ids::TabletId, shard::tests::alone};
    use futures_lite::future::poll_once;
    use std::pin::pin;

    #[test]
    fn a_cancelled_request_for_an_epoch_blocks_no_other() {
        let dir = tempfile::tempdir().unwrap();
        alone(dir.path().into(), |shard| async move {
            let (oracle, tablet) = (Oracle::default(), shard.tablets().require(TabletId(0)).unwrap());
            {
                let mut asking = pin!(oracle.allocate(&tablet, None));
                while !oracle.is_reserving.get() {
                    assert!(poll_once(asking.as_mut()).await.is_none());
                    shard.env().sleep(std::time::Duration::ZERO).await;
                }
            }
            oracle.allocate(&tablet, None).await.unwrap();
        });
    }
}
