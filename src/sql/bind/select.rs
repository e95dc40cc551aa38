//! One SELECT: from its tables to its sorted output.

use super::{
    Binder, Query,
    aggregate::Output,
    clauses::{Tail, plain_wildcard, select_clauses},
    order::Arrangement,
    output_name,
    scope::{Clause, Namespace, Scope, ScopeColumn},
    size::{check_output_width, count_implied},
    window::Windows,
    with::carried,
    written_domain,
};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::Result,
    sql::{
        expr::Expr,
        names,
        plan::expressions::{self, conjuncts},
    },
};
use sqlparser::{
    ast::{self, SelectItem, SelectItemQualifiedWildcardKind, Spanned},
    tokenizer::Span,
};

/// What the caller of a query does with the literals and parameters without a type in its output.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Untyped {
    Text,
    /// It decides their types, so they must be in the plan's last projection.
    Open,
}

impl Binder<'_> {
    /// Binds a SELECT with the ORDER BY and LIMIT of its query. Literals without a type stay so in the output.
    pub(super) fn select(&mut self, select: &ast::Select, tail: Tail<'_>, untyped: Untyped) -> Result<Query> {
        let select = select_clauses(self.source, select)?;
        let (mut plan, namespace) = self.from(select.from)?;
        self.read.clear();
        self.aggregates = Some(Vec::new());
        self.select.subqueries = select.is_grouped.then(Vec::new);
        let is_sets =
            |it: &ast::Expr| matches!(it, ast::Expr::Rollup(_) | ast::Expr::Cube(_) | ast::Expr::GroupingSets(_));
        self.select.has_grouping_sets =
            matches!(select.group_by, ast::GroupByExpr::Expressions(trees, _) if trees.iter().any(is_sets));
        self.open_windows(select.windows, &namespace)?;
        let mut outputs = self.outputs(select.items, &namespace, Clause::Select)?;
        outputs.extend(carried(&namespace)?);
        if let Some(tree) = select.selection {
            // The columns that it reads need not be grouped by.
            let (read, aggregates) = (std::mem::take(&mut self.read), self.aggregates.take());
            let condition = self.condition(tree, "WHERE", Scope { namespace: &namespace, clause: Clause::Where });
            (self.read, self.aggregates) = (read, aggregates);
            plan = plan.filtered(conjuncts(condition?));
        }
        let grouping = self.group_by(select.group_by, &outputs, &namespace)?;
        let mut having = match select.having {
            Some(tree) => {
                Some(self.condition(tree, "HAVING", Scope { namespace: &namespace, clause: Clause::Having })?)
            }
            None => None,
        };
        let mut arrangement = Arrangement {
            is_distinct: select.is_distinct,
            ..self.arrangement(tail, select.distinct_on, &outputs, &namespace)?
        };
        let aggregates = self.aggregates.take().unwrap_or_default();
        let mut windows: Windows = self.select.windows.take().unwrap_or_default();

        // Also by nothing: that is one group, of no rows too.
        if select.is_grouped || !aggregates.is_empty() || having.is_some() || !self.select.groupings.is_empty() {
            let aliases = grouping.aliases.clone();
            let mut expressions = arrangement.expressions_with(&mut outputs);
            expressions.extend(having.iter_mut().chain(windows.inputs_mut()));
            plan = self.grouped(plan, (grouping, aggregates), &namespace, expressions)?;
            for (output, group) in aliases {
                outputs[output].expression = expressions::column(group, outputs[output].expression.data_type());
            }
            plan = plan.filtered(having.map(conjuncts).unwrap_or_default());
        }
        plan = self.windowed(plan, windows, arrangement.expressions_with(&mut outputs))?;
        if !arrangement.precedes_set_calls(&outputs) {
            plan = self.select.unfolded(plan, arrangement.expressions_with(&mut outputs))?;
        }
        let is_covered = !tail.order_by.is_empty() || !tail.locks.is_empty() || !select.distinct_on.is_empty();
        let open =
            if is_covered && untyped == Untyped::Open { arrangement.take_untyped(&mut outputs) } else { Vec::new() };
        let arranged = self.arranged(plan, outputs, arrangement)?;
        self.with_row_locks(arranged, tail.locks, select.from, &namespace).map(|query| with_untyped(query, open))
    }

    /// The select list, with `*` spelled out. Also RETURNING.
    pub(super) fn outputs(
        &mut self,
        items: &[SelectItem],
        namespace: &Namespace,
        clause: Clause,
    ) -> Result<Vec<Output>> {
        let scope = Scope { namespace, clause };
        let mut outputs = Vec::with_capacity(items.len());
        for item in items {
            match item {
                // Parentheses do not make a row of `t.*` here.
                SelectItem::UnnamedExpr(tree) | SelectItem::ExprWithAlias { expr: tree, alias: _ }
                    if let ast::Expr::QualifiedWildcard(table, _) = super::compare::unnested(tree) =>
                {
                    self.table_star(table, namespace, &mut outputs)?;
                }
                SelectItem::UnnamedExpr(tree) | SelectItem::ExprWithAlias { expr: tree, alias: _ }
                    if ends_in_star(tree) =>
                {
                    let (row, span) = (self.expression(tree, scope)?, tree.span());
                    let fields = self.expand_row(row, span)?.into_iter();
                    outputs.extend(fields.map(|(name, expression)| {
                        Output {
                            domain: written_domain::of_field(self, &expression)
                                .or_else(|| written_domain::of_expanded(self, tree, &name, scope)),
                            expression,
                            name,
                            origin: None,
                            span,
                            drops_modifier: false,
                        }
                    }));
                }
                SelectItem::UnnamedExpr(tree) => outputs.push(self.output(tree, output_name::of(tree), scope)?),
                SelectItem::ExprWithAlias { expr, alias } => {
                    outputs.push(self.output(expr, names::fold(alias), scope)?)
                }
                SelectItem::Wildcard(options) => {
                    let span = plain_wildcard(self.source, options)?;
                    if namespace.tables.is_empty() {
                        let message = "SELECT * with no tables specified is not valid";
                        return Err(self.error(SqlState::SYNTAX_ERROR, message, span));
                    }
                    self.star(&namespace.columns, namespace, span, &mut outputs)?;
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(tree), options) => {
                    plain_wildcard(self.source, options)?;
                    self.table_star(tree, namespace, &mut outputs)?;
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::Expr(_), _) => {
                    return Err(self.unsupported("this item of a select list", item.span()));
                }
                SelectItem::ExprWithAliases { expr, aliases: _ } => {
                    return Err(self.other_dialect("a list of aliases for one expression", expr.span()));
                }
            }
            check_output_width(self.source, outputs.len(), outputs.last().map_or(Span::empty(), |last| last.span))?;
        }
        Ok(outputs)
    }

    fn table_star(&mut self, table: &ast::ObjectName, namespace: &Namespace, outputs: &mut Vec<Output>) -> Result<()> {
        let name = self.name(table)?;
        let (schema, span) = (name.schema.as_deref(), name.span);
        let missing = match self.find_table(schema, &name.name, namespace, span) {
            Ok(table) => return self.star(&table.columns, namespace, span, outputs),
            Err(error) if error.state() == SqlState::UNDEFINED_TABLE => error,
            Err(error) => return Err(error),
        };
        let around = self.namespaces_around().enumerate().rev().find_map(|(depth, around)| {
            let table = self.find_table(schema, &name.name, around, span).ok()?;
            table.columns.iter().for_each(|column| self.uses_column(column, Some(around), span));
            Some((depth, table.columns.clone()))
        });
        let (depth, columns) = around.ok_or(missing)?;
        for ScopeColumn { name, expression, origin, domain } in columns {
            count_implied(self.context, expressions::size(&expression))?;
            let expression = self.capture(depth, expression, name.clone());
            outputs.push(Output { expression, name, origin, domain, span, drops_modifier: false });
        }
        Ok(())
    }

    fn star(
        &mut self,
        columns: &[ScopeColumn],
        namespace: &Namespace,
        span: Span,
        outputs: &mut Vec<Output>,
    ) -> Result<()> {
        for column in columns {
            self.uses_column(column, Some(namespace), span);
            count_implied(self.context, expressions::size(&column.expression))?;
            self.note_read(&column.expression, &column.name, span);
            outputs.push(Output {
                expression: column.expression.clone(),
                name: column.name.clone(),
                origin: column.origin,
                domain: column.domain,
                span,
                drops_modifier: false,
            });
        }
        Ok(())
    }

    fn output(&mut self, tree: &ast::Expr, name: String, scope: Scope<'_>) -> Result<Output> {
        let expression = self.expression(tree, scope)?;
        let origin = match (&expression, super::compare::unnested(tree)) {
            (Expr::Column { .. }, ast::Expr::Identifier(_) | ast::Expr::CompoundIdentifier(_)) => {
                self.origin_of(&expression, scope.namespace)
            }
            _ => None,
        };
        let drops_modifier = expression.data_type().shown_modifier() != -1 && self.is_cast_to_bare_type(tree);
        let find =
            || written_domain::of_tree(self, tree, scope).or_else(|| written_domain::of_field(self, &expression));
        let domain = written_domain::is_wanted(self).then(find).flatten();
        Ok(Output { expression, name, origin, domain, span: tree.span(), drops_modifier })
    }

    /// Whether a value, or one of those that it is chosen or built from, is cast to a type without a length or precision.
    fn is_cast_to_bare_type(&self, tree: &ast::Expr) -> bool {
        let is_cast = |part: &ast::Expr| fiber::recurse(|| self.is_cast_to_bare_type(part));
        match super::compare::unnested(tree) {
            ast::Expr::Cast { kind: _, expr: _, data_type, format: _ } => {
                self.cast_type(data_type).is_ok_and(|to| to.data_type.shown_modifier() == -1)
            }
            ast::Expr::Collate { expr, collation: _ } => is_cast(expr),
            ast::Expr::Array(array) => array.elem.iter().any(is_cast),
            ast::Expr::Case { case_token: _, end_token: _, operand: _, conditions, else_result } => {
                conditions.iter().map(|it| &it.result).chain(else_result.as_deref()).any(is_cast)
            }
            ast::Expr::Function(call) => {
                let sources = match output_name::of(tree).as_str() {
                    "coalesce" | "greatest" | "least" => usize::MAX,
                    "nullif" => 1,
                    _ => return false,
                };
                self.call_parts(call).is_ok_and(|parts| parts.trees().iter().take(sources).any(|it| is_cast(it)))
            }
            _ => false,
        }
    }

    fn origin_of(&self, expression: &Expr, namespace: &Namespace) -> Option<(u32, u16)> {
        let Expr::Column { position, .. } = expression else { return None };
        fiber::charge(5 * namespace.columns.len());
        let columns = namespace.tables.iter().flat_map(|table| &table.columns);
        let mut here = columns
            .filter(|column| matches!(column.expression, Expr::Column { position: other, .. } if other == *position));
        here.next().and_then(|column| column.origin)
    }
}

/// Whether it is `(row).*`.
fn ends_in_star(tree: &ast::Expr) -> bool {
    let ast::Expr::CompoundFieldAccess { root: _, access_chain } = super::compare::unnested(tree) else { return false };
    matches!(access_chain.last(), Some(ast::AccessExpr::Dot(ast::Expr::Wildcard(_))))
}

/// Projects the expressions of `open` in place of the columns at their positions.
fn with_untyped(Query { plan, mut fields }: Query, open: Vec<(usize, Expr)>) -> Query {
    if open.is_empty() {
        return Query { plan, fields };
    }
    let mut shown = expressions::columns(plan.types());
    for (place, expression) in open {
        fields[place].data_type = expression.data_type();
        shown[place] = expression;
    }
    Query { plan: plan.projected(shown), fields }
}
