//! Bulk loads: many writes of one statement that go past the ordered buffer and the log, straight into tables.
//!
//! ```text
//! pack → (little so far) kept as it is → (more) bulk → (full, or the statement ends) sorted, checked, installed
//!                 └ the statement ends: ordinary writes                                   └ commit: saved, then decided
//! ```
//!
//! An installed bulk is a provisional version like those of a spill (`spill.rs`), which only the transaction itself sees; a
//! statement's bulks are taken back by calling their versions aborted. What a write checks one by one is checked for the
//! whole bulk before it is installed, so a statement that loads must end its loads before it is done. A load waits for the
//! transactions that have written one of its keys, as a write does, but takes no locks: once it is installed, the open
//! version in the tree keeps others off.
//!
//! Invariants:
//! - The bulks of a transaction are installed one at a time, and nothing waits between the last check and the installation.
//! - A bulk's version is later than all that the tree has at that moment. Others may write its keys until then, and the checks
//!   pass over deletes and rollbacks.
//! - A transaction prepares or commits only when its bulks are saved, and a restart would replay no record from before them. A
//!   record says how far the tree's manifests had come then: the log alone could not tell that a manifest has lost the bulks.
//!   A replicated tablet logs the SSTables instead (`ingest.rs`).

use super::{
    Broken, Failure, TableUse, Transactions,
    failure::{gone, stale},
    gate::Gate,
    load_buffer::{Charge, Load},
    long_values::Splitter,
    pending::{HashedMap, Pending, key_hash},
    record::Encoder,
    state::{Counters, Open},
    write::{Obstacle, Writer},
    write_lock::WriteLock,
};
use crate::{
    base::{
        boxed::boxed, ids::TransactionId, lock_mode::LockMode, pack::Pack, row::long::storage_of_row, time::Timestamp,
    },
    error::Error,
    storage::lsm::{Bulk, BulkRow, Look, Newest, Resolution, SharedBulk, View},
};
use std::{ops::RangeInclusive, rc::Rc};

/// Keys handled between two chances for others.
const STEP_KEYS: usize = 64;

/// What follows a pack of a statement's load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadStep {
    /// More packs.
    More,
    /// None: what is there is to be made ready for `Keep`, which comes next. Loads over several cores are made ready on all
    /// at once, and then kept on one after the other, always in the same order: so two of the same keys are no deadlock.
    Ready,
    /// Nothing: what is there is checked and kept.
    Keep,
}

/// Names the bulk that is being checked, or whose SSTables are being logged.
pub struct Installing {
    /// Its version, once it is in the tree.
    at: Option<Timestamp>,
    statement: u32,
    done: Gate,
}

/// A bulk on its way into the tree. Lets the next one in when it is dropped, however that came.
struct Turn {
    transactions: Transactions,
    bytes: usize,
    done: Gate,
    _charge: Option<Charge>,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.transactions.0.state.borrow_mut().buffered_bytes -= self.bytes;
        self.done.open();
    }
}

/// What an installation does next.
enum Next {
    /// All keys have to be compared with the tree, or those that have got a version since.
    Look,
    /// Others are at work on keys that may be among these.
    Hash,
    Wait(Obstacle),
    /// A commit of this key is pending. A hot row always has one, and only its lock stops them.
    Lock(Vec<u8>),
    Install,
}

/// Why a look was not brought to its end.
enum Stop {
    Failed(Failure),
    /// Another open transaction has written the key.
    Open {
        version: Timestamp,
        key: Vec<u8>,
        row: u64,
    },
}

impl From<Failure> for Stop {
    fn from(failure: Failure) -> Stop {
        Stop::Failed(failure)
    }
}

impl From<Error> for Stop {
    fn from(error: Error) -> Stop {
        Stop::Failed(error.into())
    }
}

/// How the installation of what is loaded begins.
enum Begun {
    Nothing,
    /// Another bulk of the transaction goes before.
    Wait(Gate),
    Bulk(Bulk, Option<Look>, Turn),
}

