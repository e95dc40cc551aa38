//! The streams of a connection: a writer and a reader for each class.
//!
//! A writer takes all that waits in its outbox and hands it over in one piece; a reader cuts what arrives into frames and
//! gives them to its side of the connection. Readers never wait for anything but bytes and the next turn: what they give on is
//! bounded by credit, so no class and no slow handler holds up another.

use super::{Code, code, explain};
use crate::{
    env::{Env, Stage, TaskClass},
    transport::{
        Class, Local,
        carrier::Conversation,
        failure,
        frame::{Body, Decoder, Violation},
        metrics::Metrics,
        outbox::Writer,
    },
};
use bytes::Bytes;
use quinn::{RecvStream, SendStream};
use std::{cell::Cell, rc::Rc, time::Duration};

/// Pieces taken from a stream by one call.
const PIECES: usize = 32;
/// Frames that a stream gives on in one turn. What they lead to is sent before more are taken, so that the peer works on that
/// meanwhile: else all that is under way moves as one batch, and each side waits while the other works.
const FRAMES_PER_TURN_MAX: usize = 128;
/// How long the last frames may take to be acknowledged.
const FLUSH_TIME: Duration = Duration::from_secs(1);

/// A stream of which the first frame was read.
pub(super) struct FirstStream {
    pub send: SendStream,
    pub receive: RecvStream,
    pub decoder: Decoder,
}

/// What the streams of a connection have in common.
pub(super) struct Streams {
    env: Env,
    connection: quinn::Connection,
    pub conversation: Conversation,
    metrics: Rc<Metrics>,
    time: Duration,
    /// Readers that have not ended.
    readers: Cell<usize>,
}

/// Reads until a frame is there. The body is `None` for a kind that this version does not know.
pub(super) async fn read_frame(receive: &mut RecvStream, decoder: &mut Decoder) -> Result<Option<Body>, String> {
    loop {
        if let Some(frame) = decoder.next().map_err(|violation| violation.0)? {
            return Ok(frame);
        }
        match receive.read_chunk(usize::MAX, true).await {
            Ok(Some(chunk)) => decoder.take(chunk.bytes),
            Ok(None) => return Err("the stream ended before its first frame".into()),
            Err(error) => return Err(error.to_string()),
        }
    }
}

impl Streams {
    pub fn new(
        local: &Local,
        connection: quinn::Connection,
        conversation: Conversation,
        metrics: Rc<Metrics>,
    ) -> Rc<Streams> {
        let (env, time) = (local.env.clone(), local.options.connect_timeout);
        Rc::new(Streams { env, connection, conversation, metrics, time, readers: Cell::new(0) })
    }

    /// Begins to write and read.
    pub fn start(self: &Rc<Streams>, class: Class, stream: FirstStream) {
        let FirstStream { send, receive, decoder } = stream;
        // Fails only when the stream has ended, which writing will tell.
        let _ = send.set_priority(class.priority());
        let writer = self.conversation.out().writer();
        self.readers.set(self.readers.get() + 1);
        self.env.spawn(TaskClass::Replication, self.clone().write(class, send, writer)).detach();
        self.env.spawn(TaskClass::Replication, self.clone().read(class, receive, decoder)).detach();
    }

    /// Takes in the streams of the other classes.
    pub async fn accept_others(self: Rc<Streams>) {
        let mut open = [false; Class::ALL.len()];
        open[Class::Control.index()] = true;
        while !open.iter().all(|open| *open) {
            let Ok((send, mut receive)) = self.connection.accept_bi().await else { return };
            let mut decoder = Decoder::default();
            let first = self.env.timeout(self.time, read_frame(&mut receive, &mut decoder)).await;
            let class = match first {
                Some(Ok(Some(Body::Open(open)))) => Class::from_wire(open.class),
                _ => None,
            };
            match class.filter(|class| !open[class.index()]) {
                Some(class) => {
                    open[class.index()] = true;
                    self.start(class, FirstStream { send, receive, decoder });
                }
                None => return self.broken(&Violation("a stream that begins wrongly".into())),
            }
        }
    }

    async fn write(self: Rc<Streams>, class: Class, mut send: SendStream, _writer: Writer) {
        let out = self.conversation.out();
        while let Some(batch) = out.take(&self.env, class).await {
            self.metrics.sent_bytes.add(batch.len() as u64);
            if send.write_all_chunks(&mut [batch]).await.is_err() {
                // The readers will notice, when they have taken what still came.
                return self.close("a stream was stopped");
            }
        }
        if !out.is_closed() && send.finish().is_ok() {
            self.env.timeout(FLUSH_TIME, send.stopped()).await;
        }
    }

    async fn read(self: Rc<Streams>, class: Class, mut receive: RecvStream, mut decoder: Decoder) {
        let mut pieces = [const { Bytes::new() }; PIECES];
        let (mut turn, mut left) = (self.env.turn(), FRAMES_PER_TURN_MAX);
        loop {
            if std::mem::replace(&mut turn, self.env.turn()) != turn {
                left = FRAMES_PER_TURN_MAX;
            }
            if let Err(violation) = self.take_frames(class, &mut decoder, &mut left) {
                return self.broken(&violation);
            }
            if left == 0 {
                self.env.after_turn(Stage::Next).await;
                left = FRAMES_PER_TURN_MAX;
                continue;
            }
            self.env.yield_if_needed().await;
            match receive.read_chunks(&mut pieces).await {
                Ok(Some(count)) => {
                    for piece in &mut pieces[..count] {
                        self.metrics.received_bytes.add(piece.len() as u64);
                        decoder.take(std::mem::take(piece));
                    }
                }
                Ok(None) => return self.reader_ended("the peer has said all it had to say"),
                Err(error) => {
                    self.close("a stream was reset");
                    return self.reader_ended(error);
                }
            }
        }
    }

    fn take_frames(&self, class: Class, decoder: &mut Decoder, left: &mut usize) -> Result<(), Violation> {
        while *left > 0
            && let Some(body) = decoder.next()?
        {
            *left -= 1;
            self.conversation.receive(class, body, &self.metrics)?;
        }
        Ok(())
    }

    /// With the last reader the connection ends: what came on one stream may answer what was asked before another ended.
    fn reader_ended(&self, why: impl std::fmt::Display) {
        self.readers.set(self.readers.get() - 1);
        if self.readers.get() == 0 {
            // The end of the connection says more than the end of a stream.
            let why = self.connection.close_reason().map_or_else(|| why.to_string(), |end| explain(&end));
            self.conversation.close(&failure::lost(self.conversation.peer(), why));
        }
    }

    /// Closes the connection for a fault of the peer, unless it has ended: quinn would replace the reason of that end.
    fn close(&self, fault: &str) {
        if self.connection.close_reason().is_none() {
            self.connection.close(code(Code::Protocol), fault.as_bytes());
        }
    }

    fn broken(&self, violation: &Violation) {
        self.metrics.violations.increment();
        tracing::warn!(node = %self.conversation.peer(), "closed a connection: the peer sent {}", violation.0);
        self.close(&violation.0);
        self.conversation.close(&failure::lost(self.conversation.peer(), &violation.0));
    }
}
