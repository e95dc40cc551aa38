//! The log's files for somebody who copies them while it goes on.
//!
//! A copy of several logs is of one moment if all of them are halted at the same time: then each holds what a power cut at
//! that moment would leave, and to make sense of that is what recovery is for. Records are appended meanwhile; those who wait
//! for them to be durable wait a little longer.

use super::{Inner, Log, LogPosition, segment::DATA_OFFSET};
use crate::env::File;
use std::{path::PathBuf, rc::Rc};

/// As long as it is held, nothing more becomes durable.
pub struct Halt(Rc<Inner>);

/// As long as it is held, the log from some position on stays where it is.
pub struct Kept {
    inner: Rc<Inner>,
    number: u64,
}

/// A part of a log that lies in one segment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Piece {
    /// The segment's file.
    pub path: PathBuf,
    /// Its length.
    pub file_bytes: u64,
    /// Bytes from its beginning that are of use, in whole blocks.
    pub used_bytes: u64,
}

impl Log {
    /// Waits until nothing is being written, and sees to it that this stays so.
    pub async fn halt(&self) -> Halt {
        let inner = self.0.inner.clone();
        inner.halts.set(inner.halts.get() + 1);
        let halt = Halt(inner);
        while halt.0.writing.get() {
            halt.0.progress.wait().await;
        }
        halt
    }

    /// Keeps what is there from the byte before `from` on.
    pub fn keep(&self, from: LogPosition) -> Kept {
        let inner = self.0.inner.clone();
        let number = {
            let mut kept = inner.kept.borrow_mut();
            let number = kept.last_key_value().map_or(0, |(last, _)| last + 1);
            kept.insert(number, from.0);
            number
        };
        Kept { inner, number }
    }

    /// The files that hold the log from the byte before `from` to `end`.
    pub fn pieces(&self, from: LogPosition, end: LogPosition) -> Vec<Piece> {
        let segments = self.0.inner.segments.borrow();
        let needed = segments.iter().filter(|segment| segment.end() >= from.0 && segment.base < end.0);
        let piece = |segment: &super::Segment| {
            let used = end.0.min(segment.end()) - segment.base;
            let used_bytes = used.next_multiple_of(File::ALIGNMENT as u64).max(DATA_OFFSET);
            Piece { path: segment.path.clone(), file_bytes: segment.bytes, used_bytes }
        };
        needed.map(piece).collect()
    }
}

impl Inner {
    /// Nothing from here on may be recycled, whatever was released.
    pub(super) fn kept_from(&self) -> u64 {
        self.kept.borrow().values().copied().min().unwrap_or(u64::MAX)
    }
}

impl Drop for Halt {
    fn drop(&mut self) {
        self.0.halts.set(self.0.halts.get() - 1);
        self.0.write_wanted.set();
    }
}

impl Drop for Kept {
    /// What was released meanwhile is recycled after the next release.
    fn drop(&mut self) {
        self.inner.kept.borrow_mut().remove(&self.number);
    }
}
