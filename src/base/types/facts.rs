//! The table of types: one row for each kind.

use super::{
    TypeKind,
    functions::{self, Functions},
};

/// What PostgreSQL's `pg_type` knows of a kind.
pub(super) struct Facts {
    pub oid: u32,
    /// 0 when there is no array of it.
    pub array_oid: u32,
    /// Bytes of a value; -1 when it varies.
    pub length: i16,
    /// `typcategory`.
    pub category: u8,
    pub preferred: bool,
    /// `typname`.
    pub name: &'static str,
    /// What `format_type` shows.
    pub shown: &'static str,
    pub functions: &'static Functions,
}

const ENUM: Facts = Facts {
    oid: 0,
    array_oid: 0,
    length: 4,
    category: b'E',
    preferred: false,
    name: "enum",
    shown: "enum",
    functions: &functions::ENUM,
};

const UNICODE_CITEXT: Facts = Facts {
    oid: 13_700,
    array_oid: 13_701,
    length: -1,
    category: b'S',
    preferred: false,
    name: "citext",
    shown: "citext",
    functions: &functions::UNICODE_CITEXT,
};

const COMPOSITE: Facts =
    Facts { length: -1, category: b'C', name: "record", shown: "record", functions: &functions::ROW, ..ENUM };

macro_rules! facts {
    ($(
        $kind:ident $oid:literal $array:literal $length:literal $category:literal $preferred:literal $name:literal
        $shown:literal $functions:ident;
    )*) => {
        impl TypeKind {
            #[inline]
            pub(super) fn facts(self) -> &'static Facts {
                match self {
                    $(TypeKind::$kind => {
                        const ROW: Facts = Facts {
                            oid: $oid,
                            array_oid: $array,
                            length: $length,
                            category: $category,
                            preferred: $preferred == 1,
                            name: $name,
                            shown: $shown,
                            functions: &functions::$functions,
                        };
                        &ROW
                    })*
                    TypeKind::UnicodeCitext => &UNICODE_CITEXT,
                    TypeKind::Enum(_) => &ENUM,
                    TypeKind::Composite(_) => &COMPOSITE,
                }
            }
        }

        /// Every built-in kind.
        pub const KINDS: &[TypeKind] = &[$(TypeKind::$kind),*];
    };
}

