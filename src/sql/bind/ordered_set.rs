//! `function(direct arguments) WITHIN GROUP (ORDER BY keys)`.
//!
//! The aggregate itself is `array_agg(ROW(keys) ORDER BY keys)`, and the function is computed of that array. The direct arguments
//! thus stand outside any aggregate, where they can only use grouped columns. For `mode`, and for percentiles of constant
//! fractions, the aggregate keeps only the keys that the function will read, so that a group need not fit in memory.

use super::{
    Binder,
    arguments::literal,
    call::CallParts,
    position::Start,
    scope::{Clause, Scope},
};
use crate::{
    base::{
        sqlstate::SqlState,
        types::{DataType, TypeKind},
        value::Value,
    },
    error::Result,
    sql::{
        expr::{
            Aggregate, Expr,
            function::{self, AggregateFunction, Function},
            registry::{self, Kind},
            resolve::{Failure, select},
        },
        plan::{SortKey, expressions::any},
    },
};
use sqlparser::{ast, tokenizer::Span};

/// A call without its last argument, the array of the group's keys.
struct Finalizer {
    function: Function,
    arguments: Vec<Expr>,
    data_type: DataType,
}

/// The aggregate that collects what a function reads of the sorted keys, its arguments, and a row like those in its array.
fn collecting(name: &str, direct: &[Expr], keys: &[SortKey]) -> (AggregateFunction, Vec<Expr>, Expr) {
    let keys: Vec<Expr> = keys.iter().map(|key| key.expression.clone()).collect();
    let varies = |part: &Expr| {
        !matches!(part, Expr::Literal { .. } | Expr::Parameter { .. } | Expr::Cast { .. } | Expr::Array { .. })
    };
    match (name, direct) {
        ("mode", []) => (AggregateFunction::ModeKey, keys.clone(), Expr::Row(keys)),
        ("percentile_cont" | "percentile_disc", [fractions]) if !any(fractions, &varies) => {
            let number = literal(Value::Int8(0), TypeKind::Int8);
            let row = Expr::Row([&keys[..], &[number.clone(), number]].concat());
            (AggregateFunction::PercentileKeys, [&keys[..], direct].concat(), row)
        }
        _ => (AggregateFunction::ArrayAgg, vec![Expr::Row(keys.clone())], Expr::Row(keys)),
    }
}

impl Binder<'_> {
    pub(super) fn ordered_set_call(
        &mut self,
        name: &str,
        parts: &CallParts<'_>,
        within_group: &[ast::OrderByExpr],
        scope: Scope<'_>,
        span: Span,
    ) -> Result<Expr> {
        if parts.distinct || !parts.order_by.is_empty() {
            return Err(self.error(SqlState::SYNTAX_ERROR, "cannot use DISTINCT or ORDER BY with WITHIN GROUP", span));
        }
        if registry::candidates(name, Kind::OrderedSet).next().is_none() {
            let message = format!("{name} is not an ordered-set aggregate, so it cannot have WITHIN GROUP");
            return Err(self.error(SqlState::WRONG_OBJECT_TYPE, message, span));
        }
        let calls_before = self.aggregates.as_ref().map(Vec::len);
        let direct = parts.trees().iter().map(|tree| self.expression(tree, scope)).collect::<Result<Vec<_>>>()?;
        if self.aggregates.as_ref().map(Vec::len) != calls_before {
            return Err(self.misplaced(scope.clause, span));
        }
        let mut finalizer: Option<Finalizer> = None;
        let collected = self.within_aggregate(name, scope, span, |binder| {
            let mut keys = Vec::new();
            for key in within_group {
                let (descending, nulls_first) = binder.sort_options(key)?;
                let expression = binder.expression(&key.expr, scope)?;
                let expression = binder.settle(expression, key.expr.start())?;
                binder.require_ordering(expression.data_type(), key.expr.start())?;
                keys.push(SortKey { expression, descending, nulls_first });
            }
            let direct = &finalizer.insert(binder.finalizer(name, direct, &mut keys, span)?).arguments;
            let filter =
                parts.filter.map(|it| binder.condition(it, "FILTER", Scope { clause: Clause::Filter, ..scope }));
            let (function, arguments, row) = collecting(name, direct, &keys);
            Ok(Aggregate {
                function,
                data_type: DataType { array: true, ..row.data_type() },
                arguments,
                distinct: false,
                filter: filter.transpose()?,
                order_by: keys,
            })
        })?;
        let Some(Finalizer { function, mut arguments, data_type }) = finalizer else { return Ok(collected) };
        arguments.push(collected);
        Ok(Expr::Call { function, arguments, data_type })
    }

    /// Finds the overload, and converts the direct arguments and the keys to its types.
    fn finalizer(&mut self, name: &str, direct: Vec<Expr>, keys: &mut [SortKey], span: Span) -> Result<Finalizer> {
        let types: Vec<DataType> =
            direct.iter().chain(keys.iter().map(|key| &key.expression)).map(Expr::data_type).collect();
        let is_hypothetical = registry::candidates(name, Kind::OrderedSet).any(|signature| signature.variadic);
        let resolved = match keys.len() == if is_hypothetical { direct.len() } else { 1 } {
            true => select(registry::candidates(name, Kind::OrderedSet), &types, false),
            false => Err(Failure::None),
        };
        let resolved = resolved.map_err(|failure| self.at(function::unresolved(name, &types, failure), span))?;
        let mut arguments = Vec::new();
        if is_hypothetical {
            for (value, key) in direct.into_iter().zip(keys) {
                let (pair, _) = self.unify(vec![(key.expression.clone(), span), (value, span)], "WITHIN GROUP")?;
                let Ok([expression, value]) = <[Expr; 2]>::try_from(pair) else { continue };
                key.expression = expression;
                let flags = [key.descending, key.nulls_first].map(|flag| literal(Value::Bool(flag), TypeKind::Bool));
                arguments.extend([value].into_iter().chain(flags));
            }
        } else {
            for (value, to) in direct.into_iter().zip(&resolved.arguments) {
                arguments.push(self.implicit(value, *to, span)?);
            }
            for (key, to) in keys.iter_mut().zip(resolved.arguments.last()) {
                key.expression = self.implicit(key.expression.clone(), *to, span)?;
            }
        }
        Ok(Finalizer { function: resolved.function, arguments, data_type: resolved.result })
    }
}
