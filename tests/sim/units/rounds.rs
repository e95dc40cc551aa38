//! The rows that a repeated scan has already given.

use distdb::{
    base::{
        batch::Batch,
        types::{DataType, TypeKind},
        value::Value,
    },
    coordinator::for_tests::Given,
};

fn batch(numbers: &[i32]) -> Batch {
    let mut batch = Batch::new([DataType::of(TypeKind::Int4)]);
    numbers.iter().for_each(|&number| batch.push_row([Value::Int4(number)]));
    batch
}

#[test]
fn a_row_is_dropped_as_often_as_it_was_given_whatever_the_order() {
    let mut given = Given::default();
    given.batches.extend([batch(&[1, 2]), batch(&[2, 3])]);
    for _ in 0..2 {
        given.expect_all();
        let new = [batch(&[2, 4, 1]), batch(&[2, 2, 3, 3]), batch(&[1])].map(|rows| given.without_repeated(rows));
        let new: Vec<_> = new.iter().flat_map(|rows| rows.columns[0].values()).map(|it| it.as_integer()).collect();
        assert_eq!(new, [4, 2, 3, 1].map(Some));
    }
}
