//! When a replication client counts as served.

use distdb::{
    base::time::Timestamp,
    coordinator::for_tests::{Feedback, Status},
};
use std::time::Duration;

#[test]
fn a_client_is_served_while_it_has_everything_and_answers() {
    let at = Duration::from_secs;
    let mut feedback = Feedback::new(Timestamp(1000), Timestamp(1000), None, at(0));
    assert!(!feedback.is_served(at(0)));
    feedback.begin();
    feedback.commit(Timestamp(2000), at(1));
    assert!(!feedback.is_served(at(1)), "the backlog may have more");
    feedback.close(Timestamp(3000), at(1));
    assert!(feedback.is_served(at(59)) && !feedback.is_served(at(60)));
    assert_eq!(feedback.keepalive(at(30)), Some((Timestamp(3000), true)));
    feedback.receive(&Status::default(), at(31));
    assert!(feedback.is_served(at(60)));
    feedback.begin();
    assert!(!feedback.is_served(at(60)));
}
