//! The order of all writes of a node, and which of the past somebody may still read.
//!
//! One [`Sequencer`] is shared by all cores: an atomic hybrid clock, a slot per core that says how old that core's
//! oldest open snapshot is, and the graph of who waits for whom. It never reads a clock; the caller passes the wall time in.
//!
//! Invariants:
//! - [`Sequencer::draw`] gives every timestamp once, in increasing order over all cores.
//! - [`Sequencer::oldest_snapshot`] is never above a snapshot that is open on this node, nor above one that it will take later.
//! - On a single node that is the [`Sequencer::horizon`]. In a cluster the horizon is the least of all live nodes.

use super::{
    horizons::{Horizons, Parked},
    waits::Waits,
};
use crate::{
    base::{
        ids::{DatabaseId, ShardId, TabletId},
        limits::OWN_EPOCHS_MAX,
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::{Error, Result},
};
use std::{
    cell::OnceCell,
    sync::atomic::{AtomicBool, AtomicU64, Ordering, fence},
    time::Duration,
};

/// What a slot holds while its core has no snapshot open.
const NO_SNAPSHOT: u64 = u64::MAX;

/// A value on a cache line of its own, so that cores do not slow each other down.
#[repr(align(128))]
struct Padded(AtomicU64);

/// The clock of a node's transactions, shared by its cores.
pub struct Sequencer {
    /// The last timestamp drawn, or heard of.
    last: Padded,
    /// The lower bits of every timestamp that is drawn.
    node: u64,
    /// Times beyond the millisecond of the last one are drawn by somebody else, who tells of them (see `control::oracle`).
    follows: bool,
    /// Whether [`Sequencer::draw`] keeps up with the wall clock.
    reads_wall: bool,
    /// The last epoch that this node was handed, and when, in milliseconds of the monotonic clock. The time is written first and
    /// read last, so it is never older than the epoch.
    handed: AtomicU64,
    handed_at_millis: AtomicU64,
    /// See [`Sequencer::note_answered`].
    is_answered: AtomicBool,
    /// By core: a lower bound of its open snapshots that are not parked, or [`NO_SNAPSHOT`].
    oldest: Box<[Padded]>,
    /// The last horizon that the nodes of a cluster have agreed on.
    cluster_horizon: Padded,
    parked: Parked,
    floor: AtomicU64,
    /// See [`Sequencer::note_deposed`].
    deposed: AtomicU64,
    /// See [`Sequencer::note_peers`].
    peers_version: AtomicU64,
    history: super::HistoryFloor,
    slot_floor: super::HistoryFloor,
    waits: Waits,
    peer_clocks: super::PeerClocks,
    newest_catalog: super::NewestCatalog,
    sequence_blocks: crate::catalog::sequence_blocks::SequenceBlocks,
    temporary_storages: crate::catalog::temporary_rows::TemporaryStorages,
}

impl Sequencer {
    /// A node that is handed no epoch may go on into one more after each such time.
    pub const OWN_EPOCH_MILLIS: u64 = 32;

    /// A sequencer for `shards` cores that starts at the beginning of time.
    pub fn new(shards: u16) -> Sequencer {
        Sequencer::of_node(shards, 0, false)
    }

    /// The sequencer of one of several nodes; it has heard of no time yet.
    pub fn following(shards: u16, node: u16) -> Sequencer {
        Sequencer::of_node(shards, u64::from(node) % Timestamp::NODES_MAX, true)
    }

    /// A hybrid logical clock of one of several nodes, which needs no epochs. It follows the wall clock only through
    /// [`Sequencer::observe`]: a commit in the background must not take it into the future while that clock is wrong.
    pub fn hybrid(shards: u16, node: u32) -> Sequencer {
        Sequencer { reads_wall: false, ..Sequencer::of_node(shards, u64::from(node) % Timestamp::NODES_MAX, false) }
    }

    /// The least id of a transaction of this node that Raft tablets may see. It is above [`Timestamp::MIN`] only if the node has
    /// served before its first epoch, when it may have drawn the ids of transactions from before its restart.
    #[inline]
    pub fn floor(&self) -> Timestamp {
        Timestamp(self.floor.load(Ordering::Acquire))
    }

    /// Sets that id; [`Timestamp::MAX`] while the node has no epoch.
    pub fn set_floor(&self, floor: Timestamp) {
        self.floor.store(floor.0, Ordering::Release);
    }

    fn of_node(shards: u16, node: u64, follows: bool) -> Sequencer {
        let oldest = (0..shards).map(|_| Padded(AtomicU64::new(NO_SNAPSHOT))).collect();
        let (handed, handed_at_millis) = Default::default();
        Sequencer {
            last: Padded(AtomicU64::new(0)),
            node,
            follows,
            reads_wall: !follows,
            handed,
            handed_at_millis,
            is_answered: AtomicBool::new(false),
            oldest,
            cluster_horizon: Padded(AtomicU64::new(0)),
            parked: Parked::new(),
            floor: AtomicU64::new(0),
            deposed: AtomicU64::new(0),
            peers_version: AtomicU64::new(0),
            history: Default::default(),
            slot_floor: Default::default(),
            waits: Waits::default(),
            peer_clocks: super::PeerClocks::new(follows),
            newest_catalog: Default::default(),
            temporary_storages: Default::default(),
            sequence_blocks: Default::default(),
        }
    }

    /// The values of sequences that the node has reserved.
    pub fn sequence_blocks(&self) -> &crate::catalog::sequence_blocks::SequenceBlocks {
        &self.sequence_blocks
    }

    /// The storages of the node's temporary tables.
    pub fn temporary_storages(&self) -> &crate::catalog::temporary_rows::TemporaryStorages {
        &self.temporary_storages
    }

    /// The newest catalog that any core of the node has installed.
    pub fn newest_catalog(&self) -> &super::NewestCatalog {
        &self.newest_catalog
    }

    /// The node was handed the epoch that `first` lies in, or hears that another one was; `now` is of the monotonic clock.
    pub fn hand(&self, first: Timestamp, now: Duration) {
        self.handed_at_millis.fetch_max(now.as_millis() as u64, Ordering::SeqCst);
        self.handed.fetch_max(first.millis(), Ordering::SeqCst);
        self.observe(first);
    }

    /// The first timestamp of the last epoch that the node was handed.
    pub fn handed(&self) -> Timestamp {
        Timestamp::from_millis(self.handed.load(Ordering::SeqCst))
    }

    /// The oracle has answered a request of this process, so the clock is after all that the node drew before it started.
    pub fn note_answered(&self) {
        self.is_answered.store(true, Ordering::Release);
    }

    /// The clock, for an oracle that polls the members of this version of the topology. `None` if it may lack what the node drew
    /// before it started, or if the node knows a later version. A new member commits nothing before an old one knows of it.
    pub fn polled(&self, topology: u64) -> Option<Timestamp> {
        (self.is_answered.load(Ordering::Acquire) && self.is_alone_since(topology)).then(|| self.last())
    }

    /// Whether the range of timestamps is used up for writes. Ids are still drawn from the rest, which has over 10¹³.
    #[inline]
    pub fn has_ended(&self) -> bool {
        self.last() >= Timestamp::END
    }

    /// How far the last timestamp is ahead of a wall clock, or 0.
    pub fn lead_micros(&self, wall_micros: i64) -> i64 {
        (self.last().millis() as i64 * 1000).saturating_sub(wall_micros).max(0)
    }

    /// The last epoch that will certainly not be handed out any more.
    fn lapsed(&self, now: Duration) -> u64 {
        let handed = self.handed.load(Ordering::SeqCst);
        let since_millis = (now.as_millis() as u64).saturating_sub(self.handed_at_millis.load(Ordering::SeqCst));
        handed + OWN_EPOCHS_MAX.min(since_millis / Sequencer::OWN_EPOCH_MILLIS)
    }

    /// Whether timestamps of the current epoch are nearly used up, and the next may yet be handed out: none must be drawn for
    /// now. Never on a node that is alone.
    pub fn is_exhausted(&self, now: impl FnOnce() -> Duration) -> bool {
        /// Drawn by those who have looked before.
        const RESERVE: u32 = 256 * Timestamp::STEP as u32;
        let is_used_up = |last: Timestamp| {
            last.counter() >= Timestamp::from_millis(1).0 as u32 - RESERVE && last.millis() >= self.lapsed(now())
        };
        self.follows && is_used_up(self.last())
    }

    /// A leader-follower tablet's leader on this node has stepped down, and has dropped the writes of this node's transactions
    /// up to this id. Its successor may not know that they began earlier.
    pub fn note_deposed(&self, newest: Timestamp) {
        self.deposed.fetch_max(newest.0, Ordering::SeqCst);
    }

    /// The greatest id that was given to [`Sequencer::note_deposed`].
    pub fn deposed(&self) -> Timestamp {
        Timestamp(self.deposed.load(Ordering::SeqCst))
    }

    /// A core is about to install this version of the topology, which has other members.
    pub fn note_peers(&self, version: u64) {
        self.peers_version.fetch_max(version, Ordering::SeqCst);
    }

    /// Whether no later version of the topology than this was given to [`Sequencer::note_peers`].
    pub fn is_alone_since(&self, version: u64) -> bool {
        self.peers_version.load(Ordering::SeqCst) <= version
    }

    /// How far back the node keeps history.
    pub fn history(&self) -> &super::HistoryFloor {
        &self.history
    }

    /// How far back it keeps versions for replication slots.
    pub fn slot_floor(&self) -> &super::HistoryFloor {
        &self.slot_floor
    }

    /// The lower of both floors. That of history is read first, because at a start it holds everything until both are configured.
    pub fn kept_from(&self) -> Timestamp {
        self.history.get().min(self.slot_floor.get())
    }

    /// The wall clocks of the other nodes.
    pub fn peer_clocks(&self) -> &super::PeerClocks {
        &self.peer_clocks
    }

    /// Who waits for whom, on all cores.
    pub fn waits(&self) -> &Waits {
        &self.waits
    }

    /// The next timestamp: after every one drawn before, and not before the wall clock.
    pub fn draw(&self, wall_micros: i64) -> Timestamp {
        self.draw_many(1, wall_micros)
    }

    /// Draws `count` timestamps in a row, [`Timestamp::STEP`] apart, and gives the first.
    pub fn draw_many(&self, count: u64, wall_micros: i64) -> Timestamp {
        let wall = if self.reads_wall { Timestamp::of_wall(wall_micros) } else { Timestamp::MIN };
        let wall = wall.0 | self.node;
        let after = |last: u64| (((last / Timestamp::STEP + 1) * Timestamp::STEP) | self.node).max(wall);
        let next = |last: u64| Some(after(last) + (count - 1) * Timestamp::STEP);
        // SeqCst: a timestamp is drawn before a key is marked as pending, and a snapshot is read before the mark is looked
        // for, on whichever cores; with one order over both nobody can miss the other.
        let last = match self.last.0.try_update(Ordering::SeqCst, Ordering::SeqCst, next) {
            Ok(last) | Err(last) => last,
        };
        Timestamp(after(last))
    }

    /// The last timestamp drawn: a snapshot here sees all that was acknowledged before.
    pub fn last(&self) -> Timestamp {
        Timestamp(self.last.0.load(Ordering::SeqCst))
    }

    /// Moves the clock up to at least `seen`; recovery does so with all that it finds.
    pub fn observe(&self, seen: Timestamp) {
        self.last.0.fetch_max(seen.0, Ordering::SeqCst);
    }

    /// Registers the core as reading from about now on and gives the snapshot.
    ///
    /// The slot is stored first, then comes a fence, then the snapshot is read; [`Sequencer::oldest_snapshot`] reads `last`, fences,
    /// and then reads the slots. Of two fences one comes first. If ours does, the horizon sees our slot, which is not above
    /// our snapshot. If the other does, we read `last` after it did, so our snapshot is not below its `last`, which
    /// bounds its result. Either way the horizon is not above the snapshot.
    fn register(&self, shard: ShardId) -> Timestamp {
        let slot = &self.oldest[usize::from(shard.0)].0;
        slot.store(self.last.0.load(Ordering::Relaxed), Ordering::Relaxed);
        fence(Ordering::SeqCst);
        self.last()
    }

    /// Says what the oldest open snapshot of a core is now.
    fn set_oldest(&self, shard: ShardId, oldest: Option<Timestamp>) {
        // Release: reads done under the old value come before the store.
        self.oldest[usize::from(shard.0)].0.store(oldest.map_or(NO_SNAPSHOT, |oldest| oldest.0), Ordering::Release);
    }

    /// A reader at this snapshot has come: what is drawn from now on is later. On a node that is alone it was drawn here.
    pub fn saw(&self, snapshot: Timestamp) {
        // Mostly it is no news, and then other cores keep their copy of the clock.
        if self.follows && snapshot != Timestamp::MAX && snapshot > self.last() {
            self.observe(snapshot);
        }
    }

    /// Whether times are drawn elsewhere, too.
    pub fn follows(&self) -> bool {
        self.follows
    }

    /// The oldest timestamp that any reader uses or will use: versions that were already replaced then may go. In a cluster, a
    /// node that has been silent for long does not count, and its readers are refused.
    pub fn horizon(&self) -> Timestamp {
        if !self.follows {
            return self.oldest_snapshot();
        }
        match self.cluster_horizon.0.load(Ordering::Acquire) {
            // No version is this old, but compaction waits for a horizon other than `MIN`.
            0 => self.oldest_snapshot().min(Timestamp(1)),
            horizon => Timestamp(horizon),
        }
    }

    /// No live node of the cluster reads below `horizon` any more.
    pub fn advance_horizon(&self, horizon: Timestamp) {
        self.observe(horizon);
        self.cluster_horizon.0.fetch_max(horizon.0, Ordering::AcqRel);
    }

    /// A lower bound of the snapshots that are open on this node, and of all that it will take.
    pub fn oldest_snapshot(&self) -> Timestamp {
        self.oldest_unparked().min(self.parked.oldest())
    }

    /// The same for each database.
    pub fn oldest_snapshots(&self) -> Horizons {
        self.parked.below(self.oldest_unparked())
    }

    /// The horizon of each database. In a cluster silent members count too, so [`Sequencer::horizon`] may be later.
    pub fn horizons(&self) -> Horizons {
        if self.follows { self.parked.agreed() } else { self.oldest_snapshots() }
    }

    /// No member of the cluster reads below these any more.
    pub fn advance_horizons(&self, horizons: &Horizons) {
        self.observe(horizons.common());
        self.parked.agree(horizons);
    }

    /// Must be read before the parked snapshots: a core parks a snapshot before it raises its slot.
    fn oldest_unparked(&self) -> Timestamp {
        let last = self.last().min(self.kept_from()).0;
        fence(Ordering::SeqCst);
        let oldest = self.oldest.iter().map(|slot| slot.0.load(Ordering::Acquire)).min().unwrap_or(NO_SNAPSHOT);
        // Read last: a job closes its snapshot after its checkpoint has taken over. A hybrid clock does not count in its times.
        let checkpoint = if self.follows || self.reads_wall { self.newest_catalog.floor() } else { Timestamp::MAX };
        Timestamp(last.min(oldest)).min(checkpoint)
    }
}

/// The time of a snapshot, and the only database that it reads, if any.
type Scoped = (Timestamp, Option<DatabaseId>);

/// The snapshots that are open on one core.
pub struct Snapshots {
    sequencer: std::sync::Arc<Sequencer>,
    shard: ShardId,
    /// Those that are not parked, ascending, and how many guards share each. New ones nearly always go last.
    open: std::cell::RefCell<Vec<(Scoped, usize)>>,
}

impl Snapshots {
    /// No snapshots, on the core `shard`.
    pub fn new(sequencer: std::sync::Arc<Sequencer>, shard: ShardId) -> std::rc::Rc<Snapshots> {
        std::rc::Rc::new(Snapshots { sequencer, shard, open: Default::default() })
    }

    /// Opens a snapshot of now.
    pub fn begin(self: &std::rc::Rc<Snapshots>) -> Snapshot {
        self.begin_in(None)
    }

    /// The same for a reader of one database and the system tables, or with `None` of everything.
    pub fn begin_in(self: &std::rc::Rc<Snapshots>, database: Option<DatabaseId>) -> Snapshot {
        // While an older snapshot is open its slot value covers this one too.
        let is_first = self.open.borrow().is_empty();
        self.add((if is_first { self.sequencer.register(self.shard) } else { self.sequencer.last() }, database))
    }

    fn add(self: &std::rc::Rc<Snapshots>, scoped: Scoped) -> Snapshot {
        let mut open = self.open.borrow_mut();
        match open.binary_search_by_key(&scoped, |(it, _)| *it) {
            Ok(place) => open[place].1 += 1,
            Err(place) => open.insert(place, (scoped, 1)),
        }
        Snapshot { scoped, registry: self.clone(), unsealed: OnceCell::new() }
    }

    /// Opens a snapshot of a later time than one that is open: what it sees is kept for the other's sake already.
    pub fn begin_later(self: &std::rc::Rc<Snapshots>, than: &Snapshot, timestamp: Timestamp) -> Snapshot {
        let scoped = (timestamp.max(than.timestamp()), than.scoped.1);
        match scoped {
            // The other is parked, so the slot may not cover this one.
            (at, Some(database)) if self.open.borrow().binary_search_by_key(&than.scoped, |(it, _)| *it).is_err() => {
                self.sequencer.parked.change((at, database, self.shard), 1);
                Snapshot { scoped, registry: self.clone(), unsealed: OnceCell::new() }
            }
            _ => self.add(scoped),
        }
    }

    /// Opens a snapshot of the past, unless it is below both floors. The slot is stored before the floors are checked, and
    /// [`Sequencer::oldest_snapshot`] reads them in the other order, so one of the two holds the horizon.
    pub fn begin_past(self: &std::rc::Rc<Snapshots>, timestamp: Timestamp) -> Option<Snapshot> {
        let snapshot = self.add((timestamp, None));
        self.sequencer.set_oldest(self.shard, self.oldest());
        fence(Ordering::SeqCst);
        (self.sequencer.history.covers(timestamp) || self.sequencer.slot_floor.covers(timestamp)).then_some(snapshot)
    }

    /// Opens a snapshot of one database that some core of the cluster keeps open for as long (`kv/exports.rs`).
    pub(crate) fn begin_held(self: &std::rc::Rc<Snapshots>, timestamp: Timestamp, database: DatabaseId) -> Snapshot {
        self.sequencer.saw(timestamp);
        let snapshot = self.add((timestamp, Some(database)));
        self.sequencer.set_oldest(self.shard, self.oldest());
        snapshot
    }

    /// From now on, the open snapshots of one database hold back no other (`horizons.rs`).
    pub fn park(&self) {
        self.open.borrow_mut().retain(|&((at, database), count)| {
            let Some(database) = database else { return true };
            self.sequencer.parked.change((at, database, self.shard), count as isize);
            false
        });
        self.sequencer.set_oldest(self.shard, self.oldest());
    }

    /// How many snapshots are open.
    pub fn count(&self) -> usize {
        self.open.borrow().iter().map(|(_, count)| count).sum::<usize>() + self.sequencer.parked.count_on(self.shard)
    }

    /// The oldest one that is not parked.
    pub fn oldest(&self) -> Option<Timestamp> {
        self.open.borrow().first().map(|((timestamp, _), _)| *timestamp)
    }
}

/// An open snapshot: while it lives, all that it sees is kept.
pub struct Snapshot {
    scoped: Scoped,
    registry: std::rc::Rc<Snapshots>,
    /// Set once it is sealed (`control/seals.rs`): the tablets that may still commit below it.
    unsealed: OnceCell<Box<[TabletId]>>,
}

impl Snapshot {
    /// Everything committed up to here is seen.
    pub fn timestamp(&self) -> Timestamp {
        self.scoped.0
    }

    /// Whether no later commit is in it, except on its [unsealed](Snapshot::unsealed) tablets. A single node has only one clock.
    #[inline]
    pub fn is_sealed(&self) -> bool {
        !self.registry.sequencer.follows || self.unsealed.get().is_some()
    }

    /// Records the result of its first seal.
    pub fn note_sealed(&self, unsealed: Vec<TabletId>) {
        self.unsealed.get_or_init(|| unsealed.into());
    }

    /// The tablets that its seal has not reached.
    #[inline]
    pub fn unsealed(&self) -> &[TabletId] {
        self.unsealed.get().map_or(&[], |tablets| tablets)
    }

    /// Fails with 40001 if one of them is among these.
    pub fn check_sealed(&self, tablets: impl IntoIterator<Item = TabletId>) -> Result<()> {
        let Some(tablet) = tablets.into_iter().find(|tablet| self.unsealed().contains(tablet)) else { return Ok(()) };
        let message = format!("tablet {tablet} did not answer when the snapshot was taken");
        Err(Error::new(SqlState::SERIALIZATION_FAILURE, message)
            .with_detail("It may have commits that came after the snapshot.")
            .with_hint("Run the transaction again. `distdb status` shows whether a node is down."))
    }
}

impl Clone for Snapshot {
    fn clone(&self) -> Snapshot {
        self.registry.begin_later(self, self.timestamp())
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        let Snapshots { sequencer, shard, open } = &*self.registry;
        let mut open = open.borrow_mut();
        // Equal guards are interchangeable, so it does not matter which of them were parked.
        let Ok(place) = open.binary_search_by_key(&self.scoped, |(it, _)| *it) else {
            if let (at, Some(database)) = self.scoped {
                sequencer.parked.change((at, database, *shard), -1);
            }
            return;
        };
        open[place].1 -= 1;
        if open[place].1 > 0 {
            return;
        }
        open.remove(place);
        if place == 0 {
            sequencer.set_oldest(*shard, open.first().map(|((oldest, _), _)| *oldest));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    #[test]
    fn timestamps_rise_also_when_the_wall_clock_falls() {
        let sequencer = Sequencer::new(1);
        let first = sequencer.draw(5_000);
        assert_eq!(first, Timestamp::from_millis(5));
        let later = |steps: u64| Timestamp(first.0 + steps * Timestamp::STEP);
        assert_eq!(sequencer.draw(1_000), later(1));
        assert_eq!(sequencer.draw_many(10, 1_000), later(2));
        assert_eq!(sequencer.draw(-7), later(12));
        sequencer.observe(Timestamp::from_millis(9));
        assert!(sequencer.draw(1_000) > Timestamp::from_millis(9));
    }

    #[test]
    fn a_node_goes_on_into_epochs_that_have_lapsed() {
        let (sequencer, after) =
            (Sequencer::following(1, 2), |epochs| Duration::from_millis(epochs * Sequencer::OWN_EPOCH_MILLIS));
        let last_epoch = |now| {
            while !sequencer.is_exhausted(|| now) {
                sequencer.draw_many(128, 0);
            }
            sequencer.last().millis()
        };
        sequencer.hand(Timestamp::from_millis(100), after(7));
        assert_eq!([7, 8, 10].map(|epochs| last_epoch(after(epochs))), [100, 101, 103]);
        assert_eq!(last_epoch(after(10 * OWN_EPOCHS_MAX)), 100 + OWN_EPOCHS_MAX, "a new leader skips no more");
    }

    #[test]
    fn the_horizon_follows_the_oldest_snapshot_of_all_cores() {
        let sequencer = Arc::new(Sequencer::new(2));
        let (left, right) =
            (Snapshots::new(sequencer.clone(), ShardId(0)), Snapshots::new(sequencer.clone(), ShardId(1)));
        sequencer.draw(1_000);
        let first = left.begin();
        sequencer.draw(1_000);
        let second = right.begin();
        let again = left.begin();
        sequencer.draw(1_000);
        assert_eq!(sequencer.horizon(), first.timestamp());
        let copy = first.clone();
        drop(first);
        assert_eq!(sequencer.horizon(), copy.timestamp());
        let moved = left.begin_later(&copy, again.timestamp().next());
        assert_eq!(sequencer.horizon(), copy.timestamp());
        drop(copy);
        assert_eq!(sequencer.horizon(), second.timestamp());
        assert_eq!(left.count(), 2);
        drop(moved);
        drop(second);
        drop(again);
        assert_eq!(sequencer.horizon(), sequencer.last());
    }

    #[test]
    fn in_a_cluster_the_horizon_moves_only_when_it_is_told_to() {
        let sequencer = Sequencer::following(1, 2);
        assert_eq!(sequencer.horizon(), Timestamp::MIN);
        sequencer.observe(Timestamp::from_millis(1_000_000_000));
        assert_eq!((sequencer.horizon(), sequencer.oldest_snapshot()), (Timestamp(1), sequencer.last()));
        sequencer.advance_horizon(Timestamp(70));
        sequencer.advance_horizon(Timestamp(60));
        assert_eq!(sequencer.horizon(), Timestamp(70));
    }

    #[test]
    fn a_snapshot_is_never_below_a_horizon_seen_before_it() {
        let sequencer = Arc::new(Sequencer::new(3));
        let seen = Arc::new(AtomicU64::new(0));
        std::thread::scope(|scope| {
            for shard in 0..2 {
                let (sequencer, seen) = (sequencer.clone(), seen.clone());
                scope.spawn(move || {
                    let snapshots = Snapshots::new(sequencer.clone(), ShardId(shard));
                    for _ in 0..20_000 {
                        sequencer.draw(0);
                        let snapshot = snapshots.begin();
                        let collected = seen.load(Ordering::SeqCst);
                        assert!(collected <= snapshot.timestamp().0);
                        let horizon = sequencer.horizon();
                        assert!(horizon <= snapshot.timestamp());
                    }
                });
            }
            let (sequencer, seen) = (sequencer.clone(), seen.clone());
            scope.spawn(move || {
                for _ in 0..20_000 {
                    seen.fetch_max(sequencer.horizon().0, Ordering::SeqCst);
                }
            });
        });
    }
}
