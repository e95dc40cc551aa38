//! Expressions that the catalog stores: checking one that is new, and binding it again where it is used.

use super::{
    BindContext, Binder,
    compare::unnested,
    lookup::Lookup,
    scope::{Clause, Namespace, Scope, ScopeColumn, plain},
    trace::Trace,
};
use crate::{
    base::{
        ids::ColumnId,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::{Column, Meanings, StoredSql, Table},
    error::{Error, Result},
    sql::{
        expr::{
            self, Context, Expr,
            function::{self, Function, Volatility, type_name},
            resolve,
        },
        parse::{self, SourceText, Visited},
        plan::{Field, expressions},
    },
};
use sqlparser::{ast, tokenizer::Span};
use std::ops::ControlFlow;

/// What the columns of a stored expression are. Their positions in the bound expression are those of stored rows.
#[derive(Clone, Copy, Debug)]
pub enum Row<'a> {
    None,
    /// The table need not be in the catalog yet.
    Table(&'a Table),
    /// OLD, and behind all of its stored columns NEW.
    OldNew(&'a Table),
    /// VALUE, in a constraint of a domain.
    Value(DataType),
}

/// What a stored expression is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    Default,
    Check,
    Generated,
    IndexKey,
    IndexPredicate,
    TriggerWhen,
    /// WHERE of a table in a publication.
    RowFilter,
    /// USING of ALTER COLUMN TYPE.
    Transform,
}

impl Purpose {
    fn name(self) -> &'static str {
        match self {
            Purpose::Default => "DEFAULT expression",
            Purpose::Check => "check constraint",
            Purpose::Generated => "column generation expression",
            Purpose::IndexKey => "index expression",
            Purpose::IndexPredicate => "index predicate",
            Purpose::TriggerWhen => "trigger WHEN condition",
            Purpose::RowFilter => "publication WHERE expression",
            Purpose::Transform => "transform expression",
        }
    }

    /// The clause that it is the condition of.
    fn condition_of(self) -> Option<&'static str> {
        match self {
            Purpose::Check => Some("CHECK"),
            Purpose::IndexPredicate | Purpose::RowFilter => Some("WHERE"),
            Purpose::TriggerWhen => Some("WHEN"),
            _ => None,
        }
    }

    fn require_immutable(self, bound: &Expr) -> Result<()> {
        let message = match self {
            Purpose::Generated => "generation expression is not immutable".to_owned(),
            Purpose::IndexKey | Purpose::IndexPredicate | Purpose::RowFilter => {
                format!("functions in {} must be marked IMMUTABLE", self.name())
            }
            _ => return Ok(()),
        };
        match expressions::any(bound, &is_mutable) {
            false => Ok(()),
            true => Err(Error::new(SqlState::INVALID_OBJECT_DEFINITION, message)),
        }
    }
}

/// Whether a node depends on more than its operands. For the planner a function is as volatile as any of its overloads.
pub(super) fn is_mutable(node: &Expr) -> bool {
    let of_call = |function: Function, types: &[DataType]| {
        let chosen = resolve::select(function.overloads(), types, false);
        chosen.map_or_else(|_| function::volatility(function), |chosen| chosen.volatility) != Volatility::Immutable
    };
    match node {
        Expr::Call { function, arguments, .. } => {
            of_call(*function, &Vec::from_iter(arguments.iter().map(Expr::data_type)))
        }
        Expr::Chain { operands, links } => {
            let lefts = operands.iter().take(1).map(Expr::data_type).chain(links.iter().map(|(_, result)| *result));
            let mut links = links.iter().zip(lefts.zip(operands.iter().skip(1)));
            links.any(|((function, _), (left, right))| of_call(*function, &[left, right.data_type()]))
        }
        Expr::Cast { operand, to, explicit } => {
            let operand = Box::new(expressions::column(0, operand.data_type()));
            expr::volatility(&Expr::Cast { operand, to: *to, explicit: *explicit }) != Volatility::Immutable
        }
        _ => false,
    }
}

/// Checks an expression and records what its names mean. `to` is the type that it is assigned to. The bound expression is not for
/// evaluating, since its privileges are not recorded.
pub fn store_expression(
    text: &str,
    purpose: Purpose,
    row: Row<'_>,
    to: Option<DataType>,
    context: &BindContext<'_>,
) -> Result<(StoredSql, Expr)> {
    context.state.unevaluated(|| store(text, purpose, row, to.map(|to| ("", to)), context))
}

