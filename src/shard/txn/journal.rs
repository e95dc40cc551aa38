//! Where the records of transactions go: the core's own log, or one that several nodes keep together.
//!
//! Both give a record a position and tell when it is there to stay. In the core's log that is when the device has it; in a
//! replicated one when a majority of replicas has. A replicated journal takes records as long as its replica leads. Whoever waits
//! then may still hear the truth, for the replica soon follows another leader and sees which records came to stay.
//!
//! What it does not do: replicate. Whoever drives the group proposes what [`Replicated`] is given, and tells it how far the
//! group has come.

use crate::{
    base::{ids::StorageId, key, limits, sqlstate::SqlState},
    catalog::SYSTEM_STORAGE,
    env::signal::Signal,
    error::{Effect, Error, Result},
    storage::log::{Log, LogPosition, Waiters},
    storage::reserve::{DiskReserve, ReserveUse},
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    rc::Rc,
};

/// The last byte of a key of a change journal that has logical messages.
pub const HAS_MESSAGES: u8 = 1;

/// A change journal must not keep DELETE and TRUNCATE from freeing space. But its messages are new data, like rows.
fn may_use_reserve(key: &[u8]) -> bool {
    key::split(key).is_some_and(|(storage, ..)| {
        storage == SYSTEM_STORAGE || storage == StorageId::JOURNAL && key.last() != Some(&HAS_MESSAGES)
    })
}

/// See the module. Cheap to clone.
#[derive(Clone)]
pub enum Journal {
    Own(Log),
    Replicated(Rc<Replicated>),
}

impl Journal {
    /// Appends a record and gives its position. Neither waits nor makes it durable.
    pub fn append(&self, record: &[u8]) -> Result<LogPosition> {
        match self {
            Journal::Own(log) => log.append(&[record]),
            Journal::Replicated(replicated) => {
                let position = replicated.append(record)?;
                replicated.group.hurry();
                Ok(position)
            }
        }
    }

    /// The same for a record that nobody waits for, though it is soon to be on its way.
    pub fn append_soon(&self, record: &[u8]) -> Result<LogPosition> {
        match self {
            Journal::Own(log) => log.append_soon(&[record]),
            Journal::Replicated(_) => self.append(record),
        }
    }

    /// The same for a record that nobody waits for: it goes with the next one that somebody does wait for.
    pub fn append_without_hurry(&self, record: &[u8]) -> Result<LogPosition> {
        match self {
            Journal::Own(log) => log.append_without_hurry(&[record]),
            Journal::Replicated(replicated) => replicated.append(record),
        }
    }

    /// Has everything appended so far written.
    pub fn write_out(&self) {
        match self {
            Journal::Own(log) => log.write_out(),
            Journal::Replicated(replicated) => replicated.group.hurry(),
        }
    }

    /// Resolves when everything up to `position` is there to stay.
    pub async fn durable(&self, position: LogPosition) -> Result<()> {
        match self {
            Journal::Own(log) => log.durable(position).await,
            Journal::Replicated(replicated) => replicated.durable(position).await,
        }
    }

    /// Position of the last record appended.
    pub fn end(&self) -> LogPosition {
        match self {
            Journal::Own(log) => log.end(),
            Journal::Replicated(replicated) => LogPosition(replicated.end.get()),
        }
    }

    /// Position up to which everything is there to stay.
    pub fn durable_end(&self) -> LogPosition {
        match self {
            Journal::Own(log) => log.durable_end(),
            Journal::Replicated(replicated) => LogPosition(replicated.kept.get()),
        }
    }

    /// Waits while too much is appended and not yet there to stay.
    pub async fn room(&self) {
        match self {
            Journal::Own(log) => log.room().await,
            Journal::Replicated(replicated) => replicated.room().await,
        }
    }

    /// A replicated journal that takes nothing.
    pub(super) fn closed(end: LogPosition) -> Journal {
        struct Closed;
        impl Group for Closed {
            fn propose(&self, _record: Vec<u8>) -> Result<u64> {
                Err(leads_no_more())
            }

            fn hurry(&self) {}
        }
        Journal::Replicated(Replicated::new(end.0, Box::new(Closed)))
    }

    /// See [`Group::check_followers`].
    #[inline]
    pub fn check_followers(&self) -> Result<()> {
        if let Journal::Replicated(replicated) = self { replicated.group.check_followers() } else { Ok(()) }
    }

    /// Fails with 53100 if the writes would take space that is reserved.
    #[cold]
    pub(super) fn check_reserve<'w>(
        &self,
        reserve: &DiskReserve,
        writes: impl Iterator<Item = (&'w [u8], Option<&'w [u8]>)>,
    ) -> Result<()> {
        let rows = writes.filter(|(key, _)| !may_use_reserve(key));
        let limits = rows.map(|(_, value)| if value.is_some() { ReserveUse::Reached } else { ReserveUse::HalfUsed });
        match (limits.min(), self) {
            (None, _) => Ok(()),
            (Some(from), Journal::Replicated(replicated)) => replicated.group.check_reserve(from),
            (Some(from), _) => reserve.own_refusal(from).map_or(Ok(()), Err),
        }
    }

    /// See [`Group::acknowledgement`].
    #[inline]
    pub fn acknowledgement(&self, position: LogPosition) -> Option<Acknowledgement> {
        if let Journal::Replicated(replicated) = self { replicated.group.acknowledgement(position.0) } else { None }
    }

    /// Whether replicas follow what is written here.
    pub fn is_replicated(&self) -> bool {
        matches!(self, Journal::Replicated(_))
    }
}

