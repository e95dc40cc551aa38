//! SQL data types, with PostgreSQL's object ids and type modifiers.
//!
//! What users call a type, and what it is called when shown, is in [`names`]. Each kind has one row in [`facts`], which names its
//! input, output and ordering in [`functions`]. An enum or composite type is a [`TypeKind`] with its oid; its labels and fields come
//! from the catalog, through [`Types`]. A domain is its base type, plus checks that the binder adds.

mod collation;
mod described;
mod facts;
mod functions;
pub mod interval;
mod long_sort_key;
mod mark_runs;
mod names;
mod row_order;
mod shapes;
mod text_rules;
mod user;

pub use collation::Collation;
pub use described::describe;
pub use described::described_fields;
pub use described::field_values;
pub use facts::KINDS;
pub use functions::Order;
pub use names::{format_modifier, kind_from_name};
pub(crate) use row_order::compare_fields;
pub use row_order::comparison_key;
pub use text_rules::TextRules;
pub use text_rules::simple_lower;
pub(crate) use text_rules::unicode_lower;
pub(crate) use user::write_placeholder;
pub use user::{DeclaredType, EnumLabel, RowField, TypeCatalog, Types, user_array_oid, user_element_oid};

use serde::{Deserialize, Serialize};

/// What kind of value, without its modifier.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord, Serialize, Deserialize)]
pub enum TypeKind {
    /// A literal or parameter whose type is not decided yet (oid 705).
    Unknown,
    /// `void`: what a function without a result gives.
    Void,
    /// An anonymous row.
    Record,
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    /// Exact decimal, also NaN and infinities.
    Numeric,
    Text,
    Varchar,
    /// Blank-padded `char(n)`.
    Bpchar,
    /// The one-byte internal `"char"`.
    Char,
    /// An identifier, at most 63 bytes.
    Name,
    Bytea,
    Date,
    Time,
    Timetz,
    Timestamp,
    Timestamptz,
    Interval,
    Uuid,
    Json,
    Jsonb,
    Oid,
    Regclass,
    Regtype,
    Regproc,
    Regnamespace,
    Regrole,
    Regprocedure,
    Regoper,
    Regoperator,
    Regcollation,
    Regconfig,
    Xid,
    Cid,
    Tid,
    PgLsn,
    Aclitem,
    PgNodeTree,
    Refcursor,
    Jsonpath,
    Inet,
    Cidr,
    Macaddr,
    Macaddr8,
    Bit,
    Varbit,
    Cstring,
    Trigger,
    EventTrigger,
    Internal,
    Any,
    AnyElement,
    AnyArray,
    AnyNonArray,
    AnyEnum,
    AnyCompatible,
    AnyCompatibleArray,
    /// The enum type with this oid. A value is the sort key of its label, so that renaming a label changes no row.
    Enum(u32),
    /// The composite type, or the row type of the table or view, with this oid.
    Composite(u32),
    /// Text that compares without the case of ASCII letters. The extension of this name makes it visible.
    Citext,
    /// `citext` in a database with Unicode case rules. It has the same oid and name, and is not among [`KINDS`].
    UnicodeCitext,
    Tsvector,
    Tsquery,
    Regdictionary,
}

/// A type as a column or expression has it. Arrays of any depth are one type, as in PostgreSQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct DataType {
    /// The kind of the value, or of the array's elements.
    pub kind: TypeKind,
    /// Whether it is an array.
    pub array: bool,
    /// PostgreSQL's `atttypmod`: -1 for none, n+4 for varchar(n), ((p<<16)|s)+4 for numeric(p,s). It also holds the
    /// collation of a string, the fields of an anonymous row, and the key encoding of `jsonb`.
    pub modifier: i32,
}

impl DataType {
    /// The type without a modifier.
    pub const fn of(kind: TypeKind) -> DataType {
        DataType { kind, array: false, modifier: -1 }
    }

    /// An array of a kind.
    pub const fn array_of(kind: TypeKind) -> DataType {
        DataType { kind, array: true, modifier: -1 }
    }

    /// `int2vector` or `oidvector`. They are arrays to every operator and function, and differ in their oid and their text.
    #[doc(hidden)]
    pub const fn vector_of(kind: TypeKind) -> DataType {
        DataType { kind, array: true, modifier: VECTOR_MODIFIER }
    }

    /// Whether it is one of [`DataType::vector_of`].
    #[doc(hidden)]
    pub fn is_vector(&self) -> bool {
        self.array && self.modifier == VECTOR_MODIFIER
    }

    /// The modifier as clients are told it.
    #[doc(hidden)]
    pub fn shown_modifier(&self) -> i32 {
        match self.kind {
            TypeKind::Record => -1,
            _ => self.without_collation().modifier.max(-1),
        }
    }

    /// The type without length, precision and collation. An anonymous row still has its fields.
    pub fn bare(self) -> DataType {
        if self.kind == TypeKind::Record { self } else { self.with_modifier(-1) }
    }

