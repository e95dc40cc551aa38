//! The memory of the moves that open cursors follow.

use distdb::{
    base::{ids::TableId, sqlstate::SqlState},
    coordinator::for_tests::{MOVE_BYTES, OpenCursors},
    sql::execute::memory::Budget,
};

#[test]
fn a_cursor_whose_moves_do_not_fit_gets_an_error_and_a_later_one_works() {
    let (budget, mut cursors) = (Budget::new(16 * MOVE_BYTES), OpenCursors::default());
    let early = cursors.open(Vec::new(), vec![TableId(1)], 0, true);
    (0..10).for_each(|key| cursors.note_move(1, &[key], None, &budget));
    assert_eq!(budget.used(), 0);
    let late = cursors.open(Vec::new(), vec![TableId(1)], 1, true);
    cursors.note_move(2, &[20], Some(vec![21]), &budget);
    assert_eq!(cursors.present_key(&early, vec![0]).unwrap_err().state(), SqlState::OUT_OF_MEMORY);
    assert_eq!(cursors.present_key(&late, vec![20]).unwrap(), Some(vec![21]));
}
