//! Version vectors, and the contexts in which clients hold them.

use crate::{
    base::{
        hash,
        sqlstate::SqlState,
        time::Timestamp,
        varint::{Reader, put_count, put_stamp},
    },
    error::{Error, Result},
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use std::collections::BTreeMap;

/// Longer than the context of a key that every possible node has written.
const CONTEXT_BYTES_MAX: usize = 16 << 10;

/// The latest stamp of each node that has written a key. It is never pruned.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct VersionVector(Vec<Timestamp>);

impl VersionVector {
    pub(super) fn of(stamp: Timestamp) -> VersionVector {
        VersionVector(vec![stamp])
    }

    /// One stamp for each node, in the order of [`Timestamp::node`].
    pub fn stamps(&self) -> &[Timestamp] {
        &self.0
    }

    /// The greatest stamp.
    pub fn latest(&self) -> Timestamp {
        self.0.iter().copied().max().unwrap_or_default()
    }

    /// Whether it has seen the write with this stamp.
    pub(super) fn covers(&self, stamp: Timestamp) -> bool {
        self.0.binary_search_by_key(&stamp.node(), |own| own.node()).is_ok_and(|place| self.0[place] >= stamp)
    }

    pub(super) fn observe(&mut self, stamp: Timestamp) {
        match self.0.binary_search_by_key(&stamp.node(), |own| own.node()) {
            Ok(place) => self.0[place] = stamp.max(self.0[place]),
            Err(place) => self.0.insert(place, stamp),
        }
    }

    pub(super) fn join(&mut self, other: &VersionVector) {
        other.0.iter().for_each(|stamp| self.observe(*stamp));
    }

    /// `map` must keep the node of each stamp.
    pub(super) fn map_stamps(self, map: &mut dyn FnMut(Timestamp) -> Timestamp) -> VersionVector {
        VersionVector(self.0.into_iter().map(map).collect())
    }

    pub(super) fn encode(&self, out: &mut Vec<u8>) {
        put_count(self.0.len(), out);
        self.0.iter().for_each(|stamp| put_stamp(*stamp, out));
    }

    pub(super) fn decode(reader: &mut Reader<'_>) -> Option<VersionVector> {
        let stamps: Vec<Timestamp> = reader.list(Reader::stamp)?;
        stamps.is_sorted_by(|left, right| left.node() < right.node()).then_some(VersionVector(stamps))
    }

    /// The URL-safe text that a client passes back with its next write of this user key.
    pub fn to_context(&self, key: &[u8]) -> String {
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes.extend(checksum(key, &bytes));
        URL_SAFE_NO_PAD.encode(bytes)
    }

    /// Reads a context. One of another key would remove siblings that the client has never seen, so it fails with 22023.
    pub fn from_context(text: &str, key: &[u8]) -> Result<VersionVector> {
        let decode = || {
            let bytes = URL_SAFE_NO_PAD.decode(Some(text).filter(|text| text.len() <= CONTEXT_BYTES_MAX)?).ok()?;
            let (bytes, stored_checksum) = bytes.split_last_chunk()?;
            let mut reader = Reader(Some(bytes).filter(|bytes| checksum(key, bytes) == *stored_checksum)?);
            let vector = VersionVector::decode(&mut reader)?;
            reader.finish(vector)
        };
        decode().ok_or_else(|| {
            Error::new(SqlState::INVALID_PARAMETER_VALUE, "the context is not one of this key")
                .with_hint("Read the key, and pass the context of that read unchanged.")
        })
    }
}

fn checksum(key: &[u8], vector: &[u8]) -> [u8; 8] {
    hash::bytes(&[key, vector].concat()).to_be_bytes()
}

/// Merges the dotted entries of two records, each given with all that it has seen. An entry that one side has seen and does not have
/// was removed there. A dot has one value, so another one is damage and is not taken.
pub(super) fn merge_dotted<K: Ord, V>(
    (mut mine, seen_by_me): (BTreeMap<K, V>, &VersionVector),
    (theirs, seen_by_them): (BTreeMap<K, V>, &VersionVector),
    dot: impl Fn(&K) -> Timestamp,
) -> BTreeMap<K, V> {
    mine.retain(|key, _| theirs.contains_key(key) || !seen_by_them.covers(dot(key)));
    mine.extend(theirs.into_iter().filter(|(key, _)| !seen_by_me.covers(dot(key))));
    mine
}
