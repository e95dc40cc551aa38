//! The cursors of PL/pgSQL. Functions can pass them to each other by name, until the session takes them over at the end of its statement.

use super::{frame::Frame, rows::RowReader, values::Typed};
use crate::{
    base::{batch::value_bytes, limits, sqlstate::SqlState, value::Value},
    coordinator::execution::{
        Execution,
        nested::{CURSOR_ROWS, Cursor, tables_in_use::note_cursor, visibility::seal_query},
        plan::plan_size::plan_bytes,
    },
    error::{Error, Result},
    sql::syntax::program::{Rows, Sql, Target},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

/// What an open cursor takes besides its plan, parameters and rows.
const CURSOR_BYTES: usize = 8 << 10;
/// So many cursors of a session are not refused because of what other statements hold.
const UNCHECKED_CURSORS_MAX: usize = 4;

/// The open cursors of a session's running functions.
#[derive(Default)]
pub struct Cursors {
    open: RefCell<BTreeMap<String, OpenCursor>>,
    /// Counts each OPEN and FETCH.
    steps: Cell<u64>,
    /// Cursors that were given a name so far.
    unnamed: Cell<u64>,
}

struct OpenCursor {
    /// The steps at which it was opened, and last used.
    opened: u64,
    used: u64,
    /// `None` once a fetch has failed.
    reader: Option<RowReader>,
}

impl Cursors {
    /// Whether none is open.
    pub fn is_empty(&self) -> bool {
        self.open.borrow().is_empty()
    }

    /// Each goes on at the row after the last one that was fetched.
    pub fn take_all(&self) -> BTreeMap<String, Cursor> {
        if self.open.borrow().is_empty() {
            return BTreeMap::new();
        }
        self.open.take().into_iter().filter_map(|(name, cursor)| Some((name, cursor.reader?.into_cursor()))).collect()
    }

    /// A mark for [`Cursors::close_since`].
    pub fn mark(&self) -> u64 {
        self.steps.get()
    }

    fn next_step(&self) -> u64 {
        self.steps.replace(self.mark() + 1)
    }

    /// Whether a cursor that was open at a mark has been fetched from since.
    pub fn has_fetched_since(&self, mark: u64) -> bool {
        self.open.borrow().values().any(|cursor| cursor.opened < mark && cursor.used >= mark)
    }

    /// Reads ahead the cursors since a mark that may read a spilled transition table, whose file does not outlive its statement.
    pub async fn read_ahead_since(&self, execution: &mut Execution<'_>, mark: u64) -> Result<()> {
        let names = Vec::from_iter(self.open.borrow().iter().filter(|it| it.1.opened >= mark).map(|it| it.0.clone()));
        for name in names {
            let Some(mut open) = self.open.borrow_mut().remove(&name) else { continue };
            if let Some(reader) = &mut open.reader
                && reader.cursor.state.context.iter().flat_map(|context| &context.parameters).any(may_name_file)
            {
                reader.cursor.read_ahead(execution).await?;
            }
            self.open.borrow_mut().insert(name, open);
        }
        Ok(())
    }

    /// Closes the cursors that a block has opened before it was rolled back.
    pub fn close_since(&self, mark: u64) {
        self.open.borrow_mut().retain(|_, cursor| cursor.opened < mark);
    }
}

/// Whether a parameter has the form of a spilled transition table (`dml/pipeline/transitions.rs`).
pub fn may_name_file(parameter: &Value) -> bool {
    matches!(parameter, Value::Record(fields) if matches!(fields[..], [Value::Int8(_), Value::Oid(_)]))
}

/// Begins a statement that must return rows. See [`Frame::open`] for `wanted`.
pub async fn open_query(frame: &mut Frame<'_>, rows: &Rows, wanted: u64) -> Result<RowReader> {
    let reader = frame.open(rows, wanted).await?;
    if !reader.returns_rows {
        let message = "cannot open a statement that returns no rows as cursor";
        return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, message).with_hint("Add RETURNING."));
    }
    Ok(with_tables_in_use(frame, reader))
}

/// A change has run to its end by now, so only a query still uses its tables.
fn with_tables_in_use(frame: &mut Frame<'_>, mut reader: RowReader) -> RowReader {
    if !reader.is_change {
        let usage = note_cursor(frame.execution.connection, &reader.cursor.statement, Vec::new());
        if let Some(locked) = &reader.cursor.locked {
            locked.usage.get_or_init(|| usage.clone());
        }
        reader.cursor.usage = Some(usage);
    }
    reader
}