/// The group of replicas, as the journal of the one that leads sees it.
pub trait Group {
    /// Takes a record and gives its index. Neither sends nor writes it at once.
    fn propose(&self, record: Vec<u8>) -> Result<u64>;
    /// Has everything proposed so far sent and written.
    fn hurry(&self);
    /// Fails if it is known that too few followers would confirm a commit.
    fn check_followers(&self) -> Result<()> {
        Ok(())
    }
    /// Fails if too many replicas have used so much of their disk reserves.
    fn check_reserve(&self, _from: ReserveUse) -> Result<()> {
        Ok(())
    }
    /// What a commit that is already visible still has to wait for before it is acknowledged.
    fn acknowledgement(&self, _index: u64) -> Option<Acknowledgement> {
        None
    }
}

/// A wait for followers.
pub type Acknowledgement = std::pin::Pin<Box<dyn Future<Output = Result<()>>>>;

/// The journal of a replica that leads.
pub struct Replicated {
    group: Box<dyn Group>,
    /// Index of the last record.
    end: Cell<u64>,
    /// Index up to which a majority has all.
    kept: Cell<u64>,
    /// Index and bytes of records that are not there to stay yet, and their sum.
    under_way: RefCell<VecDeque<(u64, usize)>>,
    under_way_bytes: Cell<usize>,
    waiters: Waiters,
    progress: Signal,
    /// Nothing is taken any more.
    closed: Cell<bool>,
    /// What is not there to stay by now never will be.
    lost: Cell<bool>,
}

impl Replicated {
    /// The journal of a replica that began to lead when everything up to index `kept` was there to stay, and applied.
    pub fn new(kept: u64, group: Box<dyn Group>) -> Rc<Replicated> {
        Rc::new(Replicated {
            group,
            end: Cell::new(kept),
            kept: Cell::new(kept),
            under_way: RefCell::default(),
            under_way_bytes: Cell::new(0),
            waiters: Waiters::default(),
            progress: Signal::new(),
            closed: Cell::new(false),
            lost: Cell::new(false),
        })
    }

    /// A majority has everything up to `index`.
    pub fn keep(&self, index: u64) {
        if index <= self.kept.get() {
            return;
        }
        self.kept.set(index);
        let mut under_way = self.under_way.borrow_mut();
        while let Some((_, bytes)) = under_way.pop_front_if(|(record, _)| *record <= index) {
            self.under_way_bytes.set(self.under_way_bytes.get() - bytes);
        }
        self.waiters.wake(index);
        self.progress.set();
    }

    /// The replica leads no more: nothing is taken from now on. Who waits goes on waiting: call [`Replicated::end`] or
    /// [`Replicated::lose`] in the end.
    pub fn close(&self) {
        self.closed.set(true);
        self.progress.set();
    }

    /// Who still waits hears that the end of its record is not known.
    pub fn end(&self) {
        self.close();
        self.waiters.end();
    }

    /// Others have taken the places of the records that are left: who waits hears that nothing was done.
    pub fn lose(&self) {
        self.lost.set(true);
        self.end();
    }

    fn append(&self, record: &[u8]) -> Result<LogPosition> {
        if self.closed.get() {
            return Err(leads_no_more());
        }
        let index = self.group.propose(record.to_vec())?;
        debug_assert!(index > self.end.get(), "indexes only grow");
        self.end.set(index);
        self.under_way.borrow_mut().push_back((index, record.len()));
        self.under_way_bytes.set(self.under_way_bytes.get() + record.len());
        Ok(LogPosition(index))
    }

    async fn durable(&self, position: LogPosition) -> Result<()> {
        let waited = self.waiters.wait(position.0, &self.kept).await;
        waited.map_err(|_| leads_no_more().with_effect(if self.lost.get() { Effect::NotDone } else { Effect::Unknown }))
    }

    async fn room(&self) {
        let is_full = || {
            self.under_way_bytes.get() > limits::JOURNAL_BYTES_MAX
                || self.under_way.borrow().len() > limits::JOURNAL_RECORDS_MAX
        };
        while is_full() && !self.closed.get() {
            self.progress.wait().await;
        }
    }
}

/// The partition is led elsewhere by now (57P03).
pub(super) fn leads_no_more() -> Error {
    let error = Error::new(SqlState::CANNOT_CONNECT_NOW, "the tablet is led by another replica now");
    error.with_hint("Run the transaction again.")
}
