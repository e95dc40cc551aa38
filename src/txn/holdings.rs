//! Which partitions of SQL tables a tablet holds, and since when.
//!
//! Partitions go from one tablet to another while they are read and written (`coordinator/reshape.rs`). Who has an old picture
//! of the catalog, or an old snapshot with a new picture, would look for rows where they are not. So each tablet keeps a row
//! about itself beside its tables' rows, which changes in the same transaction as the catalog: it is replicated, versioned and
//! decided like any other. Whoever reads or writes is checked against it, and never against a catalog.
//!
//! ```text
//! a reader at snapshot S                   the partition was held at S
//! a writer that has seen all up to S       it has been held since S or longer, and is not closed: it waits for one that is
//! a courier                                it fills a partition that is not held, and nobody has taken its place
//! ```
//!
//! Invariants: what the row says is known here as soon as it is applied, and before whoever waits for its commit goes on; a
//! tablet without such a row holds what it began with.

use super::{
    Changes, Failure, ReadView, Transactions,
    failure::{conflict, moved, taken_over},
    gate::Gate,
    state::Open,
};
use crate::{
    base::{
        ids::{IndexId, PartitionId},
        key,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::{FIRST_USER_STORAGE, SYSTEM_STORAGE},
    error::{Error, Result},
    storage::lsm::{Lsm, View},
};
use serde::{Deserialize, Serialize};
use std::{cell::RefCell, rc::Rc};

/// In a stored row: the time at which it was committed itself.
const THEN: Timestamp = Timestamp(1);

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holdings {
    /// For each partition when it was held. Those that nobody can read any more are forgotten.
    terms: Vec<Term>,
    /// Held, but about to go: nobody may write to them.
    closed: Vec<PartitionId>,
    /// Not held, though rows of theirs may lie here.
    littered: Vec<PartitionId>,
    /// Who fills one of them.
    courier: Option<Courier>,
    /// When this was committed.
    since: Timestamp,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Term {
    partition: PartitionId,
    from: Timestamp,
    /// [`Timestamp::MAX`]: it still is.
    until: Timestamp,
}

/// Somebody who brings the rows of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Courier {
    /// Never given twice, so that nothing of an earlier one is taken that comes late.
    pub id: u64,
    pub partition: PartitionId,
}

/// What a writer may do to a partition.
enum Standing {
    Open,
    Closed,
    Elsewhere,
}

impl Holdings {
    /// What a tablet began with.
    pub fn founded(partitions: impl IntoIterator<Item = PartitionId>) -> Holdings {
        let term = |partition| Term { partition, from: Timestamp::MIN, until: Timestamp::MAX };
        Holdings { terms: partitions.into_iter().map(term).collect(), ..Holdings::default() }
    }

    /// What is held at a time, ascending.
    pub fn at(&self, snapshot: Timestamp) -> Vec<PartitionId> {
        let is_held = |term: &&Term| term.from <= snapshot && (term.until == Timestamp::MAX || snapshot < term.until);
        let mut held: Vec<PartitionId> = self.terms.iter().filter(is_held).map(|term| term.partition).collect();
        held.sort_unstable();
        held
    }

    /// Whether a partition is held now.
    pub fn holds(&self, partition: PartitionId) -> bool {
        self.current(partition).is_some()
    }

    /// Partitions that nobody may write to.
    pub fn closed(&self) -> &[PartitionId] {
        &self.closed
    }

    /// Partitions of which rows may lie here that nobody reads.
    pub fn littered(&self) -> &[PartitionId] {
        &self.littered
    }

    /// Those of them that nobody fills.
    pub fn abandoned(&self) -> Vec<PartitionId> {
        let filled = self.courier.map(|courier| courier.partition);
        self.littered.iter().copied().filter(|partition| Some(*partition) != filled).collect()
    }

    /// Who fills a partition.
    pub fn courier(&self) -> Option<Courier> {
        self.courier
    }

    /// Whether some partition may not be written to, or has come or gone.
    fn has_changed_since(&self, snapshot: Timestamp) -> bool {
        let has_gone = |term: &Term| term.until != Timestamp::MAX && term.until > snapshot;
        !self.closed.is_empty() || self.terms.iter().any(|term| term.from > snapshot || has_gone(term))
    }

    fn current(&self, partition: PartitionId) -> Option<&Term> {
        self.terms.iter().find(|term| term.partition == partition && term.until == Timestamp::MAX)
    }

    fn standing(&self, partition: PartitionId, snapshot: Timestamp) -> Standing {
        match self.current(partition) {
            Some(term) if term.from > snapshot => Standing::Elsewhere,
            Some(_) if self.closed.contains(&partition) => Standing::Closed,
            Some(_) => Standing::Open,
            None => Standing::Elsewhere,
        }
    }

    /// The partition may be written to no more, until [`Holdings::reopened`].
    pub fn closing(&self, partition: PartitionId) -> Holdings {
        let mut next = self.clone();
        next.closed.push(partition);
        next
    }

    /// All that is held may be written to.
    pub fn reopened(&self) -> Holdings {
        Holdings { closed: Vec::new(), ..self.clone() }
    }

    /// Somebody begins to fill a partition.
    pub fn expecting(&self, courier: Courier) -> Holdings {
        let mut next = self.cleaned(courier.partition);
        next.littered.push(courier.partition);
        next.courier = Some(courier);
        next
    }

    /// Nobody fills anything here.
    pub fn expecting_nobody(&self) -> Holdings {
        Holdings { courier: None, ..self.clone() }
    }

    /// From the commit on, a partition that was filled is held.
    pub fn taking(&self, partition: PartitionId) -> Holdings {
        let mut next = self.cleaned(partition).expecting_nobody();
        next.terms.push(Term { partition, from: THEN, until: Timestamp::MAX });
        next
    }

    /// From the commit on, a partition is held no more.
    pub fn giving(&self, partition: PartitionId) -> Holdings {
        let mut next = self.cleaned(partition);
        next.closed.retain(|closed| *closed != partition);
        next.littered.push(partition);
        let current = next.terms.iter_mut().filter(|term| term.partition == partition);
        current.filter(|term| term.until == Timestamp::MAX).for_each(|term| term.until = THEN);
        next
    }

    /// No row of the partition lies here.
    pub fn cleaned(&self, partition: PartitionId) -> Holdings {
        let mut next = self.clone();
        next.littered.retain(|littered| *littered != partition);
        next
    }

    /// Nobody reads at a time before `horizon` any more.
    pub fn forgetting(&self, horizon: Timestamp) -> Holdings {
        let mut next = self.clone();
        next.terms.retain(|term| term.until > horizon);
        next
    }

    /// The change of the tablet's row that makes this true.
    pub fn to_write(&self) -> Result<Write> {
        let row = rmp_serde::to_vec_named(self);
        let row = row.map_err(|cause| Error::internal("what a tablet holds cannot be encoded").with_cause(cause))?;
        Ok(Write { key: row_key(), kind: WriteKind::Put(row) })
    }

    fn from_row(row: &[u8], at: Timestamp) -> Result<Holdings> {
        let read = rmp_serde::from_slice(row);
        let mut holdings: Holdings =
            read.map_err(|cause| Error::corrupt(format!("what a tablet holds cannot be decoded: {cause}")))?;
        holdings.since = at;
        for term in &mut holdings.terms {
            for time in [&mut term.from, &mut term.until] {
                *time = if *time == THEN { at } else { *time };
            }
        }
        Ok(holdings)
    }
}

fn row_key() -> Vec<u8> {
    // Beside the catalog's rows, the promise of epochs and the topology, which only the system tablet has.
    key::prefix(SYSTEM_STORAGE, IndexId(3), PartitionId(0)).to_vec()
}

/// What is known of a tablet's row without reading it.
#[derive(Default)]
pub struct Held {
    key: Vec<u8>,
    current: RefCell<Option<Rc<Holdings>>>,
    /// Opens with the next change.
    changed: RefCell<Gate>,
}

impl Held {
    /// As a tree has it that was opened just now.
    pub async fn load(lsm: &Lsm) -> Result<Held> {
        let key = row_key();
        let row = lsm.get(&View::at(Timestamp::MAX), &key).await?;
        let holdings = row.map(|row| Holdings::from_row(&row, row.timestamp())).transpose()?;
        Ok(Held { key, current: RefCell::new(holdings.map(Rc::new)), changed: RefCell::default() })
    }

    /// Takes in what is applied to the tree.
    pub fn note<'a>(&self, mut writes: impl Iterator<Item = (&'a [u8], Option<&'a [u8]>)>, at: Timestamp) {
        let Some((_, Some(row))) = writes.find(|(key, _)| *key == self.key) else { return };
        if self.current.borrow().as_ref().is_some_and(|current| current.since > at) {
            return;
        }
        let holdings = Holdings::from_row(row, at).unwrap_or_else(|error| {
            tracing::error!(%error, "nothing of this tablet can be read or written");
            Holdings::default()
        });
        *self.current.borrow_mut() = Some(Rc::new(holdings));
        self.let_go();
    }

    /// Those who wait for a change look again.
    pub fn let_go(&self) {
        self.changed.take().open();
    }
}

