//! Which keys are about to change.
//!
//! A transaction that commits is *pending* from the moment its timestamp is drawn until its writes are applied: readers at
//! or after that timestamp, and writers of the same keys, wait for its gate.
//!
//! Keys are kept as 64-bit hashes. Two keys that collide make somebody wait, or fail with 40001, without need; nothing
//! is missed. A scan compares its range with the keys themselves. Pure and of one core.

use super::{applying::Changes, gate::Gate, scan::Range};
use crate::{
    base::{
        ids::{StorageId, TransactionId},
        key,
        time::Timestamp,
    },
    catalog::control_rows::is_control_row,
    storage::{log::LogPosition, lsm::DeletedRange},
};
use std::{
    cell::OnceCell,
    collections::VecDeque,
    hash::{BuildHasherDefault, Hasher},
    ops::{Bound, RangeBounds},
    rc::Rc,
};

/// The hash by which keys are kept here.
pub fn key_hash(key: &[u8]) -> u64 {
    xxhash_rust::xxh3::xxh3_64(key)
}

/// Hashes what is a hash already.
#[derive(Default)]
pub struct Identity(u64);

impl Hasher for Identity {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxhash_rust::xxh3::xxh3_64_with_seed(bytes, self.0);
    }

    fn write_u64(&mut self, value: u64) {
        self.0 = value;
    }
}

/// A map whose keys are hashes.
pub type HashedMap<V> = hashbrown::HashMap<u64, V, BuildHasherDefault<Identity>>;

/// Stands for all storages, in a large transaction that is known only from its prepare record. The catalog cannot list them: the
/// transaction may have created some.
pub const ANY_STORAGE: StorageId = StorageId(u32::MAX);

/// A transaction that is committing.
#[derive(Default)]
pub struct Pending {
    /// Its commit timestamp is at least this; exactly this once it is final.
    pub proposed: Timestamp,
    /// Whether it may still abort: it waits for the decision over several shards.
    pub prepared: bool,
    /// Its id, if it has one: a reader within the transaction does not wait for it.
    pub transaction: Option<TransactionId>,
    /// Its writes in key order, except those that were spilled. A reservation has the keys only.
    pub changes: Changes,
    /// The end of its record, unless it is prepared.
    pub end: LogPosition,
    /// The storages of the keys that it has spilled or only locked, ascending. The last may be [`ANY_STORAGE`].
    pub storages: Vec<StorageId>,
    /// Whether some of its keys are not in the table, because they were spilled: then readers wait by storage.
    pub spilled: bool,
    /// The same where all of these lie in a range that it deletes: then only readers of that wait.
    pub range: Option<Rc<DeletedRange>>,
    /// See [`Pending::gate`]. Most commits are never waited for.
    pub done: OnceCell<Gate>,
}

impl Pending {
    /// A commit that has neither prepared nor spilled.
    #[inline]
    pub fn new(proposed: Timestamp, mut changes: Changes) -> Pending {
        changes.sort_by(|left, right| left.0.cmp(&right.0));
        Pending { proposed, changes, ..Pending::default() }
    }

    /// Opens when its writes are applied, or dropped. It must still be in the table.
    pub fn gate(&self) -> Gate {
        self.done.get_or_init(Gate::default).clone()
    }

    fn open_gate(&self) {
        self.done.get().into_iter().for_each(Gate::open);
    }

    /// The keys of `changes`.
    pub fn keys(&self) -> impl Iterator<Item = &[u8]> {
        self.changes.iter().map(|(key, _)| key.as_slice())
    }

    /// What it makes of a key: a value, or none. `None` if the key is not in `changes`.
    pub fn version_of(&self, key: &[u8]) -> Option<Option<&[u8]>> {
        let after = self.changes.partition_point(|(written, _)| written.as_slice() <= key);
        self.changes[..after].last().filter(|(written, _)| written == key).map(|(_, value)| value.as_deref())
    }

    /// Whether `changes` has a key of a storage.
    pub fn changes_storage(&self, storage: StorageId) -> bool {
        let prefix = storage.0.to_be_bytes();
        let first = self.changes.partition_point(|(key, _)| key[..] < prefix[..]);
        self.changes.get(first).is_some_and(|(key, _)| key.starts_with(&prefix))
    }

