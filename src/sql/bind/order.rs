//! ORDER BY, LIMIT and OFFSET.

use super::{
    Binder, Query,
    aggregate::{Output, is_literal_null},
    clauses::{RowLimit, Tail},
    compare::unnested,
    scope::{Clause, Namespace, Scope, plain},
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::Expr,
        names,
        plan::{
            Field, SortKey,
            expressions::{self, column, columns, is_free_of_columns},
            logical::Logical,
        },
    },
};
use sqlparser::{
    ast::{self, Spanned},
    tokenizer::Span,
};

/// What one ORDER BY key sorts by.
pub(super) enum SortBy {
    Output(usize),
    Expression(Expr),
}

pub(super) struct SortItem {
    pub by: SortBy,
    descending: bool,
    nulls_first: bool,
    span: Span,
}

impl Binder<'_> {
    /// ORDER BY: names and numbers of output columns, or expressions over FROM.
    pub(super) fn order_items(
        &mut self,
        keys: &[ast::OrderByExpr],
        outputs: &[Output],
        namespace: &Namespace,
    ) -> Result<Vec<SortItem>> {
        let mut items = Vec::with_capacity(keys.len());
        for key in keys {
            fiber::charge(100 + 10 * outputs.len());
            let ast::OrderByExpr { expr, options: _, with_fill: None } = key else {
                return Err(self.other_dialect("WITH FILL", key.span()));
            };
            let (descending, nulls_first) = self.sort_options(key)?;
            let span = expr.span();
            let output = match unnested(expr) {
                ast::Expr::Identifier(name) => self.output_named(&names::fold(name), outputs, "ORDER BY", span)?,
                tree => self.output_numbered(tree, outputs, "ORDER BY")?,
            };
            let by = match output {
                Some(output) => SortBy::Output(output),
                None => {
                    let bound = self.expression(expr, Scope { namespace, clause: Clause::OrderBy })?;
                    SortBy::Expression(self.settle(bound, span)?)
                }
            };
            items.push(SortItem { by, descending, nulls_first, span });
        }
        Ok(items)
    }

    /// The output column that an integer constant numbers; any other constant is an error. As in PostgreSQL, parentheses and
    /// minus signs are part of the constant.
    pub(super) fn output_numbered(&self, tree: &ast::Expr, outputs: &[Output], clause: &str) -> Result<Option<usize>> {
        let (mut constant, mut signs) = (unnested(tree), 0);
        while let ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } = constant {
            (constant, signs) = (unnested(expr), signs + 1);
        }
        let ast::Expr::Value(ast::ValueWithSpan { value, span }) = constant else { return Ok(None) };
        let number = match value {
            ast::Value::Number(digits, _) => digits.parse::<i32>().ok(),
            ast::Value::Placeholder(_) => return Ok(None),
            _ if signs > 0 => return Ok(None),
            _ => None,
        };
        let Some(number) = number.map(|number| if signs % 2 == 1 { -number } else { number }) else {
            return Err(self.error(SqlState::SYNTAX_ERROR, format!("non-integer constant in {clause}"), *span));
        };
        match usize::try_from(number) {
            Ok(number) if (1..=outputs.len()).contains(&number) => Ok(Some(number - 1)),
            _ => {
                let message = format!("{clause} position {number} is not in select list");
                Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, *span))
            }
        }
    }

    /// Projection, DISTINCT and ORDER BY. Sort keys are columns of the projection, so each is computed once for a row.
    pub(super) fn sorted(
        &mut self,
        plan: Logical,
        outputs: Vec<Output>,
        order: Vec<SortItem>,
        distinct: bool,
    ) -> Result<Query> {
        let (mut projected, mut fields) = (Vec::with_capacity(outputs.len()), Vec::with_capacity(outputs.len()));
        for Output { mut expression, name, origin, span } in outputs {
            if distinct || !order.is_empty() {
                expression = self.settle(expression, span)?;
            }
            if distinct {
                self.require_equality(expression.data_type(), span)?;
            }
            fields.push(Field { name, data_type: expression.data_type(), origin });
            projected.push(expression);
        }
        let mut keys: Vec<SortKey> = Vec::new();
        for SortItem { by, descending, nulls_first, span } in order {
            fiber::charge(100 + 10 * keys.len());
            let position = match by {
                SortBy::Output(position) => position,
                SortBy::Expression(key) => match projected.iter().position(|other| expressions::same(other, &key)) {
                    Some(position) => position,
                    None if distinct => {
                        let message = "for SELECT DISTINCT, ORDER BY expressions must appear in select list";
                        return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, span));
                    }
                    None => {
                        projected.push(key);
                        self.check_output_width(projected.len(), span)?;
                        projected.len() - 1
                    }
                },
            };
            self.require_ordering(projected[position].data_type(), span)?;
            // A column that is sorted by already decides nothing a second time.
            let is_repeated =
                |key: &SortKey| matches!(key.expression, Expr::Column { position: other, .. } if other == position);
            if !keys.iter().any(is_repeated) {
                let expression = column(position, projected[position].data_type());
                keys.push(SortKey { expression, descending, nulls_first });
            }
        }
        let has_more = projected.len() > fields.len();
        let mut plan = plan.projected(projected);
        if distinct {
            plan = Logical::Distinct { input: Box::new(plan) };
        }
        if !keys.is_empty() {
            plan = Logical::Sort { input: Box::new(plan), keys };
        }
        if has_more {
            plan = plan.projected(columns(fields.iter().map(|field| field.data_type)));
        }
        Ok(Query { plan, fields })
    }

    /// ORDER BY, LIMIT and OFFSET over a query that is not a plain SELECT: they can name only its output.
    pub(super) fn with_tail(&mut self, mut query: Query, tail: Tail<'_>) -> Result<Query> {
        if tail.order_by.is_empty() && tail.limit.is_none() && tail.offset.is_none() {
            return Ok(query);
        }
        if !tail.order_by.is_empty() {
            query = self.settle_query(query)?;
        }
        let fields = query.fields.iter().enumerate();
        let named = fields.map(|(position, field)| plain(&field.name, position, field.data_type, field.origin));
        let namespace = Namespace { tables: Vec::new(), columns: named.collect() };
        if !tail.order_by.is_empty() {
            let outputs = namespace.columns.iter().map(|column| Output {
                expression: column.expression.clone(),
                name: column.name.clone(),
                origin: column.origin,
                span: Span::empty(),
            });
            let outputs: Vec<Output> = outputs.collect();
            let order = self.order_items(tail.order_by, &outputs, &namespace)?;
            query = self.sorted(query.plan, outputs, order, false)?;
        }
        self.limited(query, tail, &namespace)
    }

    /// LIMIT, OFFSET and FETCH FIRST. `namespace` has the columns that they must not read.
    pub(super) fn limited(&mut self, query: Query, tail: Tail<'_>, namespace: &Namespace) -> Result<Query> {
        let limit = match tail.limit {
            None => None,
            Some(RowLimit::One) => {
                Some(Expr::Literal { value: Value::Int8(1), data_type: DataType::of(TypeKind::Int8) })
            }
            Some(RowLimit::Count(tree)) => self.row_count(tree, "LIMIT", namespace)?,
        };
        let offset = match tail.offset {
            None => None,
            Some(tree) => self.row_count(tree, "OFFSET", namespace)?,
        };
        if limit.is_none() && offset.is_none() {
            return Ok(query);
        }
        Ok(Query { plan: Logical::Limit { input: Box::new(query.plan), limit, offset }, fields: query.fields })
    }

    /// A count that reads no column; NULL is no limit.
    fn row_count(&mut self, tree: &ast::Expr, clause: &str, namespace: &Namespace) -> Result<Option<Expr>> {
        let bound = self.expression(tree, Scope { namespace, clause: Clause::Limit })?;
        let counted = self.count(bound, clause, tree.span())?;
        if !is_free_of_columns(&counted) {
            let message = format!("argument of {clause} must not contain variables");
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, tree.span()));
        }
        Ok(if is_literal_null(&counted) { None } else { Some(counted) })
    }
}
