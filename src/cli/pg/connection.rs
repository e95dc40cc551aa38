//! One connection: sends a query, and yields the node's answer as a stream of events.
//!
//! Socket calls time out every [`POLL_INTERVAL`], so that an interrupt becomes a cancel request without a second thread.

use super::Target;
use crate::{
    Error, Result,
    base::{limits::WIRE_BATCH_BYTES_MAX, sqlstate::SqlState},
    cli::stream::Stream,
};
use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::{
    backend::{COPY_OUT_RESPONSE_TAG, DataRowBody, ErrorFields, Message, RowDescriptionBody},
    frontend,
};
use std::{
    fmt::Display,
    io::{self, ErrorKind, Read, Write},
    net::TcpStream,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const READ_BYTES: usize = 64 << 10;
/// The text of a row can be several times as long as its stored form.
const INCOMING_BYTES_MAX: usize = 4 * WIRE_BATCH_BYTES_MAX;
/// Rows that [`Connection::query`] collects. It is for catalog queries.
const COLLECTED_ROWS_MAX: usize = 1 << 20;
const COPY_BOTH_RESPONSE_TAG: u8 = b'W';

pub(super) const OTHER_PROTOCOL: &str = "the answer is not in the PostgreSQL protocol; is this the HTTP port?";

/// The values of a row as text; `None` is NULL.
pub type Row = Vec<Option<String>>;

/// A column of a result.
#[derive(Clone)]
pub struct Column {
    pub name: String,
    pub type_oid: u32,
}

/// A message from the node that is not an error.
pub struct Notice {
    pub severity: String,
    pub body: Error,
}

/// The transaction state that the node reported last.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Transaction {
    Idle,
    Open,
    Failed,
}

/// One step of the answer to a query. Every answer ends with `Ready`.
pub enum Event {
    Columns(Vec<Column>),
    Row(Row),
    /// A statement succeeded, with this command tag.
    Complete(String),
    Failed(Error),
    Notice(Notice),
    /// The node waits for [`Connection::copy_data`].
    CopyIn,
    /// Also the start of a replication stream.
    CopyOut,
    CopyData(bytes::Bytes),
    Ready,
}

/// A session on a node. Its methods fail with 08006 when the connection is lost.
pub struct Connection {
    stream: Stream,
    address: String,
    input: BytesMut,
    chunk: Vec<u8>,
    /// Process id and secret key, for cancel requests.
    cancel_key: (i32, i32),
    transaction: Transaction,
    /// Set by a signal handler to cancel the running statement.
    interrupt: Arc<AtomicBool>,
    is_cancel_sent: bool,
    is_lost: bool,
    /// Longest silence of the node. `None` waits without limit.
    timeout: Option<Duration>,
    /// The time waited since the last bytes came.
    silence: Duration,
}

impl Connection {
    /// Connects, authenticates and waits until the session is ready. Prompts for a password if the node wants one and none is given.
    pub fn open(target: &Target) -> Result<Connection> {
        super::open::open(target)
    }

    /// A connection on which nothing has been sent yet.
    pub(super) fn over(stream: Stream, address: String, timeout: Duration) -> io::Result<Connection> {
        stream.tcp().set_read_timeout(Some(POLL_INTERVAL))?;
        stream.tcp().set_write_timeout(Some(POLL_INTERVAL))?;
        Ok(Connection {
            stream,
            address,
            input: BytesMut::new(),
            chunk: vec![0; READ_BYTES],
            cancel_key: (0, 0),
            transaction: Transaction::Idle,
            interrupt: Arc::default(),
            is_cancel_sent: false,
            is_lost: false,
            timeout: Some(timeout),
            silence: Duration::ZERO,
        })
    }

    /// Reads what follows the authentication.
    pub(super) fn wait_until_ready(&mut self) -> Result<()> {
        loop {
            match self.next()? {
                Event::Failed(error) => return Err(error),
                Event::Ready => return Ok(()),
                _ => {}
            }
        }
    }

    /// `host:port` of the server that was reached.
    pub(super) fn address(&self) -> &str {
        &self.address
    }

    /// The server's certificate, if the connection has TLS.
    pub(super) fn certificate(&self) -> Option<&[u8]> {
        self.stream.certificate()
    }

    /// From now on, the running statement is cancelled when `flag` is set.
    pub fn cancel_on(&mut self, flag: Arc<AtomicBool>) {
        self.interrupt = flag;
    }

