//! Which casts exist, and how freely each may be used.
//!
//! The table is PostgreSQL's `pg_cast` for the types that are here, plus the conversions through text form that
//! PostgreSQL allows between any type and the string types. Carrying a cast out is [`super::convert`]'s work.

use crate::base::types::{DataType, TypeKind};

/// The least explicit place where a cast may be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    /// Anywhere in an expression.
    Implicit,
    /// In INSERT, UPDATE and DEFAULT.
    Assignment,
    /// Only as CAST or `::`.
    Explicit,
}

/// How freely `from` converts to `to`; `None` if there is no cast. Modifiers do not matter.
pub fn cast_context(from: DataType, to: DataType) -> Option<CastContext> {
    if from.kind == to.kind && from.array == to.array {
        return Some(CastContext::Implicit);
    }
    if !from.array && from.kind == TypeKind::Unknown {
        return Some(CastContext::Implicit);
    }
    match (from.array, to.array) {
        (false, false) => kind_context(from.kind, to.kind),
        (true, true) => kind_context(from.kind, to.kind),
        (true, false) => is_string(to.kind).then_some(CastContext::Assignment),
        (false, true) => is_string(from.kind).then_some(CastContext::Explicit),
    }
}

/// Whether a value of `from` may stand where `to` is wanted, without a word.
pub fn is_implicit(from: DataType, to: DataType) -> bool {
    cast_context(from, to) == Some(CastContext::Implicit)
}

/// Whether an INSERT or UPDATE may convert `from` to `to`.
pub fn is_assignable(from: DataType, to: DataType) -> bool {
    cast_context(from, to).is_some_and(|context| context <= CastContext::Assignment)
}

fn is_string(kind: TypeKind) -> bool {
    matches!(kind, TypeKind::Text | TypeKind::Varchar | TypeKind::Bpchar | TypeKind::Name) || kind.is_citext()
}

fn is_object(kind: TypeKind) -> bool {
    kind == TypeKind::Oid || kind.is_object_name()
}

fn kind_context(from: TypeKind, to: TypeKind) -> Option<CastContext> {
    let listed = listed_context(from, to);
    if listed.is_some() {
        return listed;
    }
    if to.is_pseudo() && to != TypeKind::Cstring {
        return None;
    }
    if is_string(to) {
        return Some(CastContext::Assignment);
    }
    if is_string(from) || from == TypeKind::Cstring {
        return Some(CastContext::Explicit);
    }
    None
}

/// PostgreSQL's `pg_cast`.
fn listed_context(from: TypeKind, to: TypeKind) -> Option<CastContext> {
    use CastContext::{Assignment, Explicit, Implicit};
    use TypeKind as K;
    let context = match (from, to) {
        (K::Int2, K::Int4 | K::Int8 | K::Float4 | K::Float8 | K::Numeric) => Implicit,
        (K::Int4, K::Int8 | K::Float4 | K::Float8 | K::Numeric) => Implicit,
        (K::Int8, K::Float4 | K::Float8 | K::Numeric) => Implicit,
        (K::Int2 | K::Int4 | K::Int8, object) if is_object(object) => Implicit,
        (K::Int4, K::Int2) | (K::Int8, K::Int2 | K::Int4) => Assignment,
        (K::Int4, K::Bool | K::Char) | (K::Bool, K::Int4) | (K::Char, K::Int4) => Explicit,
        (K::Numeric, K::Float4 | K::Float8) | (K::Float4, K::Float8) => Implicit,
        (K::Numeric | K::Float4 | K::Float8, K::Int2 | K::Int4 | K::Int8) => Assignment,
        (K::Float4 | K::Float8, K::Numeric) | (K::Float8, K::Float4) => Assignment,
        (K::Oid, object) | (object, K::Oid) if is_object(object) => Implicit,
        (K::Regproc, K::Regprocedure) | (K::Regprocedure, K::Regproc) => Implicit,
        (K::Regoper, K::Regoperator) | (K::Regoperator, K::Regoper) => Implicit,
        (object, K::Int4 | K::Int8) if is_object(object) => Assignment,
        (K::PgNodeTree, K::Text) | (K::Cidr, K::Inet) | (K::Bit, K::Varbit) | (K::Varbit, K::Bit) => Implicit,
        (K::Macaddr, K::Macaddr8) | (K::Macaddr8, K::Macaddr) => Implicit,
        (K::Citext | K::UnicodeCitext, K::Text | K::Varchar) => Implicit,
        (K::Inet, K::Cidr) => Assignment,
        (K::Int4 | K::Int8, K::Bit) | (K::Bit, K::Int4 | K::Int8) => Explicit,
        (K::Record, K::Composite(_)) | (K::Composite(_), K::Record) => Implicit,
        (K::Text | K::Varchar, K::Regclass) => Implicit,
        (K::Text, K::Varchar | K::Bpchar | K::Name) => Implicit,
        (K::Varchar, K::Text | K::Bpchar | K::Name) => Implicit,
        (K::Bpchar, K::Text | K::Varchar | K::Name) => Implicit,
        (K::Name | K::Char, K::Text) => Implicit,
        (K::Name | K::Char, K::Varchar | K::Bpchar) => Assignment,
        (K::Text | K::Varchar | K::Bpchar, K::Char) => Assignment,
        (K::Bool, K::Text | K::Varchar | K::Bpchar) => Assignment,
        (K::Date, K::Timestamp | K::Timestamptz) | (K::Timestamp, K::Timestamptz) => Implicit,
        (K::Timestamp, K::Date | K::Time) | (K::Timestamptz, K::Date | K::Time | K::Timestamp | K::Timetz) => {
            Assignment
        }
        (K::Time, K::Interval | K::Timetz) => Implicit,
        (K::Interval, K::Time) | (K::Timetz, K::Time) => Assignment,
        (K::Json, K::Jsonb) | (K::Jsonb, K::Json) => Assignment,
        (K::Jsonb, K::Bool | K::Int2 | K::Int4 | K::Int8 | K::Float4 | K::Float8 | K::Numeric) => Explicit,
        _ => return None,
    };
    Some(context)
}

/// PostgreSQL's `typcategory`.
pub fn category(data_type: DataType) -> char {
    char::from(data_type.category())
}

/// PostgreSQL's `typispreferred`.
pub fn is_preferred(data_type: DataType) -> bool {
    data_type.is_preferred()
}

/// Whether values of the two types are the same bytes, so that a cast without a modifier changes nothing.
pub fn is_relabel(from: DataType, to: DataType) -> bool {
    if from.array != to.array {
        return false;
    }
    let plain = |kind| matches!(kind, TypeKind::Text | TypeKind::Varchar | TypeKind::Unknown);
    let same = from.kind == to.kind
        || (plain(from.kind) && plain(to.kind) && to.kind != TypeKind::Unknown && from.kind != TypeKind::Unknown)
        || (from.kind == TypeKind::Name && to.kind == TypeKind::Text)
        || (is_object(from.kind) && is_object(to.kind))
        || matches!(
            (from.kind, to.kind),
            (TypeKind::Cidr, TypeKind::Inet) | (TypeKind::Bit, TypeKind::Varbit) | (TypeKind::Varbit, TypeKind::Bit)
        )
        || (from.kind.is_row() && to.kind == TypeKind::Record);
    same && (to.shown_modifier() == -1 || to.shown_modifier() == from.shown_modifier())
}
