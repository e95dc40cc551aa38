//! Retired storages: those that a leader-follower or multi-leader table has lost by TRUNCATE, a rewrite or DROP.
//!
//! A node that is cut off goes on acknowledging writes to such a storage. To list them in `system.divergent_ops` later, it needs the
//! table's old definition, and must tell them from the rows that the statement removed. The schema change stores both in the
//! system tablet, outside the catalog:
//!
//! ```text
//! SYSTEM_STORAGE · RETIRED · 0 · storage u32     RetiredStorage
//! SYSTEM_STORAGE · RETIRED · 1 · slot u32        the storages (u32 each) that the slot's last version of the catalog retired
//! ```
//!
//! Versions of the catalog take the slots in turn, and remove the storages of the slot's last user. That bounds the rows.

use super::{Catalog, ReplicationMode, SYSTEM_STORAGE, Table};
use crate::{
    base::{
        ids::{DatabaseId, PartitionId, StorageId, TabletId},
        key::{self, system::RETIRED},
        msgpack,
        time::Timestamp,
        types::{DataType, EnumLabel, RowField, TypeCatalog},
    },
    error::{Error, Result},
};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// A retired storage is remembered for at least so many versions of the catalog.
const SLOTS: u64 = 1 << 16;

/// A table with its place in a database, which the catalog may no longer have.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct NamedTable {
    pub database: DatabaseId,
    pub schema: String,
    pub table: Table,
    /// The enums and composite types of its columns by oid, since they may be dropped after it.
    #[serde(default)]
    labels: BTreeMap<u32, Vec<EnumLabel>>,
    #[serde(default)]
    fields: BTreeMap<u32, Vec<RowField>>,
}

/// Only what printing the table's values needs.
impl TypeCatalog for NamedTable {
    fn type_name(&self, _: u32) -> Option<String> {
        None
    }

    fn labels(&self, oid: u32) -> Option<&[EnumLabel]> {
        self.labels.get(&oid).map(Vec::as_slice)
    }

    fn composite_fields(&self, oid: u32) -> Option<Arc<[RowField]>> {
        self.fields.get(&oid).map(|fields| fields.as_slice().into())
    }

    fn database_of_type(&self, _: u32) -> Option<DatabaseId> {
        Some(self.database)
    }

    fn base_type(&self, oid: u32) -> Option<DataType> {
        DataType::from_oid(oid)
    }
}

/// What the replicas of a multi-leader tablet had written when a schema change began to commit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct WrittenBefore {
    pub tablet: TabletId,
    /// The operations of the replicas that answered, as runs: origin node, first and last sequence number.
    pub operations: Vec<(u32, u64, u64)>,
    /// For the node of each replica, a stamp that all its later writes are above.
    pub stamps: Vec<(u32, Timestamp)>,
}

/// The stored row of a retired storage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct RetiredStorage {
    pub table: NamedTable,
    /// Empty for a leader-follower table, whose lost rows follow from the fork of a log.
    pub written: Vec<WrittenBefore>,
    /// Whether a change of replication has retired it. Releases up to 0.3 neither write nor read this.
    #[serde(default)]
    pub has_switched: Option<bool>,
}

impl RetiredStorage {
    /// Whether its rows live on in another storage, which lacks the late writes to this one.
    pub fn was_copied(&self, catalog: &Catalog) -> bool {
        self.has_switched.unwrap_or_else(|| super::replacement::has_switched(catalog, &self.table.table))
    }

    /// The key of a storage's row.
    pub fn key(storage: StorageId) -> Vec<u8> {
        row_key(0, storage.0)
    }

    /// The key of the slot of a version of the catalog.
    pub fn slot_key(version: u64) -> Vec<u8> {
        row_key(1, (version % SLOTS) as u32)
    }

    /// The value of its row.
    pub fn encode(&self) -> Result<Vec<u8>> {
        msgpack::encode(self).map_err(|cause| Error::internal("a retired storage cannot be encoded").with_cause(cause))
    }

    /// Reads the value of a row.
    pub fn decode(bytes: &[u8]) -> Result<RetiredStorage> {
        msgpack::decode(bytes).map_err(|cause| Error::corrupt("a retired storage cannot be decoded").with_cause(cause))
    }
}

fn row_key(kind: u8, number: u32) -> Vec<u8> {
    [&key::prefix(SYSTEM_STORAGE, RETIRED, PartitionId(0))[..], &[kind], &number.to_be_bytes()].concat()
}

impl Catalog {
    /// A table with its place. `None` for an internal one, which is in no schema.
    pub fn named(&self, table: &Table) -> Option<NamedTable> {
        let schema = self.schema(table.schema)?;
        let types = BTreeSet::from_iter(
            table.live_columns().flat_map(|(_, column)| self.types_within(column.data_type.into())),
        );
        let labels = types.iter().filter_map(|&oid| Some((oid, self.labels(oid)?.to_vec()))).collect();
        let fields = types.iter().filter_map(|&oid| Some((oid, self.composite_fields(oid)?.to_vec()))).collect();
        Some(NamedTable {
            database: schema.database,
            schema: schema.name.clone(),
            table: table.clone(),
            labels,
            fields,
        })
    }

    /// The leader-follower and multi-leader tables of `base`, from which this catalog was made, whose storages it does not have.
    pub fn retired_since<'b>(&self, base: &'b Catalog) -> Vec<&'b Arc<Table>> {
        let is_retired = |table: &&Arc<Table>| {
            self.is_gone(table.storage)
                && base.keyspace(table.keyspace).is_some_and(|it| it.replication.mode != ReplicationMode::Raft)
        };
        self.tables_changed_since(base).into_iter().filter_map(|id| base.table(id)).filter(is_retired).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The fields of a row of release 0.3, without the length of their map.
    const FIELDS: &[u8] = b"\xa5table\x85\xa8database\x01\xa6schema\xa1s\xa5table\x8c\xa2id\x02\xa6schema\x03\xa4name\xa1t\
        \xa8keyspace\x04\xa7storage\x05\xa7version\x06\xa7columns\x90\xabprimary_key\xc0\xa7indexes\x90\xaanext_index\x01\
        \xb1partition_columns\xc0\xa6engine\xa3Lsm\xa6labels\x80\xa6fields\x80\xa7written\x90";

    #[test]
    fn the_switch_is_a_named_field_that_older_rows_lack() {
        let old = RetiredStorage::decode(&[&b"\x82"[..], FIELDS].concat()).unwrap();
        assert_eq!(old.has_switched, None);
        let new = RetiredStorage { has_switched: Some(true), ..old };
        let row = [&b"\x83"[..], FIELDS, &b"\xachas_switched\xc3"[..]].concat();
        assert_eq!(RetiredStorage::decode(&row).unwrap(), new);
        assert_eq!(new.encode().unwrap(), row);
    }
}
