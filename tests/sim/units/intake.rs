//! When a round of a change stream ends early.

use distdb::{base::time::Timestamp, coordinator::for_tests::Intake};

fn end_of(commits: &[(u64, u64)], available_mib: u64) -> Option<u64> {
    let mut intake = Intake::new(Timestamp(100), Timestamp(200));
    commits.iter().for_each(|(at, mib)| intake.add(Timestamp(*at), mib << 20));
    intake.earlier_end(available_mib << 20).map(|end| end.0)
}

#[test]
fn a_large_round_is_halved_or_cut_at_its_largest_commit() {
    assert_eq!(end_of(&[(180, 2), (160, 2)], 8), None);
    assert_eq!(end_of(&[(180, 2), (160, 2)], 7), Some(140));
    assert_eq!(end_of(&[(102, 2), (101, 2)], 0), Some(101));
    assert_eq!(end_of(&[(110, 1), (150, 9), (190, 1)], 0), Some(149));
    assert_eq!(end_of(&[(190, 1), (150, 9)], 0), Some(150));
    assert_eq!(end_of(&[(200, 9), (200, 9)], 0), None);
}
