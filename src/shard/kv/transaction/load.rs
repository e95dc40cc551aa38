//! Bulk loads: writes go to their tablets in packs while more of them are made.
//!
//! Packs are sent without waiting for the answers, up to a bound. The first failure stops the load. A load must be finished or
//! aborted before its statement is over: a pack in flight could otherwise arrive after the statement was rolled back.

use super::{Transaction, route};
use crate::{
    base::{
        boxed::boxed,
        ids::TabletId,
        limits::{LOAD_PACK_BYTES, LOAD_PACKS_MAX},
        pack::Pack,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::Catalog,
    env::{TaskClass, signal::Signal},
    error::{Error, Result},
    rpc::calls,
    txn::{Expected, LoadStep, TableUse},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

/// Room that a pack has for the write that fills it.
const LAST_WRITE_BYTES: usize = 4 << 10;
/// An interleaved load is sent in parts of this size, which is enough for SSTables.
const PART_BYTES: usize = 4 << 20;

/// The bulk writes of one statement, which must not write any of their keys in another way.
pub struct Loader {
    catalog: Arc<Catalog>,
    tables: Vec<TableUse>,
    /// What is not sent yet of each tablet that has any part in it.
    packs: BTreeMap<TabletId, Pack>,
    /// Tablets whose pack is to be sent.
    full: Vec<TabletId>,
    flight: Rc<InFlight>,
    /// See [`WriteBatch::ignores_snapshot`](super::WriteBatch::ignores_snapshot).
    pub ignores_snapshot: bool,
    /// Routines run between its rows. A tablet has one load for each transaction, so it would mix these rows with those of a nested
    /// load, and roll both back together. Such a load holds its packs back, and sends them in parts that it ends at once.
    pub is_interleaved: bool,
    /// The full packs of the next part.
    held: Vec<(TabletId, Pack)>,
}

/// Packs that are not answered yet.
#[derive(Default)]
pub struct InFlight {
    packs: Cell<usize>,
    bytes: Cell<usize>,
    failure: RefCell<Option<Error>>,
    answered: Signal,
}

impl Loader {
    /// An empty load that routes keys by `catalog`. For `tables` see [`Transaction::table_use`].
    pub fn new(catalog: Arc<Catalog>, tables: Vec<TableUse>) -> Loader {
        Loader {
            catalog,
            tables,
            packs: BTreeMap::new(),
            full: Vec::new(),
            flight: Rc::default(),
            ignores_snapshot: false,
            is_interleaved: false,
            held: Vec::new(),
        }
    }

    /// Takes a write, of a row of the statement's input (0 if nobody asks).
    pub fn push_write(&mut self, write: &Write, row: u64) -> Result<()> {
        if write.kind == WriteKind::Lock {
            return Err(Error::internal("a bulk load takes no row locks"));
        }
        let tablet = route(&self.catalog, &write.key)?;
        self.push(tablet, |pack| pack.push_write(write, row));
        Ok(())
    }

    /// Adds to a tablet's pack.
    #[inline]
    pub fn push(&mut self, tablet: TabletId, add: impl FnOnce(&mut Pack)) {
        let pack = self.packs.entry(tablet).or_insert_with(new_pack);
        let had_room = pack.bytes() < LOAD_PACK_BYTES;
        add(pack);
        if had_room && pack.bytes() >= LOAD_PACK_BYTES {
            self.full.push(tablet);
        }
    }

    /// Whether it has taken no write.
    pub fn is_empty(&self) -> bool {
        self.packs.is_empty()
    }

    /// Whether there is a pack to be sent before more is taken.
    pub fn is_full(&self) -> bool {
        !self.full.is_empty()
    }

    /// The packs in flight, for [`InFlight::abort`].
    pub fn flight(&self) -> Rc<InFlight> {
        self.flight.clone()
    }

    /// Sends the packs that are full.
    pub async fn send_full(&mut self, transaction: &mut Transaction, lock_timeout: Option<Duration>) -> Result<()> {
        while let Some(tablet) = self.full.pop() {
            self.held.extend(self.packs.insert(tablet, new_pack()).map(|pack| (tablet, pack)));
        }
        if !self.is_interleaved {
            self.send_held(transaction, lock_timeout).await
        } else if self.held.iter().map(|(_, pack)| pack.bytes()).sum::<usize>() >= PART_BYTES {
            boxed(self.finish(transaction, lock_timeout)).await
        } else {
            Ok(())
        }
    }

    async fn send_held(&mut self, transaction: &mut Transaction, lock_timeout: Option<Duration>) -> Result<()> {
        for (tablet, pack) in std::mem::take(&mut self.held) {
            self.flight.at_most(LOAD_PACKS_MAX - 1).await?;
            self.launch(transaction, tablet, pack, LoadStep::More, lock_timeout);
        }
        Ok(())
    }

    /// Sends what is left, and waits until the tablets have checked and kept all of it.
    pub async fn finish(&mut self, transaction: &mut Transaction, lock_timeout: Option<Duration>) -> Result<()> {
        if self.is_interleaved {
            // The last number may be that of a nested statement which was rolled back.
            transaction.begin_statement();
            self.send_held(transaction, lock_timeout).await?;
        }
        self.flight.at_most(0).await?;
        let mut rest = std::mem::take(&mut self.packs);
        let tablets: Vec<TabletId> = rest.keys().copied().collect();
        if tablets.len() > 1 {
            for (tablet, pack) in std::mem::take(&mut rest) {
                self.launch(transaction, tablet, pack, LoadStep::Ready, lock_timeout);
            }
            self.flight.at_most(0).await?;
        }
        for tablet in tablets {
            self.launch(transaction, tablet, rest.remove(&tablet).unwrap_or_default(), LoadStep::Keep, lock_timeout);
            self.flight.at_most(0).await?;
        }
        Ok(())
    }

    fn launch(
        &self,
        transaction: &mut Transaction,
        tablet: TabletId,
        writes: Pack,
        step: LoadStep,
        lock_timeout: Option<Duration>,
    ) {
        let (snapshot, statement) = (transaction.view().snapshot, transaction.statement);
        let snapshot = if self.ignores_snapshot { Timestamp::MAX } else { snapshot };
        transaction.participants.insert(tablet);
        let (tables, bytes) = (transaction.written_tables(self.tables.clone()), writes.bytes());
        let call = calls::Load {
            transaction: transaction.id,
            snapshot,
            statement,
            writes,
            tables,
            step,
            lock_timeout,
            expected: Expected::Nothing,
        };
        let (router, flight) = (transaction.kv.router().clone(), self.flight.clone());
        flight.packs.set(flight.packs.get() + 1);
        flight.bytes.set(flight.bytes.get() + bytes);
        let sending = async move {
            let answer = router.call(tablet, call).await;
            flight.packs.set(flight.packs.get() - 1);
            flight.bytes.set(flight.bytes.get() - bytes);
            if let Err(error) = answer {
                flight.failure.borrow_mut().get_or_insert(error);
            }
            flight.answered.set();
        };
        transaction.kv.router().env().spawn(TaskClass::Load, sending).detach();
    }
}

fn new_pack() -> Pack {
    Pack::with_capacity(LOAD_PACK_BYTES + LAST_WRITE_BYTES)
}

impl InFlight {
    /// Discards the running statement, whose load has failed. Once [`Transaction::undoing`] is finished, none of its packs arrives.
    pub fn abort(self: Rc<Self>, transaction: &mut Transaction) {
        // This also ends the packs' waits for locks.
        transaction.release_in_task(vec![transaction.statement]);
        // The load has failed for another reason already.
        let answered = async move { drop(self.at_most(0).await) };
        transaction.undoing.push(transaction.kv.router().env(), boxed(answered));
    }

    /// Waits until at most `packs` are unanswered, or fewer if long rows have made them large; fails if one has failed.
    async fn at_most(&self, packs: usize) -> Result<()> {
        while self.packs.get() > packs || self.bytes.get() > 2 * packs * LOAD_PACK_BYTES {
            self.answered.wait().await;
        }
        match self.failure.borrow_mut().take() {
            None => Ok(()),
            Some(error) => Err(error),
        }
    }
}
