//! Polls that read every job of a queue, because the others are held or do not match.

use super::{Queue, ask, with_queue, with_spills};

const UPDATE: &str = "UPDATE job SET state = state + 1";
/// A hundred jobs with old versions in an SSTable and in the memtable, and with deleted ones between them.
const SCATTERED: [&str; 7] = [
    "INSERT INTO job SELECT g, g, 0, g FROM generate_series(1, 500) g",
    "DELETE FROM job WHERE id % 5 > 0",
    UPDATE,
    UPDATE,
    "VACUUM job",
    UPDATE,
    UPDATE,
];
const ADJACENT: [&str; 6] = [
    "INSERT INTO job SELECT g, g, 0, g FROM generate_series(5, 500, 5) g",
    UPDATE,
    UPDATE,
    "VACUUM job",
    UPDATE,
    UPDATE,
];
/// The last has no index.
const ORDERS: [&str; 5] = ["id", "id DESC", "due", "due DESC", "rank"];

/// Sends each poll between `before` and `after` twice. The `tag` tells what the polls do.
async fn poll_twice(queue: &mut Queue, (before, after): (&str, &str), filter: &str, tag: &str) {
    for order in ORDERS {
        let next = format!("SELECT id FROM job {filter} ORDER BY {order} LIMIT 1 FOR UPDATE SKIP LOCKED");
        let poll = if tag.starts_with("DELETE") { format!("DELETE FROM job WHERE id = ({next})") } else { next };
        for _ in 0..2 {
            queue.run(before).await;
            let result = queue.run(&poll).await;
            queue.run(after).await;
            assert!(result.ends_with(tag), "{before}; {poll}: {result}");
        }
    }
}

#[test]
fn polls_skip_a_hundred_updated_jobs_that_an_idle_transaction_has_locked() {
    for setup in [&SCATTERED[..], &ADJACENT] {
        with_queue(setup, async |queue| {
            let mut idle = queue.meter.session(0, 0);
            poll_twice(queue, ("BEGIN", "COMMIT"), "WHERE state = 0", "SELECT 0").await;
            ask(&mut idle, "BEGIN ISOLATION LEVEL READ COMMITTED; SELECT id FROM job FOR UPDATE").await.unwrap();
            for (filter, tag) in [("", "SELECT 0"), ("", "DELETE 0"), ("WHERE state > 0", "DELETE 0")] {
                poll_twice(queue, ("BEGIN", "COMMIT"), filter, tag).await;
            }
        });
    }
}

/// It holds all jobs but one, which lies in the middle. The strict levels validate their scans after the lock or at the commit.
#[test]
fn polls_find_the_free_one_of_a_hundred_jobs_that_an_idle_transaction_has_spilled() {
    for setup in [&SCATTERED[..], &ADJACENT] {
        with_spills(setup, async |queue| {
            let (mut idle, spills) = (queue.meter.session(0, 0), queue.spills());
            ask(&mut idle, "BEGIN ISOLATION LEVEL READ COMMITTED").await.unwrap();
            for change in [UPDATE, "UPDATE job SET due = due + 1", "DELETE FROM job"] {
                ask(&mut idle, &format!("{change} WHERE id <> 250")).await.unwrap();
            }
            assert!(queue.spills() > spills, "the control");
            for level in ["READ COMMITTED", "REPEATABLE READ", "SERIALIZABLE"] {
                let block =
                    (&format!("BEGIN ISOLATION LEVEL {level}")[..], &format!("{UPDATE} WHERE id = 250; COMMIT")[..]);
                poll_twice(queue, block, "", "SELECT 1").await;
            }
        });
    }
}

/// Each lock moves the snapshot, and for that repeats all earlier polls of the transaction at two snapshots.
#[test]
fn the_polls_of_one_transaction_move_its_snapshot() {
    const FEW: &str = "UPDATE job SET state = 1 WHERE id % 30 = 0";
    with_queue(&[ADJACENT[0], FEW, "CREATE TABLE other (id INT PRIMARY KEY)"], async |queue| {
        let mut other = queue.meter.session(0, 0);
        queue.run("BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO other VALUES (0)").await;
        for job in 1..=30 {
            ask(&mut other, &format!("INSERT INTO other VALUES ({job})")).await.unwrap();
            let next = format!("SELECT id FROM job WHERE rank = {} LIMIT 1 FOR UPDATE SKIP LOCKED", 5 * job);
            queue.poll(&next, 5 * job).await;
        }
        assert!(queue.run("SELECT id FROM other WHERE id = 8").await.ends_with("SELECT 1"), "it has moved 8 times");
    });
}
