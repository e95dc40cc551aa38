//! Which columns can be named where, and what each name means.

use super::{Binder, relation::Name, size::count_implied};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    catalog::Table,
    error::{Error, Result},
    sql::{
        expr::Expr,
        names,
        plan::{Field, expressions},
    },
};
use sqlparser::{ast::Ident, tokenizer::Span};

/// A column that a name may mean.
#[derive(Clone, Debug)]
pub struct ScopeColumn {
    pub name: String,
    /// What it is computed from: mostly a column of the input, COALESCE for a column that USING merged.
    pub expression: Expr,
    pub origin: Option<(u32, u16)>,
    /// As [`Field::domain`].
    pub domain: Option<u32>,
}

/// A table in FROM, by the name it has there.
#[derive(Clone, Debug)]
pub struct ScopeTable {
    pub name: String,
    /// Its schema, when it can be named with it (no alias).
    pub schema: Option<String>,
    pub columns: Vec<ScopeColumn>,
    /// The hidden columns of a multi-leader table.
    pub hidden: Vec<ScopeColumn>,
    /// What `tableoid` is in all of its rows; `None` where rows may be missing, or come from elsewhere.
    pub oid: Option<u32>,
    /// Its rows are those of a table, not of a query.
    pub is_relation: bool,
    /// It is the table or view that the statement changes, or `excluded`.
    pub is_target: bool,
    /// An outer join may fill its columns with NULLs.
    pub is_nullable: bool,
    /// A condition that is true only where it has a row, if one is known (`presence.rs`).
    pub presence: Option<Expr>,
}

impl ScopeTable {
    /// A column that the table has without `*` showing it.
    fn hidden_column(&self, name: &str) -> Option<ScopeColumn> {
        if let Some(column) = self.hidden.iter().find(|column| column.name == name) {
            return Some(column.clone());
        }
        let value = Value::Oid(self.oid.filter(|_| name == "tableoid")?);
        let expression = Expr::Literal { value, data_type: DataType::of(TypeKind::Oid) };
        Some(ScopeColumn { name: name.to_owned(), expression, origin: None, domain: None })
    }
}

/// All that FROM offers.
#[derive(Clone, Debug, Default)]
pub struct Namespace {
    pub tables: Vec<ScopeTable>,
    /// What `*` gives and bare names search, in order.
    pub columns: Vec<ScopeColumn>,
}

impl Namespace {
    /// The namespace of one table whose columns come in order from position 0.
    pub fn of_table(name: &str, schema: Option<&str>, columns: Vec<ScopeColumn>) -> Namespace {
        let (name, schema) = (name.to_owned(), schema.map(str::to_owned));
        let table = ScopeTable {
            name,
            schema,
            columns: columns.clone(),
            hidden: Vec::new(),
            oid: None,
            is_relation: false,
            is_target: false,
            is_nullable: false,
            presence: None,
        };
        Namespace { tables: vec![table], columns }
    }

    /// The namespace of the table that a statement changes: by its alias, or else by its name with or without schema.
    pub fn of_target(table: &Table, name: &Name, alias: Option<&str>, columns: Vec<ScopeColumn>) -> Namespace {
        let schema = name.schema.as_deref().filter(|_| alias.is_none());
        Namespace::of_table(alias.unwrap_or(&name.name), schema, columns).with_hidden(table).into_target()
    }

    /// Marks its tables with [`ScopeTable::is_target`].
    pub fn into_target(mut self) -> Namespace {
        self.tables.iter_mut().for_each(|table| table.is_target = true);
        self
    }

    /// The same with the hidden columns of its only table, at their places in [`scan`](super::from::scan).
    pub fn with_hidden(mut self, table: &Table) -> Namespace {
        let columns = table.readable_columns().enumerate().filter(|(_, (_, column))| column.hidden.is_some());
        if let Some(own) = self.tables.first_mut().filter(|_| table.is_multi()) {
            own.hidden =
                columns.map(|(place, (_, column))| plain(&column.name, place, column.data_type, None)).collect();
        }
        self
    }

    /// The same with further columns that `*` does not show.
    pub fn with_unlisted(mut self, columns: Vec<ScopeColumn>) -> Namespace {
        if let Some(own) = self.tables.first_mut() {
            own.hidden.extend(columns);
        }
        self
    }

    /// The same for rows that all come from one relation.
    pub fn with_oid(mut self, oid: u32) -> Namespace {
        self.tables.iter_mut().for_each(|table| (table.oid, table.is_relation) = (Some(oid), true));
        self
    }

    /// Its tables may have no row where others have one.
    pub fn may_miss_rows(&mut self) {
        self.tables.iter_mut().for_each(|table| (table.oid, table.is_nullable) = (None, true));
    }

    /// Sets [`ScopeTable::presence`] for all its tables.
    pub fn set_presence(&mut self, condition: &Expr) {
        self.tables.iter_mut().for_each(|table| table.presence = Some(condition.clone()));
    }

