//! The clauses that `sqlparser` has no field for.
//!
//! The token rewriters pass each through it as a marker: a name that no client can write, in a place where it takes a name. The
//! functions here read the markers back as typed values, so that no code outside the parser knows a marker.

use crate::base::lock_mode::RowLockMode;
use sqlparser::ast::{self, FunctionArg, FunctionArgExpr};

/// A last name in the column list of INSERT.
pub(super) const OVERRIDING_SYSTEM: &str = "\0overriding system";
/// A last name in the column list of INSERT.
pub(super) const OVERRIDING_USER: &str = "\0overriding user";
/// A target with subscripts or field names, or an expression in the key of ON CONFLICT.
pub(super) const EXPRESSION: &str = "\0expression";
/// A last name in the key of ON CONFLICT, which stands for the index predicate.
pub(super) const PREDICATE: &str = "\0predicate";
/// Qualifies the name of the cursor in `WHERE CURRENT OF`.
pub(super) const CURRENT_OF: &str = "\0current of";
/// Begins the first item of PARTITION BY. The rest is `current`, `group` or `ties`: what the frame excludes.
pub(super) const EXCLUDE: &str = "\0exclude ";
/// A function whose arguments are the calls of ROWS FROM.
pub(super) const ROWS_FROM: &str = "\0rows from";
/// Follows a call of ROWS FROM with its column definitions, each as `name => NULL::type`.
pub(super) const COLUMNS: &str = "\0columns";
/// The first item of GROUP BY DISTINCT.
pub(super) const DISTINCT_SETS: &str = "\0distinct";
/// A WITH query that follows the one with this clause. Its columns are those of BY, then the one of SET.
pub(super) const SEARCH_DEPTH: &str = "\0search depth";
/// The same for the other order.
pub(super) const SEARCH_BREADTH: &str = "\0search breadth";
/// Likewise. Its columns are the compared ones, the mark and the path; its row has the two values of the mark.
pub(super) const CYCLE: &str = "\0cycle";
/// A parameter in FETCH … WITH TIES whose count is in parentheses, which `sqlparser` takes only in LIMIT.
pub(super) const COUNT_IN_LIMIT: &str = "$limit";
/// Turns UPDATE into NO KEY UPDATE, and SHARE into KEY SHARE.
pub(super) const WEAKER_LOCK: &str = "\0key";
/// The quoted name of the call that wraps the lower bound of BETWEEN SYMMETRIC.
pub(super) const SYMMETRIC: &str = "\0symmetric";

/// The first of two table hints. The second is the time of AS OF SYSTEM TIME.
pub(super) const SYSTEM_TIME: &str = "\0system time";

/// The operand of AS OF SYSTEM TIME.
#[derive(Clone, Copy)]
pub struct SystemTime<'t> {
    pub tree: &'t ast::Expr,
    pub span: sqlparser::tokenizer::Span,
}

/// The AS OF SYSTEM TIME clause of a table; `None` for any other hints.
pub fn system_time(hints: &[ast::Expr]) -> Option<SystemTime<'_>> {
    let [ast::Expr::Identifier(marker), tree] = hints else { return None };
    (marker.value == SYSTEM_TIME).then_some(SystemTime { tree, span: marker.span })
}

/// What becomes of a value for an identity column.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Overriding {
    /// It is used, even if the column is generated always.
    System,
    /// It is ignored.
    User,
}

/// The OVERRIDING clause of INSERT, and its column list.
pub fn overriding(list: &[ast::ObjectName]) -> (Option<Overriding>, &[ast::ObjectName]) {
    match list {
        [columns @ .., last] if is_marker(last, OVERRIDING_SYSTEM) => (Some(Overriding::System), columns),
        [columns @ .., last] if is_marker(last, OVERRIDING_USER) => (Some(Overriding::User), columns),
        columns => (None, columns),
    }
}

/// What a name among the targets of INSERT or SET, or in the key of ON CONFLICT, stands for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ListItem {
    Column,
    /// A key expression, or a target with subscripts or field names. Its text is at the name's span.
    Expression,
    /// The index predicate of ON CONFLICT. Its text is at the name's span.
    Predicate,
}

/// Classifies a name in a list of targets or keys.
pub fn list_item(name: &ast::Ident) -> ListItem {
    match name.value.as_str() {
        EXPRESSION => ListItem::Expression,
        PREDICATE => ListItem::Predicate,
        _ => ListItem::Column,
    }
}

/// The cursor of WHERE CURRENT OF; `None` for any other condition.
pub fn current_of(condition: &ast::Expr) -> Option<&ast::Ident> {
    let ast::Expr::CompoundIdentifier(parts) = condition else { return None };
    let [marker, cursor] = parts.as_slice() else { return None };
    (marker.value == CURRENT_OF).then_some(cursor)
}

/// The EXCLUDE clause of a window frame.
#[derive(Clone, Copy)]
pub enum FrameExclusion {
    CurrentRow,
    Group,
    Ties,
    NoOthers,
}

