//! `--compare`: the comparison of `--finish`, while the source is written.
//!
//! A temporary slot gives a snapshot of the source and its position. The command takes the stream over from the follower, applies
//! it up to exactly that position, and takes a snapshot of the target. Then the follower goes on, beside the comparison.

use super::{
    Options,
    answers::settings,
    compare, finish,
    follow::{self, Until},
    pgoutput::Lsn,
    postponed, refusal,
    schema::{Copied, Table},
    servers::{Servers, Source},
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
    settings::require_same(servers, source, target, options)?;
    tell("Waiting for the target to catch up.");
    // So that the source need not hold its snapshot during a long backlog.
    let now = source.position()?;
    finish::catch_up(servers, source, target, Until::After(now))?;
    follow::take_over(target)?;
    let (position, mut snapshot) = meet(servers, source, target, state, &copied.tables)?;
    target.query("BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ")?;
    require_position(&State::following(target)?, position)?;
    follow::hand_back(target)?;
    tell(format!("Comparing {} tables at {position}.", copied.tables.len()));
    snapshot.query(&source.set_search_path)?;
    let differences = compare::differences(source, Some(&mut snapshot), target, &copied.tables)?;
    // A snapshot can move when a table is emptied.
    if State::following(target)?.position != position {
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

/// Takes a snapshot of some tables of the source, and brings the target to its position. The caller has taken the stream over.
pub fn meet(
    servers: &Servers,
    source: &mut Source,
    target: &mut Connection,
    state: &State,
    tables: &[Table],
) -> Result<(Lsn, Connection)> {
    let (position, snapshot) = slot::snapshot(servers, source, &state.slot, tables)?;
    finish::catch_up(servers, source, target, Until::Exactly(position))?;
    Ok((position, snapshot))
}

pub fn require_position(state: &State, position: Lsn) -> Result<()> {
    if state.position == position {
        return Ok(());
    }
    Err(refusal("another command has moved the target beyond the source's snapshot")
        .with_hint("Follow the source with this release of distdb replicate."))
}
