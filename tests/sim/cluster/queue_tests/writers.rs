//! Polls of a transaction that has spilled or loaded, beside another that does.

use super::{ask, insert, with_spills};
use std::time::Duration;

/// The poller does not scan between the writes of the idle transaction. Then it inserts among the dead entries itself.
#[test]
fn a_transaction_keeps_its_gaps_when_it_writes_between_the_writes_of_another() {
    const SETUP: [&str; 2] =
        ["INSERT INTO job SELECT g, g FROM generate_series(2, 12000, 2) g", "DELETE FROM job WHERE id < 12000"];
    with_spills(&SETUP, async |queue| {
        let (mut idle, poll) = (queue.meter.session(0, 0), "SELECT id FROM job ORDER BY due LIMIT 1");
        queue.run(poll).await;
        queue.meter.scenario.env.sleep(Duration::from_millis(10)).await;
        assert!(queue.all_steps() > 6000, "the control: a scan has met the dead entries");
        ask(&mut idle, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", insert("1, 12000, 8"))).await.unwrap();
        let spills = queue.spills();
        queue.run(&format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", insert("20001, 20200"))).await;
        assert!(queue.spills() > spills, "the control");
        ask(&mut idle, &insert("3, 12000, 8")).await.unwrap();
        queue.poll(poll, 12000).await;
        queue.run(&insert("11205, 12000, 8")).await;
        queue.poll(poll, 11205).await;
    });
}
