//! Bytes of messages, and of what a driver keeps.
//!
//! ```text
//! message     version u8 | kind u8 | group | from | to | term | body
//! beats       version u8 | BEATS u8 | from node | to node | count | beat*            (many groups, one frame)
//! beat        kind u8 | group - group of the beat before | from incarnation | to incarnation | term | body
//! record      version u8 | RECORD u8 | hard state | flags u8 | snapshot? | cut? | count | entry*
//! entry       term | index | kind u8 | command: length, bytes · members: membership
//! membership  three times: count | replica*
//! replica     node | incarnation
//! ```
//!
//! Numbers are little-endian base-128 varints; differences of groups are zigzag-coded. All lengths are checked against
//! what is there and against their bounds before anything is allocated. The version changes when old readers cannot read
//! what is written. Commands are not copied: they keep the memory that they were decoded from.

use super::duties::{HardState, Snapshot, Write, WriteNumber};
use super::entry::{Entry, EntryId, GroupId, Index, Payload, ReplicaId, Term};
use super::membership::Membership;
use super::message::{Body, Message};
use crate::base::ids::NodeId;
use crate::base::limits::{
    RAFT_APPEND_ENTRIES_MAX, RAFT_COMMAND_BYTES_MAX, RAFT_HEARTBEATS_PER_FRAME_MAX, RAFT_REPLICAS_MAX,
};
use crate::base::sqlstate::SqlState;
use crate::error::{Error, Result};
use bytes::Bytes;
use std::sync::Arc;

const VERSION: u8 = 1;

// Kinds of message. They are for ever; so are those of entries.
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
const RECORD: u8 = 65;

const NOOP: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

const HAS_SNAPSHOT: u8 = 1;
const HAS_CUT: u8 = 2;

impl Message {
    /// Adds its bytes.
    pub fn encode(&self, into: &mut Vec<u8>) {
        into.extend([VERSION, kind_of(&self.body)]);
        put(into, self.group.0);
        put_replica(into, self.from);
        put_replica(into, self.to);
        put(into, self.term.0);
        put_body(into, &self.body);
    }

    /// Reads one message, and all of the bytes.
    pub fn decode(bytes: Bytes) -> Result<Message> {
        whole(bytes, "a message", SqlState::PROTOCOL_VIOLATION, |reader| {
            reader.version()?;
            let kind = reader.u8()?;
            reader.message(kind)
        })
    }

    /// Whether many of its kind travel in one frame.
    pub(super) fn is_beat(&self) -> bool {
        matches!(self.body, Body::Heartbeat { .. } | Body::HeartbeatAnswer { .. } | Body::Sleep { .. })
    }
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

/// Reads what was written one after the other by [`Message::encode`] and for a [`Coalescer`](super::Coalescer).
pub fn decode(bytes: Bytes) -> Result<Vec<Message>> {
    /// As many as a core has groups that are busy, as a rule.
    const USUAL: usize = 8;
    whole(bytes, "a message", SqlState::PROTOCOL_VIOLATION, |reader| {
        let mut messages = Vec::with_capacity(USUAL);
        while !reader.0.is_empty() {
            reader.version()?;
            match reader.u8()? {
                BEATS => reader.beats(&mut messages)?,
                kind => messages.push(reader.message(kind)?),
            }
        }
        Some(messages)
    })
}

impl Write {
    /// Adds the bytes of a record that holds all but the number, which a crash makes meaningless.
    pub fn encode(&self, into: &mut Vec<u8>) {
        into.extend([VERSION, RECORD]);
        put(into, self.hard_state.term.0);
        put_optional_replica(into, self.hard_state.vote);
        put(into, self.hard_state.commit.0);
        let snapshot = if self.snapshot.is_some() { HAS_SNAPSHOT } else { 0 };
        into.push(snapshot | if self.truncate_from.is_some() { HAS_CUT } else { 0 });
        if let Some(snapshot) = &self.snapshot {
            put_snapshot(into, snapshot);
        }
        if let Some(cut) = self.truncate_from {
            put(into, cut.0);
        }
        put_entries(into, &self.entries);
    }

