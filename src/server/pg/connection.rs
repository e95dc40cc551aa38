//! A connection's stream and buffers, and how the node tells connections to end.
//!
//! Invariants: what is buffered for the client goes out before the connection waits for the client; a connection that
//! waits can be woken to end; while the session works, the client's stream is watched, and work for a client that is gone
//! is given up.
//!
//! Absent: any meaning of what is read. That is [`super::handshake`] and [`super::session`].

use super::{
    backend::Watcher,
    input::{Budget, Frame, Input},
    message::tag,
    output::Output,
};
use crate::{
    base::sqlstate::SqlState,
    env::{Keepalive, KeepaliveControl},
    error::Error,
};
use futures_lite::{
    AsyncRead, AsyncWrite,
    future::{or, pending, poll_fn, poll_once, yield_now},
};
use std::{
    cell::{Cell, RefCell},
    future::Future,
    io,
    pin::{Pin, pin},
    rc::{Rc, Weak},
    task::{Context, Poll, Waker},
    time::Duration,
};

/// Messages handled in a row before other connections of the core get their turn: about 40 prepared statements.
const MESSAGES_PER_TURN: u32 = 128;
/// What a message with statements or rows to parse counts as.
const HEAVY_MESSAGE: u32 = 8;
/// How long a statement may go on for a client that has ended its half of the connection. A client that is gone cannot be
/// told from one that only has nothing more to say and waits for the answers (a script piped into `nc`).
const HALF_CLOSED_TIME_MAX: Duration = Duration::from_secs(1);
/// How long the answers of a transaction block wait for a later statement of their pipeline. That covers a call to another core or
/// node, and saves a write and a wake-up of the client.
const HOLD_TIME: Duration = Duration::from_millis(5);
/// How long a long message waits for memory that others have.
const ROOM_WAIT_MAX: Duration = Duration::from_secs(10);
/// How long a client may send nothing in the middle of a long message, of which it holds the memory.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// Sessions of superusers that a full core still admits: `superuser_reserved_connections`.
const RESERVED_SESSIONS: usize = 3;

/// Why something did not go on.
#[derive(Debug)]
pub enum Failure {
    /// A statement failed; the session lives.
    Statement(Error),
    /// The connection cannot go on; the client is told why.
    Fatal(Error),
    /// The client is gone, or has said good-bye.
    Gone,
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error.state() {
            SqlState::ADMIN_SHUTDOWN | SqlState::CRASH_SHUTDOWN => Failure::Fatal(error),
            _ if error.has_lost_leader() => Failure::Statement(run_again(error)),
            _ => Failure::Statement(error),
        }
    }
}

/// A partition's leader was lost on the way. Drivers take the states that say so for the end of this connection, which is
/// well; what is true for the client is that its transaction has no effect and may be run again. (Where a commit was under
/// way, the error is another one.)
fn run_again(error: Error) -> Error {
    let told = Error::new(SqlState::SERIALIZATION_FAILURE, "a part of the cluster was lost while the statement ran");
    told.with_detail(error.message().to_owned()).with_hint("Run the transaction again.").with_cause(error)
}

impl From<io::Error> for Failure {
    fn from(_: io::Error) -> Failure {
        Failure::Gone
    }
}

/// How far a node is with stopping.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stopping {
    No,
    /// Connections outside a transaction end when they next turn to their client.
    Idle,
    /// Every connection ends when it next turns to its client.
    All,
}

/// What all connections of a core share.
pub struct Shared {
    stopping: Cell<Stopping>,
    budget: Rc<Budget>,
    sessions: Cell<usize>,
    sessions_max: usize,
    waiting: RefCell<Vec<Weak<Slot>>>,
}

/// Where a connection that waits leaves its waker.
#[derive(Default)]
struct Slot(RefCell<Option<Waker>>);

impl Shared {
    /// `sessions_max` logged-in sessions, `message_bytes_max` bytes of large messages being received, statements of up to
    /// `text_bytes_max` bytes.
    pub fn new(sessions_max: usize, message_bytes_max: usize, text_bytes_max: usize) -> Rc<Shared> {
        Rc::new(Shared {
            stopping: Cell::new(Stopping::No),
            budget: Rc::new(Budget::new(message_bytes_max, text_bytes_max)),
            sessions: Cell::new(0),
            sessions_max,
            waiting: RefCell::new(Vec::new()),
        })
    }

