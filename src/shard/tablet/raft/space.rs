//! Replicas on a full disk. They stay in their groups, so that reads go on, and catch up when there is room again.
//!
//! The disk counts as full from the moment that the log cannot prepare its next segment, or a tree cannot be flushed. The rest of
//! the current segment is then used in three stages:
//!
//! 1. The core tells the other nodes (`control/repair.rs`). Leaders without a majority that has room refuse new writes with 53100,
//!    and the writes in flight still fit.
//! 2. Followers drop entries, as if the network had lost them. A reserve stays for votes and the first entries of new leaders.
//! 3. A write that does not fit waits in memory, and its group acknowledges nothing until the write is durable.
//!
//! Only an append that the log has refused is repeated. A write or sync that fails on the device ends the process.

use super::{Replica, Replicas};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        sqlstate::SqlState,
    },
    catalog::CLUSTER_SYSTEM_TABLET,
    env::signal::Signal,
    error::{Effect, Error, Result},
    replication::raft::{Entry, Payload, ReplicaId, WriteNumber},
    storage::reserve::{self, ReserveUse},
    txn::{self, Follower},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    rc::Rc,
    time::Duration,
};

/// Another node's disk counts as full for so long after it has said so. It repeats that more often.
const FULL_FOR: Duration = Duration::from_secs(2);
/// How often a caller looks whether the driver has taken a group's duties.
const DRIVER_POLL: Duration = Duration::from_millis(1);

/// What a core knows of full disks.
#[derive(Default)]
pub(super) struct Space {
    /// Whether any is full. Every write checks it.
    pub is_short: Rc<Cell<bool>>,
    own: RefCell<Option<Error>>,
    filled: Signal,
    /// Until when those of other nodes count as full.
    others: RefCell<BTreeMap<NodeId, Duration>>,
    /// The replicas with deferred writes.
    stalled: RefCell<Vec<Rc<Replica>>>,
}

/// A write of a Raft group, on its way into the core's log.
pub(super) struct Unwritten {
    pub bytes: Vec<u8>,
    pub number: WriteNumber,
    pub first_index: Option<u64>,
    /// Whether it installs a snapshot, and the tree that this replaces.
    pub installs: bool,
    pub old: Option<Box<Follower>>,
}

impl Replicas {
    /// Why this core cannot write, if its disk is full.
    pub fn disk_failure(&self) -> Option<Error> {
        self.0.space.own.borrow().clone()
    }

    /// Waits until this core's disk is full.
    pub async fn await_full_disk(&self) {
        while self.disk_failure().is_none() {
            self.0.space.filled.wait().await;
        }
    }

    /// Records that another node's disk is full.
    pub fn note_full_disk(&self, node: NodeId) {
        self.0.space.others.borrow_mut().insert(node, self.env().now() + FULL_FOR);
        self.0.space.is_short.set(true);
    }

    /// Whether a node's disk is known to be full.
    pub(in crate::tablet) fn is_disk_full(&self, node: NodeId) -> bool {
        let space = &self.0.space;
        if node == self.0.options.node {
            space.own.borrow().is_some()
        } else {
            space.others.borrow().contains_key(&node)
        }
    }

    /// Whether a majority of a group is alive and has room.
    pub(super) fn has_room(&self, replica: &Replica) -> bool {
        let can_write = |id: ReplicaId| !self.is_disk_full(id.node) && !self.suspects(id.node);
        replica.group.borrow().membership().agreed(|id| can_write(id).into()) == 1
    }

    /// The error for a write that fails because of these nodes, if the disk of any is full.
    pub(in crate::tablet) fn no_space(&self, nodes: impl Iterator<Item = NodeId>) -> Option<Error> {
        let full: Vec<String> = nodes.filter(|node| self.is_disk_full(*node)).map(|node| self.name_of(node)).collect();
        let error = (!full.is_empty()).then(|| {
            Error::new(SqlState::DISK_FULL, format!("no space left on the disk of {}", full.join(" and ")))
                .with_hint("Free some disk space there. Writes then go on by themselves.")
        })?;
        Some(match self.disk_failure() {
            Some(own) => error.with_detail(format!("On {}: {own}.", self.name_of(self.0.options.node))),
            None => error,
        })
    }

    /// Fails if a leader cannot commit for lack of space: with 57P03 if its successor will be able to, else with 53100.
    pub(super) fn check_space(&self, replica: &Replica) -> Result<()> {
        if self.disk_failure().is_none() && self.has_room(replica) {
            return Ok(());
        }
        let voters = replica.group.borrow().membership().clone();
        let Some(error) = self.no_space(voters.replicas().filter(|id| voters.is_voter(*id)).map(|id| id.node)) else {
            return Ok(());
        };
        Err(match self.successor(replica) {
            Some(_) => Error::new(SqlState::CANNOT_CONNECT_NOW, format!("the tablet's leader is changing: {error}")),
            None => error,
        })
    }

