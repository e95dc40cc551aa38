//! Polls of a queue find its jobs among dead entries and uncommitted versions, and seek past the jobs that were deleted in order.

mod held_jobs;
mod purged;

use super::{
    Adjust, Limits, Plan,
    backup_tests::{finish_export, restore},
    cost::{Meter, Shape, with_meter, with_meter_of},
    history_tests::{set_retention, small_plan},
    job_tests::{settle, split},
    statement_tests::ask,
    tests::{plan, with_machines_of},
};
use distdb::{
    base::system_time::show,
    coordinator::{Export, ExportOptions, PartitionAction, Session, TableName},
};
use std::{cell::Cell, rc::Rc, time::Duration};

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

    fn spills(&self) -> u64 {
        self.meter.shards().map(|shard| shard.status().transactions.spills).sum()
    }

    async fn run(&mut self, text: &str) -> String {
        ask(&mut self.worker, text).await.unwrap_or_else(|error| panic!("{text}: {error:?}"))
    }

    /// The second poll may use what the first has found out.
    async fn poll_twice(&mut self, text: &str, expected: u32) {
        for _ in 0..2 {
            self.poll(text, expected).await;
        }
    }

    async fn poll(&mut self, text: &str, expected: u32) {
        let result = self.run(text).await;
        assert!(result.starts_with(&format!("Int4({expected})\n")), "{text}: {result}");
    }

    /// Polls twice in every way.
    async fn poll_both_ends(&mut self, first: u32, last: u32) {
        for order in ORDERS {
            for (direction, expected) in [("DESC", last), ("ASC", first)] {
                for limit in ["LIMIT 1", "LIMIT 1 FOR UPDATE SKIP LOCKED", "LIMIT 100"] {
                    self.poll_twice(&format!("SELECT id FROM job {order} {direction} {limit}"), expected).await;
                }
            }
        }
    }

    /// Checks the number of jobs by every index and in both directions.
    async fn expect(&mut self, source: &str, jobs: u32) {
        for order in ORDERS {
            for direction in ["ASC", "DESC"] {
                let text = format!("SELECT id FROM {source} {order} {direction} LIMIT 1000");
                assert_eq!(self.run(&text).await.lines().last().unwrap(), format!("SELECT {jobs}"), "{text}");
            }
        }
    }

    /// Takes the 60 jobs from 505 on, in three ways.
    async fn work_off(&mut self) {
        for (way, change) in ["DELETE FROM job", "DELETE FROM job", "UPDATE job SET state = 1"].into_iter().enumerate()
        {
            let next = format!("SELECT id FROM job {} LIMIT 1 FOR UPDATE SKIP LOCKED", ORDERS[way]);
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
        queue.poll_both_ends(505, 800).await;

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
fn polls_find_their_jobs_among_dead_entries_on_one_node() {
    check_polls(Shape::Single { cores: 2 }, 0);
}

#[test]
fn polls_find_their_jobs_among_dead_entries_on_sixteen_cores() {
    check_polls(Shape::Single { cores: 16 }, 0);
}

#[test]
fn polls_find_their_jobs_among_dead_entries_on_three_nodes() {
    check_polls(Shape::Cluster { nodes: 3, cores: 1 }, 2);
}

const SHAPES: [Shape; 3] =
    [Shape::Single { cores: 2 }, Shape::Single { cores: 16 }, Shape::Cluster { nodes: 3, cores: 2 }];

/// Runs a test on every shape, with a snapshot that keeps compaction from removing dead entries.
fn with_queue(setup: &'static [&'static str], test: impl AsyncFn(&mut Queue) + Copy + 'static) {
    with_queue_of(|| plan(1), setup, test);
}

/// The same with transactions that spill all but a few rows, however many cores share them.
fn with_spills(setup: &'static [&'static str], test: impl AsyncFn(&mut Queue) + Copy + 'static) {
    with_queue_of(|| Plan { limits: Limits { buffer_bytes: Some(256), ..Limits::default() }, ..plan(1) }, setup, test);
}

