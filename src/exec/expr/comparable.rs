//! The type in which two values are compared.

use super::{
    cast::is_implicit,
    kinds::BOOL,
    operator::unresolved,
    resolve::{Failure, Signature, Slot, common_type, is_unknown, select, signature},
};
use crate::{
    base::types::{DataType, TypeKind},
    error::Result,
};

macro_rules! comparable {
    ($($kind:ident)*) => {
        /// `T = T` for each built-in type that has the six comparison operators. The "function" is the type itself.
        const SIGNATURES: &[Signature<DataType>] = &[$(signature(
            "=",
            DataType::of(TypeKind::$kind),
            &[Slot::Exact(DataType::of(TypeKind::$kind)), Slot::Exact(DataType::of(TypeKind::$kind))],
            BOOL,
        )),*];
    };
}

comparable! {
    Bool Int2 Int4 Int8 Float4 Float8 Numeric Text Bpchar Char Name Bytea Date Time Timetz Timestamp Timestamptz Interval Uuid Oid
    Jsonb Inet Macaddr Macaddr8 Bit Varbit Tid PgLsn Xid Cid Aclitem Citext UnicodeCitext Tsvector Tsquery
}

/// Whether values of a type have no equality operator.
pub fn is_incomparable(data_type: DataType) -> bool {
    matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonpath)
}

fn has_operators(data_type: DataType) -> bool {
    let kind = data_type.kind;
    data_type.array
        || kind.is_row()
        || kind.is_enum()
        || SIGNATURES.iter().any(|signature| signature.function == data_type)
}

/// The type that both sides of a comparison are cast to. `symbol` is for the message.
pub fn comparison(symbol: &str, left: DataType, right: DataType) -> Result<DataType> {
    let failed = |failure| unresolved(symbol, &[left, right], failure);
    let (left, right) = (left.bare(), right.bare());
    if is_incomparable(left) || is_incomparable(right) {
        return Err(failed(Failure::None));
    }
    match (is_unknown(left), is_unknown(right)) {
        (true, true) => return Ok(DataType::of(TypeKind::Text)),
        (true, false) if has_operators(right) => return Ok(right),
        (false, true) if has_operators(left) => return Ok(left),
        _ if left == right && has_operators(left) => return Ok(left),
        _ => {}
    }
    if left.kind.is_row() && right.kind.is_row() && left.array == right.array {
        return row_comparison(left, right).ok_or_else(|| failed(Failure::None));
    }
    if left.array || right.array {
        return array_comparison(left, right).ok_or_else(|| failed(Failure::None));
    }
    if let Some(between) = family_comparison(left, right) {
        return Ok(between);
    }
    Ok(select(SIGNATURES.iter().copied(), &[left, right], true).map_err(failed)?.function)
}

/// An anonymous row takes the named type of the other side. Rows of two named types compare field by field.
fn row_comparison(left: DataType, right: DataType) -> Option<DataType> {
    match (left.kind, right.kind) {
        (TypeKind::Composite(_), TypeKind::Composite(_)) => Some(DataType { kind: TypeKind::Record, ..left }),
        (TypeKind::Composite(_), _) => Some(left),
        (_, TypeKind::Composite(_)) => Some(right),
        _ => common_type(&[left, right]),
    }
}

fn array_comparison(left: DataType, right: DataType) -> Option<DataType> {
    match left.array && right.array {
        true if is_implicit(left, right) => Some(right),
        true if is_implicit(right, left) => Some(left),
        _ => None,
    }
}

/// Types of one family compare by the wider one: PostgreSQL has operators across them.
fn family_comparison(left: DataType, right: DataType) -> Option<DataType> {
    let rank = |data_type: DataType| match data_type.kind {
        TypeKind::Date => Some((0, 0)),
        TypeKind::Timestamp => Some((0, 1)),
        TypeKind::Timestamptz => Some((0, 2)),
        TypeKind::Int2 => Some((1, 0)),
        TypeKind::Int4 => Some((1, 1)),
        TypeKind::Int8 => Some((1, 2)),
        TypeKind::Float4 => Some((2, 0)),
        TypeKind::Float8 => Some((2, 1)),
        // name with text and varchar compares as text.
        TypeKind::Name | TypeKind::Varchar | TypeKind::Text => Some((3, 0)),
        kind if kind.is_object_name() || kind == TypeKind::Oid => Some((4, 0)),
        TypeKind::Numeric => Some((5, 0)),
        _ => None,
    };
    let ((left_family, left_rank), (right_family, right_rank)) = (rank(left)?, rank(right)?);
    if left_family != right_family {
        // Floats with other numbers: as the preferred type, though a numeric converts to real just as well.
        let mixed = matches!((left_family, right_family), (1 | 5, 2) | (2, 1 | 5));
        return mixed.then_some(DataType::of(TypeKind::Float8));
    }
    let wider = if left_rank >= right_rank { left } else { right };
    Some(match left_family {
        3 => DataType::of(TypeKind::Text),
        4 => DataType::of(TypeKind::Oid),
        _ => wider,
    })
}
