//! Pools: sets of tablets that are replicated alike.
//!
//! Keyspaces with the same replication options share the tablets of one pool, so the number of Raft groups follows the number of
//! cores and not the number of tables. The default pool always exists; others are added for the first table that needs them and
//! removed after the last. A single node has only the default pool.

use super::{Mode, Place, Seat, Tablet, Topology, change::refused, zones};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        limits::REPLICAS_PER_CORE_MAX,
        modes::{Failover, Links, is_default},
        sqlstate::SqlState,
        zone::Zone,
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Which pool a tablet is in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Pool {
    /// Replicas of each tablet; `None` is the cluster's replication factor.
    pub copies: Option<u8>,
    /// Its tablets hold the arcs of hash rings, and each keeps its first replica on one node.
    pub is_ring: bool,
    /// Never [`Mode::Local`]: the tablets of a single node are in the default pool.
    #[serde(default, skip_serializing_if = "Mode::is_raft")]
    pub mode: Mode,
    /// The table options of these names, in mode [`Mode::Leader`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub sync_followers: u8,
    #[serde(default, skip_serializing_if = "is_default")]
    pub failover: Failover,
    /// The table option `topology`, in mode [`Mode::Multi`]. Tablets count their pushes, so tables with other links need other tablets.
    #[serde(default, skip_serializing_if = "is_default")]
    pub links: Links,
    /// The zone that should have the leaders. Never in a ring or in mode [`Mode::Multi`].
    #[serde(default, skip_serializing_if = "is_default")]
    pub leader_zone: Option<Zone>,
}

impl Topology {
    /// The pool for a table with this mode and replication factor.
    pub fn pool_for(&self, mode: Mode, factor: Option<u8>, is_ring: bool) -> Pool {
        if self.tablets.values().next().is_some_and(|tablet| tablet.mode == Mode::Local) {
            return Pool::default();
        }
        Pool { copies: factor.filter(|factor| usize::from(*factor) != self.copies), is_ring, mode, ..Pool::default() }
    }

    /// The pool of a tablet; the default one if this topology does not know the tablet.
    pub fn pool_of(&self, tablet: TabletId) -> Pool {
        self.tablets.get(&tablet).map(|tablet| tablet.pool).unwrap_or_default()
    }

    /// The replication factor of tables that declare none.
    pub fn default_copies(&self) -> usize {
        self.copies.max(1)
    }

    /// The tablets of a pool that may be given partitions, each with the node of its first replica.
    pub fn open_tablets(&self, pool: Pool) -> Vec<(TabletId, NodeId)> {
        let open = self.tablets.iter().filter(|(id, tablet)| tablet.pool == pool && self.is_open(**id, tablet));
        let with_node = |(id, tablet): (&TabletId, &Tablet)| Some((*id, tablet.anchor.or(tablet.first_node())?));
        open.filter_map(with_node).collect()
    }

    /// Whether partitions of a pool may stay in a tablet. Those of a tablet that is merged away are moved by that job.
    pub fn may_keep(&self, id: TabletId, pool: Pool) -> bool {
        // A tablet that this topology does not know yet is left alone.
        self.tablets.get(&id).is_none_or(|tablet| tablet.pool == pool && !self.is_retiring(tablet))
    }

    fn is_open(&self, id: TabletId, tablet: &Tablet) -> bool {
        let is_empty = tablet.mode != Mode::Local && self.founded > 0 && tablet.partitions == 0;
        let is_resizing = tablet.filled_from.or(tablet.emptied_into).is_some();
        id != TabletId::FIRST_REPLICATED && !is_empty && !is_resizing && !self.is_retiring(tablet) && !self.is_lost(id)
    }

    /// Whether a tablet is bound to a node or a core that is going away, or is one too many for the cores.
    pub(super) fn is_retiring(&self, tablet: &Tablet) -> bool {
        match (tablet.anchor, tablet.mode) {
            (Some(node), _) => self.members.get(&node).is_none_or(|member| member.is_leaving),
            (None, Mode::Local) => tablet.wanted.iter().any(|place| self.is_draining(place.seat)),
            (None, _) => tablet.is_surplus,
        }
    }

    /// Whether a tablet once existed and was removed.
    pub fn is_removed(&self, id: TabletId) -> bool {
        (TabletId::FIRST_REPLICATED.0..self.next_tablet).contains(&id.0) && !self.tablets.contains_key(&id)
    }

    /// The cores that lack a tablet of a pool, which has one for each.
    pub fn missing_tablets(&self, pool: Pool) -> Vec<Seat> {
        let mut seats = zones::leader_seats(self, pool, self.usable_seats());
        // Consecutive tablets lie on different nodes, so that a table with few partitions is spread too.
        seats.sort_by_key(|seat| (seat.core, seat.node));
        let members = self.tablets.values().filter(|tablet| tablet.pool == pool && !self.is_retiring(tablet));
        for tablet in members.filter(|tablet| !self.is_unrecoverable(tablet)) {
            // Replicas move, so only the count matters; in a ring it matters for each node.
            let fits = |seat: &Seat| tablet.anchor.is_none_or(|node| node == seat.node);
            let own =
                seats.iter().position(|seat| fits(seat) && tablet.wanted.first().is_some_and(|it| it.seat == *seat));
            if let Some(at) = own.or_else(|| seats.iter().position(fits)) {
                seats.remove(at);
            }
        }
        if pool == Pool::default() { Vec::new() } else { seats }
    }