fn with_queue_of(
    plan: impl Fn() -> Plan,
    setup: &'static [&'static str],
    test: impl AsyncFn(&mut Queue) + Copy + 'static,
) {
    for shape in SHAPES {
        with_meter_of(plan(), shape, move |meter| async move {
            meter.setup(&[TABLE[0], TABLE[1]]).await;
            let (mut report, mut queue) = (meter.session(0, 0), Queue { worker: meter.session(0, 0), meter });
            ask(&mut report, "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM job").await.unwrap();
            for text in setup {
                queue.run(text).await;
            }
            // The polls are planned after the automatic ANALYZE.
            queue.meter.scenario.env.sleep(Duration::from_secs(15)).await;
            test(&mut queue).await;
        });
    }
}

#[test]
fn each_poll_takes_the_batch_behind_that_of_the_last() {
    with_queue(&["CREATE INDEX ON job (state, rank)"], async |queue| {
        let batch = "SELECT id FROM job WHERE state = 0 ORDER BY rank LIMIT 100 FOR UPDATE SKIP LOCKED";
        for first in (0..1000).step_by(100) {
            queue.run(&insert(&format!("{first}, {first} + 99"))).await;
            assert_eq!(queue.run(&format!("DELETE FROM job WHERE id IN ({batch})")).await, "DELETE 100");
        }
    });
}

/// The purge is so large that it spills, and its tombstones stay undecided for a while.
#[test]
fn a_poll_finds_the_job_behind_a_purge_that_followed_the_last_one() {
    with_queue(&["INSERT INTO job SELECT g, g FROM generate_series(1, 3000) g"], async |queue| {
        let poll = "SELECT id FROM job ORDER BY due LIMIT 10";
        queue.poll(poll, 1).await;
        for text in ["BEGIN; DELETE FROM job WHERE id < 3000", "COMMIT"] {
            queue.run(text).await;
        }
        queue.poll(poll, 3000).await;
    });
}

/// The idle transaction has spilled a job between any two deleted ones.
#[test]
fn polls_find_the_inserts_of_an_idle_transaction_once_it_commits() {
    const SETUP: [&str; 2] =
        ["INSERT INTO job SELECT g, g FROM generate_series(2, 6000, 2) g", "DELETE FROM job WHERE id <> 3000"];
    with_spills(&SETUP, async |queue| {
        let mut idle = queue.meter.session(0, 0);
        let polls = ["id", "due DESC"].map(|order| format!("SELECT id FROM job ORDER BY {order} LIMIT 1"));
        for (end, firsts) in [("ROLLBACK", [3000, 3000]), ("COMMIT", [1, 5999])] {
            let spills = queue.spills();
            ask(&mut idle, &format!("BEGIN ISOLATION LEVEL READ COMMITTED; {}", insert("1, 6000, 2"))).await.unwrap();
            assert!(queue.spills() > spills, "the control");
            for (poll, own) in polls.iter().zip([1, 5999]) {
                queue.poll_twice(poll, 3000).await;
                queue.poll(&format!("{poll} FOR UPDATE SKIP LOCKED"), 3000).await;
                assert_eq!(ask(&mut idle, poll).await.unwrap(), format!("Int4({own})\nSELECT 1"));
                queue.poll(poll, 3000).await;
            }
            ask(&mut idle, end).await.unwrap();
            for (poll, first) in polls.iter().zip(firsts) {
                queue.poll(poll, first).await;
            }
        }
    });
}

