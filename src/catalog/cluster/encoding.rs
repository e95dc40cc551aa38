//! The encodings of the topology and of its changes. No function is generic, so only this crate compiles the derived code.

use super::{Change, Topology};
use crate::{
    base::msgpack,
    error::{Error, Result},
};

/// The topology as the value of its row in the system tablet.
pub fn to_row(topology: &Topology) -> Result<Vec<u8>> {
    msgpack::encode(topology).map_err(|cause| Error::internal("the topology cannot be encoded").with_cause(cause))
}

/// The inverse of [`to_row`].
pub fn from_row(row: &[u8]) -> Result<Topology> {
    msgpack::decode(row).map_err(|cause| Error::corrupt(format!("the topology cannot be decoded: {cause}")))
}

/// The topology as a node keeps it in its data directory.
pub fn to_json(topology: &Topology) -> serde_json::Result<String> {
    serde_json::to_string(topology)
}

/// The inverse of [`to_json`].
pub fn from_json(json: &str) -> serde_json::Result<Topology> {
    serde_json::from_str(json)
}

/// A change from its MessagePack in a message.
pub fn decode_change(bytes: &[u8]) -> std::result::Result<Change, rmp_serde::decode::Error> {
    msgpack::decode(bytes)
}