/// The partition of a key, if it is one of SQL tables.
fn partition_of(key: &[u8]) -> Option<PartitionId> {
    key::split(key).filter(|(storage, ..)| *storage >= FIRST_USER_STORAGE).map(|(_, _, partition, _)| partition)
}

impl Transactions {
    /// What the tablet holds, if that has ever changed. Waits for a change that the view would see.
    pub async fn holdings(&self, view: &ReadView) -> Result<Option<Rc<Holdings>>, Failure> {
        self.admit_snapshot(view.snapshot)?;
        while let Some(gate) = self.commit_before(view, &self.0.retained.held.key) {
            gate.wait().await;
        }
        self.check_leads()?;
        Ok(self.0.retained.held.current.borrow().clone())
    }

    /// The same without waiting for anybody: it may be about to change.
    pub fn holdings_now(&self) -> Option<Rc<Holdings>> {
        self.0.retained.held.current.borrow().clone()
    }

    /// Fails unless the tablet held exactly these partitions at the view's time.
    pub async fn check_holds(&self, view: &ReadView, partitions: &[PartitionId]) -> Result<(), Failure> {
        self.check_own_writes(view)?;
        match self.holdings(view).await? {
            Some(holdings) if holdings.at(view.snapshot) != partitions => Err(moved()),
            _ => Ok(()),
        }
    }

