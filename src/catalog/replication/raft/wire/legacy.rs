//! Messages as nodes without the feature `protobuf_calls` send them. Only rolling upgrades need this file.
//!
//! ```text
//! message     version u8 | kind u8 | group | from | to | term | body
//! beats       version u8 | BEATS u8 | from node | to node | count | beat*            (many groups, one frame)
//! beat        kind u8 | group - group of the beat before | from incarnation | to incarnation | term | body
//! ```
//!
//! The parts are those of stored records (`codec.rs`). Differences of groups are zigzag-coded.

use crate::{
    base::{
        limits::{RAFT_APPEND_ENTRIES_MAX, RAFT_HEARTBEATS_PER_FRAME_MAX},
        sqlstate::SqlState,
    },
    error::Result,
    replication::raft::{
        Body, GroupId, Index, Message, Term,
        codec::{Reader, VERSION, put, put_entries, put_id, put_replica, put_snapshot, whole},
    },
};
use bytes::Bytes;

const PRE_VOTE: u8 = 1;
const PRE_VOTE_ANSWER: u8 = 2;
const VOTE: u8 = 3;
const VOTE_ANSWER: u8 = 4;
const APPEND: u8 = 5;
const APPEND_ACCEPTED: u8 = 6;
const APPEND_REFUSED: u8 = 7;
const HEARTBEAT: u8 = 8;
const HEARTBEAT_ANSWER: u8 = 9;
const SLEEP: u8 = 10;
const AWAKE: u8 = 11;
const INSTALL: u8 = 12;
const TIMEOUT_NOW: u8 = 13;
const READ_INDEX: u8 = 14;
const READ_INDEX_ANSWER: u8 = 15;
const BEATS: u8 = 64;

pub(super) fn encode(message: &Message, into: &mut Vec<u8>) {
    into.extend([VERSION, kind_of(&message.body)]);
    put(into, message.group.0);
    put_replica(into, message.from);
    put_replica(into, message.to);
    put(into, message.term.0);
    put_body(into, &message.body);
}

/// Adds the bytes of beats between two nodes.
pub(super) fn encode_beats(beats: &[Message], into: &mut Vec<u8>) {
    let Some(first) = beats.first() else { return };
    into.extend([VERSION, BEATS]);
    put(into, first.from.node.0.into());
    put(into, first.to.node.0.into());
    put(into, beats.len() as u64);
    let mut group = 0;
    for beat in beats {
        into.push(kind_of(&beat.body));
        let difference = beat.group.0.wrapping_sub(group) as i64;
        put(into, ((difference << 1) ^ (difference >> 63)) as u64);
        group = beat.group.0;
        put(into, beat.from.incarnation.into());
        put(into, beat.to.incarnation.into());
        put(into, beat.term.0);
        put_body(into, &beat.body);
    }
}

/// Reads messages and beats that follow each other.
pub(super) fn decode(bytes: Bytes) -> Result<Vec<Message>> {
    whole(bytes, "a message", SqlState::PROTOCOL_VIOLATION, |reader| {
        let mut messages = Vec::with_capacity(super::USUAL_MESSAGES);
        while !reader.0.is_empty() {
            reader.version()?;
            match reader.u8()? {
                BEATS => read_beats(reader, &mut messages)?,
                kind => messages.push(read_message(reader, kind)?),
            }
        }
        Some(messages)
    })
}

fn kind_of(body: &Body) -> u8 {
    match body {
        Body::PreVote { .. } => PRE_VOTE,
        Body::PreVoteAnswer { .. } => PRE_VOTE_ANSWER,
        Body::Vote { .. } => VOTE,
        Body::VoteAnswer { .. } => VOTE_ANSWER,
        Body::Append { .. } => APPEND,
        Body::AppendAccepted { .. } => APPEND_ACCEPTED,
        Body::AppendRefused { .. } => APPEND_REFUSED,
        Body::Heartbeat { .. } => HEARTBEAT,
        Body::HeartbeatAnswer { .. } => HEARTBEAT_ANSWER,
        Body::Sleep { .. } => SLEEP,
        Body::Awake => AWAKE,
        Body::Install(_) => INSTALL,
        Body::TimeoutNow => TIMEOUT_NOW,
        Body::ReadIndex { .. } => READ_INDEX,
        Body::ReadIndexAnswer { .. } => READ_INDEX_ANSWER,
    }
}

