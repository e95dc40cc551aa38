//! Evaluating ahead of time.

use super::{
    Evaluator, NODE_UNITS, Operand,
    meter::{Meter, outside_bytes},
};
use crate::{
    base::{
        batch::Batch,
        fiber,
        limits::EXPRESSION_DEPTH_MAX,
        types::{DataType, Order, TypeKind},
        value::Value,
    },
    error::Result,
    sql::expr::{
        Context, Expr,
        cast::is_relabel,
        function::{self, Function, Volatility},
    },
};

/// Longest value, in bytes, that takes the place of a call: `repeat('x', 1000000)` is short, and a plan may have many.
const FOLDED_BYTES_MAX: usize = 4 << 10;
/// How much longer a value may be than the text it is read from: an array of short numbers has the most about it.
const READ_GROWTH_MAX: usize = 32;

/// An IN list of more constants than this is sorted once. A shorter one stays a list, from which an index scan can be planned.
const UNSORTED_LIST_MAX: usize = 10_000;

/// The value of an expression that names no column.
pub fn constant(expr: &Expr, context: &Context) -> Result<Value> {
    if let Expr::Literal { value, .. } = expr {
        return Ok(value.clone());
    }
    let batch = Batch { rows: 1, columns: Vec::new() };
    let meter = Meter::new(1);
    Ok(match Evaluator::new(&batch, context, &meter).operand(expr)? {
        Operand::Constant(value) => value,
        Operand::Column(column) => column.value(0),
    })
}

/// How much the value of an expression depends on other things than its input row. Parameters and subqueries are
/// stable: fixed within a run of the statement.
pub fn volatility(expr: &Expr) -> Volatility {
    fiber::charge(NODE_UNITS);
    fiber::recurse(|| expr.children().into_iter().map(volatility).fold(own_volatility(expr), Volatility::max))
}

/// Text forms of times with a zone, and times of the day they are read on, depend on the session. So does the time that
/// `now` is read as, and the text of intervals, floats, bytea and arrays.
fn cast_volatility(from: DataType, to: DataType) -> Volatility {
    let depends = |kind: TypeKind| {
        kind.user_oid().is_some()
            || kind.is_object_name()
            || matches!(
                kind,
                TypeKind::Timestamptz
                    | TypeKind::Timetz
                    | TypeKind::Date
                    | TypeKind::Timestamp
                    | TypeKind::Record
                    | TypeKind::Regclass
                    | TypeKind::Regnamespace
            )
    };
    let read_in_style = from.kind.is_textual() && (matches!(to.kind, TypeKind::Time | TypeKind::Interval) || to.array);
    let written_in_style = to.kind.is_textual()
        && matches!(
            from.kind,
            TypeKind::Interval | TypeKind::Bytea | TypeKind::Float4 | TypeKind::Float8 | TypeKind::Record
        );
    let is_local_time = |kind| matches!(kind, TypeKind::Date | TypeKind::Timestamp | TypeKind::Time);
    if is_local_time(from.kind) && is_local_time(to.kind) {
        return Volatility::Immutable;
    }
    let changes_type = from.kind != to.kind || from.array != to.array;
    if changes_type && (depends(from.kind) || depends(to.kind) || read_in_style || written_in_style) {
        Volatility::Stable
    } else {
        Volatility::Immutable
    }
}

/// Replaces parts that depend on nothing more volatile than `limit` and name no column by their value.
///
/// A part whose evaluation fails is left as it is: the error comes if and when a row needs it. So is one with a long value.
/// With `Immutable` the context does not matter; with `Stable` it must be the one of the run.
pub fn fold(expr: &mut Expr, limit: Volatility, context: &Context) {
    fold_below(expr, limit, context, 0);
}

