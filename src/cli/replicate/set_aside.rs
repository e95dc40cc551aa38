//! Tables with a row that the target cannot store. The command stops, and its next run copies only these again.
//!
//! Their changes are passed over up to the position of a new snapshot, whose rows then replace the target's.

use super::{
    copy::{self, Meter},
    during, follow, rehearsal,
    schema::Copied,
    servers::{Servers, Source},
    state::{List, State},
    tell, values,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{pg::Connection, table::printable},
};

pub const HINT: &str = "Change or delete the row in the source, and run this command again. It then copies only this table again. \
    Until then, or until --abandon, the slot makes the source keep its changes.";

/// Whether the target refuses the values of a row.
pub fn is_cause(error: &Error) -> bool {
    let states = [SqlState::PROGRAM_LIMIT_EXCEEDED, SqlState::FEATURE_NOT_SUPPORTED, SqlState::STATEMENT_TOO_COMPLEX];
    error.state().as_str().starts_with("22") || states.contains(&error.state())
}

/// The same for a copy. Its table has no other rows, so a violated constraint cannot mean that someone has written to the target.
pub fn is_cause_in_copy(error: &Error) -> bool {
    is_cause(error) || ["23", "P0"].iter().any(|class| error.state().as_str().starts_with(class))
}

/// Sets the table aside that has refused a change of the stream, if that is the error.
pub fn after(servers: &Servers, error: Error) -> Result<()> {
    if !is_cause(&error) {
        return Err(error);
    }
    let target = &mut servers.target()?;
    let is_named =
        |table: &String| error.message().starts_with(&printable(&format!("cannot apply a change to {table}: ")));
    let tables = values(target, "SELECT oid::regclass FROM pg_class WHERE relkind = 'r'")?;
    let Some(table) = tables.into_iter().find(is_named) else { return Err(error) };
    let state = State::following(target)?.begin(target)?;
    List::SET_ASIDE.store(target, [&table])?;
    state.commit(target)?;
    Err(error.with_hint(HINT))
}

/// Copies the tables that are set aside, if there are any.
pub fn copy_again(servers: &Servers, source: &mut Source, target: &mut Connection) -> Result<()> {
    let state = State::following(target)?;
    if List::SET_ASIDE.load(target)?.is_empty() {
        return Ok(());
    }
    follow::take_over(target)?;
    let (names, mut tables) = (List::SET_ASIDE.load(target)?, Copied::load(source, target, &state)?.tables);
    tables.retain(|table| names.contains(&table.target));
    let (position, mut snapshot) = rehearsal::meet(servers, source, target, &state, &tables)?;
    let state = state.begin(target)?;
    rehearsal::require_position(&state, position)?;
    target.query(&format!("SET CONSTRAINTS ALL DEFERRED; {}", source.set_search_path))?;
    for name in &names {
        tell(format!("Copying {name} again."));
        target.query(&format!("DELETE FROM {name}"))?;
    }
    let mut meter = Meter::new("copying", source, &tables)?;
    for table in &tables {
        copy::copy_rows(&mut snapshot, target, table, &mut meter).map_err(|error| {
            let error = during(format!("cannot copy {}", table.target))(error);
            if is_cause_in_copy(&error) { error.with_hint(HINT) } else { error }
        })?;
    }
    meter.bar.finish_and_clear();
    List::SET_ASIDE.clear(target)?;
    target.query("SET search_path = ''")?;
    state.commit(target)?;
    follow::hand_back(target)
}
