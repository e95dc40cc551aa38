//! A planned statement: a query, a change of rows, or one of the statements that need no plan.

use super::{Field, Gather, Node, Subplan, estimate::Estimate};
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

/// A bound, planned statement, ready to run any number of times.
#[derive(Clone, Debug)]
pub struct Statement {
    pub body: Body,
    /// Types of `$1`, `$2` …, all decided.
    pub parameters: Vec<DataType>,
    /// Columns of the rows it returns; empty for none.
    pub fields: Vec<Field>,
    /// Tables it was planned with (id and descriptor version): when one changed, it is planned again.
    pub dependencies: Vec<(crate::base::ids::TableId, u32)>,
    /// Whether it asks for the size of a table or database, which must be estimated before it runs.
    pub reads_sizes: bool,
    pub multi_use: MultiUse,
    /// Subqueries in expressions. Those that are run once are run before the statement, in this order; their values are
    /// `Context::subplans`, and later ones may use earlier ones.
    pub subplans: Arc<[Subplan]>,
    /// What the optimizer expects of the plan in `body`.
    pub estimate: Estimate,
    /// The privileges that it takes to run it.
    pub needs: Vec<crate::sql::access::Need>,
}

/// Whether a statement reads or writes the rows of multi-leader tables.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MultiUse {
    #[default]
    None,
    /// Beside those of other tables.
    Mixed,
    /// And of no other table, so it needs neither a snapshot nor the system tablet.
    Only,
}

/// What a statement does.
#[derive(Clone, Debug)]
pub enum Body {
    Query(Node),
    /// A SELECT of one table's row by its whole primary key: the short path.
    PointRead(PointRead),
    Insert(Insert),
    Update(Update),
    Delete(Delete),
    ChangeFound(ChangeFound),
    /// Any change through the write pipeline.
    Write(Box<super::write::WritePlan>),
    Explain(Explain),
    /// Anything that changes the catalog.
    Define(crate::sql::define::Define),
    /// Transactions, settings, cursors, COPY, and so on.
    Utility(crate::sql::utility::Utility),
}

impl Body {
    /// Whether it changes rows.
    pub fn is_change(&self) -> bool {
        matches!(self, Body::Insert(_) | Body::Update(_) | Body::Delete(_) | Body::ChangeFound(_) | Body::Write(_))
    }

    /// The name of a statement that changes rows, as tags and messages have it.
    pub fn command(&self) -> &'static str {
        match self {
            Body::Insert(_) => "INSERT",
            Body::Update(_) | Body::ChangeFound(ChangeFound { updated: Some(_), .. }) => "UPDATE",
            Body::Write(write) => write.change.as_ref().map_or("SELECT", |change| change.source.command()),
            _ => "DELETE",
        }
    }

    /// The command tag of such a statement.
    pub fn tag(&self, rows: u64) -> String {
        match self.command() {
            "INSERT" => format!("INSERT 0 {rows}"),
            command => format!("{command} {rows}"),
        }
    }
}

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
}

/// As [`Update`].
#[derive(Clone, Debug)]
pub struct Delete {
    pub table: Arc<catalog::Table>,
    pub input: Gather,
    /// RETURNING, over the columns that are not dropped, with their last values.
    pub returning: Option<Vec<Expr>>,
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
}

/// EXPLAIN.
#[derive(Clone, Debug)]
pub struct Explain {
    pub statement: Box<Statement>,
    pub shape: ExplainShape,
}

/// What EXPLAIN is asked to show.
#[derive(Clone, Copy, Debug)]
pub struct ExplainShape {
    /// Run the statement and show what happened.
    pub analyze: bool,
    pub verbose: bool,
    pub costs: bool,
    /// Beside what operators did, how long it took them.
    pub timing: bool,
    /// Figures of the whole run.
    pub summary: bool,
    pub format: ExplainFormat,
}

/// Forms of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExplainFormat {
    Text,
    Json,
}