/// Folds and says whether the expression is (now) a literal.
fn fold_below(expr: &mut Expr, limit: Volatility, context: &Context, depth: usize) -> bool {
    // Evaluation refuses what is deeper.
    if depth >= EXPRESSION_DEPTH_MAX {
        return false;
    }
    fiber::charge(NODE_UNITS);
    let fold_part = |part: &mut Expr| fiber::recurse(|| fold_below(part, limit, context, depth + 1));
    // Not `all`, which would stop at the first part that is no constant.
    let fold_all = |parts: Vec<&mut Expr>| parts.into_iter().map(fold_part).filter(|folded| !folded).count() == 0;
    if let Expr::Let { values, body } = expr {
        if !fold_all(values.iter_mut().collect()) {
            fold_part(body);
            return false;
        }
        body.replace_locals(values);
        *expr = std::mem::replace(&mut **body, Expr::Row(Vec::new()));
        return fold_part(expr);
    }
    let all = fold_all(expr.children_mut());
    match expr {
        Expr::Literal { .. } => return true,
        Expr::Column { .. } | Expr::Local { .. } => return false,
        Expr::And(_) | Expr::Or(_) => fold_junction(expr),
        Expr::Case { .. } | Expr::Coalesce { .. } if !all => fold_choice(expr),
        Expr::Call { function, arguments, data_type }
            if function::is_strict(*function) && !function.returns_set() && arguments.iter().any(is_null) =>
        {
            *expr = Expr::Literal { value: Value::Null, data_type: *data_type };
        }
        // `||` is stable only for operands of other types, and an index needs the pattern as a literal.
        Expr::Call { function: Function::Like, arguments, .. } if arguments.get(1).is_some_and(joins_texts) => {
            fiber::recurse(|| fold_below(&mut arguments[1], Volatility::Stable, context, depth + 1));
        }
        Expr::InList { list, .. } if list.len() > UNSORTED_LIST_MAX => sort_list(expr),
        _ => {}
    }
    let is_deferred =
        matches!(expr, Expr::Call { function, .. } if function.runs_on_coordinator() || function.returns_set());
    if !all || is_deferred || matches!(expr, Expr::Literal { .. }) || own_volatility(expr) > limit {
        return matches!(expr, Expr::Literal { .. });
    }
    // The labels of enums and the fields of composites come from the catalog, which only the context of a run has.
    let needs_catalog = |part: &Expr| part.data_type().kind.is_row() || part.data_type().kind.is_enum();
    let is_call = matches!(expr, Expr::Call { .. } | Expr::Chain { .. });
    if limit == Volatility::Immutable && is_call && expr.children().into_iter().chain([&*expr]).any(needs_catalog) {
        return false;
    }
    match constant(expr, context) {
        Ok(value) if outside_bytes(&value) <= folded_bytes_max(expr) => {
            *expr = Expr::Literal { value, data_type: expr.data_type() };
            true
        }
        _ => false,
    }
}

/// Whether an expression is a text literal, or several that are joined by `||`.
fn joins_texts(expr: &Expr) -> bool {
    let operands = match expr {
        Expr::Literal { value: Value::Text(_), data_type } => return data_type.kind.is_textual(),
        Expr::Call { function: Function::Concatenate, arguments, .. } => arguments,
        Expr::Chain { operands, links } if links.iter().all(|link| link.0 == Function::Concatenate) => operands,
        _ => return false,
    };
    fiber::charge(NODE_UNITS);
    fiber::recurse(|| operands.iter().all(joins_texts))
}

/// How long the value of an expression may be that takes its place.
fn folded_bytes_max(expr: &Expr) -> usize {
    match expr {
        Expr::Call { .. } | Expr::Chain { .. } => FOLDED_BYTES_MAX,
        Expr::Cast { operand, .. } => match &**operand {
            Expr::Literal { value, .. } => FOLDED_BYTES_MAX + READ_GROWTH_MAX * outside_bytes(value),
            _ => FOLDED_BYTES_MAX,
        },
        _ => usize::MAX,
    }
}

