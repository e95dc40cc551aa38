//! The messages of a `Parcel` in `proto/raft.proto`, converted from and to the generated types.
//!
//! A parcel grows by one message at a time and is read in the same way, so no list of generated messages is built. Commands are not
//! copied when they are decoded: they keep the memory that they arrived in.

use super::{
    Body, Entry, EntryId, GroupId, Index, Membership, Message, Payload, ReplicaId, Snapshot, Term,
    proto::{self, Body as Sent},
};
use crate::{
    base::{
        ids::NodeId,
        limits::{RAFT_APPEND_ENTRIES_MAX, RAFT_COMMAND_BYTES_MAX, RAFT_PARCEL_MESSAGES_MAX, RAFT_REPLICAS_MAX},
        protobuf::read_integers,
        sqlstate::SqlState,
    },
    error::{Error, Result},
};
use bytes::Bytes;
use std::sync::Arc;

/// As many as a core has groups that are busy, as a rule.
const USUAL_MESSAGES: usize = 8;

// The fields on the way to the lists that are counted before they are decoded.
const PARCEL_MESSAGES: u32 = 2;
const MESSAGE_APPEND: u32 = 7;
const APPEND_ENTRIES: u32 = 5;

impl Message {
    /// Appends the message to a parcel.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let message = proto::Message {
            group: self.group.0,
            from_node: self.from.node.0,
            from_incarnation: self.from.incarnation,
            to_node: self.to.node.0,
            to_incarnation: self.to.incarnation,
            term: self.term.0,
            body: Some(sent_body(&self.body)),
        };
        prost::encoding::message::encode(PARCEL_MESSAGES, &message, out);
    }
}

fn sent_body(body: &Body) -> Sent {
    match *body {
        Body::Append { previous, commit, everywhere, ref entries } => Sent::Append(proto::Append {
            previous_term: previous.term.0,
            previous_index: previous.index.0,
            commit: commit.0,
            everywhere: everywhere.0,
            entries: entries.iter().map(sent_entry).collect(),
        }),
        Body::AppendAccepted { last } => Sent::AppendAccepted(proto::AppendAccepted { last_index: last.0 }),
        Body::AppendRefused { previous, hint } => Sent::AppendRefused(proto::AppendRefused {
            hint_term: hint.term.0,
            hint_index: hint.index.0,
            previous_index: previous.0,
        }),
        Body::Heartbeat { commit, round } => Sent::Heartbeat(proto::Heartbeat { commit: commit.0, round }),
        Body::HeartbeatAnswer { round } => Sent::HeartbeatAnswer(proto::HeartbeatAnswer { round }),
        Body::Sleep { last } => Sent::Sleep(proto::EntryId { term: last.term.0, index: last.index.0 }),
        Body::Awake => Sent::Awake(proto::Empty {}),
        Body::ReadIndex { context } => Sent::ReadIndex(proto::ReadIndex { context }),
        Body::ReadIndexAnswer { context, index } => Sent::ReadIndexAnswer(proto::ReadIndexAnswer {
            context,
            index: index.unwrap_or_default().0,
            has_index: index.is_some(),
        }),
        Body::PreVote { last } => Sent::PreVote(proto::EntryId { term: last.term.0, index: last.index.0 }),
        Body::PreVoteAnswer { granted } => Sent::PreVoteAnswer(proto::VoteAnswer { granted }),
        Body::Vote { last, transfer } => {
            Sent::Vote(proto::Vote { last_term: last.term.0, last_index: last.index.0, transfer })
        }
        Body::VoteAnswer { granted } => Sent::VoteAnswer(proto::VoteAnswer { granted }),
        Body::Install(ref snapshot) => Sent::Install(proto::Install {
            last_term: snapshot.id.term.0,
            last_index: snapshot.id.index.0,
            handle: snapshot.handle,
            membership: Some(sent_membership(&snapshot.membership)),
        }),
        Body::TimeoutNow => Sent::TimeoutNow(proto::Empty {}),
    }
}

fn sent_entry(entry: &Entry) -> proto::Entry {
    let payload = match &entry.payload {
        Payload::Command(command) => proto::Payload::Command(command.clone()),
        Payload::Membership(membership) => proto::Payload::Membership(sent_membership(membership)),
        Payload::Noop => proto::Payload::Noop(proto::Empty {}),
    };
    proto::Entry { term: entry.id.term.0, index: entry.id.index.0, payload: Some(payload) }
}

fn sent_membership(Membership { voters, outgoing, learners }: &Membership) -> proto::Membership {
    let sent = |id: &ReplicaId| proto::Replica { node: id.node.0, incarnation: id.incarnation };
    let list = |ids: &[ReplicaId]| Vec::from_iter(ids.iter().map(sent));
    proto::Membership { voters: list(voters), outgoing: list(outgoing), learners: list(learners) }
}

