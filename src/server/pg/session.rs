//! The life of a logged-in connection: take a message, do what it says, answer, until the client leaves.
//!
//! This file has the loop, the simple query protocol and what both protocols share; [`super::extended`] and
//! [`super::copy`] have the rest.
//!
//! Invariants: messages are carried out strictly in order; after an error in the extended protocol nothing is carried
//! out before the next Sync; a statement's CommandComplete is not sent before its implicit transaction is committed when
//! the end of that transaction is already known; every error is told to the session exactly once (`Backend::fail`).

use super::{
    backend::{Backend, Fetch, Field, IdleLimit, Inbox, Started, Tag, Watcher},
    connection::{Connection, Failure},
    input::Frame,
    message::{self, Format, tag},
    point_reads::Requests,
    values::{Columns, ResultFormats, needs_no_style, write_rows},
};
use crate::{
    base::{batch::Batch, sqlstate::SqlState, text::Style},
    error::Error,
};
use futures_lite::{
    AsyncRead, AsyncWrite,
    future::{or, pending, poll_once},
};
use std::{collections::BTreeMap, convert::Infallible, pin::pin};

/// How a statement ended, still to be told.
#[derive(Debug)]
pub(super) enum Done {
    /// With this command tag.
    Command(Tag),
    Empty,
    /// There are more rows to ask for.
    Suspended,
}

/// A connection after its handshake.
pub(super) struct Session<'a, S, B: Backend> {
    pub(super) connection: &'a mut Connection<S>,
    pub(super) backend: B,
    pub(super) watcher: B::Watcher,
    /// Result formats of portals; the session has all else about them. The unnamed portal has the empty name.
    pub(super) formats: BTreeMap<String, ResultFormats>,
    /// After an error in the extended protocol: everything up to Sync is passed over.
    pub(super) skipping: bool,
    /// The tag of a statement that ran but of which the transaction may end with the next message.
    pub(super) unsaid: Option<Tag>,
    /// The extended protocol is in use and the Sync that ends its implicit transaction is yet to come.
    pub(super) in_batch: bool,
    pub(super) requests: Requests,
}