    /// Reads a record, and all of the bytes.
    pub fn decode(bytes: Bytes) -> Result<Write> {
        whole(bytes, "a record", SqlState::DATA_CORRUPTED, |reader| {
            reader.version()?;
            if reader.u8()? != RECORD {
                return None;
            }
            let term = Term(reader.number()?);
            let hard_state = HardState { term, vote: reader.optional_replica()?, commit: Index(reader.number()?) };
            let flags = reader.u8()?;
            let snapshot = if flags & HAS_SNAPSHOT != 0 { Some(Box::new(reader.snapshot()?)) } else { None };
            let truncate_from = if flags & HAS_CUT != 0 { Some(Index(reader.number()?)) } else { None };
            let entries = reader.entries(usize::MAX)?;
            let known = flags & !(HAS_SNAPSHOT | HAS_CUT) == 0;
            known.then_some(Write { number: WriteNumber(0), hard_state, snapshot, truncate_from, entries })
        })
    }
}

impl Snapshot {
    /// Adds its bytes.
    pub fn encode(&self, into: &mut Vec<u8>) {
        into.push(VERSION);
        put_snapshot(into, self);
    }

    /// Reads a description, and all of the bytes.
    pub fn decode(bytes: Bytes) -> Result<Snapshot> {
        whole(bytes, "a snapshot's description", SqlState::DATA_CORRUPTED, |reader| {
            reader.version()?;
            reader.snapshot()
        })
    }
}

fn whole<T>(bytes: Bytes, what: &str, state: SqlState, read: impl FnOnce(&mut Reader) -> Option<T>) -> Result<T> {
    let mut reader = Reader(bytes);
    let version = reader.0.first().copied();
    match read(&mut reader) {
        Some(value) if reader.0.is_empty() => Ok(value),
        _ => {
            let error = Error::new(state, format!("{what} of raft cannot be read"));
            Err(match version {
                Some(version) if version > VERSION => {
                    error.with_detail(format!("it has version {version}, and this node knows {VERSION}"))
                }
                _ => error,
            })
        }
    }
}

fn put(into: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        into.push(number as u8 | 0x80);
        number >>= 7;
    }
    into.push(number as u8);
}

fn put_replica(into: &mut Vec<u8>, id: ReplicaId) {
    put(into, id.node.0.into());
    put(into, id.incarnation.into());
}

fn put_optional_replica(into: &mut Vec<u8>, id: Option<ReplicaId>) {
    into.push(u8::from(id.is_some()));
    if let Some(id) = id {
        put_replica(into, id);
    }
}

fn put_id(into: &mut Vec<u8>, id: EntryId) {
    put(into, id.term.0);
    put(into, id.index.0);
}

fn put_membership(into: &mut Vec<u8>, membership: &Membership) {
    for list in [&membership.voters, &membership.outgoing, &membership.learners] {
        put(into, list.len() as u64);
        list.iter().for_each(|id| put_replica(into, *id));
    }
}

fn put_snapshot(into: &mut Vec<u8>, snapshot: &Snapshot) {
    put_id(into, snapshot.id);
    put_membership(into, &snapshot.membership);
    put(into, snapshot.handle);
}

