//! Gives the optimizer what only the binding context knows: how tables are partitioned, and the bound expressions of indexes.

use super::{BindContext, new_values, outdated_indexes};
use crate::{
    base::features::Feature,
    catalog::{Index, Table, TableStatistics},
    sql::{
        expr::{Context, Expr},
        optimize,
        plan::{
            Node,
            logical::Logical,
            statistics::{Parallelism, Statistics},
        },
    },
};
use std::{cell::RefCell, collections::BTreeMap};

/// A lookup in a local index takes a key range in each bucket for each key, and these must fit in memory.
const LOOKUP_BUCKETS_PER_CORE_MAX: usize = 32;

/// The physical plan of a query that is no statement of its own.
pub(super) fn plan_query(plan: Logical, bind: &BindContext<'_>) -> Node {
    optimize::query(plan, &WithCatalog::new(bind)).0
}

/// The same for one batch of a constraint's keys. Estimates miss recent rows and the transaction's own, and a scan for each batch
/// would take quadratic time, so it uses an index wherever one fits.
pub(super) fn plan_lookup(plan: Logical, bind: &BindContext<'_>) -> Node {
    optimize::query(plan, &WithCatalog::for_lookup(bind)).0
}

/// Whether the rows of a scan for which a condition holds are best read through several indexes.
pub(super) fn unites_indexes(scan: &Logical, condition: &[Expr], bind: &BindContext<'_>) -> bool {
    optimize::unites_indexes(scan, condition, &bind.state.given.borrow(), &WithCatalog::new(bind))
}

/// Adds to statistics what the catalog says about partitioning and indexes.
pub(in crate::sql) struct WithCatalog<'a> {
    bind: &'a BindContext<'a>,
    /// See [`plan_lookup`].
    is_lookup: bool,
    /// By the number of the subplan.
    subplan_rows: RefCell<BTreeMap<usize, f64>>,
}

impl<'a> WithCatalog<'a> {
    pub fn new(bind: &'a BindContext<'a>) -> WithCatalog<'a> {
        WithCatalog { bind, is_lookup: false, subplan_rows: RefCell::default() }
    }

    pub fn for_lookup(bind: &'a BindContext<'a>) -> WithCatalog<'a> {
        WithCatalog { is_lookup: true, ..WithCatalog::new(bind) }
    }
}

impl Statistics for WithCatalog<'_> {
    fn rows(&self, table: &Table) -> Option<f64> {
        self.bind.statistics.rows(table)
    }

    fn analyzed(&self, table: &Table) -> Option<&TableStatistics> {
        self.bind.statistics.analyzed(table)
    }

    fn hides_values(&self, table: &Table, column: usize) -> bool {
        // Otherwise the statement itself may evaluate its conditions for every row, or else it fails for lack of a privilege.
        let is_guarded = table.row_security.is_enabled || self.bind.state.has_barrier_view.get();
        is_guarded && !self.bind.catalog.reveals_column(self.bind.actor.role, table, table.columns[column].id)
    }

    fn subplan_rows(&self, number: usize) -> Option<f64> {
        self.subplan_rows.borrow().get(&number).copied()
    }

    fn note_subplan_rows(&self, number: usize, rows: f64) {
        self.subplan_rows.borrow_mut().insert(number, rows);
    }

    fn cores(&self) -> usize {
        self.bind.statistics.cores()
    }

    fn clock(&self) -> Option<&Context> {
        self.bind.statistics.clock()
    }

    fn parallelism(&self) -> Parallelism {
        self.bind.statistics.parallelism()
    }

    fn is_enabled(&self, feature: Feature) -> bool {
        self.bind.statistics.is_enabled(feature)
    }

    fn is_filled(&self, index: &Index) -> bool {
        index.has_current_keys() && self.bind.statistics.is_filled(index)
    }

    fn prefers_keys(&self, table: &Table) -> bool {
        let buckets = || self.bind.catalog.keyspace(table.keyspace).map_or(1, |it| it.partitioner().buckets());
        self.is_lookup && usize::from(buckets()) <= LOOKUP_BUCKETS_PER_CORE_MAX * self.cores()
    }

    fn index_sql(&self, table: &Table, index: &Index) -> Option<Vec<Expr>> {
        if outdated_indexes::reason(self.bind.catalog, table, index).is_some() {
            return None;
        }
        // They are only compared with the expressions of the statement.
        self.bind.state.unevaluated(|| new_values::index_sql(table, index, self.bind)).ok()
    }

    fn is_range_partitioned(&self, table: &Table) -> bool {
        self.bind.catalog.keyspace(table.keyspace).is_some_and(|keyspace| keyspace.partitioner().is_ordered())
    }
}