impl<'a, S: AsyncRead + AsyncWrite + Unpin, B: Backend> Session<'a, S, B> {
    /// Wraps a connection and the session opened for it.
    pub(super) fn new(connection: &'a mut Connection<S>, backend: B) -> Session<'a, S, B> {
        let watcher = backend.watcher();
        connection.watch(watcher.clone());
        connection.set_keepalive(backend.keepalive());
        Session {
            connection,
            backend,
            watcher,
            formats: BTreeMap::new(),
            skipping: false,
            unsaid: None,
            in_batch: false,
            requests: Requests::default(),
        }
    }

    /// Serves until the connection is over; gives the reason (never [`Failure::Statement`]).
    pub(super) async fn serve(&mut self) -> Failure {
        loop {
            let failure = match self.take_messages().await {
                Err(Failure::Statement(error)) => {
                    self.skipping = true;
                    match self.fail(error).await {
                        Ok(()) => continue,
                        Err(failure) => failure,
                    }
                }
                Err(failure) => failure,
            };
            self.backend.close().await;
            return failure;
        }
    }

    /// The next message, when it is there and other connections have had their turn.
    async fn await_frame(&mut self) -> Result<Frame, Failure> {
        if !self.connection.has_frame() {
            self.say();
        }
        let idle = self.backend.transaction_status() == b'I' && !self.in_batch;
        if idle && let Some(inbox) = self.backend.inbox() {
            Box::pin(self.listen(&inbox)).await?;
        }
        let too_long = async {
            match self.backend.idle_limit() {
                None => pending().await,
                Some(IdleLimit { time, error }) => {
                    self.watcher.sleep(time).await;
                    Failure::Fatal(error)
                }
            }
        };
        let terminated = async { Failure::Fatal(self.watcher.terminated().await) };
        self.connection.next_frame(idle, &self.watcher, or(terminated, too_long)).await
    }

    /// Carries out messages until one fails.
    async fn take_messages(&mut self) -> Result<Infallible, Failure> {
        loop {
            let frame = match self.connection.ready_frame() {
                Some(frame) => frame,
                None => self.await_frame().await?,
            };
            if frame.tag != tag::SYNC {
                self.say();
            }
            if self.skipping && !matches!(frame.tag, tag::SYNC | tag::TERMINATE) {
                continue;
            }
            self.in_batch =
                matches!(frame.tag, tag::PARSE | tag::BIND | tag::DESCRIBE | tag::EXECUTE | tag::CLOSE | tag::FLUSH);
            match frame.tag {
                tag::QUERY => self.simple_query(&frame).await?,
                tag::PARSE => self.parse(&frame).await?,
                tag::BIND => self.bind(&frame).await?,
                tag::DESCRIBE => self.describe(&frame).await?,
                tag::EXECUTE => self.execute(&frame).await?,
                tag::CLOSE => self.close(&frame)?,
                tag::SYNC => self.sync(&frame).await?,
                tag::FLUSH => self.connection.flush().await?,
                tag::FUNCTION_CALL => Box::pin(self.function_call()).await?,
                tag::TERMINATE => return Err(Failure::Gone),
                // Rest of a COPY that failed: the client had not heard of it yet.
                _ => {}
            }
        }
    }

    /// Sends notifications as they arrive, until the client says something.
    async fn listen(&mut self, inbox: &Inbox) -> Result<(), Failure> {
        let watcher = self.watcher.clone();
        let limit = self.backend.idle_limit();
        let too_long = async {
            let Some(IdleLimit { time, error }) = limit else { return pending().await };
            watcher.sleep(time).await;
            Failure::Fatal(error)
        };
        let mut ended = pin!(or(async { Failure::Fatal(watcher.terminated().await) }, too_long));
        while self.connection.input.is_empty() {
            inbox.check().map_err(Failure::Fatal)?;
            self.put_notifications(inbox).await?;
            self.connection.flush().await?;
            let arrived = async {
                inbox.wait().await;
                Ok(())
            };
            or(self.connection.read(true, ended.as_mut()), arrived).await?;
        }
        Ok(())
    }

    /// Those that have arrived by now. They stay in the inbox, where they are charged, while the client does not read.
    async fn put_notifications(&mut self, inbox: &Inbox) -> Result<(), Failure> {
        for _ in 0..inbox.waiting() {
            let output = &mut self.connection.output;
            inbox.pop(|it| output.notification(it.sender, &it.channel, &it.payload));
            self.connection.make_room().await?;
        }
        Ok(())
    }

    /// Query: any number of statements; they are one transaction unless they say otherwise.
    async fn simple_query(&mut self, frame: &Frame) -> Result<(), Failure> {
        match self.run_script(frame).await {
            Ok(()) => {}
            Err(Failure::Statement(error)) => {
                self.fail(error).await?;
                self.end_batch().await.or_else(ended)?;
            }
            Err(failure) => return Err(failure),
        }
        self.ready().await
    }

    async fn run_script(&mut self, frame: &Frame) -> Result<(), Failure> {
        if self.backend.replication().is_some() && Box::pin(super::replication::run_command(self, frame)).await? {
            return Ok(());
        }
        let text = message::query(self.connection.input.body(frame)?)?;
        self.backend.close_statement(""); // as PostgreSQL does; it makes room
        let _memory = self.backend.admit(text).await?;
        let (mut script, statements) = self.backend.parse_script(text).await?;
        let mut last = Done::Empty;
        for position in 0..statements {
            if position > 0 {
                self.tell(std::mem::replace(&mut last, Done::Empty));
                self.connection.make_room().await?;
            }
            let Some(parsed) = self.backend.next_statement(&mut script).await? else { break };
            let started =
                self.connection.attend(&self.watcher, pin!(self.backend.start_simple(&parsed, statements))).await??;
            last = self.run(started, true, &ResultFormats::All(Format::Text), 0).await?;
        }
        self.end_batch().await?;
        self.tell(last);
        Ok(())
    }

    /// Runs what was started to its end, or to its limit of rows. `describe`: the client has not been told the columns.
    pub(super) async fn run(
        &mut self,
        started: Started,
        describe: bool,
        formats: &ResultFormats,
        rows_max: usize,
    ) -> Result<Done, Failure> {
        self.put_notices();
        self.connection.set_keepalive(self.backend.keepalive());
        match started {
            Started::Rows(fields) => {
                if describe {
                    self.connection.output.row_description(&fields, |column| formats.get(column));
                }
                self.send_rows(&fields, formats, rows_max).await
            }
            Started::Command(tag) => Ok(Done::Command(tag)),
            Started::Empty => Ok(Done::Empty),
            Started::CopyIn { format, columns } => Box::pin(self.copy_in(format, columns)).await,
            Started::CopyOut { format, columns } => Box::pin(self.copy_out(format, columns)).await,
        }
    }

    async fn send_rows(&mut self, fields: &[Field], formats: &ResultFormats, rows_max: usize) -> Result<Done, Failure> {
        let is_plain = fields.iter().all(|field| needs_no_style(field.data_type));
        let style = if is_plain { Style::default() } else { self.backend.style() };
        let columns = Columns { fields, formats, style: &style };
        loop {
            let ready = if rows_max == 0 { self.backend.try_fetch() } else { None };
            let fetched = match ready {
                Some(fetched) => fetched,
                None => self.connection.attend(&self.watcher, pin!(self.backend.fetch(rows_max))).await??,
            };
            self.put_notices();
            match fetched {
                Fetch::Batch(mut batch) => {
                    if !is_plain {
                        self.name_objects(&mut batch, fields, formats);
                    }
                    let mut row = 0;
                    while row < batch.rows {
                        row = write_rows(&mut self.connection.output, &batch, row, &columns)?;
                        if self.connection.output.is_full() {
                            self.connection.make_room().await?;
                        }
                    }
                }
                Fetch::Suspended => return Ok(Done::Suspended),
                Fetch::Complete(tag) => return Ok(Done::Command(tag)),
                Fetch::CopyData(_) => return Err(Error::internal("copy data where rows were announced").into()),
            }
        }
    }

    /// Types like regclass are numbers, but names where they are text.
    fn name_objects(&mut self, batch: &mut Batch, fields: &[Field], formats: &ResultFormats) {
        for (position, (column, field)) in batch.columns.iter_mut().zip(fields).enumerate() {
            if field.data_type.kind.is_object_name() && formats.get(position) == Format::Text {
                *column = self.backend.names_of(column, field.data_type);
            }
        }
    }

    /// FunctionCall: a message of its own, answered like a query.
    async fn function_call(&mut self) -> Result<(), Failure> {
        let error = Error::unsupported("the function call message").with_hint("Call the function with SELECT.");
        self.fail(error).await?;
        self.end_batch().await.or_else(ended)?;
        self.ready().await
    }

    /// Ends the implicit transaction.
    pub(super) async fn end_batch(&mut self) -> Result<(), Failure> {
        if !self.backend.try_end_batch() {
            self.connection.attend(&self.watcher, pin!(self.backend.end_batch())).await??;
        }
        self.put_notices();
        Ok(())
    }

    /// Tells the client and the session of an error.
    pub(super) async fn fail(&mut self, error: Error) -> Result<(), Failure> {
        self.unsaid = None;
        self.put_notices();
        // RAISE can give an error this state too.
        if error.state() == SqlState::TRANSACTION_TIMEOUT && poll_once(self.watcher.terminated()).await.is_some() {
            return Err(Failure::Fatal(error));
        }
        let error = self.backend.style().types.resolve_error(error);
        self.connection.output.error("ERROR", &error);
        self.connection.attend(&self.watcher, pin!(self.backend.fail(&error))).await
    }

    /// ReadyForQuery, with what must be told before it.
    pub(super) async fn ready(&mut self) -> Result<(), Failure> {
        self.put_notices();
        if self.backend.has_parameter_changes() {
            for (name, value) in self.backend.take_parameter_changes() {
                self.connection.output.parameter_status(&name, &value);
            }
        }
        let status = self.backend.transaction_status();
        if status == b'I' && !self.formats.is_empty() {
            self.formats.clear(); // portals end with their transaction
        }
        if let Some(inbox) = self.backend.inbox().filter(|_| status == b'I') {
            Box::pin(self.put_notifications(&inbox)).await?;
        }
        self.connection.set_keepalive(self.backend.keepalive());
        self.connection.output.ready_for_query(status);
        Ok(())
    }

    /// Says how a statement ended.
    pub(super) fn tell(&mut self, done: Done) {
        match done {
            Done::Command(tag) => self.connection.output.command_complete(&tag),
            Done::Empty => self.connection.output.empty_query(),
            Done::Suspended => self.connection.output.portal_suspended(),
        }
    }

    /// Says what was held back.
    #[inline]
    pub(super) fn say(&mut self) {
        if let Some(tag) = self.unsaid.take() {
            self.connection.output.command_complete(&tag);
        }
    }

    #[inline]
    pub(super) fn put_notices(&mut self) {
        if self.backend.has_notices() {
            self.write_notices();
        }
    }

    #[cold]
    fn write_notices(&mut self) {
        for notice in self.backend.take_notices() {
            self.connection.output.notice(&notice);
        }
    }
}

/// An error of ending a batch that failed already has nothing new to say; the end of the connection has.
fn ended(failure: Failure) -> Result<(), Failure> {
    match failure {
        Failure::Statement(error) => {
            tracing::debug!(%error, "ending a failed batch");
            Ok(())
        }
        failure => Err(failure),
    }
}
