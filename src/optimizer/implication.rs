//! Proves that one condition implies another, as the use of a partial index needs. It knows only the forms below, so a failed
//! proof means nothing.

use crate::{
    base::{fiber, types::DataType, value::Value},
    sql::expr::{Comparison, Expr, function::Function},
};

/// Whether `wanted` is true for every row for which `given` is.
pub fn implies(given: &Expr, wanted: &Expr) -> bool {
    fiber::charge(100);
    fiber::recurse(|| match (given, wanted) {
        _ if is_equivalent(given, wanted) => true,
        (_, Expr::And(parts)) => parts.iter().all(|part| implies(given, part)),
        (Expr::Or(parts), _) => parts.iter().all(|part| implies(part, wanted)),
        (Expr::And(parts), _) if parts.iter().any(|part| implies(part, wanted)) => true,
        (_, Expr::Or(parts)) if parts.iter().any(|part| implies(given, part)) => true,
        (_, Expr::IsNull { operand, negated: true }) => is_strict_in(given, operand),
        _ => Restriction::of(given).is_some_and(|given| given.implies(wanted)),
    })
}

/// Whether both are true for the same rows.
pub fn is_equivalent(one: &Expr, other: &Expr) -> bool {
    let ((one, one_is), (other, other_is)) = (truth_test(one), truth_test(other));
    one_is == other_is && one.is_same(other)
}

/// `x`, `x = true` and `x IS TRUE` select the same rows, and so do their opposites. Gives `x` and the value that it must have.
fn truth_test(condition: &Expr) -> (&Expr, bool) {
    match condition {
        Expr::Not(operand) => (operand, false),
        Expr::IsBool { operand, is, negated: false } => (operand, *is),
        Expr::Compare { operator: operator @ (Comparison::Equal | Comparison::NotEqual), left, right } => {
            match &**right {
                Expr::Literal { value: Value::Bool(truth), .. } => (left, *truth == (*operator == Comparison::Equal)),
                _ => (condition, true),
            }
        }
        _ => (condition, true),
    }
}

/// Whether a condition cannot be true if `operand` is NULL.
fn is_strict_in(condition: &Expr, operand: &Expr) -> bool {
    let is_it = |side: &Expr| match side {
        Expr::Cast { operand: inner, .. } if inner.is_same(operand) => true,
        _ => side.is_same(operand),
    };
    match condition {
        Expr::Compare { operator: Comparison::DistinctFrom | Comparison::NotDistinctFrom, .. } => false,
        Expr::Compare { left, right, .. } => is_it(left) || is_it(right),
        Expr::InList { operand, .. } | Expr::InSorted { operand, .. } => is_it(operand),
        Expr::Call { function: Function::Like | Function::Quantified { all: false, .. }, arguments, .. } => {
            arguments.first().is_some_and(is_it)
        }
        _ => is_it(truth_test(condition).0),
    }
}

/// An expression compared with constants that are not NULL. It holds if one of the comparisons does.
struct Restriction<'e> {
    operand: &'e Expr,
    operator: Comparison,
    values: Vec<&'e Value>,
    data_type: DataType,
}

impl<'e> Restriction<'e> {
    fn of(condition: &'e Expr) -> Option<Restriction<'e>> {
        let literal = |expr: &'e Expr| if let Expr::Literal { value, .. } = expr { Some(value) } else { None };
        let (operand, operator, values): (&Expr, _, Vec<&Value>) = match condition {
            Expr::Compare { operator, left, right } => match literal(right) {
                Some(value) => (left, *operator, vec![value]),
                None => (right, operator.mirrored(), vec![literal(left)?]),
            },
            Expr::InList { operand, list, negated: false } => {
                (operand, Comparison::Equal, list.iter().map(literal).collect::<Option<_>>()?)
            }
            Expr::Call { function: Function::Quantified { comparison, all: false }, arguments, .. } => {
                let [operand, Expr::Literal { value: Value::Array(array), .. }] = &arguments[..] else { return None };
                (operand, *comparison, array.values.iter().collect())
            }
            _ => return None,
        };
        let data_type = operand.data_type();
        let is_usable = !values.iter().any(|value| value.is_null()) && data_type.collation().is_none();
        is_usable.then_some(Restriction { operand, operator, values, data_type })
    }

    fn implies(&self, wanted: &Expr) -> bool {
        if let Expr::InList { operand, list, negated: true } = wanted {
            let differs = |item: &Expr| match item {
                Expr::Literal { value, .. } if !value.is_null() => {
                    self.values.iter().all(|own| self.entails(own, Comparison::NotEqual, value))
                }
                _ => false,
            };
            return operand.is_same(self.operand) && list.iter().all(differs);
        }
        let Some(wanted) = Restriction::of(wanted).filter(|wanted| wanted.operand.is_same(self.operand)) else {
            return false;
        };
        self.values.iter().all(|own| wanted.values.iter().any(|value| self.entails(own, wanted.operator, value)))
    }

    /// Whether `x self.operator own` implies `x operator value`.
    fn entails(&self, own: &Value, operator: Comparison, value: &Value) -> bool {
        use Comparison as C;
        fiber::charge(30);
        let order = own.compare_as(value, self.data_type);
        match (self.operator, operator) {
            (C::Equal, C::Equal) | (C::NotEqual, C::NotEqual) => order.is_eq(),
            (C::Equal, C::NotEqual) => order.is_ne(),
            (C::Less, C::Less | C::LessOrEqual | C::NotEqual) | (C::Equal | C::LessOrEqual, C::LessOrEqual) => {
                order.is_le()
            }
            (C::Equal | C::LessOrEqual, C::Less) | (C::LessOrEqual, C::NotEqual) => order.is_lt(),
            (C::Greater, C::Greater | C::GreaterOrEqual | C::NotEqual)
            | (C::Equal | C::GreaterOrEqual, C::GreaterOrEqual) => order.is_ge(),
            (C::Equal | C::GreaterOrEqual, C::Greater) | (C::GreaterOrEqual, C::NotEqual) => order.is_gt(),
            _ => false,
        }
    }
}
