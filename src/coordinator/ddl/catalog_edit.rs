//! Runs pure edits of the catalog: finds and locks the tables that they change, and installs the result.

use super::conflicts::Nesting;
use crate::{
    base::{boxed::boxed, ids::TableId, types::DataType, value::Value},
    catalog::{Catalog, Table},
    coordinator::{
        dml::check_no_pending_events,
        execution::{
            Execution, nested,
            plan::{bind_with_history, catalog_keeps_changing},
        },
    },
    error::{Error, Result},
    sql::edit::{CatalogEdit, Editor, Effects},
};
use std::{collections::BTreeSet, sync::Arc};

/// Each round locks more tables, so only an edit whose tables keep changing needs more than a few.
const ROUNDS_MAX: usize = 100;

/// The types and the values of a statement's parameters.
pub(super) type Parameters<'p> = (&'p [DataType], &'p [Value]);

/// An edit. It is a trait object, so that the long future that runs it is compiled only once.
type Work<'w> = &'w dyn Fn(&mut Editor<'_>) -> Result<()>;

/// Applies `work` to the transaction's catalog. Until its tables are locked its runs are only trials, so a statement that is
/// refused waits for nothing.
pub async fn edit_catalog(execution: &mut Execution<'_>, work: impl Fn(&mut Editor<'_>) -> Result<()>) -> Result<()> {
    // Boxed: a statement that is nested in the edit may be one itself.
    boxed(edit_and_fill(execution, &work, (&[], &[]), Nesting::Inner)).await.map(drop)
}

/// Runs a statement, and gives its command tag.
pub(super) async fn run_edit(
    execution: &mut Execution<'_>,
    statement: &dyn CatalogEdit,
    parameters: Parameters<'_>,
    nesting: Nesting,
) -> Result<String> {
    let work = |edit: &mut Editor<'_>| {
        edit.parameters = parameters.0.iter().copied().map(Some).collect();
        statement.apply(edit)
    };
    let rows = boxed(edit_and_fill(execution, &work, parameters, nesting)).await?;
    Ok(rows.map_or_else(|| statement.tag().to_owned(), |rows| format!("SELECT {rows}")))
}

/// Gives the number of rows that a new table was filled with.
async fn edit_and_fill(
    execution: &mut Execution<'_>,
    work: Work<'_>,
    parameters: Parameters<'_>,
    nesting: Nesting,
) -> Result<Option<u64>> {
    let mut locked: Option<BTreeSet<TableId>> = None;
    for _ in 0..ROUNDS_MAX {
        let before = execution.connection.catalog();
        let (outcome, after, effects) = attempt(execution, &before, work).await;
        let mut tables = after.tables_changed_since(&before);
        tables.extend(&effects.locks);
        tables.retain(|id| before.table(*id).is_some_and(|table| !table.is_companion()));
        // This node may not have received the newest catalog yet.
        if outcome.is_err() && execution.connection.catalog_change().is_none_or(|change| !change.is_fixed()) {
            execution.connection.refresh_catalog().await?;
            if execution.connection.catalog().version() != before.version() {
                continue;
            }
        }
        outcome?;
        effects.outside_block.map_or(Ok(()), |name| super::concurrent::check_alone(execution, name))?;
        if let Some(database) = effects.ends_sessions_of {
            boxed(super::schema::end_sessions(execution, database)).await?;
        }
        if effects.needs_temporary_schema || effects.creates_temporary {
            execution.connection.check_unrestricted("create temporary objects")?;
        }
        if effects.needs_temporary_schema {
            super::temporary::create_schema(execution).await?;
            continue;
        }
        // Its CREATE TABLE makes the change.
        if effects.fill.as_ref().is_some_and(|fill| fill.is_temporary(&before)) {
            return finish(execution, effects, parameters).await;
        }
        if execution.connection.catalog_change().is_none() && needs_no_lock(&before, &after, &effects)? {
            // What it has skipped may be in a catalog that this node has not received yet.
            if !effects.notices.is_empty() {
                let connection = &*execution.connection;
                connection.cancel.race(Box::pin(connection.core.shard.control().refresh_catalog())).await?;
            }
            execution.connection.begin_definition_of(true).await?;
        } else if locked.as_ref().is_none_or(|locked| !tables.is_subset(locked)) {
            nesting.set_pinned(execution.connection, false);
            lock(execution, &before, &tables, &mut locked).await?;
            nesting.set_pinned(execution.connection, true);
        }
        if execution.connection.catalog().version() != before.version() {
            continue;
        }
        // The trial has drawn its ids from another slot than the transaction has got.
        if execution.connection.catalog().oids_end() != before.oids_end() {
            continue;
        }
        install(execution, &before, after, &tables).await?;
        super::access::check_type_usage(execution, &before)?;
        return finish(execution, effects, parameters).await;
    }
    Err(catalog_keeps_changing())
}