/// The same for the default of a column; `None` if it is NULL.
pub fn store_default(
    text: &str,
    column: &str,
    to: DataType,
    bind: &BindContext<'_>,
    context: &Context,
) -> Result<Option<StoredSql>> {
    parse::check_default_height(text).map_err(Error::without_position)?;
    // `'now'` is the time at which the default is made.
    let style = context.style();
    let bind = BindContext { style: &style, ..*bind };
    let (stored, bound) =
        bind.state.unevaluated(|| store(text, Purpose::Default, Row::None, Some((column, to)), &bind))?;
    Ok((!matches!(bound, Expr::Literal { value: Value::Null, .. })).then_some(stored))
}

/// Binds a stored expression again.
pub fn bind_stored(stored: &StoredSql, row: Row<'_>, to: Option<DataType>, context: &BindContext<'_>) -> Result<Expr> {
    let bind = |tree: &ast::Expr, source: &SourceText| {
        Binder::with_lookup(context, source, Lookup::replaying(stored)).over_row(tree, row, to)
    };
    context.state.nested(|| parse::with_expression(stored.text(), bind)).map_err(Error::without_position)
}

/// A stored query with all that this release records.
pub fn completed_query(stored: &StoredSql, context: &BindContext<'_>) -> Result<StoredSql> {
    parse::with_query(stored.text(), |tree, source| {
        let mut binder = Binder::with_lookup(context, source, Lookup::completing(stored));
        binder.described(tree)?;
        Ok(complete(stored.text(), binder.lookup.take_meanings()))
    })
}

/// The same for a stored expression.
pub fn completed_expression(
    stored: &StoredSql,
    row: Row<'_>,
    to: DataType,
    context: &BindContext<'_>,
) -> Result<StoredSql> {
    parse::with_expression(stored.text(), |tree, source| {
        let mut binder = Binder::with_lookup(context, source, Lookup::completing(stored));
        context.state.unevaluated(|| binder.over_row(tree, row, Some(to)))?;
        Ok(complete(stored.text(), binder.lookup.take_meanings()))
    })
}

/// A text without names stays a plain string.
pub(super) fn complete(text: &str, meanings: Meanings) -> StoredSql {
    let is_complete = meanings != Meanings::default();
    StoredSql::new(text, Meanings { is_complete, ..meanings })
}

/// Stored SQL does not look up the names of its relations again, so its author needs USAGE on their schemas.
pub(super) fn require_schemas(meanings: &Meanings, context: &BindContext<'_>) -> Result<()> {
    meanings.relations.iter().try_for_each(|it| context.catalog.require_schema_of(context.actor.role, it.oid))
}

/// Checks the query of a view and records what its names mean. Also gives its columns.
pub fn store_query(text: &str, context: &BindContext<'_>) -> Result<(StoredSql, Vec<Field>)> {
    let stored = parse::with_query(text, |tree, source| {
        if contains(tree, |node| matches!(node, Visited::Statement)) {
            let message = "views must not contain data-modifying statements in WITH";
            return Err(Error::new(SqlState::FEATURE_NOT_SUPPORTED, message));
        }
        let mut binder = Binder::with_lookup(context, source, Lookup::recording());
        let fields = binder.described(tree)?;
        let meanings = binder.lookup.take_meanings();
        require_schemas(&meanings, context)?;
        Ok((complete(text, meanings), fields))
    });
    stored.map_err(Error::without_position)
}

