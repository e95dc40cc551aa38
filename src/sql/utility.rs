//! Statements that are neither queries nor DDL.

use crate::{
    base::{
        ids::{ColumnId, TableId},
        lock_mode::LockMode,
        types::DeclaredType,
    },
    catalog,
    sql::syntax::utility::{Enclosing, TransactionModes, Travel},
};
use std::sync::Arc;

/// A utility statement.
#[derive(Clone, Debug)]
pub enum Utility {
    /// BEGIN or START TRANSACTION, as `tag` says.
    Begin {
        modes: TransactionModes,
        tag: &'static str,
    },
    Commit {
        chain: bool,
    },
    Rollback {
        chain: bool,
    },
    Savepoint(String),
    ReleaseSavepoint(String),
    RollbackTo(String),
    /// SET TRANSACTION …
    SetTransaction(TransactionModes),
    /// SET TRANSACTION SNAPSHOT with its id.
    SetSnapshot(String),
    /// SET SESSION CHARACTERISTICS AS TRANSACTION …
    SetSessionCharacteristics(TransactionModes),
    /// `value` `None` = DEFAULT.
    Set {
        name: String,
        value: Option<String>,
        local: bool,
    },
    /// RESET ALL is `None`.
    Reset(Option<String>),
    /// SHOW ALL is `None`.
    Show(Option<String>),
    ShowListing(Listing),
    Copy(Copy),
    /// PREPARE name (types) AS statement text.
    Prepare {
        name: String,
        types: Vec<DeclaredType>,
        statement: String,
    },
    /// EXECUTE name (literal arguments as SQL expressions).
    Execute {
        name: String,
        arguments: Vec<super::expr::Expr>,
        within: Option<Box<Enclosing>>,
    },
    /// DECLARE name CURSOR FOR statement text.
    Declare {
        name: String,
        /// Whether it may be read backwards.
        scroll: bool,
        /// WITH HOLD: it outlasts the commit.
        is_held: bool,
        statement: String,
    },
    /// FETCH, or MOVE, which passes over rows.
    Fetch {
        name: String,
        travel: Travel,
        moves: bool,
    },
    /// CLOSE ALL is `None`.
    Close(Option<String>),
    /// DEALLOCATE ALL is `None`.
    Deallocate(Option<String>),
    Discard,
    DiscardSequences,
    Lock {
        tables: Vec<TableId>,
        mode: LockMode,
        no_wait: bool,
    },
    Listen(String),
    /// `UNLISTEN *` is `None`.
    Unlisten(Option<String>),
    Notify {
        channel: String,
        payload: String,
    },
    /// Each name with its schema, if that is given. No names stand for ALL.
    SetConstraints {
        names: Vec<(Option<String>, String)>,
        deferred: bool,
    },
    /// No table: all of the database.
    Vacuum {
        full: bool,
        tables: Vec<AnalyzeTable>,
        analyze: bool,
        verbose: bool,
    },
    Analyze {
        tables: Vec<AnalyzeTable>,
        verbose: bool,
    },
    /// Accepted without effect; answered with this tag.
    Accepted(&'static str),
    /// An empty statement.
    Empty,
}

impl Utility {
    /// Whether it begins or ends a transaction or a savepoint.
    pub fn is_transaction_control(&self) -> bool {
        matches!(
            self,
            Utility::Begin { .. }
                | Utility::Commit { .. }
                | Utility::Rollback { .. }
                | Utility::Savepoint(_)
                | Utility::ReleaseSavepoint(_)
                | Utility::RollbackTo(_)
        )
    }

    /// Whether it only concerns the session and its transaction: it reads no table.
    pub fn is_brief(&self) -> bool {
        !matches!(
            self,
            Utility::Copy(_)
                | Utility::Execute { .. }
                | Utility::Declare { .. }
                | Utility::Fetch { .. }
                | Utility::Analyze { .. }
        )
    }
}

/// A table to be analyzed, and which of its columns (none: all).
#[derive(Clone, Debug)]
pub struct AnalyzeTable {
    pub table: TableId,
    pub columns: Vec<ColumnId>,
}

/// COPY.
#[derive(Clone, Debug)]
pub struct Copy {
    pub source: CopySource,
    /// `true`: FROM STDIN.
    pub from: bool,
    pub options: CopyOptions,
    /// The condition of COPY FROM … WHERE.
    pub filter: Option<super::plan::write::RowProgram>,
}

/// What COPY reads or writes.
#[derive(Clone, Debug)]
pub enum CopySource {
    /// A table and positions of the columns in the stream's order.
    Table { table: Arc<catalog::Table>, columns: Vec<usize> },
    /// COPY (query) TO.
    Query(Box<super::statement::Statement>),
}

/// Formats of COPY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyFormat {
    Text,
    Csv,
    Binary,
}

/// What a SHOW lists from the catalog.
#[derive(Clone, Debug)]
pub enum Listing {
    Databases,
    /// Without a schema, all tables of the session's database.
    Tables {
        schema: Option<String>,
    },
    CreateTable(TableId),
}

/// Options of COPY, defaults filled in.
#[derive(Clone, Debug)]
pub struct CopyOptions {
    pub format: CopyFormat,
    pub encoding: super::copy::Encoding,
    pub delimiter: u8,
    pub null: String,
    pub header: bool,
    /// HEADER MATCH: the names that the header must consist of; none if it may say anything.
    pub header_names: Vec<String>,
    pub quote: u8,
    pub escape: u8,
    /// FORCE_QUOTE for csv output: positions, or all.
    pub force_quote: Vec<usize>,
    pub force_not_null: Vec<usize>,
    pub force_null: Vec<usize>,
    /// The field that stands for a column's default.
    pub default: Option<String>,
    /// With `ON_ERROR ignore`.
    pub skips: Option<CopySkips>,
}

/// How COPY FROM leaves out the rows with a field that its type does not take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopySkips {
    /// REJECT_LIMIT.
    pub rows_max: u64,
    /// Whether their number is told, and whether each is.
    pub tells_count: bool,
    pub tells_rows: bool,
}