    /// Gives up on the connection if the node is silent for this long.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = Some(timeout);
    }

    pub(super) fn clear_timeout(&mut self) {
        self.timeout = None;
    }

    pub fn is_lost(&self) -> bool {
        self.is_lost
    }

    pub fn transaction(&self) -> Transaction {
        self.transaction
    }

    /// Sends a query. Call [`Connection::next`] until it yields `Ready`.
    pub fn start(&mut self, sql: &str) -> Result<()> {
        self.is_cancel_sent = false;
        self.send(|out| frontend::query(sql, out))
    }

    /// Runs a query and collects its rows.
    pub fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.start(sql)?;
        self.finish()
    }

    /// Runs a query that has `N` columns. NULL becomes the empty string.
    pub fn texts<const N: usize>(&mut self, sql: &str) -> Result<Vec<[String; N]>> {
        let texts = |mut row: Row| std::array::from_fn(|at| row.get_mut(at).and_then(Option::take).unwrap_or_default());
        Ok(self.query(sql)?.into_iter().map(texts).collect())
    }

    /// Reads the rest of an answer, and returns its rows or its error.
    pub fn finish(&mut self) -> Result<Vec<Row>> {
        self.finish_with(drop)
    }

    /// The same, and passes the other events to `observe`.
    pub fn finish_with(&mut self, mut observe: impl FnMut(Event)) -> Result<Vec<Row>> {
        let (mut rows, mut failure) = (Vec::new(), None);
        loop {
            match self.next() {
                Ok(Event::Row(row)) if rows.len() < COLLECTED_ROWS_MAX => rows.push(row),
                Ok(Event::Row(_)) => failure = Some(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many rows")),
                Ok(Event::Failed(error)) => failure = Some(error),
                Ok(Event::Ready) => return failure.map_or(Ok(rows), Err),
                Ok(event) => observe(event),
                // A node that ends a session says why first.
                Err(lost) => return Err(failure.iter().fold(lost, |lost, why| lost.with_detail(why.message()))),
            }
        }
    }

    /// Sends a piece of COPY data. Returns `false` once the node has answered, which means that the COPY has failed.
    pub fn copy_data(&mut self, data: &[u8]) -> Result<bool> {
        self.send(|out| frontend::CopyData::new(data).map(|message| message.write(out)))?;
        self.fill_at_once()?;
        Ok(self.input.first() != Some(&b'E'))
    }

    /// Whether a message has begun to arrive. It does not wait.
    pub fn has_input(&mut self) -> Result<bool> {
        Ok(!self.input.is_empty() || self.fill_at_once()?)
    }

    fn fill_at_once(&mut self) -> Result<bool> {
        self.stream.tcp().set_nonblocking(true).map_err(|cause| self.lost(cause))?;
        let filled = self.fill();
        self.stream.tcp().set_nonblocking(false).map_err(|cause| self.lost(cause))?;
        filled
    }

    /// Ends the COPY data. With a `failure`, the node loads nothing and answers with an error.
    pub fn copy_end(&mut self, failure: Option<&str>) -> Result<()> {
        self.send(|out| match failure {
            Some(message) => frontend::copy_fail(message, out),
            None => {
                frontend::copy_done(out);
                Ok(())
            }
        })
    }

    /// Waits for the next event.
    pub fn next(&mut self) -> Result<Event> {
        loop {
            if let Some(event) = self.poll()? {
                return Ok(event);
            }
        }
    }

    /// The next event, or `None` after a silence of [`POLL_INTERVAL`].
    pub fn poll(&mut self) -> Result<Option<Event>> {
        while let Some(message) = self.poll_message()? {
            if let Some(event) = self.event(message).map_err(|cause| self.lost(cause))? {
                return Ok(Some(event));
            }
        }
        Ok(None)
    }

    fn event(&mut self, message: Message) -> io::Result<Option<Event>> {
        Ok(Some(match message {
            Message::RowDescription(body) => Event::Columns(columns(&body)?),
            Message::DataRow(body) => Event::Row(row(&body)?),
            Message::CommandComplete(body) => Event::Complete(body.tag()?.into()),
            Message::ErrorResponse(body) => Event::Failed(notice(body.fields())?.body),
            Message::NoticeResponse(body) => Event::Notice(notice(body.fields())?),
            Message::CopyInResponse(_) => Event::CopyIn,
            Message::CopyOutResponse(_) => Event::CopyOut,
            Message::CopyData(body) => Event::CopyData(body.into_bytes()),
            Message::ReadyForQuery(body) => {
                self.transaction = match body.status() {
                    b'T' => Transaction::Open,
                    b'E' => Transaction::Failed,
                    _ => Transaction::Idle,
                };
                Event::Ready
            }
            Message::BackendKeyData(body) => {
                self.cancel_key = (body.process_id(), body.secret_key());
                return Ok(None);
            }
            _ => return Ok(None),
        }))
    }

    pub(super) fn receive(&mut self) -> Result<Message> {
        loop {
            if let Some(message) = self.poll_message()? {
                return Ok(message);
            }
        }
    }

    fn poll_message(&mut self) -> Result<Option<Message>> {
        loop {
            self.cancel_if_interrupted();
            // The parser reserves as much memory as the header announces.
            if let [_, a, b, c, d, ..] = self.input[..]
                && u32::from_be_bytes([a, b, c, d]) as usize > INCOMING_BYTES_MAX
            {
                return Err(self.lost(OTHER_PROTOCOL));
            }
            // The parser lacks this message, which has the same fields.
            if self.input.first() == Some(&COPY_BOTH_RESPONSE_TAG) {
                self.input[0] = COPY_OUT_RESPONSE_TAG;
            }
            if let Some(message) = Message::parse(&mut self.input).map_err(|cause| self.lost(cause))? {
                return Ok(Some(message));
            }
            if !self.fill()? {
                self.silence += POLL_INTERVAL;
                let is_over = self.timeout.is_some_and(|timeout| self.silence >= timeout);
                return if is_over { Err(self.lost("timed out")) } else { Ok(None) };
            }
        }
    }

    /// Reads once; `false` if nothing came in time.
    fn fill(&mut self) -> Result<bool> {
        match self.stream.read(&mut self.chunk) {
            Ok(0) => Err(self.lost("closed by the node")),
            Ok(length) => {
                self.input.extend_from_slice(&self.chunk[..length]);
                self.silence = Duration::ZERO;
                Ok(true)
            }
            Err(cause) if is_pause(&cause) => Ok(false),
            Err(cause) => Err(self.lost(cause)),
        }
    }

    /// Sends the messages that `write` encodes.
    pub fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message)
            .map_err(|cause| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("cannot send this: {cause}")))?;
        self.send_encoded(&message, || Ok(()))
    }

    /// Sends messages, and calls `meanwhile` at least once in each [`POLL_INTERVAL`] until the node has taken them.
    pub fn send_encoded(&mut self, mut rest: &[u8], mut meanwhile: impl FnMut() -> Result<()>) -> Result<()> {
        loop {
            meanwhile()?;
            let written =
                if rest.is_empty() { self.stream.flush().map(|()| None) } else { self.stream.write(rest).map(Some) };
            match written {
                Ok(None) => return Ok(()),
                Ok(Some(length)) => rest = &rest[length..],
                Err(cause) if is_pause(&cause) => self.cancel_if_interrupted(),
                Err(cause) => return Err(self.lost(cause)),
            }
        }
    }

    fn cancel_if_interrupted(&mut self) {
        if self.interrupt.load(Ordering::Relaxed) {
            self.cancel();
        }
    }

    /// Asks the node to cancel the running statement, once. Its answer must still be read.
    pub fn cancel(&mut self) {
        if !std::mem::replace(&mut self.is_cancel_sent, true) {
            // If the node cannot be reached, reading the answer reports that.
            let _ = self.send_cancel_request();
        }
    }

    fn send_cancel_request(&self) -> io::Result<()> {
        let timeout = Duration::from_secs(5);
        let mut stream = TcpStream::connect_timeout(&self.stream.tcp().peer_addr()?, timeout)?;
        let mut request = BytesMut::new();
        frontend::cancel_request(self.cancel_key.0, self.cancel_key.1, &mut request);
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(&request)?;
        // Waiting for the node to close this socket keeps the request from hitting a later statement.
        stream.read(&mut [0]).map(drop)
    }

    pub(super) fn lost(&mut self, cause: impl Display) -> Error {
        self.is_lost = true;
        Error::new(SqlState::CONNECTION_FAILURE, format!("the connection to {} failed: {cause}", self.address))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut message = BytesMut::new();
        frontend::terminate(&mut message);
        let _ = self.stream.write_all(&message).and_then(|()| self.stream.flush());
    }
}

