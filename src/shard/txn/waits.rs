//! Which transaction waits for which, over all cores of a node: by this a deadlock is known the moment it comes about.
//!
//! Pure but for a mutex, which is held for a few steps through the map and only by those who are about to wait.
//!
//! A transaction enters an edge to the one it waits for before it waits, and takes it away when it waits no longer. It
//! needs the end of every wait it has, so a circle of edges is a deadlock. All edges pass through the mutex, so one of them
//! is the last of its circle: whoever enters it is told, and gives up. An edge can outlive the end of the transaction that
//! it leads to by the time that its lock takes to be handed on; that transaction has no edges of its own any more, so no
//! circle is seen where none is.
//!
//! What it does not do: a circle that runs over several nodes has only some of its edges here. It is found by comparing the
//! graphs of all (`kv::deadlocks`), for which every edge has a serial number: one that is seen twice with the same number was
//! there all the time between.

use crate::base::{ids::TransactionId, limits::WAITS_TOLD_MAX};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Mutex, MutexGuard, PoisonError},
};

/// One transaction waits for another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub struct WaitsFor {
    /// Grows with every edge that a node enters, since its start.
    pub serial: u64,
    pub waiter: TransactionId,
    pub holder: TransactionId,
}

impl WaitsFor {
    /// Whether it only connects two ids of one session.
    pub fn is_link(&self) -> bool {
        self.serial == 0
    }
}

/// The waits-for graph of a node.
#[derive(Default)]
pub struct Waits(Mutex<Edges>);

#[derive(Default)]
struct Edges {
    /// By waiter: whom it waits for, once for every wait, and the edge's serial number.
    waits: BTreeMap<TransactionId, Vec<(TransactionId, u64)>>,
    /// By holder: how many wait for it. Most who begin to wait are waited for by nobody and so close no circle.
    waited_for: BTreeMap<TransactionId, usize>,
    last_serial: u64,
}

impl Waits {
    /// Enters a wait; false, and nothing entered, if that closes a circle.
    pub fn enter(&self, waiter: TransactionId, holder: TransactionId) -> bool {
        let mut edges = self.lock();
        let closes = waiter == holder || (edges.waited_for.contains_key(&waiter) && edges.reach(holder, waiter));
        if !closes {
            edges.add(waiter, holder);
        }
        !closes
    }

    /// Takes a wait away.
    pub fn leave(&self, waiter: TransactionId, holder: TransactionId) {
        self.lock().remove(waiter, holder);
    }

    /// Enters an edge between two ids of one session, its transaction and the owner of its advisory locks: `from` cannot end before
    /// `to` goes on. It is no wait that could be ended, and has the serial number 0. [`Waits::leave`] takes it away.
    pub fn link(&self, from: TransactionId, to: TransactionId) {
        let mut edges = self.lock();
        edges.waits.entry(from).or_default().push((to, 0));
        *edges.waited_for.entry(to).or_default() += 1;
    }

    /// The edges that are oldest, the oldest first.
    pub fn oldest(&self) -> Vec<WaitsFor> {
        let edges = self.lock();
        let of = |(waiter, holders): (&TransactionId, &Vec<(TransactionId, u64)>)| {
            let waiter = *waiter;
            holders.clone().into_iter().map(move |(holder, serial)| WaitsFor { serial, waiter, holder })
        };
        let mut all: Vec<WaitsFor> = edges.waits.iter().flat_map(of).collect();
        drop(edges);
        all.sort_unstable();
        all.truncate(WAITS_TOLD_MAX);
        all
    }

    /// Whether this very edge is still there.
    pub fn has(&self, wait: &WaitsFor) -> bool {
        let edges = self.lock();
        edges.waits.get(&wait.waiter).is_some_and(|holders| holders.contains(&(wait.holder, wait.serial)))
    }

    /// How many waits there are.
    #[cfg(test)]
    pub fn len(&self) -> usize {
        let edges = self.lock();
        let waits: usize = edges.waits.values().map(Vec::len).sum();
        assert_eq!(waits, edges.waited_for.values().sum::<usize>());
        waits
    }

    fn lock(&self) -> MutexGuard<'_, Edges> {
        // Nothing below panics half-way.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Edges {
    fn add(&mut self, waiter: TransactionId, holder: TransactionId) {
        self.last_serial += 1;
        self.waits.entry(waiter).or_default().push((holder, self.last_serial));
        *self.waited_for.entry(holder).or_default() += 1;
    }

    fn remove(&mut self, waiter: TransactionId, holder: TransactionId) {
        let Some(holders) = self.waits.get_mut(&waiter) else { return };
        let Some(place) = holders.iter().position(|(other, _)| *other == holder) else { return };
        holders.swap_remove(place);
        if holders.is_empty() {
            self.waits.remove(&waiter);
        }
        if let Some(count) = self.waited_for.get_mut(&holder) {
            *count -= 1;
            if *count == 0 {
                self.waited_for.remove(&holder);
            }
        }
    }

    /// Whether the edges lead from one transaction to another.
    fn reach(&self, from: TransactionId, to: TransactionId) -> bool {
        let (mut seen, mut left) = (BTreeSet::from([from]), vec![from]);
        while let Some(transaction) = left.pop() {
            if transaction == to {
                return true;
            }
            let next = self.waits.get(&transaction).into_iter().flatten().map(|(next, _)| *next);
            left.extend(next.filter(|next| seen.insert(*next)));
        }
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn id(number: u64) -> TransactionId {
        TransactionId(number)
    }

    #[test]
    fn the_wait_that_closes_a_circle_is_refused() {
        let waits = Waits::default();
        assert!(waits.enter(id(1), id(2)));
        assert!(waits.enter(id(2), id(3)));
        assert!(waits.enter(id(2), id(4)));
        assert!(!waits.enter(id(4), id(1)));
        assert!(!waits.enter(id(1), id(1)));
        waits.leave(id(2), id(4));
        assert!(waits.enter(id(4), id(1)));
        assert!(!waits.enter(id(3), id(4)));
        assert_eq!(waits.len(), 3);
    }

    #[test]
    fn two_waits_for_the_same_transaction_are_two() {
        let waits = Waits::default();
        assert!(waits.enter(id(1), id(2)) && waits.enter(id(1), id(2)));
        waits.leave(id(1), id(2));
        assert!(!waits.enter(id(2), id(1)));
        waits.leave(id(1), id(2));
        assert!(waits.enter(id(1), id(3)));
        assert!(waits.enter(id(2), id(1)));
        assert!(!waits.enter(id(3), id(2)));
        waits.leave(id(1), id(3));
        waits.leave(id(2), id(1));
        assert_eq!(waits.len(), 0);
    }

    #[test]
    fn an_edge_that_was_entered_anew_is_another_one() {
        let waits = Waits::default();
        assert!(waits.enter(id(3), id(1)) && waits.enter(id(1), id(2)));
        let before = waits.oldest();
        assert_eq!(before.iter().map(|wait| wait.waiter).collect::<Vec<_>>(), [id(3), id(1)]);
        waits.leave(id(3), id(1));
        assert!(waits.enter(id(3), id(1)) && waits.has(&before[1]) && !waits.has(&before[0]));
        waits.leave(id(1), id(2));
        assert!(waits.enter(id(1), id(4)));
        waits.leave(id(1), id(4));
        assert!(waits.enter(id(1), id(2)));
        assert!(!waits.has(&before[1]));
        let after = waits.oldest();
        assert!(after.iter().all(|wait| waits.has(wait) && !before.contains(wait)));
    }
}
