//! The receiver's side of a snapshot: it puts a tree together beside the one in use, and changes over in one step.
//!
//! A replica has two folders. Its tree is in one; what a leader sends arrives in the other, and is opened there. When the
//! group then takes the snapshot in, the new tree takes the old one's place, and the record that says so names the folder:
//! a crash before that record is durable leaves the old state, one after it the new one. The old folder is emptied last.
//!
//! Invariant: nothing arrives in a folder that a record, durable or not, names.

use super::{
    Replica, Replicas,
    part::{self, Part},
};
use crate::{
    base::{ids::TabletId, limits::SNAPSHOT_MANIFEST_BYTES_MAX, sqlstate::SqlState},
    env::TaskClass,
    error::{Error, Result},
    storage::{
        log::LogPosition,
        lsm::{self, Arriving},
    },
    txn::Follower,
};
use bytes::Bytes;
use std::{path::PathBuf, rc::Rc};

/// Which of a replica's folders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Slot(pub u64);

impl Slot {
    /// The one that is not in use.
    pub fn other(self) -> Slot {
        Slot(u64::from(self.0 == 0))
    }

    /// The name of a replica's directory in this slot.
    pub(super) fn directory_name(self, tablet: TabletId) -> String {
        match self {
            Slot(0) => format!("tablet_{tablet}"),
            Slot(other) => format!("tablet_{tablet}.{other}"),
        }
    }
}

/// How much of a snapshot is here.
pub enum Arrival {
    /// The first bytes of its manifest.
    Manifest { handle: u64, bytes: Vec<u8> },
    /// The manifest, and some tables.
    Tables { handle: u64, arriving: Box<Arriving> },
    /// All of it.
    Ready { handle: u64, follower: Box<Follower> },
}

impl Arrival {
    /// Whether it is all of this snapshot.
    pub(super) fn is_ready(&self, wanted: u64) -> bool {
        matches!(self, Arrival::Ready { handle, .. } if *handle == wanted)
    }
}

/// Lets the next piece come when it is dropped.
pub(super) struct Taking<'a>(&'a Replica);

impl Replica {
    /// Reserves the folder in which snapshots arrive.
    pub(super) fn begin_receiving(&self) -> Taking<'_> {
        self.is_receiving.set(true);
        Taking(self)
    }
}

impl Drop for Taking<'_> {
    fn drop(&mut self) {
        self.0.end_receiving();
    }
}

impl Replicas {
    /// Takes a piece of a snapshot in, and answers it.
    pub async fn take_part(&self, bytes: Bytes) -> Result<Bytes> {
        let part = Part::decode(bytes)?;
        let replica = self.replica(part.tablet).filter(|replica| replica.id == part.to);
        let refused = |why| Error::new(SqlState::CANNOT_CONNECT_NOW, format!("tablet {}: {why}", part.tablet));
        let replica = replica.ok_or_else(|| refused("the replica is not here"))?;
        if replica.is_receiving.get() || replica.group.borrow().installs_snapshot() {
            return Err(refused("another snapshot is being taken in"));
        }
        let _taking = replica.begin_receiving();
        let before = replica.arrival.take();
        let (arrival, missing) = self.take_in(&replica, before, part).await?;
        *replica.arrival.borrow_mut() = Some(arrival);
        Ok(part::encode_missing(&missing))
    }

    async fn take_in(&self, replica: &Replica, before: Option<Arrival>, part: Part) -> Result<(Arrival, Vec<u64>)> {
        let (tablet, handle) = (part.tablet, part.handle);
        match before {
            // A new one: what there is of another has its use if it is of the same tables.
            _ if part.file == part::MANIFEST && part.offset == 0 => {
                self.take_manifest(replica, handle, Vec::new(), part).await
            }
            Some(Arrival::Manifest { handle: known, bytes })
                if (known, part::MANIFEST, bytes.len() as u64) == (handle, part.file, part.offset) =>
            {
                self.take_manifest(replica, handle, bytes, part).await
            }
            Some(Arrival::Tables { handle: known, mut arriving }) if known == handle && part.file != part::END => {
                arriving.put(part.file, part.offset, &part.bytes).await?;
                Ok((Arrival::Tables { handle, arriving }, Vec::new()))
            }
            Some(Arrival::Tables { handle: known, arriving }) if known == handle => {
                arriving.finish().await?;
                let follower =
                    Box::new(self.open_tree(tablet, replica.slot.get().other(), replica.id.incarnation).await?);
                Ok((Arrival::Ready { handle, follower }, Vec::new()))
            }
            _ => Err(Error::new(SqlState::PROTOCOL_VIOLATION, "a piece of a snapshot came that does not follow")),
        }
    }

    async fn take_manifest(
        &self,
        replica: &Replica,
        handle: u64,
        mut bytes: Vec<u8>,
        part: Part,
    ) -> Result<(Arrival, Vec<u64>)> {
        if part.length > SNAPSHOT_MANIFEST_BYTES_MAX {
            let message = format!("the manifest of a snapshot has {} bytes", part.length);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        bytes.extend_from_slice(&part.bytes);
        if !part.is_last() {
            return Ok((Arrival::Manifest { handle, bytes }, Vec::new()));
        }
        let options = self.tree_options(part.tablet, replica.slot.get().other());
        let arriving = Box::new(Arriving::begin(&self.0.common.env, &options, &bytes).await?);
        let missing = arriving.missing().collect();
        Ok((Arrival::Tables { handle, arriving }, missing))
    }

    /// The tree that was in use until the record that ends at `end` is not needed when that is durable.
    pub(super) fn give_up(&self, replica: &Rc<Replica>, old: Option<Box<Follower>>, end: LogPosition) {
        let (replicas, replica) = (self.clone(), replica.clone());
        let giving_up = async move {
            if replicas.0.log.durable(end).await.is_err() {
                // The node stops; the next start finds out which one counts.
                return;
            }
            let dir = replicas.dir_of(replica.tablet, replica.slot.get().other());
            let closed = if let Some(old) = &old { old.lsm().close().await } else { Ok(()) };
            let cleared = lsm::clear(&replicas.0.common.env, &dir).await;
            if let Err(error) = closed.and(cleared) {
                tracing::warn!(%error, "an old tree is still there; the next snapshot replaces it");
            }
            replica.end_receiving();
        };
        self.0.common.env.spawn(TaskClass::Background, giving_up).detach();
    }

    /// A replica's folder.
    pub(super) fn dir_of(&self, tablet: TabletId, slot: Slot) -> PathBuf {
        self.0.options.dir.join(slot.directory_name(tablet))
    }
}
