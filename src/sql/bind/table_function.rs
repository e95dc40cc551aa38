//! Inlines a set-returning SQL function in FROM, so that the conditions and limits around it reach its tables.
//!
//! The body is bound as the session would bind it for a call, with the caller's privileges. It becomes a WITH query without a name,
//! so a locking clause around it does not reach its rows. A function is called instead if inlining could be noticed, or if its
//! body cannot be bound: that is an error only when the call runs.

use super::{
    Binder, Query,
    folding::is_stored_in_lower_case,
    lookup::Lookup,
    routine::{INLINED_DEPTH_MAX, put_arguments},
    setting_changes::repeated,
    size::count_implied,
};
use crate::{
    base::{
        types::{DataType, DeclaredType, TypeKind},
        value::Value,
    },
    catalog::routine::{Routine, RoutineLanguage, RoutineVolatility},
    error::{Error, Result},
    sql::{
        expr::{Expr, cast::is_assignable, functions::routines::kernel_of},
        parse::{Parsed, Tree, body},
        plan::{
            SubplanRuns,
            coordinated::{SetCall, SetFunction},
            expressions::{RoutineCalls, any, column, is_volatile, needs_coordinator, size},
            logical::Logical,
        },
    },
};
use sqlparser::{ast, tokenizer::Span};

/// An argument is copied for each use of its parameter.
const ARGUMENT_NODES_MAX: usize = 100;

/// The body of a function, with what a call gives it and expects of it.
struct Body<'b> {
    parsed: &'b Parsed,
    query: &'b ast::Query,
    arguments: &'b [Expr],
    columns: &'b [DataType],
}

/// The rows of the body, with a column of each of these types. `None` if the function has to be called.
pub(super) fn inlined(binder: &mut Binder<'_>, call: &SetCall, columns: &[DataType]) -> Result<Option<Logical>> {
    let context = binder.context;
    let Some((Expr::Literal { value: Value::Oid(oid), .. }, arguments)) = call.arguments.split_first() else {
        return Ok(None);
    };
    let is_called = |routine: &Routine| kernel_of(routine).is_ok_and(|it| call.function == SetFunction::Registered(it));
    let Some(routine) = context.catalog.routine(*oid).filter(|it| is_called(it) && may_inline(binder, it, arguments))
    else {
        return Ok(None);
    };
    let Ok(statements) = body::statements(routine) else { return Ok(None) };
    let [parsed] = &statements[..] else { return Ok(None) };
    let Tree::Sql(statement) = parsed.tree() else { return Ok(None) };
    let ast::Statement::Query(query) = &**statement else { return Ok(None) };
    if !matches!(parsed.with_unicode_folding(|name| is_stored_in_lower_case(context, name)), Ok(None)) {
        return Ok(None);
    }
    // What `ctid` stands for is decided for each statement.
    if parsed.source.names_row_identity() {
        return Ok(None);
    }
    let body = Body { parsed, query, arguments, columns };
    context.state.inlined.borrow_mut().push(routine.oid);
    let rows = is_transparent(binder, &body).then(|| repeated(binder, |binder| in_place(binder, &body))).transpose();
    context.state.inlined.borrow_mut().pop();
    rows.map_err(Error::without_position)
}

/// Whether the definition of a function and the arguments of its call allow it.
fn may_inline(binder: &Binder<'_>, routine: &Routine, arguments: &[Expr]) -> bool {
    let (context, around) = (binder.context, binder.context.state.inlined.borrow());
    let is_unchecked = |declared: DeclaredType| !context.catalog.has_domain(declared);
    let is_subquery = |part: &Expr| matches!(part, Expr::Subplan { .. }) && !is_slot(binder, part);
    let may_repeat = |argument: &Expr| {
        size(argument) <= ARGUMENT_NODES_MAX
            && !argument.data_type().kind.is_row()
            && !(is_volatile(argument) || needs_coordinator(argument) || any(argument, &is_subquery))
    };
    routine.language == RoutineLanguage::Sql
        && routine.returns_set
        && routine.volatility != RoutineVolatility::Volatile
        && routine.result.data_type.kind != TypeKind::Void
        && !routine.is_security_definer
        && routine.settings.is_empty()
        && (!routine.is_strict || arguments.is_empty())
        && routine.parameters.iter().map(|parameter| parameter.declared).chain([routine.result]).all(is_unchecked)
        && arguments.iter().all(may_repeat)
        && around.len() < INLINED_DEPTH_MAX
        && !around.contains(&routine.oid)
        // Stored SQL depends on the function, and not on what that reads.
        && !(binder.lookup.only_describes || binder.lookup.follows_columns())
}

