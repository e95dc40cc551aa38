//! Decides which indexes get their own keyspace (`catalog/index_keyspace.rs`), and runs ALTER INDEX … SET and RESET.
//!
//! Entries never change their keyspace, so a change of placement builds the index anew.

use super::{
    concurrent::{self, Step},
    duplicates::explain,
    edit::{annotate_table, change_parameters, current_table, skipping},
    fill::{RowMaker, all_rows},
    index::{place_of, rebuild_changed},
    sample,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{KeyspaceId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Index, IndexPlacement, Table, index_keyspace},
    coordinator::{dml, execution::Execution, jobs::home},
    error::{Error, Result},
};
use std::sync::Arc;

/// What a rebuild changes of an index.
#[derive(Clone, Copy, Default)]
pub struct Alteration<'a> {
    pub set: &'a [String],
    pub reset: &'a [String],
    pub keyspace: KeyspaceChange<'a>,
}

/// What becomes of [`Index::keyspace`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum KeyspaceChange<'a> {
    #[default]
    Keep,
    Remove,
    /// A new one with these bounds.
    Create(&'a [Vec<u8>]),
}

impl Alteration<'_> {
    /// The definition under which the entries are made anew.
    pub fn applied(&self, execution: &mut Execution<'_>, table: &Table, old: &Index) -> Result<Index> {
        let keyspace = match self.keyspace {
            KeyspaceChange::Keep => old.keyspace,
            KeyspaceChange::Remove => None,
            KeyspaceChange::Create(bounds) => Some(new_keyspace(execution, table, bounds)?),
        };
        let mut index = Index { keyspace, ..old.clone() };
        change_parameters(&mut index.parameters, self.set, self.reset);
        Ok(index)
    }
}

/// Whether an index is to have its own keyspace. `by_default` counts if it declares nothing. Fails if what it declares is impossible.
pub fn wants_keyspace(execution: &Execution<'_>, table: &Table, index: &Index, by_default: bool) -> Result<bool> {
    let obstacle = index_keyspace::obstacle(&execution.connection.catalog(), table);
    let is_by_value = index.unique || index.hash;
    let Some(placement) = index.declared_placement() else {
        return Ok(obstacle.is_none() && (by_default || table.is_auto && is_by_value));
    };
    match (placement, obstacle) {
        (IndexPlacement::Local, _) if is_by_value => {
            let message =
                format!("{} index \"{}\" cannot be local", if index.unique { "unique" } else { "hash" }, index.name);
            Err(Error::new(SqlState::INVALID_PARAMETER_VALUE, message)
                .with_detail("Its entries are placed by their own values, not with their rows.")
                .with_hint("Leave the parameter placement out, or RESET it."))
        }
        (IndexPlacement::Global, Some(kind)) => {
            Err(Error::unsupported(format_args!("placement = 'global' on {kind} table \"{}\"", table.name))
                .with_hint("Use a permanent SQL table with replication = 'raft' and hash, range or auto partitioning."))
        }
        _ => Ok(placement == IndexPlacement::Global),
    }
}

/// Sends a notice if `wanted` is global, but `table` can only have it as the local index `made`.
pub fn note_if_made_local(execution: &mut Execution<'_>, table: &Table, wanted: &Index, made: &Index) {
    let obstacle = index_keyspace::obstacle(&execution.connection.catalog(), table);
    // A temporary table has one partition, so its placement makes no difference.
    let is_changed = wanted.is_global() && !made.is_global() && !table.id.is_temporary();
    let Some(kind) = obstacle.filter(|_| is_changed) else { return };
    let message = format!("index \"{}\" is local on {kind} table \"{}\"", made.name, table.name);
    let notice = Error::new(SqlState::SUCCESSFUL_COMPLETION, message)
        .with_detail("Results are the same, but a lookup without the partition key asks every tablet of the table.")
        .with_hint("For a global index, use replication = 'raft' and hash, range or auto partitioning.");
    execution.connection.notice(notice);
}

/// Bounds for an online build, which must not scan the table while it makes writers wait. It begins by rolling this transaction
/// back, and with it the keyspace that was cut here.
async fn sample_bounds(execution: &mut Execution<'_>, table: &Arc<Table>, index: &Index) -> Result<Vec<Vec<u8>>> {
    let trial = new_keyspace(execution, table, &[])?;
    let into = Table { indexes: vec![Index { keyspace: Some(trial), ..index.clone() }], ..Table::clone(table) };
    let maker = RowMaker::new(execution, table, &into, Vec::new()).await?;
    if let Err(error) = sample::cut(execution, (&all_rows(table), &into), &maker).await {
        return Err(explain(execution, table, index.id, error).await);
    }
    Ok(execution.connection.catalog().keyspace(trial).map(|cut| home::bounds_of(cut)).unwrap_or_default())
}

