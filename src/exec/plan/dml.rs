//! The plans of point reads, and of the changes that need no write pipeline.

use super::{Gather, Node, recheck::Recheck, write::PolicyChecks};
use crate::{
    base::{
        batch::{Batch, Column},
        ids::IndexId,
        types::DataType,
        value::Value,
    },
    catalog,
    sql::expr::Expr,
};
use std::sync::Arc;

/// A row by its whole primary key.
#[derive(Clone, Debug)]
pub struct PointRead {
    pub table: Arc<catalog::Table>,
    /// One constant expression per primary-key column (literals, parameters, stable functions), already of its type.
    pub key: Vec<Expr>,
    /// Stored positions that are read, ascending.
    pub positions: Vec<usize>,
    /// Type of each of them, and what rows have in it that were written before the column existed.
    pub stored: Vec<(DataType, Value)>,
    /// What is put out, over the columns that are read; `None` puts those out as they are.
    pub project: Option<Vec<Expr>>,
    /// Types of what is put out.
    pub types: Vec<DataType>,
}

impl PointRead {
    /// Empty columns for the stored values that are read.
    pub fn empty_columns(&self) -> Vec<Column> {
        self.stored.iter().map(|(data_type, _)| Column::new(*data_type)).collect()
    }

    /// The answer when there is no such row.
    pub fn no_rows(&self) -> Batch {
        Batch { rows: 0, columns: self.types.iter().map(|data_type| Column::new(*data_type)).collect() }
    }
}

/// Rows of `input` have one column per column of the table that is not dropped, in order, already cast to the column's
/// type and with defaults filled in.
#[derive(Clone, Debug)]
pub struct Insert {
    pub table: Arc<catalog::Table>,
    pub input: Node,
    /// Only for a multi-leader table.
    pub on_conflict: Option<OnConflict>,
    /// RETURNING, over the columns of `input`; of a row that was updated instead, over its new values.
    pub returning: Option<Vec<Expr>>,
    /// Only for a multi-leader table.
    pub policies: Option<Arc<PolicyChecks>>,
}

/// ON CONFLICT: what becomes of a row that has a unique key which is there already.
#[derive(Clone, Debug)]
pub struct OnConflict {
    /// Unique indexes that count; a duplicate in any other one fails as ever.
    pub arbiters: Vec<IndexId>,
    /// DO UPDATE of the row that is there; without it nothing is done.
    pub update: Option<ConflictUpdate>,
}

/// DO UPDATE. Expressions are over the columns of the row that is there, and behind them those of the row that was to be
/// inserted; dropped columns are in neither.
#[derive(Clone, Debug)]
pub struct ConflictUpdate {
    /// (position in `table.columns`, new value).
    pub assignments: Vec<(usize, Expr)>,
    pub condition: Option<Expr>,
}

/// `input` is a fragment (no Gather inside): a Scan `with_key` of every column that is not dropped, filtered; it runs where
/// the rows are.
#[derive(Clone, Debug)]
pub struct Update {
    pub table: Arc<catalog::Table>,
    pub input: Gather,
    /// (position in `table.columns`, new value over the scan's columns).
    pub assignments: Vec<(usize, Expr)>,
    /// RETURNING, over the columns that are not dropped, with their new values.
    pub returning: Option<Vec<Expr>>,
    pub recheck: Option<Arc<Recheck>>,
}

/// As [`Update`].
#[derive(Clone, Debug)]
pub struct Delete {
    pub table: Arc<catalog::Table>,
    pub input: Gather,
    /// RETURNING, over the columns that are not dropped, with their last values.
    pub returning: Option<Vec<Expr>>,
    pub recheck: Option<Arc<Recheck>>,
}

/// UPDATE or DELETE of a multi-leader table, whose rows a query finds. Its hidden columns count among the table's here and in
/// ON CONFLICT and RETURNING.
#[derive(Clone, Debug)]
pub struct ChangeFound {
    pub table: Arc<catalog::Table>,
    /// Puts out the table's columns that are not dropped and the row's key, for RETURNING the columns of the other tables, and
    /// then the new values. A row may come several times: the first one counts.
    pub input: Node,
    /// Positions in `table.columns` of the new values; `None` deletes.
    pub updated: Option<Vec<usize>>,
    /// RETURNING, over what `input` puts out before the new values, which are in the table's columns by then.
    pub returning: Option<Vec<Expr>>,
    pub policies: Option<Arc<PolicyChecks>>,
}