/// Begins the query that a cursor variable is declared with.
pub async fn open_bound(frame: &mut Frame<'_>, cursor: usize, arguments: &[Sql]) -> Result<RowReader> {
    let program = frame.program;
    let (query, slots) =
        program.variables[cursor].cursor.as_ref().ok_or_else(|| Error::internal("a cursor has no query"))?;
    for (&slot, argument) in slots.iter().zip(arguments) {
        let value = frame.evaluate(argument).await?;
        frame.declare(slot).await?;
        frame.assign(&Target { slot, fields: Vec::new() }, value).await?;
    }
    let (plan, values) = frame.prepare(query).await?;
    let reader = RowReader::open(&mut frame.execution, frame.code, &plan, values, CURSOR_ROWS).await?;
    Ok(with_tables_in_use(frame, reader))
}

pub async fn open(frame: &mut Frame<'_>, cursor: usize, arguments: &[Sql], rows: Option<&Rows>) -> Result<()> {
    let cursors = &frame.routines.cursors;
    if frame.value_of(cursor).is_null() {
        cursors.unnamed.update(|count| count + 1);
        let name = Typed::text(&format!("<unnamed portal {}>", cursors.unnamed.get()));
        frame.assign(&Target { slot: cursor, fields: Vec::new() }, name).await?;
    }
    let name = name_of(frame, cursor)?;
    if cursors.open.borrow().contains_key(&name) {
        return Err(Error::new(SqlState::DUPLICATE_CURSOR, format!("cursor \"{name}\" already in use")));
    }
    if cursors.open.borrow().len() >= limits::SESSION_PORTALS_MAX {
        return Err(Error::new(SqlState::CONFIGURATION_LIMIT_EXCEEDED, "too many cursors")
            .with_hint("CLOSE those that are not needed any more."));
    }
    let mut reader = match rows {
        Some(rows) => open_query(frame, rows, CURSOR_ROWS).await?,
        None => open_bound(frame, cursor, arguments).await?,
    };
    if let Some(query) = &mut reader.cursor.query {
        seal_query(frame.execution.connection, query, &reader.cursor.statement).await?;
    }
    let parameters = reader.cursor.state.context.iter().flat_map(|context| &context.parameters);
    let bytes = name.len() + plan_bytes(&reader.cursor.statement) + parameters.map(value_bytes).sum::<usize>();
    let budget = frame.execution.connection.core.shard.scratch().budget();
    reader.charge(budget.hold(CURSOR_BYTES + bytes)).await?;
    check_memory(frame)?;
    let opened = cursors.next_step();
    cursors.open.borrow_mut().insert(name, OpenCursor { opened, used: opened, reader: Some(reader) });
    Ok(())
}

/// 53200 if the session has many cursors and the core's statements hold more than they may.
fn check_memory(frame: &Frame<'_>) -> Result<()> {
    if frame.routines.cursors.open.borrow().len() < UNCHECKED_CURSORS_MAX {
        return Ok(());
    }
    let hint = "CLOSE the cursors that are not needed any more, or give the node more memory (--memory).";
    frame.execution.connection.core.shard.scratch().budget().check().map_err(|error| error.with_hint(hint))
}

pub async fn fetch(frame: &mut Frame<'_>, cursor: usize, into: &[Target]) -> Result<()> {
    check_memory(frame)?;
    let (name, OpenCursor { opened, mut reader, .. }) = take(frame, cursor)?;
    let fetched = match &mut reader {
        Some(reader) => reader.next(&mut frame.execution).await.map(|row| (row, Typed::null(reader.row_type))),
        None => Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, format!("portal \"{name}\" cannot be run"))
            .with_hint("An earlier FETCH has failed. Close the cursor.")),
    };
    // After an error it stays open, so that a handler can close it.
    let (used, reader) = (frame.routines.cursors.next_step(), reader.filter(|_| fetched.is_ok()));
    frame.routines.cursors.open.borrow_mut().insert(name, OpenCursor { opened, used, reader });
    let (row, no_row) = fetched?;
    frame.row_count = row.is_some().into();
    frame.set_found(row.is_some());
    frame.assign_row(into, row.unwrap_or(no_row)).await
}

pub fn close(frame: &Frame<'_>, cursor: usize) -> Result<()> {
    take(frame, cursor).map(drop)
}

fn take(frame: &Frame<'_>, cursor: usize) -> Result<(String, OpenCursor)> {
    let name = name_of(frame, cursor)?;
    let found = frame.routines.cursors.open.borrow_mut().remove_entry(&name);
    found.ok_or_else(|| Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist")))
}

fn name_of(frame: &Frame<'_>, cursor: usize) -> Result<String> {
    let message = || format!("cursor variable \"{}\" is null", frame.program.variables[cursor].name);
    let name = frame.value_of(cursor);
    name.as_text().map(str::to_owned).ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message()))
}
