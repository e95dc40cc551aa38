//! Short names for types in the signature tables, and type names in messages.

use super::resolve::Slot;
use crate::base::types::{DataType, TypeKind};

const fn of(kind: TypeKind) -> Slot {
    Slot::Exact(DataType::of(kind))
}

pub const BOOL: Slot = of(TypeKind::Bool);
pub const INT2: Slot = of(TypeKind::Int2);
pub const INT4: Slot = of(TypeKind::Int4);
pub const INT8: Slot = of(TypeKind::Int8);
pub const FLOAT4: Slot = of(TypeKind::Float4);
pub const FLOAT8: Slot = of(TypeKind::Float8);
pub const NUMERIC: Slot = of(TypeKind::Numeric);
pub const TEXT: Slot = of(TypeKind::Text);
pub const BPCHAR: Slot = of(TypeKind::Bpchar);
pub const CHAR: Slot = of(TypeKind::Char);
pub const NAME: Slot = of(TypeKind::Name);
pub const BYTEA: Slot = of(TypeKind::Bytea);
pub const DATE: Slot = of(TypeKind::Date);
pub const TIME: Slot = of(TypeKind::Time);
pub const TIMETZ: Slot = of(TypeKind::Timetz);
pub const TIMESTAMP: Slot = of(TypeKind::Timestamp);
pub const TIMESTAMPTZ: Slot = of(TypeKind::Timestamptz);
pub const INTERVAL: Slot = of(TypeKind::Interval);
pub const UUID: Slot = of(TypeKind::Uuid);
pub const OID: Slot = of(TypeKind::Oid);
pub const REGCLASS: Slot = of(TypeKind::Regclass);
pub const REGTYPE: Slot = of(TypeKind::Regtype);
pub const CITEXT: Slot = of(TypeKind::Citext);
pub const INET: Slot = of(TypeKind::Inet);
pub const CIDR: Slot = of(TypeKind::Cidr);
pub const MACADDR: Slot = of(TypeKind::Macaddr);
pub const MACADDR8: Slot = of(TypeKind::Macaddr8);
pub const TID: Slot = of(TypeKind::Tid);
pub const LSN: Slot = of(TypeKind::PgLsn);
pub const BIT: Slot = of(TypeKind::Bit);
pub const VARBIT: Slot = of(TypeKind::Varbit);
pub const TEXT_ARRAY: Slot = Slot::Exact(DataType::array_of(TypeKind::Text));
pub const NAME_ARRAY: Slot = Slot::Exact(DataType::array_of(TypeKind::Name));
pub const INT4_ARRAY: Slot = Slot::Exact(DataType::array_of(TypeKind::Int4));
pub const ANY: Slot = Slot::Any;
pub const ELEMENT: Slot = Slot::AnyElement;
pub const ARRAY: Slot = Slot::AnyArray;
pub const COMPATIBLE: Slot = Slot::AnyCompatible;

/// A type's name as messages have it (`integer`, `character varying`, `text[]`).
pub fn name(data_type: DataType) -> String {
    if data_type.kind.user_oid().is_some() {
        return data_type.to_string();
    }
    let name = data_type.kind.shown();
    if data_type.array { format!("{name}[]") } else { name.to_owned() }
}
