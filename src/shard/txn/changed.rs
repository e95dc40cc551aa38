//! How many rows were written since somebody last asked, by storage: the planner's live figures come from here.
//!
//! A transaction's writes are counted as they are made and added up when it commits or prepares; what a savepoint takes
//! back is not subtracted. So the figures are about right, and cost next to nothing.

use super::Transactions;
use crate::{
    base::{
        hash::HashMap,
        ids::{IndexId, StorageId, TransactionId},
        key,
        pack::Pack,
        write::WriteKind,
    },
    catalog::Catalog,
    env::signal::Signal,
};
use std::{
    cell::{Cell, RefCell},
    mem,
    rc::Rc,
    sync::Arc,
};

/// [`Changed::add_batch`] ignores fewer rows, so that short statements pay nothing.
const BATCH_ROWS_MIN: u64 = 50;

/// Rows written in one storage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub inserted: u64,
    pub updated: u64,
    pub deleted: u64,
}

impl Counts {
    /// Adds what was counted elsewhere.
    pub fn add(&mut self, other: Counts) {
        self.inserted += other.inserted;
        self.updated += other.updated;
        self.deleted += other.deleted;
    }

    /// What came after `before`.
    pub fn since(self, before: Counts) -> Counts {
        Counts {
            inserted: self.inserted.saturating_sub(before.inserted),
            updated: self.updated.saturating_sub(before.updated),
            deleted: self.deleted.saturating_sub(before.deleted),
        }
    }

    /// All of them.
    pub fn all(self) -> u64 {
        self.inserted + self.updated + self.deleted
    }
}

/// What one transaction has written here, by storage; nearly always one.
#[derive(Default)]
pub struct Written {
    pub(super) deleted: super::deletions::Deleted,
    first: Option<(StorageId, Counts)>,
    others: Vec<(StorageId, Counts)>,
    /// What it wrote before it sampled these storages.
    sampled: Vec<(StorageId, Counts)>,
}

impl Written {
    /// A write was accepted.
    pub fn count(&mut self, key: &[u8], kind: &WriteKind) {
        let Some((storage, IndexId::PRIMARY, ..)) = key::split(key) else { return };
        let counts = self.of(storage);
        match kind {
            WriteKind::Insert(_) => counts.inserted += 1,
            WriteKind::Put(_) => counts.updated += 1,
            WriteKind::Delete => {
                counts.deleted += 1;
                self.deleted.add(key);
            }
            WriteKind::Lock => {}
        }
    }

    /// The writes of a bulk load were accepted.
    pub(super) fn count_pack(&mut self, pack: &Pack) {
        for entry in pack.iter() {
            let Some((storage, IndexId::PRIMARY, ..)) = key::split(entry.key) else { continue };
            let counts = self.of(storage);
            match entry.value {
                None => {
                    counts.deleted += 1;
                    self.deleted.add(entry.key);
                }
                Some(_) if entry.insert => counts.inserted += 1,
                Some(_) => counts.updated += 1,
            }
        }
    }

    fn note_sample(&mut self, storage: StorageId) {
        let counts = mem::take(self.of(storage));
        match self.sampled.iter_mut().find(|(known, _)| *known == storage) {
            Some((_, earlier)) => earlier.add(counts),
            None => self.sampled.push((storage, counts)),
        }
    }

    #[inline]
    fn of(&mut self, storage: StorageId) -> &mut Counts {
        let first = self.first.get_or_insert((storage, Counts::default()));
        match self.others.iter().position(|(known, _)| *known == storage) {
            _ if first.0 == storage => &mut first.1,
            Some(place) => &mut self.others[place].1,
            None => {
                self.others.push((storage, Counts::default()));
                let last = self.others.len() - 1;
                &mut self.others[last].1
            }
        }
    }
}

/// What was written in one storage, and has not been passed on.
#[derive(Default)]
struct Entry {
    for_views: Counts,
    for_planner: Counts,
    /// Also for the planner, unless the table gets new statistics first: those include these rows.
    sampled: Counts,
    /// The version of the statistics that do not include `sampled`.
    statistics: Option<u64>,
}

impl Entry {
    /// Forgets the sampled rows if their statistics have arrived. Those of a temporary table never reach the core's catalog.
    fn settle(&mut self, catalog: &Catalog, storage: StorageId) {
        let current =
            catalog.table_of_storage(storage).and_then(|table| catalog.statistics(table)).map(|it| it.version);
        if current != self.statistics || storage.is_temporary() {
            (self.sampled, self.statistics) = (Counts::default(), current);
        }
    }

    fn is_empty(&self) -> bool {
        self.for_views.all() + self.for_planner.all() + self.sampled.all() == 0
    }
}

/// The counts of all tablets of a core.
#[derive(Default)]
pub struct Changed {
    entries: RefCell<HashMap<StorageId, Entry>>,
    catalog: Rc<RefCell<Arc<Catalog>>>,
    /// Rows were counted since the last report to the planner.
    has_news: Cell<bool>,
    first: Signal,
}

