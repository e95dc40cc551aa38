//! Lets a backward walk, which meets the versions of a key oldest first, pass those that a newer one hides.

use super::{Goal, RunCursor, Stage, Walk};
use crate::{
    base::time::Timestamp,
    error::Result,
    storage::lsm::{
        retention::{Provisional, View},
        table::block::BlockCursor,
    },
};

/// Seeks to a newer version of the current key that the view sees. If the index block and the data block show none, it takes a step.
pub fn retreat_in_key(run: &mut RunCursor, (view, provisional): (&View, &Provisional)) -> Result<Walk> {
    // The timestamps in a stamped SSTable do not count.
    if run.stage != Stage::Entry || run.stamp.is_some() {
        return run.step();
    }
    let (key, current) = (run.key().to_vec(), run.timestamp());
    let seek_newer = |cursor: &mut BlockCursor| {
        let found = cursor.block().map_or(Ok(None), |block| block.find(&key, view.snapshot))?;
        match found {
            Some((at, ..)) if at > current && view.sees(at, provisional).is_some() => {
                // Unlike `seek`, this renews the entries that the cursor has decoded for its steps back.
                cursor.seek_before(Some((&key, Timestamp(at.0 - 1))))
            }
            Some(_) | None => Ok(false),
        }
    };
    // An index key that bears a time is the last version of its block.
    if seek_newer(&mut run.index).map_err(run.index_damage())? {
        (run.stage, run.goal) = (Stage::Data, Goal::Edge);
        return run.resume();
    }
    if seek_newer(&mut run.data).map_err(run.data_damage())? { Ok(Walk::Entry) } else { run.step() }
}