/// Whether an expression is a value of a row around the call.
fn is_slot(binder: &Binder<'_>, expr: &Expr) -> bool {
    matches!(expr, Expr::Subplan { number, .. } if binder.subplans[*number].runs == SubplanRuns::Slot)
}

/// Whether the body means the same in the caller's place. A binder of its own finds that out, so a failure leaves nothing behind.
fn is_transparent(caller: &Binder<'_>, body: &Body<'_>) -> bool {
    let (context, source) = (caller.context, &body.parsed.source);
    let mut binder = Binder::with_lookup(context, source, Lookup::of(&source.variables.resolution));
    let bound = context.state.unevaluated(|| context.state.nested(|| bind(&mut binder, body)));
    let Ok(plan) = bound else { return false };
    if binder.volatile_calls > 0 || binder.parameters.len() > body.arguments.len() {
        return false;
    }
    // Subqueries and generators were bound for parameters, which have one value for the whole statement.
    let varies = |part: &Expr| {
        let argument = if let Expr::Parameter { number, .. } = part { body.arguments.get(*number) } else { None };
        argument.is_some_and(|argument| any(argument, &|part| is_slot(caller, part)))
    };
    let reads_row = |plan: &Logical| plan.any_expression(&|expr| any(expr, &varies));
    let generates_from_row = plan.operators().any(|(it, _)| matches!(it, Logical::Generate { .. }) && reads_row(it));
    // A subquery would run before the calling statement, also where a condition keeps the call from running and ends a recursion.
    let is_in_body = !caller.source.variables.list.is_empty();
    let runs_too_early =
        |plan: &Logical| reads_row(plan) || is_in_body && binder.calls_in_plan(plan) != RoutineCalls::None;
    !generates_from_row && !binder.subplans.iter().any(|subplan| runs_too_early(&subplan.plan))
}

/// Binds the body over its parameters, and converts its columns.
fn bind(binder: &mut Binder<'_>, body: &Body<'_>) -> Result<Logical> {
    count_implied(binder.context, body.parsed.text.len() / 4)?;
    binder.parameters = body.arguments.iter().map(|argument| Some(argument.data_type())).collect();
    let Query { plan, fields } = body.parsed.with_stack(|| binder.query(body.query))?;
    // A call converts rows field by field.
    let fits = |(from, to): (DataType, &DataType)| from == *to || !from.kind.is_row() && is_assignable(from, *to);
    let types = plan.types();
    if fields.len() != body.columns.len() || !types.iter().copied().zip(body.columns).all(fits) {
        return Err(Error::internal("the columns of an inlined function do not fit its result"));
    }
    let converted = |(position, (from, to)): (usize, (DataType, &DataType))| {
        // A conversion that changes no value keeps the modifier and the collation, which the result does not have.
        binder.convert(column(position, from), to.without_collation(), false, Span::empty()).map(|value| match value {
            Expr::Column { .. } => column(position, *to),
            value => value,
        })
    };
    let columns = types.into_iter().zip(body.columns).enumerate().map(converted).collect::<Result<_>>()?;
    Ok(plan.projected(columns))
}

/// Binds the body as a part of the statement, but with none of its names.
fn in_place(binder: &mut Binder<'_>, body: &Body<'_>) -> Result<Logical> {
    let (context, source, style, first) = (binder.context, binder.source, binder.style, binder.subplans.len());
    let lookup = Lookup::of(&body.parsed.source.variables.resolution);
    let own_style = lookup.replayed().is_none().then_some(context.style);
    let lookup = std::mem::replace(&mut binder.lookup, lookup);
    let (parameters, around) = (std::mem::take(&mut binder.parameters), std::mem::take(&mut binder.around));
    let visible = binder.with.take_visible();

    let state = std::mem::replace(binder, Binder::new(context, source));
    let mut inner = Binder { context, source: &body.parsed.source, style: own_style, ..state };
    let bound = bind(&mut inner, body);
    *binder = Binder { context, source, style, lookup, parameters, around, ..inner };
    binder.with.set_visible(visible);

    let mut plan = bound?;
    let mut pending: Vec<&mut Logical> =
        binder.subplans[first..].iter_mut().map(|it| &mut it.plan).chain([&mut plan]).collect();
    while let Some(operator) = pending.pop() {
        for expr in operator.expressions_mut() {
            put_arguments(expr, body.arguments);
        }
        pending.extend(operator.inputs_mut());
    }
    let is_correlated = body.arguments.iter().any(|argument| any(argument, &|part| is_slot(binder, part)));
    Ok(binder.unnamed_cte(plan, first, is_correlated))
}
