//! Ends a replication. A follower may run meanwhile: it then applies the last changes, and goes on if this fails.

use super::{
    Options, PAUSE_STEP,
    answers::settings,
    compare,
    copy::EXPIRING_TABLES,
    follow::{self, Until},
    postponed, refusal,
    schema::{Copied, Kind, Table},
    sequences,
    servers::{Servers, Source},
    slot,
    state::{List, Phase, State},
    tell,
    trial::try_statement,
    value, values,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{pg::Connection, table::printable},
    env::shutdown,
};
use std::time::Duration;

/// The source must be without changes for this long before the comparison, and until after it.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// Does all but the cleaning up, and returns the state in the phase `Finished`.
pub fn finish(servers: &Servers, target: &mut Connection, state: State, options: &Options) -> Result<State> {
    require_copy(&state)?;
    let source = &mut servers.source()?;
    let copied = Copied::load(source, target, &state)?;
    settings::require_same(servers, source, target, options)?;
    require_no_writer(source, &copied.tables)?;
    tell("Waiting for the last changes.");
    let catch_up = |source: &mut Source, target: &mut Connection| {
        let now = source.position()?;
        catch_up(servers, source, target, Until::After(now))
    };
    let state = catch_up(source, target)?;
    shutdown::pause(QUIET_TIME);
    let require_quiet = |source: &mut Source, target: &mut Connection| {
        require_no_writer(source, &copied.tables)?;
        require_same_rows(&state, &catch_up(source, target)?)
    };
    require_quiet(source, target)?;
    tell(format!("Comparing {} tables, and setting the sequences.", copied.tables.len()));
    let differences = compare::differences(source, None, target, &copied.tables)?;
    sequences::copy(source, target)?;
    for view in copied.check(source)?.items.iter().filter(|item| item.kind == Kind::Refresh) {
        target.query(&format!("BEGIN; {}", source.set_search_path))?;
        refresh(target, &view.text)?;
        target.query("SET search_path = ''; COMMIT")?;
    }
    require_quiet(source, target)?;
    compare::require_none(&differences, options)?;
    let locked = state.begin(target)?;
    require_same_rows(&state, &locked)?;
    end(target, State { phase: Phase::Finished, ..locked }, options.skips_unsupported)
}

/// Does all but the cleaning up, and returns the state in the phase `Abandoned`.
pub fn abandon(servers: &Servers, target: &mut Connection, state: State) -> Result<State> {
    // The lock keeps a follower from adding rows with later values of sequences.
    let locked = state.begin(target)?;
    if state.phase == Phase::Following {
        sequences::advance(servers, target)?;
    }
    end(target, State { phase: Phase::Abandoned, ..locked }, true)
}

pub fn require_copy(state: &State) -> Result<()> {
    if state.phase != Phase::Copying {
        return Ok(());
    }
    Err(refusal("the copy is not complete")
        .with_hint("Run this command without --compare or --finish until it has caught up."))
}

/// Turns on what the copy has turned off, and commits the last phase, after which no follower can commit. The state is locked.
fn end(target: &mut Connection, ended: State, may_lose_constraints: bool) -> Result<State> {
    postponed::create_all(target, may_lose_constraints)?;
    for statement in List::AT_END.load(target)? {
        if let Some(why) = try_statement(target, &statement)? {
            tell(format!("warning: {statement} failed: {why}"));
        }
    }
    for loss in List::LOSSES.load(target)? {
        tell(format!("was not carried over: {loss}"));
    }
    for table in List::SET_ASIDE.load(target)? {
        tell(format!("was not carried over: some rows of table {table}"));
    }
    for difference in List::DIFFERENCES.load(target)? {
        tell(format!("changes answers: {difference}"));
    }
    for table in values(target, EXPIRING_TABLES)? {
        tell(format!("note: row expiry is paused until you run ALTER TABLE {table} RESET (ttl_paused)"));
    }
    ended.commit(target)?;
    Ok(ended)
}

/// Waits until the target has reached a position. Without a follower, it applies the changes itself.
pub fn catch_up(servers: &Servers, source: &mut Source, target: &mut Connection, until: Until) -> Result<State> {
    loop {
        let state = State::following(target)?;
        if until.goal().is_some_and(|goal| state.position >= goal) {
            return Ok(state);
        } else if slot::is_active(source, &state.slot)? {
            shutdown::pause(PAUSE_STEP);
        } else if let Err(error) = follow::follow(servers, until) {
            if error.state() != SqlState::OBJECT_IN_USE {
                return Err(error);
            }
            shutdown::pause(PAUSE_STEP);
        }
    }
}

/// Open and prepared transactions are not in the stream yet, but their locks show them.
fn require_no_writer(source: &mut Source, tables: &[Table]) -> Result<()> {
    let query = format!(
        "SELECT format('%s has uncommitted writes to %s.', coalesce('Process ' || pid, 'A prepared transaction'), \
         relation::regclass) FROM pg_locks WHERE mode = 'RowExclusiveLock' AND relation = ANY ({}) \
         AND database = (SELECT oid FROM pg_database WHERE datname = current_database()) LIMIT 1",
        Table::oids(tables)
    );
    let writer = value(&mut source.connection, &query)?;
    if writer.is_empty() { Ok(()) } else { Err(still_written(&writer)) }
}

fn require_same_rows(before: &State, now: &State) -> Result<()> {
    if now.changes == before.changes { Ok(()) } else { Err(still_written("More changes have arrived.")) }
}

fn still_written(evidence: &str) -> Error {
    refusal("the source still has writers")
        .with_detail(printable(evidence))
        .with_hint("Stop them, also scheduled jobs and row expiry, and run --finish again.")
}

/// Fills a materialized view, within a transaction. Its query may fail on today's rows, as it would in the source.
pub fn refresh(target: &mut Connection, view: &str) -> Result<()> {
    let statements = format!("SET row_security = on; REFRESH MATERIALIZED VIEW {view}; SET row_security = off");
    if let Some(why) = try_statement(target, &statements)? {
        tell(format!("warning: materialized view {view} was not refreshed: {why}"));
    }
    Ok(())
}
