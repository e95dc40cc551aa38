//! Creates and fills the tables whose rows come from a query (`sql/edit/from_query.rs`).

use super::{
    catalog_edit::Parameters,
    edit::{current_table, new_storage, replace_table},
    fill::fill_indexes,
    restricted::Restriction,
};
use crate::{
    base::{
        boxed::boxed,
        ids::{IndexId, TableId},
        sqlstate::SqlState,
    },
    catalog::{Object, Relation, Table, TableKind, View, publication},
    coordinator::dml::journaling::record_insert,
    coordinator::execution::{
        Execution,
        nested::{self, Cursor, row_of},
        plan::CachedPlan,
        query::past::other_columns,
        write::{ROWS_BETWEEN_YIELDS, end_load, fail_load, layout, send_packs},
    },
    error::{Error, Result},
    kv::Loader,
    sql::{access::Need, edit::from_query::Fill, names::quote},
};

/// Gives the number of rows, if the command tag reports it.
pub(super) async fn run(
    execution: &mut Execution<'_>,
    fill: Fill,
    (types, values): Parameters<'_>,
) -> Result<Option<u64>> {
    let (schema, name, definition, query, view) = match fill {
        Fill::Refresh { table, concurrently } => return refresh(execution, table, concurrently).await.map(|_| None),
        Fill::Create { schema, name, definition, query, view } => (schema, name, definition, query, view),
    };
    let mut past_fields = None;
    // Before the table exists, which might hide one that the query reads.
    let rows = match query {
        Some(query) => {
            let plan = CachedPlan::with_types(execution.connection, query, types).await?;
            past_fields = Some(plan.last()).filter(|it| it.has_open_time()).map(|it| it.fields.clone());
            Some(nested::open(execution, &plan, values.to_vec()).await?)
        }
        None => None,
    };
    nested::run_sql(execution, &definition, &[], Vec::new()).await?;
    let Some(Relation::Table(id)) = execution.connection.catalog().relation(schema, &name) else {
        return Err(Error::internal("a table that was just created is missing"));
    };
    let table = current_table(execution, id)?;
    // The definition was made a moment earlier, so a relative time may have passed a schema change.
    let kinds = table.live_columns().map(|(_, column)| column.data_type.kind);
    if past_fields.is_some_and(|fields| fields.iter().map(|field| field.data_type.kind).ne(kinds)) {
        return Err(other_columns());
    }
    if table.is_multi() {
        return Err(Error::unsupported("creating a multi-leader table from a query")
            .with_hint("Create the table with a primary key, then fill it with INSERT ... SELECT."));
    }
    match (view, rows) {
        (Some(view), _) => {
            let catalog = execution.connection.catalog_mut()?;
            catalog.put_table(Table { kind: TableKind::MaterializedView, ..Table::clone(&table) });
            catalog.put_view(View { oid: id.0, ..*view });
            refresh(execution, id, false).await
        }
        (None, Some(rows)) => load(execution, &table, rows).await.map(Some),
        (None, None) => Ok(None),
    }
}

async fn open(execution: &mut Execution<'_>, query: &str) -> Result<Cursor> {
    let plan = nested::plan(execution, query, &[]).await?;
    nested::open(execution, &plan, Vec::new()).await
}

/// The functions of the query and of the indexes run as the view's owner, not as an administrator who refreshes it.
async fn refresh(execution: &mut Execution<'_>, id: TableId, concurrently: bool) -> Result<Option<u64>> {
    let owner = execution.connection.catalog().owner(Object::Table(id));
    let restriction = Restriction::enter(execution.connection, owner);
    let rows = match concurrently && has_current_rows(execution, id) {
        true => boxed(replace_rows_in_place(execution, id)).await.map(|()| None),
        false => replace_rows(execution, id).await,
    };
    restriction.leave(execution.connection);
    rows
}

/// Whether the transaction's snapshot shows the rows of the last refresh. Each refresh gives the table a new version.
fn has_current_rows(execution: &Execution<'_>, id: TableId) -> bool {
    let open = execution.connection.transaction.as_ref().filter(|open| open.kv.snapshot().is_some());
    open.is_none_or(|open| open.made.version_of(id) == execution.connection.made_by_now().version_of(id))
}

