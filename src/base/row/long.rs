//! Split rows, whose long values are stored under keys of their own.
//!
//! ```text
//! split row    array 32 header | version | columns, where a long one is a reference: ext 8 of type 1 with the value's digest
//! long key     storage | INDEX | column u16 | the row's bucket and key columns
//! long value   digest | the column's MessagePack
//! digest       random AES key, 16 bytes | the value's GMAC under that key, 16 bytes
//! ```
//!
//! A writer compares digests, so it need not read the old value. GMAC is many times faster than SHA-256, and as clients never see
//! a digest, they cannot choose values that collide.
//!
//! No table has enough columns for an array 32 header, so the first byte tells a split row. The decoders skip a reference, and fail
//! with XX001 if asked for its value.

use super::{
    RowEncoder,
    decode::{broken, head},
    marker::{ARRAY_32, EXT_8},
};
use crate::{
    base::{
        ids::{IndexId, StorageId},
        key,
    },
    error::{Error, Result},
};
use ring::aead::{AES_128_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};

/// The longest encoded value that stays in its row: 16 KiB behind its header. Up to here a second lookup costs more than it saves.
pub const INLINE_BYTES_MAX: usize = (16 << 10) + 3;
/// The index number in long keys.
pub const INDEX: IndexId = IndexId(u16::MAX - 2);

const SEED_BYTES: usize = 16;
const DIGEST_BYTES: usize = 32;
const REFERENCE_HEADER: [u8; 3] = [EXT_8, DIGEST_BYTES as u8, 1];
pub(super) const REFERENCE_BYTES: usize = REFERENCE_HEADER.len() + DIGEST_BYTES;

/// The columns that a reader does not decode. The default is none. The last bit stands for all further columns.
#[derive(Clone, Copy, Debug, Default)]
pub struct Unread(u64);

impl Unread {
    /// All columns except those at these positions.
    #[inline]
    pub fn all_but(read: impl IntoIterator<Item = usize>) -> Unread {
        Unread(read.into_iter().fold(u64::MAX, |unread, position| unread & !(1 << position.min(63))))
    }

    #[inline]
    pub fn contains(self, column: u16) -> bool {
        (self.0 >> column.min(63)) & 1 == 1
    }
}

/// What a split row has in place of a long value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference<'a> {
    pub column: u16,
    digest: &'a [u8],
}

impl Reference<'_> {
    /// The column's MessagePack in what is stored under its long key. XX001 if that is not the value referred to.
    pub fn resolve<'v>(&self, stored: Option<&'v [u8]>) -> Result<&'v [u8]> {
        let value = stored.and_then(|it| it.strip_prefix(self.digest));
        value.ok_or_else(|| Error::corrupt("a long value of a stored row is missing"))
    }
}

/// Whether a stored row may have references.
#[inline]
pub fn is_split(row: &[u8]) -> bool {
    row.first() == Some(&ARRAY_32)
}

/// The storage and the column of a long key; `None` for any other key.
#[inline]
pub fn column_of(key: &[u8]) -> Option<(StorageId, u16)> {
    key::split(key).filter(|(_, index, ..)| *index == INDEX).map(|(storage, _, column, _)| (storage, column.0))
}

/// The storage of a row's key; `None` for any other key.
#[inline]
pub fn storage_of_row(key: &[u8]) -> Option<StorageId> {
    key::split(key).filter(|(_, index, ..)| *index == IndexId::PRIMARY).map(|(storage, ..)| storage)
}

/// The long key of a column. `row_key` has at least a storage and an index.
pub fn long_key(row_key: &[u8], column: u16) -> Vec<u8> {
    [&row_key[..4], &INDEX.0.to_be_bytes()[..], &column.to_be_bytes()[..], &row_key[6..]].concat()
}

/// The key of the row that a long key belongs to.
pub fn row_key(long_key: &[u8]) -> Vec<u8> {
    [&long_key[..4], &IndexId::PRIMARY.0.to_be_bytes()[..], &long_key[key::PREFIX_BYTES..]].concat()
}

