//! What a core remembers of the moves of partitions.

use crate::{
    base::ids::KeyspaceId,
    catalog::{Catalog, Keyspace},
};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    sync::Arc,
};

/// Earlier maps of all keyspaces together.
const MAPS_MAX: usize = 32;

/// A keyspace with the version of a catalog that has it.
pub type PartitionMap = (u64, Arc<Keyspace>);

/// The recent moves.
#[derive(Default)]
pub(super) struct Moves {
    last: Cell<u64>,
    /// The maps that they have replaced, newest first.
    replaced: RefCell<VecDeque<PartitionMap>>,
    /// The last maps of the keyspaces that indexes have lost, newest first.
    dropped: RefCell<VecDeque<PartitionMap>>,
}

impl Moves {
    /// The version of the newest catalog in which a partition may have changed its tablet.
    pub fn last(&self) -> u64 {
        self.last.get()
    }

    /// Follows the installation of a catalog.
    pub fn note(&self, before: &Catalog, now: &Catalog) {
        let mut replaced = self.replaced.borrow_mut();
        let moved = now.keyspaces_before_moves(before);
        // A partition may have moved and come back in the versions that this core has missed.
        if now.version() > before.version() + 1 || !moved.is_empty() {
            self.last.set(now.version());
        }
        moved.into_iter().for_each(|keyspace| replaced.push_front((before.version(), keyspace)));
        replaced.truncate(MAPS_MAX);
        let mut dropped = self.dropped.borrow_mut();
        for table in now.tables_changed_since(before).into_iter().filter_map(|id| before.table(id)) {
            let lost = table.keyspaces().filter(|id| *id != table.keyspace && now.keyspace(*id).is_none());
            lost.filter_map(|id| before.keyspace(id)).for_each(|it| dropped.push_front((before.version(), it.clone())));
            dropped.truncate(MAPS_MAX);
        }
    }

    /// The last map of a keyspace that an index has lost lately.
    pub fn dropped(&self, id: KeyspaceId) -> Option<PartitionMap> {
        self.dropped.borrow().iter().find(|(_, keyspace)| keyspace.id == id).cloned()
    }

    /// The map of a keyspace in the current catalog, and then the earlier ones.
    pub fn maps(&self, current: &Catalog, id: KeyspaceId) -> Vec<PartitionMap> {
        let (now, replaced) = (current.keyspace(id).map(|it| (current.version(), it.clone())), self.replaced.borrow());
        now.into_iter().chain(replaced.iter().filter(|(_, keyspace)| keyspace.id == id).cloned()).collect()
    }
}
