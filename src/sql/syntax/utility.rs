//! Statements about the session, its transaction and its cursors, and VACUUM and ANALYZE.

use crate::base::{lock_mode::LockMode, types::DataType};
use sqlparser::ast;

/// A statement about the session or the storage.
#[derive(Clone, Debug)]
pub enum UtilityTree {
    Set {
        scope: SetScope,
        name: String,
        /// `None` is DEFAULT.
        value: Option<Vec<SettingValue>>,
    },
    /// SET TRANSACTION, or with `session` SET SESSION CHARACTERISTICS AS TRANSACTION.
    SetTransaction {
        session: bool,
        modes: TransactionModes,
    },
    /// SET TRANSACTION SNAPSHOT.
    SetSnapshot(String),
    /// LOCK, LISTEN, DECLARE and the like.
    Session(SessionTree),
    /// FETCH, or MOVE.
    Fetch {
        name: String,
        travel: Travel,
        moves: bool,
    },
    /// `None` is ALL.
    Close(Option<String>),
    /// `None` is ALL.
    Show(Option<String>),
    ShowDatabases,
    ShowTables {
        schema: Option<String>,
    },
    ShowCreateTable(ast::ObjectName),
    Reset(Option<String>),
    Deallocate(Option<String>),
    Discard,
    Prepare {
        name: String,
        types: Vec<ast::DataType>,
        statement: String,
    },
    Execute {
        name: String,
        arguments: Vec<ast::Expr>,
    },
    Vacuum {
        full: bool,
        tables: Vec<AnalyzeTree>,
        analyze: bool,
        verbose: bool,
    },
    Analyze {
        tables: Vec<AnalyzeTree>,
        verbose: bool,
    },
    /// BEGIN and START TRANSACTION.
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
    /// Accepted without effect, with the tag that answers it.
    Accepted(&'static str),
}

/// A table to be analyzed, and which of its columns (none: all).
#[derive(Clone, Debug)]
pub struct AnalyzeTree {
    pub table: ast::ObjectName,
    pub columns: Vec<ast::Ident>,
}

/// Where a SET holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SetScope {
    Session,
    Local,
}

/// One value in SET.
#[derive(Clone, Debug, PartialEq)]
pub enum SettingValue {
    Text(String),
    /// A bare word, lower-cased, or a quoted identifier.
    Word(String),
    Number(String),
}

/// A statement about the locks, cursors, notifications or other state of a session.
#[derive(Clone, Debug)]
pub enum SessionTree {
    Lock {
        tables: Vec<ast::ObjectName>,
        mode: LockMode,
        no_wait: bool,
    },
    Declare {
        name: String,
        scroll: bool,
        /// WITH HOLD.
        is_held: bool,
        statement: String,
        /// The tree of `statement`, from which the types of its parameters follow.
        query: Option<Box<ast::Statement>>,
    },
    /// EXPLAIN EXECUTE or CREATE TABLE AS EXECUTE.
    EnclosedExecute {
        within: Box<Enclosing>,
        name: String,
        arguments: Vec<ast::Expr>,
    },
    Listen(String),
    /// `UNLISTEN *` is `None`.
    Unlisten(Option<String>),
    Notify {
        channel: String,
        payload: String,
    },
    DiscardSequences,
    /// Each name with its schema, if that is given. No names stand for ALL.
    SetConstraints {
        names: Vec<(Option<String>, String)>,
        deferred: bool,
    },
}

/// The statement that an EXECUTE is part of: EXPLAIN or CREATE TABLE AS. The prepared statement's text goes between its parts.
#[derive(Clone, Debug)]
pub struct Enclosing {
    pub before: String,
    pub after: &'static str,
    /// The type of EXPLAIN's column.
    pub plan_type: Option<DataType>,
}

/// Isolation levels by their SQL names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Isolation {
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Isolation {
    /// As a setting shows it.
    pub fn name(self) -> &'static str {
        match self {
            Isolation::ReadUncommitted => "read uncommitted",
            Isolation::ReadCommitted => "read committed",
            Isolation::RepeatableRead => "repeatable read",
            Isolation::Serializable => "serializable",
        }
    }

    /// The level of a name, in any case.
    pub fn named(name: &str) -> Option<Isolation> {
        [Isolation::ReadUncommitted, Isolation::ReadCommitted, Isolation::RepeatableRead, Isolation::Serializable]
            .into_iter()
            .find(|level| level.name().eq_ignore_ascii_case(name))
    }
}

/// What a statement says about a transaction; `None` leaves a mode as it is.
#[derive(Clone, Copy, Debug, Default)]
pub struct TransactionModes {
    pub isolation: Option<Isolation>,
    pub read_only: Option<bool>,
    pub deferrable: Option<bool>,
}

/// Where FETCH and MOVE go from where the cursor stands. Rows count from 1; before the first is 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Travel {
    /// So many rows, or all that follow.
    Forward(Option<u32>),
    /// So many rows the other way, or all that went before.
    Backward(Option<u32>),
    /// One row by its number; negative ones count from the end.
    Absolute(i32),
    /// One row by its distance.
    Relative(i32),
}

impl Travel {
    /// FORWARD or BACKWARD so many rows (`None` for ALL): a negative number turns round, 0 is the row it stands on.
    pub fn rows(count: Option<i32>, back: bool) -> Travel {
        let Some(count) = count else {
            return if back { Travel::Backward(None) } else { Travel::Forward(None) };
        };
        let rows = Some(count.unsigned_abs());
        match count {
            0 => Travel::Relative(0),
            count if (count < 0) != back => Travel::Backward(rows),
            _ => Travel::Forward(rows),
        }
    }
}
