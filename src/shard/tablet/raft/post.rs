//! What the groups of a core say to those of another one in one turn travels together: there are many groups, and each says little.
//!
//! A `Parcel` (`proto/raft.proto`) has a preface (`hearsay.rs`) and messages of groups, none in a keep-alive.
//!
//! Invariant: the preface is written when a parcel leaves, so it is never older than a message in it.

use super::{Kind, Replica, Replicas, hearsay::Preface};
use crate::{
    base::{
        ids::{NodeId, ShardId, TabletId},
        protobuf::MAGIC,
    },
    replication::raft::{self, Body, Entry, Message},
};
use bytes::Bytes;
use std::{collections::BTreeMap, mem, rc::Rc};

/// A parcel takes no message that would make it longer than this. An empty one takes any.
const PARCEL_BYTES_MAX: usize = 32 << 10;
/// The room that one begins with.
const PARCEL_BYTES_MIN: usize = 256;

/// What waits to be sent.
#[derive(Default)]
pub(super) struct Post(BTreeMap<Address, Parcel>);

type Address = (NodeId, ShardId, Kind);

#[derive(Default)]
struct Parcel {
    bytes: Vec<u8>,
    /// How long the last one was.
    sent_bytes: usize,
}

/// A pause stops only these, so that a paused leader can still prove that it leads.
fn carries_data(message: &Message) -> bool {
    matches!(message.body, Body::Append { .. } | Body::Install(_))
}

impl Replicas {
    /// Has a message of a tablet's group sent, by [`Replicas::send_parcels`] at the latest.
    pub(super) fn post(&self, tablet: TabletId, message: Message) {
        let Some(core) = self.0.link.borrow().as_ref().and_then(|link| link.core_of(message.to, tablet)) else {
            return;
        };
        if carries_data(&message) && self.is_paused_for(tablet, message.to.node) {
            return;
        }
        let Post(parcels) = &mut *self.0.post.borrow_mut();
        let (kind, size) = match &message.body {
            Body::Append { entries, .. } => (Kind::Entries, entries.iter().map(Entry::size).sum()),
            _ => (Kind::Signal, 0),
        };
        message.encode(self.room(parcels, (message.to.node, core, kind), size));
    }

    /// The parcel into which about so many more bytes go.
    fn room<'p>(&self, parcels: &'p mut BTreeMap<Address, Parcel>, to: Address, bytes: usize) -> &'p mut Vec<u8> {
        let parcel = parcels.entry(to).or_default();
        if parcel.bytes.len() + bytes > PARCEL_BYTES_MAX {
            self.send_parcel(to, parcel);
        }
        if parcel.bytes.is_empty() {
            let usual = parcel.sent_bytes.next_power_of_two().clamp(PARCEL_BYTES_MIN, PARCEL_BYTES_MAX);
            parcel.bytes.reserve(usual.max(bytes + PARCEL_BYTES_MIN));
            parcel.bytes.extend_from_slice(MAGIC);
        }
        &mut parcel.bytes
    }

    /// Sends all that was posted.
    pub(super) fn send_parcels(&self) {
        let Post(parcels) = &mut *self.0.post.borrow_mut();
        parcels.iter_mut().for_each(|(to, parcel)| self.send_parcel(*to, parcel));
    }

    fn send_parcel(&self, (node, core, kind): Address, parcel: &mut Parcel) {
        let bytes = mem::take(&mut parcel.bytes);
        if !bytes.is_empty()
            && let Some(link) = &*self.0.link.borrow()
        {
            let sealed = self.preface().seal(bytes);
            parcel.sent_bytes = sealed.len();
            link.send(node, core, kind, sealed);
        }
    }

    /// Takes a parcel of another node.
    pub fn receive(&self, parcel: Bytes) {
        if !parcel.starts_with(MAGIC) {
            return tracing::warn!(
                "a message between replicas was dropped: its sender runs an older release, and must be upgraded"
            );
        }
        let Some(preface) = Preface::of(&parcel) else {
            return tracing::warn!("a message between replicas was dropped: it does not say whose it is");
        };
        self.hear(preface);
        match raft::decode(&parcel) {
            Ok(messages) if messages.is_empty() => {
                self.note_paused(preface.node, preface.is_paused);
                self.0.detector.borrow_mut().hear(preface.node, self.0.common.env.now());
            }
            Ok(messages) => messages.into_iter().for_each(|message| self.step(message, preface.is_whole)),
            Err(error) => tracing::warn!(%error, "a message between replicas was dropped"),
        }
    }

    fn step(&self, message: Message, is_witness: bool) {
        let Ok(tablet) = u32::try_from(message.group.0).map(TabletId) else { return };
        let counts = |replica: &Rc<Replica>| match &message.body {
            // Its bytes are here; they come another way.
            Body::Install(snapshot) => replica.has_arrived(snapshot.handle),
            // It could not serve writes.
            Body::TimeoutNow => !replica.is_full() && self.disk_failure().is_none() && !replica.integrity.is_damaged(),
            Body::Append { entries, .. } => self.takes_entries(replica, entries),
            // Its vote could not be stored.
            Body::PreVote { .. } | Body::Vote { .. } => !replica.is_stalled(),
            _ => true,
        };
        let replica = self.replica(tablet).filter(|replica| replica.id == message.to);
        let Some(replica) = replica.filter(counts) else { return };
        if carries_data(&message) && self.is_paused_for(tablet, message.from.node) {
            return;
        }
        replica.appointment.iter().for_each(|appointment| appointment.note_progress());
        if is_witness {
            replica.note_witness(&message);
        }
        replica.group.borrow_mut().step(message);
        self.push(&replica);
    }
}