    /// Tells all connections.
    pub fn stop(&self, stopping: Stopping) {
        self.stopping.set(stopping);
        let slots = std::mem::take(&mut *self.waiting.borrow_mut());
        for slot in slots.iter().filter_map(Weak::upgrade) {
            if let Some(waker) = slot.0.borrow_mut().take() {
                waker.wake();
            }
        }
        self.waiting.borrow_mut().extend(slots.into_iter().filter(|slot| slot.strong_count() > 0));
    }

    /// Whether a connection that turns to its client is to end instead.
    fn is_over(&self, idle: bool) -> bool {
        self.stopping.get() >= if idle { Stopping::Idle } else { Stopping::All }
    }

    /// Logged-in sessions.
    pub fn sessions(&self) -> usize {
        self.sessions.get()
    }

    /// What connections hold in large messages.
    #[cfg(test)]
    pub fn budget(&self) -> &Budget {
        &self.budget
    }

    /// Lets one more session in; 53300 when there are enough.
    pub fn admit(self: &Rc<Shared>, may_use_reserve: bool) -> Result<Admission, Error> {
        if self.sessions.get() >= self.sessions_max + if may_use_reserve { RESERVED_SESSIONS } else { 0 } {
            return Err(Error::new(SqlState::TOO_MANY_CONNECTIONS, "sorry, too many clients already")
                .with_detail(format!("This core serves {} sessions at most.", self.sessions_max))
                .with_hint("Close connections that are not used, or put a connection pool in front."));
        }
        self.sessions.set(self.sessions.get() + 1);
        Ok(Admission(self.clone()))
    }

    fn register(&self) -> Rc<Slot> {
        let slot = Rc::new(Slot::default());
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() == waiting.capacity() {
            waiting.retain(|slot| slot.strong_count() > 0);
        }
        waiting.push(Rc::downgrade(&slot));
        slot
    }
}

/// A session's place among those that are let in; given back when dropped, however the session ends.
pub struct Admission(Rc<Shared>);

impl Drop for Admission {
    fn drop(&mut self) {
        self.0.sessions.set(self.0.sessions.get() - 1);
    }
}

/// A stream with its buffers.
pub struct Connection<S> {
    pub stream: S,
    pub input: Input,
    pub output: Output,
    pub shared: Rc<Shared>,
    slot: Rc<Slot>,
    /// Messages handled since this task last gave way.
    turn: u32,
    /// Once the client has ended its half: until when the statement that runs may go on.
    grace: Option<Pin<Box<dyn Future<Output = ()>>>>,
    keepalive: KeepaliveControl,
    /// Resolves when the session is terminated, which must not wait for a client that does not read.
    termination: Option<Pin<Box<dyn Future<Output = Error>>>>,
}

impl<S: AsyncRead + AsyncWrite + Unpin> Connection<S> {
    /// A fresh connection.
    pub fn new(stream: S, keepalive: KeepaliveControl, shared: Rc<Shared>) -> Connection<S> {
        let (input, slot) = (Input::new(shared.budget.clone()), shared.register());
        Connection {
            stream,
            input,
            output: Output::default(),
            shared,
            slot,
            turn: 0,
            grace: None,
            keepalive,
            termination: None,
        }
    }

