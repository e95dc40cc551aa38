//! What a replica that was elected must know before it serves, as the other replicas can tell it.
//!
//! It must draw no timestamp that a former leader has served a snapshot at, and let nobody write by a catalog that has been
//! replaced. As a rule the system tablet tells it both. So that it need not wait for that, all that cores say to each other about
//! their groups begins with their clock, and with when a table was last fenced. A leader serves a snapshot, or vouches for a fence,
//! after a round of messages that a majority has answered; one of these is in every majority that follows the next leader.
//!
//! Nothing of it is on disk. A core that has started, or has seen the members of a group change, may lack what others have heard: it
//! does not count until it has been handed an epoch again. Nor is it of any use where leaders read by lease, without a round.

use super::{Replica, Replicas};
use crate::{
    base::{
        ids::{NodeId, TabletId},
        protobuf,
        time::Timestamp,
    },
    env::signal::Signal,
    replication::raft::{Body, Message, ReplicaId, Term, proto},
    txn::Common,
};
use bytes::Bytes;
use std::cell::Cell;

/// The field of a `Parcel` in `proto/raft.proto`.
const PREFACE: u32 = 3;

/// What a core says before all else.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Preface {
    pub node: NodeId,
    pub clock: Timestamp,
    /// The last one that is known to have been handed out: those that lapse are counted from there.
    pub epoch: Timestamp,
    pub fenced: Timestamp,
    /// It has missed nothing.
    pub is_whole: bool,
    /// Its leader-follower replicas neither send nor take entries.
    pub is_paused: bool,
}

impl Preface {
    /// Completes a parcel.
    pub fn seal(&self, mut parcel: Vec<u8>) -> Bytes {
        let Preface { node, clock, epoch, fenced, is_whole, is_paused } = *self;
        let preface =
            proto::Preface { node: node.0, is_whole, is_paused, clock: clock.0, epoch: epoch.0, fenced: fenced.0 };
        prost::encoding::message::encode(PREFACE, &preface, &mut parcel);
        parcel.into()
    }

    /// A parcel without messages.
    pub fn sign_of_life(&self) -> Bytes {
        self.seal(protobuf::MAGIC.to_vec())
    }

    /// Reads the preface of a parcel.
    pub fn of(parcel: &[u8]) -> Option<Preface> {
        let bytes = protobuf::read_integers_and::<0>(parcel, PREFACE)?.1?;
        let proto::Preface { node, is_whole, is_paused, clock, epoch, fenced } = prost::Message::decode(bytes).ok()?;
        let [clock, epoch, fenced] = [clock, epoch, fenced].map(Timestamp);
        let preface = Preface { node: NodeId(node), clock, epoch, fenced, is_whole, is_paused };
        // A clock never goes back, and after such a time there would soon be none left.
        (epoch.max(fenced) <= clock && clock.millis() < Timestamp::MAX.millis()).then_some(preface)
    }
}

/// See the module. One core's.
#[derive(Default)]
pub struct Hearsay {
    /// Changes of the catalog that were under way at this time may have been committed.
    fenced: Cell<Timestamp>,
    /// What that was when the catalog was last asked for, and came.
    settled: Cell<Timestamp>,
    /// How often the core has had reason to think that it missed something, and at which count it last made up for it.
    gaps: Cell<u64>,
    closed: Cell<Option<u64>>,
    news: Signal,
}

impl Hearsay {
    /// A table is fenced at a time that is of a later epoch than all before the fence was asked for.
    pub fn note_fence(&self, at: Timestamp) {
        if at > self.fenced.get() {
            self.fenced.set(at);
            self.news.set();
        }
    }

    pub(super) fn note_gap(&self) {
        self.gaps.update(|gaps| gaps + 1);
        self.news.set();
    }

    fn is_whole(&self) -> bool {
        self.closed.get() == Some(self.gaps.get())
    }

    /// Whether the core knows as much of time and tables as it has heard that there is to know.
    fn is_certain(&self) -> bool {
        self.is_whole() && self.settled.get() == self.fenced.get()
    }