    /// The cores that may be given replicas.
    pub(super) fn usable_seats(&self) -> Vec<Seat> {
        let stays = |seat: &Seat| self.members.get(&seat.node).is_some_and(|member| !member.is_leaving);
        self.load().into_keys().filter(|seat| stays(seat) && !self.is_draining(*seat)).collect()
    }

    /// Adds the missing tablets of a pool. It always counts as a change, so that it fails a removal that was planned before.
    pub(super) fn claim_pool(&mut self, pool: Pool) -> Result<()> {
        self.claims += 1;
        let copies = pool.copies.map_or(self.default_copies(), usize::from);
        let (firsts, mut usable) = (self.missing_tablets(pool), self.usable_seats());
        usable.sort_by_key(|seat| (seat.core, seat.node));
        let present = self.tablets.values().filter(|tablet| tablet.pool == pool).flat_map(|tablet| &tablet.wanted);
        let mut counts = BTreeMap::<Seat, usize>::new();
        present.map(|place| place.seat).chain(firsts.clone()).for_each(|seat| *counts.entry(seat).or_default() += 1);
        for first in firsts {
            // The followers are on the next cores that lack their share, which is exactly even among equal nodes.
            let at = usable.iter().position(|seat| *seat == first).unwrap_or(0);
            usable.rotate_left(at);
            let mut seats = vec![first];
            while seats.len() < copies {
                let free = usable.iter().filter(|seat| seats.iter().all(|taken| taken.node != seat.node));
                let rank = |seat: &&Seat| {
                    let crowding = zones::crowding(self, seats.iter().map(|taken| taken.node), seat.node);
                    let excess = counts.get(*seat).copied().filter(|count| *count >= copies);
                    (crowding, self.spread.short_of_space.contains(&seat.node), excess)
                };
                let Some(&next) = free.min_by_key(rank) else { break };
                *counts.entry(next).or_default() += 1;
                seats.push(next);
            }
            self.add_pool_tablet(pool, &seats)?;
        }
        Ok(())
    }

    /// Adds an empty tablet to a pool.
    pub(super) fn add_pool_tablet(&mut self, pool: Pool, seats: &[Seat]) -> Result<()> {
        let anchor = seats.first().filter(|_| pool.is_ring).map(|first| first.node);
        self.add_tablet(seats, |wanted| Tablet { mode: pool.mode, pool, anchor, ..Tablet::new(wanted, 1) })
    }

    /// Adds a tablet with replicas on these cores, unless one of them is full (53400).
    pub(super) fn add_tablet(&mut self, seats: &[Seat], make: impl FnOnce(Vec<Place>) -> Tablet) -> Result<()> {
        if let Some(full) = seats.iter().find(|seat| self.places_at(**seat).count() >= REPLICAS_PER_CORE_MAX) {
            let message = format!("core {} already has {REPLICAS_PER_CORE_MAX} replicas", self.describe(*full));
            return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, message)
                .with_hint("Add a node, or merge tablets with `distdb partition merge`."));
        }
        let after_last = self.tablets.keys().next_back().map_or(0, |last| last.0 + 1);
        let id = TabletId(after_last.max(self.next_tablet));
        self.next_tablet = id.0 + 1;
        let mut tablet = make(seats.iter().map(|&seat| Place { seat, incarnation: 0 }).collect());
        if tablet.pool.mode == Mode::Leader {
            (tablet.mode, tablet.leadership) = (Mode::Leader, super::failover::Leadership::first(&tablet.wanted));
        }
        self.tablets.insert(id, tablet);
        Ok(())
    }

    /// How often a pool has been claimed; see [`super::Change::RemoveTablets`].
    pub fn claims(&self) -> u64 {
        self.claims
    }

    /// The tablets that hold at most history, given those that the catalog uses. No read or write of a present table needs them, so
    /// they count neither for readiness nor for stopping or removing a node. The default pool is always needed, for schema changes.
    pub fn unused_tablets(&self, used: &BTreeSet<TabletId>) -> BTreeSet<TabletId> {
        let unused = self.tablets.iter().filter(|(id, tablet)| tablet.pool != Pool::default() && !used.contains(id));
        unused.map(|(id, _)| *id).collect()
    }

    /// Whether a tablet may hold history, and lacks its majority if the leaving nodes that pass a test never answer again.
    pub fn loses_history_with(&self, id: TabletId, is_dead: impl Fn(NodeId) -> bool) -> bool {
        let is_gone = |node: NodeId| self.members.get(&node).is_none_or(|member| member.is_leaving) && is_dead(node);
        let is_stuck = |it: &Tablet| it.mode == Mode::Raft && !it.is_available(|place| !is_gone(place.seat.node));
        self.settings.history().or(self.settings.slots.generation()).is_some()
            && self.tablets.get(&id).is_some_and(is_stuck)
    }

    /// The tablets that no keyspace can need: those of unused pools, and those anchored on a node that is gone.
    pub fn removable(&self, is_used: impl Fn(Pool) -> bool) -> Vec<TabletId> {
        let is_spare =
            |tablet: &Tablet| tablet.pool != Pool::default() && (!is_used(tablet.pool) || self.is_retiring(tablet));
        self.tablets
            .iter()
            .filter(|(id, tablet)| is_spare(tablet) && !self.is_reshaped(**id))
            .map(|(id, _)| *id)
            .collect()
    }

    pub(super) fn remove_tablets(&mut self, tablets: &[TabletId], claims: u64) -> Result<()> {
        if claims != self.claims {
            return Err(refused("a table was created since the removal was planned", "It is planned again."));
        }
        self.tablets.retain(|id, tablet| tablet.pool == Pool::default() || !tablets.contains(id));
        Ok(())
    }
}
