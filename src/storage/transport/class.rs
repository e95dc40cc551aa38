//! Classes of traffic. Each has its own stream, so that much of one never delays another.

/// What a request or message is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// Votes, heartbeats, signs of life: short, and sent before all else.
    Control,
    /// What replicas are to write.
    Entries,
    /// Reads and writes of rows, commits.
    Operations,
    /// Fragments of plans and their batches.
    Fragments,
    /// Snapshots, moves of partitions, repair: whatever may take long.
    Bulk,
}

impl Class {
    /// All classes, in the order of [`Class::index`].
    pub const ALL: [Class; 5] = [Class::Control, Class::Entries, Class::Operations, Class::Fragments, Class::Bulk];

    /// Its place in [`Class::ALL`] and its number on the wire.
    pub fn index(self) -> usize {
        self as usize
    }

    pub(super) fn from_wire(number: u32) -> Option<Class> {
        Class::ALL.get(usize::try_from(number).ok()?).copied()
    }

    /// Streams of a higher priority are sent first.
    pub(super) fn priority(self) -> i32 {
        Class::ALL.len() as i32 - self.index() as i32
    }

    /// For logs and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Class::Control => "control",
            Class::Entries => "entries",
            Class::Operations => "operations",
            Class::Fragments => "fragments",
            Class::Bulk => "bulk",
        }
    }
}
