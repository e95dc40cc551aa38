//! Queries: WITH around a SELECT, VALUES or set operation, and the types of their output.

use super::{
    Binder, Query,
    clauses::{QueryClauses, Tail, query_clauses},
    scope::{Clause, Namespace, Scope},
    select::Untyped,
    size::{check_depth, check_output_width},
    written_domain,
};
use crate::{
    base::{
        fiber,
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::Result,
    sql::{
        expr::{Expr, resolve::is_unknown},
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

/// The columns of a bound subquery.
pub(super) fn subquery_columns(query: &Query) -> &[Field] {
    &query.fields
}

impl Binder<'_> {
    /// Binds a query; literals without a type become text.
    pub(super) fn query(&mut self, query: &ast::Query) -> Result<Query> {
        let bound = self.counted_query(query, Untyped::Text)?;
        self.settle_query(bound)
    }

    /// Binds a query; literals without a type stay so in the output, for INSERT and UNION to decide.
    pub(super) fn open_query(&mut self, query: &ast::Query) -> Result<Query> {
        self.counted_query(query, Untyped::Open)
    }

    fn counted_query(&mut self, query: &ast::Query, untyped: Untyped) -> Result<Query> {
        self.setting_changes.query_depth += 1;
        let bound = self.any_query(query, untyped);
        self.setting_changes.query_depth -= 1;
        bound
    }

    fn any_query(&mut self, query: &ast::Query, untyped: Untyped) -> Result<Query> {
        let QueryClauses { mut with, mut body, tail } = query_clauses(self.source, query)?;
        // Clauses outside of parentheses belong to the query inside, if it has none of its own.
        while let SetExpr::Query(inner) = body {
            let inner = query_clauses(self.source, inner)?;
            if !inner.tail.is_empty() || inner.with.is_some() && with.is_some() {
                break;
            }
            (with, body) = (with.or(inner.with), inner.body);
        }
        if !tail.locks.is_empty() && matches!(body, SetExpr::Values(_)) {
            let message = "a locking clause cannot be applied to VALUES";
            return Err(self.error(SqlState::FEATURE_NOT_SUPPORTED, message, body.span()));
        }
        let bound = self.apart(|binder| {
            binder.with_clause(with, |binder| match body {
                SetExpr::Select(select) => binder.select(select, tail, untyped),
                body => binder.set_expression(body).and_then(|bound| binder.with_tail(bound, tail)),
            })
        })?;
        check_depth(&bound.plan)?;
        Ok(bound)
    }

    /// Binds one level of nesting, apart from the state of the SELECT around it.
    fn apart(&mut self, bind: impl FnOnce(&mut Self) -> Result<Query>) -> Result<Query> {
        fiber::charge(1000);
        let outer = (self.aggregates.take(), std::mem::take(&mut self.read), std::mem::take(&mut self.relations));
        let select = std::mem::take(&mut self.select);
        let bound = fiber::recurse(|| bind(self));
        self.select = select;
        (self.aggregates, self.read, self.relations) = outer;
        bound
    }

    pub(super) fn set_expression(&mut self, body: &SetExpr) -> Result<Query> {
        self.apart(|binder| match body {
            SetExpr::Select(select) => binder.select(select, Tail::default(), Untyped::Open),
            SetExpr::Query(query) => binder.open_query(query),
            SetExpr::Values(values) => binder.values(values),
            SetExpr::SetOperation { left: _, op: _, set_quantifier: _, right: _ } => binder.set_operation(body),
            SetExpr::Table(_) => Err(binder.unsupported("TABLE", body.span()).with_hint("Use SELECT * FROM.")),
            SetExpr::Insert(_) | SetExpr::Update(_) | SetExpr::Delete(_) | SetExpr::Merge(_) => Err(binder
                .unsupported("this kind of query", body.span())
                .with_hint("Run the data-modifying statement by itself, with any WITH inside its subqueries.")),
        })
    }

    /// Changes each output column of a plan; where the plan projects, in its expressions, so that literals without a
    /// type are reached.
    pub(super) fn retype(
        &mut self,
        plan: Logical,
        mut change: impl FnMut(&mut Self, usize, Expr) -> Result<Expr>,
    ) -> Result<Logical> {
        match plan {
            Logical::Project { input, expressions } => {
                let mut changed = Vec::with_capacity(expressions.len());
                for (position, expr) in expressions.into_iter().enumerate() {
                    changed.push(change(self, position, expr)?);
                }
                Ok(Logical::Project { input, expressions: changed })
            }
            Logical::Limit { input, limit, offset } => {
                let input = Box::new(fiber::recurse(|| self.retype(*input, change))?);
                Ok(Logical::Limit { input, limit, offset })
            }
            plan => {
                let mut changed = Vec::new();
                let mut different = false;
                for (position, data_type) in plan.types().into_iter().enumerate() {
                    let expr = change(self, position, column(position, data_type))?;
                    different |= !matches!(&expr, Expr::Column { data_type: other, .. } if *other == data_type);
                    changed.push(expr);
                }
                Ok(if different { plan.projected(changed) } else { plan })
            }
        }
    }

    /// Literals without a type become text.
    pub(super) fn settle_query(&mut self, mut query: Query) -> Result<Query> {
        if !query.fields.iter().any(|field| field.data_type.kind == TypeKind::Unknown) {
            return Ok(query);
        }
        query.plan = self.retype(query.plan, |binder, _, expr| binder.settle(expr, Span::empty()))?;
        for (field, data_type) in query.fields.iter_mut().zip(query.plan.types()) {
            field.data_type = data_type;
        }
        Ok(query)
    }

    /// VALUES as a query of its own.
    fn values(&mut self, values: &ast::Values) -> Result<Query> {
        let namespace = Namespace::default();
        let scope = Scope { namespace: &namespace, clause: Clause::Values };
        let ast::Values { explicit_row: false, value_keyword: false, rows: trees } = values else {
            return Err(self.other_dialect("this form of VALUES", values.span()));
        };
        let mut columns: Vec<Vec<(Expr, Span)>> = Vec::new();
        let mut domains: Vec<Option<u32>> = Vec::new();
        for row in crate::sql::parse::rows(self.source, trees) {
            let row = row?;
            let ast::Parens { opening_token, content, closing_token: _ } = &*row;
            let content = &self.expanded_items(content, scope)?[..];
            let Some(first) = content.first() else {
                return Err(self.other_dialect("a row of VALUES without values", opening_token.0.span));
            };
            if columns.is_empty() {
                check_output_width(self.source, content.len(), first.span())?;
                columns.resize_with(content.len(), Vec::new);
            }
            if content.len() != columns.len() {
                let message = "VALUES lists must all be the same length";
                return Err(self.error(SqlState::SYNTAX_ERROR, message, first.span()));
            }
            fiber::charge(200 * content.len());
            for (column, tree) in columns.iter_mut().zip(content) {
                column.push((self.expression(tree, scope)?, tree.span()));
            }
            if written_domain::is_wanted(self) {
                let own = content.iter().map(|tree| written_domain::of_tree(self, tree, scope)).enumerate();
                domains = own.map(|(at, own)| own.filter(|_| domains.get(at).is_none_or(|it| *it == own))).collect();
            }
        }
        let (width, height) = (columns.len(), columns.first().map_or(0, Vec::len));
        let mut types = Vec::with_capacity(width);
        let mut unified = Vec::with_capacity(width);
        for column in columns {
            fiber::charge(100 * column.len());
            // A single row keeps its literals open for INSERT and UNION.
            let open = column.len() == 1 && column.iter().all(|(expr, _)| is_unknown(data_type(expr)));
            let (exprs, data_type) = if open {
                let kept: Vec<Expr> = column.into_iter().map(|(expr, _)| expr).collect();
                (kept, DataType::of(TypeKind::Unknown))
            } else {
                self.unify(column, "VALUES")?
            };
            types.push(data_type);
            unified.push(exprs.into_iter());
        }
        let rows = (0..height).map(|_| unified.iter_mut().filter_map(Iterator::next).collect()).collect();
        let fields = types.iter().enumerate().map(|(position, &data_type)| Field {
            name: format!("column{}", position + 1),
            data_type,
            origin: None,
            domain: domains.get(position).copied().flatten(),
        });
        let fields: Vec<Field> = fields.collect();
        let plan = match rows {
            rows if types.iter().any(|&data_type| is_unknown(data_type)) => one_row_projected(rows),
            rows => Logical::Values { rows, types },
        };
        Ok(Query { plan, fields })
    }
}

fn one_row_projected(rows: Vec<Vec<Expr>>) -> Logical {
    let expressions = rows.into_iter().next().unwrap_or_default();
    Logical::one_row().projected(expressions)
}
