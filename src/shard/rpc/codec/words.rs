//! The forms of ids, packs of writes, and the placement of rows.

use super::{
    form::{Form, named, named_in_arc},
    reader::{Reader, broken},
    writer::Writer,
};
use crate::{
    base::{
        ids::{DatabaseId, IndexId, NodeId, ShardId, StorageId, TableId, TabletId},
        pack::Pack,
    },
    cluster::{Change, Topology, encoding},
    error::Result,
    txn::Ownership,
};
use std::sync::Arc;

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

newtype!(DatabaseId IndexId NodeId ShardId TabletId StorageId TableId);

/// As it lies in memory.
impl Form for Pack {
    fn write(&self, to: &mut Writer<'_>) {
        to.bytes(self.as_bytes());
    }

    fn read(from: &mut Reader<'_>) -> Result<Pack> {
        Pack::from_bytes(from.bytes()?.to_vec()).ok_or_else(|| broken("a pack holds something that is no write"))
    }
}

named! {
    Ownership, "list of partitions";
}

named_in_arc! {
    Topology, "topology";
    crate::catalog::Keyspace, "keyspace";
}

impl Form for Change {
    fn write(&self, to: &mut Writer<'_>) {
        to.named(self);
    }

    fn read(from: &mut Reader<'_>) -> Result<Change> {
        from.named_with("change of the topology", encoding::decode_change)
    }
}
