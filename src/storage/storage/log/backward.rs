//! Reads an open log from its durable end backwards, for inspection.
//!
//! Fragments have no back pointers. But every write begins at a block, and a checksum holds only at its own position, so a window
//! of a segment can be searched for fragments. Of those, only the one that its successor's chain names is taken: that leaves out
//! what an earlier opening has left behind the end of a segment.

use super::{
    Kept, Log, LogPosition,
    record::{self, Fragment, HEADER_BYTES, Kind},
    segment::{DATA_OFFSET, Segment},
};
use crate::{
    base::limits::LOG_WRITE_BYTES_MAX,
    env::{Buffer, Env, File},
    error::{Error, Result},
};

/// Windows overlap by the longest write, so that each fragment lies wholly in one.
const OVERLAP_BYTES: u64 = LOG_WRITE_BYTES_MAX as u64;
const WINDOW_BYTES: u64 = 2 * OVERLAP_BYTES;
/// A reader gives up after so many bytes.
const READ_BYTES_MAX: u64 = 128 << 20;
/// A longer record is not put together.
const RECORD_BYTES_MAX: usize = 4 << 20;

/// A record of the log.
pub struct StoredRecord {
    /// The position behind it.
    pub end: LogPosition,
    /// Its whole length.
    pub bytes: usize,
    /// Only its first part if the record is very long.
    pub payload: Vec<u8>,
}

/// Gives the records in the segments that a log still has, newest first. These are not recycled while it exists.
pub struct BackwardReader {
    env: Env,
    /// Those that are not read to their beginning yet, oldest first.
    segments: Vec<Segment>,
    /// The position at which the next window ends, at the latest.
    unread_end: u64,
    window: Buffer,
    window_start: u64,
    /// The fragments of the window that are not taken yet, with their offsets in it.
    found: Vec<(usize, Fragment)>,
    /// The fragment that was taken last.
    successor: Option<Fragment>,
    read_bytes: u64,
    _kept: Kept,
}

impl BackwardReader {
    /// Begins at what is durable now.
    pub fn new(log: &Log) -> BackwardReader {
        let (inner, end) = (&log.0.inner, log.durable_end().0);
        let segments: Vec<Segment> = inner.segments.borrow().iter().filter(|it| it.base < end).cloned().collect();
        BackwardReader {
            env: inner.env.clone(),
            _kept: log.keep(LogPosition(segments.first().map_or(end, |first| first.base))),
            segments,
            unread_end: end.next_multiple_of(File::ALIGNMENT as u64),
            window: Buffer::zeroed(0),
            window_start: 0,
            found: Vec::new(),
            successor: None,
            read_bytes: 0,
        }
    }

    /// The record before the last one given. `None` at the beginning of the log, or when the reader has given up.
    pub async fn previous(&mut self) -> Result<Option<StoredRecord>> {
        // The parts read so far of a record that has several.
        let mut later: Option<StoredRecord> = None;
        while let Some((offset, fragment)) = self.previous_fragment().await? {
            let end = LogPosition(self.window_start + (offset + fragment.stored_bytes()) as u64);
            let part = &self.window[offset + HEADER_BYTES..][..fragment.length];
            later = match fragment.kind {
                Kind::Full | Kind::Last => Some(StoredRecord { end, bytes: part.len(), payload: part.to_vec() }),
                // Without a last part the record was cut off by a crash.
                Kind::First | Kind::Middle => later.map(|StoredRecord { end, bytes, payload }| {
                    let bytes = bytes + part.len();
                    let rest = if bytes <= RECORD_BYTES_MAX { &payload[..] } else { &[] };
                    StoredRecord { end, bytes, payload: [part, rest].concat() }
                }),
                Kind::Mark => None,
            };
            if matches!(fragment.kind, Kind::Full | Kind::First) && later.is_some() {
                return Ok(later);
            }
        }
        Ok(None)
    }

