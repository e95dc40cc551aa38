//! What the optimizer may know about the data.

use crate::{
    base::features::Feature,
    catalog::{ColumnStatistics, Index, Table, TableStatistics, past::PastCatalog},
    error::{Error, Result},
    sql::expr::Context,
};
use std::sync::Arc;

/// Sizes of tables and what ANALYZE found in them. `None` where nobody knows.
pub trait Statistics {
    /// Rows of a table as it is now.
    fn rows(&self, table: &Table) -> Option<f64>;
    /// What ANALYZE found, some time ago.
    fn analyzed(&self, table: &Table) -> Option<&TableStatistics>;
    /// Whether the sample of a column may have values that a policy or a security barrier hides from the statement's role.
    fn hides_values(&self, _: &Table, _column: usize) -> bool {
        false
    }
    /// Rows that are expected of one of the statement's subplans, once it is planned.
    fn subplan_rows(&self, _number: usize) -> Option<f64> {
        None
    }
    /// Remembers them for the plans that read its rows.
    fn note_subplan_rows(&self, _number: usize, _rows: f64) {}
    /// Cores that rows are spread over.
    fn cores(&self) -> usize {
        2
    }
    /// A context with the current time and the session's zone and formats, for estimates and relative past times only.
    fn clock(&self) -> Option<&Context> {
        None
    }
    /// What exchanges may run on.
    fn parallelism(&self) -> Parallelism {
        Parallelism { mode: ExchangeMode::Off, workers: 1, tablets_per_core: 1, has_network: false }
    }
    /// Whether the cluster has enabled a feature.
    fn is_enabled(&self, _: Feature) -> bool {
        true
    }
    /// Fails unless the cluster has enabled a feature.
    fn require_feature(&self, _: Feature) -> Result<()> {
        Ok(())
    }
    /// The catalog at a past time, in microseconds since the Unix epoch.
    fn catalog_at(&self, _: i64) -> Result<Arc<PastCatalog>> {
        Err(Error::unsupported("AS OF SYSTEM TIME in this statement"))
    }
    /// Whether an index has entries for all rows that the statement is to see.
    fn is_filled(&self, _: &Index) -> bool {
        true
    }
    /// Whether a key or an index that serves all conditions on a table is to be used whatever the estimates say.
    fn prefers_keys(&self, _: &Table) -> bool {
        false
    }
    /// Whether a cursor of the session must learn which rows of a table are deleted or get new keys.
    fn is_followed(&self, _: &Table) -> bool {
        false
    }
    /// The bound key expressions and predicate of an index, over stored positions.
    fn index_sql(&self, _: &Table, _: &Index) -> Option<Vec<crate::sql::expr::Expr>> {
        None
    }

    /// Whether a table's partitions are ranges of its key.
    fn is_range_partitioned(&self, _: &Table) -> bool {
        false
    }
}

/// The cores that the stages of a plan can run on.
#[derive(Clone, Copy, Debug)]
pub struct Parallelism {
    pub mode: ExchangeMode,
    /// The cores of all nodes.
    pub workers: usize,
    /// The fragments that a scan of a whole table has on each.
    pub tablets_per_core: usize,
    /// Whether some of them are on other nodes.
    pub has_network: bool,
}

/// The setting `distdb.exchange`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExchangeMode {
    Off,
    /// By cost.
    Auto,
    /// Wherever possible. Joins by keys repartition their sides.
    Repartition,
    /// Wherever possible. Joins broadcast their build side if they can.
    Broadcast,
}

/// Nothing is known: guesses are made.
pub struct Unknown;

impl Statistics for Unknown {
    fn rows(&self, _: &Table) -> Option<f64> {
        None
    }

    fn analyzed(&self, _: &Table) -> Option<&TableStatistics> {
        None
    }
}

/// Rows of a table about which nothing is known.
const ROWS_GUESS: f64 = 10_000.0;
/// Different values of a column about which nothing is known, as in PostgreSQL.
const DISTINCT_GUESS: f64 = 200.0;
/// A column with at least this part of its values different gets more of them as the table grows, as in PostgreSQL.
const GROWING_FRACTION: f64 = 0.1;
/// Length of a value of unknown length, as in PostgreSQL.
const WIDTH_GUESS: f64 = 32.0;

/// Rows of a table, guessed if need be.
pub fn rows(statistics: &dyn Statistics, table: &Table) -> f64 {
    let analyzed = || statistics.analyzed(table).map(|found| found.rows);
    statistics.rows(table).or_else(analyzed).unwrap_or(ROWS_GUESS).max(1.0)
}

/// What ANALYZE found in a column (position in `table.columns`), if that is of the type it has now.
pub fn column<'s>(statistics: &'s dyn Statistics, table: &Table, column: usize) -> Option<&'s ColumnStatistics> {
    let described = table.columns.get(column)?;
    let found = statistics.analyzed(table)?.columns.get(&described.id)?;
    (found.data_type.kind == described.data_type.kind && found.data_type.array == described.data_type.array)
        .then_some(found)
}

/// Different values of a column, guessed if need be.
pub fn distinct(statistics: &dyn Statistics, table: &Table, column: usize) -> f64 {
    let rows = rows(statistics, table);
    let alone = |columns: &mut dyn Iterator<Item = usize>| columns.next() == Some(column) && columns.next().is_none();
    let is_unique = alone(&mut table.key_positions())
        || table
            .indexes
            .iter()
            .filter(|index| index.unique && index.is_plain())
            .any(|index| alone(&mut index.columns.iter().map(|part| usize::from(part.column.0))));
    let found = self::column(statistics, table, column);
    let nulls = found.map_or(0.0, |found| found.null_fraction);
    if is_unique {
        return (rows * (1.0 - nulls)).max(1.0);
    }
    let Some(found) = found else { return rows.min(DISTINCT_GUESS) };
    let then = statistics.analyzed(table).map_or(rows, |analyzed| analyzed.rows).max(1.0);
    let grown = if found.distinct >= then * GROWING_FRACTION { rows / then } else { 1.0 };
    (found.distinct * grown).min(rows).max(1.0)
}

/// Length of a column's values, NULL counting nothing.
pub fn width_bytes(statistics: &dyn Statistics, table: &Table, column: usize) -> f64 {
    match (self::column(statistics, table, column), table.columns.get(column)) {
        (Some(found), _) => found.width_bytes * (1.0 - found.null_fraction),
        (None, Some(described)) if described.data_type.length_bytes() > 0 => {
            f64::from(described.data_type.length_bytes())
        }
        _ => WIDTH_GUESS,
    }
}
