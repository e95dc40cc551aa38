//! The entries of GIN indexes.
//!
//! A key value is taken apart into *items*, such as the elements of an array. A *token* is the number of the key column and an
//! item, and a row has one entry for each of its tokens: the token as a `bytea` key column, then the primary key. Entries are
//! local and have no value. So the entries of a token list its rows in key order, and writers of different rows never conflict.
//!
//! Items may be hashed, shortened or folded, so a [`Search`] finds a superset of the wanted rows, and each row is checked again.
//! A row with too many tokens has only the empty token, which every search reads.
//!
//! How items are made is on disk and never changes.

pub(crate) mod json;
pub(crate) mod lexemes;
pub mod matcher;
mod search;
#[cfg(test)]
mod tests;
pub(crate) mod trigram;

pub use search::Search;

use crate::{
    base::{
        fiber, key,
        limits::{ROW_ENTRIES_BYTES_MAX, ROW_TOKENS_MAX},
        search::Vector,
        types::{DataType, TypeKind},
        value::Value,
        varint,
    },
    catalog::{Index, Table},
    error::{Error, Result},
};
use std::collections::BTreeSet;
use xxhash_rust::xxh3::xxh3_64;

/// An item keeps so many of its bytes. A hash stands for the rest.
const ITEM_BYTES_KEPT: usize = 40;
/// The item of an array that has no element other than NULL.
pub const NO_ELEMENTS: &[u8] = &[];

/// How the values of a key column are taken apart: its operator class.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Class {
    /// `jsonb_ops` has the paths of members, and `jsonb_path_ops` has not.
    Json {
        has_members: bool,
    },
    Elements,
    Trigrams,
    Lexemes,
    /// The whole value, as with the extension `btree_gin`.
    Whole,
}

/// A key column of a GIN index.
#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// Its place in [`Index::columns`].
    pub place: usize,
    pub class: Class,
    pub data_type: DataType,
}

impl Key {
    /// `None` for row types, which have no items: their fields may be equal and yet have different bytes.
    pub fn at(table: &Table, index: &Index, place: usize) -> Option<Key> {
        let data_type = table.key_type(index, index.columns.get(place)?);
        let declared = index.key_options.get(place).and_then(|options| options.class.as_deref());
        let class = match data_type.kind {
            kind if kind.is_row() => return None,
            _ if data_type.array => Class::Elements,
            TypeKind::Tsvector => Class::Lexemes,
            TypeKind::Jsonb => Class::Json { has_members: declared != Some("jsonb_path_ops") },
            TypeKind::Text | TypeKind::Varchar if declared == Some("gin_trgm_ops") => Class::Trigrams,
            _ => Class::Whole,
        };
        Some(Key { place, class, data_type })
    }

    /// Those of an index that have items.
    pub fn all<'a>(table: &'a Table, index: &'a Index) -> impl Iterator<Item = Key> + 'a {
        (0..index.columns.len()).filter_map(|place| Key::at(table, index, place))
    }

    /// The item of a whole value, or of an element. Equal values have the same.
    pub fn item(&self, value: &Value) -> Vec<u8> {
        let mut item = Vec::new();
        match (value.as_integer(), value.as_text()) {
            (Some(number), _) => key::encode_value(&Value::Int8(number), INT8, false, false, &mut item),
            (_, Some(text)) if self.data_type.kind == TypeKind::Citext => {
                key::encode_text(&trigram::without_case(text), &mut item)
            }
            _ => key::encode_value(value, DataType::of(self.data_type.kind).with_value_keys(), false, false, &mut item),
        }
        item
    }

    /// Gives the items of a value to `add`. `None` if that refuses one, or if the value is too large to be taken apart.
    fn each_item(&self, value: &Value, add: &mut dyn FnMut(&[u8]) -> Option<()>) -> Option<()> {
        match (self.class, value) {
            (_, Value::Null) => Some(()),
            (Class::Json { has_members }, Value::Text(text)) => json::each_item(text, has_members, add),
            (Class::Trigrams, Value::Text(text)) => trigram::each_item(text, add),
            (Class::Lexemes, Value::Bytea(bytes)) => Vector::new(bytes).lexemes().try_for_each(|it| add(it.bytes)),
            (Class::Elements, Value::Array(array)) if array.values.iter().all(Value::is_null) => add(NO_ELEMENTS),
            (Class::Elements, Value::Array(array)) => {
                array.values.iter().filter(|value| !value.is_null()).try_for_each(|value| add(&self.item(value)))
            }
            _ => add(&self.item(value)),
        }
    }
}

const INT8: DataType = DataType::of(TypeKind::Int8);

/// Makes the token of an item, or the bytes that the tokens of all items with this beginning start with.
fn write_token(place: usize, item: &[u8], is_prefix: bool, token: &mut Vec<u8>) {
    token.clear();
    // A zero byte would take two in the key.
    varint::put_count(place + 1, token);
    token.extend_from_slice(&item[..item.len().min(ITEM_BYTES_KEPT)]);
    if item.len() > ITEM_BYTES_KEPT && !is_prefix {
        token.extend_from_slice(&xxh3_64(item).to_be_bytes());
    }
}

/// A token as the first column of a key.
pub fn key_column(token: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; 2 * token.len() + 3];
    let length = key::write_bytes(token, &mut bytes);
    bytes.truncate(length);
    bytes
}

/// The keys of the entries of the row at `row_key`, in order. `values` are those of the index's key columns.
pub fn entries(table: &Table, index: &Index, row_key: &[u8], values: &[&Value]) -> Result<Vec<Vec<u8>>> {
    let (_, _, bucket, primary_key) = key::split(row_key).ok_or_else(|| Error::internal("row key without a prefix"))?;
    let (mut tokens, mut token, mut bytes) = (BTreeSet::new(), Vec::new(), 0);
    let fits = Key::all(table, index).try_for_each(|key| {
        key.each_item(values.get(key.place)?, &mut |item| {
            fiber::charge(100 + item.len());
            write_token(key.place, item, false, &mut token);
            if !tokens.contains(&token) {
                bytes += token.len() + row_key.len();
                tokens.insert(token.clone());
            }
            (tokens.len() <= ROW_TOKENS_MAX && bytes <= ROW_ENTRIES_BYTES_MAX).then_some(())
        })
    });
    if fits.is_none() {
        tokens = BTreeSet::from([Vec::new()]);
    }
    let prefix = key::prefix(table.storage, index.id, bucket);
    Ok(tokens.iter().map(|token| [&prefix, &key_column(token)[..], primary_key].concat()).collect())
}

/// The primary key in an entry, given the bytes behind its prefix.
#[inline]
pub fn behind_token(columns: &[u8]) -> Option<&[u8]> {
    key::skip_value(columns, DataType::of(TypeKind::Bytea), false)
}