fn put_body(into: &mut Vec<u8>, body: &Body) {
    match body {
        Body::PreVote { last } | Body::Sleep { last } => put_id(into, *last),
        Body::PreVoteAnswer { granted } | Body::VoteAnswer { granted } => into.push(u8::from(*granted)),
        Body::Vote { last, transfer } => {
            put_id(into, *last);
            into.push(u8::from(*transfer));
        }
        Body::Append { previous, commit, everywhere, entries } => {
            put_id(into, *previous);
            put(into, commit.0);
            put(into, everywhere.0);
            put_entries(into, entries);
        }
        Body::AppendAccepted { last } => put(into, last.0),
        Body::AppendRefused { previous, hint } => {
            put(into, previous.0);
            put_id(into, *hint);
        }
        Body::Heartbeat { commit, round } => {
            put(into, commit.0);
            put(into, *round);
        }
        Body::HeartbeatAnswer { round } => put(into, *round),
        Body::Install(snapshot) => put_snapshot(into, snapshot),
        Body::Awake | Body::TimeoutNow => {}
        Body::ReadIndex { context } => put(into, *context),
        Body::ReadIndexAnswer { context, index } => {
            put(into, *context);
            into.push(u8::from(index.is_some()));
            index.iter().for_each(|index| put(into, index.0));
        }
    }
}

fn read_message(reader: &mut Reader, kind: u8) -> Option<Message> {
    let group = GroupId(reader.number()?);
    let (from, to, term) = (reader.replica()?, reader.replica()?, Term(reader.number()?));
    Some(Message { group, from, to, term, body: read_body(reader, kind)? }).filter(Message::is_sound)
}

fn read_beats(reader: &mut Reader, into: &mut Vec<Message>) -> Option<()> {
    let (from, to) = (reader.node()?, reader.node()?);
    let mut group = 0u64;
    for _ in 0..reader.count(RAFT_HEARTBEATS_PER_FRAME_MAX)? {
        let kind = reader.u8()?;
        let difference = reader.number()?;
        group = group.wrapping_add((difference >> 1) ^ (difference & 1).wrapping_neg());
        let (from, to) = (reader.incarnation_of(from)?, reader.incarnation_of(to)?);
        let term = Term(reader.number()?);
        let beat = Message { group: GroupId(group), from, to, term, body: read_body(reader, kind)? };
        into.push(Some(beat).filter(|beat| beat.is_beat() && beat.is_sound())?);
    }
    Some(())
}

fn read_body(reader: &mut Reader, kind: u8) -> Option<Body> {
    Some(match kind {
        PRE_VOTE => Body::PreVote { last: reader.id()? },
        PRE_VOTE_ANSWER => Body::PreVoteAnswer { granted: reader.flag()? },
        VOTE => Body::Vote { last: reader.id()?, transfer: reader.flag()? },
        VOTE_ANSWER => Body::VoteAnswer { granted: reader.flag()? },
        APPEND => {
            let (previous, commit, everywhere) = (reader.id()?, Index(reader.number()?), Index(reader.number()?));
            Body::Append { previous, commit, everywhere, entries: reader.entries(RAFT_APPEND_ENTRIES_MAX)? }
        }
        APPEND_ACCEPTED => Body::AppendAccepted { last: Index(reader.number()?) },
        APPEND_REFUSED => Body::AppendRefused { previous: Index(reader.number()?), hint: reader.id()? },
        HEARTBEAT => Body::Heartbeat { commit: Index(reader.number()?), round: reader.number()? },
        HEARTBEAT_ANSWER => Body::HeartbeatAnswer { round: reader.number()? },
        SLEEP => Body::Sleep { last: reader.id()? },
        AWAKE => Body::Awake,
        INSTALL => Body::Install(Box::new(reader.snapshot()?)),
        TIMEOUT_NOW => Body::TimeoutNow,
        READ_INDEX => Body::ReadIndex { context: reader.number()? },
        READ_INDEX_ANSWER => {
            let context = reader.number()?;
            let index = if reader.flag()? { Some(Index(reader.number()?)) } else { None };
            Body::ReadIndexAnswer { context, index }
        }
        _ => return None,
    })
}
