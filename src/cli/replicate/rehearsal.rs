//! `--compare`: the comparison of `--finish`, while the source is written.
//!
//! A temporary slot gives a snapshot of the source and its position. The command takes the stream over from the follower, applies
//! it up to exactly that position, and takes a snapshot of the target. Then the follower goes on, beside the comparison.

use super::{
    Options, compare, finish,
    follow::{self, Until},
    postponed, refusal,
    schema::Copied,
    servers::Servers,
    slot,
    state::{State, overtaken},
    tell,
};
use crate::{Result, cli::pg::Connection};

/// Fails if `--finish` would find a difference.
pub fn compare(servers: &Servers, target: &mut Connection, state: &State, options: &Options) -> Result<()> {
    finish::require_copy(state)?;
    let source = &mut servers.source()?;
    let copied = Copied::load(source, target, state)?;
    tell("Waiting for the target to catch up.");
    // So that the source need not hold its snapshot during a long backlog.
    let now = source.position()?;
    finish::catch_up(servers, source, target, Until::After(now))?;
    follow::take_over(target)?;
    let (position, mut snapshot) = slot::snapshot(servers, source, &state.slot, &copied.tables)?;
    finish::catch_up(servers, source, target, Until::Exactly(position))?;
    target.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")?;
    let is_there = |target: &mut Connection| State::load(target).map(|it| it.is_some_and(|it| it.position == position));
    if !is_there(target)? {
        return Err(refusal("another command has moved the target beyond the source's snapshot")
            .with_hint("Follow the source with this release of distdb replicate."));
    }
    follow::hand_back(target)?;
    tell(format!("Comparing {} tables at {position}.", copied.tables.len()));
    snapshot.query(&source.set_search_path)?;
    let differences = compare::differences(source, Some(&mut snapshot), target, &copied.tables)?;
    // A snapshot can move when a table is emptied.
    if !is_there(target)? {
        return Err(overtaken());
    }
    drop(snapshot);
    target.query("COMMIT")?;
    compare::require_none(&differences, options)?;
    if !options.skips_unsupported {
        state.begin(target)?;
        postponed::rehearse(target)?;
        target.query("ROLLBACK")?;
    }
    Ok(())
}