impl Open {
    /// The version of the bulk whose installation has not ended.
    pub(super) fn installing_version(&self) -> Option<Timestamp> {
        self.installing.as_ref()?.at
    }

    /// Forgets what these statements have loaded and not installed; gives the bytes freed.
    pub fn drop_load(&mut self, statements: &RangeInclusive<u32>) -> usize {
        if self.installing.as_ref().is_some_and(|installing| statements.contains(&installing.statement)) {
            self.installing = None;
        }
        if !statements.contains(&self.load.statement) {
            return 0;
        }
        std::mem::take(&mut self.load).bytes
    }
}

impl Transactions {
    /// Takes writes of different keys that a statement makes in bulk. All packs are answered before another step than `More`
    /// comes. The statement is one that [`Transactions::begin`] made known.
    pub async fn load(&self, writer: &Writer, pack: Pack, tables: &[TableUse], step: LoadStep) -> Result<(), Failure> {
        for entry in pack.iter() {
            self.check_size(entry.key, entry.value).map_err(|failure| failure.of_row(entry.row))?;
        }
        self.check_budgets(pack.iter().map(|entry| (entry.key, entry.value)))?;
        let transaction = writer.transaction;
        let _counted = self.0.handover.packs.clone();
        self.check_space()?;
        self.admit(writer, tables).await?;
        let snapshot = writer.open(&mut self.0.state.borrow_mut())?.snapshot;
        self.0.lsm.throttle().await;
        if self.is_worth_a_table(transaction, pack.bytes()) {
            // What the transaction wrote before comes before it in the tree as well.
            self.spill(transaction).await.map_err(Failure::interrupted)?;
        }
        // After the last wait, so that `confirm_places` cannot overlook a pack that was checked before a move.
        self.demand().count_writes(pack.iter().map(|entry| entry.key));
        while let Some(closed) = self.check_places_of(pack.iter().map(|entry| entry.key), snapshot)? {
            self.check_leads()?;
            closed.wait().await;
        }
        self.take_pack(writer, pack)?;
        // The next leader may inherit the pack from here on, so the call must not be sent again.
        self.step_load(writer, step).await.map_err(|failure| self.check_leads().err().unwrap_or(failure).interrupted())
    }

    async fn step_load(&self, writer: &Writer, step: LoadStep) -> Result<(), Failure> {
        match step {
            LoadStep::Keep => return self.end_load(writer).await,
            LoadStep::Ready => return self.make_ready(writer).await,
            LoadStep::More => {}
        }
        while self.is_full(writer.transaction) {
            self.install(writer).await?;
        }
        Ok(())
    }

    /// Does ahead what an installation can do without waiting for others.
    async fn make_ready(&self, writer: &Writer) -> Result<(), Failure> {
        // The next leader may still inherit the bulk, and needs its rows whole.
        let bulk =
            writer.open(&mut self.0.state.borrow_mut())?.load.bulk.take_if(|it| !Splitter(self).concerns_bulk(it));
        let Some(mut bulk) = bulk else { return Ok(()) };
        self.arrange(&mut bulk).await?;
        if self.0.journal.is_replicated() {
            // The tablets of a load install in turn, so they compress now, all at once. A later write here wastes that work.
            bulk.set_version(self.draw());
            self.0.lsm.build_sstables(&mut bulk).await;
        }
        let look = match self.look(writer.transaction, &bulk, None).await {
            Ok(look) => Some(look),
            Err(Stop::Open { .. }) => None,
            // The installation waits for that transaction, and looks again.
            Err(Stop::Failed(failure)) if self.may_be_deleted(writer.transaction, &failure) => None,
            Err(Stop::Failed(failure)) => return Err(failure),
        };
        let mut state = self.0.state.borrow_mut();
        let load = &mut writer.open(&mut state)?.load;
        (load.bulk, load.look) = (Some(bulk), look);
        Ok(())
    }

