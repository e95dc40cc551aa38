//! What do partitions cost that nobody uses?
//!
//! `cargo bench --bench idle` keeps 10,000 tablets on one core, waits until their groups sleep and their trees are at rest, and
//! tells what they take of the core and of memory, both without what the same core takes when it keeps none. Each is the only
//! replica of its group: that costs what any sleeping replica does. Under `cargo test --bench idle` it keeps a few.

use distdb::{
    base::{
        ids::{NodeId, ShardId, TabletId},
        time::Timestamp,
    },
    catalog::Catalog,
    env::{Env, glommio},
    replication::raft::{self, ReplicaId},
    rpc,
    shard::{self, Shard},
    sql::{bind::multi_rules::bind_rules, system::SYSTEM_CATALOG},
    storage::{log, lsm},
    tablet::raft as replicas,
    txn::{self, Sequencer},
};
use std::{
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

const TABLETS: u32 = 10_000;
/// What all trees may use.
const MEMORY_BYTES: usize = 1 << 30;
/// Trees look around for so long after they were made.
const RESTLESS: Duration = Duration::from_secs(15);
/// Tablets that are made at the same time.
const AT_ONCE: usize = 64;

fn main() {
    let measured = std::env::args().any(|argument| argument == "--bench");
    let (tablets, time) = if measured { (TABLETS, Duration::from_secs(20)) } else { (3, Duration::from_millis(20)) };
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("idle-{}", std::process::id()));
    let own = folder.clone();
    let (without, with) = glommio::block_on(move |env| measure(env, own, tablets, time));
    std::fs::remove_dir_all(&folder).expect("the folder can go");
    println!(
        "{tablets} idle tablets: {:.2} % of a core, {:.0} MiB; without them {:.2} %, {:.0} MiB",
        with.0 - without.0,
        with.1 - without.1,
        without.0,
        without.1
    );
}

async fn measure(env: Env, folder: PathBuf, tablets: u32, time: Duration) -> ((f64, f64), (f64, f64)) {
    let sequencer = Arc::new(Sequencer::new(1));
    // As on any node that was ever written to: before, trees wait for the first timestamp.
    sequencer.observe(Timestamp::from_millis(1));
    let shard = Shard::open(env.clone(), options(&folder, tablets, sequencer)).await.expect("a shard");
    let without = used(&env, time).await;
    let replicas = shard.tablets().raft().expect("replicas").clone();
    let all: Vec<TabletId> = (0..tablets).map(|number| TabletId(TabletId::FIRST_REPLICATED.0 + number)).collect();
    for some in all.chunks(AT_ONCE) {
        let hosting = some.iter().map(|tablet| {
            let (replicas, tablet) = (replicas.clone(), *tablet);
            env.spawn(distdb::env::TaskClass::Background, async move {
                replicas.host(tablet, &[ReplicaId::first(1)]).await.expect("a replica");
            })
        });
        for one in hosting.collect::<Vec<_>>() {
            one.await;
        }
    }
    while !replicas.all().iter().all(|replica| replica.group.borrow().is_asleep()) {
        env.sleep(Duration::from_millis(100)).await;
    }
    env.sleep(RESTLESS.min(time)).await;
    let with = used(&env, time).await;
    shard.close().await.expect("an end");
    (without, with)
}

fn options(folder: &Path, tablets: u32, sequencer: Arc<Sequencer>) -> shard::Options {
    let mut mailbox = rpc::connect(1);
    let dir = folder.join("tablets");
    shard::Options {
        id: ShardId(0),
        node_name: "test".into(),
        zone: None,
        mailbox: mailbox.remove(0),
        sequencer,
        log: log::Options::new(folder.join("log")),
        lsm: lsm::Options::new(folder.join("lsm"), 64 << 20),
        transactions: txn::Options::default(),
        temporary_folder: folder.join("temporary"),
        statements_bytes_max: 16 << 20,
        system_catalog: &SYSTEM_CATALOG,
        bind_rules,
        replication: Some(replicas::Options {
            node: NodeId(1),
            raft: Arc::new(raft::Options::default()),
            tick: Duration::from_millis(50),
            lsm: lsm::Options::new(dir.clone(), MEMORY_BYTES / tablets as usize),
            dir,
            keep_every: Duration::from_secs(5),
            kept_bytes_max: 256 << 20,
            transfer_bytes_per_second_max: None,
        }),
        catalog: Arc::new(Catalog::bootstrap(1)),
        encode_all: false,
    }
}

/// Per cent of a core that this process uses over a while, and MiB of its memory then.
async fn used(env: &Env, time: Duration) -> (f64, f64) {
    let before = cpu_seconds();
    env.sleep(time).await;
    let cpu = (cpu_seconds() - before) / time.as_secs_f64() * 100.0;
    (cpu, resident_mib())
}

fn cpu_seconds() -> f64 {
    let stat = std::fs::read_to_string("/proc/self/stat").expect("proc");
    // Behind the name, which may hold anything: user and system time are the 14th and 15th of all, in hundredths.
    let times = stat.rsplit(')').next().into_iter().flat_map(|rest| rest.split_whitespace().skip(11).take(2));
    times.map(|ticks| ticks.parse::<f64>().expect("a number")).sum::<f64>() / 100.0
}

fn resident_mib() -> f64 {
    let status = std::fs::read_to_string("/proc/self/status").expect("proc");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("a line");
    line.trim().trim_end_matches(" kB").parse::<f64>().expect("a number") / 1024.0
}
