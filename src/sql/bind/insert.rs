//! INSERT: rows with one value for each column of the table, in its type, defaults filled in.

use super::{
    Binder, Bound, Returning,
    constraint::located,
    scope::{Clause, Namespace, Scope, nearest},
};
use crate::{
    base::{fiber, sqlstate::SqlState},
    catalog::{Column, Privileges, Table},
    error::{Error, Result},
    sql::{
        expr::Expr,
        plan::{
            Field,
            expressions::{column, data_type},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{self, SetExpr, Spanned},
    tokenizer::Span,
};
use std::sync::Arc;

impl Binder<'_> {
    pub(super) fn insert(&mut self, insert: &ast::Insert) -> Result<Bound> {
        // Optimizer hints are comments.
        #[rustfmt::skip]
        let ast::Insert {
            insert_token, optimizer_hints: _, or, ignore, into, table, table_alias, columns, overwrite, source,
            assignments, partitioned, after_columns, has_table_keyword, on, returning, output, replace_into, priority,
            insert_alias, settings, format_clause, multi_table_insert_type, multi_table_into_clauses,
            multi_table_when_clauses, multi_table_else_clause,
        } = insert;
        let span = insert_token.0.span;
        let alias = table_alias.as_ref().map(|ast::TableAliasWithoutColumns { explicit, alias }| (*explicit, alias));
        let foreign = [
            (or.is_some() || *replace_into, "OR or REPLACE"),
            (*ignore, "IGNORE"),
            (*overwrite, "OVERWRITE"),
            (!into, "a table without INTO"),
            (*has_table_keyword, "TABLE"),
            (alias.is_some_and(|(explicit, _)| !explicit), "an alias without AS"),
            (!assignments.is_empty(), "SET"),
            (partitioned.is_some() || !after_columns.is_empty(), "PARTITION"),
            (output.is_some(), "OUTPUT"),
            (priority.is_some(), "a priority"),
            (insert_alias.is_some(), "an alias for its rows"),
            (settings.is_some() || format_clause.is_some(), "SETTINGS or FORMAT"),
            (multi_table_insert_type.is_some() || !multi_table_into_clauses.is_empty(), "several tables"),
            (!multi_table_when_clauses.is_empty() || multi_table_else_clause.is_some(), "several tables"),
            (source.is_none() && !columns.is_empty(), "a column list with DEFAULT VALUES"),
        ];
        self.reject_clauses("INSERT", &foreign, span)?;
        let ast::TableObject::TableName(tree) = table else {
            return Err(self.no_such_clause("INSERT", "a function or query as its target", span));
        };
        let name = self.name(tree)?;
        let table = self.table(&name, Privileges::INSERT)?;
        let targets = self.targets(&table, columns)?;
        let input = match source {
            None => self.default_rows(&table)?,
            Some(query) => self.insert_source(&table, targets, query, columns)?,
        };
        let alias = alias.map(|(_, alias)| located(alias).0);
        let namespace = match (on, returning) {
            // Nothing can name a column of the table.
            (None, None) => Namespace::default(),
            _ => {
                let (_, columns) = super::from::scan(&table, false);
                Namespace::of_target(&table, &name, alias.as_deref(), columns)
            }
        };
        let on_conflict = self.on_conflict(on.as_ref(), &table, &namespace, span)?;
        let returning = self.returning(returning.as_deref(), &namespace)?;
        self.need_to_read(&table, returning.iter().flat_map(|returning| &returning.expressions));
        Ok(Bound::Insert { table, input, on_conflict, returning })
    }

    /// Positions in `table.columns` that the values go to, in their order.
    fn targets(&self, table: &Table, columns: &[ast::ObjectName]) -> Result<Vec<usize>> {
        if columns.is_empty() {
            return Ok(table.live_columns().map(|(position, _)| position).collect());
        }
        let mut targets = Vec::with_capacity(columns.len());
        for tree in columns {
            let position = self.target_column(table, tree)?;
            if targets.contains(&position) {
                let message = format!("column \"{}\" specified more than once", table.columns[position].name);
                return Err(self.error(SqlState::DUPLICATE_COLUMN, message, tree.span()));
            }
            targets.push(position);
        }
        Ok(targets)
    }

    /// The position of a column that is written to.
    pub(super) fn target_column(&self, table: &Table, tree: &ast::ObjectName) -> Result<usize> {
        match tree.0.as_slice() {
            [ast::ObjectNamePart::Identifier(name)] => {
                let (name, span) = located(name);
                self.column_of_table(table, &name, span)
            }
            parts => {
                // `SET t.a = …` names the field `a` of a column `t`.
                if let Some((name, span)) = parts.first().and_then(|part| part.as_ident()).map(located) {
                    let hint = "Name the column without its table.";
                    self.column_of_table(table, &name, span).map_err(|error| error.with_hint(hint))?;
                }
                Err(self.unsupported("a part of a column as the target", tree.span()))
            }
        }
    }

    /// The position of a column by name, with the nearest name if there is none.
    pub(super) fn column_of_table(&self, table: &Table, name: &str, span: Span) -> Result<usize> {
        if let Some((position, _)) = table.column_by_name(name) {
            return Ok(position);
        }
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        let error = Error::new(SqlState::UNDEFINED_COLUMN, message);
        let near = nearest(name, table.live_columns().map(|(_, column)| (None, column.name.as_str())));
        let error = match near {
            Some((_, near)) => error.with_hint(format!("Perhaps you meant the column \"{near}\".")),
            None => error,
        };
        Err(self.at(error, span))
    }

    fn insert_source(
        &mut self,
        table: &Arc<Table>,
        mut targets: Vec<usize>,
        query: &ast::Query,
        named: &[ast::ObjectName],
    ) -> Result<Logical> {
        if let Some(values) = plain_values(query) {
            return self.insert_values(table, &targets, values, named);
        }
        let bound = self.open_query(query)?;
        let width = bound.fields.len();
        if width > targets.len() {
            return Err(self.error(
                SqlState::SYNTAX_ERROR,
                "INSERT has more expressions than target columns",
                query.span(),
            ));
        }
        if let Some(without) = named.get(width) {
            return Err(self.no_value_for(without));
        }
        targets.truncate(width);
        let plan = self.retype(bound.plan, |binder, position, expr| {
            let target = &table.columns[targets[position]];
            binder.assign(expr, &target.name, target.data_type, Span::empty())
        })?;
        let types = plan.types();
        let mut row = Vec::with_capacity(table.columns.len());
        for (position, stored) in table.live_columns() {
            row.push(match targets.iter().position(|&target| target == position) {
                Some(source) => column(source, types.get(source).copied().unwrap_or(stored.data_type)),
                None => self.default_of(stored)?,
            });
        }
        Ok(plan.projected(row))
    }

    fn insert_values(
        &mut self,
        table: &Arc<Table>,
        targets: &[usize],
        values: &ast::Values,
        named: &[ast::ObjectName],
    ) -> Result<Logical> {
        let ast::Values { explicit_row, value_keyword, rows: written } = values;
        let foreign = [(*value_keyword, "VALUE for VALUES"), (*explicit_row, "ROW before a row of VALUES")];
        self.reject_clauses("INSERT", &foreign, Span::empty())?;
        let columns: Vec<(usize, &Column)> = table.live_columns().collect();
        // Each is parsed and bound when a row first needs it.
        let mut defaults: Vec<Option<Expr>> = vec![None; columns.len()];
        // For each column of the row the place of its value in a VALUES row.
        let places: Vec<Option<usize>> =
            columns.iter().map(|(position, _)| targets.iter().position(|target| target == position)).collect();
        let namespace = Namespace::default();
        let scope = Scope { namespace: &namespace, clause: Clause::Values };
        let mut rows = Vec::with_capacity(written.len());
        let mut width = None;
        for written in crate::sql::parse::rows(self.source, written) {
            let written = written?;
            let ast::Parens { opening_token, content: row, closing_token: _ } = &*written;
            fiber::charge(100 * columns.len());
            self.reject_clauses("VALUES", &[(row.is_empty(), "an empty row")], opening_token.0.span)?;
            self.check_width(row, *width.get_or_insert(row.len()), targets.len(), named)?;
            let mut cells = Vec::with_capacity(columns.len());
            for (index, (_, stored)) in columns.iter().enumerate() {
                let tree = places[index].and_then(|place| row.get(place));
                cells.push(match tree {
                    Some(tree) if !is_default(tree) => {
                        let bound = self.expression(tree, scope)?;
                        if data_type(&bound) == stored.data_type {
                            bound
                        } else {
                            self.assign(bound, &stored.name, stored.data_type, tree.span())?
                        }
                    }
                    _ => match &defaults[index] {
                        Some(default) => default.clone(),
                        None => defaults[index].insert(self.default_of(stored)?).clone(),
                    },
                });
            }
            rows.push(cells);
        }
        let types = columns.iter().map(|(_, column)| column.data_type).collect();
        Ok(Logical::Values { rows, types })
    }

    fn check_width(&self, row: &[ast::Expr], width: usize, targets: usize, named: &[ast::ObjectName]) -> Result<()> {
        let span = || row.first().map_or(Span::empty(), Spanned::span);
        if row.len() != width {
            return Err(self.error(SqlState::SYNTAX_ERROR, "VALUES lists must all be the same length", span()));
        }
        if let Some(extra) = row.get(targets) {
            let message = "INSERT has more expressions than target columns";
            return Err(self.error(SqlState::SYNTAX_ERROR, message, extra.span()));
        }
        match named.get(row.len()) {
            Some(without) => Err(self.no_value_for(without)),
            None => Ok(()),
        }
    }

    fn no_value_for(&self, column: &ast::ObjectName) -> Error {
        self.error(SqlState::SYNTAX_ERROR, "INSERT has more target columns than expressions", column.span())
    }

    /// INSERT … DEFAULT VALUES.
    fn default_rows(&mut self, table: &Table) -> Result<Logical> {
        let mut row = Vec::with_capacity(table.columns.len());
        for (_, column) in table.live_columns() {
            row.push(self.default_of(column)?);
        }
        let types = table.live_columns().map(|(_, column)| column.data_type).collect();
        Ok(Logical::Values { rows: vec![row], types })
    }

    /// RETURNING, over the columns of the table that is changed, and of those that the statement names besides.
    pub(super) fn returning(
        &mut self,
        items: Option<&[ast::SelectItem]>,
        namespace: &Namespace,
    ) -> Result<Option<Returning>> {
        let Some(items) = items else { return Ok(None) };
        let outputs = self.outputs(items, namespace, Clause::Returning)?;
        let mut expressions = Vec::with_capacity(outputs.len());
        let mut fields = Vec::with_capacity(outputs.len());
        for output in outputs {
            let expression = self.settle(output.expression, output.span)?;
            fields.push(Field { name: output.name, data_type: data_type(&expression), origin: output.origin });
            expressions.push(expression);
        }
        Ok(Some(Returning { expressions, fields }))
    }
}

/// Whether a value is the word DEFAULT.
pub(super) fn is_default(tree: &ast::Expr) -> bool {
    matches!(tree, ast::Expr::Identifier(ast::Ident { value, quote_style: None, span: _ })
        if value.eq_ignore_ascii_case("default"))
}

/// The VALUES list that a query consists of, if it has no other clause. Only there may a value be DEFAULT.
fn plain_values(query: &ast::Query) -> Option<&ast::Values> {
    #[rustfmt::skip]
    let ast::Query {
        with: None, body, order_by: None, limit_clause: None, fetch: None, locks, for_clause: None, settings: None,
        format_clause: None, pipe_operators,
    } = query else { return None };
    match &**body {
        SetExpr::Values(values) if locks.is_empty() && pipe_operators.is_empty() => Some(values),
        _ => None,
    }
}