pub(super) fn digest_in(column: &[u8]) -> Option<&[u8]> {
    column.strip_prefix(&REFERENCE_HEADER[..])
}

/// The schema version and the encoded columns of a row.
fn parse(row: &[u8]) -> Option<(u32, Vec<&[u8]>)> {
    let (mut cursor, count, version) = head(row).filter(|(_, count, _)| *count < usize::from(u16::MAX))?;
    let mut columns = Vec::with_capacity(count);
    for _ in 0..count {
        let start = cursor.at;
        cursor.skip()?;
        columns.push(&row[start..cursor.at]);
    }
    (cursor.at == row.len()).then_some((version, columns))
}

/// The references of a stored row, by ascending column.
pub fn references(row: &[u8]) -> Result<Vec<Reference<'_>>> {
    if !is_split(row) {
        return Ok(Vec::new());
    }
    let columns = parse(row).ok_or_else(broken)?.1.into_iter().zip(0..);
    Ok(columns.filter_map(|(bytes, column)| Some(Reference { column, digest: digest_in(bytes)? })).collect())
}

fn digest_of(value: &[u8], seed: &[u8]) -> Option<Vec<u8>> {
    let key = LessSafeKey::new(UnboundKey::new(&AES_128_GCM, seed).ok()?);
    let tag =
        key.seal_in_place_separate_tag(Nonce::assume_unique_for_key([0; NONCE_LEN]), Aad::from(value), &mut []).ok()?;
    Some([seed, tag.as_ref()].concat())
}

/// A row without its long values.
pub struct Split {
    pub row: Vec<u8>,
    /// The columns taken out, each with what to store under its long key, or `None` if that is there already.
    pub values: Vec<(u16, Option<Vec<u8>>)>,
}

/// Takes the long values out of the columns that `admit` accepts. `stored` are the references of the row's previous version.
/// `seed` is random. `None` if the row stays whole.
pub fn split(whole: &[u8], stored: &[Reference<'_>], seed: u128, mut admit: impl FnMut(u16) -> bool) -> Option<Split> {
    let (version, columns) = parse(whole)?;
    let (mut row, mut values) = (Vec::new(), Vec::new());
    RowEncoder::new(version, 0, &mut row);
    row.splice(..1, std::iter::once(ARRAY_32).chain((columns.len() as u32 + 1).to_be_bytes()));
    for (bytes, column) in columns.into_iter().zip(0..) {
        if bytes.len() <= INLINE_BYTES_MAX || !admit(column) {
            row.extend_from_slice(bytes);
            continue;
        }
        let (old, seed) = (stored.iter().find(|it| it.column == column), seed.to_le_bytes());
        let digest = digest_of(bytes, old.map_or(&seed[..], |old| &old.digest[..SEED_BYTES]))?;
        let reference = Reference { column, digest: &digest };
        row.extend_from_slice(&REFERENCE_HEADER);
        row.extend_from_slice(reference.digest);
        values.push((column, (old != Some(&reference)).then(|| [reference.digest, bytes].concat())));
    }
    (!values.is_empty()).then_some(Split { row, values })
}

/// Puts values back into a split row, each from what is stored under its long key. Other references stay.
pub fn join<'v>(row: &'v [u8], values: impl Iterator<Item = (Reference<'v>, Option<&'v [u8]>)>) -> Result<Vec<u8>> {
    let (version, mut columns) = parse(row).ok_or_else(broken)?;
    for (reference, stored) in values {
        *columns.get_mut(usize::from(reference.column)).ok_or_else(broken)? = reference.resolve(stored)?;
    }
    let mut whole = Vec::with_capacity(8 + columns.iter().map(|bytes| bytes.len()).sum::<usize>());
    RowEncoder::new(version, columns.len(), &mut whole);
    columns.iter().for_each(|bytes| whole.extend_from_slice(bytes));
    Ok(whole)
}