#[test]
fn polls_follow_the_purge_of_their_own_transaction_and_its_rollbacks() {
    with_spills(&["INSERT INTO job SELECT g, g FROM generate_series(1, 3000) g"], async |queue| {
        let (poll, mut other) = ("SELECT id FROM job ORDER BY due LIMIT 1", queue.meter.session(0, 0));
        let spills = queue.spills();
        queue.run("BEGIN; DELETE FROM job WHERE id < 1000; SAVEPOINT s; DELETE FROM job WHERE id < 3000").await;
        assert!(queue.spills() > spills, "the control");
        queue.poll_twice(poll, 3000).await;
        assert_eq!(ask(&mut other, poll).await.unwrap(), "Int4(1)\nSELECT 1");
        queue.poll(poll, 3000).await;
        queue.run(&format!("ROLLBACK TO s; {poll}")).await;
        queue.poll(poll, 1000).await;
        queue.run("ROLLBACK").await;
        queue.poll(poll, 1).await;
    });
}

/// The rows stay live in the tree, because the transaction never spills. Another session adds jobs all the time.
#[test]
fn polls_follow_the_deletes_in_their_own_buffer() {
    let adjust: Adjust = |options| options.transactions.buffer_bytes_max = 1 << 20;
    with_queue_of(
        || Plan { adjust, ..plan(1) },
        &["INSERT INTO job SELECT g, g FROM generate_series(1, 700) g"],
        async |queue| {
            let (spills, mut other) = (queue.spills(), queue.meter.session(0, 0));
            for level in ["READ COMMITTED", "REPEATABLE READ"] {
                queue
                    .run(&format!("BEGIN ISOLATION LEVEL {level}; DELETE FROM job WHERE id <= 500; SAVEPOINT s"))
                    .await;
                let next = "SELECT id FROM job ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED";
                queue.poll(next, 501).await;
                for job in 501..=620 {
                    ask(&mut other, "INSERT INTO job SELECT max(id) + 1, max(id) + 1 FROM job").await.unwrap();
                    let poll = format!("DELETE FROM job WHERE id = ({next}) RETURNING id");
                    queue.poll(&poll, job).await;
                }
                queue.run("INSERT INTO job VALUES (77, 77)").await;
                queue.poll(next, 77).await;
                queue.run("ROLLBACK TO s").await;
                queue.poll(next, 501).await;
                queue.run("ROLLBACK").await;
            }
            assert_eq!(queue.spills(), spills);
        },
    );
}

/// Another transaction has spilled a job at the head of the queue.
#[test]
fn a_poll_passes_a_purge_behind_a_job_that_a_savepoint_took_back() {
    with_queue(&["INSERT INTO job SELECT g, g FROM generate_series(1, 6000) g"], async |queue| {
        let (poll, mut other) = ("SELECT id FROM job ORDER BY due LIMIT 10", queue.meter.session(0, 0));
        queue.poll(poll, 1).await;
        let spill = "BEGIN; SAVEPOINT s; INSERT INTO job VALUES (0, 0); DELETE FROM job WHERE id > 2000";
        ask(&mut other, spill).await.unwrap();
        queue.run("DELETE FROM job WHERE id < 1000").await;
        ask(&mut other, "ROLLBACK TO s; COMMIT").await.unwrap();
        queue.poll(poll, 1000).await;
    });
}

#[test]
fn polls_of_timers_pass_the_cancelled_ones() {
    let setup = &["INSERT INTO job SELECT g, g FROM generate_series(1, 2000) g", "DELETE FROM job WHERE id % 200 > 0"];
    with_queue(setup, async |queue| {
        let poll = |now: u32| {
            let next = format!("SELECT id FROM job WHERE due <= {now} ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED");
            format!("DELETE FROM job WHERE id = ({next}) RETURNING id")
        };
        for now in (200..=2000).step_by(200) {
            queue.poll(&poll(now), now).await;
        }
    });
}

