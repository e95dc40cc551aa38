//! The one reader of a slot.
//!
//! Its task reads the slot's row once a second, and stores what has been confirmed. Only the reader that the row names may do so.
//! A reader that cannot read the row gives up before the keeper hands the slot to another.

use super::{
    Client, Holder, SlotTotals, change_hold, once_released,
    positions::sealed_snapshot,
    require_free,
    rows::{Slot, SlotTable, conflict, missing},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        features::Feature,
        ids::DatabaseId,
        sqlstate::SqlState,
        time::Timestamp,
    },
    cluster::slots::HoldChange,
    env::{Task, TaskClass, signal::Signal},
    error::{Error, Result},
    kv::{Kv, Registration, outcomes::with_retries},
};
use std::{
    cell::{Cell, OnceCell},
    rc::Rc,
    time::Duration,
};

const RENEW_INTERVAL: Duration = Duration::from_secs(1);
/// In a cluster, a reader stops if it has not seen its row for so long.
pub(super) const LEASE: Duration = Duration::from_secs(8);

/// The right to read a slot. Dropping it releases the slot in the background.
pub struct SlotReader {
    lease: Rc<Lease>,
    task: Option<Task<Result<()>>>,
}

struct Lease {
    kv: Kv,
    /// As it was acquired.
    slot: Slot,
    confirmed: Cell<Timestamp>,
    sent: Cell<Timestamp>,
    totals: Cell<SlotTotals>,
    /// Whether the reader has had all changes since the row was last written.
    was_served: Cell<bool>,
    renewed: Cell<Duration>,
    failure: OnceCell<Error>,
    is_released: Cell<bool>,
    /// Set at a failure and at the release.
    ended: Signal,
}

/// Makes a client the reader of a slot. Fails with 55006 if it has one, and with 55000 if it is invalid or of another database.
pub fn acquire<'a>(
    kv: &'a Kv,
    name: &'a str,
    database: Option<DatabaseId>,
    client: Client,
) -> Boxed<'a, Result<SlotReader>> {
    boxed(async move {
        let (lease, registration) = once_released(kv, async || try_acquire(kv, name, database, &client).await).await?;
        let lease = Rc::new(lease);
        let task = kv.router().env().spawn(TaskClass::Query, lease.clone().keep(registration));
        Ok(SlotReader { lease, task: Some(task) })
    })
}

/// If it fails after its commit, the next attempt finds that reader ended.
async fn try_acquire(
    kv: &Kv,
    name: &str,
    database: Option<DatabaseId>,
    client: &Client,
) -> Result<(Lease, Registration)> {
    let (began, known) = (kv.router().env().now(), kv.router().topology().settings.slots.generation());
    let mut table = SlotTable::open(kv).await?;
    let slot = table.get(name).await?.ok_or_else(|| missing(name))?;
    slot.check(kv)?;
    let mut slot = require_free(kv, slot, client.pid).await?;
    if slot.database != database {
        let message = format!("replication slot \"{name}\" was not created in this database");
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("pg_replication_slots names its database. A slot without one belongs to a backup."));
    }
    if known != Some(table.ledger.generation) {
        // This node has missed a topology, so its floor does not cover the slot yet.
        change_hold(kv, HoldChange::Begin).await?;
        return Err(conflict());
    }
    let registration = kv.begin_transaction();
    let reader = Holder::new(kv, &registration, client.clone());
    (slot.sent, slot.used_micros, slot.reader) = (slot.confirmed.at, reader.since_micros, Some(reader));
    table.commit(vec![slot.put()?]).await?;
    let (confirmed, sent, renewed) = (Cell::new(slot.confirmed.at), Cell::new(slot.sent), Cell::new(began));
    let totals = Cell::new(slot.totals);
    let (was_served, failure, is_released, ended) = Default::default();
    let kv = kv.clone();
    Ok((Lease { kv, slot, confirmed, sent, totals, was_served, renewed, failure, is_released, ended }, registration))
}

impl SlotReader {
    /// All versions from this position on are kept.
    pub fn confirmed(&self) -> Timestamp {
        self.lease.confirmed.get()
    }

    /// Notes how far the stream has been sent, for the system views.
    pub fn sent(&self, position: Timestamp) {
        self.lease.sent.set(self.lease.sent.get().max(position));
    }

    /// Notes that the client is there and has all changes, so that `slot-retention` counts from now on.
    pub fn served(&self) {
        self.lease.was_served.set(self.lease.kv.router().is_enabled(Feature::ExactChanges));
    }

    /// Adds to what has been sent, for the system views.
    pub fn count(&self, transactions: u64, bytes: u64) {
        let old = self.lease.totals.get();
        self.lease.totals.set(SlotTotals { transactions: old.transactions + transactions, bytes: old.bytes + bytes });
    }

