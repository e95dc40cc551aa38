//! Sampling a table on every core that holds rows of it, for ANALYZE and for the functions that report sizes.

use super::Execution;
use crate::{
    base::{ids::ColumnId, limits::SIZE_SAMPLES_MAX},
    catalog::{Catalog, ColumnStatistics, Table, TableStatistics},
    coordinator::state::{activity::live::tell_now, shared::Core},
    error::Result,
    sql::{
        plan::{Gather, Node, Scan, Targets},
        statistics::Sample,
    },
};
use std::{collections::BTreeMap, rc::Rc, sync::Arc};

/// A table's sample, finished.
pub struct TableSample {
    table: Arc<Table>,
    /// Whether all columns were asked for.
    whole: bool,
    pub rows: u64,
    pub columns: BTreeMap<ColumnId, ColumnStatistics>,
}

impl TableSample {
    /// Figures that were not sampled here.
    pub fn given(table: Arc<Table>, rows: u64, columns: BTreeMap<ColumnId, ColumnStatistics>) -> TableSample {
        TableSample { table, whole: false, rows, columns }
    }
}

/// A copy of the catalog whose statistics give the present sizes of tables. Known statistics are scaled by the rows written
/// since. The newest tables without any are sampled; automatic ANALYZE soon reaches those that have more than a few rows.
pub async fn catalog_with_sizes(execution: &mut Execution<'_>) -> Result<Catalog> {
    tell_now(&execution.connection.core).await?;
    let current = execution.connection.catalog();
    let mut sized = Catalog::clone(&current);
    // A cluster does not count the rows of small tables.
    let counts_all = !execution.connection.core.shard.router().has_other_nodes()
        && execution.connection.kv().is_none_or(|open| open.participants().is_empty());
    let mut unknown = Vec::new();
    for table in current.user_tables() {
        let rows = execution.connection.core.live.rows(&current, table);
        let is_counted = counts_all && !table.is_multi() && !table.id.is_temporary();
        match (current.statistics(table).filter(|known| known.rows > 0.0), rows) {
            (Some(known), Some(rows)) if rows != known.rows => {
                sized.put_statistics(TableStatistics { rows, ..TableStatistics::clone(known) });
            }
            (None, _) if !is_counted || rows.is_some_and(|rows| rows > 0.0) => unknown.push(table),
            _ => {}
        }
    }
    for table in unknown.into_iter().rev().take(SIZE_SAMPLES_MAX) {
        store_statistics(&mut sized, sample_table(execution, table, &[]).await?, 0);
    }
    Ok(sized)
}

/// Reads a table on all cores that hold rows of it.
pub async fn sample_table(
    execution: &mut Execution<'_>,
    table: &Arc<Table>,
    columns: &[ColumnId],
) -> Result<TableSample> {
    let wanted = |column: &ColumnId| columns.is_empty() || columns.contains(column);
    let live = table.live_columns().filter(|(_, column)| wanted(&column.id));
    let (positions, columns_of_table): (Vec<usize>, Vec<_>) = live.unzip();
    let types: Vec<_> = columns_of_table.iter().map(|column| column.data_type).collect();
    let context = execution.context(Vec::new());
    let scan = Scan::whole(table.clone(), positions, false);
    let input = Arc::new(Node::Sample { input: Box::new(Node::Scan(scan)), seed: context.seed });
    let gather = Gather::new(input, Targets::All, Sample::batch_types(types.len()));
    let mut sample = Sample::new(&types, context.seed);
    let mut query = execution.query(&Node::Gather(gather), context)?;
    let (cancel, core): (_, Rc<Core>) = (execution.connection.cancel.clone(), execution.connection.core.clone());
    while let Some(batch) = cancel.race(query.next(&core)).await? {
        core.shard.env().run_preemptible(|| sample.merge(&batch)).await?;
    }
    let ids = columns_of_table.iter().map(|column| column.id);
    let (rows, found) = cancel.race(core.shard.env().run_preemptible(|| Ok(sample.finish()))).await?;
    Ok(TableSample { table: table.clone(), whole: columns.is_empty(), rows, columns: ids.zip(found).collect() })
}

/// Puts what was found into the catalog, unless the table has gone or its rows have been replaced meanwhile. Columns that
/// were not asked for keep what is known of them.
pub fn store_statistics(catalog: &mut Catalog, found: TableSample, gathered_micros: i64) {
    let TableSample { table, whole, rows, mut columns } = found;
    let Some(current) = catalog.table(table.id).filter(|current| current.storage == table.storage).cloned() else {
        return;
    };
    if !whole && let Some(before) = catalog.statistics(&current) {
        for (column, known) in &before.columns {
            columns.entry(*column).or_insert_with(|| known.clone());
        }
    }
    columns.retain(|column, _| current.live_columns().any(|(_, live)| live.id == *column));
    for (_, column) in current.live_columns() {
        if let Some((known, declared)) = columns.get_mut(&column.id).zip(column.declared_distinct()) {
            known.distinct = if declared < 0.0 { -declared * rows as f64 } else { declared };
        }
    }
    let row_bytes = columns.values().map(|column| column.width_bytes * (1.0 - column.null_fraction)).sum();
    // That of the catalog when this transaction has committed, which a temporary table does not advance.
    let earlier = catalog.statistics(&current).filter(|_| table.id.is_temporary()).map_or(0, |earlier| earlier.version);
    let version = catalog.version().max(earlier) + 1;
    catalog.put_statistics(TableStatistics {
        table: table.id,
        storage: table.storage,
        version,
        gathered_micros,
        rows: rows as f64,
        row_bytes,
        columns,
    });
}