    /// Fails if a key that was read, or found missing, belonged to another tablet at the view's time.
    pub async fn check_read(&self, view: &ReadView, keys: &[Vec<u8>]) -> Result<(), Failure> {
        self.check_own_writes(view)?;
        let Some(holdings) = self.holdings(view).await? else { return Ok(()) };
        let held = holdings.at(view.snapshot);
        let is_here = |partition| held.binary_search(&partition).is_ok();
        if keys.iter().filter_map(|key| partition_of(key)).all(is_here) { Ok(()) } else { Err(moved()) }
    }

    /// Fails if the reader may have written to a former leader: it would miss its own rows, and learn why only at its commit.
    fn check_own_writes(&self, view: &ReadView) -> Result<(), Failure> {
        match view.transaction {
            Some(transaction) if transaction.0 < self.0.led_from.0 => Err(taken_over()),
            _ => Ok(()),
        }
    }

    /// Whether a writer who has seen everything up to `snapshot` may write a key here; else what it has to wait for, or why not.
    pub(super) fn check_place(&self, key: &[u8], snapshot: Timestamp) -> Result<Option<Gate>, Failure> {
        let held = &self.0.retained.held;
        let (current, partition) = (held.current.borrow(), partition_of(key));
        let (Some(holdings), Some(partition)) = (&*current, partition) else { return Ok(None) };
        if self.0.options.write_anywhere {
            return Ok(None);
        }
        match holdings.standing(partition, snapshot) {
            Standing::Open => Ok(None),
            Standing::Closed => Ok(Some(held.changed.borrow().clone())),
            Standing::Elsewhere => Err(self.conflicts(moved())),
        }
    }

