//! Responses whose size the stored data decides. They are measured and charged before they are encoded.

use super::{budget::Reservation, request::Request, response::Response};
use crate::error::{Error, Result};
use serde::Serialize;
use std::io;

/// JSON takes at most six bytes for one, so data of this size needs no charge.
const SMALL_BYTES: usize = 8 << 10;
/// How often the data is read. A later read may find more than the reservation covers.
const READS_MAX: usize = 3;

/// The outcome of [`encode`].
pub(super) enum Encoded {
    Response(Response),
    /// The budget does not have so many bytes now.
    Refused(usize, Error),
}

/// Answers with what `read` encodes. While it waits for memory it holds no data, and reads it again afterwards.
pub(super) async fn respond(request: &Request, read: impl AsyncFn(Reservation) -> Result<Encoded>) -> Result<Response> {
    let (mut memory, mut reads) = (request.reservation(), 1);
    loop {
        match read(memory).await? {
            Encoded::Response(response) => return Ok(response),
            Encoded::Refused(_, error) if reads == READS_MAX => return Err(error),
            Encoded::Refused(bytes, _) => (memory, reads) = (Box::pin(request.reserve(bytes)).await?, reads + 1),
        }
    }
}

/// Encodes a body with about `data_bytes` of keys and values, if the reservation can grow to cover it.
pub(super) fn encode(body: &impl Serialize, data_bytes: usize, mut memory: Reservation) -> Result<Encoded> {
    if data_bytes <= SMALL_BYTES {
        return Response::json(body).map(Encoded::Response);
    }
    let mut length = Length(0);
    serde_json::to_writer(&mut length, body)
        .map_err(|cause| Error::internal("cannot encode a response").with_cause(cause))?;
    match memory.grow_to(length.0) {
        Ok(()) => Ok(Encoded::Response(Response::json(body)?.with_memory(memory))),
        Err(error) => Ok(Encoded::Refused(length.0, error)),
    }
}

struct Length(usize);

impl io::Write for Length {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0 += bytes.len();
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
