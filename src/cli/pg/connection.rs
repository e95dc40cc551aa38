//! One connection: sends a query, and yields the node's answer as a stream of events.
//!
//! Socket calls time out every [`POLL_INTERVAL`], so that an interrupt becomes a cancel request without a second thread.

use super::Target;
use crate::{
    Error, Result,
    base::{limits::WIRE_BATCH_BYTES_MAX, sqlstate::SqlState},
};
use bytes::BytesMut;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::{
    backend::{DataRowBody, ErrorFields, Message, RowDescriptionBody},
    frontend,
};
use std::{
    fmt::Display,
    io::{self, ErrorKind, Read, Write},
    net::{TcpStream, ToSocketAddrs},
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
    CopyOut,
    CopyData(bytes::Bytes),
    Ready,
}

/// A session on a node. Its methods fail with 08006 when the connection is lost.
pub struct Connection {
    stream: TcpStream,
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
}

impl Connection {
    /// Connects and waits until the session is ready.
    pub fn open(target: &Target) -> Result<Connection> {
        let address = target.address();
        let stream = connect(target).map_err(|cause| {
            Error::new(SqlState::CONNECTION_FAILURE, format!("no answer from {address}: {cause}")).with_hint(
                "Is a node running there? Start one with `distdb start`, or select another with --host and --pg-port.",
            )
        })?;
        let mut connection = Connection {
            stream,
            address,
            input: BytesMut::new(),
            chunk: vec![0; READ_BYTES],
            cancel_key: (0, 0),
            transaction: Transaction::Idle,
            interrupt: Arc::default(),
            is_cancel_sent: false,
            is_lost: false,
            timeout: Some(target.connect_timeout),
        };
        let own = [("user", target.user.as_str()), ("database", &target.database), ("client_encoding", "UTF8")];
        let more = target.parameters.iter().map(|(name, value)| (name.as_str(), value.as_str()));
        connection.send(|out| frontend::startup_message(own.into_iter().chain(more), out))?;
        loop {
            match connection.next()? {
                Event::Failed(error) => return Err(error),
                Event::Ready => break,
                _ => {}
            }
        }
        connection.timeout = None;
        Ok(connection)
    }

    /// From now on, the running statement is cancelled when `flag` is set.
    pub fn cancel_on(&mut self, flag: Arc<AtomicBool>) {
        self.interrupt = flag;
    }

    /// Gives up on the connection if the node is silent for this long.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = Some(timeout);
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