    /// Whether any of the writes has to wait until its partition is open.
    pub(super) fn is_closed(&self, snapshot: Timestamp, writes: &[Write]) -> Result<bool, Failure> {
        if self.0.retained.held.current.borrow().is_none() {
            return Ok(false);
        }
        for write in writes {
            if self.check_place(&write.key, snapshot)?.is_some() {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The same for all that a transaction has written, when it promises to commit. It may not wait then.
    pub(super) fn check_places(&self, open: &Open) -> Result<(), Failure> {
        let current = self.0.retained.held.current.borrow().clone();
        let Some(holdings) = current else { return Ok(()) };
        // Where spilled keys belong is not known any more.
        if !open.spilled.is_empty() && holdings.has_changed_since(open.first_snapshot) {
            return Err(self.conflicts(conflict()));
        }
        for key in open.buffer.keys() {
            if self.check_place(key, open.first_snapshot)?.is_some() {
                return Err(self.conflicts(conflict()));
            }
        }
        Ok(())
    }

    /// Takes rows of a partition that is not held yet, from who fills it.
    pub async fn fill(&self, courier: Courier, writes: Vec<Write>) -> Result<Timestamp, Failure> {
        self.commit_unheld(writes, |holdings| holdings.courier == Some(courier)).await
    }

    /// Removes rows of a partition that is not held, and that nobody fills.
    pub(super) async fn sweep(&self, partition: PartitionId, keys: Vec<Vec<u8>>) -> Result<Timestamp, Failure> {
        let writes = keys.into_iter().map(|key| Write { key, kind: WriteKind::Delete }).collect();
        let is_filled = |holdings: &Holdings| holdings.courier.is_some_and(|courier| courier.partition == partition);
        self.commit_unheld(writes, |holdings| !is_filled(holdings)).await
    }

    async fn commit_unheld(
        &self,
        writes: Vec<Write>,
        is_allowed: impl Fn(&Holdings) -> bool,
    ) -> Result<Timestamp, Failure> {
        self.check_space()?;
        self.0.journal.room().await;
        self.0.lsm.throttle().await;
        self.check_leads()?;
        let is_changing = self.0.state.borrow().pending.on_key(&self.0.retained.held.key, |_| true).is_some();
        let is_unheld = self.0.retained.held.current.borrow().as_ref().is_some_and(|holdings| {
            let mut partitions = writes.iter().map(|write| partition_of(&write.key));
            is_allowed(holdings) && partitions.all(|partition| partition.is_some_and(|it| !holdings.holds(it)))
        });
        if is_changing || !is_unheld {
            return Err(self.conflicts(moved()));
        }
        let changes = writes.into_iter().map(|write| match write.kind {
            WriteKind::Put(value) | WriteKind::Insert(value) => (write.key, Some(value)),
            WriteKind::Delete => (write.key, None),
        });
        let changes: Changes = changes.collect();
        self.commit_unchecked(changes).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const P: PartitionId = PartitionId(5);

    /// As it is known after it was committed at this time.
    fn committed(holdings: &Holdings, at: u64) -> Holdings {
        let write = holdings.to_write().unwrap();
        Holdings::from_row(write.value().unwrap(), Timestamp(at)).unwrap()
    }

    fn may_write(holdings: &Holdings, snapshot: u64) -> &'static str {
        match holdings.standing(P, Timestamp(snapshot)) {
            Standing::Open => "yes",
            Standing::Closed => "waits",
            Standing::Elsewhere => "no",
        }
    }

    #[test]
    fn a_partition_goes_and_comes_back() {
        let founded = Holdings::founded([PartitionId(1), P]);
        let closed = committed(&founded.closing(P), 100);
        assert_eq!((may_write(&founded, 7), may_write(&closed, 7)), ("yes", "waits"));
        assert_eq!(may_write(&committed(&closed.reopened(), 101), 7), "yes");
        let without = committed(&closed.giving(P), 200);
        assert_eq!(
            (without.at(Timestamp(199)), without.at(Timestamp(200))),
            (vec![PartitionId(1), P], vec![PartitionId(1)])
        );
        assert_eq!((may_write(&without, 199), may_write(&without, 300)), ("no", "no"));
        assert_eq!((without.abandoned(), without.closed()), (vec![P], &[][..]));
        // Who writes must have seen all that has happened to it elsewhere.
        let courier = Courier { id: 1, partition: P };
        let filled = committed(&committed(&without.cleaned(P), 250).expecting(courier), 260);
        assert_eq!((filled.courier(), filled.holds(P), filled.abandoned()), (Some(courier), false, vec![]));
        let back = committed(&filled.taking(P), 300);
        assert_eq!((may_write(&back, 299), may_write(&back, 300), back.courier()), ("no", "yes", None));
        let at = |time| back.at(Timestamp(time)).contains(&P);
        assert_eq!([at(199), at(200), at(299), at(300), at(u64::MAX)], [true, false, false, true, true]);
        assert_eq!([199, 299, 300].map(|time| back.has_changed_since(Timestamp(time))), [true, true, false]);
        assert!(!back.forgetting(Timestamp(200)).at(Timestamp(199)).contains(&P));
    }

    #[test]
    fn what_an_earlier_courier_left_is_litter() {
        let courier = |id| Courier { id, partition: P };
        let first = committed(&Holdings::default().expecting(courier(1)), 10);
        assert_eq!(committed(&first.expecting_nobody(), 20).abandoned(), [P]);
        assert_eq!(committed(&first.expecting(courier(2)), 20).courier(), Some(courier(2)));
    }
}
