//! What a transaction does to one key.

use super::{limits, sqlstate::SqlState};
use crate::error::{Error, Result};

/// Refuses a row or value that is too long to be stored (54000). `bytes_max` is [`limits::ROW_BYTES_MAX`], or less on a node
/// with little memory.
#[inline]
pub fn check_row_bytes(bytes: usize, bytes_max: usize) -> Result<()> {
    if bytes <= bytes_max {
        return Ok(());
    }
    let hint = match bytes <= limits::ROW_BYTES_MAX {
        true => "Split the value over several rows, or give the node more memory (--memory).",
        false => "Split the value over several rows.",
    };
    let message = format!("row is too big: size {bytes}, maximum size {bytes_max}");
    Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message).with_hint(hint))
}

/// Refuses a key that is too long to be stored (54000).
#[inline]
pub fn check_key_bytes(bytes: usize, bytes_max: usize) -> Result<()> {
    if bytes <= bytes_max { Ok(()) } else { Err(key_too_long(bytes, bytes_max)) }
}

#[cold]
fn key_too_long(bytes: usize, bytes_max: usize) -> Error {
    Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, format!("key has {bytes} bytes"))
        .with_detail(format!("The maximum is {bytes_max} bytes."))
        .with_hint("Use a shorter key, or a hash of the value.")
}

/// One change of one user key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Write {
    /// The user key: see [`super::key`].
    pub key: Vec<u8>,
    pub kind: WriteKind,
}

/// The kinds of change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WriteKind {
    /// Writes the value, whatever was there.
    Put(Vec<u8>),
    /// Writes the value where no live version may exist; otherwise a unique violation (23505).
    Insert(Vec<u8>),
    /// Leaves a tombstone.
    Delete,
    /// Changes nothing, but locks the key until the transaction has ended. Like a write, it fails if the key has changed since the
    /// snapshot. The key need not have a value.
    Lock,
}

impl Write {
    /// The value that is written; `None` for a delete and for a lock.
    pub fn value(&self) -> Option<&[u8]> {
        match &self.kind {
            WriteKind::Put(value) | WriteKind::Insert(value) => Some(value),
            WriteKind::Delete | WriteKind::Lock => None,
        }
    }
}
