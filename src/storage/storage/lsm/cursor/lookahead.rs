//! Finds the gaps that the next poll of a queue would meet, in the background. `watches` says where and when.

use super::watches::{Lookahead, ROWS_MAX};
use super::{Cursor, Direction, Step, gaps::index_at, sources::key_of};
use crate::base::{boxed::boxed, time::Timestamp};
use crate::error::Result;
use crate::storage::lsm::{cleanup::REST_FACTOR, engine::Engine, retention::View};
use std::time::Duration;

/// A lookahead ends after so many steps or block reads.
const STEPS_MAX: u64 = 1 << 18;
const LOADS_MAX: u32 = 1024;
/// In an index with so many gaps, only deletes start a lookahead.
const CROWDED_GAPS: usize = 768;
/// It offers the core to other tasks after so many steps.
const SLICE_STEPS: u64 = 256;
/// The task may owe so much rest. Otherwise the next poll would come while it rests between the short lookaheads of one commit.
const REST_OWED_MAX: Duration = Duration::from_millis(10);

/// Runs until it is cancelled, for at most a tenth of the time.
pub async fn look_ahead_when_due(engine: &Engine) {
    let mut rested_at = Duration::ZERO;
    loop {
        let (lookahead, began) = (engine.cleanup.watches.next_due().await, engine.env.now());
        if let Err(error) = boxed(look_ahead(engine, lookahead)).await {
            tracing::debug!(%error, "the next scans must find their gaps");
        }
        let now = engine.env.now();
        rested_at = rested_at.max(began) + now.saturating_sub(began) * (REST_FACTOR + 1);
        if rested_at > now + REST_OWED_MAX {
            engine.env.sleep(rested_at - now - REST_OWED_MAX / 2).await;
        }
    }
}

/// The cursor records the gaps and the row list when it is dropped. It holds no snapshot: a list below the horizon is never used.
async fn look_ahead(engine: &Engine, Lookahead { range, direction, rows, deleted, view }: Lookahead) -> Result<()> {
    let forward = direction == Direction::Forward;
    let origin = key_of(if forward { &range.0 } else { &range.1 }).unwrap_or_default();
    // Scans at random places fill an index with gaps, and gain nothing from a lookahead.
    if deleted.is_none() && view.is_none() && engine.cleanup.gaps.count_in(index_at(origin, forward)) >= CROWDED_GAPS {
        return Ok(());
    }
    let is_past_deleted = |key: &[u8]| deleted.as_deref().is_none_or(|it| if forward { it < key } else { key < it });
    let (is_repeated, view) = (view.is_some(), view.unwrap_or_else(|| View::at(Timestamp::MAX)));
    let (mut cursor, mut loads) = (Cursor::new(engine, (view, is_repeated), range, direction, 0), 0);
    let last_decision = || engine.options.retention.provisional.borrow().last_decision();
    let began_after = last_decision();
    while cursor.scan.progress.found < ROWS_MAX && cursor.scan.progress.skipped < STEPS_MAX && loads < LOADS_MAX {
        cursor.scan.pause_at = cursor.scan.progress.skipped + SLICE_STEPS;
        match cursor.try_next()? {
            Step::End => break,
            Step::Entry if cursor.scan.progress.found >= rows && is_past_deleted(cursor.key()) => break,
            Step::Load if !cursor.scan.must_pause() => {
                cursor.load().await?;
                loads += 1;
            }
            Step::Load | Step::Entry => engine.env.yield_if_needed().await,
        }
    }
    // The rows under undecided tombstones are in no gap, so no lost gap would tell of their commit.
    if cursor.scan.progress.has_undecided {
        engine.cleanup.watches.note_undecided(&cursor.scan.scan());
        if last_decision() > began_after {
            engine.cleanup.watches.note_decision();
        }
    }
    Ok(())
}
