//! The one request that arrives without protobuf: that of a node of release 0.4 to join the cluster.
//!
//! Such a node sends protobuf once it knows that the cluster has the feature `protobuf_calls`. A member knows that from its
//! topology. A joining node learns it from the handshake, but encodes its first request before it is connected:
//!
//! ```text
//! tablet u32 · version u8 · kind u8 · number of the call u8 · form of the change
//! ```
//!
//! The reply needs no translation, because that release reads protobuf at any time.

use super::{CatalogForm, Reader, encode_request};
use crate::{
    catalog::CLUSTER_SYSTEM_TABLET,
    error::Result,
    rpc::{Request, calls::ChangeTopology},
};
use bytes::Bytes;

/// The system tablet, version 4, a request, and the number of [`ChangeTopology`].
const PREFIX: &[u8] = &[0, 0, 1, 0, 4, 1, 28];

/// Encodes such a request as protobuf, and returns any other as it is.
pub(crate) fn translate_older_join(request: Bytes) -> Result<Bytes> {
    let Some(form) = request.strip_prefix(PREFIX) else { return Ok(request) };
    let change = Reader::new(form, None).embedded(form)?;
    encode_request(CLUSTER_SYSTEM_TABLET, &Request::of(ChangeTopology { change }), None, CatalogForm::Version)
}