    /// Waits until the core is in doubt, and has the system tablet end it: `epoch` gives a time of a new epoch, `catalog` fetches
    /// the catalog and tells whether it came.
    pub async fn renew(&self, epoch: impl Future<Output = Option<Timestamp>>, catalog: impl Future<Output = bool>) {
        while self.is_certain() {
            self.news.wait().await;
        }
        if !self.is_whole() {
            let gaps = self.gaps.get();
            let Some(now) = epoch.await else { return };
            // It may have been the only one to hear of a fence.
            self.note_fence(now);
            self.closed.set(Some(gaps));
        }
        let fenced = self.fenced.get();
        if catalog.await {
            self.settled.set(fenced);
        }
    }
}

/// Followers that have answered a leader, and had missed nothing.
#[derive(Default)]
pub struct Witnesses {
    term: Term,
    replicas: Vec<ReplicaId>,
}

impl Replica {
    /// A message has come from a core that has missed nothing.
    pub(super) fn note_witness(&self, message: &Message) {
        if !matches!(message.body, Body::AppendAccepted { .. } | Body::HeartbeatAnswer { .. }) {
            return;
        }
        let mut witnesses = self.witnesses.borrow_mut();
        if message.term > witnesses.term {
            *witnesses = Witnesses { term: message.term, replicas: Vec::new() };
        }
        let is_new = message.term == witnesses.term && !witnesses.replicas.contains(&message.from);
        if is_new && self.group.borrow().membership().is_voter(message.from) {
            witnesses.replicas.push(message.from);
        }
    }
}

impl Replicas {
    /// What this core has heard.
    pub fn hearsay(&self) -> &Hearsay {
        &self.0.hearsay
    }

    /// Whether the replica of a tablet, which was elected, has heard all that it must know.
    pub fn is_informed(&self, tablet: TabletId) -> bool {
        // No majority stands behind an appointed leader.
        let Some(replica) = self.replica(tablet).filter(|replica| replica.appointment.is_none()) else { return false };
        let (group, witnesses) = (replica.group.borrow(), replica.witnesses.borrow());
        let has_told =
            |id| id == replica.id || witnesses.term == group.status().term && witnesses.replicas.contains(&id);
        self.0.hearsay.is_certain() && group.membership().agreed(|id| has_told(id).into()) == 1
    }

    pub(super) fn preface(&self) -> Preface {
        let (hearsay, sequencer) = (&self.0.hearsay, &self.0.common.sequencer);
        let (epoch, fenced) = (sequencer.handed(), hearsay.fenced.get());
        // Another core may be amid noting the epoch.
        let clock = sequencer.last().max(epoch);
        let (node, is_whole) = (self.0.options.node, hearsay.is_whole());
        Preface { node, clock, epoch, fenced, is_whole, is_paused: self.is_paused_with(node) }
    }

    pub(super) fn hear(&self, preface: Preface) {
        let Common { sequencer, env, .. } = &self.0.common;
        if preface.epoch > sequencer.handed() {
            sequencer.hand(preface.epoch, env.now());
        }
        sequencer.saw(preface.clock);
        self.0.hearsay.note_fence(preface.fenced);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_preface_comes_back_and_a_senseless_one_is_refused() {
        let [fenced, epoch, clock] = [7, 8, 9].map(Timestamp::from_millis);
        let preface = Preface { node: NodeId(70_000), clock, epoch, fenced, is_whole: true, is_paused: true };
        let bytes = preface.sign_of_life();
        assert_eq!(Preface::of(&bytes), Some(preface));
        assert!((0..bytes.len()).all(|end| Preface::of(&bytes[..end]).is_none()));
        let later = clock.next();
        for senseless in [
            Preface { epoch: later, ..preface },
            Preface { fenced: later, ..preface },
            Preface { clock: Timestamp::MAX, ..preface },
        ] {
            assert_eq!(Preface::of(&senseless.sign_of_life()), None);
        }
    }

    #[test]
    fn a_preface_keeps_its_bytes() {
        let [fenced, epoch, clock] = [7, 8, 9].map(Timestamp);
        let preface = Preface { node: NodeId(3), clock, epoch, fenced, is_whole: true, is_paused: false };
        let expected = "0d646462311a1f08031001210900000000000000290800000000000000310700000000000000";
        assert_eq!(crate::base::golden::hexadecimal(&preface.sign_of_life()), expected);
    }
}
