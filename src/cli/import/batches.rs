//! Loads rows with one INSERT per batch, where COPY cannot: with `--on-conflict` or `--rejects`, and without a transaction.
//!
//! A batch that the node refuses is halved until the row at fault is alone. That also separates two updates of one key.

use super::{
    Notes,
    convert::{BAD_VALUE, Converter},
    load::{Load, read_again},
    options::OnConflict,
    record::{Place, Record, Syntax},
    refusal,
    rejects::Rejects,
    table::name_list,
};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::{
        pg::{Connection, Event, identifier, literal},
        table::printable,
    },
};

/// Far below the 4 MiB that a multi-leader table checks before it writes, so that a refused batch has written nothing.
const BATCH_BYTES: usize = 256 << 10;
/// Bounds the node's syntax tree.
const BATCH_VALUES: usize = 4000;

/// What becomes of a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Scope {
    /// It joins the open transaction.
    Savepoint,
    /// It is rolled back at once.
    Trial,
    Autocommit,
}

#[derive(Clone, Copy, Default)]
pub struct Counts {
    pub loaded: u64,
    pub skipped: u64,
    pub rejected: u64,
}

struct Row {
    place: Place,
    /// An item of VALUES.
    values: String,
    /// As the file has it.
    text: String,
}

/// One pass over the file.
pub struct Batches<'a> {
    load: &'a Load<'a>,
    scope: Scope,
    rejects: Option<&'a mut Rejects>,
    header: String,
    conflict_clause: String,
    pub counts: Counts,
    /// The number of batches that the node has accepted.
    pub accepted: u64,
    /// The last row of the last of them.
    pub reached: Option<Place>,
}