/// Without bounds, a build under the table's lock cuts the keyspace if the table is large.
fn new_keyspace(execution: &mut Execution<'_>, table: &Table, bounds: &[Vec<u8>]) -> Result<KeyspaceId> {
    let topology = execution.connection.core.shard.control().topology();
    let catalog = execution.connection.catalog_mut()?;
    let rows = catalog.keyspace(table.keyspace).ok_or_else(|| Error::internal("a table has no keyspace"))?;
    let replication = rows.replication;
    home::add_keyspace(catalog, &topology, table, replication, bounds.to_vec())
}

/// Chooses the keyspaces of the indexes that have no entries yet, because their number or the table's storage is new.
pub fn place_new_entries(execution: &mut Execution<'_>, table: &mut Table) -> Result<()> {
    let catalog = execution.connection.catalog();
    let old = catalog.table(table.id).filter(|old| old.storage == table.storage);
    for place in 0..table.indexes.len() {
        let index = &table.indexes[place];
        if old.is_some_and(|old| old.index(index.id).is_some()) {
            continue;
        }
        let kept = index.keyspace.and_then(|id| catalog.keyspace(id));
        table.indexes[place].keyspace = match kept {
            _ if !wants_keyspace(execution, table, index, kept.is_some())? => None,
            Some(kept) if index_keyspace::fits(kept, table, index) => Some(kept.id),
            _ => Some(new_keyspace(execution, table, &[])?),
        };
    }
    Ok(())
}

/// ALTER INDEX … SET and RESET. A primary key is the table itself, and keeps no parameters.
pub async fn alter_index(
    execution: &mut Execution<'_>,
    table: Option<TableId>,
    name: &str,
    (set, reset): (&[String], &[String]),
) -> Result<()> {
    let Some(id) = table else {
        skipping(execution, SqlState::SUCCESSFUL_COMPLETION, format!("relation \"{name}\" does not exist, skipping"));
        return Ok(());
    };
    let table = current_table(execution, id)?;
    let Some(old) = table.indexes.iter().find(|index| index.name == name) else { return Ok(()) };
    let (mut new, had_keyspace) = (old.clone(), old.keyspace.is_some());
    change_parameters(&mut new.parameters, set, reset);
    let names_placement =
        IndexPlacement::among(set).is_some() || reset.iter().any(|it| it == index_keyspace::PLACEMENT);
    let has_keyspace = match names_placement {
        // RESET leaves an index of an `auto` table to the cluster, which takes no keyspace away.
        true => wants_keyspace(execution, &table, &new, had_keyspace && table.is_auto)?,
        false => had_keyspace,
    };
    // The cluster's own conversion yields to the user's choice, and is not recorded as one.
    let is_automatic = concurrent::is_automatic(execution);
    if is_automatic && (had_keyspace || old.declared_placement().is_some()) {
        return Ok(());
    }
    if has_keyspace == had_keyspace {
        let place = place_of(&table, old.oid)?;
        return annotate_table(execution, id, |table| {
            table.indexes[place].parameters = new.parameters;
            // A decision from before the user's choice must not apply again after a RESET.
            table.indexes[place].conversion.take_if(|_| old.declared_placement().is_some());
        });
    }
    dml::check_no_pending_events(execution, &table, "ALTER INDEX")?;
    if !old.state.is_built() {
        let message = format!("index \"{name}\" is invalid or still being built");
        return Err(Error::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
            .with_hint("Wait for the build. If it was interrupted, use REINDEX or drop the index."));
    }
    let is_online =
        concurrent::is_possible(execution, &table, old) && concurrent::check_alone(execution, "ALTER INDEX").is_ok();
    let bounds =
        if is_online && has_keyspace { boxed(sample_bounds(execution, &table, old)).await? } else { Vec::new() };
    let keyspace = if has_keyspace { KeyspaceChange::Create(&bounds) } else { KeyspaceChange::Remove };
    let alteration = Alteration { set: if is_automatic { &[] } else { set }, reset, keyspace };
    if is_online {
        return boxed(concurrent::rebuild(execution, id, old.oid, alteration)).await;
    }
    concurrent::lock(execution, id, Step::Rebuild).await?;
    boxed(rebuild_changed(execution, id, old.oid, alteration)).await
}