    /// Whether a failure is a duplicate key that another transaction may be deleting.
    fn may_be_deleted(&self, transaction: TransactionId, failure: &Failure) -> bool {
        let key = match failure {
            Failure::Duplicate { key, .. } => key,
            Failure::OfRow(_, failure) => return self.may_be_deleted(transaction, failure),
            Failure::Error(_) => return false,
        };
        let state = self.0.state.borrow();
        let mut holders = state.locks.holders_against(key_hash(key), LockMode::of_write(false));
        let others = |pending: &Pending| pending.transaction != Some(transaction);
        holders.any(|holder| holder != transaction) || state.pending.on_key(key, others).is_some()
    }

    async fn sort(&self, bulk: &mut Bulk) -> Result<(), Failure> {
        if let Some(twice) = bulk.sort(&self.0.env).await {
            let failure = Failure::Duplicate { key: twice.key.to_vec(), is_newer: false }.of_row(twice.number.into());
            return Err(self.conflicts(failure));
        }
        Ok(())
    }

    async fn arrange(&self, bulk: &mut Bulk) -> Result<(), Failure> {
        self.sort(bulk).await?;
        bulk.arrange(&self.0.env).await;
        Ok(())
    }

    /// Whether more than a few bytes were loaded with these.
    fn is_worth_a_table(&self, transaction: TransactionId, more_bytes: usize) -> bool {
        let state = self.0.state.borrow();
        let loaded = state.open.get(&transaction).map_or(0, |open| open.load.bytes);
        loaded + more_bytes > self.0.options.load_bytes_min
    }

    fn take_pack(&self, writer: &Writer, pack: Pack) -> Result<(), Failure> {
        let mut state = self.0.state.borrow_mut();
        let state = &mut *state;
        let open = writer.open(state)?;
        self.check_doom(open)?;
        let load = &mut open.load;
        if load.bytes == 0 {
            load.statement = writer.statement;
        }
        let before = load.bytes;
        if !pack.is_empty() {
            load.bytes += pack.bytes();
            load.packs.push(pack);
        }
        if !load.packs.is_empty() && load.bytes > self.0.options.load_bytes_min && open.buffer.is_empty() {
            let bulk = load.bulk.get_or_insert_default();
            if self.is_broken(Broken::EarlyBulkVersions) && bulk.version().is_none() {
                bulk.set_version(self.draw());
            }
            for pack in load.packs.drain(..) {
                open.written.count_pack(&pack);
                bulk.take(pack)?;
            }
            load.bytes = bulk.bytes();
        }
        let after = load.bytes;
        load.charge = Some(Charge::new(&self.0.statistics.load_bytes, after));
        state.buffered_bytes = state.buffered_bytes + after - before;
        Ok(())
    }

    fn is_full(&self, transaction: TransactionId) -> bool {
        let (state, options) = (self.0.state.borrow(), &self.0.options);
        let load = state.open.get(&transaction).map(|open| &open.load);
        let Some(bytes) = load.filter(|load| load.bulk.is_some()).map(|load| load.bytes) else { return false };
        let (enough, of_all) = (options.load_bytes_max, state.buffered_bytes.max(self.0.statistics.load_bytes.get()));
        bytes > enough || (of_all > options.buffers_bytes_max && bytes > enough / 16)
    }

    /// The statement is over: what it loaded is checked and can be seen by later ones.
    async fn end_load(&self, writer: &Writer) -> Result<(), Failure> {
        let packs = {
            let mut state = self.0.state.borrow_mut();
            let state = &mut *state;
            let load = &mut writer.open(state)?.load;
            let packs = std::mem::take(&mut load.packs);
            let bytes: usize = packs.iter().map(Pack::bytes).sum();
            load.bytes -= bytes;
            load.charge.take_if(|_| load.bytes == 0);
            state.buffered_bytes -= bytes;
            packs
        };
        // These are few, or others of the transaction's writes lie in the buffer still.
        for pack in packs {
            self.write_pack(writer, &pack).await?;
        }
        self.install(writer).await
    }