impl<'a> Batches<'a> {
    pub fn new(load: &'a Load<'a>, scope: Scope, rejects: Option<&'a mut Rejects>) -> Result<Batches<'a>> {
        let (header, conflict_clause, counts) = (String::new(), conflict_clause(load, &[])?, Counts::default());
        Ok(Batches { load, scope, rejects, header, conflict_clause, counts, accepted: 0, reached: None })
    }

    pub fn run(&mut self, connection: &mut Connection, notes: &mut Notes) -> Result<Counts> {
        let (load, mut converter) = (self.load, Converter::new(self.load.options));
        let mut rows = load.layout.rows(load.source, if self.scope == Scope::Trial { "trying" } else { "loading" });
        let (mut record, mut batch, mut bytes) = (Record::default(), Vec::new(), 0);
        let mut kept_in_batch: Vec<&str> = Vec::new();
        for number in 1..=load.rows {
            read_again(&mut rows, &mut record)?;
            if number == 1 {
                // The rejects are UTF-8. A byte order mark keeps the same --encoding from misreading them.
                self.header = load.options.encoding.map_or("", |_| "\u{feff}").to_owned() + &rows.header;
            }
            let values = match load.layout.check_shape(&record).map(|()| values(load, &record, &mut converter)) {
                Ok(Err(doubt)) if doubt.state() != BAD_VALUE => return Err(doubt),
                Ok(values) => values,
                Err(error) => Err(error),
            };
            let kept = kept_columns(load, &record);
            // Rejected rows keep their order, so the rows before one are sent first.
            if values.is_err()
                || kept != kept_in_batch
                || bytes + rows.text().len() > BATCH_BYTES
                || batch.len() * load.columns.len() >= BATCH_VALUES
            {
                self.insert(connection, &std::mem::take(&mut batch))?;
                self.conflict_clause = conflict_clause(load, &kept)?;
                (bytes, kept_in_batch) = (0, kept);
            }
            bytes += rows.text().len();
            match values {
                Ok(values) => batch.push(Row { place: record.place(), values, text: rows.text().into() }),
                Err(error) => self.reject(rows.text(), error)?,
            }
        }
        self.insert(connection, &batch)?;
        notes.extend(converter.notes());
        Ok(self.counts)
    }

    fn insert(&mut self, connection: &mut Connection, batch: &[Row]) -> Result<()> {
        let Some(last) = batch.last() else { return Ok(()) };
        let error = match self.send(connection, batch) {
            Ok(loaded) => {
                self.counts.loaded += loaded;
                self.counts.skipped += (batch.len() as u64).saturating_sub(loaded);
                self.accepted += 1;
                self.reached = Some(last.place);
                return Ok(());
            }
            Err(error) if is_about_a_row(&error) || error.state() == SqlState::PROGRAM_LIMIT_EXCEEDED => error,
            Err(error) => return Err(error),
        };
        match self.scope {
            Scope::Savepoint => drop(connection.query("ROLLBACK TO batch; RELEASE batch")?),
            Scope::Trial => drop(connection.query("ROLLBACK")?),
            Scope::Autocommit => {}
        }
        if batch.len() > 1 {
            return batch.chunks(batch.len().div_ceil(2)).try_for_each(|half| self.insert(connection, half));
        }
        let error = last.place.locate(&error, None);
        // A limit may be one of the transaction, which would reject all further rows.
        if is_about_a_row(&error) { self.reject(&last.text, error) } else { Err(error) }
    }

    /// Returns the number of rows written.
    fn send(&self, connection: &mut Connection, batch: &[Row]) -> Result<u64> {
        let (begin, end) = match self.scope {
            Scope::Savepoint => (Some("SAVEPOINT batch"), "; RELEASE batch"),
            Scope::Trial => (Some("BEGIN"), "; ROLLBACK"),
            Scope::Autocommit => (None, ""),
        };
        // By itself, because no part of a query runs if the node cannot parse all of it.
        begin.map(|sql| connection.query(sql)).transpose()?;
        connection.start(&format!(
            "INSERT INTO {} ({}) OVERRIDING SYSTEM VALUE VALUES {} {}{end}",
            self.load.table.sql_name,
            name_list(self.load.columns.iter().map(|column| &column.name)),
            batch.iter().map(|row| row.values.as_str()).collect::<Vec<_>>().join(","),
            self.conflict_clause
        ))?;
        let mut written = 0;
        connection.finish_with(|event| {
            if let Event::Complete(tag) = event {
                written += tag.strip_prefix("INSERT 0 ").and_then(|count| count.parse::<u64>().ok()).unwrap_or(0);
            }
        })?;
        Ok(written)
    }

    fn reject(&mut self, text: &str, error: Error) -> Result<()> {
        if self.load.options.rejects.is_none() {
            return Err(error);
        }
        self.counts.rejected += 1;
        if let Some(rejects) = &mut self.rejects {
            rejects.add(&self.header, text)?;
            self.load.source.report(&format!("rejected: {}\n", printable(error.message())));
        }
        Ok(())
    }
}

fn values(load: &Load, record: &Record, converter: &mut Converter) -> Result<String> {
    let mut values = Vec::with_capacity(load.columns.len());
    for column in load.columns {
        values.push(load.value(record, column, converter)?.map_or_else(|| "NULL".to_owned(), |text| literal(&text)));
    }
    Ok(format!("({})", values.join(",")))
}

/// A key that is updated twice, a bad value, a constraint, a view's check option, or a trigger's exception.
fn is_about_a_row(error: &Error) -> bool {
    ["21", "22", "23", "44", "P0"].into_iter().any(|class| error.state().as_str().starts_with(class))
}

/// The columns that an update leaves alone, because this JSON object lacks their keys.
fn kept_columns<'a>(load: &Load<'a>, record: &Record) -> Vec<&'a str> {
    let is_update = load.options.on_conflict == Some(OnConflict::Update);
    let kept = load.columns.iter().filter(|column| is_update && record.field(column.field).syntax == Syntax::Missing);
    kept.map(|column| column.name.as_str()).collect()
}

fn conflict_clause(load: &Load, kept: &[&str]) -> Result<String> {
    let (key, names) = (load.table.key(load.columns, load.options), || load.columns.iter().map(|column| &column.name));
    match load.options.on_conflict {
        None => Ok(String::new()),
        Some(OnConflict::Skip) if load.table.exists || !key.is_empty() => Ok("ON CONFLICT DO NOTHING".into()),
        Some(_) if key.is_empty() => {
            Err(refusal("--on-conflict: the table has no primary key", "Add one; for a new table, with --primary-key."))
        }
        Some(_) if !key.iter().all(|part| names().any(|name| name == part)) => {
            let message = format!("--on-conflict update: the file must have the primary key, {}", name_list(&key));
            Err(refusal(message, "Assign its fields with --map or --columns."))
        }
        Some(_) => {
            let others = names()
                .filter(|name| !key.contains(name) && !kept.contains(&name.as_str()))
                .map(|name| identifier(name));
            let changes: Vec<String> = others.map(|name| format!("{name} = excluded.{name}")).collect();
            let action =
                if changes.is_empty() { "NOTHING".into() } else { format!("UPDATE SET {}", changes.join(", ")) };
            Ok(format!("ON CONFLICT ({}) DO {action}", name_list(&key)))
        }
    }
}
