//! `distdb import`: loads a CSV, TSV or JSON Lines file into a table, in one transaction.
//!
//! The file is read several times, so that its size is not limited by memory and evidence at its end counts for its start:
//!
//! 1. [`source`] detects the encoding, and [`layout`] the separator and the header.
//! 2. [`columns`] matches the file's names with the table's.
//! 3. [`survey`] reads all rows to learn how numbers and dates are written, and the types of a new table.
//! 4. [`load`] has [`convert`] rewrite each value in PostgreSQL's syntax, and sends the rows with COPY.
//!
//! Where a value has two readings and nothing in the file decides, the import stops and names the flag that does.

mod columns;
mod convert;
mod date;
mod delimited;
mod header;
mod json;
mod layout;
mod load;
mod number;
mod options;
mod profile;
mod record;
mod source;
mod survey;
mod table;

use super::{
    complain,
    pg::{Connection, TargetArgs},
    show,
    table::printable,
};
use crate::{Error, Result, base::sqlstate::SqlState};
use clap::Args;
use layout::Layout;
use options::Options;
use source::Source;
use std::{
    fmt::Display,
    path::{Path, PathBuf},
};
use table::Table;

pub const LONG_ABOUT: &str = "\
Load a CSV, TSV or JSON Lines file into a table.

The encoding, separator, header and the way numbers and dates are written are detected, and columns are matched by
name. If something is ambiguous, the import stops and names the line and the flag that settles it. A failed import
loads nothing.

Examples:
  distdb import people.csv --table people
  distdb import people.csv --table people --create --primary-key id
  distdb import export.csv --table orders --date-order dmy --map 'Order No=id'
  zcat events.jsonl.gz | distdb import - --table events";

/// Characters of a value that a message shows.
const SHOWN_CHARS_MAX: usize = 60;

/// The arguments of `import`.
#[derive(Args)]
pub struct Import {
    /// The file; - is standard input
    file: PathBuf,
    /// A URL such as postgresql://USER@HOST:PORT/DATABASE; only the host is required. By default, the node on this machine
    url: Option<String>,
    #[command(flatten)]
    options: Options,
    #[command(flatten)]
    target: TargetArgs,
}

/// What the import decided or left out, for the user to check.
type Notes = Vec<String>;

impl Import {
    /// Loads the file and reports the number of rows.
    pub fn run(self) -> Result<()> {
        let mut connection = Connection::open(&self.target.resolve(self.url.as_deref(), "distdb import")?)?;
        let mut notes = Notes::new();
        let outcome = import(&self.file, &self.options, &mut connection, &mut notes);
        notes.iter().for_each(|note| complain(&format!("note: {}\n", printable(note))));
        let rows = outcome.map_err(|error| {
            // The exit statuses of other states are about a node's own start.
            let state = if connection.is_lost() { error.state() } else { SqlState::DATA_EXCEPTION };
            let name = if self.file == Path::new("-") { Path::new("stdin") } else { &self.file };
            reworded(&error, state, &format!("{}: {}", name.display(), error.message()))
        })?;
        let verb = if self.options.dry_run { "would import" } else { "imported" };
        show(&format!("{verb} {} into {}\n", counted(rows, "row"), printable(&self.options.table)));
        Ok(())
    }
}

fn import(file: &Path, options: &Options, connection: &mut Connection, notes: &mut Notes) -> Result<u64> {
    let table = Table::look_up(connection, options)?;
    let source = Source::open(file, options, notes)?;
    let layout = Layout::detect(&source, &table, options, notes)?;
    let mut columns = columns::assign(&layout, &table, options, connection, notes)?;
    let rows = survey::run(&source, &layout, &mut columns, options, notes)?;
    connection.query("BEGIN")?;
    if !table.exists() {
        let definition = table.definition(&columns, options);
        connection.query(&definition)?;
        notes.push(definition);
    }
    let load = load::Load { source: &source, layout: &layout, table: &table, columns: &columns, rows };
    let outcome = load.run(connection, options, notes);
    if outcome.is_err() && !table.exists() {
        notes.push("rolled back, so the table is not created".into());
    }
    outcome?;
    connection.query(if options.dry_run { "ROLLBACK" } else { "COMMIT" }).map_err(|error| {
        let is_unknown = connection.is_lost() || error.state() == SqlState::STATEMENT_COMPLETION_UNKNOWN;
        let hint = "Either all rows are loaded or none. Look at the table before you import again.";
        if is_unknown { error.with_hint(hint) } else { error }
    })?;
    Ok(rows)
}

/// An error with another message, safe to print: messages quote the file and the node.
fn reworded(error: &Error, state: SqlState, message: &str) -> Error {
    let reworded = Error::new(state, printable(message));
    let reworded = error.detail().into_iter().fold(reworded, |error, detail| error.with_detail(printable(detail)));
    error.hint().into_iter().fold(reworded, |error, hint| error.with_hint(printable(hint)))
}

/// An error in the file or the flags, with what to do about it.
fn refusal(message: impl Into<String>, hint: impl Into<String>) -> Error {
    Error::new(SqlState::DATA_EXCEPTION, message).with_hint(hint)
}

fn at_line(line: u64, message: impl Display, hint: impl Into<String>) -> Error {
    refusal(format!("line {line}: {message}"), hint)
}

/// A value in quotes, shortened for a message.
fn shown(value: &str) -> String {
    match value.char_indices().nth(SHOWN_CHARS_MAX) {
        Some((end, _)) => format!("\"{}...\"", &value[..end]),
        None => format!("\"{value}\""),
    }
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
