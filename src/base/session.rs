//! The session token: what a client has written and read on tables whose replicas may lag.
//!
//! A replica serves the session only once it has everything that the token lists, which gives read-your-writes and monotonic
//! reads on any node. Raft tables are linearizable and leave no trace in it.

use super::{
    ids::{NodeId, TabletId},
    sqlstate::SqlState,
    time::Timestamp,
    varint::{Reader, put_count, put_number, put_stamp},
};
use crate::error::{Error, Result};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::{collections::BTreeMap, fmt, str::FromStr};

/// The format version, which is also the whole text of an empty token.
const PREFIX: &str = "s1";

const TEXT_BYTES_MAX: usize = 1 << 20;

/// The bits of a sequence number below its origin's incarnation.
pub const SEQUENCE_BITS: u32 = 40;

/// Incarnations of one origin that a token keeps for a tablet. It forgets the operations of older ones.
const INCARNATIONS_MAX: usize = 8;

/// The entry of `positions` whose epoch is [`SessionToken::catalog`]. No tablet has this id, so older builds pass it on unread.
const CATALOG: TabletId = TabletId(u32::MAX);

/// A session's progress. Its text is opaque and URL-safe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionToken {
    clock: Timestamp,
    /// Multi-leader tablets: the highest sequence number of each origin and incarnation, in ascending order. Every request with a
    /// token decodes it, which a tree would make slow.
    operations: Vec<Progress>,
    positions: BTreeMap<TabletId, LeaderPosition>,
}

/// A tablet, an origin, and a sequence number of it.
type Progress = (TabletId, NodeId, u64);

/// The same with the incarnation in place of the sequence number.
fn incarnation_of(&(tablet, origin, sequence): &Progress) -> Progress {
    (tablet, origin, sequence >> SEQUENCE_BITS)
}

/// What a session has seen of a leader-follower tablet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LeaderPosition {
    /// The latest epoch that its nodes have known.
    pub epoch: u64,
    /// The latest commit that it is known to have seen.
    pub commit: Timestamp,
    /// It has used the leader since, and may have seen any commit that the leader has.
    pub has_used_leader: bool,
}

impl SessionToken {
    /// Whether it asks nothing of any replica.
    pub fn is_empty(&self) -> bool {
        *self == SessionToken::default()
    }

    /// The greatest stamp that the session has seen. Its next write gets a greater one.
    pub fn clock(&self) -> Timestamp {
        self.clock
    }

    /// The [clock](SessionToken::clock) of a valid token's text, without decoding the rest.
    #[doc(hidden)]
    pub fn clock_in(text: &str) -> Timestamp {
        let mut head = [0; 9];
        let encoded = text.get(PREFIX.len()..PREFIX.len() + head.len() / 3 * 4);
        let decoded = encoded.and_then(|encoded| URL_SAFE_NO_PAD.decode_slice(encoded, &mut head).ok());
        decoded.and_then(|_| Reader(&head[..]).stamp()).unwrap_or_default()
    }

    /// Advances the clock to a stamp.
    pub fn observe(&mut self, stamp: Timestamp) {
        self.clock = self.clock.max(stamp);
    }

    /// The sequence numbers up to which a replica of a multi-leader tablet must have each origin's operations.
    pub fn operations(&self, tablet: TabletId) -> Vec<(NodeId, u64)> {
        self.iter_operations(tablet).collect()
    }

