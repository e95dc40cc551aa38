//! Replication commands, and the CopyBoth exchange of START_REPLICATION.
//!
//! Invariants: status updates are read also while the client does not take what is sent; no further changes are encoded until it
//! does; the slot is released before the client hears that the stream has ended.

use super::{
    backend::{Backend, Tag},
    connection::{Connection, Failure},
    extended::TEXT,
    input::Frame,
    message::{self, tag, violation},
    session::{Done, Session},
};
use crate::coordinator::{ReplicationReply, ReplicationSender};
use futures_lite::{
    AsyncRead, AsyncWrite,
    future::{or, poll_once, yield_now},
};
use std::pin::pin;

/// The most of an unfinished message that is buffered during a stream. A status update has 39 bytes.
const UNFINISHED_BYTES_MAX: usize = 1024;

/// Runs the Query of a replication connection. False if it is SQL, which the caller then runs.
pub(super) async fn run_command<S: AsyncRead + AsyncWrite + Unpin, B: Backend>(
    session: &mut Session<'_, S, B>,
    frame: &Frame,
) -> Result<bool, Failure> {
    let text = message::query(session.connection.input.body(frame)?)?;
    let Some(command) = session.backend.replication().and_then(|it| it.start(text)) else { return Ok(false) };
    let reply = session.connection.attend(&session.watcher, pin!(command)).await??;
    let done = match reply {
        ReplicationReply::Result(started) => session.run(started, true, &TEXT, 0).await?,
        ReplicationReply::Stream(mut sender) => {
            session.connection.output.copy_both_response();
            session.put_notices();
            let streamed = stream(session.connection, &mut sender).await;
            let closed = sender.close().await;
            streamed?;
            closed?;
            // Subscribers expect a tag for the copy, and another for the command.
            session.connection.output.copy_done();
            session.tell(Done::Command(Tag::counted("COPY", 0)));
            session.backend.replication().map_or(Done::Empty, |it| Done::Command(it.end_stream()))
        }
    };
    session.end_batch().await?;
    session.tell(done);
    Ok(true)
}

/// Returns when the client sends CopyDone.
async fn stream<S: AsyncRead + AsyncWrite + Unpin>(
    connection: &mut Connection<S>,
    sender: &mut ReplicationSender,
) -> Result<(), Failure> {
    let mut exchanged = Ok(());
    // A client that leaves may have sent a last confirmation, so its messages come before its failure.
    while !take_messages(connection, sender)? {
        exchanged?;
        sender.check_client().map_err(Failure::Fatal)?;
        let has_room = connection.output.is_empty();
        let encoded = async { sender.messages(has_room).await.map_err(Failure::from) };
        let messages = or(encoded, async { connection.exchange().await.map(|()| Vec::new()) }).await?;
        if !messages.is_empty() {
            *connection.output.bytes_mut() = messages;
        }
        yield_now().await;
        // While a backlog lasts, the sender is always ready first.
        exchanged = poll_once(connection.exchange()).await.unwrap_or(Ok(()));
    }
    Ok(())
}

/// Hands the buffered status updates to the sender. True at CopyDone.
fn take_messages<S>(connection: &mut Connection<S>, sender: &mut ReplicationSender) -> Result<bool, Failure> {
    let input = &mut connection.input;
    while let Some(frame) = input.take_frame().map_err(Failure::Fatal)? {
        match frame.tag {
            tag::COPY_DATA => sender.receive(input.body(&frame)?).map_err(Failure::Fatal)?,
            tag::COPY_DONE => return Ok(true),
            tag::TERMINATE => return Err(Failure::Gone),
            tag::FLUSH | tag::SYNC => {}
            tag => return Err(unexpected(format!("invalid standby message type \"{}\"", char::from(tag)))),
        }
    }
    if input.unread().len() > UNFINISHED_BYTES_MAX {
        return Err(unexpected("a standby message is too long".into()));
    }
    Ok(false)
}

fn unexpected(message: String) -> Failure {
    Failure::Fatal(violation(message).with_hint("During a stream, send only status updates, and CopyDone to end it."))
}
