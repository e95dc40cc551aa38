//! The first rows of the system tablet in a cluster that a single node has grown into.

use super::{oracle, topology};
use crate::{
    base::{ids::PartitionId, key, time::Timestamp},
    catalog::{
        self, CLUSTER_SYSTEM_TABLET, SYSTEM_KEYSPACE, SYSTEM_PREFIX, sequence_blocks::Counter,
        temporary_rows::StorageBlock,
    },
    cluster::{Topology, encoding},
    error::{Error, Result},
};
use std::collections::BTreeMap;

/// The rows of a system tablet, by key.
pub struct SystemRows(pub BTreeMap<Vec<u8>, Vec<u8>>);

/// Whether a row goes to the cluster as it is. These record numbers that must not be given out again, and slots,
/// whose readers must learn that they are invalid. The marks let the cluster continue the node's backups.
fn is_copied(key: &[u8]) -> bool {
    Counter::id_of(key).is_some()
        || key.starts_with(&StorageBlock::count_key())
        || SystemRows::is_slot(key)
        || key == SystemRows::backup_marks_key()
}

impl SystemRows {
    /// The key of the marks that backups leave in their source.
    pub fn backup_marks_key() -> Vec<u8> {
        key::prefix(catalog::SYSTEM_STORAGE, key::system::BACKUP_MARKS, PartitionId(0)).to_vec()
    }

    /// Whether a row is that of a replication slot.
    pub fn is_slot(key: &[u8]) -> bool {
        key.starts_with(&key::prefix(catalog::SYSTEM_STORAGE, key::system::SLOTS, PartitionId(0)))
    }

    /// Whether a row of a single node's first tablet belongs to the system tablet, and not to the tablet itself.
    pub fn includes(key: &[u8]) -> bool {
        key.starts_with(&SYSTEM_PREFIX) || key == topology::row_key() || is_copied(key)
    }

    /// The stored topology. A single node has one only once a setting was changed.
    pub fn topology(&self) -> Result<Option<Topology>> {
        self.0.get(&topology::row_key()).map(|row| encoding::from_row(row)).transpose()
    }

    /// The catalog that the rows make up.
    pub fn catalog(&self) -> Result<catalog::Catalog> {
        let rows = self.0.iter().filter(|(key, _)| key.starts_with(&SYSTEM_PREFIX));
        catalog::from_rows(rows.map(|(key, value)| (key.clone(), value.clone())))
    }

    /// The rows of a cluster that takes over from a single node, whose timestamps are all at or below `clock`.
    pub fn promoted(&self, cluster: &Topology, clock: Timestamp) -> Result<SystemRows> {
        let mut catalog = self.catalog()?;
        let system = catalog.keyspace(SYSTEM_KEYSPACE).ok_or_else(|| Error::corrupt("the node has no catalog"))?;
        let system = system.edited(|partitions| partitions[0].tablet = CLUSTER_SYSTEM_TABLET);
        catalog.put_keyspace(system);
        // Cores start with a catalog of version 1, and install only newer ones.
        catalog.advance();
        let rows = catalog::differences(None, &catalog)?.into_iter();
        let mut rows: BTreeMap<_, _> = rows.filter_map(|(key, value)| Some((key, value?))).collect();
        rows.extend(self.0.clone().into_iter().filter(|(key, _)| is_copied(key)));
        rows.insert(topology::row_key(), encoding::to_row(cluster)?);
        // The node's clock may be ahead of the wall clock. Commit timestamps and hidden row ids must go on from it.
        rows.insert(oracle::reservation_key(), (clock.millis() + 1).to_be_bytes().to_vec());
        Ok(SystemRows(rows))
    }
}
