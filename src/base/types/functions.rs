//! How the values of each type are read, written, compared, hashed and encoded in keys.

use super::{DataType, TextRules, TypeKind, unicode_lower};
use crate::{
    base::{
        binary,
        key::jsonb,
        text::{self, Style, bits, network, positions, search, user},
        value::{Value, trim_blanks},
    },
    error::Result,
};
use std::{borrow::Cow, cmp::Ordering};

/// The functions of a type. Arrays apply them to their elements.
pub(crate) struct Functions {
    pub input: fn(&str, DataType, &Style) -> Result<Value>,
    pub output: fn(&Value, DataType, &Style, &mut Vec<u8>),
    pub receive: fn(&[u8], DataType, &Style) -> Result<Value>,
    pub send: fn(&Value, DataType, &Style, &mut Vec<u8>),
    pub order: Order,
}

pub(super) const SCALAR: Functions = Functions {
    input: text::parse_scalar,
    output: text::write_scalar,
    receive: binary::decode_scalar,
    send: binary::encode_scalar,
    order: Order::Natural,
};
pub(super) const PADDED: Functions = Functions { order: Order::Padded, ..SCALAR };
pub(super) const CITEXT: Functions = Functions { order: Order::Caseless, ..SCALAR };
pub(super) const UNICODE_CITEXT: Functions = Functions { order: Order::UnicodeCaseless, ..SCALAR };
pub(super) const JSONB: Functions = Functions { order: Order::Jsonb, ..SCALAR };
pub(super) const ENUM: Functions = Functions {
    input: user::parse_label,
    output: user::write_label,
    receive: |bytes, data_type, style| user::parse_label(binary::utf8(bytes)?, data_type, style),
    send: user::write_label,
    order: Order::Natural,
};
pub(super) const ROW: Functions = Functions { input: user::parse_row, receive: binary::array::decode_record, ..SCALAR };
pub(super) const INET: Functions = Functions {
    input: network::parse,
    output: network::write,
    receive: network::receive,
    send: network::send,
    order: Order::Natural,
};
pub(super) const MACADDR: Functions =
    Functions { input: network::parse_mac, output: network::write_mac, receive: positions::receive_fixed, ..SCALAR };
pub(super) const BITS: Functions = Functions {
    input: bits::parse,
    output: bits::write,
    receive: bits::receive,
    send: bits::send,
    order: Order::Natural,
};
pub(super) const SEARCH: Functions = Functions {
    input: search::parse,
    output: search::write,
    receive: search::receive,
    send: search::send,
    order: Order::Natural,
};
pub(super) const TID: Functions = Functions {
    input: positions::parse_tid,
    output: positions::write_tid,
    receive: positions::receive_fixed,
    ..SCALAR
};
pub(super) const LSN: Functions = Functions {
    input: positions::parse_lsn,
    output: positions::write_lsn,
    receive: positions::receive_fixed,
    ..SCALAR
};

impl TypeKind {
    #[inline]
    pub(crate) fn functions(self) -> &'static Functions {
        self.facts().functions
    }
}

/// The comparison, hash and key encoding of a type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// That of [`Value::compare`].
    Natural,
    /// Blanks at the end do not count.
    Padded,
    /// ASCII letters count in lower case.
    Caseless,
    /// All letters count in lower case.
    UnicodeCaseless,
    /// By the JSON value.
    Jsonb,
    /// By a locale, and then by bytes. Both see only what counts in a value of the kind.
    Collated { rules: TextRules, kind: TypeKind },
    /// Each field of an anonymous row by its own type. `shape` is the modifier of the row's type.
    Fields { shape: i32 },
}

impl Order {
    /// The order of a type, under its collation.
    #[inline]
    pub fn of(data_type: DataType) -> Order {
        let declared = data_type.collation().filter(|it| it.locale().is_some()).map(TextRules::order_of);
        match declared.or_else(|| data_type.rules()?.order()) {
            Some(rules) => Order::Collated { rules, kind: data_type.kind },
            None => Order::uncollated(data_type),
        }
    }

    /// The order of a type under the C collation, except in the fields of a row. Equality is the same under every collation.
    #[inline]
    pub fn uncollated(data_type: DataType) -> Order {
        match data_type.kind {
            TypeKind::Record => super::row_order::order_of(data_type),
            kind => kind.functions().order,
        }
    }

    /// Compares two texts.
    #[inline]
    pub fn compare(self, a: &[u8], b: &[u8]) -> Ordering {
        match self {
            Order::Natural | Order::Fields { .. } => a.cmp(b),
            Order::Padded => trim_blanks(a).cmp(trim_blanks(b)),
            Order::Caseless => a.iter().map(u8::to_ascii_lowercase).cmp(b.iter().map(u8::to_ascii_lowercase)),
            _ if a == b => Ordering::Equal,
            Order::UnicodeCaseless | Order::Jsonb | Order::Collated { .. } => self.key(a).cmp(&self.key(b)),
        }
    }

    /// Bytes that are equal and ordered as the texts are.
    #[inline]
    pub fn key(self, text: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Order::Natural | Order::Fields { .. } => Cow::Borrowed(text),
            Order::Padded => Cow::Borrowed(trim_blanks(text)),
            Order::Caseless => Cow::Owned(text.to_ascii_lowercase()),
            Order::Jsonb => Cow::Owned(jsonb::sort_key(text)),
            Order::UnicodeCaseless => Cow::Owned(unicode_lower(text)),
            Order::Collated { rules, kind } => Cow::Owned(rules.sort_key(&kind.functions().order.key(text))),
        }
    }

    /// Compares two values, or arrays of them.
    pub fn compare_values(self, a: &Value, b: &Value) -> Ordering {
        match self {
            Order::Natural => a.compare(b),
            _ => a.compare_by(b, self),
        }
    }
}
