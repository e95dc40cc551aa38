//! ANALYZE: every core draws a sample of its rows, the samples become statistics, and these become rows of the catalog.
//!
//! The rows are read before the catalog is fenced, so that a large table does not keep others from changing the catalog.
//! What was found is part of the transaction, as in PostgreSQL, and every core plans with it once that has committed.

use super::{Core, run::READ_TRIES_MAX, session::Session};
use crate::{
    base::{ids::ColumnId, limits::SIZE_SAMPLES_MAX, sqlstate::SqlState},
    catalog::{Catalog, ColumnStatistics, Table, TableStatistics},
    error::{Error, Result},
    sql::{
        plan::{Gather, Node, Scan, Targets},
        statistics::Sample,
        utility::AnalyzeTable,
    },
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// A table's sample, finished.
struct Found {
    table: Arc<Table>,
    /// Whether all columns were asked for.
    whole: bool,
    rows: u64,
    columns: BTreeMap<ColumnId, ColumnStatistics>,
}

impl Session {
    /// Gathers the statistics of these tables, or of all tables of the database.
    pub(super) async fn analyze(&mut self, asked: &[AnalyzeTable], verbose: bool) -> Result<()> {
        let catalog = self.catalog();
        let tables = match asked {
            [] => all_tables(&catalog, self.database),
            asked => asked.to_vec(),
        };
        super::live::tell_now(&self.core).await?;
        let mut found = Vec::with_capacity(tables.len());
        for AnalyzeTable { table, columns } in &tables {
            let Some(table) = catalog.table(*table) else { continue };
            let of_table = self.look_until_seen(table, columns).await?;
            if verbose {
                let message = format!(
                    "analyzed \"{}\": {} live rows, {} columns",
                    table.name,
                    of_table.rows,
                    of_table.columns.len()
                );
                self.info(Error::new(SqlState::SUCCESSFUL_COMPLETION, message));
            }
            found.push(of_table);
        }
        if found.is_empty() {
            return Ok(());
        }
        self.begin_definition().await?;
        let gathered_micros = self.core.shard.env().wall_micros();
        let catalog = self.catalog_mut()?;
        found.into_iter().for_each(|found| store(catalog, found, gathered_micros));
        Ok(())
    }

    /// A copy of the catalog whose statistics give the present sizes of tables. Known statistics are scaled by the rows written
    /// since. The newest tables without any are sampled; automatic ANALYZE soon reaches those that have more than a few rows.
    pub(super) async fn catalog_with_sizes(&mut self) -> Result<Catalog> {
        super::live::tell_now(&self.core).await?;
        let current = self.catalog();
        let mut sized = Catalog::clone(&current);
        // A node of a cluster counts only the writes to the tablets that it leads.
        let counts_all =
            self.core.shard.nodes().is_none() && self.transaction.as_ref().is_none_or(|it| it.writers.is_empty());
        let mut unknown = Vec::new();
        for table in current.tables() {
            let rows = self.core.live.rows(&current, table);
            match (current.statistics(table).filter(|known| known.rows > 0.0), rows) {
                (Some(known), Some(rows)) if rows != known.rows => {
                    sized.put_statistics(TableStatistics { rows, ..TableStatistics::clone(known) });
                }
                (None, _) if !counts_all || rows.is_some_and(|rows| rows > 0.0) => unknown.push(table),
                _ => {}
            }
        }
        for table in unknown.into_iter().rev().take(SIZE_SAMPLES_MAX) {
            store(&mut sized, self.look_at(table, &[]).await?, 0);
        }
        Ok(sized)
    }

    /// Reads a table, and again if a part of it got another leader meanwhile, unless a client's own transaction is under way.
    async fn look_until_seen(&mut self, table: &Arc<Table>, columns: &[ColumnId]) -> Result<Found> {
        let mut tries = 1;
        loop {
            let is_explicit = self.transaction.as_ref().is_some_and(|open| open.explicit);
            match self.look_at(table, columns).await {
                Err(error) if error.is_retryable() && !is_explicit && tries < READ_TRIES_MAX => self.roll_back().await,
                outcome => return outcome,
            }
            self.cancel.check()?;
            tries += 1;
        }
    }

    /// Reads a table on all cores that hold rows of it.
    async fn look_at(&mut self, table: &Arc<Table>, columns: &[ColumnId]) -> Result<Found> {
        let wanted = |column: &ColumnId| columns.is_empty() || columns.contains(column);
        let live = table.live_columns().filter(|(_, column)| wanted(&column.id));
        let (positions, columns_of_table): (Vec<usize>, Vec<_>) = live.unzip();
        let types: Vec<_> = columns_of_table.iter().map(|column| column.data_type).collect();
        let context = self.context(Vec::new());
        let scan = Scan::whole(table.clone(), positions, false);
        let input = Arc::new(Node::Sample { input: Box::new(Node::Scan(scan)), seed: context.seed });
        let gather = Gather { input, targets: Targets::All, merge: None, types: Sample::batch_types(types.len()) };
        let mut sample = Sample::new(&types, context.seed);
        let mut query = self.query(&Node::Gather(gather), context)?;
        let (cancel, core): (_, Rc<Core>) = (self.cancel.clone(), self.core.clone());
        while let Some(batch) = cancel.race(query.next(&core)).await? {
            sample.merge(&batch)?;
        }
        let ids = columns_of_table.iter().map(|column| column.id);
        let (rows, found) = sample.finish();
        Ok(Found { table: table.clone(), whole: columns.is_empty(), rows, columns: ids.zip(found).collect() })
    }
}

fn all_tables(catalog: &Catalog, database: crate::base::ids::DatabaseId) -> Vec<AnalyzeTable> {
    let here = |table: &&Arc<Table>| catalog.schema(table.schema).is_some_and(|schema| schema.database == database);
    let tables = catalog.tables().filter(here);
    tables.map(|table| AnalyzeTable { table: table.id, columns: Vec::new() }).collect()
}

/// Puts what was found into the catalog, unless the table has gone or its rows have been replaced meanwhile. Columns that
/// were not asked for keep what is known of them.
fn store(catalog: &mut Catalog, found: Found, gathered_micros: i64) {
    let Found { table, whole, rows, mut columns } = found;
    let Some(current) = catalog.table(table.id).filter(|current| current.storage == table.storage).cloned() else {
        return;
    };
    if !whole && let Some(before) = catalog.statistics(&current) {
        for (column, known) in &before.columns {
            columns.entry(*column).or_insert_with(|| known.clone());
        }
    }
    columns.retain(|column, _| current.live_columns().any(|(_, live)| live.id == *column));
    let row_bytes = columns.values().map(|column| column.width_bytes * (1.0 - column.null_fraction)).sum();
    catalog.put_statistics(TableStatistics {
        table: table.id,
        storage: table.storage,
        // That of the catalog when this transaction has committed.
        version: catalog.version() + 1,
        gathered_micros,
        rows: rows as f64,
        row_bytes,
        columns,
    });
}