    /// Fails with 53100 if a replica has used so much of its disk reserve, and a DROP would need that replica's node: because
    /// this tablet or the system tablet has no majority with room. A minority may fill its disks.
    pub(super) fn check_reserve(&self, tablet: TabletId, from: ReserveUse) -> Result<()> {
        let Some(link) = self.0.link.borrow().clone() else { return Ok(()) };
        let (known, own) = (self.0.home.lsm().memory().disk_reserve(), self.0.options.node);
        let is_short = |node: &NodeId| from <= if *node == own { known.own_use() } else { known.use_of_peer(*node) };
        let nodes_of = |tablet| link.seats(tablet).iter().map(|seat| seat.node).partition::<Vec<_>, _>(is_short);
        let ((short, others), system) = (nodes_of(tablet), nodes_of(CLUSTER_SYSTEM_TABLET));
        let harms_system = system.0.len() >= system.1.len() && short.iter().any(|node| system.0.contains(node));
        if short.is_empty() || short.len() < others.len() && !harms_system {
            return Ok(());
        }
        let names: Vec<String> = short.into_iter().map(|node| self.name_of(node)).collect();
        Err(reserve::refusal(&names.join(" and ")))
    }

    /// The error for a request that has met a full disk, maybe before the periodic check has.
    pub(in crate::tablet) fn explain_full_disk(&self, tablet: TabletId, error: Error) -> Error {
        let Some(replica) = self.replica(tablet).filter(|_| error.effect() == Effect::NotDone) else { return error };
        if self.disk_failure().is_none() {
            self.check_disk();
            self.0.repairs.wake.set();
        }
        // The request may have done a part of its work, so it must not be sent again as it is.
        self.check_space(&replica).err().map_or(error, txn::interrupted)
    }

    /// Fails with 53100 if fewer than `wanted` replicas of a multi-leader tablet have room.
    pub(in crate::tablet) fn check_quorum_space(&self, tablet: TabletId, wanted: usize) -> Result<()> {
        let Some(link) = self.0.link.borrow().clone().filter(|_| self.0.space.is_short.get()) else { return Ok(()) };
        let seats = link.seats(tablet);
        let with_room = seats.iter().filter(|seat| !self.is_disk_full(seat.node)).count();
        let error = self.no_space(seats.iter().map(|seat| seat.node));
        error.filter(|_| with_room < wanted.min(seats.len())).map_or(Ok(()), Err)
    }

    /// Waits until a replica's current term is in the log. On a full disk the node's topology file may not have it.
    pub async fn sync_state(&self, tablet: TabletId) -> Result<()> {
        let replica = self.replica(tablet).ok_or_else(|| self.led_elsewhere(tablet))?;
        while replica.is_queued.get() {
            self.env().sleep(DRIVER_POLL).await;
        }
        if replica.is_stalled() {
            return Err(self.0.log.no_space());
        }
        self.0.log.write_out();
        self.0.log.durable(self.0.log.end()).await
    }

    /// Whether most replicas of the system tablet have room, so that it can record a new leader.
    pub(super) fn system_has_room(&self) -> bool {
        let seats = self.0.link.borrow().as_ref().map(|link| link.seats(CLUSTER_SYSTEM_TABLET)).unwrap_or_default();
        2 * seats.iter().filter(|seat| self.is_disk_full(seat.node)).count() < seats.len()
    }

    /// Whether a follower may take these entries from its leader. It also drops them while its disk, though not full, is far
    /// behind with the files of a bulk load.
    pub(super) fn takes_entries(&self, replica: &Replica, entries: &[Entry]) -> bool {
        let has_data = entries.iter().any(|entry| matches!(entry.payload, Payload::Command(_)));
        if has_data
            && replica.lsm().is_some_and(|lsm| lsm.is_behind_on_ingestion())
            && !txn::Broken::UnboundedIngestion.is_selected(self.0.common.options.broken)
        {
            return false;
        }
        if entries.is_empty() || !self.0.log.is_full() && !replica.is_stalled() {
            return true;
        }
        !replica.is_stalled() && (!has_data || self.0.log.leaves_reserve(entries.iter().map(Entry::size).sum()))
    }

    /// Keeps a write until the log has room for it.
    pub(super) fn defer(&self, replica: &Rc<Replica>, write: Unwritten) {
        if !replica.is_stalled() {
            self.0.space.stalled.borrow_mut().push(replica.clone());
        }
        replica.deferred.borrow_mut().push_back(write);
    }

    /// Has a full disk noticed without delay.
    pub(super) fn check_log(&self) {
        if self.0.log.is_full() && self.0.space.own.borrow().is_none() {
            self.0.repairs.wake.set();
        }
    }

    /// Appends the deferred writes that fit now, and updates what is known of the disks.
    pub(super) fn check_disk(&self) {
        let space = &self.0.space;
        for replica in space.stalled.take() {
            for write in replica.deferred.take() {
                match self.0.keeps(&replica) {
                    true => self.append(&replica, write),
                    false if write.installs => replica.end_receiving(),
                    false => {}
                }
            }
        }
        let is_log_full = self.0.log.is_full() || !space.stalled.borrow().is_empty();
        let of_trees = || self.0.used.borrow().iter().find_map(|replica| replica.lsm()?.failure());
        let failure = is_log_full.then(|| self.0.log.no_space()).or_else(of_trees);
        match (space.own.replace(failure.clone()), &failure) {
            (None, Some(error)) => {
                tracing::warn!(%error, "the disk is full: replicas here serve reads, and catch up when there is room");
                space.filled.set();
            }
            (Some(_), None) => tracing::info!("the disk has room again"),
            _ => {}
        }
        let now = self.env().now();
        space.others.borrow_mut().retain(|_, until| now < *until);
        space.is_short.set(failure.is_some() || !space.others.borrow().is_empty());
    }
}