/// Binds the tree of a stored expression for the deparser.
pub(in crate::sql) fn trace_expression(
    stored: &StoredSql,
    tree: &ast::Expr,
    source: &SourceText,
    (row, to): (Row<'_>, Option<DataType>),
    context: &BindContext<'_>,
) -> Result<(Trace, Expr)> {
    let mut binder = Binder { lookup: Lookup::tracing(stored), ..Binder::new(context, source) };
    let bound = binder.over_row(tree, row, to)?;
    Ok((binder.lookup.trace.take().unwrap_or_default().into_inner(), bound))
}

/// The same for a stored query.
pub(in crate::sql) fn trace_query(
    stored: &StoredSql,
    tree: &ast::Query,
    source: &SourceText,
    context: &BindContext<'_>,
) -> Result<Trace> {
    let mut binder = Binder { lookup: Lookup::tracing(stored), ..Binder::new(context, source) };
    binder.described(tree)?;
    Ok(binder.lookup.trace.take().unwrap_or_default().into_inner())
}

/// The columns of a stored query.
pub(in crate::sql) fn describe_stored(stored: &StoredSql, context: &BindContext<'_>) -> Result<Vec<Field>> {
    parse::with_query(stored.text(), |tree, source| {
        let lookup = Lookup { only_describes: true, ..Lookup::replaying(stored) };
        Binder::with_lookup(context, source, lookup).described(tree)
    })
}

/// The columns of a query that is about to run.
pub fn describe_query(text: &str, context: &BindContext<'_>) -> Result<Vec<Field>> {
    let fields = parse::with_query(text, |tree, source| {
        let lookup = Lookup { only_describes: true, ..Lookup::default() };
        Binder::with_lookup(context, source, lookup).described(tree)
    });
    fields.map_err(Error::without_position)
}

fn store(
    text: &str,
    purpose: Purpose,
    row: Row<'_>,
    to: Option<(&str, DataType)>,
    context: &BindContext<'_>,
) -> Result<(StoredSql, Expr)> {
    let stored = parse::with_expression(text, |tree, source| {
        if contains(tree, |node| matches!(node, Visited::Query)) {
            return Err(Error::new(
                SqlState::FEATURE_NOT_SUPPORTED,
                format!("cannot use subquery in {}", purpose.name()),
            ));
        }
        let mut binder = Binder::with_lookup(context, source, Lookup::recording());
        let namespace = namespace(row, &[]);
        let bound = binder.expression(tree, Scope { namespace: &namespace, clause: Clause::Default });
        let bound = bound.map_err(|error| reworded(error, purpose, tree))?;
        let bound = match (purpose.condition_of(), to) {
            (Some(clause), _) => binder.boolean(bound, clause, Span::empty())?,
            (None, Some((column, to))) => binder.assign_stored(bound, purpose, column, to)?,
            (None, None) => binder.settle(bound, Span::empty())?,
        };
        binder.refuse_parameters()?;
        if !binder.subplans.is_empty() {
            return Err(Error::unsupported(format_args!("this function in a {}", purpose.name())));
        }
        let mut meanings = binder.lookup.take_meanings();
        meanings.row = named_columns(row, &bound, text);
        Ok(complete(text, meanings))
    });
    let stored = stored.map_err(Error::without_position)?;
    // What every later statement will get, which has no literal left that depends on the session.
    let to = purpose.condition_of().map(|_| DataType::of(TypeKind::Bool)).or(to.map(|(_, to)| to));
    let bound = bind_stored(&stored, row, to, context)?;
    purpose.require_immutable(&bound).map(|()| (stored, bound))
}

/// The binder words its errors for a DEFAULT.
fn reworded(error: Error, purpose: Purpose, tree: &ast::Expr) -> Error {
    let is_column =
        error.state() == SqlState::UNDEFINED_COLUMN || matches!(unnested(tree), ast::Expr::CompoundIdentifier(_));
    match purpose {
        Purpose::Default if is_column => {
            Error::new(SqlState::FEATURE_NOT_SUPPORTED, "cannot use column reference in DEFAULT expression")
        }
        _ if error.message().contains("DEFAULT expression") => {
            Error::new(error.state(), error.message().replace("DEFAULT expression", purpose.name()))
        }
        _ => error,
    }
}

/// The columns that an expression names. A reference to the whole row names none, and follows the table as it changes.
fn named_columns(row: Row<'_>, bound: &Expr, text: &str) -> Vec<(ColumnId, String)> {
    let (Row::Table(table) | Row::OldNew(table)) = row else { return Vec::new() };
    let (read, words) = (expressions::columns_of(bound), parse::names_in(text));
    let is_read = |position: usize| read.contains(&position) || read.contains(&(position + table.columns.len()));
    let named = table.live_columns().filter(|(position, column)| is_read(*position) && words.contains(&column.name));
    named.map(|(_, column)| (column.id, column.name.clone())).collect()
}

/// The row's columns: those of `recorded` under the names that they had, the others under theirs unless those are taken.
pub(super) fn namespace(row: Row<'_>, recorded: &[(ColumnId, String)]) -> Namespace {
    let columns = |table: &Table, offset: usize| -> Vec<ScopeColumn> {
        let named = |(position, column): (usize, &Column)| {
            let name = match recorded.iter().find(|(id, _)| *id == column.id) {
                Some((_, name)) => name,
                None if recorded.iter().any(|(_, name)| *name == column.name) => "",
                None => column.name.as_str(),
            };
            plain(name, offset + position, column.data_type, Some((table.id.0, column.id.0 + 1)))
        };
        table.live_columns().map(named).collect()
    };
    match row {
        Row::None => Namespace::default(),
        Row::Value(data_type) => Namespace::of_table("", None, vec![plain("value", 0, data_type, None)]),
        Row::Table(table) => Namespace::of_table(&table.name, None, columns(table, 0)).with_oid(table.id.0),
        Row::OldNew(table) => {
            let mut both = Namespace::of_table("old", None, columns(table, 0));
            let new = Namespace::of_table("new", None, columns(table, table.columns.len()));
            both.tables.extend(new.tables);
            both.columns.extend(new.columns);
            both.with_oid(table.id.0)
        }
    }
}

impl Binder<'_> {
    /// [`bind_stored`] as a part of a statement.
    pub(super) fn stored_expression(&mut self, stored: &StoredSql, row: Row<'_>, to: Option<DataType>) -> Result<Expr> {
        let bound = bind_stored(stored, row, to, self.context)?;
        if expr::volatility(&bound) == Volatility::Volatile {
            self.volatile_calls += 1;
            self.setting_changes.note_stored(&bound, self.context);
        }
        Ok(bound)
    }

    /// Binds the tree of the stored expression that is being replayed.
    pub(super) fn over_row(&mut self, tree: &ast::Expr, row: Row<'_>, to: Option<DataType>) -> Result<Expr> {
        let mut namespace = namespace(row, self.lookup.replayed().map_or(&[], |meanings| &meanings.row));
        // The table may have had another name, or the expression may have been copied from another.
        if let (Row::Table(_), [table]) = (row, namespace.tables.as_mut_slice())
            && let Some(name) = qualifier(tree)
        {
            table.name = name;
        }
        let bound = self.expression(tree, Scope { namespace: &namespace, clause: Clause::Default })?;
        match to {
            Some(to) => self.assign(bound, "", to, Span::empty()),
            None => self.settle(bound, Span::empty()),
        }
    }

    /// The columns of a query that does not run.
    fn described(&mut self, tree: &ast::Query) -> Result<Vec<Field>> {
        let state = self.context.state;
        let query = state.unevaluated(|| state.nested(|| self.query(tree)))?;
        self.refuse_parameters().map(|()| query.fields)
    }

    pub(super) fn refuse_parameters(&self) -> Result<()> {
        match self.parameters.len() {
            0 => Ok(()),
            last => Err(Error::new(SqlState::UNDEFINED_PARAMETER, format!("there is no parameter ${last}"))),
        }
    }

    fn assign_stored(&mut self, bound: Expr, purpose: Purpose, column: &str, to: DataType) -> Result<Expr> {
        let from = bound.data_type();
        self.assign(bound, column, to, Span::empty()).map_err(|error| {
            if error.state() != SqlState::DATATYPE_MISMATCH {
                return error;
            }
            let subject = if column.is_empty() { "the column".to_owned() } else { format!("column \"{column}\"") };
            let what = if purpose == Purpose::Transform { "USING" } else { "default" };
            let (to, from) = (type_name(to), type_name(from));
            Error::new(error.state(), format!("{subject} is of type {to} but {what} expression is of type {from}"))
                .with_hint("You will need to rewrite or cast the expression.")
        })
    }
}

/// Whether a tree has a node that `test` picks.
pub(super) fn contains(tree: &impl ast::Visit, test: fn(&Visited<'_>) -> bool) -> bool {
    parse::visit(tree, &mut |node| if test(&node) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
        .is_break()
}

/// The name that qualifies the columns of an expression over one table.
fn qualifier(tree: &ast::Expr) -> Option<String> {
    let mut found = None;
    let _ = parse::visit(tree, &mut |node| {
        if let Visited::Expression(ast::Expr::CompoundIdentifier(parts)) = node {
            found = parts.iter().nth_back(1).map(crate::sql::names::fold);
        }
        ControlFlow::Continue(())
    });
    found
}