    /// Moves all columns by a number of positions, to stand right of others.
    pub fn shift(&mut self, by: usize) {
        let of_tables = self.tables.iter_mut().flat_map(|table| table.columns.iter_mut().chain(&mut table.hidden));
        for column in of_tables.chain(&mut self.columns) {
            expressions::move_columns(&mut column.expression, &|position| position + by);
        }
        for condition in self.tables.iter_mut().filter_map(|table| table.presence.as_mut()) {
            expressions::move_columns(condition, &|position| position + by);
        }
    }
}

/// Where an expression stands.
#[derive(Clone, Copy)]
pub struct Scope<'s> {
    pub namespace: &'s Namespace,
    /// The clause, for messages.
    pub clause: Clause,
}

/// Clauses that restrict what may stand in them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Clause {
    Select,
    Having,
    OrderBy,
    Where,
    JoinCondition,
    GroupBy,
    Limit,
    Values,
    Update,
    Returning,
    Default,
    FromFunction,
    Filter,
    Execute,
}

impl Clause {
    /// Whether its expressions may be keys of GROUP BY, or be matched to them.
    pub fn may_be_grouped(self) -> bool {
        matches!(self, Clause::Select | Clause::Having | Clause::OrderBy | Clause::GroupBy | Clause::Filter)
    }

    /// Its name in messages about aggregates.
    pub fn name(self) -> &'static str {
        match self {
            Clause::Select => "SELECT",
            Clause::Having => "HAVING",
            Clause::OrderBy => "ORDER BY",
            Clause::Where => "WHERE",
            Clause::JoinCondition => "JOIN conditions",
            Clause::GroupBy => "GROUP BY",
            Clause::Limit => "LIMIT",
            Clause::Values => "VALUES",
            Clause::Update => "UPDATE",
            Clause::Returning => "RETURNING",
            Clause::Default => "DEFAULT expressions",
            Clause::FromFunction => "functions in FROM",
            Clause::Filter => "FILTER",
            Clause::Execute => "EXECUTE parameters",
        }
    }
}

