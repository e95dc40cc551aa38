//! The options and the outcomes of a walk, which merges and cursors share with runs.

/// What a step came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Walk {
    /// It stands on an entry.
    Entry,
    /// `load` first, then `resume`.
    Load,
    End,
}

/// How much is fetched at once, and whether it goes into the cache.
#[derive(Clone, Copy, Debug, Default)]
pub struct Reading {
    pub read_ahead_bytes: usize,
    pub keep: bool,
    /// Expect to read on: fetch ahead from the start.
    pub eager: bool,
}
