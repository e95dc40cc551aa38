//! The state of `ALTER TABLE … SET (replication = …)` or `SET (partitioning = …)` in the catalog.
//!
//! The statement adds a *replacement*: a hidden table with the new options, in a keyspace and a storage of its own. A job fills it
//! (`coordinator/jobs/replication`), and one commit gives its keyspace and storage to the table. The table's descriptor does not
//! change before that, so removing the replacement cancels the job, and a backup has no trace of it.

use super::{Catalog, Relation, SQL_KEYSPACE, Table, TableStatistics, rebase, salting::NO_SCHEMA};
use crate::{
    base::{
        ids::{KeyspaceId, NodeId, Seat, TableId, TabletId},
        sqlstate::SqlState,
        time::Timestamp,
    },
    error::Error,
};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// What the descriptor of a replacement records about its job.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicationChange {
    pub table: TableId,
    /// The node whose first core runs the job.
    pub runner: NodeId,
    /// The error that has kept the job from going on for some seconds.
    pub obstacle: Option<String>,
    /// Set when the job has given up. The replacement then has no rows, and stays until the table's next change of replication.
    pub refusal: Option<Refusal>,
    pub checkpoint: Option<Checkpoint>,
    /// The statement has declared a partitioning, so the table's bounds do not carry over.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub repartitions: bool,
}

/// Where the copy goes on after its node has restarted, or on another node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    /// A hash of the definition and the partitions that the positions are valid for.
    pub fingerprint: [u8; 16],
    /// Every node keeps the deletions after this time.
    pub snapshot: Timestamp,
    /// The first stamp for multi-leader records that no runner has reserved.
    pub free_stamp: Timestamp,
    /// The epochs of the leader-follower tablets that were read or written.
    pub epochs: Vec<(TabletId, u64)>,
    /// One for each tablet of the table, in their order.
    pub positions: Vec<CopyPosition>,
}

/// The replacement has every change up to `since` of a tablet's keys before `rest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CopyPosition {
    /// The core and incarnation of the multi-leader replica that is read. `since` is then by its clock.
    pub replica: Option<(Seat, u32)>,
    pub since: Timestamp,
    pub rest: Vec<u8>,
    /// The bytes of the rows before `rest`.
    pub bytes: u64,
}

/// The error that has ended a job, for the statement that waits for it on any node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Refusal {
    state: String,
    message: String,
    hint: Option<String>,
}

impl Refusal {
    /// The error for the client.
    pub fn to_error(&self) -> Error {
        let state = SqlState::from_text(&self.state).unwrap_or(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE);
        let error = Error::new(state, self.message.clone()).with_detail("The table keeps its replication options.");
        self.hint.iter().fold(error, |error, hint| error.with_hint(hint.clone()))
    }
}

/// A replacement with the state of its job.
#[derive(Clone, Copy)]
pub struct Replacement<'c> {
    pub hidden: &'c Arc<Table>,
    pub change: &'c ReplicationChange,
}

fn all(catalog: &Catalog) -> impl Iterator<Item = Replacement<'_>> {
    let names = catalog.relations.get(&NO_SCHEMA).into_iter().flat_map(|names| names.values());
    names.filter_map(move |relation| {
        let Relation::Table(id) = relation else { return None };
        let hidden = catalog.table(*id)?;
        Some(Replacement { hidden, change: hidden.replaces.as_deref()? })
    })
}

/// The replacements that are being filled.
pub fn pending(catalog: &Catalog) -> impl Iterator<Item = Replacement<'_>> {
    all(catalog).filter(|it| it.change.refusal.is_none())
}

/// That of one table.
pub fn pending_for(catalog: &Catalog, table: TableId) -> Option<Replacement<'_>> {
    pending(catalog).find(|it| it.change.table == table)
}

/// The time after which a resumed job would ask for deletions.
pub fn oldest_checkpoint(catalog: &Catalog) -> Option<Timestamp> {
    pending(catalog).filter_map(|it| Some(it.change.checkpoint.as_ref()?.snapshot)).min()
}

/// Whether a job reads a table or index of this keyspace. A move of its partitions would make that job start over.
pub fn is_copied_from(catalog: &Catalog, keyspace: KeyspaceId) -> bool {
    pending(catalog)
        .any(|it| catalog.table(it.change.table).is_some_and(|table| table.keyspaces().any(|id| id == keyspace)))
}

/// Whether the change of the catalog that followed this descriptor has switched the table's replication. Nothing else gives a table
/// without Raft another keyspace. A further switch may bring it back to the old one, so later readers ask `RetiredStorage::was_copied`.
pub fn has_switched(catalog: &Catalog, old: &Table) -> bool {
    catalog.table(old.id).is_some_and(|new| new.keyspace != old.keyspace)
}

/// Adds the replacement `id` for a table that is to get the definition `changed`, or empties it by giving it a new storage.
pub fn stage(catalog: &mut Catalog, id: TableId, changed: &Table, runner: NodeId) {
    let name = format!("replacement_{id}");
    let repartitions = catalog.table(id).and_then(|old| old.replaces.as_ref()).is_some_and(|it| it.repartitions);
    let change =
        ReplicationChange { table: changed.id, runner, obstacle: None, refusal: None, checkpoint: None, repartitions };
    let mut hidden = Table {
        id,
        schema: NO_SCHEMA,
        name: name.clone(),
        storage: catalog.next_storage(),
        version: catalog.table(id).map_or(1, |old| old.version + 1),
        checks: Vec::new(),
        foreign_keys: Vec::new(),
        referenced_by: Vec::new(),
        triggers: Vec::new(),
        replaces: Some(Box::new(change)),
        ..changed.clone()
    };
    // All hidden tables share one name space.
    hidden.primary_key.iter_mut().for_each(|key| key.name = format!("{name}_pkey"));
    hidden.indexes.iter_mut().for_each(|index| index.name = format!("{name}_{}", index.oid));
    catalog.put_table(hidden);
}

