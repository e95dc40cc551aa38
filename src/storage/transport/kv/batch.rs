//! The items of a batch, and its bounds in both directions.

use super::{BatchItem, BatchRequest, BatchResults, Call, ItemResult, Key, Outcome, Request, Response};
use crate::{
    base::sqlstate::SqlState,
    error::{Error, Result},
};
use bytes::Bytes;
use prost::{
    Message,
    encoding::{WireType, encode_key, encode_varint, key_len},
};

/// The most items. A core reads that many cached keys without giving other tasks a turn.
pub const ITEMS_MAX: usize = 128;
/// The most bytes of encoded items.
pub const REQUEST_BYTES_MAX: usize = 256 << 10;
/// The most bytes of values in a response.
pub const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The room that is made in advance for encoded items.
const USUAL_REQUEST_BYTES: usize = 1024;

/// Collects the items of one request.
#[derive(Default)]
pub struct Packer {
    encoded: Vec<u8>,
    count: usize,
}

impl Packer {
    /// Adds an item; false if the batch has no room for it.
    pub fn push(&mut self, key: &Key, value: Option<&Bytes>) -> bool {
        self.push_parts([&key.partition_key, &key.clustering_key], value.map(|value| &value[..]))
    }

    /// The same with a partition key and a clustering key.
    pub fn push_parts(&mut self, key: [&[u8]; 2], value: Option<&[u8]>) -> bool {
        // The fields of a `BatchItem`. To make one would copy them.
        let [partition, clustering] = key.map(|key| (!key.is_empty()).then_some(key));
        let fields =
            || [(1, partition), (2, clustering), (3, value)].into_iter().filter_map(|(tag, field)| Some((tag, field?)));
        let length: usize = fields().map(|(tag, field)| key_len(tag) + delimited_len(field.len())).sum();
        if self.count == ITEMS_MAX || self.encoded.len() + delimited_len(length) > REQUEST_BYTES_MAX {
            return false;
        }
        if self.count == 0 {
            self.encoded.reserve(USUAL_REQUEST_BYTES);
        }
        encode_varint(length as u64, &mut self.encoded);
        for (tag, field) in fields() {
            encode_key(tag, WireType::LengthDelimited, &mut self.encoded);
            encode_varint(field.len() as u64, &mut self.encoded);
            self.encoded.extend_from_slice(field);
        }
        self.count += 1;
        true
    }

    /// A `WriteBatch` or a `GetBatch` of the items.
    pub fn into_call(self, is_write: bool) -> Call {
        let batch = BatchRequest { items: self.encoded.into() };
        if is_write { Call::WriteBatch(batch) } else { Call::GetBatch(batch) }
    }
}

fn delimited_len(length: usize) -> usize {
    prost::length_delimiter_len(length) + length
}

/// The items of a request, or `None` if it is no batch. Fails with 54000 beyond the bounds, and with 22023 for fields that a batch
/// does not take.
pub fn unpack(request: &Request) -> Result<Option<Vec<BatchItem>>> {
    let Some(Call::GetBatch(batch) | Call::WriteBatch(batch)) = &request.call else { return Ok(None) };
    let invalid = |message: &str, hint: &str| Error::new(SqlState::INVALID_PARAMETER_VALUE, message).with_hint(hint);
    let takes_quorums = request.batch_clock.is_some() && request.is_write();
    if !request.tx_id.is_empty() || has_options(request) && !takes_quorums {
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

/// Whether a request has a transaction or quorums.
pub fn has_options(request: &Request) -> bool {
    let Request { tx_id, write_quorum, read_quorum, sloppy, .. } = request;
    !(tx_id.is_empty() && write_quorum.is_empty() && read_quorum.is_empty() && sloppy.is_none())
}

impl From<Vec<ItemResult>> for BatchResults {
    fn from(results: Vec<ItemResult>) -> BatchResults {
        BatchResults { results, operations: Vec::new() }
    }
}

/// The body of the response to a batch.
pub fn encode_results(results: BatchResults, map_version: u64) -> Bytes {
    let result = Some(Outcome::Batch(results));
    Response { session: String::new(), map_version, result }.encode_to_vec().into()
}

/// The answer for a namespace whose operations need calls of their own. An older server answers every batch with this SQLSTATE.
pub fn not_supported() -> Error {
    Error::new(SqlState::FEATURE_NOT_SUPPORTED, "the namespace takes no such batches")
        .with_hint("Send each operation as a call of its own.")
}
