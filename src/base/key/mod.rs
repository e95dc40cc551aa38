//! Stored keys: `table · index · partition bucket · memcomparable key columns`, and after them `!timestamp`.
//!
//! ```text
//! +---------------+-------------+----------------+----------------------+ +----------------+
//! | storage  u32  | index  u16  | partition u16  | columns, each:       | | !timestamp u64 |
//! | big-endian    | big-endian  | big-endian     | marker, bytes        | | big-endian     |
//! +---------------+-------------+----------------+----------------------+ +----------------+
//! ```
//!
//! The part before the gap is the *user key*: it names a row or index entry. The storage engine adds the inverted
//! timestamp, so the newest version of a key sorts first.
//!
//! Each column is a marker (NULL before values, value, NULL after values) and, for a value, bytes that compare as the
//! values do. Integers are big-endian with the sign bit turned; floats likewise, made to sort; strings end in `00 01`
//! and have a zero byte inside written as `00 FF`; `char(n)` is without the blanks at its end; a numeric is a class, an
//! exponent and digit pairs. A descending column has its bytes inverted, but not its marker. See [`encode_value`].
//! Rows and `jsonb` are described in `row.rs` and `jsonb.rs`.
//!
//! All of this is on disk and never changes.

mod decode;
mod encode;
pub(crate) mod jsonb;
mod row;
pub mod system;

#[cfg(test)]
mod tests;

pub use decode::{decode_into, decode_value, skip_value};
pub use encode::{encode_column_value, encode_text, encode_value, write_bytes};
pub use system::is_bookkeeping;

use super::ids::{IndexId, PartitionId, StorageId};

/// Bytes before the key columns.
pub const PREFIX_BYTES: usize = 8;

/// Starts a user key.
#[inline]
pub fn prefix(storage: StorageId, index: IndexId, partition: PartitionId) -> [u8; PREFIX_BYTES] {
    let mut bytes = [0; PREFIX_BYTES];
    bytes[..4].copy_from_slice(&storage.0.to_be_bytes());
    bytes[4..6].copy_from_slice(&index.0.to_be_bytes());
    bytes[6..].copy_from_slice(&partition.0.to_be_bytes());
    bytes
}

/// Takes a user key apart; `None` if it is shorter than a prefix.
#[inline]
pub fn split(key: &[u8]) -> Option<(StorageId, IndexId, PartitionId, &[u8])> {
    let (prefix, columns) = key.split_at_checked(PREFIX_BYTES)?;
    let storage = u32::from_be_bytes(prefix[..4].try_into().ok()?);
    let index = u16::from_be_bytes(prefix[4..6].try_into().ok()?);
    let partition = u16::from_be_bytes(prefix[6..].try_into().ok()?);
    Some((StorageId(storage), IndexId(index), PartitionId(partition), columns))
}

/// The partition of a key: xxh3 of the encoded partition columns, modulo the number of partitions.
///
/// This is on disk (it decides where a row lies), so it never changes.
#[inline]
pub fn partition_of(partition_columns: &[u8], partitions: u16) -> PartitionId {
    if partitions == 1 {
        return PartitionId(0);
    }
    PartitionId((xxhash_rust::xxh3::xxh3_64(partition_columns) % u64::from(partitions)) as u16)
}

/// The smallest key after `key`.
pub fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}

/// The smallest key after every key that starts with `prefix`; `None` if there is none (all bytes 0xFF).
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    into_prefix_end(prefix.to_vec())
}

/// The same in the memory of the prefix.
#[inline]
pub fn into_prefix_end(mut prefix: Vec<u8>) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|&byte| byte != 0xFF)?;
    prefix.truncate(last + 1);
    prefix[last] += 1;
    Some(prefix)
}