    /// The same type, whose keys are equal and ordered exactly as its values are. That changes only `jsonb`, whose keys were its
    /// text in the first releases.
    pub fn with_value_keys(self) -> DataType {
        if self.kind == TypeKind::Jsonb { self.with_modifier(VALUE_KEYS_MODIFIER) } else { self }
    }

    /// Whether keys of this type are equal and ordered as the comparison operators have it, collations aside.
    pub fn has_ordered_keys(&self) -> bool {
        self.kind != TypeKind::Jsonb || self.modifier == VALUE_KEYS_MODIFIER
    }

    /// Whether nodes without the feature for application SQL can handle a column of this type.
    pub fn is_released(&self) -> bool {
        self.kind <= TypeKind::Regnamespace && self.modifier != VALUE_KEYS_MODIFIER && self.collation().is_none()
    }
}

/// Marks an array type as a vector; PostgreSQL has no modifier below -1.
const VECTOR_MODIFIER: i32 = -2;
const VALUE_KEYS_MODIFIER: i32 = -3;
const INT2_VECTOR_OID: u32 = 22;
const OID_VECTOR_OID: u32 = 30;

impl TypeKind {
    /// `typname`: `int4`.
    pub fn name(self) -> &'static str {
        self.facts().name
    }

    /// The name that messages and `format_type` use: `integer`.
    pub fn shown(self) -> &'static str {
        self.facts().shown
    }

    /// Object id of the type.
    pub fn oid(self) -> u32 {
        self.user_oid().unwrap_or_else(|| self.facts().oid)
    }

    /// Object id of the array of it; 0 when there is none.
    pub fn array_oid(self) -> u32 {
        self.user_oid().map_or_else(|| self.facts().array_oid, user_array_oid)
    }

    /// The oid of an enum or composite type.
    pub fn user_oid(self) -> Option<u32> {
        match self {
            TypeKind::Enum(oid) | TypeKind::Composite(oid) => Some(oid),
            _ => None,
        }
    }

    /// Types whose values are [`Value::Record`](super::value::Value::Record).
    pub fn is_row(self) -> bool {
        matches!(self, TypeKind::Record | TypeKind::Composite(_))
    }

    /// Whether it is an enum type.
    pub fn is_enum(self) -> bool {
        matches!(self, TypeKind::Enum(_))
    }

    /// Types that no column can have.
    pub fn is_pseudo(self) -> bool {
        matches!(self.facts().category, b'P' | b'X')
    }

    /// Types that stand for the type of an argument.
    pub fn is_polymorphic(self) -> bool {
        (TypeKind::AnyElement..=TypeKind::AnyCompatibleArray).contains(&self)
    }

    /// Types whose values are [`Value::Bytea`](super::value::Value::Bytea), with bytes that sort as the values do.
    pub fn is_bytes(self) -> bool {
        use TypeKind as K;
        matches!(self, K::Bytea | K::Enum(_) | K::Tid | K::PgLsn | K::Tsvector | K::Tsquery)
            || (K::Inet..=K::Varbit).contains(&self)
    }

    /// The reg* types, whose text is the name of an object.
    #[inline]
    pub fn is_object_name(self) -> bool {
        (TypeKind::Regclass..=TypeKind::Regconfig).contains(&self) || self == TypeKind::Regdictionary
    }

    /// Types that can have a collation.
    pub fn is_collatable(self) -> bool {
        matches!(self, TypeKind::Text | TypeKind::Varchar | TypeKind::Bpchar | TypeKind::Name) || self.is_citext()
    }

    /// `citext`, under any case rules.
    pub fn is_citext(self) -> bool {
        matches!(self, TypeKind::Citext | TypeKind::UnicodeCitext)
    }

    /// Integer types of any width.
    pub fn is_integer(self) -> bool {
        matches!(self, TypeKind::Int2 | TypeKind::Int4 | TypeKind::Int8)
    }

    /// Types that hold numbers to compute with.
    pub fn is_number(self) -> bool {
        self.is_integer() || matches!(self, TypeKind::Float4 | TypeKind::Float8 | TypeKind::Numeric)
    }

    /// Types whose values are [`Value::Text`](super::value::Value::Text).
    pub fn is_textual(self) -> bool {
        matches!(
            self,
            TypeKind::Unknown
                | TypeKind::Text
                | TypeKind::Varchar
                | TypeKind::Bpchar
                | TypeKind::Char
                | TypeKind::Name
                | TypeKind::Json
                | TypeKind::Jsonb
                | TypeKind::Aclitem
                | TypeKind::PgNodeTree
                | TypeKind::Refcursor
                | TypeKind::Jsonpath
                | TypeKind::Cstring
                | TypeKind::Citext
                | TypeKind::UnicodeCitext
        )
    }

    /// oid, the reg* types, xid and cid: [`Value::Oid`](super::value::Value::Oid).
    pub fn is_oid(self) -> bool {
        self.is_object_name() || matches!(self, TypeKind::Oid | TypeKind::Xid | TypeKind::Cid)
    }
}

