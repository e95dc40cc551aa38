//! The optimizer's proofs of implications, against the values of the conditions.

use distdb::{
    base::{
        batch::{Batch, Column},
        types::{DataType, TypeKind},
        value::Value,
    },
    sql::{
        expr::{Comparison, Context, Expr, predicate},
        optimize::implication::implies,
    },
};

const INT: DataType = DataType::of(TypeKind::Int4);

fn conditions() -> Vec<Expr> {
    use Comparison as C;
    let x = || Box::new(Expr::Column { position: 0, data_type: INT });
    let values = [Value::Null, Value::Int4(1), Value::Int4(3)].map(|value| Expr::Literal { value, data_type: INT });
    let mut all = Vec::new();
    for operator in [C::Equal, C::NotEqual, C::Less, C::LessOrEqual, C::Greater, C::GreaterOrEqual, C::DistinctFrom] {
        for value in &values {
            all.push(Expr::Compare { operator, left: x(), right: Box::new(value.clone()) });
            all.push(Expr::Compare { operator, left: Box::new(value.clone()), right: x() });
        }
    }
    for negated in [false, true] {
        all.push(Expr::IsNull { operand: x(), negated });
        all.extend((0..3).map(|first| Expr::InList { operand: x(), list: values[first..].to_vec(), negated }));
    }
    let pairs: Vec<Vec<Expr>> =
        all.iter().step_by(5).zip(all.iter().rev()).map(|(a, b)| vec![a.clone(), b.clone()]).collect();
    all.extend(pairs.iter().cloned().map(Expr::And).chain(pairs.iter().cloned().map(Expr::Or)));
    all.extend(all.clone().into_iter().step_by(3).map(|it| Expr::Not(Box::new(it))));
    all
}

#[test]
fn what_is_proved_holds_for_every_value() {
    let mut column = Column::new(INT);
    (0..5).map(Value::Int4).chain([Value::Null]).for_each(|value| column.push(value));
    let (batch, all) = (Batch::from_columns(vec![column]), conditions());
    let truths: Vec<Vec<bool>> = all.iter().map(|it| predicate(it, &batch, &Context::default()).unwrap()).collect();
    let (mut proved, mut refuted) = (0, 0);
    for (given, given_truths) in all.iter().zip(&truths) {
        for (wanted, wanted_truths) in all.iter().zip(&truths) {
            let holds = given_truths.iter().zip(wanted_truths).all(|(given, wanted)| !given || *wanted);
            assert!(holds || !implies(given, wanted), "{given:?} does not imply {wanted:?}");
            proved += usize::from(implies(given, wanted));
            refuted += usize::from(!holds);
        }
    }
    assert!(proved > 3 * all.len() && refuted > proved, "{proved} proved, {refuted} do not hold");
}
