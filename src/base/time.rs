//! Timestamps: a hybrid logical clock (Kulkarni et al., 2014) packed in 64 bits.
//!
//! The upper 42 bits are milliseconds since the Unix epoch, then come 12 of a counter and 10 that name the node, so that no
//! two nodes ever draw the same. It orders versions of a key, is a Lamport clock, and stays close to wall time; that of a
//! cluster may be ahead of it. Reading a clock is not done here: see `env`.

use serde::{Deserialize, Serialize};
use std::fmt;

/// A point in the order of all writes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Timestamp(pub u64);

impl Timestamp {
    /// Before every write.
    pub const MIN: Timestamp = Timestamp(0);
    /// After every write.
    pub const MAX: Timestamp = Timestamp(u64::MAX);
    /// The start of the year 2109, from which writes are refused. The 134 days after it are left for reading the data.
    pub const END: Timestamp = Timestamp(4_386_441_600_000 << Self::COUNTER_BITS);
    const COUNTER_BITS: u32 = 22;
    /// From a timestamp to the next one that the same node draws.
    pub const STEP: u64 = 1 << 10;
    /// Nodes are numbered below this.
    pub const NODES_MAX: u64 = Timestamp::STEP;

    /// The first timestamp of a millisecond.
    pub fn from_millis(millis: u64) -> Timestamp {
        Timestamp(millis << Self::COUNTER_BITS)
    }

    /// The first timestamp of a wall clock's millisecond. A clock outside the range gives `MIN`, and so moves no other.
    #[inline]
    pub fn of_wall(micros: i64) -> Timestamp {
        let micros = micros as u64;
        if micros < Self::END.millis() * 1000 { Self::from_millis(micros / 1000) } else { Self::MIN }
    }

    /// Milliseconds since the Unix epoch.
    pub fn millis(self) -> u64 {
        self.0 >> Self::COUNTER_BITS
    }

    /// The logical part.
    pub fn counter(self) -> u32 {
        self.0 as u32 & ((1 << Self::COUNTER_BITS) - 1)
    }

    /// The number of the node that drew it; 0 on a node that is alone.
    pub fn node(self) -> u32 {
        (self.0 % Self::STEP) as u32
    }

    /// The next timestamp.
    pub fn next(self) -> Timestamp {
        Timestamp(self.0 + 1)
    }

    /// The timestamp before this one; `MIN` stays.
    pub fn previous(self) -> Timestamp {
        Timestamp(self.0.saturating_sub(1))
    }
}

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.millis(), self.counter())
    }
}
