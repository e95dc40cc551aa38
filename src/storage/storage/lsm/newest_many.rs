//! Finds the newest versions of many keys, most of which have none: the uniqueness check of a batch of new rows.
//!
//! In a large tree a few of them pass a filter in vain. Their blocks are read at the same time, and the SSTables are not searched again
//! for the others.

use super::{Lsm, Newest, View, table::filter};
use crate::{
    base::{boxed::boxed, time::Timestamp},
    error::Result,
};
use std::{mem, rc::Rc};

/// A round reads one data block for each key, and a key may pass the filters of several SSTables.
const READ_ROUNDS_MAX: usize = 3;
/// The most keys whose blocks are read in one round.
const READ_KEYS_MAX: usize = 128;

/// [`Lsm::newest_cached`] of each key, as of the step in which it returns. It reads missing blocks, but leaves
/// [`Newest::Unknown`] if there are very many, or if the cache does not keep them. It is fastest if the keys ascend.
pub async fn newest_many(lsm: &Lsm, keys: &[&[u8]]) -> Result<Vec<Newest>> {
    let (mut found, mut snapshot) = (vec![Newest::Unknown; keys.len()], lsm.engine().current());
    for round in 0..=READ_ROUNDS_MAX {
        let mut missing = Vec::new();
        for (key, newest) in keys.iter().zip(&mut found).filter(|(_, newest)| **newest != Newest::Absent) {
            *newest = lsm.newest_cached(key)?;
            if *newest == Newest::Unknown && missing.len() < READ_KEYS_MAX {
                missing.push(*key);
            }
        }
        if missing.is_empty() || round == READ_ROUNDS_MAX {
            break;
        }
        boxed(lsm.prefetch(&View::at(Timestamp::MAX), missing.into_iter())).await;
        let before = mem::replace(&mut snapshot, lsm.engine().current());
        for (key, newest) in keys.iter().zip(&mut found) {
            // Within one snapshot, only the active memtable can gain a key.
            if !Rc::ptr_eq(&before, &snapshot) || snapshot.active.may_contain(filter::hash(key)) {
                *newest = Newest::Unknown;
            }
        }
    }
    Ok(found)
}
