//! Opens shards on real threads with real files. `distdb-sim` includes this file, so the parent module supplies what is SQL's.

use super::{SYSTEM_CATALOG, bind_rules};
use crate::{
    base::ids::ShardId,
    catalog::Catalog,
    env::{
        Env,
        glommio::{block_on, start_shard},
    },
    rpc::{Mailbox, connect},
    shard::{Options, Shard},
    storage::{log, lsm},
    txn::{self, Sequencer},
};
use std::{path::PathBuf, sync::Arc};

/// A core among others: where it lies, what they share, and how they speak to each other.
#[derive(Clone)]
struct Node {
    dir: PathBuf,
    sequencer: Arc<Sequencer>,
    count: u16,
    encode_all: bool,
}

async fn open(env: &Env, id: u16, mailbox: Mailbox, node: &Node) -> Shard {
    let dir = node.dir.join(format!("shard-{id}"));
    let mut log = log::Options::new(dir.join("log"));
    log.segment_bytes = 1 << 20;
    let options = Options {
        id: ShardId(id),
        node_name: "test".into(),
        zone: None,
        mailbox,
        sequencer: node.sequencer.clone(),
        log,
        lsm: lsm::Options::new(dir.join("lsm"), 8 << 20),
        transactions: txn::Options {
            buffer_bytes_max: 16 << 10,
            load_bytes_min: 8 << 10,
            load_bytes_max: 64 << 10,
            in_doubt_after: std::time::Duration::from_millis(100),
            ..txn::Options::default()
        },
        temporary_folder: dir.join("temporary"),
        statements_bytes_max: 16 << 20,
        replication: None,
        catalog: Arc::new(Catalog::bootstrap(node.count)),
        system_catalog: &SYSTEM_CATALOG,
        bind_rules,
        encode_all: node.encode_all,
    };
    Shard::open(env.clone(), options).await.unwrap()
}

/// The only shard of a node.
pub(crate) async fn open_alone(env: &Env, dir: PathBuf) -> Shard {
    let mailbox = connect(1).pop().unwrap();
    let node = Node { dir, sequencer: Arc::new(Sequencer::new(1)), count: 1, encode_all: false };
    open(env, 0, mailbox, &node).await
}

/// All shards of a node, on the caller's thread.
pub(crate) async fn open_cores(env: &Env, dir: PathBuf, count: u16) -> Vec<Shard> {
    let node = Node { dir, sequencer: Arc::new(Sequencer::new(count)), count, encode_all: false };
    let opening = (0..).zip(connect(count)).map(|(id, mailbox)| Box::pin(open(env, id, mailbox, &node)));
    crate::base::join::join_all(opening.collect()).await
}

/// Runs a test on the only shard of a node.
pub(crate) fn alone<F: Future<Output = ()> + 'static>(dir: PathBuf, test: impl FnOnce(Shard) -> F + Send + 'static) {
    block_on(move |env| async move {
        let shard = open_alone(&env, dir).await;
        test(shard.clone()).await;
        shard.close().await.unwrap();
    });
}

/// Runs a test on the first of several shards, each on a thread of its own: once where they hand each other values, and
/// once, in another folder, where they send bytes.
pub(crate) fn together<F: Future<Output = ()> + 'static>(
    dir: PathBuf,
    count: u16,
    test: impl FnOnce(Shard) -> F + Clone + Send + 'static,
) {
    together_as(dir.join("values"), count, false, test.clone());
    together_as(dir.join("bytes"), count, true, test);
}

/// One of the two.
pub(crate) fn together_as<F: Future<Output = ()> + 'static>(
    dir: PathBuf,
    count: u16,
    encode_all: bool,
    test: impl FnOnce(Shard) -> F + Send + 'static,
) {
    let node = Node { dir, sequencer: Arc::new(Sequencer::new(count)), count, encode_all };
    // The others stay open until the first drops its ends.
    let (mut done, mut waits) = (Vec::new(), Vec::new());
    for _ in 1..count {
        let (sender, receiver) = crate::env::queue::bounded::<()>(1);
        done.push(sender);
        waits.push(receiver);
    }
    let (mut test, mut done) = (Some(test), Some(done));
    let mut threads = Vec::new();
    for (id, mailbox) in connect(count).into_iter().enumerate() {
        let node = node.clone();
        let (test, done) = if id == 0 { (test.take(), done.take()) } else { (None, None) };
        let wait = if id == 0 { None } else { waits.pop() };
        let body = move |env: Env| async move {
            let shard = open(&env, id as u16, mailbox, &node).await;
            if let Some(test) = test {
                test(shard.clone()).await;
                drop(done);
            } else if let Some(mut wait) = wait {
                wait.recv_many(&mut Vec::new()).await;
            }
            shard.close().await.unwrap();
        };
        threads.push(start_shard(None, "test-shard", body).unwrap());
    }
    for thread in threads {
        thread.join().unwrap();
    }
}
