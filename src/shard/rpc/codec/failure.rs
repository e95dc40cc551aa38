//! The form of the errors of subplans in a context: all that a client may be told; of what caused them the text.

use super::{
    form::{Form, choice, record},
    reader::{Reader, broken},
    writer::Writer,
};
use crate::{
    base::{ids::Seat, sqlstate::SqlState},
    error::{Effect, Error, NotOwner, Result},
};
use std::fmt;

choice!(Effect, "effect":
    1 NotDone,
    2 Unknown,
);

record!(Seat { node, core });
record!(NotOwner { leader, replicas });

impl Form for SqlState {
    const BYTES_MIN: usize = 5;

    fn write(&self, to: &mut Writer<'_>) {
        to.raw(self.as_str().as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<SqlState> {
        SqlState::from_bytes(from.array()?).ok_or_else(|| broken("an error has no SQLSTATE"))
    }
}

/// What caused an error on another node.
#[derive(Debug)]
pub(super) struct Cause(pub String);

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Cause {}

/// All causes of an error in one line.
pub(super) fn causes(error: &Error) -> Option<String> {
    let mut causes = std::iter::successors(std::error::Error::source(error), |cause| cause.source());
    let first = causes.next()?.to_string();
    Some(causes.fold(first, |all, cause| format!("{all}: {cause}")))
}

fn write_text(text: Option<&str>, to: &mut Writer<'_>) {
    to.byte(u8::from(text.is_some()));
    if let Some(text) = text {
        to.bytes(text.as_bytes());
    }
}

/// Adds a text to an error, if there is one.
fn read_text(error: Error, from: &mut Reader<'_>, add: fn(Error, String) -> Error) -> Result<Error> {
    Ok(match Form::read(from)? {
        Some(text) => add(error, text),
        None => error,
    })
}

impl Form for Error {
    const BYTES_MIN: usize = SqlState::BYTES_MIN;

    fn write(&self, to: &mut Writer<'_>) {
        self.state().write(to);
        to.bytes(self.message().as_bytes());
        self.effect().write(to);
        self.is_stale_snapshot().write(to);
        self.is_stale_catalog().write(to);
        self.is_final().write(to);
        self.position().write(to);
        let texts = [self.detail(), self.hint(), self.context(), self.column(), self.constraint(), self.data_type()];
        texts.into_iter().for_each(|text| write_text(text, to));
        write_text(self.schema(), to);
        write_text(self.table(), to);
        self.key().map(<[u8]>::to_vec).write(to);
        self.row().write(to);
        self.not_owner().cloned().write(to);
        causes(self).write(to);
    }

    fn read(from: &mut Reader<'_>) -> Result<Error> {
        let (state, message) = (SqlState::read(from)?, String::read(from)?);
        let mut error = Error::new(state, message).with_effect(Form::read(from)?);
        if bool::read(from)? {
            error = error.with_stale_snapshot();
        }
        if bool::read(from)? {
            error = error.with_stale_catalog();
        }
        if bool::read(from)? {
            error = error.with_final();
        }
        if let Some(position) = Form::read(from)? {
            error = error.with_position(position);
        }
        error = read_text(error, from, Error::with_detail)?;
        error = read_text(error, from, Error::with_hint)?;
        error = read_text(error, from, Error::with_context)?;
        error = read_text(error, from, Error::with_column)?;
        error = read_text(error, from, Error::with_constraint)?;
        error = read_text(error, from, Error::with_data_type)?;
        if let (Some(schema), Some(table)) = <(Option<String>, Option<String>)>::read(from)? {
            error = error.with_table(schema, table);
        }
        if let Some(key) = Option::<Vec<u8>>::read(from)? {
            error = error.with_key(&key);
        }
        if let Some(row) = Form::read(from)? {
            error = error.with_row(row);
        }
        if let Some(entry) = Form::read(from)? {
            error = error.with_not_owner(entry);
        }
        read_text(error, from, |error, cause| error.with_cause(Cause(cause)))
    }
}