/// These polls read the whole queue.
#[test]
fn polls_choose_among_scattered_jobs_that_were_updated_or_are_locked() {
    let setup = &[
        "INSERT INTO job SELECT g, g, 0, g FROM generate_series(1, 1800) g",
        "DELETE FROM job WHERE id % 20 > 0",
        "UPDATE job SET rank = rank + 1",
    ];
    with_queue(setup, async |queue| {
        let mut other = queue.meter.session(0, 0);
        ask(&mut other, "BEGIN; SELECT id FROM job ORDER BY id LIMIT 12 FOR UPDATE").await.unwrap();
        let poll = |order: &str| {
            format!(
                "DELETE FROM job WHERE id = (SELECT id FROM job {order} LIMIT 1 FOR UPDATE SKIP LOCKED) RETURNING id"
            )
        };
        let idle = poll("WHERE state = 1 ORDER BY id");
        for _ in 0..2 {
            assert_eq!(queue.run(&idle).await, "DELETE 0");
        }
        for (job, order) in (13..30).zip(["ORDER BY id", "ORDER BY rank"].into_iter().cycle()) {
            queue.poll(&poll(order), 20 * job).await;
        }
        queue.run(&insert("10, 1800, 20")).await;
        assert_eq!(queue.run(&idle).await, "DELETE 0");
        queue.poll(&poll("ORDER BY id"), 10).await;
    });
}

/// Others insert and delete jobs among the deleted ones and behind them, and poll too.
#[test]
fn polls_in_a_long_transaction_do_not_find_the_jobs_of_others() {
    const SETUP: [&str; 2] = [
        "INSERT INTO job SELECT g, g, 0, g FROM generate_series(10, 10000, 10) g",
        "DELETE FROM job WHERE id % 1000 > 0",
    ];
    with_queue(&SETUP, async |queue| {
        let mut other = queue.meter.session(0, 0);
        let polls = ["id", "id DESC", "due", "due DESC"].into_iter().flat_map(|order| {
            [("", "LIMIT 20", "SELECT 10"), ("WHERE state = 1", "LIMIT 1 FOR UPDATE SKIP LOCKED", "SELECT 0")]
                .map(|(filter, limit, tag)| (format!("SELECT id FROM job {filter} ORDER BY {order} {limit}"), tag))
        });
        let polls = Vec::from_iter(polls);
        for (level, first) in [("REPEATABLE READ", 1), ("SERIALIZABLE", 5)] {
            queue.run(&format!("BEGIN ISOLATION LEVEL {level}")).await;
            for round in first..first + 4 {
                for (poll, tag) in &polls {
                    assert!(queue.run(poll).await.ends_with(tag), "{poll}, round {round}");
                }
                for text in [&insert(&format!("{round}, 12000, 30")), "DELETE FROM job WHERE id % 10 > 0", &polls[0].0]
                {
                    ask(&mut other, text).await.unwrap();
                }
            }
            queue.run("COMMIT").await;
        }
    });
}

/// Each poll reads one job further than the one before.
#[test]
fn polls_take_jobs_that_are_far_apart_in_their_order() {
    const SETUP: [&str; 2] =
        ["INSERT INTO job SELECT g, g, 0, g FROM generate_series(1, 5000) g", "DELETE FROM job WHERE id % 100 > 0"];
    with_queue(&SETUP, async |queue| {
        let next = "SELECT id FROM job WHERE due <= 10000 ORDER BY due LIMIT 1 FOR UPDATE SKIP LOCKED";
        queue.poll_twice("SELECT id FROM job ORDER BY due DESC LIMIT 1", 5000).await;
        queue.poll_twice("SELECT id FROM job ORDER BY rank LIMIT 1", 100).await;
        for job in 1..=50 {
            queue.poll(&format!("DELETE FROM job WHERE id = ({next}) RETURNING id"), 100 * job).await;
        }
    });
}

