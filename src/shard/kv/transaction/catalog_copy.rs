//! A transaction's copy of the catalog, and how it follows the commits of other transactions.
//!
//! Every move to a newer version compares the footprints of both changes, so the copy is right even if its locks were lost with a
//! leader. The locks (`catalog_locks.rs`) only turn such conflicts into waits.

use crate::{
    base::sqlstate::SqlState,
    catalog::{Catalog, Footprint, IdSlot, rebase},
    error::{Error, Result},
    kv::Kv,
    txn::{Broken, Snapshot},
};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// A transaction's change of the catalog.
#[derive(Clone)]
pub struct CatalogChange {
    /// The committed catalog that it lies on.
    pub base: Arc<Catalog>,
    /// The catalog as the transaction sees it. The commit leaves out the temporary objects of its session.
    pub current: Arc<Catalog>,
    /// It has held the commit lock from its beginning.
    pub(super) is_exclusive: bool,
    /// Taken under the commit lock, before `base` was read: a later write of the catalog's header is a conflict.
    pub(super) read_at: Option<Snapshot>,
    /// The slot that it draws ids from, unless it is exclusive or draws none.
    pub(super) slot: Option<IdSlot>,
    /// While a DDL statement runs, `base` stays. This has `current` as the statement found it, and keeps the rows of dropped tables.
    pub(super) pin: Option<(Arc<Catalog>, Snapshot)>,
    /// How many object locks it has asked for.
    pub(super) locks: usize,
    /// Why it cannot move to a newer version, and so cannot commit.
    conflict: Option<Error>,
    /// The rule that a control leaves out.
    pub(super) broken: Option<Broken>,
}

impl CatalogChange {
    /// One that has changed nothing yet. With `read_at` it is exclusive.
    pub(super) fn new(base: Arc<Catalog>, read_at: Option<Snapshot>) -> CatalogChange {
        let (current, is_exclusive) = (base.clone(), read_at.is_some());
        CatalogChange {
            base,
            current,
            is_exclusive,
            read_at,
            slot: None,
            pin: None,
            locks: 0,
            conflict: None,
            broken: None,
        }
    }

    /// Whether `base` stays the same for now, whatever other transactions commit.
    pub fn is_fixed(&self) -> bool {
        self.pin.is_some() || self.read_at.is_some()
    }

    /// The copy as the running DDL statement found it.
    pub fn pinned(&self) -> Option<&Arc<Catalog>> {
        self.pin.as_ref().map(|(catalog, _)| catalog)
    }

    /// Fails if it cannot commit: with 40001 after a conflict, and with 54000 if its slot has no ids left.
    pub fn check(&self) -> Result<()> {
        let header = self.current.header();
        match (&self.conflict, self.slot) {
            (Some(conflict), _) => Err(conflict.clone()),
            (None, Some(slot)) => header.check_room(slot),
            (None, None) if header.agrees_on(self.base.header(), 0) => Ok(()),
            (None, None) if self.is_exclusive => header.check_room(0),
            (None, None) => Err(Error::internal("a schema change has drawn ids without a slot")),
        }
    }

    pub(super) fn use_slot(&mut self, slot: IdSlot) {
        self.slot = Some(slot);
        let slot = if Broken::SharesIdSlot.is_selected(self.broken) { 0 } else { slot };
        Arc::make_mut(&mut self.current).draw_from(slot);
    }

    /// Moves it onto a committed catalog, if that is newer. False after a conflict, which leaves it as it was.
    pub(super) fn try_rebase(&mut self, newer: &Arc<Catalog>) -> Result<bool> {
        let base = &self.base;
        if newer.version() <= base.version() {
            return Ok(true);
        }
        if self.slot.is_some_and(|slot| !newer.header().leaves_slot(base.header(), slot))
            || !Broken::IgnoresFootprints.is_selected(self.broken)
                && Footprint::between(base, &self.current, base).conflicts_with(&Footprint::between(base, newer, base))
        {
            return Ok(false);
        }
        self.current = Arc::new(rebase(base, &self.current, newer)?);
        self.base = newer.clone();
        Ok(true)
    }

    /// The same, but a conflict is kept for [`CatalogChange::check`].
    fn follow(&mut self, newer: &Arc<Catalog>) {
        match self.try_rebase(newer) {
            Ok(true) => {}
            Ok(false) => self.conflict = Some(concurrent_change()),
            Err(error) => self.conflict = Some(error),
        }
    }

    /// Returns to an earlier state of itself. The ids that it has drawn since stay drawn.
    pub(super) fn return_to(&mut self, saved: &CatalogChange) {
        let undone = std::mem::replace(self, saved.clone());
        self.follow(&undone.base);
        if let Some(current) = self.current.with_counters_of(&undone.current).filter(|_| self.conflict.is_none()) {
            self.current = Arc::new(current);
        }
        if let Some(slot) = undone.slot.filter(|_| self.slot.is_none()) {
            self.use_slot(slot);
        }
    }

    /// A change that only issues the ids which this one has drawn; `None` if there are none.
    pub(super) fn only_counters(self) -> Option<CatalogChange> {
        let current = Arc::new(self.base.with_counters_of(&self.current)?);
        Some(CatalogChange { current, pin: None, conflict: None, ..self })
    }
}

/// The error of a change whose objects another transaction has changed first.
pub fn concurrent_change() -> Error {
    Error::new(SqlState::SERIALIZATION_FAILURE, "could not serialize access due to a concurrent schema change")
        .with_hint("Run the transaction again.")
}

/// Holds a change, and keeps it on this core's newest catalog. So its transaction sees new tables and revoked privileges when all
/// other sessions do.
pub(super) struct CatalogCopy(RefCell<Rc<CatalogChange>>);

impl CatalogCopy {
    pub fn new(change: CatalogChange) -> CatalogCopy {
        CatalogCopy(RefCell::new(Rc::new(change)))
    }

    pub fn get(&self, kv: &Kv) -> Rc<CatalogChange> {
        let mut change = self.0.borrow_mut();
        if !change.is_fixed() && change.conflict.is_none() && change.base.version() < kv.router().catalog_version() {
            Rc::make_mut(&mut change).follow(&kv.router().catalog());
        }
        change.clone()
    }

    /// The change as it was last seen.
    pub fn get_mut(&mut self) -> &mut CatalogChange {
        Rc::make_mut(self.0.get_mut())
    }

    pub fn into_inner(self) -> CatalogChange {
        Rc::unwrap_or_clone(self.0.into_inner())
    }
}
