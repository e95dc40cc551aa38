//! The equalities in conditions.

use super::{
    key_value::{column_of, is_constant},
    tree::Id,
};
use crate::sql::{
    expr::{Comparison, Expr},
    plan::expressions::{columns_of, is_volatile},
};
use std::collections::{BTreeMap, BTreeSet};

pub fn equal(left: Expr, right: Expr) -> Expr {
    Expr::Compare { operator: Comparison::Equal, left: Box::new(left), right: Box::new(right) }
}

/// The operands of an equality.
pub fn operands(part: &Expr) -> Option<(&Expr, &Expr)> {
    match part {
        Expr::Compare { operator: Comparison::Equal, left, right } => Some((&**left, &**right)),
        _ => None,
    }
}

/// The column and the constant that a predicate says are equal.
pub fn with_constant(part: &Expr) -> Option<(Id, &Expr)> {
    match operands(part)? {
        (Expr::Column { position, .. }, value) | (value, Expr::Column { position, .. }) if is_constant(value) => {
            Some((*position, value))
        }
        _ => None,
    }
}

/// The operands of an equality between one side of a join, which has the columns `side`, and the other side, in this order.
pub fn sides<'e>(part: &'e Expr, side: &BTreeSet<Id>) -> Option<(&'e Expr, &'e Expr)> {
    let (left, right) = operands(part).filter(|_| !is_volatile(part))?;
    let (of_left, of_right) = (columns_of(left), columns_of(right));
    if of_left.is_empty() || of_right.is_empty() {
        None
    } else if of_left.is_subset(side) && of_right.is_disjoint(side) {
        Some((left, right))
    } else {
        (of_right.is_subset(side) && of_left.is_disjoint(side)).then_some((right, left))
    }
}

/// The column of one side that such an equality fixes to one value for each row of the other side.
pub fn key_of(part: &Expr, side: &BTreeSet<Id>) -> Option<Id> {
    column_of(sides(part, side)?.0)
}

/// Sets of columns that are known to be equal.
#[derive(Default)]
pub struct Classes {
    parents: BTreeMap<Id, Id>,
}

impl Classes {
    /// The column that stands for all which are equal to this one.
    pub fn root(&self, mut id: Id) -> Id {
        while let Some(&parent) = self.parents.get(&id) {
            id = parent;
        }
        id
    }

    /// Notes an equality. Says whether it is new, that is not implied by those before.
    pub fn unite(&mut self, (one, other): (Id, Id)) -> bool {
        let (one, other) = (self.root(one), self.root(other));
        if one != other {
            self.parents.insert(one.max(other), one.min(other));
        }
        one != other
    }
}
