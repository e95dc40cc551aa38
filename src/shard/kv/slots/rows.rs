//! The stored slots, and the transaction that reads and changes them.

use super::{
    Invalidation, SlotTotals,
    holder::Holder,
    ledger::{Ledger, Mark},
};
use crate::{
    base::{
        boxed::{Boxed, boxed},
        ids::{DatabaseId, PartitionId},
        key::{self, system::SLOTS},
        msgpack,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{SYSTEM_STORAGE, system_tablet},
    error::{Error, Result},
    kv::{Kv, Transaction, history::sampler},
    rpc::calls,
    txn::Broken,
};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use std::time::Duration;

/// The row of a slot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Slot {
    pub name: String,
    /// Its first position, which tells it from an earlier slot of the same name.
    pub created: Timestamp,
    pub database: Option<DatabaseId>,
    /// A version of the catalog that has the database.
    pub catalog_version: u64,
    /// The topology's count when the slot was created.
    pub restarts: u64,
    pub confirmed: Mark,
    pub sent: Timestamp,
    /// The ledger's time when a reader last had all changes, confirmed or not. Needs the feature `exact_changes`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub served_millis: Option<u64>,
    #[serde(default)]
    pub totals: SlotTotals,
    /// The session of a temporary slot.
    pub owner: Option<Holder>,
    pub reader: Option<Holder>,
    /// When it was last created, acquired, advanced or released.
    pub used_micros: i64,
    pub invalidation: Option<Invalidation>,
}

impl Slot {
    fn key(name: &str) -> Vec<u8> {
        [&key::prefix(SYSTEM_STORAGE, SLOTS, PartitionId(0)), name.as_bytes()].concat()
    }

    pub fn put(&self) -> Result<Write> {
        put(Slot::key(&self.name), self)
    }

    pub fn delete(&self) -> Write {
        Write { key: Slot::key(&self.name), kind: WriteKind::Delete }
    }

    /// The stored cause, or one that the topology shows already.
    pub fn invalidation(&self, kv: &Kv) -> Option<Invalidation> {
        let has_restarted = kv.router().topology().settings.slots.restarts() > self.restarts;
        self.invalidation.or(has_restarted.then_some(Invalidation::HistoryLost))
    }

    /// Whether its database was dropped. The slot goes with that commit, although its row is deleted later.
    pub fn lacks_database(&self, kv: &Kv) -> bool {
        let catalog = kv.router().catalog();
        catalog.version() >= self.catalog_version
            && self.database.is_some_and(|id| catalog.database_by_id(id).is_none())
    }

    /// Fails if its changes cannot be read any more.
    pub fn check(&self, kv: &Kv) -> Result<()> {
        if self.lacks_database(kv) {
            return Err(missing(&self.name));
        }
        self.invalidation(kv).map_or(Ok(()), |cause| Err(cause.error(&self.name)))
    }

    /// The slot without a reader that has ended; `None` if it has gone with its session or database.
    pub async fn without_ended(mut self, kv: &Kv) -> Option<Slot> {
        if let Some(owner) = &self.owner
            && owner.is_alive(kv).await == Some(false)
        {
            return None;
        }
        if let Some(reader) = &self.reader
            && reader.is_alive(kv).await == Some(false)
        {
            self.reader = None;
        }
        (!self.lacks_database(kv)).then_some(self)
    }

    pub fn lag(&self, present: Mark) -> Duration {
        Duration::from_millis(present.millis.saturating_sub(self.confirmed.millis))
    }

    /// The lag, or the time since a reader had all changes if that is shorter.
    pub fn neglect(&self, present: Mark) -> Duration {
        let since = self.confirmed.millis.max(self.served_millis.unwrap_or(0));
        Duration::from_millis(present.millis.saturating_sub(since))
    }

    pub fn retained_bytes(&self, present: Mark) -> u64 {
        present.bytes.saturating_sub(self.confirmed.bytes)
    }
}

/// A transaction on the slots, with a current snapshot.
pub(super) struct SlotTable<'k> {
    kv: &'k Kv,
    transaction: Transaction,
    pub ledger: Ledger,
    pub present: Mark,
}

impl<'k> SlotTable<'k> {
    /// Also raises the node's floor to the ledger's.
    pub fn open(kv: &'k Kv) -> Boxed<'k, Result<SlotTable<'k>>> {
        boxed(async move {
            let (mut transaction, tablets) = (Transaction::begin_current(kv).await?, kv.router().tablets());
            let ledger = Ledger::read(&mut transaction).await?;
            let present = ledger.present(transaction.view().snapshot, kv.router().env().wall_micros());
            let floor = if tablets.own().is_broken(Broken::CollectsHistory) { present.at } else { ledger.floor };
            tablets.clock().shared().slot_floor().raise(ledger.generation, floor);
            Ok(SlotTable { kv, transaction, ledger, present })
        })
    }

    pub async fn get(&mut self, name: &str) -> Result<Option<Slot>> {
        if super::check_name(name).is_err() {
            return Ok(None);
        }
        self.row(Slot::key(name)).await?.map(|row| decode(&row)).transpose()
    }

    pub async fn row(&mut self, key: Vec<u8>) -> Result<Option<Vec<u8>>> {
        boxed(self.transaction.get(key)).await
    }

    /// All rows, ordered by name.
    pub async fn all(&mut self) -> Result<Vec<Slot>> {
        let (view, system) = (self.transaction.view(), system_tablet(&self.transaction.catalog()));
        let (mut slots, mut start) = (Vec::new(), Slot::key(""));
        loop {
            let scan =
                calls::ScanRange { view, start, end: key::prefix_end(&Slot::key("")), limit: u32::MAX, owned: None };
            let page = self.kv.router().call(system, scan).await?;
            let Some((last, _)) = page.last() else { return Ok(slots) };
            start = key::successor(last);
            for (_, row) in &page {
                slots.push(decode(row)?);
            }
        }
    }

    /// Fails with 40001 if one of these rows has changed since the snapshot.
    pub async fn commit(self, writes: Vec<Write>) -> Result<()> {
        match boxed(sampler::commit(self.transaction, writes)).await {
            Err(error) if error.state() == SqlState::LOCK_NOT_AVAILABLE => Err(conflict()),
            outcome => outcome,
        }
    }
}

pub(super) fn conflict() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "the replication slots were changed concurrently")
        .with_hint("Try again.")
}

pub(super) fn missing(name: &str) -> Error {
    Error::new(SqlState::UNDEFINED_OBJECT, format!("replication slot \"{name}\" does not exist"))
        .with_hint("pg_replication_slots lists the slots.")
}

pub(super) fn decode<T: DeserializeOwned>(row: &[u8]) -> Result<T> {
    msgpack::decode(row).map_err(|cause| Error::corrupt("a replication slot cannot be decoded").with_cause(cause))
}

pub(super) fn put(key: Vec<u8>, value: &impl Serialize) -> Result<Write> {
    let row = msgpack::encode(value)
        .map_err(|cause| Error::internal("a replication slot cannot be encoded").with_cause(cause))?;
    Ok(Write { key, kind: WriteKind::Put(row) })
}
