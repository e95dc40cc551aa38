//! The input and output functions of types, which `pg_type` names.

use super::functions::Uncallable;
use crate::base::types::{DataType, KINDS, TypeKind};

/// Oids of the input and output functions of types are counted from here. They have names, but cannot be called.
const IO_OID_BASE: u32 = 1 << 27;
/// In the order of the columns of `pg_type`.
const IO_SUFFIXES: [&str; 4] = ["in", "out", "recv", "send"];
/// The input and output functions that whole classes of types share, numbered like those of a type with this oid.
pub const SHARED_IO: [(u32, &str, TypeKind); 3] =
    [(0, "array_", TypeKind::AnyArray), (1, "enum_", TypeKind::AnyEnum), (2, "domain_", TypeKind::Any)];

/// The built-in types other than arrays.
pub fn plain_types() -> impl Iterator<Item = DataType> {
    let vectors = [TypeKind::Int2, TypeKind::Oid].map(DataType::vector_of);
    KINDS.iter().copied().map(DataType::of).chain(vectors)
}

fn io_stem(data_type: DataType) -> String {
    use TypeKind as K;
    let is_joined = matches!(data_type.category(), b'S' | b'B' | b'N' | b'Z' | b'X') && data_type.kind != K::Numeric;
    let is_joined = is_joined || matches!(data_type.kind, K::Tid | K::Xid | K::Cid | K::Tsvector | K::Tsquery);
    let separator = if is_joined || data_type.is_vector() || data_type.kind == K::Bytea { "" } else { "_" };
    data_type.catalog_name() + separator
}

/// The input and output functions of all types.
pub(super) fn io_functions() -> impl Iterator<Item = Uncallable> {
    use TypeKind as K;
    let shared = SHARED_IO.map(|(number, stem, kind)| (number, stem.to_owned(), DataType::of(kind)));
    let own = plain_types().map(|data_type| (data_type.oid(), io_stem(data_type), data_type));
    shared.into_iter().chain(own).flat_map(|(number, stem, data_type)| {
        // Input functions of types with elements or modifiers are also given those.
        let more: &[K] = match data_type.kind {
            K::AnyEnum => &[K::Oid],
            K::AnyArray | K::Any | K::Record | K::Bpchar | K::Varchar | K::Numeric | K::Bit | K::Varbit => {
                &[K::Oid, K::Int4]
            }
            K::Time | K::Timetz | K::Timestamp | K::Timestamptz | K::Interval => &[K::Oid, K::Int4],
            _ => &[],
        };
        let input = |from: K| (Vec::from_iter([from].iter().chain(more).map(|kind| kind.oid())), data_type.oid());
        let output = |to: K| (vec![data_type.oid()], to.oid());
        let signatures = [input(K::Cstring), output(K::Cstring), input(K::Internal), output(K::Bytea)];
        (0..).zip(IO_SUFFIXES).zip(signatures).map(move |((which, suffix), (arguments, result))| Uncallable {
            oid: io_oid(number, which),
            name: format!("{stem}{suffix}"),
            arguments,
            result,
        })
    })
}

/// The oid of one of a type's four functions.
pub fn io_oid(number: u32, which: u32) -> u32 {
    IO_OID_BASE + 4 * number + which
}
