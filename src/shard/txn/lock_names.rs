//! Named locks, which are the table, object and advisory locks of the whole cluster, and the list of a tablet's locks.
//!
//! A name is a key of the system tablet under which nothing is stored, so it is locked, handed over and released like a row.

use super::{Transactions, row_locks::NAME_INDEX};
use crate::{
    base::{
        ids::{NodeId, PartitionId, TableId, TransactionId},
        key,
        lock_mode::LockMode,
    },
    catalog::SYSTEM_STORAGE,
};
use serde::{Deserialize, Serialize};
use std::sync::LazyLock;

/// The kind of the names of object locks. Tables have 0, and advisory locks those between.
const OBJECT_KIND: u16 = u16::MAX;

/// The range of the names of advisory locks, without its end.
pub(super) static ADVISORY_NAMES: LazyLock<[[u8; key::PREFIX_BYTES]; 2]> =
    LazyLock::new(|| [1, OBJECT_KIND].map(|kind| key::prefix(SYSTEM_STORAGE, NAME_INDEX, PartitionId(kind))));

/// The key of an advisory lock, in the columns of `pg_locks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct AdvisoryKey {
    pub database: u32,
    pub class: u32,
    pub object: u32,
    /// 1 for a key of one bigint, 2 for one of two integers.
    pub sub: u16,
}

/// What is locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum LockTarget {
    Table(TableId),
    /// Some row of a table. Only waits are listed.
    Row(TableId),
    Advisory(AdvisoryKey),
    /// The numbers of a [`Resource`](crate::catalog::Resource). If the first is 0 it is an internal lock, which is not listed.
    Object([u32; 3]),
}

impl LockTarget {
    /// The key that is locked for it.
    pub fn name(self) -> Vec<u8> {
        let (kind, numbers) = match self {
            LockTarget::Table(table) | LockTarget::Row(table) => (0, [table.0, 0, 0]),
            LockTarget::Advisory(AdvisoryKey { database, class, object, sub }) => (sub, [database, class, object]),
            LockTarget::Object(numbers) => (OBJECT_KIND, numbers),
        };
        let prefix = key::prefix(SYSTEM_STORAGE, NAME_INDEX, PartitionId(kind));
        prefix.into_iter().chain(numbers.into_iter().flat_map(u32::to_be_bytes)).collect()
    }

    fn named(name: &[u8]) -> Option<LockTarget> {
        let (_, _, PartitionId(kind), numbers) = key::split(name).filter(|_| is_name(name))?;
        let number = |at: usize| Some(u32::from_be_bytes(numbers.get(4 * at..4 * at + 4)?.try_into().ok()?));
        Some(match kind {
            0 => LockTarget::Table(TableId(number(0)?)),
            OBJECT_KIND => LockTarget::Object([number(0).filter(|aspect| *aspect != 0)?, number(1)?, number(2)?]),
            sub => {
                LockTarget::Advisory(AdvisoryKey { database: number(0)?, class: number(1)?, object: number(2)?, sub })
            }
        })
    }
}

pub(super) fn is_name(name: &[u8]) -> bool {
    key::split(name).is_some_and(|(storage, index, ..)| (storage, index) == (SYSTEM_STORAGE, NAME_INDEX))
}

pub(super) fn is_advisory(name: &[u8]) -> bool {
    matches!(LockTarget::named(name), Some(LockTarget::Advisory(_)))
}

/// A lock that is held or waited for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LockInfo {
    pub target: LockTarget,
    pub mode: LockMode,
    pub transaction: TransactionId,
    pub is_granted: bool,
    /// The node and process id of the transaction's session. A tablet does not know it.
    pub session: Option<(NodeId, i32)>,
}

impl Transactions {
    /// The named locks, the tables that are written to, and the waits.
    pub fn list_locks(&self) -> Vec<LockInfo> {
        let (state, mut locks) = (self.0.state.borrow(), Vec::new());
        let mut add = |target, mode, transaction, is_granted| {
            locks.push(LockInfo { target, mode, transaction, is_granted, session: None });
        };
        for (&transaction, open) in &state.open {
            for (target, mode) in open.locked.iter().filter_map(|(key, mode, _)| Some((LockTarget::named(key)?, mode)))
            {
                add(target, mode, transaction, true);
            }
            let has_only_locked = open.locked.are_wanted && open.buffer.is_empty() && open.spilled.is_empty();
            let mode = if has_only_locked { LockMode::RowShare } else { LockMode::RowExclusive };
            for used in &open.tables {
                let mode = if used.is_key_share() { LockMode::RowShare } else { mode };
                add(LockTarget::Table(used.table), mode, transaction, true);
            }
            let latest = open.tables.iter().zip(&open.table_statements).max_by_key(|(_, (_, last))| *last);
            for (hash, wait) in open.waits.iter().filter(|(_, wait)| !wait.over.is_open()) {
                let wanted = &open.locked.last_wanted;
                let named = LockTarget::named(wanted).filter(|_| super::pending::key_hash(wanted) == *hash);
                if let Some(target) = named.or(latest.map(|(used, _)| LockTarget::Row(used.table))) {
                    add(target, wait.mode, transaction, false);
                }
            }
        }
        for (table, transaction) in state.fences.waiting_writers() {
            add(LockTarget::Table(table), LockMode::RowExclusive, transaction, false);
        }
        // SHARE is the weakest mode that waits for writers. Table 0 stands for the catalog.
        for (table, transaction) in state.fences.waiting_owners().filter(|(table, _)| table.0 != 0) {
            add(LockTarget::Table(table), LockMode::Share, transaction, false);
        }
        locks
    }
}
