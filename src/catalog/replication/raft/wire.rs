//! The messages of a `Parcel` in `proto/raft.proto`. Each message there has its integers first, numbered from 1.
//!
//! Commands are not copied when they are decoded: they keep the memory that they arrived in.

use crate::{
    base::{
        ids::NodeId,
        limits::{RAFT_APPEND_ENTRIES_MAX, RAFT_COMMAND_BYTES_MAX, RAFT_PARCEL_MESSAGES_MAX, RAFT_REPLICAS_MAX},
        protobuf::{begin, end, put_bytes, put_varints, read_integers},
        sqlstate::SqlState,
    },
    error::{Error, Result},
    replication::raft::{
        Body, Entry, EntryId, GroupId, Index, Membership, Message, Payload, ReplicaId, Snapshot, Term,
    },
};
use bytes::Bytes;
use std::sync::Arc;

/// As many as a core has groups that are busy, as a rule.
const USUAL_MESSAGES: usize = 8;

const PARCEL_MESSAGES: u32 = 2;
const APPEND_ENTRIES: u32 = 5;
const INSTALL_MEMBERSHIP: u32 = 4;

// `Message.body`.
const APPEND: u32 = 7;
const APPEND_ACCEPTED: u32 = 8;
const APPEND_REFUSED: u32 = 9;
const HEARTBEAT: u32 = 10;
const HEARTBEAT_ANSWER: u32 = 11;
const SLEEP: u32 = 12;
const AWAKE: u32 = 13;
const READ_INDEX: u32 = 14;
const READ_INDEX_ANSWER: u32 = 15;
const PRE_VOTE: u32 = 16;
const PRE_VOTE_ANSWER: u32 = 17;
const VOTE: u32 = 18;
const VOTE_ANSWER: u32 = 19;
const INSTALL: u32 = 20;
const TIMEOUT_NOW: u32 = 21;

// `Entry.payload`.
const COMMAND: u32 = 3;
const MEMBERSHIP: u32 = 4;
const NOOP: u32 = 5;

impl Message {
    /// Appends the message to a parcel.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let Message { group, from, to, term, body } = self;
        let start = begin(PARCEL_MESSAGES, out);
        put_varints(
            &[group.0, from.node.0.into(), from.incarnation.into(), to.node.0.into(), to.incarnation.into(), term.0],
            out,
        );
        put_body(body, out);
        end(start, out);
    }
}

fn put_body(body: &Body, out: &mut Vec<u8>) {
    let (number, integers) = match body {
        Body::Append { previous, commit, everywhere, entries: _ } => {
            (APPEND, [previous.term.0, previous.index.0, commit.0, everywhere.0])
        }
        Body::AppendAccepted { last } => (APPEND_ACCEPTED, [last.0, 0, 0, 0]),
        Body::AppendRefused { previous, hint } => (APPEND_REFUSED, [hint.term.0, hint.index.0, previous.0, 0]),
        Body::Heartbeat { commit, round } => (HEARTBEAT, [commit.0, *round, 0, 0]),
        Body::HeartbeatAnswer { round } => (HEARTBEAT_ANSWER, [*round, 0, 0, 0]),
        Body::Sleep { last } => (SLEEP, [last.term.0, last.index.0, 0, 0]),
        Body::Awake => (AWAKE, [0; 4]),
        Body::ReadIndex { context } => (READ_INDEX, [*context, 0, 0, 0]),
        Body::ReadIndexAnswer { context, index } => {
            (READ_INDEX_ANSWER, [*context, index.unwrap_or_default().0, u64::from(index.is_some()), 0])
        }
        Body::PreVote { last } => (PRE_VOTE, [last.term.0, last.index.0, 0, 0]),
        Body::PreVoteAnswer { granted } => (PRE_VOTE_ANSWER, [u64::from(*granted), 0, 0, 0]),
        Body::Vote { last, transfer } => (VOTE, [last.term.0, last.index.0, u64::from(*transfer), 0]),
        Body::VoteAnswer { granted } => (VOTE_ANSWER, [u64::from(*granted), 0, 0, 0]),
        Body::Install(snapshot) => (INSTALL, [snapshot.id.term.0, snapshot.id.index.0, snapshot.handle, 0]),
        Body::TimeoutNow => (TIMEOUT_NOW, [0; 4]),
    };
    let start = begin(number, out);
    put_varints(&integers, out);
    match body {
        Body::Append { entries, .. } => entries.iter().for_each(|entry| put_entry(entry, out)),
        Body::Install(snapshot) => put_membership(INSTALL_MEMBERSHIP, &snapshot.membership, out),
        _ => {}
    }
    end(start, out);
}

fn put_entry(entry: &Entry, out: &mut Vec<u8>) {
    let start = begin(APPEND_ENTRIES, out);
    put_varints(&[entry.id.term.0, entry.id.index.0], out);
    match &entry.payload {
        Payload::Command(command) => put_bytes(COMMAND, command, out),
        Payload::Membership(membership) => put_membership(MEMBERSHIP, membership, out),
        Payload::Noop => put_bytes(NOOP, &[], out),
    }
    end(start, out);
}