/// PostgreSQL adds this to a length before it stores it as a modifier.
const MODIFIER_HEADER: i32 = 4;
/// Most digits that `numeric(p, s)` may ask for.
pub const NUMERIC_PRECISION_MAX: i32 = 1000;
/// Longest `varchar(n)` and `char(n)`.
pub const TEXT_LENGTH_MAX: i32 = 10_485_760;

impl DataType {
    /// The same type with another modifier.
    pub const fn with_modifier(self, modifier: i32) -> DataType {
        DataType { modifier, ..self }
    }

    /// `varchar(n)` or, for [`TypeKind::Bpchar`], `char(n)`.
    pub const fn with_length(kind: TypeKind, length: i32) -> DataType {
        DataType { kind, array: false, modifier: length + MODIFIER_HEADER }
    }

    /// `numeric(precision, scale)`.
    pub const fn numeric(precision: i32, scale: i32) -> DataType {
        let modifier = ((precision << 16) | (scale & 0x7ff)) + MODIFIER_HEADER;
        DataType { kind: TypeKind::Numeric, array: false, modifier }
    }

    /// The declared length of `varchar(n)` and `char(n)`, in characters.
    pub fn length(&self) -> Option<usize> {
        match self.kind {
            TypeKind::Varchar | TypeKind::Bpchar if self.modifier >= MODIFIER_HEADER => {
                usize::try_from(self.without_collation().modifier - MODIFIER_HEADER).ok()
            }
            _ => None,
        }
    }

    /// The declared precision and scale of `numeric(p, s)`. The scale may be negative.
    pub fn precision_and_scale(&self) -> Option<(i32, i32)> {
        if self.kind != TypeKind::Numeric || self.modifier < MODIFIER_HEADER {
            return None;
        }
        let packed = self.modifier - MODIFIER_HEADER;
        Some(((packed >> 16) & 0xffff, ((packed & 0x7ff) ^ 1024) - 1024))
    }

    /// Declared digits after the second, for the types of time and day.
    pub fn fraction_digits(&self) -> Option<u32> {
        match self.kind {
            TypeKind::Time | TypeKind::Timetz | TypeKind::Timestamp | TypeKind::Timestamptz if self.modifier >= 0 => {
                Some((self.modifier as u32).min(6))
            }
            TypeKind::Interval if self.modifier >= 0 && self.modifier & 0xffff <= 6 => {
                Some((self.modifier & 0xffff) as u32)
            }
            _ => None,
        }
    }

    /// Object id of the type.
    pub fn oid(&self) -> u32 {
        match self.kind {
            TypeKind::Int2 if self.is_vector() => INT2_VECTOR_OID,
            TypeKind::Oid if self.is_vector() => OID_VECTOR_OID,
            kind if self.array => kind.array_oid(),
            kind => kind.oid(),
        }
    }

    /// The built-in type of an object id, without a modifier.
    pub fn from_oid(oid: u32) -> Option<DataType> {
        KINDS.iter().find_map(|&kind| match oid {
            0 => None,
            INT2_VECTOR_OID => Some(DataType::vector_of(TypeKind::Int2)),
            OID_VECTOR_OID => Some(DataType::vector_of(TypeKind::Oid)),
            _ if kind.oid() == oid => Some(DataType::of(kind)),
            _ if kind.array_oid() == oid => Some(DataType::array_of(kind)),
            _ => None,
        })
    }

    /// `typlen`: bytes of a value, -1 when it varies.
    pub fn length_bytes(&self) -> i16 {
        if self.array { -1 } else { self.kind.facts().length }
    }

    /// `typcategory`, by which PostgreSQL chooses among candidates.
    pub fn category(&self) -> u8 {
        if self.array { b'A' } else { self.kind.facts().category }
    }

    /// Whether it is the type its category prefers.
    pub fn is_preferred(&self) -> bool {
        !self.array && self.kind.facts().preferred
    }

    /// The type of the elements of an array; of anything else, the type itself.
    pub fn element(&self) -> DataType {
        DataType { kind: self.kind, array: false, modifier: if self.is_vector() { -1 } else { self.modifier } }
    }

    /// `typname`: `int4`, `_int4`.
    pub fn catalog_name(&self) -> String {
        match self.kind.name() {
            name if self.is_vector() => format!("{name}vector"),
            name if self.array => format!("_{name}"),
            name => name.to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn oids_lead_back() {
        for &kind in KINDS {
            assert_eq!(DataType::from_oid(kind.oid()), Some(DataType::of(kind)));
            if kind.array_oid() != 0 {
                assert_eq!(DataType::from_oid(kind.array_oid()), Some(DataType::array_of(kind)));
            }
        }
        assert_eq!(DataType::from_oid(0), None);
    }

    #[test]
    fn modifiers() {
        assert_eq!(DataType::numeric(20, 5).precision_and_scale(), Some((20, 5)));
        assert_eq!(DataType::numeric(3, -2).precision_and_scale(), Some((3, -2)));
        assert_eq!(DataType::with_length(TypeKind::Varchar, 40).length(), Some(40));
        assert_eq!(DataType::of(TypeKind::Varchar).length(), None);
    }
}
