//! The coordinator of multi-leader tables: writes at W, reads at R, and the session's guarantees.
//!
//! A write goes to one replica, its origin, which passes it to the others and answers when W have synced it (`write.rs`). A point
//! read asks R replicas, merges their records and repairs those that lag. A scan runs on one replica, which first pulls what R - 1
//! others have (`read.rs`). Under a sloppy quorum, nodes without a replica stand in for those that are down (`hints.rs`).
//! The writes of a hot key may be spread over several tablets (`salting.rs`).
//!
//! Invariants:
//! - 57P03 means that nothing was written. Once any replica may have a write, a failure has an unknown effect.
//! - One of the replicas that answer a read has all operations of the session token, and the positions of all that answer are added to it.

mod hints;
mod read;
mod salting;
mod write;

pub use hints::read_stored_hints;
pub use hints::{HintCount, HintStore, SaveLate, hint_counts};
pub use write::{Receipt, WriteOptions, partly_written};

use super::Kv;
use crate::{
    base::{
        boxed::boxed,
        ids::{NodeId, Seat, ShardId, TabletId},
        modes::Quorum,
        session::SessionToken,
        sqlstate::SqlState,
    },
    catalog::{Keyspace, Table},
    cluster::zones,
    error::{Error, Result},
    rpc::Router,
    txn::stale_snapshot,
};
use std::{cell::RefCell, sync::Arc};

/// The quorums that a connection or request asks for. `None` takes the table's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Consistency {
    pub write: Option<Quorum>,
    pub read: Option<Quorum>,
    pub sloppy: Option<bool>,
}

/// One session's access to one multi-leader table. Its calls do not count operations for the hot spot statistics.
///
/// A 40001 from any of them means that nothing was written, and that the caller should refresh its catalog and try again.
#[derive(Clone, Copy)]
pub struct Quorums<'a> {
    pub kv: &'a Kv,
    pub table: &'a Table,
    pub consistency: Consistency,
    pub session: &'a RefCell<SessionToken>,
}

impl<'a> Quorums<'a> {
    fn router(self) -> &'a Router {
        self.kv.router()
    }

    /// W among so many replicas.
    fn write_quorum(self, replicas: usize) -> usize {
        self.write_rule().of(replicas)
    }

    fn write_rule(self) -> Quorum {
        let of_table = self.table.multi.as_ref().map(|options| options.write_quorum);
        self.consistency.write.or(of_table).unwrap_or_default()
    }

    /// R among so many replicas.
    fn read_quorum(self, replicas: usize) -> usize {
        let of_table = self.table.multi.as_ref().map(|options| options.read_quorum);
        self.consistency.read.or(of_table).unwrap_or_default().of(replicas)
    }

    /// The replicas of a tablet, nearest first. The catalog may name a new tablet before the topology does, and quorums must not be
    /// taken of an empty list.
    async fn known_replicas(self, tablet: TabletId) -> Result<Vec<Seat>> {
        let mut replicas = self.router().replicas_of(tablet);
        if replicas.is_empty() {
            boxed(self.router().await_replicas(tablet)).await;
            replicas = self.router().replicas_of(tablet);
        }
        if replicas.is_empty() {
            let message = format!("this node does not know the replicas of tablet {tablet} yet");
            return Err(Error::new(SqlState::CANNOT_CONNECT_NOW, message).with_hint("Try again."));
        }
        Ok(replicas)
    }

    fn keyspace(self) -> Result<Arc<Keyspace>> {
        let keyspace = self.router().catalog().keyspace(self.table.keyspace).cloned();
        keyspace.ok_or_else(|| stale_snapshot().with_stale_catalog())
    }

    fn tablet_of(self, keyspace: &Keyspace, key: &[u8]) -> Result<TabletId> {
        keyspace.tablet_of_key(self.table, key).ok_or_else(|| Error::internal("a key belongs to no tablet"))
    }

    /// The hint stores that may stand in for a tablet's replicas, none unless the quorum is sloppy. All coordinators list them in the
    /// same order, so that readers ask those that writers have used.
    fn substitutes(self, tablet: TabletId, replicas: &[Seat]) -> Vec<Seat> {
        let of_table = self.table.multi.as_ref().map(|options| options.sloppy);
        if self.consistency.sloppy.or(of_table) != Some(true) {
            return Vec::new();
        }
        let topology = self.router().topology();
        let has_replica = |node: NodeId| replicas.iter().any(|replica| replica.node == node);
        let others = topology.members.iter().filter(|(node, member)| !member.is_leaving && !has_replica(**node));
        let mut seats: Vec<Seat> = others.map(|(node, _)| Seat { node: *node, core: ShardId(0) }).collect();
        let first = (tablet.0 as usize).checked_rem(seats.len()).unwrap_or(0);
        seats.rotate_left(first);
        seats.retain(|seat| self.router().is_reachable(*seat));
        if zones::are_used(&topology) {
            let holders = replicas.iter().filter(|seat| self.router().is_reachable(**seat)).map(|seat| seat.node);
            zones::order_substitutes(&topology, holders.collect(), &mut seats, replicas.len());
        }
        seats
    }

    /// The error for a quorum that is known to be out of reach. `kind` is `read` or `write`.
    fn too_few(self, kind: &str, tablet: TabletId, needed: usize, live: usize) -> Error {
        let topology = self.router().topology();
        if topology.is_lost(tablet) {
            return crate::cluster::rebuild::lost_error(&topology, tablet);
        }
        let message = format!("too few replicas of table \"{}\" are available for a {kind}", self.table.name);
        let letter = &kind[..1];
        Error::new(SqlState::CANNOT_CONNECT_NOW, message)
            .with_detail(format!("The {kind} quorum is {needed}, and tablet {tablet} has {live}."))
            .with_hint(format!(
                "Start the missing nodes, or ask for fewer: SET distdb.{kind}_quorum = 'one', or {letter}=1 over HTTP."
            ))
    }
}
