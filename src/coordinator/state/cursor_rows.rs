//! The rows on which a session's cursors stand, for `WHERE CURRENT OF`.

use crate::{
    base::{batch::Batch, sqlstate::SqlState, value::Value},
    error::{Error, Result},
    sql::{expr::functions::current_of::CursorColumn, plan::Field},
};
use std::{
    cell::RefCell,
    collections::BTreeMap,
    rc::{Rc, Weak},
};

/// The current row of one cursor. The cursor owns it, so closing the cursor needs no further step.
pub struct CursorRow {
    fields: Rc<[Field]>,
    values: RefCell<Option<Vec<Value>>>,
}

impl CursorRow {
    /// The cursor stands on the last of these rows, or on none.
    pub fn stand_on(&self, rows: Option<&Batch>) {
        *self.values.borrow_mut() = rows.and_then(|rows| Some(rows.row(rows.rows.checked_sub(1)?)));
    }
}

/// The current rows by the names of their cursors.
#[derive(Default)]
pub struct CursorRows(BTreeMap<String, Weak<CursorRow>>);

impl CursorRows {
    /// Registers a cursor that stands before its first row.
    pub fn open(&mut self, name: &str, fields: Rc<[Field]>) -> Rc<CursorRow> {
        self.0.retain(|_, row| row.strong_count() > 0);
        let row = Rc::new(CursorRow { fields, values: RefCell::new(None) });
        self.0.insert(name.to_owned(), Rc::downgrade(&row));
        row
    }

    /// Answers the host call. `is_nested` says that a function asks, which may mean a cursor of its own.
    pub fn value(&self, wanted: &CursorColumn, is_nested: bool) -> Result<Value> {
        let name = &wanted.cursor;
        let Some(row) = self.0.get(name).and_then(Weak::upgrade) else {
            return Err(match is_nested {
                true => Error::unsupported("WHERE CURRENT OF with a cursor of PL/pgSQL")
                    .with_hint("Name the row by its primary key."),
                false => Error::new(SqlState::INVALID_CURSOR_NAME, format!("cursor \"{name}\" does not exist")),
            });
        };
        let origin = Some((wanted.table.0, wanted.column.0 + 1));
        let mut places = (0..row.fields.len()).filter(|place| row.fields[*place].origin == origin);
        let (Some(place), None) = (places.next(), places.next()) else {
            let message = format!("cursor \"{name}\" is not a simply updatable scan of the table");
            let hint = "The cursor must select each column of the table's primary key, once.";
            return Err(Error::new(SqlState::INVALID_CURSOR_STATE, message).with_hint(hint));
        };
        let value = row.values.borrow().as_ref().and_then(|values| values.get(place).cloned());
        let message = || format!("cursor \"{name}\" is not positioned on a row");
        value.ok_or_else(|| Error::new(SqlState::INVALID_CURSOR_STATE, message()))
    }
}
