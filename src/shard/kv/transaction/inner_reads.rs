//! The reads that a query starts while it runs: those of lookup joins, correlated subqueries and exchanges. The query does not have
//! its transaction at hand then, so the two share a list.

use super::Recorder;
use crate::{base::ids::TabletId, rpc::Reread};
use std::{cell::RefCell, rc::Rc, sync::Arc};

/// The most reads of one query that are remembered for moving the snapshot.
const READS_MAX: usize = 64;

type Reads = Vec<(TabletId, Reread)>;

/// Puts a scan in the place of a recorded one. False if that is not among the reads of the tablet.
pub(super) fn replace_shorter(reads: &mut Reads, tablet: TabletId, shorter: Option<&Reread>, read: &Reread) -> bool {
    let Some(Reread::Scans { plan: shorter, .. }) = shorter else { return false };
    let is_shorter = |known: &Reread| matches!(known, Reread::Scans { plan, .. } if Arc::ptr_eq(plan, shorter));
    let known = reads.iter_mut().rfind(|(on, known)| *on == tablet && is_shorter(known));
    known.map(|(_, known)| known.clone_from(read)).is_some()
}

/// Records the inner reads of one query. Clones share the record.
#[derive(Clone)]
pub struct InnerReads {
    /// `None` if they are too many, or if one cannot be repeated.
    list: Rc<RefCell<Option<Reads>>>,
    recorder: Recorder,
}

impl InnerReads {
    pub(super) fn new(recorder: Recorder) -> InnerReads {
        InnerReads { list: Rc::new(RefCell::new(Some(Vec::new()))), recorder }
    }

    /// Whether further reads matter to the transaction.
    pub fn is_recording(&self) -> bool {
        self.recorder.is_recording() || self.list.borrow().is_some()
    }

    /// Records a read on a tablet.
    pub fn add(&self, tablet: TabletId, read: Reread) {
        self.widen(tablet, None, read);
    }

    /// The same for a scan that begins with the rows of a `shorter` one, which then need not be repeated.
    pub fn widen(&self, tablet: TabletId, shorter: Option<&Reread>, read: Reread) {
        self.recorder.widen(tablet, shorter, &read);
        let mut list = self.list.borrow_mut();
        if list.as_mut().is_some_and(|reads| replace_shorter(reads, tablet, shorter, &read)) {
            return;
        }
        match list.as_mut().filter(|reads| reads.len() < READS_MAX) {
            Some(reads) => reads.push((tablet, read)),
            None => *list = None,
        }
    }

    /// For a read that cannot be repeated. See [`Recorder::give_up`].
    pub fn give_up(&self) {
        self.recorder.give_up();
        *self.list.borrow_mut() = None;
    }

    /// Whether the query has ended, and all its reads are remembered.
    pub(super) fn is_complete(&self) -> bool {
        Rc::strong_count(&self.list) == 1 && self.list.borrow().is_some()
    }

    /// How many reads are remembered.
    pub(super) fn count(&self) -> usize {
        self.list.borrow().as_ref().map_or(0, Vec::len)
    }

    pub(super) fn append_to(&self, reads: &mut Reads) {
        reads.extend(self.list.borrow().iter().flatten().cloned());
    }
}