/// Replaces the rows by ordinary writes, so that older snapshots still show the old ones.
async fn replace_rows_in_place(execution: &mut Execution<'_>, id: TableId) -> Result<()> {
    let (catalog, table) = (execution.connection.catalog(), current_table(execution, id)?);
    let view = catalog.materialized_view(id).ok_or_else(|| Error::internal("a materialized view has no query"))?;
    let schema = catalog.name_of(Object::Schema(view.schema)).map(quote).unwrap_or_default();
    let name = format!("{schema}.{}", quote(&table.name));
    // Only this transaction sees the kind that lets statements change it. An error rolls the catalog back.
    execution.connection.catalog_mut()?.put_table(Table { kind: TableKind::Ordinary, ..Table::clone(&table) });
    nested::run_sql(execution, &format!("DELETE FROM {name}"), &[], Vec::new()).await?;
    open_definition(execution, view, &format!("INSERT INTO {name} ")).await?.finish(execution).await?;
    execution.connection.catalog_mut()?.put_table(Table::clone(&table));
    Ok(())
}

/// Writes the rows into a new storage. Readers go on with the old one until the transaction commits.
async fn replace_rows(execution: &mut Execution<'_>, id: TableId) -> Result<Option<u64>> {
    let (catalog, table) = (execution.connection.catalog(), current_table(execution, id)?);
    let rows = match catalog.materialized_view(id).filter(|view| view.is_populated) {
        Some(view) => Some(open_definition(execution, view, "").await?),
        None => None,
    };
    let storage = new_storage(execution, id).await?;
    let table = replace_table(execution, Table { storage, ..Table::clone(&table) })?;
    let Some(rows) = rows else { return Ok(None) };
    let count = load(execution, &Table { indexes: Vec::new(), ..Table::clone(&table) }, rows).await?;
    let indexes: Vec<IndexId> = table.indexes.iter().filter(|it| it.is_maintained()).map(|it| it.id).collect();
    if !indexes.is_empty() {
        fill_indexes(execution, &table, &indexes).await?;
    }
    Ok(Some(count))
}

/// Begins the query of a materialized view. It is planned as that of an ordinary view of the same owner, which exists only
/// meanwhile, and only for this transaction. `before` is the text that precedes the query in the statement.
async fn open_definition(execution: &mut Execution<'_>, view: &View, before: &str) -> Result<Cursor> {
    let catalog = execution.connection.catalog_mut()?;
    let oid = catalog.next_oid();
    let name = format!("pg_refresh_{oid}");
    let schema = catalog.name_of(Object::Schema(view.schema)).map(quote).unwrap_or_default();
    if catalog.relation(view.schema, &name).is_some() {
        return Err(Error::new(SqlState::DUPLICATE_TABLE, format!("relation \"{name}\" already exists")));
    }
    let query = format!("{before}SELECT * FROM {schema}.{name}");
    catalog.put_view(View { oid, name, is_materialized: false, ..view.clone() });
    catalog.set_owner(Object::View(oid), catalog.owner(Object::Table(TableId(view.oid))));
    let rows = open(execution, &query).await;
    execution.connection.catalog_mut()?.remove_object(oid);
    rows
}

/// Loads all rows into a storage that no other transaction knows yet.
async fn load(execution: &mut Execution<'_>, table: &Table, mut rows: Cursor) -> Result<u64> {
    let catalog = execution.connection.catalog();
    let mut loader = Loader::new(catalog.clone(), Vec::new());
    loader.is_interleaved = rows.statement.needs.iter().any(|need| matches!(need, Need::Routine { .. }));
    let loading = async {
        let layout = layout(&catalog, table)?;
        let (is_published, mut count) = (publication::is_published(&catalog, table), 0);
        while let Some(batch) = rows.next(execution).await? {
            for row in 0..batch.rows {
                let row_id = execution.connection.core.row_id(table);
                let writes = layout.insert(&row_of(&batch, row), row_id)?;
                writes.iter().try_for_each(|write| loader.push_write(write, 0))?;
                if is_published {
                    boxed(record_insert(execution.connection, &writes)).await?;
                }
                if loader.is_full() {
                    send_packs(execution, &mut loader).await?;
                }
                if row % ROWS_BETWEEN_YIELDS == ROWS_BETWEEN_YIELDS - 1 {
                    execution.connection.core.shard.env().yield_if_needed().await;
                }
            }
            count += batch.rows as u64;
        }
        end_load(execution, &mut loader).await.map(|()| count)
    };
    match loading.await {
        Ok(count) => Ok(count),
        Err(error) => Err(fail_load(execution, &loader.flight(), error).await),
    }
}
