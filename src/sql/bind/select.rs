//! One SELECT: from its tables to its sorted output.

use super::{
    Binder, Query,
    aggregate::{Grouping, Output},
    clauses::Tail,
    order::{SortBy, SortItem},
    output_name,
    scope::{Clause, Namespace, Scope, ScopeColumn},
};
use crate::{
    base::{fiber, sqlstate::SqlState},
    error::Result,
    sql::{
        expr::Expr,
        names,
        plan::{
            expressions::{self, conjuncts},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{self, SelectItem, SelectItemQualifiedWildcardKind, Spanned},
    tokenizer::Span,
};

impl Binder<'_> {
    /// Binds a SELECT with the ORDER BY and LIMIT of its query. Literals without a type stay so in the output.
    pub(super) fn select(&mut self, select: &ast::Select, tail: Tail<'_>) -> Result<Query> {
        let select = self.select_clauses(select)?;
        let (mut plan, namespace) = self.from(select.from)?;
        let generated = match select.from.is_empty() && select.selection.is_none() {
            true => {
                let scope = Scope { namespace: &namespace, clause: Clause::Select };
                self.generator_item(select.items, scope)?
            }
            false => None,
        };
        if let Some(tree) = select.selection {
            let scope = Scope { namespace: &namespace, clause: Clause::Where };
            let condition = self.condition(tree, "WHERE", scope)?;
            plan = plan.filtered(conjuncts(condition));
        }
        self.read.clear();
        self.aggregates = Some(Vec::new());
        let mut outputs = match generated {
            None => self.outputs(select.items, &namespace, Clause::Select)?,
            Some((rows, item)) => {
                plan = rows;
                self.outputs_around(select.items, item, &plan, &namespace)?
            }
        };
        let groups = self.group_by(select.group_by, &outputs, &namespace)?;
        let mut having = match select.having {
            Some(tree) => {
                Some(self.condition(tree, "HAVING", Scope { namespace: &namespace, clause: Clause::Having })?)
            }
            None => None,
        };
        let mut order = self.order_items(tail.order_by, &outputs, &namespace)?;
        let aggregates = self.aggregates.take().unwrap_or_default();
        // Also by nothing: that is one group, of no rows too.
        if select.is_grouped || !aggregates.is_empty() || having.is_some() {
            let grouping = self.layout(groups, &namespace, &outputs, having.as_ref(), &order)?;
            outputs.iter_mut().for_each(|output| grouping.place(&mut output.expression));
            having.iter_mut().for_each(|having| grouping.place(having));
            for item in &mut order {
                if let SortBy::Expression(expression) = &mut item.by {
                    grouping.place(expression);
                }
            }
            plan = Logical::Aggregate { input: Box::new(plan), groups: grouping.groups, aggregates };
            plan = plan.filtered(having.map(conjuncts).unwrap_or_default());
        }
        let sorted = self.sorted(plan, outputs, order, select.is_distinct)?;
        self.limited(sorted, tail, &namespace)
    }

    /// A select list of which one item is the only column of `rows`.
    fn outputs_around(
        &mut self,
        items: &[SelectItem],
        generated: usize,
        rows: &Logical,
        namespace: &Namespace,
    ) -> Result<Vec<Output>> {
        let mut outputs = Vec::with_capacity(items.len());
        for (place, item) in items.iter().enumerate() {
            if place != generated {
                outputs.extend(self.outputs(std::slice::from_ref(item), namespace, Clause::Select)?);
                continue;
            }
            let name = match item {
                SelectItem::ExprWithAlias { expr: _, alias } => names::fold(alias),
                SelectItem::UnnamedExpr(tree) => output_name::of(tree),
                _ => String::new(),
            };
            for data_type in rows.types() {
                let expression = expressions::column(0, data_type);
                outputs.push(Output { expression, name: name.clone(), origin: None, span: item.span() });
            }
        }
        self.check_output_width(outputs.len(), Span::empty())?;
        Ok(outputs)
    }

    fn layout(
        &self,
        groups: Vec<Expr>,
        namespace: &Namespace,
        outputs: &[Output],
        having: Option<&Expr>,
        order: &[SortItem],
    ) -> Result<Grouping> {
        let sorted = order.iter().filter_map(|item| match &item.by {
            SortBy::Expression(expression) => Some(expression),
            SortBy::Output(_) => None,
        });
        let exprs: Vec<&Expr> = outputs.iter().map(|output| &output.expression).chain(having).chain(sorted).collect();
        self.grouping(groups, namespace, &exprs)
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
                SelectItem::UnnamedExpr(tree) => outputs.push(self.output(tree, output_name::of(tree), scope)?),
                SelectItem::ExprWithAlias { expr, alias } => {
                    outputs.push(self.output(expr, names::fold(alias), scope)?)
                }
                SelectItem::Wildcard(options) => {
                    let span = self.plain_wildcard(options)?;
                    if namespace.tables.is_empty() {
                        let message = "SELECT * with no tables specified is not valid";
                        return Err(self.error(SqlState::SYNTAX_ERROR, message, span));
                    }
                    self.star(&namespace.columns, span, &mut outputs)?;
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(tree), options) => {
                    self.plain_wildcard(options)?;
                    self.table_star(tree, namespace, &mut outputs)?;
                }
                SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::Expr(_), _) => {
                    return Err(self.unsupported("this item of a select list", item.span()));
                }
                SelectItem::ExprWithAliases { expr, aliases: _ } => {
                    return Err(self.other_dialect("a list of aliases for one expression", expr.span()));
                }
            }
            self.check_output_width(outputs.len(), outputs.last().map_or(Span::empty(), |last| last.span))?;
        }
        Ok(outputs)
    }

    fn table_star(&mut self, table: &ast::ObjectName, namespace: &Namespace, outputs: &mut Vec<Output>) -> Result<()> {
        let name = self.name(table)?;
        let table = self.find_table(name.schema.as_deref(), &name.name, namespace, name.span)?;
        self.star(&table.columns, name.span, outputs)
    }

    fn star(&mut self, columns: &[ScopeColumn], span: Span, outputs: &mut Vec<Output>) -> Result<()> {
        for column in columns {
            self.count_implied(expressions::size(&column.expression))?;
            self.note_read(&column.expression, &column.name, span);
            outputs.push(Output {
                expression: column.expression.clone(),
                name: column.name.clone(),
                origin: column.origin,
                span,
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
        Ok(Output { expression, name, origin, span: tree.span() })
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