    /// Releases the changes up to a position, or up to the present if that is earlier.
    pub fn confirm(&self, position: Timestamp) {
        let present = self.lease.kv.router().tablets().clock().shared().last();
        self.lease.confirmed.set(self.confirmed().max(position.min(present)));
        self.sent(self.confirmed());
    }

    /// The same for a position that no stream has closed.
    pub fn skip_to(&self, position: Timestamp) -> Boxed<'_, Result<()>> {
        boxed(async move {
            let sealed = with_retries(&self.lease.kv, async || sealed_snapshot(&self.lease.kv).await).await?;
            self.confirm(position.min(sealed.timestamp()));
            Ok(())
        })
    }

    /// Fails once the slot is invalid, or may have another reader. It never succeeds again.
    pub fn check(&self) -> Result<()> {
        self.lease.check()
    }

    /// Resolves when [`SlotReader::check`] fails.
    pub fn failed(&self) -> Boxed<'_, Error> {
        boxed(async move {
            loop {
                match self.check() {
                    Ok(()) => self.lease.pause().await,
                    Err(error) => return error,
                }
            }
        })
    }

    /// Stores the confirmed position, and frees the slot.
    pub fn release(mut self) -> Boxed<'static, Result<()>> {
        let task = self.task.take();
        boxed(async move {
            match task {
                Some(task) => task.await.unwrap_or_else(|| Err(Error::internal("the task of a slot has failed"))),
                None => Ok(()),
            }
        })
    }
}

impl Drop for SlotReader {
    fn drop(&mut self) {
        self.lease.is_released.set(true);
        self.lease.ended.set();
        self.task.take().into_iter().for_each(Task::detach);
    }
}

impl Lease {
    async fn keep(self: Rc<Self>, _registration: Registration) -> Result<()> {
        let is_reading = || !self.is_released.get() && self.check().is_ok();
        while is_reading() {
            self.pause().await;
            if is_reading()
                && let Err(error) = self.renew(false).await
            {
                tracing::debug!(%error, slot = self.slot.name, "a slot was not renewed");
            }
        }
        with_retries(&self.kv, async || self.renew(true).await).await
    }

    async fn pause(&self) {
        self.kv.router().env().timeout(RENEW_INTERVAL, self.ended.wait()).await;
    }

    /// Checks the row, and writes it if there is news.
    async fn renew(&self, releases: bool) -> Result<()> {
        let (env, name) = (self.kv.router().env(), &self.slot.name);
        let (began, confirmed, sent, totals) = (env.now(), self.confirmed.get(), self.sent.get(), self.totals.get());
        let mut table = SlotTable::open(&self.kv).await?;
        let slot = table.get(name).await?.filter(|slot| slot.created == self.slot.created);
        let mut slot = slot.ok_or_else(|| self.fail(missing(name)))?;
        slot.check(&self.kv).map_err(|error| self.fail(error))?;
        if slot.reader != self.slot.reader {
            // An earlier attempt to release may have committed.
            return if releases && slot.confirmed.at >= confirmed { Ok(()) } else { Err(self.fail(self.lapsed())) };
        }
        self.renewed.set(began);
        let was_served = self.was_served.get();
        if !releases && !was_served && (slot.confirmed.at, slot.sent, slot.totals) == (confirmed, sent, totals) {
            return Ok(());
        }
        if was_served {
            slot.served_millis = Some(table.present.millis);
        }
        if confirmed > slot.confirmed.at {
            slot.confirmed = table.ledger.mark_of(confirmed, table.present);
        }
        (slot.sent, slot.totals, slot.used_micros) = (sent, totals, env.wall_micros());
        slot.reader.take_if(|_| releases);
        table.commit(vec![slot.put()?]).await?;
        self.was_served.update(|is_set| is_set && !was_served);
        Ok(())
    }

    fn check(&self) -> Result<()> {
        let router = self.kv.router();
        if let Some(failure) = self.failure.get() {
            return Err(failure.clone());
        }
        if router.has_other_nodes() && router.env().now() > self.renewed.get() + LEASE {
            return Err(self.fail(self.lapsed()));
        }
        self.slot.check(&self.kv).map_err(|error| self.fail(error))
    }

    fn fail(&self, error: Error) -> Error {
        self.ended.set();
        self.failure.get_or_init(|| error).clone()
    }

    fn lapsed(&self) -> Error {
        Error::new(SqlState::OBJECT_IN_USE, format!("this session has lost replication slot \"{}\"", self.slot.name))
            .with_detail("Its node was cut off from the system tablet, so the slot may have another reader.")
            .with_hint("Start the stream again, through any node.")
    }
}
