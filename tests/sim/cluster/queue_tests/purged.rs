//! Polls in autocommit seek past 100,000 jobs that were deleted in key order, and that an old snapshot keeps.

use super::{Adjust, Plan, Queue, Shape, ask, plan, with_meter_of};
use crate::cluster::repair_tests::without_cache;
use futures_lite::future::zip;
use std::{cell::Cell, time::Duration};

const DELETED: i64 = 100_000;
const WAITING: i64 = 100;
/// The most steps of a poll on one core, and so on each of its tablets, from the third poll on.
const STEPS_MAX: u64 = 200;

fn steps_by_core(queue: &Queue) -> Vec<u64> {
    queue.meter.shards().map(|shard| shard.tablets().tree_statistics().skipped_entries).collect()
}

/// Job n has the id n in an ascending queue, and -n in a descending one. Another session adds jobs all the time.
fn check_polls(shape: Shape, adjust: Adjust, order: &'static str) {
    with_meter_of(Plan { adjust, ..plan(1) }, shape, move |meter| async move {
        let (sign, jobs) = (if order == "ASC" { 1 } else { -1 }, DELETED + WAITING);
        let fill = format!("INSERT INTO job SELECT {sign} * g FROM generate_series(1, {jobs}) g");
        meter.setup(&["CREATE TABLE job (id INT PRIMARY KEY)", &fill]).await;
        let ([mut report, mut producer], env) = ([0, 1].map(|_| meter.session(0, 0)), meter.scenario.env.clone());
        let mut queue = Queue { worker: meter.session(0, 0), meter };
        ask(&mut report, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT id FROM job LIMIT 1").await.unwrap();
        let before = queue.steps();
        queue.run(&format!("DELETE FROM job WHERE id BETWEEN -{DELETED} AND {DELETED}")).await;
        queue.run("VACUUM job").await;
        // The steps of the automatic ANALYZE must not count as those of a poll.
        env.sleep(Duration::from_secs(15)).await;

        let (added, is_over) = (Cell::new(0), Cell::new(false));
        let produce = async {
            while !is_over.get() {
                added.update(|added| added + 1);
                ask(&mut producer, &format!("INSERT INTO job VALUES ({})", sign * (jobs + added.get()))).await.unwrap();
                env.sleep(Duration::from_micros(500)).await;
            }
        };
        let consume = async {
            let next = format!("SELECT id FROM job ORDER BY id {order} LIMIT 1 FOR UPDATE SKIP LOCKED");
            for poll in 1..=WAITING {
                let before = steps_by_core(&queue);
                let result = queue.run(&format!("DELETE FROM job WHERE id = ({next}) RETURNING id")).await;
                assert_eq!(result, format!("Int4({})\nDELETE 1", sign * (DELETED + poll)));
                let steps = steps_by_core(&queue).iter().zip(before).map(|(after, before)| after - before).max();
                assert!(poll < 3 || steps <= Some(STEPS_MAX), "{shape:?}, {order}, poll {poll}: {steps:?} steps");
                env.sleep(Duration::from_millis(1)).await;
            }
            is_over.set(true);
        };
        zip(produce, consume).await;
        assert!(added.get() >= 10, "the control: {} jobs were added meanwhile", added.get());
        assert!(queue.steps() - before >= DELETED as u64, "the control: the first scans meet the deleted jobs");
        assert_eq!(ask(&mut report, "SELECT count(*) FROM job").await.unwrap(), format!("Int8({jobs})\nSELECT 1"));
    });
}

#[test]
fn ascending_polls_take_few_steps() {
    check_polls(Shape::Single { cores: 2 }, |_| {}, "ASC");
}

#[test]
fn descending_polls_take_few_steps_on_three_nodes() {
    check_polls(Shape::Cluster { nodes: 3, cores: 1 }, |_| {}, "DESC");
}

#[test]
fn polls_take_few_steps_without_a_block_cache() {
    for order in ["ASC", "DESC"] {
        check_polls(Shape::Single { cores: 2 }, without_cache, order);
    }
}
