//! Calls of aggregate functions.

use super::{
    Binder,
    call::{AGGREGATE_BASE, CallParts},
    collation::{collate_keys, derived_type, pass_rules, require_equality},
    composite::Argument,
    order::apply_byte_order,
    position::Start,
    row_comparison::comparable,
    scope::{Clause, Scope},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
    },
    error::{Error, Result},
    sql::{
        expr::{Aggregate, Expr, aggregate, function, registry},
        plan::{
            SortKey,
            expressions::{self, data_type},
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

impl Binder<'_> {
    /// Binds an aggregate call by `bind`, and gives the column that stands for it.
    pub(super) fn within_aggregate(
        &mut self,
        name: &str,
        scope: Scope<'_>,
        span: Span,
        bind: impl FnOnce(&mut Self) -> Result<Aggregate>,
    ) -> Result<Expr> {
        // While the arguments are bound there is no list to put aggregates in, and columns read are not "outside".
        let calls = self.aggregates.take();
        let read = std::mem::take(&mut self.read);
        let named = self.named_around();
        let bound = bind(self);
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

    /// The aggregate of a call with OVER, which is not one of its SELECT's.
    pub(super) fn plain_aggregate(
        &mut self,
        call: &ast::Function,
        name: &str,
        scope: Scope<'_>,
        span: Span,
    ) -> Result<Aggregate> {
        self.aggregate_of(name, &self.call_parts(call)?, scope, span)
    }

    pub(super) fn aggregate_of(
        &mut self,
        name: &str,
        call: &CallParts<'_>,
        scope: Scope<'_>,
        span: Span,
    ) -> Result<Aggregate> {
        let CallParts { ref arguments, ref names, variadic, star, distinct, ref order_by, filter, .. } = *call;
        if variadic || names.iter().any(Option::is_some) {
            return Err(self.unsupported("a named or VARIADIC argument of an aggregate", span));
        }
        if name == "count" && arguments.is_empty() && !star {
            let message = "count(*) must be used to call a parameterless aggregate function";
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let mut keys = order_by.iter().map(|key| self.sort_key_of(key, scope)).collect::<Result<Vec<_>>>()?;
        let trees = call.trees();
        let bound = trees.iter().map(|tree| self.expression(tree, scope)).collect::<Result<Vec<_>>>()?;
        let types: Vec<DataType> = bound.iter().map(data_type).collect();
        self.check_json_nulls(call, &bound, span)?;
        let mut resolved = aggregate::resolve(name, &types).map_err(|error| self.at(error, span))?;
        if let ("min" | "max", [only]) = (name, &types[..])
            && (only.kind == TypeKind::UnicodeCitext || only.kind.is_citext() && only.collation().is_some())
        {
            // The aggregates of text compare by the type of their result.
            resolved = aggregate::resolve(name, &[DataType { kind: TypeKind::UnicodeCitext, ..only.bare() }])?;
            (resolved.arguments[0], resolved.result) = (*only, *only);
        }
        self.context.need_built_in(name, resolved.declared);
        if let aggregate::AggregateFunction::Registered(registered) = resolved.function {
            self.context.require_known(registered.0)?;
        }
        let mut is_argument: Vec<bool> =
            keys.iter().map(|key| bound.iter().any(|one| one.is_same(&key.expression))).collect();
        let mut arguments = Vec::with_capacity(bound.len());
        for ((argument, tree), &to) in bound.into_iter().zip(&trees).zip(&resolved.arguments) {
            let argument = self.argument(argument, to, tree)?;
            if distinct {
                require_equality(self.source, to, tree.start())?;
            }
            is_argument.iter_mut().zip(&keys).for_each(|(found, key)| *found |= argument.is_same(&key.expression));
            arguments.push(argument);
        }
        if distinct && is_argument.contains(&false) {
            let message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
            return Err(self.error(SqlState::INVALID_COLUMN_REFERENCE, message, span));
        }
        let filter = match filter {
            Some(filter) => Some(self.condition(filter, "FILTER", Scope { clause: Clause::Filter, ..scope })?),
            None => None,
        };
        // PostgreSQL removes duplicates by sorting, and applications rely on that order.
        if distinct && keys.is_empty() && resolved.function.depends_on_order() {
            let key =
                |expression: &Expr| SortKey { expression: expression.clone(), descending: false, nulls_first: false };
            keys = arguments.iter().map(key).collect();
        }
        apply_byte_order(&mut keys, order_by.iter().copied());
        collate_keys(self, &mut keys)?;
        let data_type = derived_type(aggregate_type(resolved.result, &arguments), &arguments)?;
        pass_rules(self.context, name, &mut arguments);
        if matches!(data_type.kind, TypeKind::Json | TypeKind::Jsonb) && name.starts_with("json") {
            arguments.extend(as_json(&arguments)?);
        }
        if distinct {
            arguments = arguments.into_iter().map(|it| comparable(it, false, self.context.catalog)).collect();
        }
        Ok(Aggregate { function: resolved.function, arguments, distinct, filter, order_by: keys, data_type })
    }

    /// PostgreSQL would make `jsonb`, and leave out the nulls of JSON too. Stored definitions keep their result.
    fn check_json_nulls(&self, call: &CallParts<'_>, bound: &[Expr], span: Span) -> Result<()> {
        if !call.lacks_returning || !has_jsonb_value(&call.arguments, bound) || self.lookup.replayed().is_some() {
            return Ok(());
        }
        Err(self
            .unsupported("JSON_OBJECTAGG of jsonb values with ABSENT ON NULL and without RETURNING", span)
            .with_hint("Add RETURNING jsonb, or RETURNING json to keep the nulls of JSON."))
    }
}

/// What the JSON aggregates add up: the text of the key, if there is one, and the value as JSON.
fn as_json(arguments: &[Expr]) -> Result<Vec<Expr>> {
    let call = |function, argument: &Expr, kind| Expr::Call {
        function,
        arguments: vec![argument.clone()],
        data_type: DataType::of(kind),
    };
    let Some((value, keys)) = arguments.split_last() else { return Ok(Vec::new()) };
    let (key_text, to_json) =
        (registry::find_internal("json_key")?, function::resolve("to_json", &[value.data_type()])?);
    Ok(keys
        .iter()
        .map(|key| call(key_text, key, TypeKind::Text))
        .chain([call(to_json.function, value, TypeKind::Json)])
        .collect())
}

fn allows_aggregates(clause: Clause) -> bool {
    matches!(clause, Clause::Select | Clause::Having | Clause::OrderBy)
}

/// The column that stands for an aggregate call, which joins the calls of its SELECT; `None` if there can be none.
pub(super) fn placed(calls: &mut Option<Vec<Aggregate>>, clause: Clause, aggregate: Aggregate) -> Option<Expr> {
    let calls = calls.as_mut().filter(|_| allows_aggregates(clause))?;
    let data_type = aggregate.data_type;
    let place = calls.iter().position(|other| other.is_same(&aggregate)).unwrap_or_else(|| {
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

/// Whether the value of `JSON_OBJECTAGG` is `jsonb`, before the cast that stands for `FORMAT JSON`.
fn has_jsonb_value(written: &[Argument<'_>], bound: &[Expr]) -> bool {
    let has_format = matches!(
        written,
        [_, Argument::Value(ast::Expr::Cast { kind: _, expr: _, data_type: ast::DataType::JSON, format: _ })]
    );
    let value = match bound {
        [_, Expr::Cast { operand, .. }] if has_format => data_type(operand),
        [_, value] => data_type(value),
        _ => return false,
    };
    value.kind == TypeKind::Jsonb && !value.array
}