    /// Installs what is loaded by now, after whatever is being installed.
    async fn install(&self, writer: &Writer) -> Result<(), Failure> {
        let transaction = writer.transaction;
        let (mut bulk, mut look, turn) = loop {
            match self.begin_install(transaction)? {
                Begun::Nothing => return Ok(()),
                Begun::Wait(gate) => gate.wait().await,
                Begun::Bulk(bulk, look, turn) => break (bulk, look, turn),
            }
        };
        let mut compared_at = None;
        if Splitter(self).concerns_bulk(&bulk) {
            self.sort(&mut bulk).await?;
            let (snapshot, own) = self.seen_by(transaction)?;
            compared_at = bulk.entries().any(|it| !it.insert && storage_of_row(it.key).is_some()).then_some(snapshot);
            let split = boxed(Splitter(self).split_bulk(&bulk, &View { snapshot, own })).await?;
            (bulk, look) = (split, None);
        }
        self.arrange(&mut bulk).await?;
        self.0.lsm.room_for_bulk().await?;
        let mut hashes = None;
        loop {
            match self.try_install(transaction, &turn, &bulk, &mut look, hashes.as_ref()) {
                Ok(Next::Install) => break,
                Ok(Next::Look) => match self.look(transaction, &bulk, look.take()).await {
                    Ok(looked) => look = Some(looked),
                    Err(stop) => self.get_over(writer, stop).await?,
                },
                Ok(Next::Hash) => hashes = Some(self.hashes(&bulk).await),
                Ok(Next::Wait(obstacle)) => self.wait_for(writer, obstacle).await?,
                Ok(Next::Lock(key)) => {
                    let lock = WriteLock { transactions: self, writer, key: &key };
                    if let Some(obstacle) = lock.try_acquire(LockMode::of_write(false))? {
                        self.wait_for(writer, obstacle).await?;
                    }
                }
                Err(stop) => {
                    look = None;
                    self.get_over(writer, stop).await?;
                }
            }
        }
        // A later snapshot lets newer versions pass the check, which may have other long values.
        if compared_at.is_some() && compared_at < Some(self.seen_by(transaction)?.0) {
            return Err(self.conflicts(stale()));
        }
        match self.install_now(transaction, bulk)? {
            Some((at, shared)) => self.ship(writer, at, shared).await,
            None => Ok(()),
        }
    }

    /// Waits until the tree's mark stands behind all that was written so far. A replicated tablet does not need that.
    async fn note_applied(&self) -> Result<(), Error> {
        if self.0.journal.is_replicated() {
            return Ok(());
        }
        self.0.journal.durable(self.0.journal.end()).await?;
        self.apply_durable();
        Ok(())
    }

    fn begin_install(&self, transaction: TransactionId) -> Result<Begun, Failure> {
        let mut state = self.0.state.borrow_mut();
        let open = state.open.get_mut(&transaction).ok_or_else(gone)?;
        if let Some(installing) = open.installing.as_ref().filter(|installing| !installing.done.is_open()) {
            return Ok(Begun::Wait(installing.done.clone()));
        }
        let Some(bulk) = open.load.bulk.take() else { return Ok(Begun::Nothing) };
        let load = std::mem::take(&mut open.load);
        // What came while the transaction's buffer was in use goes into the next one.
        let left: usize = load.packs.iter().map(Pack::bytes).sum();
        open.load = Load { statement: load.statement, packs: load.packs, bytes: left, ..Load::default() };
        let done = Gate::default();
        open.installing = Some(Installing { at: None, statement: load.statement, done: done.clone() });
        let bytes = load.bytes - left;
        Ok(Begun::Bulk(bulk, load.look, Turn { transactions: self.clone(), bytes, done, _charge: load.charge }))
    }

