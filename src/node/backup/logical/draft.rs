//! A backup that is being written, several chunks at a time.

use super::{
    Made,
    chunks::{Chunk, is_full_batch},
    manifest::Manifest,
};
use crate::{
    base::{limits::LOG_RECORD_BYTES_MAX, sqlstate::SqlState},
    env::threads::in_parallel,
    error::{Error, Result},
};
use std::collections::BTreeMap;

/// The latest backups, in which chunks are looked for: so many complete ones, and so many interrupted ones.
pub(super) const EARLIER_MAX: usize = 3;

/// How a backup lies in its store, and shares chunks with the others.
pub(super) trait Layout: Sync {
    /// Stores a chunk, unless an earlier backup has a copy that reads correctly. Unread, one bad block would be in all later backups.
    fn put(&self, chunk: &Chunk, rows: &[u8]) -> Result<Placed>;
    /// Makes the backup complete, and returns its name.
    fn publish(&self, manifest: &Manifest) -> Result<String>;
}

/// What has become of a chunk.
#[derive(Default)]
pub(super) struct Placed {
    /// See [`Chunk::writer`].
    pub writer: Option<String>,
    /// `None` if an earlier backup had it.
    pub written_bytes: Option<usize>,
    /// Its copies in earlier backups that are not what they were.
    pub damage: Vec<Error>,
}

pub(super) struct Draft {
    layout: Box<dyn Layout>,
    waiting: Vec<(Chunk, Vec<u8>)>,
    /// By the hash of each stored chunk.
    writers: BTreeMap<String, Option<String>>,
    made: Made,
}

impl Draft {
    pub fn new(layout: impl Layout + 'static) -> Draft {
        Draft { layout: Box::new(layout), waiting: Vec::new(), writers: BTreeMap::new(), made: Made::default() }
    }

    /// Adds a chunk, which may be stored later.
    pub fn add(&mut self, rows: Vec<u8>, count: u32) -> Result<Chunk> {
        // A restore would refuse the manifest. The cutter bounds the chunks of tables, but the catalog is not cut.
        if rows.len() > LOG_RECORD_BYTES_MAX {
            let message = format!("a chunk of the backup would be larger than {} MiB", LOG_RECORD_BYTES_MAX >> 20);
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .with_hint("The catalog must fit in one chunk. Use `distdb dump` instead."));
        }
        let chunk = Chunk::of(&rows, count);
        if !self.writers.contains_key(&chunk.sha256) && self.waiting.iter().all(|(other, _)| *other != chunk) {
            self.waiting.push((chunk.clone(), rows));
        }
        if is_full_batch(self.waiting.iter().map(|(chunk, _)| chunk)) {
            self.flush()?;
        }
        Ok(chunk)
    }

    fn flush(&mut self) -> Result<()> {
        let (layout, made) = (&*self.layout, &mut self.made);
        let put = |(chunk, rows): (Chunk, Vec<u8>)| (layout.put(&chunk, &rows), chunk);
        for (placed, chunk) in in_parallel(std::mem::take(&mut self.waiting), put) {
            let Placed { writer, written_bytes, damage } = placed?;
            made.chunks_written += usize::from(written_bytes.is_some());
            made.chunks_linked += usize::from(written_bytes.is_none());
            made.written_bytes += written_bytes.unwrap_or(0) as u64;
            made.damage.extend(damage);
            self.writers.insert(chunk.sha256, writer);
        }
        Ok(())
    }

    /// Stores the remaining chunks, and then the manifest. Returns the backup's name and its counts.
    pub fn publish(mut self, manifest: &mut Manifest) -> Result<(String, Made)> {
        self.flush()?;
        for chunk in manifest.parts.iter_mut().flat_map(|stored| &mut stored.chunks).chain([&mut manifest.catalog]) {
            chunk.writer = self.writers.get(&chunk.sha256).cloned().flatten();
        }
        Ok((self.layout.publish(manifest)?, Made { tables: manifest.tables(), rows: manifest.rows(), ..self.made }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::backup::{
        logical::linked::Linked,
        store::{OBJECT_BYTES_MAX, Store},
    };

    #[test]
    fn what_is_too_large_to_read_back_is_not_written() {
        let place = tempfile::tempdir().unwrap();
        let store = Store::directory(place.path());
        let object = store.put("large", &vec![0; OBJECT_BYTES_MAX as usize + 1]);
        assert_eq!(object.unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
        assert!(store.list("").unwrap().is_empty());
        let chunk = Draft::new(Linked::begin(&store, 0).unwrap()).add(vec![0; LOG_RECORD_BYTES_MAX + 1], 1);
        assert_eq!(chunk.unwrap_err().state(), SqlState::PROGRAM_LIMIT_EXCEEDED);
    }
}