    /// The same without an allocation.
    pub fn iter_operations(&self, tablet: TabletId) -> impl Iterator<Item = (NodeId, u64)> + '_ {
        let entries = self.operations[self.operations.partition_point(|entry| entry.0 < tablet)..].iter();
        entries.take_while(move |entry| entry.0 == tablet).map(|&(_, origin, sequence)| (origin, sequence))
    }

    /// Records an operation that the session has made, or may have read.
    pub fn note_operation(&mut self, tablet: TabletId, origin: NodeId, sequence: u64) {
        let new = (tablet, origin, sequence);
        match self.operations.binary_search_by_key(&incarnation_of(&new), incarnation_of) {
            Ok(place) => self.operations[place] = new.max(self.operations[place]),
            Err(place) => {
                self.operations.insert(place, new);
                self.normalize();
            }
        }
    }

    /// Restores the order of the operations, and leaves the highest one of each of an origin's latest incarnations.
    fn normalize(&mut self) {
        self.operations.sort();
        self.operations.reverse();
        self.operations.dedup_by_key(|entry| incarnation_of(entry));
        let (mut current, mut count) = (None, 0);
        self.operations.retain(|&(tablet, origin, _)| {
            count = if current.replace((tablet, origin)) == Some((tablet, origin)) { count + 1 } else { 1 };
            count <= INCARNATIONS_MAX
        });
        self.operations.reverse();
    }

    /// What a follower must have before it serves the session.
    pub fn position(&self, tablet: TabletId) -> LeaderPosition {
        self.positions.get(&tablet).copied().unwrap_or_default()
    }

    /// Records a commit of a leader-follower tablet that the session has made or read.
    pub fn note_commit(&mut self, tablet: TabletId, commit: Timestamp) {
        let position = self.positions.entry(tablet).or_default();
        position.commit = position.commit.max(commit);
    }

    /// Records that the session reads or writes at a tablet's leader.
    pub fn note_leader_use(&mut self, tablet: TabletId) {
        self.positions.entry(tablet).or_default().has_used_leader = true;
    }

    /// Replaces that mark by the leader's latest commit.
    pub fn resolve_leader_use(&mut self, tablet: TabletId, newest: Timestamp) {
        self.note_commit(tablet, newest);
        self.positions.entry(tablet).or_default().has_used_leader = false;
    }

    /// Records an epoch of a leader-follower tablet, so that no node that has missed it serves the session.
    pub fn note_epoch(&mut self, tablet: TabletId, epoch: u64) {
        let position = self.positions.entry(tablet).or_default();
        position.epoch = position.epoch.max(epoch);
    }

    /// The least version of the catalog that names the tablets in which the session has used multi-leader rows.
    #[doc(hidden)]
    pub fn catalog(&self) -> u64 {
        self.position(CATALOG).epoch
    }

    /// Records that the session has used rows which an older catalog may place in another tablet.
    #[doc(hidden)]
    pub fn note_catalog(&mut self, version: u64) {
        if version > 0 {
            self.note_epoch(CATALOG, version);
        }
    }

    /// Adds the progress of another token.
    pub fn merge(&mut self, other: &SessionToken) {
        self.observe(other.clock);
        self.operations.extend(&other.operations);
        self.normalize();
        for (&tablet, position) in &other.positions {
            self.note_epoch(tablet, position.epoch);
            self.note_commit(tablet, position.commit);
            if position.has_used_leader {
                self.note_leader_use(tablet);
            }
        }
    }

    fn decode(text: &str) -> Option<SessionToken> {
        let encoded = text.strip_prefix(PREFIX).filter(|_| text.len() <= TEXT_BYTES_MAX)?;
        if encoded.is_empty() {
            return Some(SessionToken::default());
        }
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (bytes, stored_checksum) = bytes.split_last_chunk()?;
        let mut reader = Reader(Some(bytes).filter(|bytes| checksum(bytes) == *stored_checksum)?);
        let mut token = SessionToken { clock: reader.stamp()?, ..SessionToken::default() };
        token.operations = reader.list(|reader| {
            let (tablet, origin) = (TabletId(reader.number()?), NodeId(reader.number()?));
            let (incarnation, offset) = (reader.number::<u64>()?, reader.number::<u64>()?);
            Some((tablet, origin, incarnation << SEQUENCE_BITS | offset))
        })?;
        token.normalize();
        token.positions = reader.list(|reader| {
            let (tablet, epoch) = (TabletId(reader.number()?), reader.number()?);
            Some((tablet, LeaderPosition { epoch, commit: reader.stamp()?, has_used_leader: reader.byte()? != 0 }))
        })?;
        reader.finish(token)
    }
}

/// Catches a damaged token, which would otherwise ask for operations that never come.
fn checksum(bytes: &[u8]) -> [u8; 4] {
    (super::hash::bytes(bytes) as u32).to_be_bytes()
}

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(PREFIX)?;
        if self.is_empty() {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(16 + 8 * self.operations.len());
        put_stamp(self.clock, &mut bytes);
        put_count(self.operations.len(), &mut bytes);
        for &(tablet, origin, sequence) in &self.operations {
            for number in [tablet.0.into(), origin.0.into(), sequence >> SEQUENCE_BITS, sequence % (1 << SEQUENCE_BITS)]
            {
                put_number(number, &mut bytes);
            }
        }
        put_count(self.positions.len(), &mut bytes);
        for (tablet, position) in &self.positions {
            put_number(tablet.0.into(), &mut bytes);
            put_number(position.epoch, &mut bytes);
            put_stamp(position.commit, &mut bytes);
            bytes.push(position.has_used_leader.into());
        }
        bytes.extend(checksum(&bytes));
        f.write_str(&URL_SAFE_NO_PAD.encode(bytes))
    }
}

impl FromStr for SessionToken {
    type Err = Error;

    /// Fails with 22023 for a token that no node has issued.
    fn from_str(text: &str) -> Result<SessionToken> {
        SessionToken::decode(text).ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, "the session token is not valid")
                .with_hint("Pass the token of an earlier response, or of SHOW distdb.session, unchanged.")
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_keeps_the_highest_progress_and_survives_its_text() {
        let (tablet, mut token, mut other) = (TabletId(70_000), SessionToken::default(), SessionToken::default());
        assert_eq!(token.to_string(), "s1");
        token.note_operation(tablet, NodeId(2), 7);
        token.note_commit(tablet, Timestamp(90));
        other.observe(Timestamp(5 << 40));
        other.note_operation(tablet, NodeId(2), 5);
        other.note_operation(tablet, NodeId(2), 1 << 40 | 3);
        other.note_commit(tablet, Timestamp(80));
        other.note_leader_use(tablet);
        other.note_epoch(tablet, 2);
        other.note_catalog(12);
        token.note_catalog(9);
        token.merge(&other);
        assert_eq!(token.catalog(), 12);
        assert_eq!(token.operations(tablet), [(NodeId(2), 7), (NodeId(2), 1 << 40 | 3)]);
        assert_eq!(token.position(tablet), LeaderPosition { epoch: 2, commit: Timestamp(90), has_used_leader: true });
        assert_eq!(token.clock(), Timestamp(5 << 40));
        assert_eq!(token.operations(TabletId(1)), []);

        let text = token.to_string();
        assert_eq!(text.parse::<SessionToken>().unwrap(), token);
        for end in (0..text.len()).filter(|end| *end != PREFIX.len()) {
            assert!(text[..end].parse::<SessionToken>().is_err(), "{end}");
        }
        (2..100).for_each(|incarnation| token.note_operation(tablet, NodeId(2), incarnation << 40));
        assert_eq!(token.operations(tablet).len(), INCARNATIONS_MAX);
    }
}
