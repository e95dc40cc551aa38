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