/// The poller does not scan between the writes of the idle transaction. Then it inserts among the dead entries itself.
#[test]
fn a_transaction_finds_only_its_own_jobs_when_it_writes_between_the_writes_of_another() {
    const SETUP: [&str; 2] =
        ["INSERT INTO job SELECT g, g FROM generate_series(2, 12000, 2) g", "DELETE FROM job WHERE id < 12000"];
    with_spills(&SETUP, async |queue| {
        let (mut idle, poll) = (queue.meter.session(0, 0), "SELECT id FROM job ORDER BY due LIMIT 1");
        queue.poll(poll, 12000).await;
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

/// Each has deleted the jobs that it had inserted, and both lie between those of the other.
#[test]
fn transactions_that_have_spilled_poll_in_turns() {
    with_spills(&["INSERT INTO job VALUES (9000, 9000)"], async |queue| {
        let poll = "SELECT id FROM job ORDER BY due LIMIT 1";
        let mut sessions = [0, 1, 2].map(|_| queue.meter.session(0, 0));
        for (first, session) in (1..3).zip(&mut sessions) {
            ask(session, &format!("BEGIN; {}", insert(&format!("{first}, 6000, 2")))).await.unwrap();
        }
        for session in &mut sessions[..2] {
            ask(session, "DELETE FROM job WHERE id < 9000").await.unwrap();
        }
        for _ in 0..2 {
            for session in &mut sessions {
                assert_eq!(ask(session, poll).await.unwrap(), "Int4(9000)\nSELECT 1");
            }
        }
    });
}

#[test]
fn cursors_history_backups_and_moves_find_the_rows_that_polls_skip() {
    for (shape, node) in [(Shape::Single { cores: 2 }, 0), (Shape::Cluster { nodes: 3, cores: 1 }, 2)] {
        let made = Rc::new(Cell::new(None));
        let slot = made.clone();
        with_meter_of(small_plan(1, 3), shape, move |meter| async move {
            set_retention(&meter.scenario, 3600).await;
            meter
                .setup(&[&format!("{} PARTITION BY RANGE (id)", TABLE[0]), TABLE[1], TABLE[2], &insert("1, 400")])
                .await;
            let (door, mut reader) = (meter.door(0, 0), meter.session(node, 0));
            let past = format!("job AS OF SYSTEM TIME '{}'", show(door.env.wall_micros()));
            let declare = "BEGIN; DECLARE up CURSOR FOR SELECT id FROM job ORDER BY id; FETCH up;
                DECLARE down CURSOR FOR SELECT id FROM job ORDER BY due DESC";
            ask(&mut reader, declare).await.unwrap();
            meter.settle().await;
            let mut queue = Queue { worker: meter.session(0, 0), meter };
            let begun = Export::begin_with(door.coordinator.shard(), ExportOptions::default()).await.unwrap();
            let before = queue.steps();
            queue.run("DELETE FROM job WHERE id NOT BETWEEN 196 AND 205").await;
            queue.poll_both_ends(196, 205).await;
            assert!(queue.steps() - before > 400, "the control: the first polls meet the dead entries");
            slot.set(Some(finish_export(&door.env, begun).await.unwrap()));
            queue.expect(&past, 400).await;
            assert_eq!(ask(&mut reader, "MOVE ALL IN up").await.unwrap(), "MOVE 399");

            // The upper half leaves, gains rows, and returns to a tree that has a dead range in their place.
            split(&queue.meter.scenario, "job", 200).await;
            settle(&queue.meter.scenario).await;
            queue.expect("job", 10).await;
            queue.run(&insert("100, 300, 200")).await;
            let merge = PartitionAction::Merge { pids: [0, 1] };
            door.coordinator.partitions().run(&TableName::table("job"), merge, false).await.unwrap();
            queue.expect("job", 12).await;
            settle(&queue.meter.scenario).await;
            queue.expect("job", 12).await;
            queue.poll_both_ends(100, 300).await;
            queue.expect(&past, 400).await;
            assert_eq!(ask(&mut reader, "MOVE ALL IN down").await.unwrap(), "MOVE 400");
        });
        with_machines_of(small_plan(1, 1), move |scenario| async move {
            scenario.machines.start(&scenario.machines.all[0]).unwrap();
            restore(scenario.client(100), made.take().unwrap()).await;
            let meter = Meter { scenario };
            Queue { worker: meter.session(0, 0), meter }.expect("job", 400).await;
        });
    }
}