    /// Checks keys against the tree, which may take a while: all of them, or those written since a look before.
    async fn look(&self, transaction: TransactionId, bulk: &Bulk, before: Option<Look>) -> Result<Look, Stop> {
        let (snapshot, own) = self.seen_by(transaction)?;
        let mut check = |row: BulkRow<'_>, newest| self.check_row(row, newest, snapshot, &own);
        let writer = View { snapshot, own: own.clone() };
        let looked = self.0.lsm.look(bulk, &writer, before, &mut check).await;
        if matches!(looked, Err(Stop::Failed(_))) {
            // What it has met may be on its way to the device still.
            self.note_applied().await?;
        }
        looked
    }

    fn check_row(&self, row: BulkRow<'_>, newest: Newest, snapshot: Timestamp, own: &[Timestamp]) -> Result<(), Stop> {
        match self.check(row.key, newest, snapshot, row.insert, own) {
            Ok(None) => Ok(()),
            Ok(Some(version)) => Err(Stop::Open { version, key: row.key.to_vec(), row: row.number.into() }),
            Err(failure) => Err(Stop::Failed(failure.of_row(row.number.into()))),
        }
    }

    /// Waits for whoever has written a key, if that is what stopped a look.
    async fn get_over(&self, writer: &Writer, stop: Stop) -> Result<(), Failure> {
        let (version, key, row) = match stop {
            Stop::Failed(failure) => return Err(failure),
            Stop::Open { version, key, row } => (version, key, row),
        };
        self.wait_for(writer, Obstacle::Version(version)).await.map_err(|failure| match failure {
            Failure::Error(error) => Failure::Error(error.with_key(&key)).of_row(row),
            failure => failure,
        })
    }

    /// The hashes of a bulk's keys, by which locks and pending commits are kept.
    async fn hashes(&self, bulk: &Bulk) -> HashedMap<()> {
        let mut hashes = HashedMap::with_capacity_and_hasher(bulk.rows(), Default::default());
        for (number, key) in bulk.keys().enumerate() {
            hashes.insert(key_hash(key), ());
            if number % STEP_KEYS == 0 {
                self.0.env.yield_if_needed().await;
            }
        }
        hashes
    }

    /// Checks what may have changed since the last look. After `Install` nothing is in the way as long as nobody waits.
    fn try_install(
        &self,
        transaction: TransactionId,
        turn: &Turn,
        bulk: &Bulk,
        look: &mut Option<Look>,
        hashes: Option<&HashedMap<()>>,
    ) -> Result<Next, Stop> {
        let (snapshot, own) = self.seen_by(transaction)?;
        {
            let state = self.0.state.borrow();
            let open = state.open.get(&transaction).ok_or_else(gone)?;
            self.check_doom(open)?;
            if open.installing.as_ref().is_none_or(|installing| !installing.done.is(&turn.done)) {
                // The statement was rolled back meanwhile.
                return Err(gone().into());
            }
            let storages = bulk.storages();
            let others = |pending: &Pending| pending.transaction != Some(transaction);
            let may_be_pending = storages.iter().any(|storage| state.pending.on_storage(*storage, others).is_some());
            if may_be_pending || !state.locks.is_empty() {
                let Some(hashes) = hashes else { return Ok(Next::Hash) };
                let contains = |hash| hashes.contains_key(&hash);
                if let Some(pending) = state.pending.on_keys(&storages, contains, others) {
                    return Ok(match pending.keys().find(|key| contains(key_hash(key))) {
                        Some(key) => Next::Lock(key.to_vec()),
                        None => Next::Wait(Obstacle::Commit(pending.gate())),
                    });
                }
                if let Some(lock) = state.locks.held_by_other(contains, transaction) {
                    return Ok(Next::Wait(Obstacle::Lock(lock, LockMode::of_write(false))));
                }
            }
        }
        let Some(look) = look else { return Ok(Next::Look) };
        let mut check = |row: BulkRow<'_>, newest| self.check_row(row, newest, snapshot, &own);
        Ok(if self.0.lsm.look_again(bulk, look, &mut check)? { Next::Install } else { Next::Look })
    }

