//! The order of all transactions of a cluster.
//!
//! The leader of the system tablet hands out *epochs*: the upper part of timestamps, each once and each after all before.
//! Between two epochs a node draws timestamps by itself ([`Sequencer`]); it never draws into an epoch
//! that may yet be handed out. So a snapshot that begins with a new epoch sees all that was acknowledged before anywhere, for
//! that was written in an earlier one; and a commit on one tablet asks nobody.
//!
//! Epochs are promised in advance, by a row of the system tablet that says up to where; a new leader begins behind it. An
//! epoch is given only by a leader that has made sure of being it, after it was asked.
//!
//! An epoch has a few thousand timestamps, and writes must go on when nobody hands out any. So epochs *lapse*: a leader skips one
//! every [`LAPSE`], and a new leader skips [`OWN_EPOCHS_MAX`]. A node that runs out goes on into those that have certainly lapsed
//! since it was last handed one, or heard of one that was. That is all that rests on clocks: none runs eight times as fast as
//! another.

use super::{ReadView, Request, Response, Shard, tablet::Tablet};
use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key,
        limits::OWN_EPOCHS_MAX,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{self, Catalog, SYSTEM_STORAGE},
    env::signal::Signal,
    error::{Error, Result},
    txn::{Sequencer, Whole},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// Epochs that are promised at once: about so many milliseconds.
const PROMISE: u64 = 3_000;
/// See the module. Rounding may take half of what lapses; and it is slower than the wall clock, which so catches up.
const LAPSE: Duration = Duration::from_millis(Sequencer::OWN_EPOCH_MILLIS / 16);
/// After so long without an epoch, who can do without one does.
pub const OVERDUE: Duration = Duration::from_millis(100);

/// What the leader of the system tablet knows.
#[derive(Default)]
pub(super) struct Oracle {
    /// The term that it is for.
    term: Cell<u64>,
    last: Cell<u64>,
    /// When that was handed out.
    last_at: Cell<Duration>,
    /// Epochs before this one may be handed out.
    promised: Cell<u64>,
    promising: Cell<bool>,
    changed: Signal,
}

/// Whoever writes the next promise. Who asked may give up meanwhile; then it is another one's turn.
struct Promising<'a>(&'a Oracle);

impl Drop for Promising<'_> {
    fn drop(&mut self) {
        self.0.promising.set(false);
        self.0.changed.set();
    }
}

/// Statements of a core that wait for a new epoch share a request.
#[derive(Default)]
pub(super) struct CatchingUp {
    /// The request that has not been sent yet, or is being waited for before the next is.
    next: RefCell<Option<Rc<Asking>>>,
    under_way: Cell<bool>,
    /// Since when epochs were asked for, and none has come.
    missed_since: Cell<Option<Duration>>,
    /// The newest catalog version that came with an epoch.
    catalog: Cell<u64>,
}

#[derive(Default)]
struct Asking {
    outcome: RefCell<Option<Result<()>>>,
    over: Signal,
}

fn promise_key() -> Vec<u8> {
    // Beside the catalog's rows, which have another index number in front.
    [&key::prefix(SYSTEM_STORAGE, IndexId(1), PartitionId(0)), &b"epochs"[..]].concat()
}

impl Tablet {
    /// Hands out an epoch: the first timestamp of it.
    pub(super) async fn draw(&self) -> Result<Timestamp> {
        self.confirm().await?;
        let oracle = &self.shard.0.oracle;
        let term = self.shard.0.replicas.as_ref().and_then(|replicas| replicas.replica(self.id)?.leads());
        let term = term.map_or(0, |term| term.0);
        if oracle.term.get() != term {
            let promised = self.promised().await?;
            // Of several who ask at first one may have got an epoch already.
            if oracle.term.get() != term {
                oracle.term.set(term);
                oracle.last.set(promised + OWN_EPOCHS_MAX);
                oracle.last_at.set(self.shard.0.env.now());
                oracle.promised.set(promised);
            }
        }
        let wall = u64::try_from(self.shard.0.env.wall_micros() / 1000).unwrap_or(0);
        let now = self.shard.0.env.now();
        loop {
            let lapsed = now.saturating_sub(oracle.last_at.get()).div_duration_f64(LAPSE) as u64;
            let epoch = (oracle.last.get() + lapsed.max(1)).max(wall);
            if epoch < oracle.promised.get() && oracle.term.get() == term {
                oracle.last.set(epoch);
                oracle.last_at.set(now.max(oracle.last_at.get()));
                return Ok(Timestamp::from_millis(epoch));
            }
            if oracle.promising.replace(true) {
                oracle.changed.wait().await;
                continue;
            }
            let (turn, promise) = (Promising(oracle), epoch + PROMISE);
            let promised = self.promise(promise).await;
            drop(turn);
            promised?;
            if oracle.term.get() == term {
                // Timestamps were drawn in that one, maybe also by a former leader whose promise was lost.
                oracle.last.update(|last| last + 1);
                oracle.promised.set(promise.max(oracle.promised.get()));
            }
        }
    }

    /// Up to where former leaders may have handed out epochs.
    async fn promised(&self) -> Result<u64> {
        let view = ReadView::at(self.transactions.sequencer().last());
        let stored = self.transactions.get(&view, &promise_key()).await.map_err(|failure| self.error(failure))?;
        Ok(stored.and_then(|bytes| bytes.try_into().ok()).map_or(0, u64::from_be_bytes))
    }

