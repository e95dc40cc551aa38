//! The cursors of PL/pgSQL. Functions can pass them to each other by name, until the session takes them over at the end of its statement.

use super::{frame::Frame, rows::RowReader, values::Typed};
use crate::{
    base::{limits, sqlstate::SqlState},
    coordinator::execution::nested::Cursor,
    error::{Error, Result},
    sql::routines::program::{Rows, Sql, Target},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
};

/// The open cursors of a session's running functions.
#[derive(Default)]
pub struct Cursors {
    open: RefCell<BTreeMap<String, (u64, RowReader)>>,
    /// Cursors that were opened so far. Each open one has its number.
    opened: Cell<u64>,
    /// Cursors that were given a name so far.
    unnamed: Cell<u64>,
}

impl Cursors {
    /// Each goes on at the row after the last one that was fetched.
    pub fn take_all(&self) -> BTreeMap<String, Cursor> {
        if self.open.borrow().is_empty() {
            return BTreeMap::new();
        }
        self.open.take().into_iter().map(|(name, (_, reader))| (name, reader.into_cursor())).collect()
    }

    /// A mark for [`Cursors::close_since`].
    pub fn mark(&self) -> u64 {
        self.opened.get()
    }

    /// Closes the cursors that a block has opened before it was rolled back.
    pub fn close_since(&self, mark: u64) {
        self.open.borrow_mut().retain(|_, (number, _)| *number < mark);
    }
}

/// Begins a statement that must return rows.
pub async fn open_query(frame: &mut Frame<'_>, rows: &Rows) -> Result<RowReader> {
    let reader = frame.open(rows, crate::coordinator::execution::nested::ALL_ROWS).await?;
    if !reader.returns_rows {
        let message = "cannot open a statement that returns no rows as cursor";
        return Err(Error::new(SqlState::INVALID_CURSOR_DEFINITION, message).with_hint("Add RETURNING."));
    }
    Ok(reader)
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
    frame.open_static(query).await
}

pub async fn open(frame: &mut Frame<'_>, cursor: usize, arguments: &[Sql], rows: Option<&Rows>) -> Result<()> {
    let cursors = &frame.routines.cursors;
    if frame.get(cursor).value.is_null() {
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
    let reader = match rows {
        Some(rows) => open_query(frame, rows).await?,
        None => open_bound(frame, cursor, arguments).await?,
    };
    cursors.open.borrow_mut().insert(name, (cursors.opened.replace(cursors.mark() + 1), reader));
    Ok(())
}

pub async fn fetch(frame: &mut Frame<'_>, cursor: usize, into: &[Target]) -> Result<()> {
    let (name, (number, mut reader)) = take(frame, cursor)?;
    let (row, no_row) = (reader.next(&mut frame.execution).await?, Typed::null(reader.row_type));
    frame.routines.cursors.open.borrow_mut().insert(name, (number, reader));
    frame.row_count = row.is_some().into();
    frame.set_found(row.is_some());
    frame.assign_row(into, row.unwrap_or(no_row)).await
}

pub fn close(frame: &Frame<'_>, cursor: usize) -> Result<()> {
    take(frame, cursor).map(drop)
}

fn take(frame: &Frame<'_>, cursor: usize) -> Result<(String, (u64, RowReader))> {
    let name = name_of(frame, cursor)?;
    let found = frame.routines.cursors.open.borrow_mut().remove_entry(&name);
    found.ok_or_else(|| Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist")))
}

fn name_of(frame: &Frame<'_>, cursor: usize) -> Result<String> {
    let message = || format!("cursor variable \"{}\" is null", frame.program.variables[cursor].name);
    let name = frame.get(cursor).value.as_text();
    name.map(str::to_owned).ok_or_else(|| Error::new(SqlState::NULL_VALUE_NOT_ALLOWED, message()))
}