/// Whether an edit concerns temporary objects alone, or has skipped its work, as DROP TABLE IF EXISTS before CREATE TEMP TABLE does.
fn needs_no_lock(before: &Catalog, after: &Catalog, effects: &Effects) -> Result<bool> {
    let (may_skip, locks_shared) = (!effects.notices.is_empty(), effects.locks.iter().any(|it| !it.is_temporary()));
    if locks_shared
        || effects.fill.is_some()
        || effects.script.is_some()
        || !(may_skip || before.has_temporary_schema())
    {
        return Ok(false);
    }
    Ok(after.has_only_temporary_changes(before)?.unwrap_or(may_skip || effects.creates_temporary))
}

async fn attempt(
    execution: &mut Execution<'_>,
    catalog: &Arc<Catalog>,
    work: Work<'_>,
) -> (Result<()>, Catalog, Effects) {
    let context = execution.context(Vec::new());
    let connection = &*execution.connection;
    let style = connection.style();
    let edited = bind_with_history(connection, catalog, &style, |bind| {
        let mut editor = Editor::new(bind, &context);
        Ok((work(&mut editor), editor.catalog, editor.effects))
    });
    edited.await.unwrap_or_else(|error| (Err(error), Catalog::clone(catalog), Effects::default()))
}

/// Tables come before the catalog, and in the order of their ids, as in every schema change.
async fn lock(
    execution: &mut Execution<'_>,
    seen: &Catalog,
    tables: &BTreeSet<TableId>,
    locked: &mut Option<BTreeSet<TableId>>,
) -> Result<()> {
    for &table in tables {
        execution.connection.lock_table(table).await?;
    }
    locked.get_or_insert_default().extend(tables);
    execution.connection.begin_definition_of(false).await?;
    if execution.connection.catalog().tablets() != seen.tablets() {
        // The tablets that have come since have no fence yet.
        execution
            .connection
            .open_transaction()
            .kv
            .invalidate_table_locks(&Vec::from_iter(locked.take().unwrap_or_default()));
    }
    Ok(())
}

/// Makes an edited catalog the transaction's. `tables` are those to get a new version, so that tablets refuse the statements that
/// were planned before. They are locked.
pub(super) async fn install(
    execution: &mut Execution<'_>,
    before: &Catalog,
    mut after: Catalog,
    tables: &BTreeSet<TableId>,
) -> Result<()> {
    let mut keyless = Vec::new();
    for old in tables.iter().filter_map(|id| before.table(*id)) {
        let Some(new) = after.table(old.id).cloned() else {
            check_no_pending_events(execution, old, "DROP TABLE")?;
            continue;
        };
        if old.schema != new.schema && after.is_namespace(&new) && new.needs_application_sql() {
            return Err(Error::unsupported(format_args!("making table \"{}\" a key-value namespace", new.name))
                .with_hint("The key-value calls know no constraints, triggers or computed columns and indexes. Drop those first."));
        }
        if old.schema != new.schema && new.has_index_keyspaces() {
            super::edit::check_writers_cope(&after, &new)?;
        }
        keyless.extend((old.primary_key.is_some() && new.primary_key.is_none()).then_some(old));
        if old.version == new.version {
            after.put_table(Table { version: old.version + 1, ..Table::clone(&new) });
        }
    }
    *execution.connection.catalog_mut()? = after;
    for old in keyless {
        boxed(super::fill::follow_lost_key(execution, old)).await?;
    }
    Ok(())
}

async fn finish(execution: &mut Execution<'_>, effects: Effects, parameters: Parameters<'_>) -> Result<Option<u64>> {
    if !effects.checks.is_empty() {
        // The tables are locked, so a new snapshot has all their rows. The transaction's own may lack some.
        let open = execution.connection.open_transaction();
        let (own, made) = (open.kv.replace_snapshot(Default::default()), open.made.clone());
        let checked = boxed(run_checks(execution, effects.checks)).await;
        let open = execution.connection.open_transaction();
        open.kv.replace_snapshot(own);
        open.made = made;
        checked?;
    }
    for (table, index) in effects.stale_indexes {
        boxed(super::index::rebuild_for_function(execution, table, index)).await?;
    }
    effects.notices.into_iter().for_each(|notice| execution.connection.notice(notice));
    effects.warnings.into_iter().for_each(|warning| execution.connection.warning(warning));
    if let Some(script) = &effects.script {
        boxed(super::schema::run_script(execution, script)).await?;
    }
    match effects.fill {
        Some(fill) => boxed(super::from_query::run(execution, fill, parameters)).await,
        None => Ok(None),
    }
}

async fn run_checks(execution: &mut Execution<'_>, checks: Vec<(String, Error)>) -> Result<()> {
    for (query, error) in checks {
        if nested::run_sql(execution, &query, &[], Vec::new()).await?.rows > 0 {
            return Err(error);
        }
    }
    Ok(())
}