    /// Whether it may change a key of a range, which lies in `storage`.
    pub fn may_change(&self, storage: StorageId, range: &Range) -> bool {
        if self.spilled {
            return self.may_write(storage);
        }
        let first = self.changes.partition_point(|(key, _)| match &range.0 {
            Bound::Included(start) => key < start,
            Bound::Excluded(start) => key <= start,
            Bound::Unbounded => false,
        });
        let is_in_range = |key: &Vec<u8>| RangeBounds::<Vec<u8>>::contains(range, key);
        self.changes.get(first).is_some_and(|(key, _)| is_in_range(key)) && self.changes_storage(storage)
    }

    fn may_write(&self, storage: StorageId) -> bool {
        self.storages.binary_search(&storage).is_ok()
            || self.storages.last() == Some(&ANY_STORAGE)
            || self.changes_storage(storage)
    }
}

/// One or more holders of a key; nearly always one.
enum Holders<T> {
    One(T),
    Many(Vec<T>),
}

impl<T> Holders<T> {
    fn iter(&self) -> impl Iterator<Item = &T> {
        match self {
            Holders::One(one) => std::slice::from_ref(one).iter(),
            Holders::Many(many) => many.iter(),
        }
    }

    fn push(&mut self, holder: T) {
        match self {
            Holders::Many(many) => many.push(holder),
            Holders::One(_) => {
                if let Holders::One(one) = std::mem::replace(self, Holders::Many(Vec::with_capacity(2))) {
                    *self = Holders::Many(vec![one, holder]);
                }
            }
        }
    }

    /// Removes what matches; true if nothing is left.
    fn remove(&mut self, matches: impl Fn(&T) -> bool) -> bool {
        match self {
            Holders::One(one) => matches(one),
            Holders::Many(many) => {
                many.retain(|holder| !matches(holder));
                many.is_empty()
            }
        }
    }
}

/// All pending transactions of a core.
#[derive(Default)]
pub struct PendingTable {
    keys: HashedMap<Holders<Rc<Pending>>>,
    /// With their running numbers, ascending. They mostly leave in this order.
    all: VecDeque<(u64, Rc<Pending>)>,
    spilled: usize,
    next: u64,
}

/// Names a pending transaction when it is removed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PendingNumber(u64);