    /// Gives a bulk its version and puts it into the tree. Returns it if the replicas need it.
    fn install_now(
        &self,
        transaction: TransactionId,
        mut bulk: Bulk,
    ) -> Result<Option<(Timestamp, SharedBulk)>, Failure> {
        let (state, lsm) = (&mut *self.0.state.borrow_mut(), &self.0.lsm);
        let open = state.open.get_mut(&transaction).ok_or_else(gone)?;
        let installing = open.installing.as_mut().ok_or_else(gone)?;
        let is_unchecked = self.is_broken(Broken::EarlyBulkVersions);
        let at = bulk.version().filter(|at| *at > lsm.newest_written() || is_unchecked).unwrap_or_else(|| self.draw());
        if bulk.version() != Some(at) {
            bulk.set_version(at);
        }
        debug_assert!(is_unchecked || bulk.keys().all(|key| lsm.version_after(key, at).is_none()), "a bulk is too old");
        installing.at = Some(at);
        open.spilled.push((installing.statement, at));
        open.spilled.sort_unstable();
        for storage in bulk.storages() {
            if let Err(place) = open.spilled_storages.binary_search(&storage) {
                open.spilled_storages.insert(place, storage);
            }
        }
        self.0.retained.retention.provisional.borrow_mut().set(at, Resolution::Open);
        open.update_own();
        open.spills += 1;
        Counters::count(&self.0.statistics.spills);
        if self.0.journal.is_replicated() {
            // Before the bulk is sealed, with an attachment that names its owner.
            self.0.retained.open.borrow_mut().insert(at, transaction);
            return Ok(Some((at, lsm.install_shared(bulk))));
        }
        open.installing = None;
        open.installed.push(lsm.install(bulk));
        open.is_ahead_of_replay |= !state.applying.is_empty();
        Ok(None)
    }

    /// The snapshot and the versions of a transaction.
    fn seen_by(&self, transaction: TransactionId) -> Result<(Timestamp, Rc<[Timestamp]>), Failure> {
        let state = self.0.state.borrow();
        state.open.get(&transaction).map(|open| (open.snapshot, open.own.clone())).ok_or_else(gone)
    }

    /// Waits until all that a transaction has installed is in tables; it may commit then. If that fails, the transaction is
    /// rolled back.
    pub(super) async fn save_loads(&self, transaction: TransactionId) -> Result<(), Failure> {
        let installed = match self.0.state.borrow_mut().open.get_mut(&transaction) {
            Some(open) if open.load.bytes > 0 || open.installing.is_some() => {
                Err(Error::internal("a bulk load was not ended"))
            }
            Some(open) => Ok((std::mem::take(&mut open.installed), open.is_ahead_of_replay)),
            // Whoever goes on finds that out.
            None => Ok(Default::default()),
        };
        let saved = async {
            let (installed, is_ahead_of_replay) = installed?;
            if installed.is_empty() {
                return Ok(());
            }
            // Spills, decisions and unsynced writes enter the tree before the mark passes their records. No record repeats a bulk,
            // so their replay would put them above it.
            if is_ahead_of_replay && !self.is_broken(Broken::ReplaysOverLoads) {
                boxed(self.note_applied()).await?;
                boxed(self.0.lsm.flush()).await?;
            }
            for installed in &installed {
                boxed(self.0.lsm.saved(installed)).await?;
            }
            let mut record = self.0.record.borrow_mut();
            Encoder::loaded(&mut record, self.0.lsm.extent());
            self.0.journal.append_without_hurry(&record).map(drop)
        };
        saved.await.map_err(Failure::from).inspect_err(|_| self.abort_open(transaction))
    }
}