impl Binder<'_> {
    /// The column that a name means, or in a function's body the variable.
    pub(super) fn column(&mut self, parts: &[Ident], scope: Scope<'_>) -> Result<Expr> {
        let span = parts.iter().fold(Span::empty(), |span, part| span.union(&part.span));
        let names: Vec<String> = parts.iter().map(names::fold).collect();
        let column = self.named_column(&names, scope, span);
        self.variable(parts, &names, column, span)
    }

    fn named_column(&mut self, names: &[String], scope: Scope<'_>, span: Span) -> Result<Expr> {
        let found = match self.find_column(names, scope, span) {
            Err(error) => {
                return match self.column_around(names, span, &error)? {
                    // It is no keyword here, so that columns and variables keep this name.
                    None if names == ["system_user"] && self.source.variables.find(names).is_none() => {
                        self.call_bound("system_user", Vec::new(), span)
                    }
                    around => around.ok_or(error),
                };
            }
            Ok(found) => found,
        };
        count_implied(self.context, expressions::size(&found.expression) - 1)?;
        self.note_read(&found.expression, &names.join("."), span);
        Ok(found.expression)
    }

    /// Notes where the columns of an expression are read, for messages.
    pub(super) fn note_read(&mut self, expression: &Expr, name: &str, span: Span) {
        expressions::walk(expression, &mut |part| {
            if let Expr::Column { position, .. } = part {
                self.read.entry(*position).or_insert_with(|| (span, name.to_owned()));
            }
        });
    }

    /// As [`Binder::column`], with all that is known of the column.
    pub(super) fn find_column(&self, names: &[String], scope: Scope<'_>, span: Span) -> Result<ScopeColumn> {
        let found = self.search_column(names, scope, span)?;
        self.uses_column(&found, Some(scope.namespace), span);
        Ok(found)
    }

    pub(super) fn search_column(&self, names: &[String], scope: Scope<'_>, span: Span) -> Result<ScopeColumn> {
        let namespace = scope.namespace;
        fiber::charge(100 + 5 * namespace.columns.len());
        match names {
            [name] => {
                let found =
                    self.only_match(namespace.columns.iter(), name, span, || self.no_column(name, namespace, span));
                match (found, namespace.tables.as_slice()) {
                    (Err(error), [table]) => table.hidden_column(name).ok_or(error),
                    (Err(error), tables) if error.state() == SqlState::UNDEFINED_COLUMN => {
                        self.only_match(tables.iter().flat_map(|table| &table.hidden), name, span, || error.clone())
                    }
                    (found, _) => found,
                }
            }
            [table, name] => {
                let table = self.find_table(None, table, namespace, span)?;
                self.column_of(table, name, span)
            }
            [schema, table, name] => {
                let table = self.find_table(Some(schema), table, namespace, span)?;
                self.column_of(table, name, span)
            }
            [database, schema, table, name] if self.is_this_database(database) => {
                let table = self.find_table(Some(schema), table, namespace, span)?;
                self.column_of(table, name, span)
            }
            _ => {
                let message = format!("improper qualified name (too many dotted names): {}", names.join("."));
                Err(self.error(SqlState::SYNTAX_ERROR, message, span))
            }
        }
    }

    fn column_of(&self, table: &ScopeTable, name: &str, span: Span) -> Result<ScopeColumn> {
        let is_named = table.columns.iter().any(|column| column.name == name);
        if let Some(hidden) = table.hidden_column(name).filter(|_| !is_named) {
            return Ok(hidden);
        }
        self.only_match(table.columns.iter(), name, span, || {
            let message = format!("column {}.{name} does not exist", table.name);
            let error = Error::new(SqlState::UNDEFINED_COLUMN, message);
            let near =
                nearest(name, table.columns.iter().map(|column| (Some(table.name.as_str()), column.name.as_str())));
            self.at(with_near_column(error, near), span)
        })
    }

    fn only_match<'c>(
        &self,
        mut columns: impl Iterator<Item = &'c ScopeColumn>,
        name: &str,
        span: Span,
        missing: impl Fn() -> Error,
    ) -> Result<ScopeColumn> {
        let Some(first) = columns.find(|column| column.name == name) else { return Err(missing()) };
        if columns.any(|column| column.name == name) {
            let message = format!("column reference \"{name}\" is ambiguous");
            return Err(self.error(SqlState::AMBIGUOUS_COLUMN, message, span));
        }
        Ok(first.clone())
    }

    fn no_column(&self, name: &str, namespace: &Namespace, span: Span) -> Error {
        let error = Error::new(SqlState::UNDEFINED_COLUMN, format!("column \"{name}\" does not exist"));
        let hidden = namespace
            .tables
            .iter()
            .find_map(|table| table.columns.iter().any(|column| column.name == name).then_some(table.name.as_str()));
        if let Some(table) = hidden {
            return self
                .at(error.with_hint(format!("Perhaps you meant to reference the column \"{table}.{name}\".")), span);
        }
        let candidates = namespace
            .tables
            .iter()
            .flat_map(|table| table.columns.iter().map(|column| (Some(table.name.as_str()), column.name.as_str())));
        self.at(with_near_column(error, nearest(name, candidates)), span)
    }

    /// The table of FROM that a name means.
    pub(super) fn find_table<'n>(
        &self,
        schema: Option<&str>,
        name: &str,
        namespace: &'n Namespace,
        span: Span,
    ) -> Result<&'n ScopeTable> {
        let fits = |table: &&ScopeTable| table.name == name && (schema.is_none() || table.schema.as_deref() == schema);
        let mut found = namespace.tables.iter().filter(fits);
        match (found.next(), found.next()) {
            (Some(table), None) => Ok(table),
            (Some(_), Some(_)) => {
                let message = format!("table reference \"{name}\" is ambiguous");
                Err(self.error(SqlState::AMBIGUOUS_ALIAS, message, span))
            }
            (None, _) => {
                let error =
                    Error::new(SqlState::UNDEFINED_TABLE, format!("missing FROM-clause entry for table \"{name}\""));
                let near = nearest(name, namespace.tables.iter().map(|table| (None, table.name.as_str())));
                let error = match near {
                    Some((_, near)) => error.with_hint(format!("Perhaps you meant to reference the table \"{near}\".")),
                    None => error,
                };
                Err(self.at(error, span))
            }
        }
    }

    fn is_this_database(&self, name: &str) -> bool {
        self.context.catalog.database(name).is_some_and(|database| database.id == self.context.database)
    }
}

fn with_near_column(error: Error, near: Option<(Option<&str>, &str)>) -> Error {
    match near {
        Some((Some(table), column)) => {
            error.with_hint(format!("Perhaps you meant to reference the column \"{table}.{column}\"."))
        }
        Some((None, column)) => error.with_hint(format!("Perhaps you meant to reference the column \"{column}\".")),
        None => error,
    }
}

/// The candidate that is spelled most alike, if any is alike enough to be meant.
pub(in crate::sql) fn nearest<'c>(
    name: &str,
    candidates: impl Iterator<Item = (Option<&'c str>, &'c str)>,
) -> Option<(Option<&'c str>, &'c str)> {
    let farthest = (name.chars().count() / 2).clamp(1, 3);
    candidates
        .inspect(|candidate| fiber::charge(100 + name.len() * candidate.1.len()))
        .map(|candidate| (strsim::osa_distance(name, candidate.1), candidate))
        .filter(|&(distance, _)| distance <= farthest)
        .min_by_key(|&(distance, _)| distance)
        .map(|(_, candidate)| candidate)
}

/// A plain column at a position.
pub(super) fn plain(name: &str, position: usize, data_type: DataType, origin: Option<(u32, u16)>) -> ScopeColumn {
    ScopeColumn { name: name.to_owned(), expression: expressions::column(position, data_type), origin, domain: None }
}

/// The column of a query's output at a position.
pub(super) fn of_field((position, field): (usize, &Field)) -> ScopeColumn {
    ScopeColumn { domain: field.domain, ..plain(&field.name, position, field.data_type, field.origin) }
}
