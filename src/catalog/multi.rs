//! What the descriptor of a multi-leader table has beyond that of other tables: its options and its hidden columns.

use super::{Column, Table};
use crate::{
    base::{
        ids::ColumnId,
        merge,
        modes::{Conflict, Graph, Quorum},
        row::RowReader,
        types::{DataType, TypeKind},
    },
    error::Result,
};
use serde::{Deserialize, Serialize};

/// The options of a multi-leader table that its tablets do not share with other tables.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MultiOptions {
    pub conflict: Conflict,
    pub write_quorum: Quorum,
    pub read_quorum: Quorum,
    /// Nodes without a replica may stand in for replicas that are down.
    pub sloppy: bool,
    /// The graph whose fingerprint is in the keyspace's links, if they are a graph.
    pub graph: Option<Graph>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub salting: Option<super::Salting>,
}

/// A column that is computed from a row's merge state. `*` leaves it out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum HiddenColumn {
    Timestamp,
    Siblings,
    Context,
    Versions,
}

impl HiddenColumn {
    /// Those that a table has.
    pub fn of(conflict: Conflict) -> &'static [HiddenColumn] {
        use HiddenColumn as H;
        if conflict == Conflict::Vector {
            &[H::Timestamp, H::Siblings, H::Context, H::Versions]
        } else {
            &[H::Timestamp]
        }
    }

    /// Its name in SQL.
    pub fn name(self) -> &'static str {
        match self {
            HiddenColumn::Timestamp => "_timestamp",
            HiddenColumn::Siblings => "_siblings",
            HiddenColumn::Context => "_context",
            HiddenColumn::Versions => "_versions",
        }
    }

    /// Its type in SQL.
    pub fn data_type(self) -> DataType {
        DataType::of(match self {
            HiddenColumn::Timestamp => TypeKind::Int8,
            HiddenColumn::Siblings => TypeKind::Int4,
            HiddenColumn::Context => TypeKind::Text,
            HiddenColumn::Versions => TypeKind::Jsonb,
        })
    }
}

impl Table {
    /// Whether every replica takes its writes.
    #[inline]
    pub fn is_multi(&self) -> bool {
        self.multi.is_some()
    }

    /// How concurrent writes merge; `None` unless it is a multi-leader table.
    pub fn conflict(&self) -> Option<Conflict> {
        self.multi.as_ref().map(|options| options.conflict)
    }

    /// Makes a new table a multi-leader table, and adds its hidden columns.
    pub fn set_multi(&mut self, options: MultiOptions) {
        for &hidden in HiddenColumn::of(options.conflict) {
            self.columns.push(Column {
                dropped: true,
                hidden: Some(hidden),
                ..Column::new(ColumnId(self.columns.len() as u16), hidden.name(), hidden.data_type())
            });
        }
        self.multi = Some(options);
    }

    /// The live and the hidden columns, with their positions in `columns`.
    pub fn readable_columns(&self) -> impl Iterator<Item = (usize, &Column)> {
        self.columns.iter().enumerate().filter(|(_, column)| !column.dropped || column.hidden.is_some())
    }

    /// A NOT NULL column in which a stored row has no value. The row was written under another definition then.
    pub fn forbidden_null(&self, row: &[u8]) -> Result<Option<&Column>> {
        let row = RowReader::new(row)?;
        for (position, column) in self.live_columns().filter(|(_, column)| column.not_null) {
            if row.get(position, column.data_type)?.map_or_else(|| column.missing_value(), Ok)?.is_null() {
                return Ok(Some(column));
            }
        }
        Ok(None)
    }

    /// The same for all siblings of a record.
    pub fn forbidden_null_in_record(&self, record: &[u8]) -> Result<Option<&Column>> {
        merge::versions(record)?.iter().find_map(|version| self.forbidden_null(version.row).transpose()).transpose()
    }

    /// How many columns `pg_attribute` has. Their numbers must have no gaps, so hidden columns that others follow show as dropped.
    pub fn attribute_count(&self) -> usize {
        self.columns.iter().rposition(|column| column.hidden.is_none()).map_or(0, |last| last + 1)
    }

    /// The hidden columns with their positions in `columns`.
    pub fn hidden_columns(&self) -> impl Iterator<Item = (usize, HiddenColumn)> + '_ {
        self.columns.iter().enumerate().filter_map(|(position, column)| Some((position, column.hidden?)))
    }
}
