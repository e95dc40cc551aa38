//! The position of a SCROLL cursor.

use distdb::{coordinator::for_tests::Position, sql::syntax::utility::Travel};

const NOTHING: [usize; 0] = [];

/// Rows 1 to `count`, read as far as each step needs.
struct Reader {
    position: Position,
    count: usize,
}

impl Reader {
    fn go(&mut self, travel: Travel) -> Vec<usize> {
        let wanted = self.position.known + self.position.rows_missing(travel);
        self.position.has_all |= wanted > self.count;
        self.position.known = wanted.min(self.count);
        let rows = self.position.go(travel).map(|row| row + 1);
        if matches!(travel, Travel::Backward(_)) { rows.rev().collect() } else { rows.collect() }
    }
}

#[test]
fn it_goes_both_ways_and_reads_no_more_than_it_needs() {
    use Travel::{Absolute, Backward, Forward, Relative};
    let mut reader = Reader { position: Position::default(), count: 6 };
    assert_eq!(reader.go(Backward(Some(1))), NOTHING);
    assert_eq!(reader.go(Forward(Some(3))), [1, 2, 3]);
    assert_eq!(reader.position.known, 3);
    assert_eq!(reader.go(Relative(0)), [3]);
    assert_eq!(reader.go(Backward(Some(2))), [2, 1]);
    assert_eq!(reader.go(Backward(Some(2))), NOTHING);
    assert_eq!(reader.go(Relative(0)), NOTHING);
    assert_eq!(reader.go(Forward(Some(1))), [1]);
    assert_eq!(reader.go(Relative(3)), [4]);
    assert_eq!(reader.go(Absolute(2)), [2]);
    assert_eq!(reader.position.known, 4);
    assert_eq!(reader.go(Absolute(-2)), [5]);
    assert_eq!(reader.go(Forward(None)), [6]);
    assert_eq!(reader.go(Forward(Some(1))), NOTHING);
    assert_eq!(reader.go(Backward(Some(1))), [6]);
    assert_eq!(reader.go(Absolute(0)), NOTHING);
    assert_eq!(reader.go(Forward(Some(u32::MAX))), [1, 2, 3, 4, 5, 6]);
    assert_eq!(reader.go(Backward(None)), [6, 5, 4, 3, 2, 1]);
    assert_eq!(reader.go(Absolute(99)), NOTHING);
    assert_eq!(reader.go(Relative(-1)), [6]);
    assert_eq!(reader.go(Absolute(-99)), NOTHING);
    assert_eq!(reader.go(Relative(i32::MIN)), NOTHING);
    assert_eq!(reader.go(Absolute(i32::MIN)), NOTHING);
    assert_eq!(reader.go(Forward(Some(1))), [1]);
}

#[test]
fn an_empty_one_gives_nothing() {
    let mut reader = Reader { position: Position::default(), count: 0 };
    for travel in [Travel::Forward(None), Travel::Backward(None), Travel::Absolute(-1), Travel::Relative(1)] {
        assert_eq!(reader.go(travel), NOTHING);
    }
}