fn put_entries(into: &mut Vec<u8>, entries: &[Entry]) {
    into.reserve(entries.iter().map(Entry::size).sum());
    put(into, entries.len() as u64);
    for entry in entries {
        put_id(into, entry.id);
        match &entry.payload {
            Payload::Noop => into.push(NOOP),
            Payload::Command(bytes) => {
                into.push(COMMAND);
                put(into, bytes.len() as u64);
                into.extend_from_slice(bytes);
            }
            Payload::Membership(membership) => {
                into.push(MEMBERSHIP);
                put_membership(into, membership);
            }
        }
    }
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

/// Takes things off the front; `None`: they are not there, or not what they should be.
struct Reader(Bytes);

impl Reader {
    fn u8(&mut self) -> Option<u8> {
        let byte = *self.0.first()?;
        bytes::Buf::advance(&mut self.0, 1);
        Some(byte)
    }

    fn version(&mut self) -> Option<()> {
        (self.u8()? == VERSION).then_some(())
    }

    fn flag(&mut self) -> Option<bool> {
        match self.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }

    fn number(&mut self) -> Option<u64> {
        let mut number = 0;
        for shift in (0..64).step_by(7) {
            let byte = self.u8()?;
            let bits = u64::from(byte & 0x7f);
            // The tenth byte has room for one bit.
            if shift == 63 && bits > 1 {
                return None;
            }
            number |= bits << shift;
            if byte & 0x80 == 0 {
                return Some(number);
            }
        }
        None
    }

    /// A number of things, each at least a byte long.
    fn count(&mut self, max: usize) -> Option<usize> {
        let count = usize::try_from(self.number()?).ok()?;
        (count <= max && count <= self.0.len()).then_some(count)
    }

    fn node(&mut self) -> Option<NodeId> {
        u32::try_from(self.number()?).ok().map(NodeId)
    }

    fn incarnation_of(&mut self, node: NodeId) -> Option<ReplicaId> {
        Some(ReplicaId { node, incarnation: u32::try_from(self.number()?).ok()? })
    }

    fn replica(&mut self) -> Option<ReplicaId> {
        let node = self.node()?;
        self.incarnation_of(node)
    }

    fn optional_replica(&mut self) -> Option<Option<ReplicaId>> {
        if self.flag()? { self.replica().map(Some) } else { Some(None) }
    }

    fn id(&mut self) -> Option<EntryId> {
        Some(EntryId { term: Term(self.number()?), index: Index(self.number()?) })
    }

    fn replicas(&mut self) -> Option<Vec<ReplicaId>> {
        let count = self.count(RAFT_REPLICAS_MAX)?;
        (0..count).map(|_| self.replica()).collect()
    }

    fn membership(&mut self) -> Option<Arc<Membership>> {
        let (voters, outgoing, learners) = (self.replicas()?, self.replicas()?, self.replicas()?);
        Some(Membership { voters, outgoing, learners }).filter(Membership::is_sound).map(Arc::new)
    }

    fn snapshot(&mut self) -> Option<Snapshot> {
        Some(Snapshot { id: self.id()?, membership: self.membership()?, handle: self.number()? })
    }

    fn entries(&mut self, max: usize) -> Option<Vec<Entry>> {
        let count = self.count(max)?;
        let mut entries = Vec::with_capacity(count.min(RAFT_APPEND_ENTRIES_MAX));
        for _ in 0..count {
            entries.push(self.entry()?);
        }
        Some(entries)
    }

    fn entry(&mut self) -> Option<Entry> {
        let id = self.id()?;
        let payload = match self.u8()? {
            NOOP => Payload::Noop,
            COMMAND => {
                let length = self.count(RAFT_COMMAND_BYTES_MAX)?;
                Payload::Command(self.0.split_to(length))
            }
            MEMBERSHIP => Payload::Membership(self.membership()?),
            _ => return None,
        };
        Some(Entry { id, payload })
    }

    fn message(&mut self, kind: u8) -> Option<Message> {
        let group = GroupId(self.number()?);
        let (from, to, term) = (self.replica()?, self.replica()?, Term(self.number()?));
        Some(Message { group, from, to, term, body: self.body(kind)? }).filter(Message::is_sound)
    }

    fn beats(&mut self, into: &mut Vec<Message>) -> Option<()> {
        let (from, to) = (self.node()?, self.node()?);
        let mut group = 0u64;
        for _ in 0..self.count(RAFT_HEARTBEATS_PER_FRAME_MAX)? {
            let kind = self.u8()?;
            let difference = self.number()?;
            group = group.wrapping_add((difference >> 1) ^ (difference & 1).wrapping_neg());
            let (from, to) = (self.incarnation_of(from)?, self.incarnation_of(to)?);
            let term = Term(self.number()?);
            let beat = Message { group: GroupId(group), from, to, term, body: self.body(kind)? };
            into.push(Some(beat).filter(|beat| beat.is_beat() && beat.is_sound())?);
        }
        Some(())
    }

    fn body(&mut self, kind: u8) -> Option<Body> {
        Some(match kind {
            PRE_VOTE => Body::PreVote { last: self.id()? },
            PRE_VOTE_ANSWER => Body::PreVoteAnswer { granted: self.flag()? },
            VOTE => Body::Vote { last: self.id()?, transfer: self.flag()? },
            VOTE_ANSWER => Body::VoteAnswer { granted: self.flag()? },
            APPEND => {
                let (previous, commit, everywhere) = (self.id()?, Index(self.number()?), Index(self.number()?));
                Body::Append { previous, commit, everywhere, entries: self.entries(RAFT_APPEND_ENTRIES_MAX)? }
            }
            APPEND_ACCEPTED => Body::AppendAccepted { last: Index(self.number()?) },
            APPEND_REFUSED => Body::AppendRefused { previous: Index(self.number()?), hint: self.id()? },
            HEARTBEAT => Body::Heartbeat { commit: Index(self.number()?), round: self.number()? },
            HEARTBEAT_ANSWER => Body::HeartbeatAnswer { round: self.number()? },
            SLEEP => Body::Sleep { last: self.id()? },
            AWAKE => Body::Awake,
            INSTALL => Body::Install(Box::new(self.snapshot()?)),
            TIMEOUT_NOW => Body::TimeoutNow,
            READ_INDEX => Body::ReadIndex { context: self.number()? },
            READ_INDEX_ANSWER => {
                let context = self.number()?;
                let index = if self.flag()? { Some(Index(self.number()?)) } else { None };
                Body::ReadIndexAnswer { context, index }
            }
            _ => return None,
        })
    }
}
