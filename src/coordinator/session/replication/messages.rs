//! The CopyData messages of a replication stream, and the LSNs in their headers.
//!
//! A transaction has one position, its commit timestamp, but clients expect more of an LSN:
//!
//! - Some confirm a message's LSN plus 1, or plus its length. So all messages but Commit stay well below the position.
//! - Debezium resumes behind the last row that it has stored. So the rows of a transaction are numbered, alike whenever it is sent.
//! - `pg_recvlogical --endpos` stops at the first message beyond its end. So Begin is close to the position.

use crate::{
    base::{sqlstate::SqlState, time::Timestamp},
    coordinator::execution::views::slot_views::ROWS_BELOW,
    error::{Error, Result},
};

/// More than a client adds to the LSN of a Begin, a Commit or a keepalive when it confirms it.
pub const OVERSHOOT_MAX: u64 = 64;

pub fn begin_lsn(commit: Timestamp) -> u64 {
    commit.0.saturating_sub(OVERSHOOT_MAX)
}

/// The LSN of the change with this number in its transaction.
pub fn change_lsn(commit: Timestamp, number: u64) -> u64 {
    (commit.0.saturating_sub(ROWS_BELOW) + number).min(begin_lsn(commit))
}

/// Whole messages that the listener has not taken yet.
#[derive(Default)]
pub struct Messages {
    pub bytes: Vec<u8>,
    /// The time of sending, in microseconds since 2000.
    pub clock: i64,
}

impl Messages {
    /// XLogData around one message of `pgoutput`.
    pub fn data(&mut self, lsn: u64, body: impl FnOnce(&mut Vec<u8>)) -> Result<()> {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(b"d\0\0\0\0w");
        self.bytes.extend_from_slice([lsn.to_be_bytes(), lsn.to_be_bytes(), self.clock.to_be_bytes()].as_flattened());
        body(&mut self.bytes);
        let Ok(length) = i32::try_from(self.bytes.len() - start - 1) else {
            self.bytes.truncate(start);
            return Err(Error::new(
                SqlState::PROGRAM_LIMIT_EXCEEDED,
                "a changed row is longer than 2 GiB as a message",
            )
            .with_hint("Use the option binary."));
        };
        self.bytes[start + 1..start + 5].copy_from_slice(&length.to_be_bytes());
        Ok(())
    }

    pub fn keepalive(&mut self, position: Timestamp, wants_reply: bool) {
        self.bytes.extend_from_slice(b"d\0\0\0\x16k");
        self.bytes.extend_from_slice([position.0.to_be_bytes(), self.clock.to_be_bytes()].as_flattened());
        self.bytes.push(u8::from(wants_reply));
    }
}

/// A client's status update.
#[derive(Default)]
pub struct Status {
    pub flushed: Timestamp,
    pub wants_reply: bool,
}

impl Status {
    /// Reads the body of a CopyData message.
    pub fn read(body: &[u8]) -> Result<Status> {
        match body.split_first().map(|(kind, rest)| (*kind, rest.as_chunks::<8>())) {
            Some((b'r', (&[_written, flushed, _applied, _clock], &[reply, ..]))) => {
                Ok(Status { flushed: Timestamp(u64::from_be_bytes(flushed)), wants_reply: reply != 0 })
            }
            // Hot standby feedback only shows that the client is alive.
            Some((b'h', _)) => Ok(Status::default()),
            _ => Err(Error::new(SqlState::PROTOCOL_VIOLATION, "invalid standby message")
                .with_hint("A status update has the type 'r' and 34 bytes.")),
        }
    }
}
