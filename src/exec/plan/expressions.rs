//! Looking at and rebuilding bound expressions: types, columns, children.

use crate::{
    base::{
        fiber,
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::expr::{
        Aggregate, Expr,
        function::{self, Volatility},
        functions::{routines::calls_routine, sequences::draws_value, subquery::needed_by},
        volatility,
    },
};
use std::collections::BTreeSet;

/// boolean.
pub const BOOL: DataType = DataType::of(TypeKind::Bool);

/// The type of an expression's result.
pub fn data_type(expr: &Expr) -> DataType {
    expr.data_type()
}

/// Calls `visit` for the expression and everything in it.
pub fn walk(expr: &Expr, visit: &mut dyn FnMut(&Expr)) {
    visit(expr);
    for child in expr.children() {
        descend(|| walk(child, visit));
    }
}

/// One step of a recursion over an expression.
fn descend<T>(step: impl FnOnce() -> T) -> T {
    fiber::charge(30);
    fiber::recurse(step)
}

/// Nodes in an expression.
pub fn size(expr: &Expr) -> usize {
    let mut nodes = 0;
    walk(expr, &mut |_| nodes += 1);
    nodes
}

/// Nodes on the longest path from an expression to a leaf.
pub fn depth(expr: &Expr) -> usize {
    1 + expr.children().into_iter().map(|child| descend(|| depth(child))).max().unwrap_or(0)
}

/// Whether an expression must be evaluated where it stands, once for each row.
pub fn is_volatile(expr: &Expr) -> bool {
    volatility(expr) == Volatility::Volatile
}

/// Whether an expression calls a volatile function. Unlike [`is_volatile`], a correlated subquery does not count.
pub fn calls_volatile(expr: &Expr) -> bool {
    any(expr, &|part| match part {
        Expr::Call { function, .. } => function::volatility(*function) == Volatility::Volatile,
        _ => false,
    })
}

/// Whether an expression cannot be evaluated in a fragment: it has a correlated subquery, or a function that needs the session.
pub fn needs_coordinator(expr: &Expr) -> bool {
    any(expr, &|part| match part {
        Expr::Call { function, .. } => function.runs_on_coordinator(),
        part => matches!(part, Expr::Correlated { .. }),
    })
}

/// Calls of volatile functions of the coordinator, whose effects outlast the statement.
pub fn effects(expr: &Expr) -> usize {
    let mut count = 0;
    walk(expr, &mut |part| {
        if let Expr::Call { function, .. } = part {
            count +=
                usize::from(function.runs_on_coordinator() && function::volatility(*function) == Volatility::Volatile);
        }
    });
    count
}

/// Those of them that change a setting.
pub fn setting_changes(expr: &Expr) -> usize {
    let mut count = 0;
    walk(expr, &mut |part| {
        count += usize::from(matches!(part, Expr::Call { function, .. } if function.changes_settings()))
    });
    count
}

/// How many different sequences, given by constants, some expressions draw values from. Such draws do not affect each other.
pub(crate) fn sequences_drawn(expressions: &[Expr]) -> usize {
    let mut oids: Vec<u32> = Vec::new();
    for mut expr in expressions {
        // A draw that only some rows make would change which value is the session's last.
        while let Expr::Cast { operand, .. } = expr {
            expr = operand;
        }
        if let Expr::Call { function, arguments, .. } = expr
            && let [Expr::Literal { value: Value::Oid(oid), .. }] = arguments.as_slice()
            && draws_value(*function)
            && !oids.contains(oid)
        {
            oids.push(*oid);
        }
    }
    oids.len()
}

/// The least predictable kind of user-defined routine that some expressions call. `set_config` counts as a volatile one, since
/// triggers and policies can tell for which row it was last called.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum RoutineCalls {
    #[default]
    None,
    /// Stable or immutable. It can still write, by calling a volatile one.
    Stable,
    Volatile,
}

impl RoutineCalls {
    /// Of some expressions, without their subqueries.
    pub fn of<'e>(expressions: impl IntoIterator<Item = &'e Expr>) -> RoutineCalls {
        let mut calls = RoutineCalls::None;
        for expr in expressions {
            walk(expr, &mut |part| {
                if let Expr::Call { function, .. } = part
                    && (calls_routine(*function) || function.changes_settings())
                {
                    let is_volatile = function::volatility(*function) == Volatility::Volatile;
                    calls = calls.max(if is_volatile { RoutineCalls::Volatile } else { RoutineCalls::Stable });
                }
            });
        }
        calls
    }
}

