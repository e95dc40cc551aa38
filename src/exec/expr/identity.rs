//! Whether two expressions are the same, as GROUP BY and repeated aggregate calls need to know.

use super::{Aggregate, Expr};
use crate::base::{fiber, value::Value};

/// Work of comparing two nodes, in the units of [`fiber::charge`].
const NODE_UNITS: usize = 30;

impl Expr {
    /// Whether both compute the same in the same way. It stops at the first difference.
    pub fn is_same(&self, other: &Expr) -> bool {
        fiber::charge(NODE_UNITS);
        if !same_node(self, other) {
            return false;
        }
        let (ours, theirs) = (self.children(), other.children());
        ours.len() == theirs.len()
            && fiber::recurse(|| ours.iter().zip(theirs).all(|(ours, theirs)| ours.is_same(theirs)))
    }
}

impl Aggregate {
    /// As [`Expr::is_same`].
    pub fn is_same(&self, other: &Aggregate) -> bool {
        fiber::charge(NODE_UNITS);
        (self.function, self.distinct, self.data_type) == (other.function, other.distinct, other.data_type)
            && pairwise(&self.arguments, &other.arguments, Expr::is_same)
            && pairwise(self.filter.as_slice(), other.filter.as_slice(), Expr::is_same)
            && pairwise(&self.order_by, &other.order_by, |a, b| {
                (a.descending, a.nulls_first) == (b.descending, b.nulls_first) && a.expression.is_same(&b.expression)
            })
    }
}

fn pairwise<T>(left: &[T], right: &[T], same: impl Fn(&T, &T) -> bool) -> bool {
    left.len() == right.len() && left.iter().zip(right).all(|(left, right)| same(left, right))
}

/// Equal values may still be written differently: 1.0 and 1.00, or 0 and -0.
pub(super) fn same_value(left: &Value, right: &Value) -> bool {
    left.compare(right).is_eq() && format!("{left:?}") == format!("{right:?}")
}

/// Compares all but the children.
fn same_node(left: &Expr, right: &Expr) -> bool {
    use Expr as E;
    let same = match (left, right) {
        (E::And(_), E::And(_))
        | (E::Or(_), E::Or(_))
        | (E::Not(_), E::Not(_))
        | (E::Row(_), E::Row(_))
        | (E::Let { .. }, E::Let { .. })
        | (E::Case { .. }, E::Case { .. })
        | (E::Coalesce { .. }, E::Coalesce { .. })
        | (E::Array { .. }, E::Array { .. }) => true,
        (E::Column { position: a, .. }, E::Column { position: b, .. })
        | (E::Parameter { number: a, .. }, E::Parameter { number: b, .. })
        | (E::Local { index: a, .. }, E::Local { index: b, .. })
        | (E::Subplan { number: a, .. }, E::Subplan { number: b, .. })
        | (E::Correlated { number: a, .. }, E::Correlated { number: b, .. }) => a == b,
        (E::Literal { value: a, .. }, E::Literal { value: b, .. }) => same_value(a, b),
        (E::IsNull { negated: a, .. }, E::IsNull { negated: b, .. })
        | (E::InList { negated: a, .. }, E::InList { negated: b, .. })
        | (E::Cast { explicit: a, .. }, E::Cast { explicit: b, .. }) => a == b,
        (E::IsBool { is: a, negated: not_a, .. }, E::IsBool { is: b, negated: not_b, .. }) => (a, not_a) == (b, not_b),
        (E::Compare { operator: a, .. }, E::Compare { operator: b, .. })
        | (E::CompareRows { operator: a, .. }, E::CompareRows { operator: b, .. }) => a == b,
        (E::InSorted { members: a, negated: not_a, .. }, E::InSorted { members: b, negated: not_b, .. }) => {
            not_a == not_b && pairwise(a, b, same_value)
        }
        (E::Call { function: a, .. }, E::Call { function: b, .. }) => a == b,
        (E::Chain { links: a, .. }, E::Chain { links: b, .. }) => a == b,
        _ => false,
    };
    same && left.data_type() == right.data_type()
}