facts! {
    Unknown 705 0 -2 b'X' 0 "unknown" "unknown" SCALAR;
    Void 2278 0 4 b'P' 0 "void" "void" SCALAR;
    Record 2249 2287 -1 b'P' 0 "record" "record" ROW;
    Bool 16 1000 1 b'B' 1 "bool" "boolean" SCALAR;
    Int2 21 1005 2 b'N' 0 "int2" "smallint" SCALAR;
    Int4 23 1007 4 b'N' 0 "int4" "integer" SCALAR;
    Int8 20 1016 8 b'N' 0 "int8" "bigint" SCALAR;
    Float4 700 1021 4 b'N' 0 "float4" "real" SCALAR;
    Float8 701 1022 8 b'N' 1 "float8" "double precision" SCALAR;
    Numeric 1700 1231 -1 b'N' 0 "numeric" "numeric" SCALAR;
    Text 25 1009 -1 b'S' 1 "text" "text" SCALAR;
    Varchar 1043 1015 -1 b'S' 0 "varchar" "character varying" SCALAR;
    Bpchar 1042 1014 -1 b'S' 0 "bpchar" "character" PADDED;
    Char 18 1002 1 b'Z' 0 "char" "\"char\"" SCALAR;
    Name 19 1003 64 b'S' 0 "name" "name" SCALAR;
    Bytea 17 1001 -1 b'U' 0 "bytea" "bytea" SCALAR;
    Date 1082 1182 4 b'D' 0 "date" "date" SCALAR;
    Time 1083 1183 8 b'D' 0 "time" "time without time zone" SCALAR;
    Timetz 1266 1270 12 b'D' 0 "timetz" "time with time zone" SCALAR;
    Timestamp 1114 1115 8 b'D' 0 "timestamp" "timestamp without time zone" SCALAR;
    Timestamptz 1184 1185 8 b'D' 1 "timestamptz" "timestamp with time zone" SCALAR;
    Interval 1186 1187 16 b'T' 1 "interval" "interval" SCALAR;
    Uuid 2950 2951 16 b'U' 0 "uuid" "uuid" SCALAR;
    Json 114 199 -1 b'U' 0 "json" "json" SCALAR;
    Jsonb 3802 3807 -1 b'U' 0 "jsonb" "jsonb" JSONB;
    Oid 26 1028 4 b'N' 1 "oid" "oid" SCALAR;
    Regclass 2205 2210 4 b'N' 0 "regclass" "regclass" SCALAR;
    Regtype 2206 2211 4 b'N' 0 "regtype" "regtype" SCALAR;
    Regproc 24 1008 4 b'N' 0 "regproc" "regproc" SCALAR;
    Regnamespace 4089 4090 4 b'N' 0 "regnamespace" "regnamespace" SCALAR;
    Regrole 4096 4097 4 b'N' 0 "regrole" "regrole" SCALAR;
    Regprocedure 2202 2207 4 b'N' 0 "regprocedure" "regprocedure" SCALAR;
    Regoper 2203 2208 4 b'N' 0 "regoper" "regoper" SCALAR;
    Regoperator 2204 2209 4 b'N' 0 "regoperator" "regoperator" SCALAR;
    Regcollation 4191 4192 4 b'N' 0 "regcollation" "regcollation" SCALAR;
    Regconfig 3734 3735 4 b'N' 0 "regconfig" "regconfig" SCALAR;
    Xid 28 1011 4 b'U' 0 "xid" "xid" SCALAR;
    Cid 29 1012 4 b'U' 0 "cid" "cid" SCALAR;
    Tid 27 1010 6 b'U' 0 "tid" "tid" TID;
    PgLsn 3220 3221 8 b'U' 0 "pg_lsn" "pg_lsn" LSN;
    Aclitem 1033 1034 12 b'U' 0 "aclitem" "aclitem" SCALAR;
    PgNodeTree 194 0 -1 b'Z' 0 "pg_node_tree" "pg_node_tree" SCALAR;
    Refcursor 1790 2201 -1 b'U' 0 "refcursor" "refcursor" SCALAR;
    Jsonpath 4072 4073 -1 b'U' 0 "jsonpath" "jsonpath" SCALAR;
    Inet 869 1041 -1 b'I' 1 "inet" "inet" INET;
    Cidr 650 651 -1 b'I' 0 "cidr" "cidr" INET;
    Macaddr 829 1040 6 b'U' 0 "macaddr" "macaddr" MACADDR;
    Macaddr8 774 775 8 b'U' 0 "macaddr8" "macaddr8" MACADDR;
    Bit 1560 1561 -1 b'V' 0 "bit" "bit" BITS;
    Varbit 1562 1563 -1 b'V' 1 "varbit" "bit varying" BITS;
    // Drivers take oids below 10,000 for types that they must know.
    Citext 13_700 13_701 -1 b'S' 0 "citext" "citext" CITEXT;
    Cstring 2275 1263 -2 b'P' 0 "cstring" "cstring" SCALAR;
    Trigger 2279 0 4 b'P' 0 "trigger" "trigger" SCALAR;
    EventTrigger 3838 0 4 b'P' 0 "event_trigger" "event_trigger" SCALAR;
    Internal 2281 0 8 b'P' 0 "internal" "internal" SCALAR;
    Any 2276 0 4 b'P' 0 "any" "\"any\"" SCALAR;
    AnyElement 2283 0 4 b'P' 0 "anyelement" "anyelement" SCALAR;
    AnyArray 2277 0 -1 b'P' 0 "anyarray" "anyarray" SCALAR;
    AnyNonArray 2776 0 4 b'P' 0 "anynonarray" "anynonarray" SCALAR;
    AnyEnum 3500 0 4 b'P' 0 "anyenum" "anyenum" SCALAR;
    AnyCompatible 5077 0 4 b'P' 0 "anycompatible" "anycompatible" SCALAR;
    AnyCompatibleArray 5078 0 -1 b'P' 0 "anycompatiblearray" "anycompatiblearray" SCALAR;
    Tsvector 3614 3643 -1 b'U' 0 "tsvector" "tsvector" SEARCH;
    Tsquery 3615 3645 -1 b'U' 0 "tsquery" "tsquery" SEARCH;
    Regdictionary 3769 3770 4 b'N' 0 "regdictionary" "regdictionary" SCALAR;
}
