//! A parsed PL/pgSQL body. Expressions and SQL statements stay text; they are planned when they first run.

use super::variables::Variables;
use crate::base::sqlstate::SqlState;

/// The variables of a trigger function, which take the place of arguments.
pub const TRIGGER_VARIABLES: [&str; 12] = [
    "new",
    "old",
    "tg_name",
    "tg_when",
    "tg_level",
    "tg_op",
    "tg_relid",
    "tg_relname",
    "tg_table_name",
    "tg_table_schema",
    "tg_nargs",
    "tg_argv",
];

/// The body of a function, a procedure or DO.
#[derive(Debug)]
pub struct Program {
    /// All variables by slot. The parameters come first, then `found`.
    pub variables: Vec<Variable>,
    pub found: usize,
    pub block: Block,
    /// It has COMMIT, ROLLBACK or CALL.
    pub may_end_transaction: bool,
    /// The declared names that hide another variable.
    pub shadowing: Vec<String>,
}

/// A variable.
#[derive(Debug, Default)]
pub struct Variable {
    pub name: String,
    pub declared: Declared,
    pub collation: Option<super::name::QualifiedName>,
    pub is_constant: bool,
    pub is_not_null: bool,
    pub default: Option<Sql>,
    /// The query of a bound cursor, and the slots of its arguments.
    pub cursor: Option<(Sql, Vec<usize>)>,
}

/// How the type of a variable is given.
#[derive(Clone, Debug, Default)]
pub enum Declared {
    /// By the first value: a parameter or a variable that the language provides.
    #[default]
    Implicit,
    /// By a type's name, or a table's with `%ROWTYPE`.
    Named(String),
    /// `variable%TYPE` or `variable.field%TYPE`.
    Like(usize, Option<String>),
    /// `table.column%TYPE`.
    Column(String, String),
}

/// A SQL statement. An expression is a SELECT of it.
#[derive(Debug)]
pub struct Sql {
    /// Numbers the statements of a program.
    pub number: usize,
    pub text: String,
    /// The slots of its parameters, and their names.
    pub slots: Vec<usize>,
    pub variables: Variables,
}

/// Where a value is stored: a variable, or a field of it.
#[derive(Clone, Debug)]
pub struct Target {
    pub slot: usize,
    pub fields: Vec<String>,
}

/// `DECLARE … BEGIN … EXCEPTION … END`
#[derive(Debug)]
pub struct Block {
    pub label: Option<String>,
    /// The slots that it declares.
    pub declared: Vec<usize>,
    pub body: Vec<Step>,
    pub handlers: Vec<Handler>,
    /// The slot of `sqlstate` in its handlers; `sqlerrm` is the next.
    pub error_slot: usize,
}

/// `WHEN conditions THEN …`
#[derive(Debug)]
pub struct Handler {
    /// `None` is OTHERS.
    pub conditions: Vec<Option<SqlState>>,
    pub body: Vec<Step>,
}

/// A statement with its line.
#[derive(Debug)]
pub struct Step {
    pub line: u32,
    pub action: Action,
}

/// What a statement does.
#[derive(Debug)]
pub enum Action {
    Block(Block),
    Assign {
        target: Target,
        subscripts: Vec<Sql>,
        value: Sql,
    },
    /// IF and CASE. A CASE without ELSE fails if no condition holds. A simple CASE keeps its operand in a variable.
    Choose {
        operand: Option<(usize, Sql)>,
        branches: Vec<(Sql, Vec<Step>)>,
        otherwise: Option<Vec<Step>>,
    },
    Loop {
        label: Option<String>,
        kind: Box<LoopKind>,
        body: Vec<Step>,
    },
    /// EXIT and CONTINUE.
    Leave {
        continues: bool,
        label: Option<String>,
        condition: Option<Sql>,
    },
    Return(Option<Sql>),
    ReturnNext(Option<Sql>),
    ReturnQuery(Rows),
    Raise(Box<Raise>),
    /// RAISE without anything, in a handler.
    RaiseAgain,
    Assert {
        condition: Sql,
        message: Option<Sql>,
    },
    Perform(Sql),
    /// A SQL statement or EXECUTE.
    Run {
        rows: Rows,
        into: Vec<Target>,
        is_strict: bool,
    },
    /// CALL, with the variable that stands for each argument and the name that the argument is given by.
    Call {
        call: Sql,
        arguments: Vec<(Option<String>, Option<Target>)>,
    },
    Diagnostics(Vec<(Target, Diagnostic)>),
    Open {
        cursor: usize,
        arguments: Vec<Sql>,
        rows: Option<Rows>,
    },
    /// FETCH, or without targets MOVE, of the next row.
    Fetch {
        cursor: usize,
        into: Vec<Target>,
    },
    Close(usize),
    /// COMMIT or ROLLBACK.
    EndTransaction {
        commits: bool,
        chains: bool,
    },
    Null,
}

/// A statement that is written out or computed.
#[derive(Debug)]
pub enum Rows {
    Static(Sql),
    Dynamic { text: Sql, using: Vec<Sql> },
}

/// The head of a loop.
#[derive(Debug)]
pub enum LoopKind {
    Always,
    While(Sql),
    Range { slot: usize, is_reverse: bool, from: Sql, to: Sql, by: Option<Sql> },
    Query { into: Vec<Target>, rows: Rows },
    Cursor { into: Vec<Target>, cursor: usize, arguments: Vec<Sql> },
    Elements { into: Vec<Target>, slice: usize, array: Sql },
}

/// RAISE.
#[derive(Debug, Default)]
pub struct Raise {
    /// The severity of a message; `None` raises an error.
    pub severity: Option<&'static str>,
    /// The condition, and its name as written.
    pub condition: Option<(SqlState, String)>,
    /// The pieces of the message around its placeholders.
    pub format: Option<Vec<String>>,
    pub arguments: Vec<Sql>,
    pub options: Vec<(Diagnostic, Sql)>,
}

/// An item of GET DIAGNOSTICS, or an option of RAISE.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Diagnostic {
    RowCount,
    Context,
    State,
    Message,
    Detail,
    Hint,
    ErrorContext,
    Column,
    Constraint,
    DataType,
    Table,
    Schema,
}

impl Action {
    /// Its name in the context of an error.
    pub fn name(&self) -> &'static str {
        match self {
            Action::Block(_) => "statement block",
            Action::Assign { .. } => "assignment",
            Action::Choose { operand: None, otherwise: Some(_), .. } => "IF",
            Action::Choose { .. } => "CASE",
            Action::Loop { .. } => "LOOP",
            Action::Leave { continues: true, .. } => "CONTINUE",
            Action::Leave { .. } => "EXIT",
            Action::Return(_) => "RETURN",
            Action::ReturnNext(_) => "RETURN NEXT",
            Action::ReturnQuery(_) => "RETURN QUERY",
            Action::Raise(_) | Action::RaiseAgain => "RAISE",
            Action::Assert { .. } => "ASSERT",
            Action::Perform(_) => "PERFORM",
            Action::Run { rows: Rows::Dynamic { .. }, .. } => "EXECUTE",
            Action::Run { .. } | Action::Null => "SQL statement",
            Action::EndTransaction { commits: true, .. } => "COMMIT",
            Action::EndTransaction { .. } => "ROLLBACK",
            Action::Call { .. } => "CALL",
            Action::Diagnostics(_) => "GET DIAGNOSTICS",
            Action::Open { .. } => "OPEN",
            Action::Fetch { .. } => "FETCH",
            Action::Close(_) => "CLOSE",
        }
    }
}
