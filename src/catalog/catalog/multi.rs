//! What the descriptor of a multi-leader table has beyond that of other tables: its options and its hidden columns.

use super::{Column, Table};
use crate::{
    base::{
        ids::ColumnId,
        modes::{Conflict, Graph, Quorum, is_default},
        row::RowReader,
        types::{DataType, TypeKind},
        value::Value,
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
    /// The losers of last-write-wins conflicts are kept.
    #[serde(default, skip_serializing_if = "is_default")]
    pub conflict_log: bool,
}

/// The bound CHECK constraints and generated columns of a multi-leader table. Values are by stored position.
pub trait RowRules: Send + Sync {
    /// Sets the generated columns of a new row.
    fn generate(&self, values: &mut [Value]) -> Result<()>;

    /// Fails with 23514 or 23502 if a new row violates a constraint. The error's detail has the row.
    fn check_new(&self, values: &[Value]) -> Result<()>;

    /// Fails with 23514 if a stored row violates a validated constraint.
    fn check_stored(&self, row: &[u8]) -> Result<()>;

    /// A stored row with its [computed columns](Table::is_computed). No merge is refused, so an expression may fail. That is an
    /// error for the positions that the caller uses. The others get NULL, so that the row can still be indexed, changed and deleted.
    fn complete(&self, row: &[u8], is_used: &dyn Fn(usize) -> bool) -> Result<Vec<u8>>;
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

    /// Makes it a multi-leader table, and adds its hidden columns. One that has had them before gets their positions back.
    pub fn set_multi(&mut self, options: MultiOptions) {
        for &hidden in HiddenColumn::of(options.conflict) {
            let is_former =
                |it: &&mut Column| it.dropped && it.name == hidden.name() && it.data_type == hidden.data_type();
            // A generated column after a hidden one would count as computed.
            if let Some(former) = self.columns.iter_mut().rev().take_while(|it| it.generated.is_none()).find(is_former)
            {
                let column = Column::new(former.id, hidden.name(), hidden.data_type());
                *former = Column { dropped: true, hidden: Some(hidden), ..column };
                continue;
            }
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

    /// The values of a stored row by position, with NULL for dropped and hidden columns.
    pub fn row_values(&self, row: &[u8]) -> Result<Vec<Value>> {
        let (reader, mut values) = (RowReader::new(row)?, vec![Value::Null; self.columns.len()]);
        for (position, column) in self.live_columns() {
            values[position] = reader.get(position, column.data_type)?.map_or_else(|| column.missing_value(), Ok)?;
        }
        Ok(values)
    }

    /// Whether it has a CHECK constraint or a generated column.
    pub fn has_row_rules(&self) -> bool {
        !self.checks.is_empty() || self.live_columns().any(|(_, column)| column.generated.is_some())
    }

    /// Whether a generated column is computed whenever the row is read or indexed, because its writers cannot store it: rows merge by
    /// column, or the column was added after the hidden ones, when cut-off nodes may have gone on writing without it.
    pub fn is_computed(&self, position: usize) -> bool {
        let is_added = || self.columns[..position].iter().any(|column| column.hidden.is_some());
        self.columns.get(position).is_some_and(|column| column.generated.is_some() && !column.dropped)
            && self.conflict().is_some_and(|conflict| conflict == Conflict::Crdt || is_added())
    }

    /// Whether a column is computed, or is the `_versions` of a table that has such columns.
    pub fn shows_computed(&self, position: usize) -> bool {
        let is_versions = self.columns.get(position).is_some_and(|it| it.hidden == Some(HiddenColumn::Versions));
        self.is_computed(position) || is_versions && self.has_computed_columns()
    }

    /// Whether its stored rows need [`RowRules::complete`].
    pub fn has_computed_columns(&self) -> bool {
        (0..self.columns.len()).any(|position| self.is_computed(position))
    }

    /// Whether a column is an enum or an array of one.
    pub fn has_enums(&self) -> bool {
        self.live_columns().any(|(_, column)| matches!(column.data_type.kind, TypeKind::Enum(_)))
    }

    /// The option `conflict_log`.
    pub fn has_conflict_log(&self) -> bool {
        self.multi.as_ref().is_some_and(|options| options.conflict_log)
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
