//! Calls of functions and aggregates.

use super::{
    Binder,
    scope::{Clause, Scope, nearest},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::{
        expr::{
            Aggregate, Expr, aggregate,
            function::{self, Volatility},
            operator,
            resolve::is_unknown,
        },
        names,
        plan::{
            SubplanKind,
            expressions::{self, data_type},
        },
    },
};
use sqlparser::{
    ast::{self, FunctionArg, FunctionArgExpr, FunctionArguments, Spanned},
    tokenizer::Span,
};

/// Columns from this position on stand for aggregate calls until the grouping of their SELECT is laid out.
pub(super) const AGGREGATE_BASE: usize = 1 << 32;

impl Binder<'_> {
    pub(super) fn function(&mut self, call: &ast::Function, scope: Scope<'_>) -> Result<Expr> {
        let span = call.name.span();
        let name = self.function_name(&call.name, span)?;
        if call.over.is_some() {
            return Err(self.unsupported("a window function", span));
        }
        if !matches!(call.parameters, FunctionArguments::None) || !call.within_group.is_empty() {
            return Err(self.unsupported("ordered-set aggregates", span));
        }
        if call.null_treatment.is_some() {
            return Err(self.unsupported("IGNORE NULLS", span));
        }
        if name == "grouping" {
            return Err(self
                .unsupported("GROUPING", span)
                .with_hint("There are no grouping sets: without them every column of GROUP BY is grouped by."));
        }
        if aggregate::exists(&name) {
            return self.aggregate_call(&name, call, scope, span);
        }
        let list = match &call.args {
            FunctionArguments::None => &[][..],
            FunctionArguments::List(list) if list.duplicate_treatment.is_none() && list.clauses.is_empty() => {
                &list.args
            }
            FunctionArguments::List(_) => {
                let message = format!("DISTINCT or ORDER BY specified, but {name} is not an aggregate function");
                return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
            }
            FunctionArguments::Subquery(query) if name == "array" => return self.array_subplan(query, scope),
            FunctionArguments::Subquery(_) => return Err(self.unsupported("a subquery as only argument", span)),
        };
        if call.filter.is_some() {
            let message = format!("FILTER specified, but {name} is not an aggregate function");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let trees = self.plain_arguments(list, span)?;
        match name.as_str() {
            "coalesce" => self.coalesce(&trees, scope, span),
            "row" => self.row_of(&trees, scope),
            "nullif" => self.null_if(&trees, scope, span),
            "pg_cancel_backend" if trees.len() == 1 => self.stopped_session(trees[0], SubplanKind::Cancel, scope),
            "pg_terminate_backend" if trees.len() == 1 => self.stopped_session(trees[0], SubplanKind::Terminate, scope),
            _ => self.call(&name, &trees, scope, span),
        }
    }

    fn function_name(&self, name: &ast::ObjectName, span: Span) -> Result<String> {
        let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident()).map(names::fold).collect();
        match parts.as_slice() {
            [name] => Ok(name.clone()),
            [schema, name] if schema == "pg_catalog" => Ok(name.clone()),
            _ => {
                let message = format!("function {} does not exist", parts.join("."));
                Err(self.error(SqlState::UNDEFINED_FUNCTION, message, span))
            }
        }
    }

    fn plain_arguments<'t>(&self, list: &'t [FunctionArg], span: Span) -> Result<Vec<&'t ast::Expr>> {
        let mut trees = Vec::with_capacity(list.len());
        for argument in list {
            match argument {
                FunctionArg::Unnamed(FunctionArgExpr::Expr(tree)) => trees.push(tree),
                FunctionArg::Unnamed(_) => {
                    return Err(self.error(SqlState::SYNTAX_ERROR, "syntax error at or near \"*\"", span));
                }
                _ => return Err(self.unsupported("a named argument", span)),
            }
        }
        Ok(trees)
    }

    /// A call of a function of the table, with arguments as trees.
    pub(super) fn call(&mut self, name: &str, trees: &[&ast::Expr], scope: Scope<'_>, span: Span) -> Result<Expr> {
        let mut arguments = Vec::with_capacity(trees.len());
        for tree in trees {
            arguments.push((self.expression(tree, scope)?, *tree));
        }
        self.call_bound(name, arguments, span)
    }

    /// A call of a function of the table, with bound arguments.
    pub(super) fn call_bound(&mut self, name: &str, arguments: Vec<(Expr, &ast::Expr)>, span: Span) -> Result<Expr> {
        let types: Vec<DataType> = arguments.iter().map(|(argument, _)| data_type(argument)).collect();
        if !function::exists(name)
            && let [(argument, tree)] = arguments.as_slice()
            && let Some(to) = DataType::from_name(name)
        {
            // `int4(x)` is a cast written as a call.
            return self.explicit(argument.clone(), DataType { modifier: -1, ..to }, tree.span());
        }
        if super::generate::is_generator(name) {
            return Err(self.unsupported(&format!("{name} here"), span).with_hint("Call it in FROM."));
        }
        let resolved = match function::resolve(name, &types) {
            Ok(resolved) => resolved,
            Err(error) => {
                let error = match nearest(name, function::names().map(|name| (None, name))) {
                    // There are many functions: with more than one mistake in three letters another one was meant.
                    Some((_, near))
                        if !function::exists(name) && 3 * strsim::osa_distance(name, near) <= name.len() =>
                    {
                        error.with_hint(format!("Perhaps you meant the function \"{near}\"."))
                    }
                    _ => error,
                };
                return Err(self.at(error, span));
            }
        };
        self.reads_sizes |= resolved.function.reads_sizes();
        self.volatile_calls += usize::from(resolved.volatility == Volatility::Volatile);
        let mut converted = Vec::with_capacity(arguments.len());
        for ((argument, tree), &to) in arguments.into_iter().zip(&resolved.arguments) {
            converted.push(self.argument(argument, to, tree)?);
        }
        Ok(Expr::Call { function: resolved.function, arguments: converted, data_type: resolved.result })
    }

    fn coalesce(&mut self, trees: &[&ast::Expr], scope: Scope<'_>, span: Span) -> Result<Expr> {
        if trees.is_empty() {
            return Err(self.error(SqlState::SYNTAX_ERROR, "syntax error at or near \")\"", span));
        }
        let mut operands = Vec::with_capacity(trees.len());
        for tree in trees {
            operands.push((self.expression(tree, scope)?, tree.span()));
        }
        let (operands, data_type) = self.unify(operands, "COALESCE")?;
        Ok(Expr::Coalesce { operands, data_type })
    }

    fn row_of(&mut self, trees: &[&ast::Expr], scope: Scope<'_>) -> Result<Expr> {
        let parts: Result<Vec<Expr>> = trees.iter().map(|tree| self.expression(tree, scope)).collect();
        Ok(Expr::Row(parts?))
    }

    /// NULLIF(a, b) has the type of a: a unless they are equal.
    fn null_if(&mut self, trees: &[&ast::Expr], scope: Scope<'_>, span: Span) -> Result<Expr> {
        let [left, right] = trees else {
            return Err(self.error(SqlState::SYNTAX_ERROR, "NULLIF takes two arguments", span));
        };
        let bound = self.expression(left, scope)?;
        let other = self.expression(right, scope)?;
        // A literal is what it is compared as.
        let bound = match (is_unknown(data_type(&bound)), data_type(&other)) {
            (true, known) if !is_unknown(known) => {
                self.implicit(bound, DataType { modifier: -1, ..known }, left.span())?
            }
            _ => self.settle(bound, left.span())?,
        };
        let data_type = self.compared_as(data_type(&bound), data_type(&other), span)?;
        let bound = self.implicit(bound, data_type, left.span())?;
        let equal = self.compare(
            crate::sql::expr::Comparison::Equal,
            (bound.clone(), left.span()),
            (other, right.span()),
            span,
        )?;
        let null = Expr::Literal { value: crate::base::value::Value::Null, data_type };
        Ok(Expr::Case { branches: vec![(equal, null)], otherwise: Some(Box::new(bound)), data_type })
    }

    /// The type of the left side of `left = right`, as PostgreSQL has it: it has operators over two types of some families only.
    fn compared_as(&self, left: DataType, right: DataType, span: Span) -> Result<DataType> {
        use TypeKind as K;
        let family = |data_type: DataType| match data_type.kind {
            _ if data_type.array => None,
            K::Int2 | K::Int4 | K::Int8 => Some(K::Int8),
            K::Float4 | K::Float8 => Some(K::Float8),
            K::Date | K::Timestamp | K::Timestamptz => Some(K::Timestamp),
            _ => None,
        };
        if left.kind == K::Varchar && !left.array {
            return Ok(DataType::of(K::Text));
        }
        if is_unknown(right) || family(left).is_some() && family(left) == family(right) {
            return Ok(DataType { modifier: -1, ..left });
        }
        operator::comparison("=", left, right).map_err(|error| self.at(error, span))
    }

    fn aggregate_call(&mut self, name: &str, call: &ast::Function, scope: Scope<'_>, span: Span) -> Result<Expr> {
        // While the arguments are bound there is no list to put aggregates in, and columns read are not "outside".
        let calls = self.aggregates.take();
        let read = self.read.clone();
        let named = self.named_around();
        let bound = self.aggregate_of(name, call, scope, span);
        self.read = read;
        self.aggregates = calls;
        let aggregate = bound?;
        if let Some(depth) = self.owner_around(&aggregate) {
            return self.aggregate_around(depth, aggregate, named[depth], name, span);
        }
        placed(&mut self.aggregates, scope.clause, aggregate).ok_or_else(|| self.misplaced(scope.clause, span))
    }

    /// For an aggregate call where there can be none.
    pub(super) fn misplaced(&self, clause: Clause, span: Span) -> Error {
        let message = match allows_aggregates(clause) || clause == Clause::Filter {
            true => "aggregate function calls cannot be nested".to_owned(),
            false => format!("aggregate functions are not allowed in {}", clause.name()),
        };
        self.error(SqlState::GROUPING_ERROR, message, span)
    }

    fn aggregate_of(&mut self, name: &str, call: &ast::Function, scope: Scope<'_>, span: Span) -> Result<Aggregate> {
        let FunctionArguments::List(list) = &call.args else {
            return Err(self.error(SqlState::SYNTAX_ERROR, format!("{name} takes arguments in brackets"), span));
        };
        let star = matches!(list.args.as_slice(), [FunctionArg::Unnamed(FunctionArgExpr::Wildcard)]);
        let trees = if star { Vec::new() } else { self.plain_arguments(&list.args, span)? };
        if name == "count" && trees.is_empty() && !star {
            let message = "count(*) must be used to call a parameterless aggregate function";
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let mut order_by = Vec::new();
        for clause in &list.clauses {
            match clause {
                ast::FunctionArgumentClause::OrderBy(keys) => {
                    for key in keys {
                        order_by.push(self.sort_key_of(key, scope)?);
                    }
                }
                _ => return Err(self.unsupported("this clause of an aggregate call", span)),
            }
        }
        let mut arguments = Vec::with_capacity(trees.len());
        for tree in &trees {
            arguments.push((self.expression(tree, scope)?, *tree));
        }
        let types: Vec<DataType> = arguments.iter().map(|(argument, _)| data_type(argument)).collect();
        let resolved = aggregate::resolve(name, &types).map_err(|error| self.at(error, span))?;
        let mut converted = Vec::with_capacity(arguments.len());
        for ((argument, tree), &to) in arguments.into_iter().zip(&resolved.arguments) {
            converted.push(self.argument(argument, to, tree)?);
        }
        let filter = match &call.filter {
            Some(filter) => Some(self.condition(filter, "FILTER", Scope { clause: Clause::Filter, ..scope })?),
            None => None,
        };
        let distinct = matches!(list.duplicate_treatment, Some(ast::DuplicateTreatment::Distinct));
        if distinct && star {
            return Err(self.error(SqlState::SYNTAX_ERROR, "syntax error at or near \"*\"", span));
        }
        let data_type = aggregate_type(resolved.result, &converted);
        Ok(Aggregate { function: resolved.function, arguments: converted, distinct, filter, order_by, data_type })
    }

    /// An ORDER BY key over the scope itself.
    pub(super) fn sort_key_of(
        &mut self,
        key: &ast::OrderByExpr,
        scope: Scope<'_>,
    ) -> Result<crate::sql::plan::SortKey> {
        let bound = self.expression(&key.expr, scope)?;
        let expression = self.settle(bound, key.expr.span())?;
        let (descending, nulls_first) = self.sort_options(key)?;
        Ok(crate::sql::plan::SortKey { expression, descending, nulls_first })
    }

    /// Direction and place of NULLs: they are greater than everything unless said otherwise.
    pub(super) fn sort_options(&self, key: &ast::OrderByExpr) -> Result<(bool, bool)> {
        let descending = match &key.options.sort {
            None | Some(ast::OrderBySort::Asc) => false,
            Some(ast::OrderBySort::Desc) => true,
            Some(_) => return Err(self.unsupported("ORDER BY … USING", key.expr.span())),
        };
        Ok((descending, key.options.nulls_first.unwrap_or(descending)))
    }
}

fn allows_aggregates(clause: Clause) -> bool {
    matches!(clause, Clause::Select | Clause::Having | Clause::OrderBy)
}

/// The column that stands for an aggregate call, which joins the calls of its SELECT; `None` if there can be none.
pub(super) fn placed(calls: &mut Option<Vec<Aggregate>>, clause: Clause, aggregate: Aggregate) -> Option<Expr> {
    let calls = calls.as_mut().filter(|_| allows_aggregates(clause))?;
    let data_type = aggregate.data_type;
    let written = format!("{aggregate:?}");
    let place = calls.iter().position(|other| format!("{other:?}") == written).unwrap_or_else(|| {
        calls.push(aggregate);
        calls.len() - 1
    });
    Some(expressions::column(AGGREGATE_BASE + place, data_type))
}

/// Aggregates without a type of their own (min of an array) keep their argument's.
fn aggregate_type(result: DataType, arguments: &[Expr]) -> DataType {
    match arguments.first() {
        Some(argument) if result.kind == TypeKind::Unknown => DataType { modifier: -1, ..data_type(argument) },
        _ => result,
    }
}
