//! The flow control of an outbox, on a simulated core.

use super::outbox::{Outbox, OutboxReader};
use crate::{
    base::{
        batch::{Batch, Column, ColumnData},
        limits::FRAGMENT_WINDOW_BYTES,
        sqlstate::SqlState,
    },
    env::{
        Env, TaskClass,
        sim::{Disk, Simulation},
    },
    error::Result,
    fragment::scratch::Scratch,
    sql::{
        execute::{memory::Budget, partition::Destination},
        expr::Context,
    },
};
use futures_lite::future::zip;
use std::{rc::Rc, time::Duration};

const BUDGET_BYTES: usize = 8 << 20;
/// Of 8 KiB each, for each of two consumers: three times what the outbox may hold.
const BATCHES: i64 = 200;

/// Runs a test on an outbox for two consumers whose producer is running. Afterwards no memory may be held.
fn with_outbox<F: Future<Output = ()> + 'static>(test: impl FnOnce(Env, Scratch, Rc<Outbox>) -> F + 'static) {
    let simulation = Simulation::new(1);
    let node = simulation.node(Disk::new());
    let env = node.env();
    let task = async move {
        let scratch = Scratch::open(env.clone(), "/scratch".into(), Budget::new(BUDGET_BYTES)).await.unwrap();
        let outbox = Rc::new(Outbox::new(env.clone(), &scratch, 2, &Context::default()));
        let producer = env.spawn(TaskClass::Query, produce(outbox.clone()));
        test(env, scratch.clone(), outbox).await;
        producer.cancel().await;
        assert_eq!(scratch.budget().used(), 0);
    };
    assert!(simulation.block_on(&node.env(), 1_000_000, task).is_some(), "it hangs");
}

async fn produce(outbox: Rc<Outbox>) {
    for number in 0..2 * BATCHES {
        outbox.wait_for_demand().await;
        let batch = Batch::from_columns(vec![Column { data: ColumnData::Int8(vec![number; 1024]), nulls: None }]);
        outbox.push(Destination::Consumer(number as usize % 2), batch).await.unwrap();
    }
    outbox.close(Ok(()));
}

/// The numbers of a consumer's batches, sorted.
async fn read(env: &Env, outbox: &Rc<Outbox>, consumer: usize, pause: Duration) -> Result<Vec<i64>> {
    let (mut reader, mut numbers) = (OutboxReader::claim(outbox.clone(), consumer).unwrap(), Vec::new());
    while let Some(batch) = reader.next().await? {
        numbers.extend(batch.columns[0].value(1023).as_integer());
        env.sleep(pause).await;
    }
    numbers.sort_unstable();
    Ok(numbers)
}

fn sent_to(consumer: i64) -> Vec<i64> {
    (0..BATCHES).map(|number| 2 * number + consumer).collect()
}

#[test]
fn a_slow_consumer_holds_the_producer_back() {
    with_outbox(|env, scratch, outbox| async move {
        env.sleep(Duration::from_secs(10)).await;
        assert!(scratch.budget().used() <= 2 * FRAGMENT_WINDOW_BYTES + (32 << 10));
        let slow = read(&env, &outbox, 1, Duration::from_millis(10));
        let (fast, slow) = zip(read(&env, &outbox, 0, Duration::ZERO), slow).await;
        assert_eq!((fast.unwrap(), slow.unwrap()), (sent_to(0), sent_to(1)));
        assert_eq!(scratch.statistics().written_bytes, 0);
    });
}

#[test]
fn rows_of_a_consumer_that_waits_for_another_are_spilled() {
    with_outbox(|env, scratch, outbox| async move {
        assert_eq!(read(&env, &outbox, 0, Duration::ZERO).await.unwrap(), sent_to(0));
        assert!(scratch.statistics().written_bytes > 0 && scratch.budget().used() <= BUDGET_BYTES / 7);
        assert_eq!(read(&env, &outbox, 1, Duration::ZERO).await.unwrap(), sent_to(1));
    });
}

#[test]
fn rows_of_a_consumer_that_has_left_are_dropped_and_never_read_again() {
    with_outbox(|env, scratch, outbox| async move {
        drop(OutboxReader::claim(outbox.clone(), 1).unwrap());
        assert_eq!(read(&env, &outbox, 0, Duration::ZERO).await.unwrap(), sent_to(0));
        assert_eq!(scratch.statistics().written_bytes, 0);
        assert!((0..3).all(|consumer| OutboxReader::claim(outbox.clone(), consumer).is_none()));
        outbox.wait_for_readers().await;
    });
}

#[test]
fn a_failure_reaches_the_consumers_instead_of_an_end() {
    with_outbox(|env, _, outbox| async move {
        env.sleep(Duration::from_secs(1)).await;
        outbox.close(Err(super::interrupted()));
        let error = read(&env, &outbox, 0, Duration::ZERO).await.unwrap_err();
        assert_eq!(error.state(), SqlState::SERIALIZATION_FAILURE);
    });
}
