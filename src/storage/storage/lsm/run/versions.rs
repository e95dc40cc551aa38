//! Lets a walk seek past the versions of a key that a newer one hides. A backward walk meets those first.

use super::{Goal, RunCursor, Stage, Walk};
use crate::{
    base::time::Timestamp,
    error::Result,
    storage::lsm::{
        retention::{Provisional, View},
        table::block::{BlockCursor, Malformed},
    },
};

/// Forward: goes to the first entry of the next key, without reading the blocks between.
pub fn skip_key(run: &mut RunCursor) -> Result<Walk> {
    // An index key bears a time only if its versions go on in the next block.
    if run.index.timestamp() == Timestamp::MIN || run.index.key() != run.key() {
        run.data.pass_versions().map_err(run.data_damage())?;
        return run.step();
    }
    let key = run.key().to_vec();
    run.loaded_index = run.index.block().map(|index| (run.table, run.part, index.clone()));
    run.seek(Some((&key, Timestamp::MIN)));
    run.resume()
}

/// The same, if the walk stands on this key and the next one is in its block. Tells whether it has moved.
#[inline]
pub fn skip_key_in_block(run: &mut RunCursor, key: &[u8]) -> Result<bool> {
    if run.stage != Stage::Entry || run.key() != key {
        return Ok(false);
    }
    run.data.pass_versions().map_err(run.data_damage())?;
    Ok(!run.data.is_at_end() && run.step()? == Walk::Entry)
}

/// Backward: takes a step, and seeks if that shows a key with over two versions. `is_far` tells that the walk has met several before.
#[inline]
pub fn step_back(run: &mut RunCursor, seen_by: (&View, &Provisional), is_far: bool) -> Result<Walk> {
    if is_far && let Some(walk) = seek_newest(run, seen_by, true)? {
        return Ok(walk);
    }
    match run.step()? {
        Walk::Entry if run.same_key() => Ok(seek_newest(run, seen_by, false)?.unwrap_or(Walk::Entry)),
        walk => Ok(walk),
    }
}

/// Seeks to a newer version of the current key that the view sees, if the index block or the data block shows one.
#[inline(never)]
fn seek_newest(run: &mut RunCursor, seen_by: (&View, &Provisional), is_far: bool) -> Result<Option<Walk>> {
    let mut moved = None;
    // The timestamps in a stamped SSTable do not count.
    while run.stage == Stage::Entry && run.stamp.is_none() && run.data.may_have_newer() {
        let (key, current) = (run.key().to_vec(), run.timestamp());
        // An index key that bears a time is the last version of its block.
        if !seek_in_block(&mut run.index, (&key, current), seen_by, is_far).map_err(run.index_damage())? {
            let has_moved =
                seek_in_block(&mut run.data, (&key, current), seen_by, is_far).map_err(run.data_damage())?;
            return Ok(has_moved.then_some(Walk::Entry).or(moved));
        }
        (run.stage, run.goal) = (Stage::Data, Goal::Edge);
        moved = Some(run.resume()?);
    }
    Ok(moved)
}

fn seek_in_block(
    cursor: &mut BlockCursor,
    (key, current): (&[u8], Timestamp),
    (view, provisional): (&View, &Provisional),
    is_far: bool,
) -> std::result::Result<bool, Malformed> {
    let Some(block) = cursor.block() else { return Ok(false) };
    // The steps report any damage that a search has met.
    let find = |at| block.find(key, at).ok()?.map(|(found, ..)| (found, found));
    match view.newest_seen(current, provisional, is_far, find) {
        // Unlike `seek`, this renews the entries that the cursor has decoded for its steps back.
        Some(at) => cursor.seek_before(Some((key, Timestamp(at.0 - 1)))),
        None => Ok(false),
    }
}
