//! The parts of a table that no write checks and no query reads. They are only shown, dumped and dropped.

use super::{Catalog, CheckConstraint, Column, ForeignKey, StoredSql, Table};
use crate::base::ids::{ColumnId, SchemaId, TableId};
use serde::{Deserialize, Serialize};

/// Those of one table.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Recorded {
    /// Checks that are NOT ENFORCED, and the named not-null constraints that [`Column::not_null`] enforces.
    pub checks: Vec<CheckConstraint>,
    /// Foreign keys that are NOT ENFORCED.
    pub foreign_keys: Vec<ForeignKey>,
    pub statistics: Vec<StatisticsObject>,
}

/// What CREATE STATISTICS has declared.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StatisticsObject {
    pub oid: u32,
    /// It may differ from the table's.
    pub schema: SchemaId,
    pub name: String,
    /// The letters of [`StatisticsObject::KINDS`].
    pub kinds: String,
    /// Ascending.
    pub columns: Vec<ColumnId>,
    pub expressions: Vec<StoredSql>,
    /// Of ALTER STATISTICS … SET STATISTICS.
    pub target: Option<i16>,
}

impl StatisticsObject {
    /// Each kind of statistics with its letter in `pg_statistic_ext`.
    pub const KINDS: [(&'static str, char); 3] = [("ndistinct", 'd'), ("dependencies", 'f'), ("mcv", 'm')];

    /// `table_column_column_stat`, with a number if that is taken.
    pub fn free_name(&self, catalog: &Catalog, table: &Table) -> String {
        let columns = self.columns.iter().map(|column| table.columns[usize::from(column.0)].name.as_str());
        let parts =
            [table.name.as_str()].into_iter().chain(columns).chain((!self.expressions.is_empty()).then_some("expr"));
        let stem = Vec::from_iter(parts).join("_");
        // Room is left for the ending.
        let stem = &stem[..stem.floor_char_boundary(48)];
        let mut names =
            (0_u32..).map(|number| if number == 0 { format!("{stem}_stat") } else { format!("{stem}_stat{number}") });
        let is_free = |name: &String| {
            catalog.statistics_object(self.schema, name).is_none()
                && table.recorded.statistics.iter().all(|it| it.name != *name)
        };
        names.find(is_free).unwrap_or_default()
    }
}

impl Recorded {
    pub fn is_empty(&self) -> bool {
        self.checks.is_empty() && self.foreign_keys.is_empty() && self.statistics.is_empty()
    }

    /// The names and oids of the constraints.
    pub fn constraints(&self) -> impl Iterator<Item = (&str, u32)> {
        let checks = self.checks.iter().map(|it| (it.name.as_str(), it.oid));
        checks.chain(self.foreign_keys.iter().map(|it| (it.name.as_str(), it.oid)))
    }

    pub fn remove(&mut self, oid: u32) {
        self.checks.retain(|it| it.oid != oid);
        self.foreign_keys.retain(|it| it.oid != oid);
        self.statistics.retain(|it| it.oid != oid);
    }
}

/// The foreign keys that reference a table and are not enforced, each with its own table.
/// [`Table::referenced_by`] lacks them.
pub fn unenforced_keys_to(catalog: &Catalog, parent: TableId) -> Vec<(&Table, &ForeignKey)> {
    let children = catalog.users_of(parent.0).filter_map(|user| catalog.table(TableId(user)));
    let keys = children.flat_map(|child| child.recorded.foreign_keys.iter().map(move |key| (&**child, key)));
    keys.filter(|(_, key)| key.parent == parent).collect()
}

impl Column {
    /// The option `n_distinct`: a number of values, or if it is negative, that part of the rows.
    pub fn declared_distinct(&self) -> Option<f64> {
        let written = self.options.iter().find_map(|option| option.strip_prefix("n_distinct="))?;
        written.parse().ok().filter(|number| *number != 0.0)
    }
}
