//! Horizons of single storages that are later than the tree's, because its oldest readers never read these storages.
//!
//! The manifest records only the tree's horizon. So the transaction layer gives a later one only if no reader below it can
//! return, and [`LaterHorizons::applied`] is a second line of defence.

use crate::base::{ids::StorageId, key, time::Timestamp};
use std::{cell::RefCell, collections::BTreeMap, fmt, rc::Rc};

/// The later horizons at one moment. A storage without one has [`Timestamp::MIN`].
#[derive(Clone, Default)]
pub struct ByStorage(Option<Rc<dyn Fn(StorageId) -> Timestamp>>);

impl ByStorage {
    /// `horizon` must always give the same for a storage.
    pub fn new(horizon: impl Fn(StorageId) -> Timestamp + 'static) -> ByStorage {
        ByStorage(Some(Rc::new(horizon)))
    }

    /// Whether certainly no storage has one.
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    /// That of a storage.
    pub fn of(&self, storage: StorageId) -> Timestamp {
        self.0.as_ref().map_or(Timestamp::MIN, |horizon| horizon(storage))
    }

    /// That of a user key's storage.
    pub fn of_key(&self, key: &[u8]) -> Timestamp {
        key::split(key).map_or(Timestamp::MIN, |(storage, ..)| self.of(storage))
    }
}

impl fmt::Debug for ByStorage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ByStorage").finish_non_exhaustive()
    }
}

type Source = Box<dyn Fn() -> ByStorage>;

/// Where a tree gets its later horizons, and which it has used.
#[derive(Default)]
pub struct LaterHorizons {
    source: RefCell<Option<Source>>,
    applied: Rc<RefCell<BTreeMap<StorageId, Timestamp>>>,
}

impl LaterHorizons {
    /// The tree calls `source` when it plans or begins a flush or a compaction.
    pub fn set_source(&self, source: impl Fn() -> ByStorage + 'static) {
        self.source.replace(Some(Box::new(source)));
    }

    /// The current ones.
    pub fn now(&self) -> ByStorage {
        self.source.borrow().as_ref().map(|source| source()).unwrap_or_default()
    }

    /// The same for work that removes versions: each horizon that it asks for counts as applied.
    pub(super) fn for_removal(&self) -> ByStorage {
        let (now, applied) = (self.now(), self.applied.clone());
        if now.is_empty() {
            return now;
        }
        ByStorage::new(move |storage| {
            let horizon = now.of(storage);
            if horizon > Timestamp::MIN {
                applied.borrow_mut().entry(storage).and_modify(|it| *it = horizon.max(*it)).or_insert(horizon);
            }
            horizon
        })
    }

    /// The latest horizon by which versions in a user key's storage were removed since the tree was opened.
    #[inline]
    pub fn applied(&self, key: &[u8]) -> Timestamp {
        if self.applied.borrow().is_empty() { Timestamp::MIN } else { self.find_applied(key) }
    }

    #[cold]
    fn find_applied(&self, key: &[u8]) -> Timestamp {
        key::split(key).and_then(|(storage, ..)| self.applied.borrow().get(&storage).copied()).unwrap_or(Timestamp::MIN)
    }

    /// Forgets those that the tree's horizon has reached.
    pub fn forget_until(&self, horizon: Timestamp) {
        self.applied.borrow_mut().retain(|_, applied| *applied > horizon);
    }
}

impl fmt::Debug for LaterHorizons {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LaterHorizons").field("applied", &self.applied).finish_non_exhaustive()
    }
}
