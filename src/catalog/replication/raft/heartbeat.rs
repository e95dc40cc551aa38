//! Heartbeats of all groups between two nodes travel together.
//!
//! Groups know nothing of this: their messages pass through a [`Coalescer`] that keeps the heartbeats back, and at the
//! end of a round of ticks each node gets one frame (or a few, for they are bounded). What sleeping groups say before they
//! fall asleep goes along.

use super::message::Message;
use crate::base::ids::NodeId;
use crate::base::limits::RAFT_HEARTBEATS_PER_FRAME_MAX;
use std::collections::BTreeMap;

/// Keeps heartbeats by the nodes that they go to. One node's own; made once and used for ever.
#[derive(Debug, Default)]
pub struct Coalescer {
    waiting: BTreeMap<NodeId, Vec<Message>>,
}

impl Coalescer {
    /// Keeps a heartbeat; gives any other message back.
    pub fn keep(&mut self, message: Message) -> Option<Message> {
        if !message.is_beat() {
            return Some(message);
        }
        self.waiting.entry(message.to.node).or_default().push(message);
        None
    }

    /// Gives out what was kept, as the bytes of frames; [`decode`](super::decode) takes them apart.
    pub fn flush(&mut self, mut send: impl FnMut(NodeId, Vec<u8>)) {
        for (node, messages) in &mut self.waiting {
            for frame in messages.chunks(RAFT_HEARTBEATS_PER_FRAME_MAX) {
                let mut bytes = Vec::with_capacity(16 + frame.len() * 32);
                frame.iter().for_each(|beat| beat.encode(&mut bytes));
                send(*node, bytes);
            }
            messages.clear();
        }
    }

    /// A node is gone: what it would get is forgotten, and the memory for it.
    pub fn forget(&mut self, node: NodeId) {
        self.waiting.remove(&node);
    }
}

#[cfg(test)]
mod tests {
    use super::super::entry::{EntryId, GroupId, Index, ReplicaId, Term};
    use super::super::message::Body;
    use super::{super::decode, *};

    fn beat(group: u64, to: u32, body: Body) -> Message {
        Message { group: GroupId(group), from: ReplicaId::first(1), to: ReplicaId::first(to), term: Term(7), body }
    }

    #[test]
    fn one_frame_a_node() {
        let mut coalescer = Coalescer::default();
        let beats: Vec<Message> = [9, 2, u64::MAX, 0, 3]
            .into_iter()
            .flat_map(|group| {
                let heartbeat = Body::Heartbeat { commit: Index(group / 2), round: 3 };
                [beat(group, 2, heartbeat), beat(group, 3, Body::Sleep { last: EntryId::new(1, group) })]
            })
            .collect();
        assert!(beats.iter().all(|message| coalescer.keep(message.clone()).is_none()));
        let alone = beat(1, 2, Body::TimeoutNow);
        assert_eq!(coalescer.keep(alone.clone()), Some(alone));
        let mut frames = Vec::new();
        coalescer.flush(|node, bytes| frames.push((node, decode(&bytes.into()).unwrap())));
        assert_eq!(frames.len(), 2);
        for (node, messages) in frames {
            let expected: Vec<Message> = beats.iter().filter(|beat| beat.to.node == node).cloned().collect();
            assert_eq!(messages, expected);
        }
        coalescer.flush(|_, _| panic!("nothing is left"));
    }

    #[test]
    fn frames_are_bounded_and_small() {
        let mut coalescer = Coalescer::default();
        let groups = RAFT_HEARTBEATS_PER_FRAME_MAX as u64 + 1;
        for group in 0..groups {
            coalescer.keep(beat(group, 2, Body::Heartbeat { commit: Index(5), round: 0 }));
        }
        let mut sizes = Vec::new();
        coalescer.flush(|_, bytes| sizes.push((bytes.len(), decode(&bytes.into()).unwrap().len())));
        assert_eq!(sizes.iter().map(|(_, count)| *count).collect::<Vec<_>>(), [groups as usize - 1, 1]);
        assert!(sizes[0].0 < 16 * groups as usize, "{sizes:?}");
    }
}
