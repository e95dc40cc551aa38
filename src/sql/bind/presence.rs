//! Tells a row of only NULLs from the one that an outer join makes where it has found none. A whole-row reference needs that.
//!
//! Mostly a column tells: one that is NOT NULL, or that the join's condition compares. Otherwise the statement is bound once more, and
//! the side of the join gets a column that is always true. Other statements do without it, since it can hinder the optimizer.

use super::{BindContext, arguments::literal, from::Source, scope::ScopeTable};
use crate::{
    base::{fiber, ids::TableId, types::TypeKind, value::Value},
    sql::{
        expr::Expr,
        optimize::refuses_nulls,
        plan::{
            JoinKind,
            expressions::{BOOL, column, columns, columns_of},
            logical::Logical,
        },
    },
};

/// The condition that the nullable side of an outer join has a row of this table.
pub(super) fn of(context: &BindContext<'_>, table: &ScopeTable) -> Expr {
    let is_required = |(oid, number): (u32, u16)| {
        let stored = context.catalog.table(TableId(oid));
        let column = stored.and_then(|stored| stored.columns.get(usize::from(number).checked_sub(1)?));
        column.is_some_and(|column| column.not_null)
    };
    let required = table.columns.iter().find(|column| table.is_relation && column.origin.is_some_and(is_required));
    let known = required.map(|column| has_value(vec![column.expression.clone()])).or_else(|| table.presence.clone());
    known.unwrap_or_else(|| {
        context.state.marked_tables.borrow_mut().insert(table.name.clone());
        has_value(table.columns.iter().map(|column| column.expression.clone()).collect())
    })
}

/// Within a row, a composite value whose fields are all NULL counts as a value.
fn has_value(mut values: Vec<Expr>) -> Expr {
    let is_plain = matches!(&values[..], [only] if !only.data_type().kind.is_row());
    let operand = Box::new(if is_plain { values.swap_remove(0) } else { Expr::Row(values) });
    Expr::Not(Box::new(Expr::IsNull { operand, negated: false }))
}

/// The nullable side of a join, with the further column if one of its tables has needed it.
pub(super) fn marked(context: &BindContext<'_>, (plan, mut namespace): Source) -> Source {
    let names = context.state.marked_tables.borrow();
    let is_wanted = |table: &ScopeTable| table.presence.is_none() && names.contains(&table.name);
    if !namespace.tables.iter().any(is_wanted) {
        return (plan, namespace);
    }
    let mut values = columns(plan.types());
    for table in namespace.tables.iter_mut().filter(|table| is_wanted(table)) {
        table.presence = Some(column(values.len(), BOOL));
    }
    values.push(literal(Value::Bool(true), TypeKind::Bool));
    (plan.projected(values), namespace)
}

/// Notes the columns that the condition of a left or right join finds not NULL in each row of its nullable side.
pub(super) fn note_compared((plan, mut namespace): Source) -> Source {
    let Logical::Join { left, kind: kind @ (JoinKind::Left | JoinKind::Right), condition, .. } = &plan else {
        return (plan, namespace);
    };
    let (width, is_left) = (left.width(), *kind == JoinKind::Left);
    for part in condition {
        let is_compared = |at: &usize| (*at >= width) == is_left && refuses_nulls(part, &|other| other == *at);
        for at in columns_of(part).into_iter().filter(is_compared) {
            fiber::charge(5 * namespace.columns.len());
            for table in namespace.tables.iter_mut().filter(|table| table.presence.is_none()) {
                let mut values = table.columns.iter().map(|column| &column.expression);
                let value = values.find(|it| matches!(it, Expr::Column { position, .. } if *position == at));
                table.presence = value.map(|value| has_value(vec![value.clone()]));
            }
        }
    }
    (plan, namespace)
}