impl PendingTable {
    /// Marks the keys as changing.
    pub fn insert<'k>(&mut self, pending: Rc<Pending>, keys: impl Iterator<Item = &'k [u8]>) -> PendingNumber {
        for key in keys {
            match self.keys.entry(key_hash(key)) {
                hashbrown::hash_map::Entry::Occupied(mut holders) => holders.get_mut().push(pending.clone()),
                hashbrown::hash_map::Entry::Vacant(vacant) => {
                    vacant.insert(Holders::One(pending.clone()));
                }
            }
        }
        self.spilled += usize::from(pending.spilled);
        self.next += 1;
        self.all.push_back((self.next, pending));
        PendingNumber(self.next)
    }

    /// Takes the marks away and lets the waiting through. Called when the writes are applied or dropped.
    pub fn remove<'k>(&mut self, number: PendingNumber, keys: impl Iterator<Item = &'k [u8]>) {
        let removed = self.all.pop_front_if(|(first, _)| *first == number.0).or_else(|| {
            let place = self.all.binary_search_by_key(&number.0, |(number, _)| *number).ok()?;
            self.all.remove(place)
        });
        let Some((_, pending)) = removed else { return };
        for key in keys {
            if let hashbrown::hash_map::Entry::Occupied(mut holders) = self.keys.entry(key_hash(key))
                && holders.get_mut().remove(|holder| Rc::ptr_eq(holder, &pending))
            {
                holders.remove();
            }
        }
        self.spilled -= usize::from(pending.spilled);
        pending.open_gate();
    }

    /// Takes all of them out and lets the waiting through.
    pub fn take_all(&mut self) -> Vec<Rc<Pending>> {
        self.values().for_each(|pending| pending.open_gate());
        self.keys.clear();
        self.spilled = 0;
        self.all.drain(..).map(|(_, pending)| pending).collect()
    }

    fn values(&self) -> impl Iterator<Item = &Rc<Pending>> {
        self.all.iter().map(|(_, pending)| pending)
    }

    /// The commit that has the newest version of a key, if that version only waits for the log: no pending transaction of the key
    /// can still abort, or has keys that are not known.
    pub fn newest_commit(&self, key: &[u8]) -> Option<&Rc<Pending>> {
        let last = self.keys.get(&key_hash(key))?.iter().last()?;
        let is_certain = self.on_key(key, |pending| pending.prepared || pending.spilled).is_none();
        (is_certain && last.version_of(key).is_some()).then_some(last)
    }

    /// Whether nothing is pending.
    pub fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    /// How many transactions are pending.
    pub fn len(&self) -> usize {
        self.all.len()
    }

    /// A pending transaction that touches `key` and fulfils `matters`.
    pub fn on_key(&self, key: &[u8], matters: impl Fn(&Pending) -> bool) -> Option<&Rc<Pending>> {
        if self.all.is_empty() {
            return None;
        }
        let holders = self.keys.get(&key_hash(key));
        let exact = holders.into_iter().flat_map(Holders::iter).find(|pending| matters(pending));
        if exact.is_some() || self.spilled == 0 {
            return exact;
        }
        let (storage, ..) = key::split(key)?;
        // These rows are never spilled, and resolving a transaction needs them.
        let is_control_row = is_control_row(key);
        let spilled = |pending: &&Rc<Pending>| {
            let may_have = pending.range.as_ref().map_or(!is_control_row, |range| range.has(key));
            pending.spilled && may_have && pending.may_write(storage)
        };
        self.values().filter(spilled).find(|pending| matters(pending))
    }

    /// A pending transaction that fulfils `matters` and touches one of many keys: of these storages, and with hashes that
    /// `contains` knows.
    pub fn on_keys(
        &self,
        storages: &[StorageId],
        contains: impl Fn(u64) -> bool,
        matters: impl Fn(&Pending) -> bool,
    ) -> Option<&Rc<Pending>> {
        let touches = |pending: &Pending| storages.iter().any(|storage| pending.may_write(*storage));
        let spilled = self.values().find(|pending| pending.spilled && touches(pending) && matters(pending));
        spilled.or_else(|| {
            let held = self.keys.iter().filter(|(hash, _)| contains(**hash));
            held.flat_map(|(_, holders)| holders.iter()).find(|pending| matters(pending))
        })
    }

    /// How many delete a range of keys.
    pub fn ranges(&self) -> usize {
        self.values().filter(|pending| pending.range.is_some()).count()
    }

    /// A pending transaction that fulfils `matters`.
    pub fn any(&self, matters: impl Fn(&Pending) -> bool) -> Option<&Rc<Pending>> {
        self.values().find(|pending| matters(pending))
    }

    /// A pending transaction that touches `storage` and fulfils `matters`.
    pub fn on_storage(&self, storage: StorageId, matters: impl Fn(&Pending) -> bool) -> Option<&Rc<Pending>> {
        self.values().find(|pending| pending.may_write(storage) && matters(pending))
    }
}

