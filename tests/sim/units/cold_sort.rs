//! The sort that rarely run code shares.

use distdb::coordinator::for_tests::cold_sort;

#[test]
fn it_agrees_with_the_stable_sort_of_slices() {
    for count in 0..50 {
        let mut items = Vec::from_iter((0..count).map(|place| (place * 37 % 11, -place)));
        let mut expected = items.clone();
        expected.sort_by_key(|item| item.0);
        cold_sort::by_key(&mut items, |item| item.0);
        assert_eq!(items, expected);
    }
}
