//! Polls of a short queue step over few dead entries, whatever was deleted before.

use super::{
    cost::{Meter, Shape, with_meter},
    statement_tests::ask,
};
use distdb::coordinator::Session;
use std::time::Duration;

const STEPS_MAX: u64 = 100;
const TABLE: [&str; 3] = [
    "CREATE TABLE job (id INT PRIMARY KEY, due INT, state INT, rank INT)",
    "CREATE INDEX ON job (due)",
    "CREATE INDEX ON job (rank) WHERE state = 0",
];
const ORDERS: [&str; 3] = ["ORDER BY id", "ORDER BY due", "WHERE state = 0 ORDER BY rank"];

struct Queue {
    meter: Meter,
    worker: Session,
}

fn insert(series: &str) -> String {
    format!("INSERT INTO job SELECT g, g, 0, g FROM generate_series({series}) g")
}

impl Queue {
    fn steps(&self) -> u64 {
        self.meter.shards().map(|shard| shard.tablets().tree_statistics().skipped_entries).sum()
    }

    /// The result of a statement, and the entries that it has stepped over.
    async fn run(&mut self, text: &str) -> (String, u64) {
        let before = self.steps();
        let result = ask(&mut self.worker, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"));
        (result, self.steps() - before)
    }

    async fn poll(&mut self, text: &str, expected: u32) {
        let (result, steps) = self.run(text).await;
        assert!(
            result.starts_with(&format!("Int4({expected})\n")) && steps <= STEPS_MAX,
            "{text}: {result}, {steps} steps"
        );
    }

    /// Polls twice in every way, and returns the steps of the first polls.
    async fn poll_both_ends(&mut self, first: u32, last: u32) -> u64 {
        let mut steps = 0;
        for order in ORDERS {
            for (direction, expected) in [("DESC", last), ("ASC", first)] {
                for limit in ["LIMIT 1", "LIMIT 1 FOR UPDATE SKIP LOCKED", "LIMIT 100"] {
                    let text = format!("SELECT id FROM job {order} {direction} {limit}");
                    steps += self.run(&text).await.1;
                    self.poll(&text, expected).await;
                }
            }
        }
        steps
    }

    /// Takes the 60 jobs from 505 on, in three ways.
    async fn work_off(&mut self) {
        for (way, change) in ["DELETE FROM job", "DELETE FROM job", "UPDATE job SET state = 1"].into_iter().enumerate()
        {
            let next = format!("SELECT id FROM job {} LIMIT 1 FOR UPDATE SKIP LOCKED", ORDERS[way]);
            self.run(&next).await;
            for job in 1..=20 {
                self.poll(&format!("{change} WHERE id = ({next}) RETURNING id"), 500 + 100 * way as u32 + 5 * job)
                    .await;
            }
        }
    }
}

fn check_polls(shape: Shape, readers_node: usize) {
    with_meter(shape, move |meter| async move {
        meter.setup(&TABLE).await;
        let [mut idle, mut report] = [0, 1].map(|_| meter.session(readers_node, 0));
        let mut queue = Queue { worker: meter.session(0, 0), meter };
        ask(&mut idle, "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT 1").await.unwrap();
        queue.run(&insert("1, 1200")).await;
        // This snapshot keeps compaction from removing the dead entries.
        ask(&mut report, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM job").await.unwrap();
        queue.run("DELETE FROM job WHERE id <= 500 OR id > 800 OR id % 5 > 0").await;
        // The steps of the automatic ANALYZE must not count as those of a poll.
        queue.meter.scenario.env.sleep(Duration::from_secs(15)).await;
        assert!(queue.poll_both_ends(505, 800).await > 2000, "the control: the first polls meet the dead entries");

        queue.run(&insert("200, 1000, 800")).await;
        queue.poll("SELECT id FROM job ORDER BY id LIMIT 1", 200).await;
        queue.poll("SELECT id FROM job ORDER BY due DESC LIMIT 1", 1000).await;
        queue.run("VACUUM job").await;
        queue.poll_both_ends(200, 1000).await;

        queue.run("DELETE FROM job WHERE id IN (200, 1000)").await;
        queue.run(&format!("BEGIN; {}; ROLLBACK", insert("-600, 100"))).await;
        queue.poll_both_ends(505, 800).await;
        queue.work_off().await;
        assert_eq!(ask(&mut report, "SELECT count(*) FROM job").await.unwrap(), "Int8(1200)\nSELECT 1");
    });
}

#[test]
fn polls_step_over_few_dead_entries_on_one_node() {
    check_polls(Shape::Single { cores: 2 }, 0);
}

#[test]
fn polls_step_over_few_dead_entries_on_three_nodes() {
    check_polls(Shape::Cluster { nodes: 3, cores: 1 }, 2);
}
