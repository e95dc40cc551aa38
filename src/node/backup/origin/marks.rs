//! The marks that backups leave in their source. A copy of its files lacks those of all later backups, so it cannot pass for theirs.
//!
//! One row of the system tablet counts the backups that each run of a node has begun. A copy is started anew, so it never counts
//! on in a run of its original.

use crate::{
    base::{
        features::Feature,
        msgpack,
        write::{Write, WriteKind},
    },
    control::SystemRows,
    error::{Error, Result},
    kv::{Kv, Transaction, WriteBatch, is_conflict},
};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The runs that are remembered. A backup of an earlier one counts as another source's.
const RUNS_MAX: usize = 1000;
const ATTEMPTS_MAX: usize = 10;
const WAIT_MAX: Duration = Duration::from_secs(5);

/// So many backups have begun in one run of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Mark {
    pub run: u64,
    pub count: u64,
}

/// The last mark of each run, newest last.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Marks(Vec<Mark>);

impl Marks {
    /// Stores a further mark, and returns all. It must follow the backup's snapshot, so that any node with the mark has that data.
    pub async fn add(kv: &Kv, run: u64) -> Result<Marks> {
        let (key, mut stored) = (SystemRows::backup_marks_key(), Marks::default());
        if !kv.router().is_enabled(Feature::CorrectedResults) {
            return Ok(stored);
        }
        for _ in 0..ATTEMPTS_MAX {
            let mut writer = Transaction::begin_current(kv).await?;
            if let Some(row) = writer.get(key.clone()).await? {
                let damaged = |cause| Error::corrupt("the marks of backups cannot be decoded").with_cause(cause);
                stored = msgpack::decode(&row).map_err(damaged)?;
            }
            let next = stored.with_next(run);
            let row = msgpack::encode(&next);
            let row =
                row.map_err(|cause| Error::internal("the marks of backups cannot be encoded").with_cause(cause))?;
            let mut batch = WriteBatch::new(writer.catalog(), Vec::new());
            batch.push_all(vec![Write { key: key.clone(), kind: WriteKind::Put(row) }])?;
            match writer.commit_with(batch, Some(WAIT_MAX)).await {
                Ok(_) => return Ok(next),
                Err(error) if is_conflict(&error) => {}
                // A node that cannot write, as on a full disk, needs its backup most. That records the mark before it.
                Err(_) => break,
            }
        }
        Ok(stored)
    }

    fn with_next(&self, run: u64) -> Marks {
        let mut marks = self.0.clone();
        let count = marks.extract_if(.., |mark| mark.run == run).last().map_or(0, |mark| mark.count) + 1;
        marks.push(Mark { run, count });
        Marks(marks.split_off(marks.len().saturating_sub(RUNS_MAX)))
    }

    pub fn newest(&self) -> Option<Mark> {
        self.0.last().copied()
    }

    /// Whether the backup with this mark is part of their history. One without a mark may be.
    pub fn include(&self, mark: Option<Mark>) -> bool {
        mark.is_none_or(|mark| self.0.iter().any(|own| own.run == mark.run && own.count >= mark.count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_lacks_later_marks_however_many_it_makes() {
        let shared = Marks::default().with_next(1);
        let original = shared.with_next(1);
        let copy = (0..5).fold(shared.clone(), |marks, _| marks.with_next(2));
        assert!(original.include(shared.newest()) && copy.include(shared.newest()));
        assert!(!copy.include(original.newest()) && !original.include(copy.newest()));
        let old = (10..10 + RUNS_MAX as u64).fold(original, |marks, run| marks.with_next(run));
        assert_eq!((old.0.len(), old.include(shared.newest())), (RUNS_MAX, false));
    }
}