/// Changes the state of the job that fills the replacement `id`, if that still exists.
pub fn edit(catalog: &mut Catalog, id: TableId, edit: impl FnOnce(&mut ReplicationChange)) {
    let Some(mut hidden) = catalog.table(id).map(|hidden| Table::clone(hidden)) else { return };
    if let Some(change) = hidden.replaces.as_deref_mut() {
        edit(change);
    }
    catalog.put_table(hidden);
}

/// Gives the replacement a new version, so that its tablets refuse the commits of earlier runners, and records a checkpoint.
pub fn resume(catalog: &mut Catalog, hidden: &Table, checkpoint: Checkpoint) {
    catalog.put_table(Table { version: hidden.version + 1, ..hidden.clone() });
    edit(catalog, hidden.id, |change| change.checkpoint = Some(checkpoint));
}

/// Ends that job with an error, and releases the replacement's storage and keyspace.
pub fn refuse(catalog: &mut Catalog, id: TableId, error: &Error) {
    let Some(old) = catalog.table(id).cloned() else { return };
    catalog.remove_table(id);
    let empty = Table::new(id, NO_SCHEMA, &old.name, SQL_KEYSPACE, catalog.next_storage());
    catalog.put_table(Table { version: old.version + 1, replaces: old.replaces.clone(), ..empty });
    // The client knows no hidden table.
    let table = old.replaces.as_ref().and_then(|change| catalog.table(change.table));
    let message = error.message().replace(old.name.as_str(), table.map_or("", |table| table.name.as_str()));
    let state = error.state().as_str().to_owned();
    let refusal = Refusal { state, message, hint: error.hint().map(String::from) };
    edit(catalog, id, |change| (change.refusal, change.checkpoint) = (Some(refusal), None));
}

/// Removes the replacement of a table, pending or refused.
pub fn discard(catalog: &mut Catalog, table: TableId) {
    let found = all(catalog).find(|it| it.change.table == table).map(|it| it.hidden.id);
    if let Some(id) = found {
        catalog.remove_table(id);
    }
}

/// Gives the table `old` the definition `changed`, with the rows of its replacement.
pub fn switch(catalog: &mut Catalog, old: &Table, mut changed: Table, hidden: &Table) {
    let (storage, version) = (hidden.storage, catalog.version() + 1);
    if let Some(statistics) = catalog.statistics(old).cloned() {
        catalog.put_statistics(TableStatistics { storage, version, ..TableStatistics::clone(&statistics) });
    }
    changed.is_auto = hidden.is_auto;
    changed.indexes.iter_mut().for_each(|index| index.keyspace = hidden.own_keyspace_of(index.id));
    catalog.put_table(Table { keyspace: hidden.keyspace, storage, version: old.version + 1, ..changed });
    catalog.remove_table(hidden.id);
    rebase::remove_if_unused(catalog, old.keyspaces().collect());
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        base::ids::{SchemaId, TabletId},
        catalog::{Keyspace, apply, differences},
    };

    /// A catalog with a table and its replacement, and these two.
    fn staged() -> (Catalog, Table, Arc<Table>) {
        let mut catalog = Catalog::bootstrap(1);
        let [from, to] = [(); 2].map(|()| KeyspaceId(catalog.next_oid()));
        for id in [from, to] {
            catalog.put_keyspace(Keyspace::hashed(id, "hash", 1, 2, &[TabletId(0)]));
        }
        let table = Table::new(TableId(catalog.next_oid()), SchemaId(2201), "t", from, catalog.next_storage());
        catalog.put_table(table.clone());
        let id = TableId(catalog.next_oid());
        stage(&mut catalog, id, &Table { keyspace: to, ..table.clone() }, NodeId(1));
        let hidden = pending_for(&catalog, table.id).unwrap().hidden.clone();
        (catalog, table, hidden)
    }

    #[test]
    fn a_node_that_gets_the_switch_as_a_delta_keeps_the_new_storage() {
        let (mut other, table, hidden) = staged();
        let mut switched = other.clone();
        switch(&mut switched, &table, table.clone(), &hidden);
        let rows = differences(Some(&other), &switched).unwrap();
        apply(&mut other, rows).unwrap();
        assert_eq!(other, switched);
        assert_eq!(other.table_of_storage(hidden.storage).unwrap().id, table.id);
        assert!(other.is_gone(table.storage) && other.keyspace(table.keyspace).is_none());
    }

    #[test]
    fn a_refusal_and_a_drop_release_the_copy() {
        let (mut refused, table, hidden) = staged();
        let mut dropped = refused.clone();
        refuse(&mut refused, hidden.id, &Error::unsupported("this"));
        dropped.remove_table(table.id);
        for catalog in [refused, dropped] {
            assert!(catalog.is_gone(hidden.storage) && catalog.keyspace(hidden.keyspace).is_none());
            assert_eq!(pending(&catalog).count(), 0);
        }
    }
}