impl Changed {
    pub(super) fn new(catalog: Rc<RefCell<Arc<Catalog>>>) -> Changed {
        Changed { catalog, ..Changed::default() }
    }

    /// Adds what a transaction has written.
    pub(super) fn add(&self, written: &Written) {
        if written.first.is_none() {
            return;
        }
        self.note_news();
        let mut entries = self.entries.borrow_mut();
        for (storage, counts) in written.first.iter().chain(&written.others) {
            let entry = entries.entry(*storage).or_default();
            entry.for_views.add(*counts);
            entry.for_planner.add(*counts);
        }
        for (storage, counts) in &written.sampled {
            let entry = entries.entry(*storage).or_default();
            entry.settle(&self.catalog.borrow(), *storage);
            entry.for_views.add(*counts);
            entry.sampled.add(*counts);
        }
    }

    /// Adds a batch that a coordinator has counted because tablets cannot: of a restore, or of a multi-leader table.
    pub fn add_batch(&self, storage: StorageId, counts: Counts) {
        if counts.all() < BATCH_ROWS_MIN {
            return;
        }
        self.note_news();
        let mut entries = self.entries.borrow_mut();
        let entry = entries.entry(storage).or_default();
        entry.settle(&self.catalog.borrow(), storage);
        // ANALYZE need not read on this core, and a backup may bring its own statistics.
        entry.sampled.add(counts);
    }

    /// Notes that a sample sees all rows that were counted so far, also those of its own transaction.
    pub(crate) fn note_sample(tablet: &Transactions, reader: Option<TransactionId>, storage: StorageId) {
        let (changed, mut state) = (tablet.changed(), tablet.0.state.borrow_mut());
        if let Some(open) = reader.and_then(|reader| state.open.get_mut(&reader)) {
            open.written.note_sample(storage);
        }
        if let Some(entry) = changed.entries.borrow_mut().get_mut(&storage) {
            entry.settle(&changed.catalog.borrow(), storage);
            entry.sampled.add(mem::take(&mut entry.for_planner));
        }
    }

    fn note_news(&self) {
        if !self.has_news.replace(true) {
            self.first.set();
        }
    }

    /// Waits until something was counted since the last [`Changed::take_for_planner`].
    pub async fn wait(&self) {
        while !self.has_news.get() {
            self.first.wait().await;
        }
    }

    /// What was counted since the last call, for the statistics views.
    pub fn take(&self) -> Vec<(StorageId, Counts)> {
        self.take_with(|_, entry| mem::take(&mut entry.for_views))
    }

    /// What the statistics do not include. Counts that are not `wanted` stay, and add up.
    pub(crate) fn take_for_planner(&self, wanted: impl Fn(StorageId, Counts) -> bool) -> Vec<(StorageId, Counts)> {
        self.has_news.set(false);
        let catalog = self.catalog.borrow().clone();
        self.take_with(|storage, entry| {
            entry.settle(&catalog, storage);
            let mut counts = entry.for_planner;
            counts.add(entry.sampled);
            let is_wanted = wanted(storage, counts);
            if is_wanted || storage.is_temporary() || catalog.is_gone(storage) {
                (entry.for_planner, entry.sampled) = (Counts::default(), Counts::default());
            }
            if is_wanted { counts } else { Counts::default() }
        })
    }

    fn take_with(&self, take: impl Fn(StorageId, &mut Entry) -> Counts) -> Vec<(StorageId, Counts)> {
        let mut taken = Vec::new();
        self.entries.borrow_mut().retain(|storage, entry| {
            taken.extend(Some((*storage, take(*storage, entry))).filter(|(_, counts)| counts.all() > 0));
            !entry.is_empty()
        });
        taken.sort_unstable_by_key(|(storage, _)| *storage);
        taken
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::PartitionId;

    #[test]
    fn rows_are_counted_and_entries_of_indexes_are_not() {
        let (changed, mut written) = (Changed::default(), Written::default());
        let key = |storage, index| key::prefix(StorageId(storage), IndexId(index), PartitionId(0)).to_vec();
        written.count(&key(101, 0), &WriteKind::Insert(Vec::new()));
        written.count(&key(101, 0), &WriteKind::Delete);
        written.count(&key(101, 1), &WriteKind::Insert(Vec::new()));
        written.count(&key(100, 0), &WriteKind::Put(Vec::new()));
        written.count(b"short", &WriteKind::Delete);
        assert!(changed.take().is_empty(), "not committed yet");
        changed.add(&written);
        let taken = changed.take();
        let both = Counts { inserted: 1, updated: 0, deleted: 1 };
        assert_eq!(taken, [(StorageId(100), Counts { updated: 1, ..Counts::default() }), (StorageId(101), both)]);
        assert!(changed.take().is_empty());
        assert_eq!(both.since(Counts { inserted: 1, ..Counts::default() }).all(), 1);
    }
}
