//! The forms of ids, times, writes, and what a transaction tells of itself.

use super::{
    form::{Form, choice, record},
    reader::{Reader, broken},
    writer::Writer,
};
use crate::{
    base::{
        ids::{DatabaseId, IndexId, NodeId, PartitionId, ShardId, StorageId, TableId, TabletId, TransactionId},
        pack::Pack,
        time::Timestamp,
        types::{DataType, TypeKind},
        write::{Write, WriteKind},
    },
    error::Result,
    txn::{Decision, LoadStep, Outcome, ReadView, SchemaVersion, TableUse, WaitsFor},
};

/// The form of a newtype is that of what it holds.
macro_rules! newtype {
    ($($name:ident)*) => {
        $(impl Form for $name {
            #[inline]
            fn write(&self, to: &mut Writer<'_>) {
                self.0.write(to);
            }

            #[inline]
            fn read(from: &mut Reader<'_>) -> Result<$name> {
                Form::read(from).map($name)
            }
        })*
    };
}

newtype!(DatabaseId IndexId NodeId PartitionId ShardId TabletId StorageId TableId TransactionId Timestamp);

record!(ReadView { snapshot, transaction, statement, schema });
record!(SchemaVersion { catalog, table });
record!(TableUse { table, version });
record!(WaitsFor { serial, waiter, holder });
record!(Write { key, kind });

choice!(WriteKind, "kind of write":
    1 Put(value),
    2 Insert(value),
    3 Delete,
    4 Lock,
);

choice!(LoadStep, "step of a load":
    1 More,
    2 Ready,
    3 Keep,
);

choice!(Decision, "decision":
    1 Commit(at),
    2 Abort,
);

choice!(Outcome, "outcome":
    1 Prepared(at),
    2 Committed(at),
    3 Unknown,
);

/// As it lies in memory.
impl Form for Pack {
    fn write(&self, to: &mut Writer<'_>) {
        to.bytes(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Pack> {
        Pack::from_bytes(from.bytes()?.to_vec()).ok_or_else(|| broken("a pack holds something that is no write"))
    }
}

record!(DataType { kind, array, modifier });

choice!(TypeKind, "type":
    0 Unknown,
    1 Void,
    2 Record,
    3 Bool,
    4 Int2,
    5 Int4,
    6 Int8,
    7 Float4,
    8 Float8,
    9 Numeric,
    10 Text,
    11 Varchar,
    12 Bpchar,
    13 Char,
    14 Name,
    15 Bytea,
    16 Date,
    17 Time,
    18 Timetz,
    19 Timestamp,
    20 Timestamptz,
    21 Interval,
    22 Uuid,
    23 Json,
    24 Jsonb,
    25 Oid,
    26 Regclass,
    27 Regtype,
    28 Regproc,
    29 Regnamespace,
);