fn call_volatility(function: Function, result: DataType) -> Volatility {
    match function {
        // Only their overloads that give `timestamptz` depend on the session.
        Function::Add | Function::Subtract if result.kind != TypeKind::Timestamptz => Volatility::Immutable,
        _ => function::volatility(function),
    }
}

/// The volatility of an expression without that of its parts.
pub fn own_volatility(expr: &Expr) -> Volatility {
    match expr {
        Expr::Call { function, data_type, .. } => call_volatility(*function, *data_type),
        Expr::Chain { links, .. } => links
            .iter()
            .map(|&(function, result)| call_volatility(function, result))
            .fold(Volatility::Immutable, Volatility::max),
        Expr::Parameter { .. } | Expr::Subplan { .. } => Volatility::Stable,
        // It has effects on nothing, but may neither be computed twice nor move to another place of the plan.
        Expr::Correlated { .. } => Volatility::Volatile,
        Expr::Cast { operand, to, explicit: false } if !to.kind.is_row() && is_relabel(operand.data_type(), *to) => {
            Volatility::Immutable
        }
        Expr::Cast { operand, to, .. } => cast_volatility(operand.data_type(), *to),
        _ => Volatility::Immutable,
    }
}

/// Drops neutral operands of AND and OR, and decides by a decisive first one.
fn fold_junction(expr: &mut Expr) {
    let (list, decisive) = match expr {
        Expr::And(list) => (list, false),
        Expr::Or(list) => (list, true),
        _ => return,
    };
    let is = |operand: &Expr, wanted: bool| matches!(operand, Expr::Literal { value: Value::Bool(value), .. } if *value == wanted);
    list.retain(|operand| !is(operand, !decisive));
    // SQL leaves the order of evaluation open: one decisive literal decides.
    let decided = list.iter().any(|operand| is(operand, decisive));
    if decided || list.is_empty() {
        *expr = Expr::Literal { value: Value::Bool(decided == decisive), data_type: DataType::of(TypeKind::Bool) };
    } else if list.len() == 1 {
        *expr = list.remove(0);
    }
}

/// Replaces CASE or COALESCE by the result that its leading literals choose.
fn fold_choice(expr: &mut Expr) {
    let own = expr.data_type();
    let is_passed = |test: &Expr| matches!(test, Expr::Literal { value: Value::Null | Value::Bool(false), .. });
    let chosen = match expr {
        Expr::Case { branches, otherwise, .. } => match branches.iter_mut().find(|(test, _)| !is_passed(test)) {
            Some((Expr::Literal { .. }, result)) => Some(result),
            Some(_) => None,
            None => otherwise.as_deref_mut(),
        },
        // A single operand is a row that is given a type.
        Expr::Coalesce { operands, .. } if operands.len() > 1 => {
            operands.iter_mut().find(|operand| !is_null(operand)).filter(|it| matches!(it, Expr::Literal { .. }))
        }
        _ => None,
    };
    if let Some(chosen) = chosen.filter(|chosen| chosen.data_type() == own && !own.kind.is_row()) {
        *expr = std::mem::replace(chosen, Expr::Row(Vec::new()));
    }
}

fn is_null(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal { value: Value::Null, .. })
}

/// Turns an IN list of literals into [`Expr::InSorted`].
fn sort_list(expr: &mut Expr) {
    let Expr::InList { operand, list, negated } = expr else { return };
    let literal = |member: &Expr| match member {
        Expr::Literal { value, .. } => Some(value.clone()),
        _ => None,
    };
    let Some(mut members) = list.iter().map(literal).collect::<Option<Vec<Value>>>() else { return };
    let order = Order::uncollated(operand.data_type());
    members.sort_unstable_by(|left, right| {
        fiber::charge(super::meter::reading_units(left));
        order.compare_values(left, right)
    });
    let operand = Box::new(std::mem::replace(&mut **operand, Expr::Row(Vec::new())));
    *expr = Expr::InSorted { operand, members: members.into(), negated: *negated };
}