fn put_membership(number: u32, membership: &Membership, out: &mut Vec<u8>) {
    let start = begin(number, out);
    for (number, replicas) in (1..).zip([&membership.voters, &membership.outgoing, &membership.learners]) {
        for replica in replicas {
            let start = begin(number, out);
            put_varints(&[replica.node.0.into(), replica.incarnation.into()], out);
            end(start, out);
        }
    }
    end(start, out);
}

/// Reads the messages of a parcel.
pub fn decode(parcel: &Bytes) -> Result<Vec<Message>> {
    let mut messages = Vec::with_capacity(USUAL_MESSAGES);
    read_integers::<0>(parcel, |number, bytes| match number {
        PARCEL_MESSAGES => push_within(RAFT_PARCEL_MESSAGES_MAX, &mut messages, read_message(bytes, parcel)?),
        _ => Some(()),
    })
    .ok_or_else(|| Error::new(SqlState::PROTOCOL_VIOLATION, "a message of raft cannot be read"))?;
    Ok(messages)
}

fn push_within<T>(max: usize, list: &mut Vec<T>, item: T) -> Option<()> {
    (list.len() < max).then(|| list.push(item))
}

fn replica(node: u64, incarnation: u64) -> Option<ReplicaId> {
    Some(ReplicaId { node: NodeId(node.try_into().ok()?), incarnation: incarnation.try_into().ok()? })
}

fn read_message(bytes: &[u8], parcel: &Bytes) -> Option<Message> {
    let mut body = None;
    let [group, from_node, from_incarnation, to_node, to_incarnation, term] =
        read_integers::<6>(bytes, |number, bytes| {
            if (APPEND..=TIMEOUT_NOW).contains(&number) {
                body = Some(read_body(number, bytes, parcel)?);
            }
            Some(())
        })?;
    let (from, to) = (replica(from_node, from_incarnation)?, replica(to_node, to_incarnation)?);
    Some(Message { group: GroupId(group), from, to, term: Term(term), body: body? }).filter(Message::is_sound)
}

fn read_body(kind: u32, bytes: &[u8], parcel: &Bytes) -> Option<Body> {
    let (mut entries, mut membership) = (Vec::new(), None);
    let [first, second, third, fourth] = read_integers::<4>(bytes, |number, bytes| {
        match (kind, number) {
            (APPEND, APPEND_ENTRIES) => push_within(RAFT_APPEND_ENTRIES_MAX, &mut entries, read_entry(bytes, parcel)?)?,
            (INSTALL, INSTALL_MEMBERSHIP) => membership = Some(read_membership(bytes)?),
            _ => {}
        }
        Some(())
    })?;
    let id = EntryId::new(first, second);
    Some(match kind {
        APPEND => Body::Append { previous: id, commit: Index(third), everywhere: Index(fourth), entries },
        APPEND_ACCEPTED => Body::AppendAccepted { last: Index(first) },
        APPEND_REFUSED => Body::AppendRefused { hint: id, previous: Index(third) },
        HEARTBEAT => Body::Heartbeat { commit: Index(first), round: second },
        HEARTBEAT_ANSWER => Body::HeartbeatAnswer { round: first },
        SLEEP => Body::Sleep { last: id },
        AWAKE => Body::Awake,
        READ_INDEX => Body::ReadIndex { context: first },
        READ_INDEX_ANSWER => Body::ReadIndexAnswer { context: first, index: (third != 0).then_some(Index(second)) },
        PRE_VOTE => Body::PreVote { last: id },
        PRE_VOTE_ANSWER => Body::PreVoteAnswer { granted: first != 0 },
        VOTE => Body::Vote { last: id, transfer: third != 0 },
        VOTE_ANSWER => Body::VoteAnswer { granted: first != 0 },
        INSTALL => Body::Install(Box::new(Snapshot { id, handle: third, membership: membership? })),
        TIMEOUT_NOW => Body::TimeoutNow,
        _ => return None,
    })
}

fn read_entry(bytes: &[u8], parcel: &Bytes) -> Option<Entry> {
    let mut payload = None;
    let [term, index] = read_integers::<2>(bytes, |number, bytes| {
        match number {
            COMMAND if bytes.len() > RAFT_COMMAND_BYTES_MAX => return None,
            COMMAND => payload = Some(Payload::Command(parcel.slice_ref(bytes))),
            MEMBERSHIP => payload = Some(Payload::Membership(read_membership(bytes)?)),
            NOOP => payload = Some(Payload::Noop),
            _ => {}
        }
        Some(())
    })?;
    Some(Entry { id: EntryId::new(term, index), payload: payload? })
}

fn read_membership(bytes: &[u8]) -> Option<Arc<Membership>> {
    let mut lists: [Vec<ReplicaId>; 3] = Default::default();
    read_integers::<0>(bytes, |number, bytes| {
        let Some(list) = lists.get_mut(number as usize - 1) else { return Some(()) };
        let [node, incarnation] = read_integers::<2>(bytes, |_, _| Some(()))?;
        push_within(RAFT_REPLICAS_MAX, list, replica(node, incarnation)?)
    })?;
    let [voters, outgoing, learners] = lists;
    Some(Membership { voters, outgoing, learners }).filter(Membership::is_sound).map(Arc::new)
}
