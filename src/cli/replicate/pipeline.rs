//! Sends prepared statements to the target without waiting for each, and checks that each changes exactly one row.

use super::{START_OVER, during, slot::Stream, state};
use crate::{
    Error, Result,
    base::sqlstate::SqlState,
    cli::pg::{Connection, Event},
};
use bytes::BytesMut;
use postgres_protocol::{IsNull, message::frontend};
use std::{collections::BTreeMap, rc::Rc};

/// Their answers must fit the socket's buffers, because the command does not read while it sends.
const QUEUED_MAX: usize = 1000;
const QUEUED_BYTES_MAX: usize = 256 << 10;
const PREPARED_MAX: usize = 1000;
/// The target holds its answers back until it is asked. A whole queue of table scans would then look like a server that is gone.
const ANSWERS_PER_FLUSH: usize = 16;

/// What a statement must do.
pub enum Expected {
    Success,
    /// Find or change one row, unless another command has come between.
    State,
    /// Change one row of this table.
    Row(Rc<str>),
}

/// After an error, the connection must be closed.
pub struct Pipeline {
    connection: Connection,
    /// The names of statements, by their text.
    prepared: BTreeMap<String, String>,
    messages: BytesMut,
    queued: Vec<Expected>,
}

impl Pipeline {
    pub fn new(connection: Connection) -> Pipeline {
        Pipeline { connection, prepared: BTreeMap::new(), messages: BytesMut::new(), queued: Vec::new() }
    }

    pub fn push(&mut self, sql: &str, parameters: &[Option<&[u8]>], expected: Expected) -> Result<()> {
        self.queued.push(expected);
        self.encode(sql, parameters).ok_or_else(|| {
            Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "a change is too large to send").with_hint(START_OVER)
        })
    }

    fn encode(&mut self, sql: &str, parameters: &[Option<&[u8]>]) -> Option<()> {
        let out = &mut self.messages;
        if !self.prepared.contains_key(sql) {
            if self.prepared.len() == PREPARED_MAX {
                std::mem::take(&mut self.prepared).values().try_for_each(|it| frontend::close(b'S', it, out)).ok()?;
            }
            let name = format!("s{}", self.prepared.len());
            frontend::parse(&name, sql, [], out).ok()?;
            self.prepared.insert(sql.to_owned(), name);
        }
        let write = |value: Option<&[u8]>, out: &mut BytesMut| {
            out.extend_from_slice(value.unwrap_or_default());
            Ok(if value.is_some() { IsNull::No } else { IsNull::Yes })
        };
        frontend::bind("", self.prepared.get(sql)?, [], parameters.iter().copied(), write, [], out).ok()?;
        frontend::execute("", 0, out).ok()?;
        if self.queued.len().is_multiple_of(ANSWERS_PER_FLUSH) {
            frontend::flush(out);
        }
        Some(())
    }

    pub fn is_full(&self) -> bool {
        self.queued.len() >= QUEUED_MAX || self.messages.len() >= QUEUED_BYTES_MAX
    }

    /// Runs the queued statements, while it keeps the stream alive. Returns the connection, which is then free for a query.
    pub fn flush(&mut self, stream: &mut Stream) -> Result<&mut Connection> {
        if self.queued.is_empty() {
            return Ok(&mut self.connection);
        }
        frontend::sync(&mut self.messages);
        self.connection.send_encoded(&self.messages.split(), || stream.keep_alive())?;
        let mut queued = std::mem::take(&mut self.queued).into_iter();
        loop {
            stream.keep_alive()?;
            let outcome = match self.connection.poll()? {
                Some(Event::Complete(tag)) => Ok(tag),
                Some(Event::Failed(error)) => Err(error),
                Some(Event::Ready) => return Ok(&mut self.connection),
                _ => continue,
            };
            queued.next().unwrap_or(Expected::Success).check(outcome)?;
        }
    }
}

impl Expected {
    /// `outcome` has the command tag.
    fn check(self, outcome: Result<String>) -> Result<()> {
        match (self, outcome) {
            (Expected::State, Ok(tag)) if !tag.ends_with(" 1") => Err(state::overtaken()),
            (Expected::Row(table), Ok(tag)) if !tag.ends_with(" 1") => {
                let message = format!("table {table} differs from the source: the change of one row gave {tag}");
                Err(Error::new(SqlState::DATA_EXCEPTION, message)
                    .with_detail("Only this command may write to the target.")
                    .with_hint(START_OVER))
            }
            (Expected::Row(table), Err(error)) => Err(during(format!("cannot apply a change to {table}"))(error)),
            (_, outcome) => outcome.map(drop).map_err(during("the target")),
        }
    }
}
