//! Restores one database of a backup into a cluster that is in use.
//!
//! The steps are those of a table's restore. The first reserves an oid for every object, so that the command can translate the oids
//! within rows. It also stages an empty *anchor* table, which names the restore and records those oids. The last step replaces the
//! anchor by the database.
//!
//! | File | Mechanism |
//! |---|---|
//! | `members.rs` | what belongs to the database, and the new oids |
//! | `objects.rs` | the change of the catalog that creates it |
//! | `roles.rs` | the roles that it names, with their settings and default privileges |
//! | `rows.rs` | translates values of `regclass` and its like |

mod members;
mod objects;
mod roles;
mod rows;

pub use rows::OidTranslation;

use self::members::Members;
use super::{
    TableChoice,
    restore::{LOCK_TIMEOUT, decode_catalog, prepare_target},
    table::commit,
};
use crate::{
    base::{
        ids::{DatabaseId, SchemaId, StorageId, TableId},
        time::Timestamp,
    },
    catalog::{Catalog, Keyspace, SQL_KEYSPACE, Table},
    coordinator::{jobs::spread::place, state::shared::Core},
    error::Result,
    kv::Transaction,
};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, future::pending};

/// What stands for the anchor among the ids of the backup's tables.
const ANCHOR: TableId = TableId(0);

/// A step that takes the rows of the backup's catalog.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DatabaseStep {
    /// Stages the tables of a backup of this timestamp.
    Begin(Timestamp),
    /// Publishes the database. Both values are from the reply to the first step.
    Finish(StorageId, DatabaseId),
}

/// The reply to a [`DatabaseStep`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseRestore {
    pub restore: StorageId,
    /// Its id and its name in the target.
    pub id: DatabaseId,
    pub name: String,
    /// The ids of its tables in the backup.
    pub tables: Vec<TableId>,
    /// Each oid of the backup with that in the target. Empty if the last step is repeated.
    pub oids: Vec<(u32, u32)>,
    /// What differs from the backup. `None` if the last step is repeated.
    pub notes: Option<Vec<String>>,
}

/// Takes a step, which may be repeated. `choice` has the names of the database.
pub async fn run(core: &Core, step: DatabaseStep, choice: &TableChoice, rows: &[u8]) -> Result<DatabaseRestore> {
    let (kv, backup) = (core.shard.kv(), decode_catalog(rows)?);
    kv.control().refresh_catalog().await?;
    let members = Members::find(&backup, choice)?;
    let (restore, id) = match step {
        DatabaseStep::Begin(timestamp) => return begin(core, &members, timestamp).await,
        DatabaseStep::Finish(restore, id) => (restore, id),
    };
    let seen = core.shard.catalog();
    if seen.database_by_id(id).is_some() && seen.is_gone(restore) {
        return Ok(members.reply(restore, id));
    }
    let done = commit(core, &seen, &|target: &mut Catalog| publish(&members, target, restore), restore).await?;
    tracing::info!(%restore, database = done.name, "a database is restored");
    Ok(done)
}

async fn begin(core: &Core, members: &Members<'_>, timestamp: Timestamp) -> Result<DatabaseRestore> {
    let used = BTreeSet::from_iter(members.tables().flat_map(Table::keyspaces));
    let keyspaces = Vec::from_iter(members.backup.keyspaces_to_restore().filter(|it| used.contains(&it.id)));
    // Before any pool gets tablets for it.
    members.check_name_is_free(&core.shard.catalog())?;
    let mut transaction = Transaction::begin(core.shard.kv());
    transaction.lock_catalog(LOCK_TIMEOUT, pending()).await?;
    let mut placed = Vec::new();
    for keyspace in keyspaces {
        placed.push(place(core, keyspace).await?);
    }
    let catalog = transaction.catalog_mut()?;
    let restore = stage(members, catalog, placed)?;
    let expected = publish(members, &mut catalog.clone(), restore)?;
    let has_row_ids = members.tables().any(|table| table.primary_key.is_none());
    prepare_target(core, catalog, members.backup, restore, has_row_ids.then_some(timestamp))?;
    transaction.commit().await?;
    tracing::info!(%restore, database = expected.name, "the restore of a database has begun");
    Ok(expected)
}

/// The parameters of the anchor. The reserved oids follow its own.
fn anchor_parameters(members: &Members<'_>) -> Vec<String> {
    vec![format!("restored_database={}", members.name), format!("reserved_oids={}", members.oid_count())]
}

/// Stages the tables in place of those of an earlier attempt at the same name.
fn stage(members: &Members<'_>, target: &mut Catalog, placed: Vec<Keyspace>) -> Result<StorageId> {
    let parameters = anchor_parameters(members);
    let earlier = target.tables().find(|it| it.is_companion() && it.parameters.first() == parameters.first());
    if let Some(earlier) = earlier.map(|anchor| anchor.storage) {
        target.discard_restore(Some(earlier));
    }
    let anchor = Table { parameters, ..Table::new(ANCHOR, SchemaId(0), "", SQL_KEYSPACE, StorageId(0)) };
    let first = target.reserve_oids(members.backup, 1 + members.oid_count())?;
    let (oids, mut tables) = (members.numbered_from(first + 1), vec![(&anchor, TableId(first))]);
    tables.extend(members.tables().map(|table| (table, TableId(oids[&table.id.0]))));
    target.stage_tables(&tables, placed)
}

/// After an error the target must be discarded.
fn publish(members: &Members<'_>, target: &mut Catalog, restore: StorageId) -> Result<DatabaseRestore> {
    let anchor = target.staged_table(restore, ANCHOR)?.clone();
    if anchor.parameters != anchor_parameters(members) {
        return Err(super::malformed("the restore has begun with another database"));
    }
    members.check_name_is_free(target)?;
    target.remove_table(anchor.id);
    objects::create(members, target, restore, members.numbered_from(anchor.id.0 + 1))
}