    async fn promise(&self, until: u64) -> Result<()> {
        // The promise itself may be the first thing to be written after a restart.
        self.transactions.sequencer().observe(Timestamp::from_millis(self.shard.0.oracle.last.get() + 1));
        let write = Write { key: promise_key(), kind: WriteKind::Put(until.to_be_bytes().to_vec()) };
        match self.transactions.commit_one(Timestamp::MAX, vec![write], &[]).await {
            Ok(Whole::Committed(_)) => Ok(()),
            Ok(Whole::Locked(_)) => Err(Error::internal("the promise of epochs is locked")),
            Err(failure) => Err(self.error(failure)),
        }
    }

    /// The catalog; if there is none, the first one, which is stored.
    pub(super) async fn read_catalog(&self) -> Result<Arc<Catalog>> {
        self.confirm().await?;
        if let Some(stored) = self.stored_catalog().await? {
            return Ok(Arc::new(stored));
        }
        let first = self.shard.catalog();
        let rows = catalog::differences(None, &first)?.into_iter().map(|(key, value)| {
            // Two who find nothing at the same time do not both write.
            Write { key, kind: value.map_or(WriteKind::Delete, WriteKind::Insert) }
        });
        match self.transactions.commit_one(Timestamp::MAX, rows.collect(), &[]).await {
            Ok(Whole::Committed(_)) => Ok(first),
            Ok(Whole::Locked(_)) => Err(Error::internal("a new cluster's catalog is being written already")),
            Err(failure) => Err(self.error(failure)),
        }
    }
}

impl Shard {
    /// Makes snapshots that begin from now on see all that was acknowledged before this was called, on any node.
    pub async fn catch_up(&self) -> Result<()> {
        if self.0.replicas.is_none() {
            return Ok(());
        }
        let asking = self.0.catching_up.next.borrow_mut().get_or_insert_default().clone();
        if !self.0.catching_up.under_way.replace(true) {
            let shard = self.clone();
            self.0.env.spawn(crate::env::TaskClass::Query, async move { shard.ask_for_epochs().await }).detach();
        }
        loop {
            if let Some(outcome) = &*asking.outcome.borrow() {
                return outcome.clone();
            }
            asking.over.wait().await;
        }
    }

    /// Whether the last epoch has told of a newer catalog than this core has, and the system tablet is not overdue since.
    pub fn has_missed_catalog(&self) -> bool {
        let CatchingUp { catalog: newest, missed_since, .. } = &self.0.catching_up;
        self.0.transactions.with_catalog(|catalog| catalog.version() < newest.get())
            && missed_since.get().is_none_or(|since| self.env().now().saturating_sub(since) < OVERDUE)
    }

    /// Beside [`Shard::catch_up`]: resolves when epochs have been asked for in vain for so long, unless that does before.
    pub async fn without_epoch_for(&self, time: Duration) {
        let missed = self.0.catching_up.missed_since.get().map(|since| self.env().now().saturating_sub(since));
        if let Some(left) = time.checked_sub(missed.unwrap_or_default()) {
            self.env().sleep(left).await;
        }
    }

    /// Goes on with the catalog as its rows are now. Waits if somebody is about to change them.
    pub async fn fetch_catalog(&self) -> Result<()> {
        match self.call(catalog::system_tablet(&self.catalog()), Request::LoadCatalog).await? {
            Response::Catalog(catalog) => self.call(self.home(), Request::InstallCatalog(catalog)).await.map(drop),
            _ => Err(Error::internal("a request for the catalog was answered with something else")),
        }
    }

    /// Asks for one epoch after the other, as long as somebody waits for one.
    async fn ask_for_epochs(&self) {
        loop {
            let Some(asking) = self.0.catching_up.next.take() else { break };
            let missed_since = &self.0.catching_up.missed_since;
            missed_since.update(|since| since.or(Some(self.env().now())));
            let outcome = match self.call(catalog::system_tablet(&self.catalog()), Request::Draw).await {
                Ok(Response::Epoch { at, catalog }) => {
                    self.0.catching_up.catalog.update(|known| known.max(catalog));
                    missed_since.set(None);
                    self.sequencer().shared().hand(at, self.env().now());
                    Ok(())
                }
                Ok(_) => Err(Error::internal("a request for an epoch was answered with something else")),
                Err(error) => Err(error),
            };
            *asking.outcome.borrow_mut() = Some(outcome);
            asking.over.set();
        }
        self.0.catching_up.under_way.set(false);
    }
}

#[cfg(test)]
mod tests {
    use crate::{base::ids::TabletId, shard::tests::alone};
    use futures_lite::future::poll_once;
    use std::pin::pin;

    #[test]
    fn who_gives_up_asking_for_an_epoch_holds_nobody_up() {
        let dir = tempfile::tempdir().unwrap();
        alone(dir.path().into(), |shard| async move {
            let tablet = shard.tablet(TabletId(0)).unwrap();
            {
                let mut asking = pin!(tablet.draw());
                while !shard.0.oracle.promising.get() {
                    assert!(poll_once(asking.as_mut()).await.is_none());
                    shard.env().sleep(std::time::Duration::ZERO).await;
                }
            }
            tablet.draw().await.unwrap();
        });
    }
}
