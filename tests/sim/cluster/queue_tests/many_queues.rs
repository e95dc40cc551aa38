//! Polls of queues that share a table. Each finds no free job, and so reads its whole queue.

use super::{Queue, STEPS_MAX, Shape, ask, with_meter};
use std::time::Duration;

/// The most steps of a poll, in one round over so many queues.
async fn poll_all(queue: &mut Queue, queues: u32) -> u64 {
    let mut most = 0;
    for number in 0..queues {
        let jobs = format!("SELECT id FROM job WHERE queue = {number} AND state < 0");
        let (result, steps) = queue.run(&format!("{jobs} ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED")).await;
        assert_eq!(result, "SELECT 0");
        most = most.max(steps);
    }
    most
}

/// Polls so many queues beside a transaction that has made each of these changes in turn.
fn expect_few_steps(shape: Shape, queues: u32, changes: &'static [&str]) {
    with_meter(shape, move |meter| async move {
        let table = "CREATE TABLE job (id INT PRIMARY KEY, queue INT, due INT, state INT)";
        meter.setup(&[table, "CREATE INDEX ON job (queue, due)"]).await;
        let [mut idle, mut report] = [0, 1].map(|_| meter.session(0, 0));
        let mut queue = Queue { worker: meter.session(0, 0), meter };
        // This snapshot keeps compaction from removing the dead entries.
        ask(&mut report, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM job").await.unwrap();
        let last = 500 * queues - 1;
        queue.run(&format!("INSERT INTO job SELECT g, g / 500, g, 0 FROM generate_series(0, {last}) g")).await;
        queue.run("DELETE FROM job WHERE id % 5 > 0").await;
        for change in changes {
            ask(&mut idle, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {change}")).await.unwrap();
            // The steps of the automatic ANALYZE must not count as those of a poll.
            queue.meter.scenario.env.sleep(Duration::from_secs(15)).await;
            let first_steps = poll_all(&mut queue, queues).await;
            assert!(first_steps > STEPS_MAX || *change != "SELECT 1", "the control: {first_steps} steps");
            for round in 1..3 {
                let steps = poll_all(&mut queue, queues).await;
                assert!(steps <= STEPS_MAX, "{shape:?}, {change}, round {round}: {steps} steps");
            }
            ask(&mut idle, "ROLLBACK").await.unwrap();
        }
    });
}

#[test]
fn polls_take_few_steps_however_many_queues_share_a_table() {
    for shape in [Shape::Single { cores: 1 }, Shape::Single { cores: 16 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        expect_few_steps(shape, 40, &["SELECT 1", "UPDATE job SET due = due + 1; UPDATE job SET due = due + 1"]);
    }
}

/// The gaps of so many queues exceed the budget of three cores, unless they are packed.
#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn polls_take_few_steps_over_packed_gaps() {
    for shape in [Shape::Single { cores: 1 }, Shape::Cluster { nodes: 3, cores: 1 }] {
        expect_few_steps(shape, 500, &["SELECT 1"]);
    }
}
