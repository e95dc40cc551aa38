//! `function(direct arguments) WITHIN GROUP (ORDER BY keys)`.
//!
//! The aggregate itself is `array_agg(ROW(keys) ORDER BY keys)`, and the function is computed of that array. The direct arguments
//! thus stand outside any aggregate, where they can only use grouped columns. Where each row of a group can compute them too, the
//! aggregate keeps only what the function will read, so that a group need not fit in memory.

use super::{
    Binder,
    arguments::literal,
    call::{AGGREGATE_BASE, CallParts},
    collation::{collate_keys, collated_sides, derived_type},
    order::apply_byte_order,
    row_comparison::comparable,
    scope::{Clause, Scope},
    set_calls::has_set_call,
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
            Aggregate, Comparison, Expr,
            function::{self, AggregateFunction, Function},
            registry::{self, Kind},
            resolve::{Failure, select},
        },
        plan::{
            SortKey,
            expressions::{any, is_volatile, needs_coordinator},
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

/// A call without its last argument, the array of the group's keys.
struct Finalizer {
    function: Function,
    arguments: Vec<Expr>,
    data_type: DataType,
}

/// The aggregate that collects what a function reads of the sorted keys. `direct` is `None` if it cannot have those arguments.
fn collecting(name: &str, direct: Option<&[Expr]>, mut order_by: Vec<SortKey>, filter: Option<Expr>) -> Aggregate {
    let keys: Vec<Expr> = order_by.iter().map(|key| key.expression.clone()).collect();
    let number = literal(Value::Int8(0), TypeKind::Int8);
    let array_of = |fields: Vec<Expr>| DataType { array: true, ..Expr::Row(fields).data_type() };
    let (function, arguments, data_type) = match (name, direct) {
        ("mode", _) => (AggregateFunction::ModeKey, keys.clone(), array_of(keys)),
        (_, None) => (AggregateFunction::ArrayAgg, vec![Expr::Row(keys.clone())], array_of(keys)),
        ("percentile_cont" | "percentile_disc", Some(fractions)) => {
            let fields = [&keys[..], &[number.clone(), number], fractions].concat();
            (AggregateFunction::PercentileKeys, [&keys[..], fractions].concat(), array_of(fields))
        }
        (_, Some(direct)) => {
            // Only counting different keys needs them in order.
            if name != "dense_rank" {
                order_by.clear();
            }
            let counts = Expr::Row(vec![number; 4]).data_type();
            (AggregateFunction::HypotheticalPosition, [&keys[..], direct].concat(), counts)
        }
    };
    Aggregate { function, arguments, distinct: false, filter, order_by, data_type }
}

impl Binder<'_> {
    /// Whether the direct arguments have their value for the group in each of its rows, so that the aggregate may compute them.
    fn is_same_in_rows(&self, direct: &[Expr], keys: &[SortKey]) -> bool {
        let reads = |test: &dyn Fn(&Expr) -> bool| direct.iter().any(|argument| any(argument, test));
        let is_column = |part: &Expr| matches!(part, Expr::Column { .. });
        let is_call = |part: &Expr| matches!(part, Expr::Column { position, .. } if *position >= AGGREGATE_BASE);
        // What the arguments name decides which query an aggregate belongs to, unless its keys are of this one.
        let is_own = keys.iter().any(|key| any(&key.expression, &is_column));
        let may_move = !is_own && reads(&|part| is_column(part) || matches!(part, Expr::Subplan { .. }));
        // A grouping set makes NULLs of columns that have values in its rows.
        let may_be_nulled = self.select.has_grouping_sets && reads(&is_column);
        let must_stay =
            |argument: &Expr| is_volatile(argument) || needs_coordinator(argument) || has_set_call(argument);
        !(may_move || may_be_nulled || direct.iter().any(must_stay) || reads(&is_call))
    }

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
                keys.push(binder.sort_key_of(key, scope)?);
            }
            apply_byte_order(&mut keys, within_group);
            let direct = &finalizer.insert(binder.finalizer(name, direct, &mut keys, span)?).arguments;
            let filter =
                parts.filter.map(|it| binder.condition(it, "FILTER", Scope { clause: Clause::Filter, ..scope }));
            let direct = binder.is_same_in_rows(direct, &keys).then_some(&direct[..]);
            let mut aggregate = collecting(name, direct, keys, filter.transpose()?);
            if aggregate.function == AggregateFunction::ModeKey {
                let compared = |key| comparable(key, false, binder.context.catalog);
                aggregate.arguments = aggregate.arguments.into_iter().map(compared).collect();
            }
            collate_keys(binder, &mut aggregate.order_by)?;
            Ok(aggregate)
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
        self.context.need_built_in(name, resolved.declared);
        let data_type = derived_type(resolved.result, keys.iter().map(|key| &key.expression))?;
        let mut arguments = Vec::new();
        if is_hypothetical {
            for (value, key) in direct.into_iter().zip(keys) {
                let (pair, _) = self.unify(vec![(key.expression.clone(), span), (value, span)], "WITHIN GROUP")?;
                let Ok(pair) = <[Expr; 2]>::try_from(pair) else { continue };
                let [expression, value] = collated_sides(self, Comparison::Less, pair, span)?;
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
        Ok(Finalizer { function: resolved.function, arguments, data_type })
    }
}