    /// Reads the rest of an answer, and returns its rows or its error.
    pub fn finish(&mut self) -> Result<Vec<Row>> {
        let (mut rows, mut failure) = (Vec::new(), None);
        loop {
            match self.next() {
                Ok(Event::Row(row)) if rows.len() < COLLECTED_ROWS_MAX => rows.push(row),
                Ok(Event::Row(_)) => failure = Some(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "too many rows")),
                Ok(Event::Failed(error)) => failure = Some(error),
                Ok(Event::Ready) => return failure.map_or(Ok(rows), Err),
                Ok(_) => {}
                // A node that ends a session says why first.
                Err(lost) => return Err(failure.iter().fold(lost, |lost, why| lost.with_detail(why.message()))),
            }
        }
    }

    /// Sends a piece of COPY data. Returns `false` once the node has answered, which means that the COPY has failed.
    pub fn copy_data(&mut self, data: &[u8]) -> Result<bool> {
        self.send(|out| frontend::CopyData::new(data).map(|message| message.write(out)))?;
        self.stream.set_nonblocking(true).map_err(|cause| self.lost(cause))?;
        let filled = self.fill();
        self.stream.set_nonblocking(false).map_err(|cause| self.lost(cause))?;
        filled?;
        Ok(self.input.first() != Some(&b'E'))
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
            let message = self.receive()?;
            if let Some(event) = self.event(message).map_err(|cause| self.lost(cause))? {
                return Ok(event);
            }
        }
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
            Message::AuthenticationCleartextPassword
            | Message::AuthenticationMd5Password(_)
            | Message::AuthenticationSasl(_) => {
                return Err(io::Error::other("the server asks for a password, so it is not a distdb node"));
            }
            _ => return Ok(None),
        }))
    }

    fn receive(&mut self) -> Result<Message> {
        let mut silence = Duration::ZERO;
        loop {
            self.cancel_if_interrupted();
            // The parser reserves as much memory as the header announces.
            if let [_, a, b, c, d, ..] = self.input[..]
                && u32::from_be_bytes([a, b, c, d]) as usize > INCOMING_BYTES_MAX
            {
                return Err(self.lost("the answer is not in the PostgreSQL protocol; is this the HTTP port?"));
            }
            if let Some(message) = Message::parse(&mut self.input).map_err(|cause| self.lost(cause))? {
                return Ok(message);
            }
            silence = if self.fill()? { Duration::ZERO } else { silence + POLL_INTERVAL };
            if self.timeout.is_some_and(|timeout| silence >= timeout) {
                return Err(self.lost("timed out"));
            }
        }
    }

    /// Reads once; `false` if nothing came in time.
    fn fill(&mut self) -> Result<bool> {
        match self.stream.read(&mut self.chunk) {
            Ok(0) => Err(self.lost("closed by the node")),
            Ok(length) => {
                self.input.extend_from_slice(&self.chunk[..length]);
                Ok(true)
            }
            Err(cause) if is_pause(&cause) => Ok(false),
            Err(cause) => Err(self.lost(cause)),
        }
    }

    fn send(&mut self, write: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut message = BytesMut::new();
        write(&mut message)
            .map_err(|cause| Error::new(SqlState::INVALID_PARAMETER_VALUE, format!("cannot send this: {cause}")))?;
        let mut rest = &message[..];
        while !rest.is_empty() {
            match self.stream.write(rest) {
                Ok(length) => rest = &rest[length..],
                Err(cause) if is_pause(&cause) => self.cancel_if_interrupted(),
                Err(cause) => return Err(self.lost(cause)),
            }
        }
        Ok(())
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
        let mut stream = TcpStream::connect_timeout(&self.stream.peer_addr()?, timeout)?;
        let mut request = BytesMut::new();
        frontend::cancel_request(self.cancel_key.0, self.cancel_key.1, &mut request);
        stream.set_read_timeout(Some(timeout))?;
        stream.write_all(&request)?;
        // Waiting for the node to close this socket keeps the request from hitting a later statement.
        stream.read(&mut [0]).map(drop)
    }

    fn lost(&mut self, cause: impl Display) -> Error {
        self.is_lost = true;
        Error::new(SqlState::CONNECTION_FAILURE, format!("the connection to {} failed: {cause}", self.address))
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        let mut message = BytesMut::new();
        frontend::terminate(&mut message);
        let _ = self.stream.write_all(&message);
    }
}

fn connect(target: &Target) -> io::Result<TcpStream> {
    let mut outcome = Err(io::Error::other("the name has no address"));
    for address in (target.host.as_str(), target.port).to_socket_addrs()? {
        outcome = outcome.or_else(|_| TcpStream::connect_timeout(&address, target.connect_timeout));
    }
    let stream = outcome?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(POLL_INTERVAL))?;
    stream.set_write_timeout(Some(POLL_INTERVAL))?;
    Ok(stream)
}

fn is_pause(cause: &io::Error) -> bool {
    matches!(cause.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut | ErrorKind::Interrupted)
}

fn columns(body: &RowDescriptionBody) -> io::Result<Vec<Column>> {
    body.fields().map(|field| Ok(Column { name: field.name().into(), type_oid: field.type_oid() })).collect()
}

fn row(body: &DataRowBody) -> io::Result<Row> {
    let text = |range: std::ops::Range<usize>| String::from_utf8_lossy(&body.buffer()[range]).into_owned();
    body.ranges().map(|range| Ok(range.map(text))).collect()
}

fn notice(fields: ErrorFields<'_>) -> io::Result<Notice> {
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
