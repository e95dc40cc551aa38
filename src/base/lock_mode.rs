//! Lock modes, with PostgreSQL's conflict table.
//!
//! Rows, tables and advisory keys share one set of modes: the four row modes are four of the eight table modes.

use serde::{Deserialize, Serialize};

/// The mode of a lock, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockMode {
    AccessShare,
    RowShare,
    RowExclusive,
    ShareUpdateExclusive,
    Share,
    ShareRowExclusive,
    Exclusive,
    AccessExclusive,
}

impl LockMode {
    /// The shared lock of a key-value transaction. It conflicts with the same row modes as FOR SHARE, but also holds a key that
    /// has no value.
    pub const SHARED_KEY: LockMode = LockMode::Share;

    /// All modes, weakest first.
    pub const ALL: [LockMode; 8] = [
        LockMode::AccessShare,
        LockMode::RowShare,
        LockMode::RowExclusive,
        LockMode::ShareUpdateExclusive,
        LockMode::Share,
        LockMode::ShareRowExclusive,
        LockMode::Exclusive,
        LockMode::AccessExclusive,
    ];

    /// Its name in `pg_locks`.
    pub fn name(self) -> &'static str {
        match self {
            LockMode::AccessShare => "AccessShareLock",
            LockMode::RowShare => "RowShareLock",
            LockMode::RowExclusive => "RowExclusiveLock",
            LockMode::ShareUpdateExclusive => "ShareUpdateExclusiveLock",
            LockMode::Share => "ShareLock",
            LockMode::ShareRowExclusive => "ShareRowExclusiveLock",
            LockMode::Exclusive => "ExclusiveLock",
            LockMode::AccessExclusive => "AccessExclusiveLock",
        }
    }

    /// The modes that another transaction cannot hold at the same time.
    pub fn conflicts(self) -> LockModes {
        // The lowest bit is the weakest mode.
        LockModes(match self {
            LockMode::AccessShare => 0b1000_0000,
            LockMode::RowShare => 0b1100_0000,
            LockMode::RowExclusive => 0b1111_0000,
            LockMode::ShareUpdateExclusive => 0b1111_1000,
            LockMode::Share => 0b1110_1100,
            LockMode::ShareRowExclusive => 0b1111_1100,
            LockMode::Exclusive => 0b1111_1110,
            LockMode::AccessExclusive => 0b1111_1111,
        })
    }

    /// Whether another transaction cannot hold `other` at the same time.
    pub fn conflicts_with(self, other: LockMode) -> bool {
        self.conflicts().contains(other)
    }

    /// Whether it conflicts with every mode that `other` conflicts with.
    pub fn covers(self, other: LockMode) -> bool {
        other.conflicts().0 & !self.conflicts().0 == 0
    }

    /// The mode in which a write locks its key. A row keeps its key unless it is deleted.
    pub fn of_write(is_delete: bool) -> LockMode {
        if is_delete { RowLockMode::Update.into() } else { RowLockMode::NoKeyUpdate.into() }
    }
}

/// A set of modes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockModes(u8);

impl LockModes {
    /// The set with one more mode.
    pub fn with(self, mode: LockMode) -> LockModes {
        LockModes(self.0 | (1 << mode as u8))
    }

    pub fn contains(self, mode: LockMode) -> bool {
        self.0 & (1 << mode as u8) != 0
    }

    pub fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Whether one of these modes conflicts with `mode`.
    pub fn blocks(self, mode: LockMode) -> bool {
        self.0 & mode.conflicts().0 != 0
    }

    /// Its modes, weakest first.
    pub fn iter(self) -> impl Iterator<Item = LockMode> {
        LockMode::ALL.into_iter().filter(move |mode| self.contains(*mode))
    }
}

/// The strength of a locking clause, weakest first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum RowLockMode {
    KeyShare,
    Share,
    NoKeyUpdate,
    Update,
}

impl RowLockMode {
    /// All modes, weakest first.
    pub const ALL: [RowLockMode; 4] =
        [RowLockMode::KeyShare, RowLockMode::Share, RowLockMode::NoKeyUpdate, RowLockMode::Update];

    /// The clause that asks for it.
    pub fn clause(self) -> &'static str {
        match self {
            RowLockMode::KeyShare => "FOR KEY SHARE",
            RowLockMode::Share => "FOR SHARE",
            RowLockMode::NoKeyUpdate => "FOR NO KEY UPDATE",
            RowLockMode::Update => "FOR UPDATE",
        }
    }
}

impl From<RowLockMode> for LockMode {
    fn from(mode: RowLockMode) -> LockMode {
        match mode {
            RowLockMode::KeyShare => LockMode::AccessShare,
            RowLockMode::Share => LockMode::RowShare,
            RowLockMode::NoKeyUpdate => LockMode::Exclusive,
            RowLockMode::Update => LockMode::AccessExclusive,
        }
    }
}

/// What to do about a lock that another transaction holds. Of two clauses for one table, the greater applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockWait {
    Wait,
    SkipLocked,
    NoWait,
}

impl LockWait {
    /// All of them, in order.
    pub const ALL: [LockWait; 3] = [LockWait::Wait, LockWait::SkipLocked, LockWait::NoWait];
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicts_are_symmetric() {
        for (left, right) in LockMode::ALL.into_iter().flat_map(|left| LockMode::ALL.map(|right| (left, right))) {
            assert_eq!(left.conflicts_with(right), right.conflicts_with(left), "{left:?} {right:?}");
        }
    }

    #[test]
    fn row_modes_conflict_as_in_postgresql() {
        let table = RowLockMode::ALL.map(|held| {
            let mark = |wanted: RowLockMode| if LockMode::from(held).conflicts_with(wanted.into()) { '#' } else { '.' };
            String::from_iter(RowLockMode::ALL.map(mark))
        });
        assert_eq!(table, ["...#", "..##", ".###", "####"]);
    }
}
