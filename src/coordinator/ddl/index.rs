//! CREATE INDEX and REINDEX.

use super::{
    alter::Rows,
    concurrent,
    early_sample::Sampled,
    edit::{
        change_table, current_table, free_index_name, is_name_taken, next_oid, relation_exists, replace_table, skipping,
    },
    fill::fill_indexes,
    index_placement::{Alteration, note_if_made_local},
};
use crate::{
    base::{
        boxed::boxed,
        ids::{ColumnId, IndexId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Catalog, Deferral, Index, IndexMethod, IndexState, Object, Table, recorded::unenforced_keys_to},
    coordinator::{dml, execution::Execution, state::transaction::subtransaction::Subtransaction},
    error::{Error, Result},
    sql::{
        bind::{
            index_routines::{Callees, routines_of},
            index_zones::{has_unknown_settings, recorded_settings},
        },
        define::{CreateIndex, Reindex},
        inverted,
    },
};

/// Indexes that one table may have.
const TABLE_INDEXES_MAX: usize = 256;

pub async fn create_index(execution: &mut Execution<'_>, create: &CreateIndex, sampled: Option<Sampled>) -> Result<()> {
    if create.concurrently {
        concurrent::check_alone(execution, "CREATE INDEX CONCURRENTLY")?;
    }
    let table = current_table(execution, create.table)?;
    dml::check_no_pending_events(execution, &table, "CREATE INDEX")?;
    let name = match &create.name {
        Some(name) if create.if_not_exists && is_name_taken(execution, &table, name) => {
            skipping(execution, SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists, skipping"));
            return Ok(());
        }
        Some(name) => name.clone(),
        None => free_index_name(execution, &table, &create.column_names, "idx"),
    };
    if table.indexes.len() >= TABLE_INDEXES_MAX {
        let message = format!("table \"{}\" has {TABLE_INDEXES_MAX} indexes already", table.name);
        return Err(Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let method = stored_method(create.index.method);
    // Each replica of a multi-leader table derives its indexes from its own rows, so they are all local.
    let index = Index { name, method, hash: create.index.hash && !table.is_multi(), ..create.index.clone() };
    note_if_made_local(execution, &table, &create.index, &index);
    if let Some(notice) = uselessness(&table, &index) {
        execution.connection.notice(notice);
    }
    if create.concurrently && concurrent::is_possible(execution, &table, &index) {
        let bounds = sampled.map(|it| it.bounds_for(&table, &create.index)).unwrap_or_default();
        return boxed(concurrent::create(execution, table.id, index, bounds)).await;
    }
    add_index(execution, table.id, index, Rows::Some).await.map(drop)
}

/// The method with which an index is built now. Every new GIN index gets entries.
pub fn stored_method(method: IndexMethod) -> IndexMethod {
    if method == IndexMethod::Gin { IndexMethod::Inverted } else { method }
}

/// The notice for an index that no query will read.
fn uselessness(table: &Table, index: &Index) -> Option<Error> {
    let hint = match index.method {
        IndexMethod::Btree | IndexMethod::Brin => return None,
        IndexMethod::Inverted if inverted::Key::all(table, index).next().is_some() => return None,
        IndexMethod::Gin | IndexMethod::Inverted => "Index an expression that is not of a composite type.",
        IndexMethod::Gist | IndexMethod::Spgist => "Use gin for trigrams and text search, and btree for comparisons.",
    };
    let message = format!("{} index \"{}\" is recorded, but has no entries", index.method.name(), index.name);
    let detail = "It speeds up nothing. Queries give the same results and read the table without it.";
    Some(Error::new(SqlState::SUCCESSFUL_COMPLETION, message).with_detail(detail).with_hint(hint))
}

/// Adds an index that has its name, and fills it. Gives its oid.
pub async fn add_index(execution: &mut Execution<'_>, id: TableId, index: Index, rows: Rows) -> Result<u32> {
    let oid = declare_index(execution, id, index)?;
    if rows == Rows::Some {
        fill_index(execution, id, oid).await?;
    }
    Ok(oid)
}

/// Adds an index to the description of its table. Gives its oid.
pub fn declare_index(execution: &mut Execution<'_>, id: TableId, index: Index) -> Result<u32> {
    let mut table = Table::clone(&*current_table(execution, id)?);
    if is_name_taken(execution, &table, &index.name) {
        return Err(relation_exists(&index.name));
    }
    if index.method.has_ordered_entries() {
        index.columns.iter().for_each(|part| prepare_key_column(&mut table, part.column));
    }
    let (number, oid) = (next_number(&mut table)?, next_oid(execution, &table)?);
    table.indexes.push(Index { id: number, oid, method: stored_method(index.method), ..index });
    replace_table(execution, table).map(|_| oid)
}

/// Whether a key or an index has the column in its keys.
pub fn is_key_column(table: &Table, column: ColumnId) -> bool {
    let indexes = table.indexes.iter().filter(|index| index.method.has_ordered_entries());
    table.primary_key.as_ref().is_some_and(|key| key.columns.contains(&column))
        || indexes.flat_map(|index| &index.columns).any(|part| part.column == column)
}

/// A column that comes into a key for the first time is encoded by value. Older `jsonb` keys hold text, and must stay readable.
pub fn prepare_key_column(table: &mut Table, id: ColumnId) {
    if !is_key_column(table, id)
        && let Some(column) = table.columns.get_mut(usize::from(id.0))
    {
        column.data_type = column.data_type.with_value_keys();
    }
}

pub(super) fn next_number(table: &mut Table) -> Result<IndexId> {
    let next =
        table.next_index.0.checked_add(1).filter(|next| *next <= crate::base::row::long::INDEX.0).ok_or_else(|| {
            Error::new(SqlState::PROGRAM_LIMIT_EXCEEDED, "the table has had too many indexes")
                .with_hint("Recreate the table.")
        })?;
    Ok(std::mem::replace(&mut table.next_index, IndexId(next)))
}

/// The place of an index in `Table::indexes`.
pub fn place_of(table: &Table, oid: u32) -> Result<usize> {
    let place = table.indexes.iter().position(|index| index.oid == oid);
    place.ok_or_else(|| Error::new(SqlState::UNDEFINED_OBJECT, "the index does not exist any more"))
}

/// Fills an index that has no entries yet.
async fn fill_index(execution: &mut Execution<'_>, id: TableId, oid: u32) -> Result<()> {
    let mut table = current_table(execution, id)?;
    let place = place_of(&table, oid)?;
    let deferral = table.indexes[place].deferral;
    if deferral.is_deferrable() {
        // Its own entries do not collide, so those of an immediate index find the duplicates first.
        let strict = change_table(execution, id, |table| table.indexes[place].deferral = Deferral::NotDeferrable)?;
        fill_indexes(execution, &strict, &[strict.indexes[place].id]).await?;
        let mut changed = Table::clone(&strict);
        changed.indexes[place].id = next_number(&mut changed)?;
        changed.indexes[place].deferral = deferral;
        table = replace_table(execution, changed)?;
    }
    fill_indexes(execution, &table, &[table.indexes[place].id]).await
}

/// Makes the entries of an index anew, under another number. Each tree lets the old ones go by itself (`tablet/gc.rs`).
pub async fn rebuild_index(execution: &mut Execution<'_>, id: TableId, oid: u32) -> Result<()> {
    rebuild_changed(execution, id, oid, Alteration::default()).await
}

/// The same with other parameters or another placement.
pub async fn rebuild_changed(
    execution: &mut Execution<'_>,
    id: TableId,
    oid: u32,
    alteration: Alteration<'_>,
) -> Result<()> {
    let mut table = Table::clone(&*current_table(execution, id)?);
    let (place, number) = (place_of(&table, oid)?, next_number(&mut table)?);
    table.indexes[place] = alteration.applied(execution, &table, &table.indexes[place])?;
    let completed = next_oid(execution, &table)?;
    let index = &mut table.indexes[place];
    let old = std::mem::replace(&mut index.id, number);
    (index.state, index.completed) = (IndexState::Valid, Some(completed));
    index.method = stored_method(index.method);
    replace_table(execution, table)?;
    repoint_foreign_keys(execution, id, old, number).await?;
    fill_index(execution, id, oid).await
}

/// Rebuilds an index under the settings of its last build.
async fn rebuild_as_recorded(execution: &mut Execution<'_>, table: &Table, oid: u32) -> Result<()> {
    let own = execution.connection.settings.values();
    for (name, value) in recorded_settings(&table.indexes[place_of(table, oid)?]) {
        execution.connection.set(&name, Some(&value), true, true)?;
    }
    let rebuilt = rebuild_index(execution, table.id, oid).await;
    execution.connection.settings.restore(&own);
    rebuilt
}

const OF_ANOTHER_ROLE: &str = "Its table belongs to another role.";

/// Rebuilds an index after a change of a function or configuration that it uses, or else marks it as stale.
pub(super) async fn rebuild_for_function(execution: &mut Execution<'_>, id: TableId, oid: u32) -> Result<()> {
    let (table, catalog) = (current_table(execution, id)?, execution.connection.catalog());
    let is_owner = catalog.is_owned_by(Object::Table(id), execution.connection.actor(&catalog).role);
    if !is_owner && !runs_only_owners_code(&catalog, &table, &table.indexes[place_of(&table, oid)?]) {
        return mark_stale(execution, &table, oid, OF_ANOTHER_ROLE);
    }
    let (subtransaction, notices) = (Subtransaction::begin(execution.connection)?, execution.connection.notices.mark());
    execution.connection.begin_statement();
    let rebuilt = match dml::check_no_pending_events(execution, &table, "REINDEX") {
        Ok(()) => rebuild_as_recorded(execution, &table, oid).await,
        refused => refused,
    };
    // Another role must neither learn of the rows, nor be held up by them.
    if !is_owner {
        execution.connection.notices.truncate(notices);
        let is_passing = |state: &str| ["08", "40", "53", "55P03", "57", "58"].iter().any(|it| state.starts_with(it));
        if rebuilt.as_ref().is_err_and(|error| !is_passing(error.state().as_str())) {
            subtransaction.roll_back(execution.connection).await?;
            return mark_stale(execution, &table, oid, OF_ANOTHER_ROLE);
        }
    }
    // In the middle of a migration the function may not run yet, or triggers may be pending.
    if let Err(error) = &rebuilt
        && (error.state().as_str().starts_with("42") || error.state() == SqlState::OBJECT_IN_USE)
    {
        subtransaction.roll_back(execution.connection).await?;
        return mark_stale(execution, &table, oid, error.message());
    }
    subtransaction.release(execution.connection);
    execution.connection.begin_statement();
    let hint = "The change rebuilds the indexes that call the function. Change the rows or drop the index first.";
    rebuilt.map_err(|error| if error.state().as_str().starts_with('2') { error.with_hint(hint) } else { error })
}

/// A rebuild runs functions as the table's owner, so another role may cause one only if it has no say in what they do: by their
/// bodies, by its settings, or by temporary objects that hide others. A stale index waits for its owner.
fn runs_only_owners_code(catalog: &Catalog, table: &Table, index: &Index) -> bool {
    let path = index.zone_rules.as_ref().map(|rules| rules.search_path.as_slice()).unwrap_or_default();
    let is_trusted = |oid| {
        catalog.is_owned_by(Object::Table(table.id), catalog.owner(Object::Routine(oid)))
            && catalog.routine(oid).is_some_and(|it| !it.body.to_ascii_lowercase().contains("current_setting"))
    };
    index.state == IndexState::Valid
        && !catalog.has_temporary_schema()
        && !has_unknown_settings(index)
        && routines_of(catalog, index, path, &mut Callees::new()).into_iter().all(is_trusted)
}

fn mark_stale(execution: &mut Execution<'_>, table: &Table, oid: u32, reason: &str) -> Result<()> {
    let place = place_of(table, oid)?;
    let index = &table.indexes[place];
    let mut hint = "If the keys of the index have changed, the owner of the table must run REINDEX.";
    if index.state.is_built() {
        change_table(execution, table.id, |table| table.indexes[place].state = IndexState::Stale)?;
        hint = "Queries do not read the index until the owner of the table runs REINDEX.";
    }
    let message = format!("index \"{}\" may use the function or configuration, and was not rebuilt", index.name);
    execution.connection.warning(Error::new(SqlState::WARNING, message).with_detail(reason).with_hint(hint));
    Ok(())
}

/// Makes the foreign keys that use one index of a table use another.
pub async fn repoint_foreign_keys(
    execution: &mut Execution<'_>,
    id: TableId,
    from: IndexId,
    to: IndexId,
) -> Result<()> {
    for &child in &current_table(execution, id)?.referenced_by {
        if current_table(execution, child)?.foreign_keys.iter().any(|key| (key.parent, key.parent_index) == (id, from))
        {
            execution.connection.lock_table(child).await?;
            change_table(execution, child, |child| {
                let keys = child.foreign_keys.iter_mut().filter(|key| (key.parent, key.parent_index) == (id, from));
                keys.for_each(|key| key.parent_index = to);
            })?;
        }
    }
    let catalog = execution.connection.catalog();
    for (child, key) in unenforced_keys_to(&catalog, id) {
        if key.parent_index == from {
            execution.connection.lock_table(child.id).await?;
            change_table(execution, child.id, |child| {
                let keys = child.recorded.foreign_keys.iter_mut().filter(|it| it.oid == key.oid);
                keys.for_each(|it| it.parent_index = to);
            })?;
        }
    }
    Ok(())
}

pub async fn reindex(execution: &mut Execution<'_>, reindex: &Reindex) -> Result<()> {
    if let Some(name) = reindex.outside_block {
        concurrent::check_alone(execution, name)?;
    }
    for &id in &reindex.tables {
        // A concurrent build commits, and so ends the locks that the statement began with.
        let Ok(table) = current_table(execution, id) else { continue };
        dml::check_no_pending_events(execution, &table, "REINDEX")?;
        // The hidden copy of an automatic rebuild must never become valid.
        let visible = table.indexes.iter().filter(|index| index.copy_of.is_none());
        for index in visible.filter(|index| reindex.only.is_none_or(|oid| oid == index.oid)) {
            if reindex.concurrently && reindex.only.is_none() && !index.state.is_built() {
                let message = format!("cannot reindex invalid index \"{}\" concurrently, skipping", index.name);
                execution.connection.warning(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
            } else if reindex.concurrently && concurrent::is_possible(execution, &table, index) {
                match index.awaits_entries() {
                    true => boxed(concurrent::fill_in_place(execution, id, index.oid)).await?,
                    false => boxed(concurrent::rebuild(execution, id, index.oid, Alteration::default())).await?,
                }
            } else {
                concurrent::lock(execution, id, concurrent::Step::Rebuild).await?;
                rebuild_index(execution, id, index.oid).await?;
            }
        }
    }
    Ok(())
}
