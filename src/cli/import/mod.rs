//! `distdb import`: loads a CSV, TSV or JSON file into a table, in one transaction unless the table is [`multi_leader`].
//!
//! The file is read several times, so that its size is not limited by memory and evidence at its end counts for its start:
//!
//! 1. [`source`] decodes it, and [`layout`] finds the separator and the header.
//! 2. [`columns`] matches the file's names with the table's.
//! 3. [`survey`] reads all rows to learn how numbers and dates are written, and the types of a new table. [`export`] checks
//!    that it does not matter who wrote the file.
//! 4. [`load`] has [`convert`] rewrite each value in PostgreSQL's syntax, and sends the rows with COPY, or [`batches`] with INSERT.
//!
//! Where a value has two readings and nothing in the file decides, the import stops and names the flag that does.

mod batches;
mod columns;
mod comments;
mod convert;
mod date;
mod delimited;
mod export;
mod header;
mod json;
mod layout;
mod load;
mod multi_leader;
mod number;
mod objects;
mod options;
mod profile;
mod quotes;
mod record;
mod rejects;
mod source;
mod survey;
mod table;

use super::{
    complain,
    pg::{Connection, TargetArgs, identifier},
    show,
    table::printable,
};
use crate::{Error, Result, base::sqlstate::SqlState};
use batches::{Batches, Counts, Scope};
use clap::Args;
use layout::Layout;
use load::Load;
use options::{OnConflict, Options};
use rejects::Rejects;
use source::Source;
use std::{
    fmt::Display,
    path::{Path, PathBuf},
};
use table::Table;

pub const LONG_ABOUT: &str = "\
Load a CSV, TSV, JSON or JSON Lines file into a table. The file may be compressed with gzip.

The separator, the header and the way numbers and dates are written are detected, and columns are matched by
name. If something is ambiguous, the import stops and names the line and the flag that settles it. A failed import
loads nothing. Only a multi-leader table is not loaded atomically: the file is checked first, then written in batches.

Examples:
  distdb import people.csv --table people
  distdb import people.csv --create --primary-key id
  distdb import export.csv --table orders --date-order dmy --map 'Order No=id'
  distdb import events.json.gz --on-conflict update --rejects bad.jsonl
  cat *.jsonl | distdb import - --table events";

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

/// What every step of an import looks at.
#[derive(Clone, Copy)]
struct Input<'a> {
    source: &'a Source,
    table: &'a Table,
    options: &'a Options,
}

/// What the import decided or left out, for the user to check.
type Notes = Vec<String>;

impl Import {
    /// Loads the file and reports the number of rows.
    pub fn run(self) -> Result<()> {
        let table = self.table_name()?;
        let mut connection = Connection::open(&self.target.resolve(self.url.as_deref(), "distdb import")?)?;
        let mut notes = Notes::new();
        let outcome = import(&self.file, &table, &self.options, &mut connection, &mut notes);
        notes.iter().for_each(|note| complain(&format!("note: {}\n", printable(note))));
        let counts = outcome.map_err(|error| {
            // The exit statuses of other states are about a node's own start.
            let state = if connection.is_lost() { error.state() } else { SqlState::DATA_EXCEPTION };
            let name = if self.file == Path::new("-") { Path::new("stdin") } else { &self.file };
            reworded(&error, state, &format!("{}: {}", name.display(), error.message()))
        })?;
        let verb = if self.options.dry_run { "would import" } else { "imported" };
        let others = [(counts.skipped, "skipped"), (counts.rejected, "rejected")];
        let others = others.map(|(count, what)| if count > 0 { format!(", {count} {what}") } else { String::new() });
        show(&format!("{verb} {} into {}{}\n", counted(counts.loaded, "row"), printable(&table), others.concat()));
        Ok(())
    }

    /// The table as SQL names it. Without `--table`, `Sales 2024.csv.gz` goes to `sales_2024`.
    fn table_name(&self) -> Result<String> {
        let of_file = || {
            let is_stream = self.file.starts_with("/dev/fd")
                || self.file.starts_with("/proc")
                || self.file == Path::new("/dev/stdin");
            let name = self.file.file_name().filter(|_| !is_stream)?.to_str()?.to_lowercase();
            let name = columns::plain_name(Path::new(name.trim_end_matches(".gz")).file_stem()?.to_str()?)?;
            Some(if name.starts_with(char::is_numeric) { identifier(&name) } else { name })
        };
        let name = self.options.table.clone().or_else(of_file);
        name.ok_or_else(|| refusal("the input has no name that could be a table's", "Give --table."))
    }
}

fn import(
    file: &Path,
    table: &str,
    options: &Options,
    connection: &mut Connection,
    notes: &mut Notes,
) -> Result<Counts> {
    let table = Table::look_up(connection, table, options)?;
    let source = Source::open(file, options)?;
    let input = Input { source: &source, table: &table, options };
    let layout = Layout::detect(input, notes)?;
    let mut columns = columns::assign(input, &layout, connection, notes)?;
    let rows = survey::run(input, &layout, &mut columns, notes)?;
    let load = Load { source: &source, layout: &layout, table: &table, columns: &columns, options, rows };
    if options.on_conflict == Some(OnConflict::Skip) && table.exists && load.key_columns().is_none() {
        notes.push("the file has no primary key of the table, so only another unique key can skip a row".into());
    }
    let mut rejects = options.rejects.as_deref().map(Rejects::create).transpose()?;
    if table.is_multi_leader {
        return multi_leader::load(&load, connection, rejects.as_mut(), notes);
    }
    connection.query("BEGIN")?;
    if !table.exists {
        let definition = table.definition(&columns, options);
        connection.query(&definition)?;
        notes.push(definition);
    }
    if rejects.is_some() {
        // At the commit it would be too late to set a row aside.
        connection.query("SET CONSTRAINTS ALL IMMEDIATE")?;
    }
    let outcome = if options.on_conflict.is_some() || rejects.is_some() {
        Batches::new(&load, Scope::Savepoint, rejects.as_mut()).and_then(|mut batches| batches.run(connection, notes))
    } else {
        load.run(connection, notes).map(|()| Counts { loaded: rows, ..Counts::default() })
    };
    if outcome.is_err() && !table.exists {
        notes.push("rolled back, so the table is not created".into());
    }
    let counts = outcome.inspect_err(|_| rejects.iter().for_each(Rejects::clear))?;
    connection.query(if options.dry_run { "ROLLBACK" } else { "COMMIT" }).map_err(|error| {
        let is_unknown = connection.is_lost() || error.state() == SqlState::STATEMENT_COMPLETION_UNKNOWN;
        let hint = "Either all rows are loaded or none. Look at the table before you import again.";
        if is_unknown { error.with_hint(hint) } else { error }
    })?;
    Ok(counts)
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
