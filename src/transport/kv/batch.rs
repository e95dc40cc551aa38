//! The items of a batch, and its bounds in both directions.

use super::{BatchItem, BatchRequest, BatchResults, Call, ItemResult, Outcome, Request, Response};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use bytes::Bytes;
use prost::Message;

/// The most items. A core reads that many cached keys without giving other tasks a turn.
pub const ITEMS_MAX: usize = 128;
/// The most bytes of encoded items.
pub const REQUEST_BYTES_MAX: usize = 256 << 10;
/// The most bytes of values in a response.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Collects the items of one request.
#[derive(Default)]
pub struct Packer {
    encoded: Vec<u8>,
    count: usize,
}

impl Packer {
    /// Adds an item; false if the batch has no room for it.
    pub fn push(&mut self, item: &BatchItem) -> bool {
        let before = self.encoded.len();
        if self.count < ITEMS_MAX
            && item.encode_length_delimited(&mut self.encoded).is_ok()
            && self.encoded.len() <= REQUEST_BYTES_MAX
        {
            self.count += 1;
            return true;
        }
        self.encoded.truncate(before);
        false
    }

    /// A `WriteBatch` or a `GetBatch` of the items.
    pub fn into_call(self, is_write: bool) -> Call {
        let batch = BatchRequest { items: self.encoded.into() };
        if is_write { Call::WriteBatch(batch) } else { Call::GetBatch(batch) }
    }
}

/// The items of a request, or `None` if it is no batch. Fails with 54000 beyond the bounds, and with 22023 for fields that a batch
/// does not take.
pub fn unpack(request: &Request) -> Result<Option<Vec<BatchItem>>> {
    let Some(Call::GetBatch(batch) | Call::WriteBatch(batch)) = &request.call else { return Ok(None) };
    let invalid = |message: &str, hint: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint);
    if has_options(request) {
        return Err(invalid("a batch takes no tx_id and no quorums", "Send each operation as a call of its own."));
    }
    let (mut rest, mut items) = (batch.items.clone(), Vec::new());
    while !rest.is_empty() {
        if items.len() == ITEMS_MAX || rest.len() > REQUEST_BYTES_MAX {
            return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the batch is too large")
                .with_hint(format!("Send at most {ITEMS_MAX} items and {REQUEST_BYTES_MAX} bytes.")));
        }
        items.push(BatchItem::decode_length_delimited(&mut rest).map_err(|cause| {
            Error::new(SqlState::PROTOCOL_VIOLATION, format!("an item of the batch cannot be decoded: {cause}"))
                .with_hint("Put each BatchItem behind its length.")
        })?);
    }
    if items.is_empty() {
        return Err(invalid("the batch has no items", "Send at least one."));
    }
    if !request.is_write() && items.iter().any(|item| item.value.is_some()) {
        return Err(invalid("an item of a GetBatch has a value", "Send writes in a WriteBatch."));
    }
    Ok(Some(items))
}

/// Whether a request has a field that only single calls take.
pub fn has_options(request: &Request) -> bool {
    let Request { tx_id, write_quorum, read_quorum, sloppy, .. } = request;
    !(tx_id.is_empty() && write_quorum.is_empty() && read_quorum.is_empty() && sloppy.is_none())
}

/// The body of the response to a batch.
pub fn encode_results(results: Vec<ItemResult>, map_version: u64) -> Bytes {
    let result = Some(Outcome::Batch(BatchResults { results }));
    Response { session: String::new(), map_version, result }.encode_to_vec().into()
}

/// The answer for a namespace whose operations need calls of their own. An older server answers every batch with this SQLSTATE.
pub fn not_supported() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "the namespace takes no such batches")
        .with_hint("Send each operation as a call of its own.")
}