/// The subplan whose value an expression is.
pub fn subplan_of(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Subplan { number, .. } | Expr::Correlated { number, .. } => Some(*number),
        _ => needed_by(expr),
    }
}

/// The first slot from which on some expressions read none. A plan with only these expressions may be given values there.
pub fn free_slot<'e>(expressions: impl IntoIterator<Item = &'e Expr>) -> usize {
    let mut free = 0;
    for expr in expressions {
        walk(expr, &mut |part| {
            if let Expr::Subplan { number, .. } = part {
                free = free.max(number + 1);
            }
        });
    }
    free
}

/// Whether `test` holds for the expression or anything in it.
pub fn any(expr: &Expr, test: &dyn Fn(&Expr) -> bool) -> bool {
    test(expr) || expr.children().into_iter().any(|child| descend(|| any(child, test)))
}

/// The columns that an expression reads.
pub fn columns_of(expr: &Expr) -> BTreeSet<usize> {
    let mut columns = BTreeSet::new();
    add_columns(expr, &mut columns);
    columns
}

/// Adds the columns that an expression reads.
pub fn add_columns(expr: &Expr, columns: &mut BTreeSet<usize>) {
    walk(expr, &mut |part| {
        if let Expr::Column { position, .. } = part {
            columns.insert(*position);
        }
    });
}

/// Whether an expression reads no column, so that it has one value for the whole statement (unless it is volatile).
pub fn is_free_of_columns(expr: &Expr) -> bool {
    !any(expr, &|part| matches!(part, Expr::Column { .. }))
}

/// Gives every column the position that `place` tells.
pub fn move_columns(expr: &mut Expr, place: &dyn Fn(usize) -> usize) {
    if let Expr::Column { position, .. } = expr {
        *position = place(*position);
    }
    for child in expr.children_mut() {
        descend(|| move_columns(child, place));
    }
}

/// Puts the expression that stands behind each column in its place.
pub fn substitute(expr: &mut Expr, behind: &[Expr]) {
    if let Expr::Column { position, .. } = expr {
        if let Some(replacement) = behind.get(*position) {
            *expr = replacement.clone();
        }
        return;
    }
    for child in expr.children_mut() {
        descend(|| substitute(child, behind));
    }
}

/// Calls `change` for every part, the innermost first.
pub fn change(expr: &mut Expr, change_one: &mut dyn FnMut(&mut Expr)) {
    for child in expr.children_mut() {
        descend(|| change(child, change_one));
    }
    change_one(expr);
}

/// The expressions of an aggregate call.
pub fn of_aggregate(aggregate: &Aggregate) -> impl Iterator<Item = &Expr> {
    let order = aggregate.order_by.iter().map(|key| &key.expression);
    aggregate.arguments.iter().chain(&aggregate.filter).chain(order)
}

/// The expressions of an aggregate call, to be changed.
pub fn of_aggregate_mut(aggregate: &mut Aggregate) -> impl Iterator<Item = &mut Expr> {
    let order = aggregate.order_by.iter_mut().map(|key| &mut key.expression);
    aggregate.arguments.iter_mut().chain(&mut aggregate.filter).chain(order)
}

/// Whether two expressions are written the same.
pub fn same(left: &Expr, right: &Expr) -> bool {
    left.is_same(right)
}

/// The parts of a condition that must all hold.
pub fn conjuncts(predicate: Expr) -> Vec<Expr> {
    match predicate {
        Expr::And(parts) => parts.into_iter().flat_map(conjuncts).collect(),
        other => vec![other],
    }
}

/// The condition that all parts hold; `None` for no part.
pub fn conjunction(mut parts: Vec<Expr>) -> Option<Expr> {
    match parts.len() {
        0 => None,
        1 => parts.pop(),
        _ => Some(Expr::And(parts)),
    }
}

/// A column of the input.
pub fn column(position: usize, data_type: DataType) -> Expr {
    Expr::Column { position, data_type }
}

/// All columns of an input of these types, in order.
pub fn columns(types: impl IntoIterator<Item = DataType>) -> Vec<Expr> {
    types.into_iter().enumerate().map(|(position, data_type)| column(position, data_type)).collect()
}