/// The storages that some keys lie in, and those known already, ascending.
pub fn storages_of<'k>(keys: impl Iterator<Item = &'k [u8]>, known: &[StorageId]) -> Vec<StorageId> {
    let mut storages: Vec<StorageId> = known.to_vec();
    for (storage, ..) in keys.filter_map(key::split) {
        if let Err(place) = storages.binary_search(&storage) {
            storages.insert(place, storage);
        }
    }
    storages
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::{IndexId, PartitionId};

    fn user_key(storage: u32, name: &str) -> Vec<u8> {
        let mut bytes = key::prefix(StorageId(storage), IndexId::PRIMARY, PartitionId(0)).to_vec();
        bytes.extend_from_slice(name.as_bytes());
        bytes
    }

    fn pending(proposed: u64, storages: &[u32], spilled: bool) -> Rc<Pending> {
        let storages = storages.iter().map(|storage| StorageId(*storage)).collect();
        let proposed = Timestamp(proposed);
        Rc::new(Pending { proposed, storages, spilled, ..Pending::default() })
    }

    #[test]
    fn keys_are_marked_until_the_last_holder_is_done() {
        let mut table = PendingTable::default();
        let (a, b) = (user_key(1, "a"), user_key(1, "b"));
        let first = pending(5, &[1], false);
        let one = table.insert(first.clone(), [a.as_slice(), &b].into_iter());
        let two = table.insert(pending(7, &[1], false), [a.as_slice()].into_iter());
        assert_eq!(table.on_key(&a, |pending| pending.proposed > Timestamp(5)).unwrap().proposed, Timestamp(7));
        let on_keys =
            |keys: &[&[u8]]| table.on_keys(&[], |hash| keys.iter().any(|key| key_hash(key) == hash), |_| true);
        assert_eq!(on_keys(&[b"other", &b]).unwrap().proposed, Timestamp(5));
        assert!(on_keys(&[b"other"]).is_none());
        let gate = first.gate();
        table.remove(one, [a.as_slice(), &b].into_iter());
        assert!(gate.is_open());
        assert!(table.on_key(&b, |_| true).is_none());
        assert!(table.on_key(&a, |_| true).is_some());
        assert!(table.on_storage(StorageId(2), |_| true).is_none());
        table.remove(two, [a.as_slice()].into_iter());
        assert!(table.is_empty() && table.keys.is_empty());
    }

    #[test]
    fn a_spilled_transaction_stands_for_its_whole_storages() {
        let mut table = PendingTable::default();
        let number = table.insert(pending(5, &[1, 4], true), std::iter::empty());
        assert!(table.on_key(&user_key(4, "any"), |_| true).is_some());
        assert!(table.on_key(&user_key(3, "any"), |_| true).is_none());
        assert!(table.on_keys(&[StorageId(4)], |_| false, |_| true).is_some());
        assert!(table.on_keys(&[StorageId(3)], |_| false, |_| true).is_none());
        table.remove(number, std::iter::empty());
        assert!(table.on_key(&user_key(4, "any"), |_| true).is_none());
    }

    #[test]
    fn a_deleted_range_stands_for_the_keys_in_it() {
        let mut table = PendingTable::default();
        let [start, end] = ["d", "m"].map(|name| user_key(4, name).into());
        let range = Rc::new(DeletedRange { start, end, at: Timestamp(5) });
        let deleting = Pending { range: Some(range), ..Rc::into_inner(pending(5, &[4], true)).unwrap() };
        let number = table.insert(Rc::new(deleting), [&user_key(4, "z")[..]].into_iter());
        for (name, is_met) in [("c", false), ("d", true), ("lz", true), ("m", false), ("z", true)] {
            assert_eq!(table.on_key(&user_key(4, name), |_| true).is_some(), is_met, "{name}");
        }
        assert_eq!(table.ranges(), 1);
        table.remove(number, [&user_key(4, "z")[..]].into_iter());
        assert_eq!((table.ranges(), table.is_empty()), (0, true));
    }

    #[test]
    fn a_range_meets_only_the_keys_in_it() {
        use Bound::{Excluded, Included, Unbounded};
        let keys = [user_key(4, "m"), user_key(5, "a"), user_key(4, "d")];
        let mut commit = Pending::new(Timestamp(5), keys.map(|key| (key, None)).into());
        let meets = |commit: &Pending, start: Bound<&str>, end: Bound<&str>| {
            commit.may_change(StorageId(4), &(start.map(|it| user_key(4, it)), end.map(|it| user_key(4, it))))
        };
        assert!(meets(&commit, Included("d"), Excluded("m")) && meets(&commit, Excluded("d"), Included("m")));
        assert!(meets(&commit, Unbounded, Included("d")) && meets(&commit, Included("e"), Unbounded));
        assert!(!meets(&commit, Excluded("d"), Excluded("m")) && !meets(&commit, Unbounded, Excluded("d")));
        commit.spilled = true;
        assert!(meets(&commit, Excluded("d"), Excluded("m")));
    }

    #[test]
    fn storages_come_sorted_and_once() {
        let keys = [user_key(9, "a"), user_key(2, "b"), user_key(9, "c"), vec![1]];
        let known = [StorageId(4)];
        let storages = storages_of(keys.iter().map(Vec::as_slice), &known);
        assert_eq!(storages, [StorageId(2), StorageId(4), StorageId(9)]);
    }
}