    /// Whether all records have been given.
    pub fn is_at_beginning(&self) -> bool {
        self.segments.is_empty() && self.found.is_empty()
    }

    async fn previous_fragment(&mut self) -> Result<Option<(usize, Fragment)>> {
        loop {
            while let Some((offset, fragment)) = self.found.pop() {
                let follows =
                    |next: Fragment| next.sequence == fragment.sequence + 1 && next.chain == fragment.checksum as u32;
                if self.successor.is_none_or(follows) {
                    self.successor = Some(fragment);
                    return Ok(Some((offset, fragment)));
                }
            }
            if self.segments.is_empty() || self.read_bytes >= READ_BYTES_MAX {
                return Ok(None);
            }
            self.read_window().await?;
        }
    }

    async fn read_window(&mut self) -> Result<()> {
        let Some(segment) = self.segments.last().cloned() else { return Ok(()) };
        let end = self.unread_end.min(segment.end()) - segment.base;
        let start = end.saturating_sub(WINDOW_BYTES).max(DATA_OFFSET);
        if start < end {
            let doing = |error| Error::io(format!("cannot read the log segment {}", segment.path.display()), error);
            self.window = segment.file.read_at(start, (end - start) as usize).await.map_err(doing)?;
            (self.window_start, self.read_bytes) = (segment.base + start, self.read_bytes + end - start);
            self.search_window(segment.identity).await;
        }
        match start {
            DATA_OFFSET => drop(self.segments.pop()),
            _ => self.unread_end = segment.base + start + OVERLAP_BYTES,
        }
        Ok(())
    }

    async fn search_window(&mut self, identity: u64) {
        let mut offset = 0;
        while offset < self.window.len() {
            let (bytes, seed) = (&self.window[offset..], record::seed(identity, self.window_start + offset as u64));
            let holds = |fragment: &Fragment| {
                let whole = bytes.get(..HEADER_BYTES + fragment.length);
                whole.is_some_and(|whole| record::checksum(whole, seed) == fragment.checksum)
            };
            match Fragment::parse(bytes).filter(holds) {
                Some(fragment) => {
                    self.found.push((offset, fragment));
                    offset += fragment.stored_bytes();
                }
                None => offset = (offset + 1).next_multiple_of(File::ALIGNMENT),
            }
            self.env.yield_if_needed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{env, storage::log::Options};

    #[test]
    fn records_come_back_in_reverse_across_windows_segments_and_openings() {
        let folder = tempfile::tempdir().unwrap();
        let dir = folder.path().to_owned();
        env::glommio::block_on(move |env| async move {
            let (options, mut written) = (Options { segment_bytes: 5 << 20, ..Options::new(dir) }, Vec::new());
            for lengths in [[0, 1, 4064, 5000, 3 << 20, 13], [900_000, 900_000, 7, RECORD_BYTES_MAX + 1, 100, 100]] {
                let log = Log::open(&env, options.clone(), LogPosition(0), |_, _| Ok(())).await?;
                for length in lengths {
                    let payload: Vec<u8> = (0..length).map(|at| (at % 251 + written.len()) as u8).collect();
                    log.room().await;
                    written.push((log.append(&[&payload])?, payload));
                    if length % 2 == 1 {
                        log.durable(log.end()).await?;
                    }
                }
                log.durable(log.end()).await?;
                let mut reader = BackwardReader::new(&log);
                for (end, payload) in written.iter().rev() {
                    let record = reader.previous().await?.expect("a record");
                    assert_eq!((record.end, record.bytes), (*end, payload.len()));
                    assert!(payload.starts_with(&record.payload));
                    assert_eq!(record.payload.len() == payload.len(), payload.len() <= RECORD_BYTES_MAX);
                }
                assert!(reader.previous().await?.is_none() && reader.is_at_beginning());
                log.close().await?;
            }
            Ok::<(), Error>(())
        })
        .unwrap();
    }
}
