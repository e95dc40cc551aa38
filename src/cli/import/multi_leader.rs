//! Loads a multi-leader table. Its writes cannot be taken back, so the node tries every row before it writes the first.

use super::{
    Notes,
    batches::{Batches, Counts, Scope},
    counted,
    load::Load,
    options::OnConflict,
    rejects::Rejects,
    table::{Table, name_list},
};
use crate::{Error, Result, base::sqlstate::SqlState, cli::pg::Connection};

pub fn load(
    load: &Load,
    connection: &mut Connection,
    rejects: Option<&mut Rejects>,
    notes: &mut Notes,
) -> Result<Counts> {
    if load.options.dry_run {
        return check(load, connection, rejects, notes);
    }
    check(load, connection, None, notes)?;
    notes.push("the table is multi-leader, so the load is not atomic; the file was checked first".into());
    let mut batches = Batches::new(load, Scope::Autocommit, rejects)?;
    let outcome = batches.run(connection, &mut Notes::new());
    outcome.map_err(|error| {
        let reached = batches.reached.map_or(String::new(), |place| format!(", up to {}", place.describe()));
        let loaded = counted(batches.counts.loaded, "row");
        notes.push(format!("loaded {loaded}{reached}; the batch after that may be loaded in part"));
        let action = if load.options.on_conflict == Some(OnConflict::Update) { "update" } else { "skip" };
        error.with_hint(match load.key_columns() {
            Some(_) => format!("To load the rest, import the file again with --on-conflict {action}."),
            None => "Look at the table, and leave out the rows that it has with --skip-lines.".into(),
        })
    })
}

/// The node buffers a transaction's writes to such a table in memory, so each batch has a transaction of its own.
fn check(load: &Load, connection: &mut Connection, rejects: Option<&mut Rejects>, notes: &mut Notes) -> Result<Counts> {
    connection.query("SET distdb.mixed_transactions = on")?;
    let mut trial = Batches::new(load, Scope::Trial, rejects)?;
    let counts = trial.run(connection, notes).map_err(|error: Error| {
        let is_overwrite =
            load.options.on_conflict == Some(OnConflict::Update) && error.state() == SqlState::FEATURE_NOT_SUPPORTED;
        if is_overwrite {
            error.with_hint("Leave counters and sets out with --map 'NAME=', or give --on-conflict skip.")
        } else {
            error
        }
    })?;
    if trial.accepted > 1 && load.options.on_conflict.is_none() && load.options.rejects.is_none() {
        check_keys(load, connection, notes)?;
    }
    connection.query("SET distdb.mixed_transactions = off")?;
    Ok(counts)
}

/// Finds a key that two batches share, by loading all keys into a temporary table.
fn check_keys(load: &Load, connection: &mut Connection, notes: &mut Notes) -> Result<()> {
    let Some(columns) = load.key_columns() else { return Ok(()) };
    let names = name_list(columns.iter().map(|column| &column.name));
    let mut table = Table::named("imported_file".into(), "pg_temp.imported_file".into());
    table.is_namespace = load.table.is_namespace;
    table.byte_columns.clone_from(&load.table.byte_columns);
    let created = connection.query(&format!(
        "BEGIN; CREATE TEMPORARY TABLE {} AS SELECT {names} FROM {} WITH NO DATA; ALTER TABLE {} ADD PRIMARY KEY ({names})",
        table.name, load.table.sql_name, table.sql_name
    ));
    match created {
        Ok(_) => Load { table: &table, columns: &columns, ..*load }.run(connection, &mut Notes::new())?,
        // The load itself needs neither the privilege nor a Raft majority.
        Err(error) => notes.push(format!("could not check the file for repeated keys: {}", error.message())),
    }
    connection.query("ROLLBACK").map(drop)
}
