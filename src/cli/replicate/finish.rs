//! Ends a replication. A follower may run meanwhile: it then applies the last changes, and goes on if this fails.

use super::{
    PAUSE_STEP, compare,
    copy::EXPIRING_TABLES,
    during, follow,
    plan::try_statement,
    refusal,
    schema::{Copied, IS_OWN, Kind, Table},
    servers::{Servers, Source},
    slot,
    state::{List, Phase, State, overtaken},
    tell, value, values,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        pg::{Connection, literal},
        table::printable,
    },
    env::shutdown,
};
use std::time::Duration;

/// The source must be without changes for this long before the comparison, and until after it.
const QUIET_TIME: Duration = Duration::from_secs(1);

/// Does all but the cleaning up, and returns the state in the phase `Finished`.
pub fn finish(servers: &Servers, target: &mut Connection, state: State) -> Result<State> {
    if state.phase == Phase::Copying {
        return Err(
            refusal("the copy is not complete").with_hint("Run this command without --finish until it has caught up.")
        );
    }
    let source = &mut servers.source()?;
    let copied = Copied::load(source, target, &state)?;
    require_no_writer(source, &copied.tables)?;
    tell("Waiting for the last changes.");
    let state = catch_up(servers, source, target)?;
    shutdown::pause(QUIET_TIME);
    let require_quiet = |source: &mut Source, target: &mut Connection| {
        require_no_writer(source, &copied.tables)?;
        require_same_rows(&state, &catch_up(servers, source, target)?)
    };
    require_quiet(source, target)?;
    tell(format!("Comparing {} tables, and setting the sequences.", copied.tables.len()));
    target.query(&source.set_search_path)?;
    let compared = source.with_search_path(|source| compare::differences(source, target, &copied.tables));
    let differences = compared.map_err(during("cannot compare"))?;
    target.query("SET search_path = ''")?;
    for statement in sequence_values(source)? {
        target.query(&statement).map_err(during("cannot set a sequence"))?;
    }
    for view in copied.check(source)?.items.iter().filter(|item| item.kind == Kind::Refresh) {
        target.query(&format!("BEGIN; {}", source.set_search_path))?;
        refresh(target, &view.text)?;
        target.query("SET search_path = ''; COMMIT")?;
    }
    require_quiet(source, target)?;
    if !differences.is_empty() {
        let message = printable(&format!("the target differs from the source: {}", differences.join("; ")));
        return Err(Error::new(SqlState::DATA_EXCEPTION, message)
            .with_hint("Correct the target's rows and run --finish again, or give up with --abandon."));
    }
    end(target, state, Phase::Finished)
}

/// Stores the last phase, after which no follower can commit, and turns on what the copy has turned off.
pub fn end(target: &mut Connection, state: State, phase: Phase) -> Result<State> {
    let ended = State { phase, ..state.begin(target)? };
    if phase == Phase::Finished {
        require_same_rows(&state, &ended)?;
    }
    for statement in List::AT_END.load(target)? {
        if let Some(why) = try_statement(target, &statement)? {
            tell(format!("warning: {statement} failed: {why}"));
        }
    }
    for loss in List::LOSSES.load(target)? {
        tell(format!("was not carried over: {loss}"));
    }
    for table in values(target, EXPIRING_TABLES)? {
        tell(format!("note: row expiry is paused until you run ALTER TABLE {table} RESET (ttl_paused)"));
    }
    ended.commit(target)?;
    Ok(ended)
}

/// Waits until the target has all that the source has committed by now.
fn catch_up(servers: &Servers, source: &mut Source, target: &mut Connection) -> Result<State> {
    let goal = source.position()?;
    loop {
        let state = State::load(target)?.filter(|state| state.phase == Phase::Following).ok_or_else(overtaken)?;
        if state.position >= goal {
            return Ok(state);
        } else if slot::is_active(source, &state.slot)? {
            shutdown::pause(PAUSE_STEP);
        } else if let Err(error) = follow::follow(servers, Some(goal)) {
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

/// The statements that give the target's sequences the source's values. They pass over one that was left out.
pub fn sequence_values(source: &mut Source) -> Result<Vec<String>> {
    let names = format!(
        "SELECT format('%I.%I', n.nspname, c.relname) FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace \
         WHERE c.relkind = 'S' AND {IS_OWN}"
    );
    let names = values(&mut source.connection, &names)?;
    let statement = |name: &String| {
        let call =
            format!("format('SELECT setval(to_regclass(%L), %L, %L)', {}, last_value, is_called)", literal(name));
        value(&mut source.connection, &format!("SELECT {call} FROM {name}"))
    };
    names.iter().map(statement).collect()
}

/// Fills a materialized view, within a transaction. Its query may fail on today's rows, as it would in the source.
pub fn refresh(target: &mut Connection, view: &str) -> Result<()> {
    let statements = format!("SET row_security = on; REFRESH MATERIALIZED VIEW {view}; SET row_security = off");
    if let Some(why) = try_statement(target, &statements)? {
        tell(format!("warning: materialized view {view} was not refreshed: {why}"));
    }
    Ok(())
}