pub(super) fn is_pause(cause: &io::Error) -> bool {
    matches!(cause.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

fn columns(body: &RowDescriptionBody) -> io::Result<Vec<Column>> {
    body.fields().map(|field| Ok(Column { name: field.name().into(), type_oid: field.type_oid() })).collect()
}

fn row(body: &DataRowBody) -> io::Result<Row> {
    let text = |range: std::ops::Range<usize>| String::from_utf8_lossy(&body.buffer()[range]).into_owned();
    body.ranges().map(|range| Ok(range.map(text))).collect()
}

pub(super) fn notice(fields: ErrorFields<'_>) -> io::Result<Notice> {
    let fields: Vec<(u8, String)> =
        fields.map(|field| Ok((field.type_(), String::from_utf8_lossy(field.value_bytes()).into_owned()))).collect()?;
    let get = |kind: u8| fields.iter().find(|(found, _)| *found == kind).map(|(_, text)| text.as_str());
    let state = get(b'C').and_then(SqlState::from_text).unwrap_or(SqlState::INTERNAL_ERROR);
    let mut body = Error::new(state, get(b'M').unwrap_or_default());
    for (kind, text) in &fields {
        body = match (kind, text.parse()) {
            (b'D', _) => body.with_detail(text),
            (b'H', _) => body.with_hint(text),
            (b'W', _) => body.with_context(text),
            (b'P', Ok(position)) => body.with_position(position),
            _ => body,
        };
    }
    Ok(Notice { severity: get(b'S').unwrap_or("NOTICE").into(), body })
}