    /// From now on, the termination of this session ends a wait for the client to read.
    pub fn watch<W: Watcher + 'static>(&mut self, watcher: W) {
        self.termination = Some(Box::pin(async move { watcher.terminated().await }));
    }

    /// Gives the socket these TCP timers.
    #[inline]
    pub fn set_keepalive(&mut self, keepalive: Keepalive) {
        if let Err(error) = self.keepalive.set(keepalive) {
            tracing::warn!(%error, "cannot apply the tcp_* settings of a session");
        }
    }

    /// Sends what is buffered.
    pub async fn flush(&mut self) -> Result<(), Failure> {
        poll_fn(|context| {
            let poll = self.output.poll_flush(&mut self.stream, context);
            if poll.is_pending()
                && let Some(Poll::Ready(error)) = self.termination.as_mut().map(|it| it.as_mut().poll(context))
            {
                self.termination = None;
                return Poll::Ready(Err(Failure::Fatal(error)));
            }
            poll.map_err(Failure::from)
        })
        .await
    }

    /// Sends what is buffered if it is much. A client that takes its answers as fast as they are written must not keep the
    /// core for itself.
    pub async fn make_room(&mut self) -> Result<(), Failure> {
        if self.output.is_full() {
            self.flush().await?;
            yield_now().await;
        }
        Ok(())
    }

    /// The next message, if [`Connection::next_frame`] would have nothing else to do.
    #[inline]
    pub fn ready_frame(&mut self) -> Option<Frame> {
        if self.turn >= MESSAGES_PER_TURN || self.grace.is_some() || self.output.is_full() || self.shared.is_over(true)
        {
            return None;
        }
        self.input.take_whole().inspect(|frame| self.turn += weight_of(frame))
    }

    /// Takes the messages of a statement that was answered without its frames.
    #[inline]
    pub fn skip_statement(&mut self, bytes: usize) {
        self.input.skip(bytes);
        // Bind and Execute.
        self.turn += 2;
    }

    /// The next message, sending what is buffered before waiting for it. `idle`: this is a good moment to end.
    /// `interrupted` ends the wait.
    pub async fn next_frame<W: Watcher>(
        &mut self,
        idle: bool,
        watcher: &W,
        interrupted: impl Future<Output = Failure>,
    ) -> Result<Frame, Failure> {
        self.grace = None;
        // The Sync behind a statement is still taken: only then its client hears that it was committed.
        if self.shared.is_over(idle) && self.input.next_tag() != Some(tag::SYNC) {
            return Err(Failure::Fatal(stopped()));
        }
        let mut interrupted = pin!(interrupted);
        loop {
            if let Some(frame) = self.input.take_frame().map_err(Failure::Fatal)? {
                // Short messages may ask for long answers.
                self.make_room().await?;
                self.give_way(&frame).await;
                return Ok(frame);
            }
            self.flush().await?;
            if self.input.is_empty() {
                self.read(idle, interrupted.as_mut()).await?;
                continue;
            }
            self.await_room(watcher).await?;
            let holds_memory = self.input.holds_memory();
            let budget = self.shared.budget.clone();
            let silent = pin!(async {
                if !holds_memory {
                    return pending().await;
                }
                loop {
                    watcher.sleep(SILENCE_MAX).await;
                    // Else it does no harm, and some have a reason: COPY from a slow source.
                    if budget.is_tight() {
                        return Failure::Fatal(fell_silent());
                    }
                }
            });
            self.read(false, or(interrupted.as_mut(), silent)).await?;
        }
    }

    /// A long message that has begun is read on when there is memory for all of it. If that takes too long it is refused.
    async fn await_room<W: Watcher>(&mut self, watcher: &W) -> Result<(), Failure> {
        if self.input.reserve().map_err(Failure::Fatal)? {
            return Ok(());
        }
        let budget = self.shared.budget.clone();
        let reserved = async {
            while !self.input.reserve().map_err(Failure::Fatal)? {
                budget.freed().await;
            }
            Ok::<bool, Failure>(true)
        };
        let late = async {
            watcher.sleep(ROOM_WAIT_MAX).await;
            Ok(false)
        };
        if !or(reserved, late).await? {
            self.input.refuse(budget.used_up());
        }
        Ok(())
    }

    /// Whether the next message can be had without waiting.
    pub fn has_frame(&self) -> bool {
        self.input.next_tag().is_some()
    }

    /// A client that sends without end must not keep the core for itself.
    async fn give_way(&mut self, frame: &Frame) {
        self.turn += weight_of(frame);
        if self.turn >= MESSAGES_PER_TURN {
            self.turn = 0;
            yield_now().await;
        }
    }

    /// Waits for bytes. Ends when the client is gone, the node stops, or `interrupted` says so.
    pub async fn read(
        &mut self,
        idle: bool,
        mut interrupted: impl Future<Output = Failure> + Unpin,
    ) -> Result<(), Failure> {
        let (stream, shared, slot) = (&mut self.stream, &self.shared, &self.slot);
        let space = self.input.space();
        let count = poll_fn(|context| {
            if shared.is_over(idle) {
                return Poll::Ready(Err(Failure::Fatal(stopped())));
            }
            let poll = Pin::new(&mut *stream).poll_read(context, space);
            if poll.is_pending() {
                if let Poll::Ready(failure) = Pin::new(&mut interrupted).poll(context) {
                    return Poll::Ready(Err(failure));
                }
                let mut known = slot.0.borrow_mut();
                if !known.as_ref().is_some_and(|known| known.will_wake(context.waker())) {
                    *known = Some(context.waker().clone());
                }
            }
            poll.map_err(Failure::from)
        })
        .await?;
        if count == 0 {
            return Err(Failure::Gone);
        }
        self.turn = 0;
        self.input.filled(count);
        Ok(())
    }

    /// Sends and receives at once, until bytes have arrived or buffered output is all sent. The future may be dropped at any time.
    /// It fails as soon as the node begins to stop.
    pub async fn exchange(&mut self) -> Result<(), Failure> {
        poll_fn(|context| {
            let received = pin!(self.read(true, pending())).poll(context)?;
            if self.output.is_empty() {
                return received.map(Ok);
            }
            let sent = self.output.poll_flush(&mut self.stream, context).map_err(Failure::from);
            // What has arrived must be handled first. A broken socket fails again.
            if received.is_ready() { Poll::Ready(Ok(())) } else { sent }
        })
        .await
    }

    /// Lets the session work. When that takes a while, a whole answer that is buffered is sent meanwhile (the answer of a
    /// pipelined statement thus waits at most [`HOLD_TIME`] for the next one, and still costs no write of its own when that is
    /// quick), and the client is watched: when it is gone the work is given up. Nothing of an earlier message may be
    /// needed any more. The work stays where its caller has it: it may have room for a whole statement, and is begun several
    /// times for each.
    pub async fn attend<T, W: Watcher + 'static>(
        &mut self,
        watcher: &W,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> Result<T, Failure> {
        self.input.trim();
        watcher.set_polling(true);
        if let Some(done) = poll_once(work.as_mut()).await {
            watcher.set_polling(false);
            return Ok(done);
        }
        let (mut gone, mut was_just_polled) = (false, true);
        let mut held = self.output.hold().then(|| Box::pin(watcher.sleep(HOLD_TIME)));
        let done = poll_fn(|context| {
            if held.take_if(|timer| timer.as_mut().poll(context).is_ready()).is_some() {
                self.output.hurry();
            }
            // First the client: what it makes of the watcher is for the work to see.
            let has_news = gone
                || self.poll_client(watcher, context).unwrap_or_else(|_| {
                    gone = true;
                    watcher.give_up();
                    true
                });
            // A poll of a waiting statement passes through all of its layers.
            if std::mem::take(&mut was_just_polled) && !has_news {
                return Poll::Pending;
            }
            work.as_mut().poll(context)
        })
        .await;
        watcher.set_polling(false);
        if gone {
            return Err(Failure::Gone);
        }
        if self.output.is_urgent() {
            self.flush().await?;
        }
        Ok(done)
    }

    /// Sends what the client waits for, takes what it sends into the room that is there, and fails when it is gone.
    /// Returns whether it has taken notices.
    fn poll_client<W: Watcher + 'static>(&mut self, watcher: &W, context: &mut Context<'_>) -> io::Result<bool> {
        let mut took_notices = false;
        // Notices stay with the session while the client does not read, which pauses their statement.
        while !self.output.is_urgent() || self.output.poll_flush(&mut self.stream, context)?.is_ready() {
            let notices = watcher.take_due_notices();
            if notices.is_empty() {
                break;
            }
            notices.iter().for_each(|notice| self.output.early_notice(notice));
            took_notices = true;
        }
        while self.grace.is_none() {
            let spare = self.input.spare();
            if spare.is_empty() {
                break; // it sends ahead of what it is owed: then it is there
            }
            match Pin::new(&mut self.stream).poll_read(context, spare) {
                Poll::Pending => break,
                Poll::Ready(Ok(0)) => {
                    let watcher = watcher.clone();
                    self.grace = Some(Box::pin(async move { watcher.sleep(HALF_CLOSED_TIME_MAX).await }));
                }
                Poll::Ready(Ok(count)) => self.input.filled(count),
                Poll::Ready(Err(error)) => return Err(error),
            }
        }
        let over = self.grace.as_mut().is_some_and(|grace| grace.as_mut().poll(context).is_ready());
        if over { Err(io::ErrorKind::TimedOut.into()) } else { Ok(took_notices) }
    }
}

/// How much of a turn a message uses.
#[inline]
fn weight_of(frame: &Frame) -> u32 {
    if matches!(frame.tag, tag::QUERY | tag::PARSE | tag::COPY_DATA) { HEAVY_MESSAGE } else { 1 }
}

/// What a client is told that stops in the middle of a long message.
fn fell_silent() -> Error {
    let message = "terminating connection because the rest of a long message does not come";
    Error::new(SqlState::CONNECTION_FAILURE, message)
        .with_detail("Others wait for the memory that it takes.")
        .with_hint("Send smaller messages, or look after the network.")
}

/// What a session is told when the node stops.
pub fn stopped() -> Error {
    Error::new(SqlState::ADMIN_SHUTDOWN, "terminating connection due to administrator command")
        .with_hint("The node is stopping. Connect again when it is back.")
}
