//! The library's batched and asynchronous key-value calls.

use distdb::{
    Call, Config, Node,
    node::{ClusterOptions, NodeCluster, ReplicationMode},
};
use futures_lite::future::{block_on, zip};
use tempfile::TempDir;

fn key(number: usize) -> String {
    format!("key {number}")
}

/// Writes through one node and reads through another, with more calls than a core takes at once.
fn check_calls(writer: &Node, reader: &Node) {
    const KEYS: usize = 1500;
    check_locked_key(writer);
    let value = |number: usize| (number < KEYS).then(|| number.to_string().into_bytes());
    let writes: Vec<Call<()>> = (0..KEYS).map(|number| writer.put_async(key(number), number.to_string())).collect();
    // Those that had to wait for room are polled first, and by another thread.
    std::thread::spawn(move || writes.into_iter().rev().try_for_each(block_on)).join().unwrap().unwrap();

    let numbers: Vec<usize> = (0..KEYS + 20).rev().chain([7, 7]).collect();
    let expected: Vec<_> = numbers.iter().copied().map(value).collect();
    for _ in 0..2 {
        assert_eq!(reader.get_many(numbers.iter().copied().map(key)).unwrap(), expected);
    }
    let reads: Vec<_> = numbers.iter().map(|number| reader.get_async(key(*number))).collect();
    assert_eq!(reads.into_iter().map(|read| read.wait().unwrap()).collect::<Vec<_>>(), expected);
    assert!(reader.get_many([""; 0]).unwrap().is_empty());

    let long = vec![b'x'; 200 << 10];
    let batch = writer.batch_async((1..6).map(|number| (key(number), Some(&long))));
    let (deleted, written) = block_on(zip(writer.delete_async(key(0)), batch));
    deleted.and(written).unwrap();
    let values = block_on(reader.get_many_async((0..7).map(key))).unwrap();
    assert!(values[0].is_none() && values[1..6].iter().all(|value| value.as_ref() == Some(&long)));
    assert_eq!(values[6], value(6));

    let too_long = "k".repeat(20_000);
    assert_eq!(reader.get_many([&key(6), &too_long]).unwrap_err().state().as_str(), "54000");
    assert_eq!(writer.put_async(&too_long, "").wait().unwrap_err().state().as_str(), "54000");
}

/// The writes that a core takes together with that of a locked key do not wait for the lock.
fn check_locked_key(node: &Node) {
    let mut holder = node.begin_transaction().unwrap();
    holder.get_for_update(key(50)).unwrap();
    let mut writes: Vec<_> = (0..100).map(|number| node.put_async(key(number), "later")).collect();
    let locked = writes.remove(50);
    writes.into_iter().try_for_each(Call::wait).unwrap();
    holder.put(key(50), "first").unwrap();
    holder.commit().unwrap();
    locked.wait().unwrap();
    assert_eq!(node.get_many((0..100).map(key)).unwrap(), vec![Some(b"later".to_vec()); 100]);
}

#[test]
fn many_calls_are_in_flight_on_one_node() {
    let folder = TempDir::new().unwrap();
    let config = Config { cores: 2, memory_bytes: 128 << 20, ..Config::embedded(folder.path().join("data")) };
    let node = Node::start(config.clone()).unwrap();
    check_calls(&node, &node);

    // Calls outlive their node. Each ends, and those that have succeeded are durable.
    let writes: Vec<_> = (0..3000).map(|number| node.put_async(format!("late {number}"), "")).collect();
    node.stop().unwrap();
    let outcomes: Vec<_> = writes.into_iter().map(Call::wait).collect();
    let node = Node::start(config).unwrap();
    let values = node.get_many((0..3000).map(|number| format!("late {number}"))).unwrap();
    for (outcome, value) in outcomes.into_iter().zip(values) {
        assert!(outcome.is_err() || value.is_some());
    }
    assert_eq!(node.get_many([key(0), key(6)]).unwrap(), [None, Some(b"6".to_vec())]);
}

#[test]
fn many_calls_are_in_flight_in_a_cluster() {
    let options = ClusterOptions { replication: Some(ReplicationMode::Raft), ..ClusterOptions::default() };
    let cluster = NodeCluster::temporary(options).unwrap();
    check_calls(cluster.nodes()[0].node().unwrap(), cluster.nodes()[1].node().unwrap());
}
