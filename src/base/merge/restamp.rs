//! Brings the stamps of a record back from the future, before it enters a cluster: in a restore, a recovery or growth.

use super::{Header, crdt::CrdtRow, header, latest_stamp, siblings::Siblings};
use crate::{
    base::{modes::Conflict, time::Timestamp},
    error::Result,
};
use std::collections::BTreeSet;

/// Less than the minute beyond which replicas refuse each other's operations.
const AHEAD_MAX_MILLIS: u64 = 50_000;

/// The latest stamp that a record may keep if it enters a cluster at this time.
pub fn stamp_limit(now: Timestamp) -> Timestamp {
    Timestamp::from_millis(now.millis() + AHEAD_MAX_MILLIS)
}

/// The record with its stamps above `limit` replaced by the next ones after `start` and after all its other stamps.
///
/// The stamps keep their order and their nodes, so rows, siblings, counters and sets stay as they are. The result depends on
/// nothing but the arguments, so storing it twice counts no increment twice.
pub fn with_stamps_up_to(record: Vec<u8>, start: Timestamp, limit: Timestamp) -> Result<Vec<u8>> {
    if latest_stamp(&record)? <= limit {
        return Ok(record);
    }
    let mut all = BTreeSet::new();
    map_stamps(&record, &mut |stamp| {
        all.insert(stamp);
        stamp
    })?;
    let late = Vec::from_iter(all.split_off(&limit.next()));
    let first_step = all.last().map_or(start, |kept| start.max(*kept)).0 / Timestamp::STEP + 1;
    map_stamps(&record, &mut |stamp| match late.binary_search(&stamp) {
        Ok(rank) => Timestamp((first_step + rank as u64) * Timestamp::STEP + u64::from(stamp.node())),
        Err(_) => stamp,
    })
}

fn map_stamps(record: &[u8], map: &mut dyn FnMut(Timestamp) -> Timestamp) -> Result<Vec<u8>> {
    let header = header(record)?;
    Ok(match header.conflict {
        Conflict::Lww => Header { stamp: map(header.stamp), ..header }.encode(),
        Conflict::Vector => Siblings::decode(record)?.map_stamps(map).encode(),
        Conflict::Crdt => CrdtRow::decode(record)?.map_stamps(map).encode(),
    })
}
