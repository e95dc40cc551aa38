//! Tells damage from the differences that replication leaves.
//!
//! Records that have seen the same writes have the same rows. If they do not, one has changed in memory or on disk, and a merge
//! would choose between them by their bytes. So no repair merges them, not even in favour of a majority: a new replica is a copy of
//! one other, and two damaged ones could overwrite the last sound record.

use super::{context, header, merge, versions};
use crate::error::Result;
use std::cmp::Ordering;

/// Whether two records of a key have seen the same writes, and yet have different rows. An empty or malformed record contradicts none.
pub fn contradicts(one: &[u8], other: &[u8]) -> bool {
    let compare = || -> Result<bool> {
        if header(one)?.stamp != header(other)?.stamp || context(one)? != context(other)? {
            return Ok(false);
        }
        // Damage to the state of a CRDT shows only when a merge derives the row from it again.
        let (rows, merged) = (versions(one)?, merge(one, other)?);
        Ok(rows != versions(other)? || rows != versions(merged.as_deref().unwrap_or(one))?)
    };
    !one.is_empty() && !other.is_empty() && one != other && compare().unwrap_or(false)
}

/// Compares the number of replicas that have a record with that of its most common contradiction, if it has any. `all` has the
/// record of each replica.
pub fn vote(record: &[u8], all: &[&[u8]]) -> Option<Ordering> {
    let copies = |wanted: &[u8]| all.iter().filter(|other| **other == wanted).count();
    let rivals = all.iter().copied().filter(|other| contradicts(record, other));
    rivals.map(copies).max().map(|most| copies(record).cmp(&most))
}