/// The EXCLUDE clause of a window, and the keys of its PARTITION BY.
pub fn frame_exclusion(partition_by: &[ast::Expr]) -> (Option<FrameExclusion>, &[ast::Expr]) {
    let [ast::Expr::Identifier(first), keys @ ..] = partition_by else { return (None, partition_by) };
    let exclusion = match first.value.strip_prefix(EXCLUDE) {
        Some("current") => FrameExclusion::CurrentRow,
        Some("group") => FrameExclusion::Group,
        Some("ties") => FrameExclusion::Ties,
        Some(_) => FrameExclusion::NoOthers,
        None => return (None, partition_by),
    };
    (Some(exclusion), keys)
}

/// Whether a function in FROM is ROWS FROM. [`rows_from_item`] reads its arguments.
pub fn is_rows_from(name: &ast::ObjectName) -> bool {
    is_marker(name, ROWS_FROM)
}

/// An item of ROWS FROM.
pub enum RowsFromItem<'t> {
    Call(&'t ast::Function),
    /// The column definitions of the call before.
    Columns(Vec<(&'t ast::Ident, &'t ast::DataType)>),
}

/// `None` for an item that ROWS FROM does not take.
pub fn rows_from_item(argument: &FunctionArg) -> Option<RowsFromItem<'_>> {
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(ast::Expr::Function(call))) = argument else { return None };
    match &call.args {
        ast::FunctionArguments::List(list) if is_marker(&call.name, COLUMNS) => {
            list.args.iter().map(definition).collect::<Option<Vec<_>>>().map(RowsFromItem::Columns)
        }
        _ => Some(RowsFromItem::Call(call)),
    }
}

/// `name => NULL::type`
fn definition(argument: &FunctionArg) -> Option<(&ast::Ident, &ast::DataType)> {
    let (FunctionArg::Named { name, arg, operator: _ }
    | FunctionArg::ExprNamed { name: ast::Expr::Identifier(name), arg, operator: _ }) = argument
    else {
        return None;
    };
    match arg {
        FunctionArgExpr::Expr(ast::Expr::Cast { kind: _, expr: _, data_type, format: _ }) => Some((name, data_type)),
        _ => None,
    }
}

/// The lower bound of BETWEEN SYMMETRIC; `None` for that of a plain BETWEEN.
pub fn symmetric_bound(low: &ast::Expr) -> Option<&ast::Expr> {
    let ast::Expr::Function(ast::Function {
        name,
        args: ast::FunctionArguments::List(ast::FunctionArgumentList { args, duplicate_treatment: _, clauses: _ }),
        uses_odbc_syntax: _,
        parameters: _,
        within_group: _,
        filter: _,
        null_treatment: _,
        over: _,
    }) = low
    else {
        return None;
    };
    match (name.0.first()?.as_ident()?.value.as_str(), args.as_slice()) {
        (SYMMETRIC, [ast::FunctionArg::Unnamed(ast::FunctionArgExpr::Expr(bound))]) => Some(bound),
        _ => None,
    }
}

/// Whether GROUP BY has DISTINCT, and its items.
pub fn distinct_sets(list: &[ast::Expr]) -> (bool, &[ast::Expr]) {
    match list {
        [ast::Expr::Identifier(first), items @ ..] if first.value == DISTINCT_SETS => (true, items),
        items => (false, items),
    }
}

/// A clause of a recursive WITH query.
#[derive(Clone, Copy)]
pub enum RecursionClause {
    /// The columns are those of BY, then the one of SET.
    Search { is_depth_first: bool },
    /// The columns are the compared ones, the mark and the path. The query has the two values of the mark.
    Cycle,
}

/// The clause of the preceding WITH query that an item of WITH stands for; `None` for a real query.
pub fn recursion_clause(tree: &ast::Cte) -> Option<RecursionClause> {
    match tree.alias.name.value.as_str() {
        SEARCH_DEPTH => Some(RecursionClause::Search { is_depth_first: true }),
        SEARCH_BREADTH => Some(RecursionClause::Search { is_depth_first: false }),
        CYCLE => Some(RecursionClause::Cycle),
        _ => None,
    }
}

/// Whether the tree has the count of FETCH in its LIMIT clause.
pub fn is_count_in_limit(quantity: &ast::Expr) -> bool {
    let ast::Expr::Value(literal) = quantity else { return false };
    matches!(&literal.value, ast::Value::Placeholder(name) if name == COUNT_IN_LIMIT)
}

/// The mode of a locking clause, and the parts of the name after OF.
pub fn row_lock_mode(clause: &ast::LockClause) -> (RowLockMode, Vec<&ast::Ident>) {
    let parts = clause.of.iter().flat_map(|name| &name.0).filter_map(|part| part.as_ident());
    let (markers, parts): (Vec<_>, Vec<_>) = parts.partition(|part| part.value == WEAKER_LOCK);
    let mode = match (&clause.lock_type, markers.is_empty()) {
        (ast::LockType::Share, false) => RowLockMode::KeyShare,
        (ast::LockType::Share, true) => RowLockMode::Share,
        (ast::LockType::Update, false) => RowLockMode::NoKeyUpdate,
        (ast::LockType::Update, true) => RowLockMode::Update,
    };
    (mode, parts)
}

fn is_marker(name: &ast::ObjectName, marker: &str) -> bool {
    name.0.last().and_then(|part| part.as_ident()).is_some_and(|last| last.value == marker)
}
