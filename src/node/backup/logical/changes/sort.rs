//! An external sort that keeps the latest change of each key. Its files have no names, so a kill leaves none behind.

use super::file::Change;
use crate::{
    base::{key::PREFIX_BYTES, time::Timestamp, varint::Reader},
    error::{Error, Result},
};
use std::{
    collections::BTreeMap,
    io::{self, BufRead, BufReader, BufWriter, Read, Seek, SeekFrom, Write},
    ops::Range,
};
use tempfile::SpooledTempFile;

/// The runs of one size that are merged into a larger one.
const FAN_IN: usize = 16;
/// The memory of a buffered change beyond its bytes.
const OVERHEAD_BYTES: usize = 128;
const BUFFER_BYTES: usize = 64 << 10;
/// The bytes of a key that name its storage and index.
const PART_BYTES: usize = PREFIX_BYTES - 2;

type Version = (Timestamp, Option<Vec<u8>>);
type Entry = (Vec<u8>, Version);

fn no_room(cause: io::Error) -> Error {
    Error::io("cannot sort the changes in a temporary file", cause)
        .with_hint("Set TMPDIR to a directory with room for twice the changes since the full backup.")
}

/// Changes by ascending key, each behind its length.
pub struct Run {
    file: SpooledTempFile,
    /// Where those of each table and index are.
    parts: BTreeMap<Vec<u8>, Range<u64>>,
}

impl Run {
    fn write(entries: impl Iterator<Item = Result<Entry>>) -> Result<Run> {
        let mut file = BufWriter::with_capacity(BUFFER_BYTES, SpooledTempFile::new(BUFFER_BYTES));
        let (mut parts, mut encoded, mut offset) = (BTreeMap::new(), Vec::new(), 0);
        for entry in entries {
            let (mut key, (timestamp, value)) = entry?;
            encoded.clear();
            Change { timestamp, key: &key, value: value.as_deref() }.put(&mut encoded);
            let length = (encoded.len() as u32).to_le_bytes();
            file.write_all(&length).and_then(|()| file.write_all(&encoded)).map_err(no_room)?;
            key.truncate(PART_BYTES);
            let part = parts.entry(key).or_insert(offset..offset);
            offset += (length.len() + encoded.len()) as u64;
            part.end = offset;
        }
        Ok(Run { file: file.into_inner().map_err(|error| no_room(error.into_error()))?, parts })
    }

    /// The bytes that have the changes with the storage and the index of a prefix.
    pub fn part(&self, prefix: [u8; PREFIX_BYTES]) -> Range<u64> {
        self.parts.get(&prefix[..PART_BYTES]).cloned().unwrap_or_default()
    }

    /// The keys in these bytes, with their timestamps and values.
    pub fn read(&mut self, bytes: Range<u64>) -> Result<impl Iterator<Item = Result<Entry>>> {
        self.file.seek(SeekFrom::Start(bytes.start)).map_err(no_room)?;
        let mut file = BufReader::with_capacity(BUFFER_BYTES, (&mut self.file).take(bytes.end - bytes.start));
        Ok(std::iter::from_fn(move || read_entry(&mut file).transpose()))
    }

    fn merge(mut runs: Vec<Run>) -> Result<Run> {
        let mut inputs = runs.iter_mut().map(|run| run.read(0..u64::MAX)).collect::<Result<Vec<_>>>()?;
        let mut heads = inputs.iter_mut().map(|input| input.next().transpose()).collect::<Result<Vec<_>>>()?;
        let mut next = || -> Result<Option<Entry>> {
            let Some(least) = heads.iter().flatten().map(|(key, _)| key).min().cloned() else { return Ok(None) };
            let mut latest = None;
            for (head, input) in heads.iter_mut().zip(&mut inputs) {
                if let Some((_, version)) = head.take_if(|(key, _)| *key == least) {
                    (latest, *head) = (latest.max(Some(version)), input.next().transpose()?);
                }
            }
            Ok(latest.map(|version| (least, version)))
        };
        Run::write(std::iter::from_fn(|| next().transpose()))
    }
}

fn read_entry(file: &mut impl BufRead) -> Result<Option<Entry>> {
    if file.fill_buf().map_err(no_room)?.is_empty() {
        return Ok(None);
    }
    let mut length = [0; 4];
    file.read_exact(&mut length).map_err(no_room)?;
    let mut encoded = vec![0; u32::from_le_bytes(length) as usize];
    file.read_exact(&mut encoded).map_err(no_room)?;
    let Change { timestamp, key, value } = Change::read(&mut Reader(&encoded))?;
    Ok(Some((key.to_vec(), (timestamp, value.map(<[u8]>::to_vec)))))
}

/// Takes changes in any order, also repeated ones.
pub struct Sorter {
    buffer: BTreeMap<Vec<u8>, Version>,
    bytes: usize,
    bytes_max: usize,
    /// The runs by the number of merges that have made them.
    levels: Vec<Vec<Run>>,
}

impl Sorter {
    pub fn new(bytes_max: usize) -> Sorter {
        Sorter { buffer: BTreeMap::new(), bytes: 0, bytes_max, levels: Vec::new() }
    }

    pub fn push(&mut self, Change { timestamp, key, value }: Change<'_>) -> Result<()> {
        if self.buffer.get(key).is_none_or(|(known, _)| *known < timestamp) {
            self.bytes += key.len() + value.map_or(0, <[u8]>::len) + OVERHEAD_BYTES;
            self.buffer.insert(key.to_vec(), (timestamp, value.map(<[u8]>::to_vec)));
        }
        if self.bytes < self.bytes_max {
            return Ok(());
        }
        let mut run = self.spill()?;
        for level in &mut self.levels {
            level.push(run);
            if level.len() < FAN_IN {
                return Ok(());
            }
            run = Run::merge(std::mem::take(level))?;
        }
        self.levels.push(vec![run]);
        Ok(())
    }

    fn spill(&mut self) -> Result<Run> {
        self.bytes = 0;
        Run::write(std::mem::take(&mut self.buffer).into_iter().map(Ok))
    }

    pub fn finish(mut self) -> Result<Run> {
        let last = self.spill()?;
        if self.levels.is_empty() {
            Ok(last)
        } else {
            Run::merge(self.levels.into_iter().flatten().chain([last]).collect())
        }
    }
}
