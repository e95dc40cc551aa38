//! A change file: the line `distdb-changes 1 SHA256 BYTES`, and one LZ4 block with that hash and that uncompressed size. The block
//! has a [`Header`] as JSON behind its length, and then [`Change`]s.

use crate::{
    base::{
        sqlstate::SqlState,
        time::Timestamp,
        varint::{Reader, put_bytes, put_stamp},
    },
    error::{Error, Result},
    kv::history::clock::{ClockSample, REACH_MICROS},
    node::backup::{
        logical::manifest::Manifest,
        store::{Store, damaged, missing, random_id, sha256},
    },
};
use serde::{Deserialize, Serialize};

const MAGIC: &str = "distdb-changes";
const VERSION: &str = "1";
const BYTES_MAX: usize = 1 << 30;

/// A committed write of a whole user key.
#[derive(Clone, Copy, Debug)]
pub struct Change<'a> {
    pub timestamp: Timestamp,
    pub key: &'a [u8],
    /// `None` deletes the key.
    pub value: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    pub(super) fn put(&self, out: &mut Vec<u8>) {
        put_stamp(self.timestamp, out);
        put_bytes(self.key, out);
        out.push(self.value.is_some().into());
        self.value.iter().for_each(|value| put_bytes(value, out));
    }

    pub(super) fn read(reader: &mut Reader<'a>) -> Result<Change<'a>> {
        let mut read = || {
            let (timestamp, key) = (reader.stamp()?, reader.bytes()?);
            let value = if reader.byte()? == 0 { None } else { Some(reader.bytes()?) };
            Some(Change { timestamp, key, value })
        };
        read().ok_or_else(|| Error::corrupt("a change in the backup is cut off"))
    }
}

/// The name of a change file. A listing thus shows which files a restore or `--keep` has to consider.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct FileName {
    pub number: u64,
    /// No change or sample in this file or its predecessors is later.
    pub newest: Timestamp,
    /// The least and the greatest time of its samples, in seconds since 1970.
    seconds: (i64, i64),
    /// A command that was killed, or has lost its slot, may have written another file with this number.
    id: String,
}

impl FileName {
    /// For a file with this header, whose changes go up to `newest`.
    pub fn new(header: &Header, newest: Timestamp) -> Result<FileName> {
        let (number, earlier) = header.previous.as_ref().map_or((0, Timestamp::MIN), |it| (it.number, it.newest));
        let seconds = || header.samples.iter().map(|sample| sample.wall_micros.max(0) / 1_000_000);
        let seconds = (seconds().min().unwrap_or(0), seconds().max().unwrap_or(0));
        Ok(FileName { number: number + 1, newest: newest.max(earlier).max(header.position), seconds, id: random_id()? })
    }

    pub fn parse(text: &str) -> Option<FileName> {
        let [number, newest, from, to, id] = text.split('-').collect::<Vec<_>>()[..] else { return None };
        let (newest, seconds) =
            (Timestamp(u64::from_str_radix(newest, 16).ok()?), (from.parse().ok()?, to.parse().ok()?));
        let name = FileName { number: number.parse().ok()?, newest, seconds, id: id.into() };
        (is_id(id) && name.text() == text).then_some(name)
    }

    pub fn text(&self) -> String {
        format!("{:010}-{:016x}-{}-{}-{}", self.number, self.newest.0, self.seconds.0, self.seconds.1, self.id)
    }

    /// Whether one of its samples may stand for a time.
    pub fn may_cover(&self, micros: i64) -> bool {
        self.seconds.0 <= micros / 1_000_000 && micros.saturating_sub(REACH_MICROS) / 1_000_000 <= self.seconds.1
    }
}

/// Whether [`random_id`] may have given this.
pub(super) fn is_id(text: &str) -> bool {
    text.len() == 16 && text.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// What a file says besides its changes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Header {
    /// The file's own name in the store, so that no other can take its place.
    pub name: String,
    /// The data format of the changes.
    pub format: u32,
    pub previous: Option<FileName>,
    /// Later changes are a part of a transaction that goes on in the next file. It is `MIN` until the slot exists.
    pub position: Timestamp,
    /// The last sample of the previous file, and all that have followed it.
    pub samples: Vec<ClockSample>,
}

pub(super) fn write(store: &Store, header: &Header, changes: &[u8]) -> Result<()> {
    let (json, mut content) = (serde_json::to_vec(header), Vec::new());
    put_bytes(&json.map_err(|cause| Error::internal("cannot encode a change file").with_cause(cause))?, &mut content);
    content.extend_from_slice(changes);
    let block = lz4_flex::block::compress(&content);
    let line = format!("{MAGIC} {VERSION} {} {}\n", sha256(&block), content.len());
    store.put(&header.name, &[line.as_bytes(), &block].concat())
}

/// The header and the changes, verified.
pub(super) fn read(store: &Store, name: &str) -> Result<(Header, Vec<u8>)> {
    let path = store.path(name);
    let stored = store.get(name, BYTES_MAX as u64)?.ok_or_else(|| missing(&path))?;
    let mut pieces = stored.splitn(2, |byte| *byte == b'\n');
    let line = pieces.next().and_then(|line| std::str::from_utf8(line).ok()).unwrap_or_default();
    let [MAGIC, version, checksum, bytes] = line.splitn(4, ' ').collect::<Vec<_>>()[..] else {
        return Err(damaged(&path, "its first line is not that of a change file"));
    };
    if version != VERSION {
        let message =
            format!("{} has version {}; this distdb reads {VERSION}", path.display(), version.escape_default());
        return Err(
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, message).with_hint("Use the newer distdb that made it.")
        );
    }
    let block = pieces.next().filter(|block| sha256(block) == checksum);
    let content = block.zip(bytes.parse::<usize>().ok()).and_then(|(block, bytes)| {
        lz4_flex::block::decompress(block, bytes.min(BYTES_MAX)).ok().filter(|content| content.len() == bytes)
    });
    let content = content.ok_or_else(|| damaged(&path, "its checksum does not match"))?;
    let mut reader = Reader(&content);
    let header = serde_json::from_slice::<Header>(reader.bytes().unwrap_or_default());
    let header = header.map_err(|cause| damaged(&path, &cause.to_string()))?;
    let number = name.rsplit('/').next().and_then(FileName::parse).map_or(u64::MAX, |own| own.number);
    if header.name != name || header.previous.as_ref().is_some_and(|it| it.number >= number || !is_id(&it.id)) {
        return Err(damaged(&path, "it has the contents of another file"));
    }
    Manifest::check_format(header.format, &path)?;
    Ok((header, reader.0.to_vec()))
}