/// Reads the messages of a parcel.
pub fn decode(parcel: &Bytes) -> Result<Vec<Message>> {
    let mut messages = Vec::with_capacity(USUAL_MESSAGES);
    read_integers::<0>(parcel, |number, bytes| {
        if number == PARCEL_MESSAGES {
            messages.push(read_message(parcel.slice_ref(bytes))?);
        }
        (messages.len() <= RAFT_PARCEL_MESSAGES_MAX).then_some(())
    })
    .ok_or_else(|| Error::new(SqlState::PROTOCOL_VIOLATION, "a message of raft cannot be read"))?;
    Ok(messages)
}

fn read_message(bytes: Bytes) -> Option<Message> {
    // The generated code bounds no list, and an entry of two bytes takes about a hundred in memory.
    if bytes.len() > 2 * RAFT_APPEND_ENTRIES_MAX && count_entries(&bytes)? > RAFT_APPEND_ENTRIES_MAX {
        return None;
    }
    let sent: proto::Message = prost::Message::decode(bytes).ok()?;
    let from = ReplicaId { node: NodeId(sent.from_node), incarnation: sent.from_incarnation };
    let to = ReplicaId { node: NodeId(sent.to_node), incarnation: sent.to_incarnation };
    let body = read_body(sent.body?)?;
    Some(Message { group: GroupId(sent.group), from, to, term: Term(sent.term), body }).filter(Message::is_sound)
}

fn count_entries(message: &[u8]) -> Option<usize> {
    let mut count = 0;
    let mut count_entry = |number: u32, _: &[u8]| {
        count += usize::from(number == APPEND_ENTRIES);
        Some(())
    };
    read_integers::<0>(message, |number, body| match number {
        MESSAGE_APPEND => read_integers::<0>(body, &mut count_entry).map(drop),
        _ => Some(()),
    })?;
    Some(count)
}

fn read_body(body: Sent) -> Option<Body> {
    Some(match body {
        Sent::Append(append) => Body::Append {
            previous: EntryId::new(append.previous_term, append.previous_index),
            commit: Index(append.commit),
            everywhere: Index(append.everywhere),
            entries: append.entries.into_iter().map(read_entry).collect::<Option<_>>()?,
        },
        Sent::AppendAccepted(accepted) => Body::AppendAccepted { last: Index(accepted.last_index) },
        Sent::AppendRefused(refused) => Body::AppendRefused {
            previous: Index(refused.previous_index),
            hint: EntryId::new(refused.hint_term, refused.hint_index),
        },
        Sent::Heartbeat(beat) => Body::Heartbeat { commit: Index(beat.commit), round: beat.round },
        Sent::HeartbeatAnswer(answer) => Body::HeartbeatAnswer { round: answer.round },
        Sent::Sleep(last) => Body::Sleep { last: EntryId::new(last.term, last.index) },
        Sent::Awake(_) => Body::Awake,
        Sent::ReadIndex(read) => Body::ReadIndex { context: read.context },
        Sent::ReadIndexAnswer(answer) => {
            Body::ReadIndexAnswer { context: answer.context, index: answer.has_index.then_some(Index(answer.index)) }
        }
        Sent::PreVote(last) => Body::PreVote { last: EntryId::new(last.term, last.index) },
        Sent::PreVoteAnswer(answer) => Body::PreVoteAnswer { granted: answer.granted },
        Sent::Vote(vote) => Body::Vote { last: EntryId::new(vote.last_term, vote.last_index), transfer: vote.transfer },
        Sent::VoteAnswer(answer) => Body::VoteAnswer { granted: answer.granted },
        Sent::Install(install) => Body::Install(Box::new(Snapshot {
            id: EntryId::new(install.last_term, install.last_index),
            handle: install.handle,
            membership: read_membership(install.membership?)?,
        })),
        Sent::TimeoutNow(_) => Body::TimeoutNow,
    })
}

fn read_entry(entry: proto::Entry) -> Option<Entry> {
    let payload = match entry.payload? {
        proto::Payload::Command(command) if command.len() > RAFT_COMMAND_BYTES_MAX => return None,
        proto::Payload::Command(command) => Payload::Command(command),
        proto::Payload::Membership(membership) => Payload::Membership(read_membership(membership)?),
        proto::Payload::Noop(_) => Payload::Noop,
    };
    Some(Entry { id: EntryId::new(entry.term, entry.index), payload })
}

fn read_membership(sent: proto::Membership) -> Option<Arc<Membership>> {
    let id = |sent: &proto::Replica| ReplicaId { node: NodeId(sent.node), incarnation: sent.incarnation };
    let list = |sent: &[proto::Replica]| (sent.len() <= RAFT_REPLICAS_MAX).then(|| Vec::from_iter(sent.iter().map(id)));
    let membership =
        Membership { voters: list(&sent.voters)?, outgoing: list(&sent.outgoing)?, learners: list(&sent.learners)? };
    membership.is_sound().then(|| Arc::new(membership))
}
