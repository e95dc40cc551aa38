//! The stored format of what a driver keeps.
//!
//! ```text
//! record      version u8 | RECORD u8 | hard state | flags u8 | snapshot? | cut? | count | entry*
//! entry       term | index | kind u8 | command: length, bytes · members: membership
//! membership  three times: count | replica*
//! replica     node | incarnation
//! ```
//!
//! Numbers are little-endian base-128 varints. All lengths are checked against
//! what is there and against their bounds before anything is allocated. The version changes when old readers cannot read
//! what is written. Commands are not copied: they keep the memory that they were decoded from.

use super::duties::{HardState, Snapshot, Write, WriteNumber};
use super::entry::{Entry, EntryId, Index, Payload, ReplicaId, Term};
use super::membership::Membership;
use crate::base::ids::NodeId;
use crate::base::limits::{RAFT_APPEND_ENTRIES_MAX, RAFT_COMMAND_BYTES_MAX, RAFT_REPLICAS_MAX};
use crate::base::sqlstate::SqlState;
use crate::error::{Error, Result};
use bytes::Bytes;
use std::sync::Arc;

const VERSION: u8 = 1;

const RECORD: u8 = 65;

const NOOP: u8 = 0;
const COMMAND: u8 = 1;
const MEMBERSHIP: u8 = 2;

const HAS_SNAPSHOT: u8 = 1;
const HAS_CUT: u8 = 2;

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
        whole(bytes, "a record", |reader| {
            reader.version()?;
            if reader.u8()? != RECORD {
                return None;
            }
            let term = Term(reader.number()?);
            let hard_state = HardState { term, vote: reader.optional_replica()?, commit: Index(reader.number()?) };
            let flags = reader.u8()?;
            let snapshot = if flags & HAS_SNAPSHOT != 0 { Some(Box::new(reader.snapshot()?)) } else { None };
            let truncate_from = if flags & HAS_CUT != 0 { Some(Index(reader.number()?)) } else { None };
            let entries = reader.entries()?;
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
        whole(bytes, "a snapshot's description", |reader| {
            reader.version()?;
            reader.snapshot()
        })
    }
}

fn whole<T>(bytes: Bytes, what: &str, read: impl FnOnce(&mut Reader) -> Option<T>) -> Result<T> {
    let mut reader = Reader(bytes);
    let version = reader.0.first().copied();
    match read(&mut reader) {
        Some(value) if reader.0.is_empty() => Ok(value),
        _ => {
            let error = Error::new(SqlState::DATA_CORRUPTED, format!("{what} of raft cannot be read"));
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

    fn replica(&mut self) -> Option<ReplicaId> {
        let node = NodeId(u32::try_from(self.number()?).ok()?);
        Some(ReplicaId { node, incarnation: u32::try_from(self.number()?).ok()? })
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

    fn entries(&mut self) -> Option<Vec<Entry>> {
        let count = self.count(usize::MAX)?;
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
}
