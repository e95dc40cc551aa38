//! Decides when a round must end earlier, because its sorted versions would fill the disk.
//!
//! They can be far larger than the stored ones: they are not compressed, and each has its old and new row with all long values.

use crate::base::time::Timestamp;

/// A round may take so much on any disk.
const BYTES_MIN: u64 = 1 << 20;

/// The versions that a round has sorted so far.
pub struct Intake {
    since: Timestamp,
    until: Timestamp,
    bytes: u64,
    oldest: Timestamp,
    newest: Timestamp,
    /// A running majority vote: the only commit that can have over half of the bytes, and a lower bound of its bytes.
    largest: (Timestamp, u64),
}

impl Intake {
    pub fn new(since: Timestamp, until: Timestamp) -> Intake {
        Intake { since, until, bytes: 0, oldest: until, newest: since, largest: (until, 0) }
    }

    pub fn add(&mut self, commit: Timestamp, bytes: u64) {
        (self.bytes, self.oldest, self.newest) = (self.bytes + bytes, self.oldest.min(commit), self.newest.max(commit));
        self.largest = match self.largest {
            (largest, lead) if largest == commit => (largest, lead + bytes),
            (largest, lead) if lead >= bytes => (largest, lead - bytes),
            (_, lead) => (commit, bytes - lead),
        };
    }

    /// The end to try instead, if the round is too large and has more than one commit. The disk's `available_bytes` fall as rounds
    /// grow, so any number of readers leave room for rows.
    pub fn earlier_end(&self, available_bytes: u64) -> Option<Timestamp> {
        if self.bytes <= BYTES_MIN.max(available_bytes / 2) {
            return None;
        }
        // Halving would take many attempts to part a large commit from its neighbours.
        let end = match self.largest {
            (_, lead) if lead <= self.bytes / 2 => Timestamp(self.since.0.midpoint(self.newest.0)),
            (largest, _) if self.oldest < largest => Timestamp(largest.0 - 1),
            (largest, _) => largest,
        };
        (end < self.until).then_some(end)
    }
}
