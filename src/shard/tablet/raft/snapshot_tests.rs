//! Leaders that keep nearly nothing of the log in memory: whoever was away for a moment needs a snapshot, while nodes crash,
//! links break and disks are full. Transactions that have promised to commit wait for their decision meanwhile.

use super::{
    part::{self, Part},
    tests::{Cluster, GONE_AFTER, NODES, Network, TABLET, Told, leaders, missing, user_key},
};
use crate::{
    base::{
        ids::{NodeId, TransactionId},
        time::Timestamp,
        write::{Write, WriteKind},
    },
    env::{
        Env, TaskClass,
        sim::{Faults, Random},
    },
    storage::lsm::manifest::edit::Edit,
    txn::{Decision, Failure, ReadView, Transactions},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    time::Duration,
};

const SEEDS: u64 = 4;
const LOG_BYTES_MAX: usize = 2 << 10;

/// Longer than it takes replicas to settle by themselves what was promised and not decided.
const SETTLED: Duration = Duration::from_secs(6);

/// Writes a few statements' worth, takes one of them back, and promises to commit; now and then nobody decides but the replicas.
async fn promise(env: &Env, transactions: &Transactions, name: &str, random: &mut Random) -> Result<(), Failure> {
    let id = TransactionId(transactions.draw().0);
    let snapshot = transactions.begin_snapshot();
    for (statement, row) in (1..).zip(["one", "undone", "two"]) {
        let writer = transactions.begin(id, statement, snapshot.timestamp(), Some(Duration::from_millis(5)))?;
        let value = vec![statement as u8; random.below(4000) as usize];
        let write = Write { key: user_key(&format!("{name}-{row}")), kind: WriteKind::Insert(value) };
        transactions.write(&writer, vec![write], &[]).await?;
        if row == "undone" {
            transactions.rollback(id, statement..=statement, false);
        }
    }
    let at = transactions.prepare(id, vec![TABLET]).await?;
    if random.below(8) > 0 {
        // It is committed already, whatever becomes of this.
        let _ = env.timeout(GONE_AFTER / 2, transactions.decide(id, Decision::Commit(at), true)).await;
    }
    Ok(())
}

async fn promiser(env: Env, network: Network, told: Rc<RefCell<Told>>, stop: Rc<Cell<bool>>, seed: u64) {
    let mut random = Random::new(seed, 950);
    let mut serial = 0;
    while !stop.get() {
        env.sleep(Duration::from_millis(50 + random.below(200))).await;
        let Some((_, replicas)) = leaders(&network).pop() else { continue };
        let Ok(transactions) = replicas.transactions(TABLET) else { continue };
        serial += 1;
        let name = format!("promise-{serial}");
        if let Some(Ok(())) = env.timeout(GONE_AFTER, promise(&env, &transactions, &name, &mut random)).await {
            let mut told = told.borrow_mut();
            told.acknowledged.insert(format!("{name}-one"), serial);
            told.acknowledged.insert(format!("{name}-two"), serial);
        }
    }
}

fn start_promiser(cluster: &Cluster, env: Env, seed: u64) {
    let (network, told, stop) = (cluster.network.clone(), cluster.told.clone(), cluster.stop.clone());
    env.spawn(TaskClass::Query, promiser(env.clone(), network, told, stop, seed)).detach();
}

/// Rows that were taken back and are there all the same.
async fn undone(env: Env, network: Network, names: Vec<String>) -> Vec<String> {
    loop {
        let Some((_, replicas)) = leaders(&network).pop() else {
            env.sleep(Duration::from_millis(20)).await;
            continue;
        };
        let Ok(transactions) = replicas.transactions(TABLET) else { continue };
        let view = ReadView::at(transactions.sequencer().last());
        let mut found = Vec::new();
        for name in names {
            if let Ok(Some(_)) = transactions.get(&view, &user_key(&name)).await {
                found.push(name);
            }
        }
        return found;
    }
}

/// A node is away for a while, in one way or another; then it needs a snapshot, and something happens to one of its ends.
fn disturb(cluster: &mut Cluster, random: &mut Random) {
    let victim = NodeId(1 + random.below(NODES.into()) as u32);
    let away = Duration::from_millis(300 + random.below(300));
    match random.below(3) {
        0 => {
            let disk = cluster.crash(victim);
            cluster.pass(away);
            cluster.boot(victim, disk);
        }
        1 => {
            let others = (1..=NODES).map(NodeId).filter(|other| *other != victim);
            let pairs: Vec<_> = others.flat_map(|other| [(victim, other), (other, victim)]).collect();
            cluster.network.0.cut.borrow_mut().extend(pairs);
            cluster.pass(away);
            cluster.network.0.cut.borrow_mut().clear();
        }
        _ => {
            cluster.nodes[&victim].0.disk().set_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
            cluster.pass(away);
            cluster.nodes[&victim].0.disk().set_faults(Faults::default());
            let disk = cluster.crash(victim);
            cluster.boot(victim, disk);
        }
    }
    cluster.pass(Duration::from_millis(random.below(120)));
    let other = NodeId(1 + random.below(NODES.into()) as u32);
    match random.below(4) {
        0 | 1 => {
            let disk = cluster.crash(other);
            cluster.boot(other, disk);
        }
        2 => cluster.network.0.cut.borrow_mut().push((other, victim)),
        _ => {}
    }
    cluster.pass(Duration::from_millis(random.below(400)));
    cluster.network.0.cut.borrow_mut().clear();
}

/// What is wrong in the end, and how many snapshots there were.
fn one_seed(seed: u64, meddler: Option<fn(bytes::Bytes) -> bytes::Bytes>) -> (Vec<String>, u64, usize) {
    let mut cluster = Cluster::new(seed, 256 << 10, LOG_BYTES_MAX);
    cluster.network.0.meddler.set(meddler);
    let mut random = Random::new(seed, 650);
    let outside = cluster.start_clients();
    start_promiser(&cluster, outside.env(), seed);
    cluster.pass(Duration::from_millis(300));
    for _ in 0..4 {
        disturb(&mut cluster, &mut random);
    }
    cluster.stop.set(true);
    cluster.pass(SETTLED);
    let mut wrong = cluster.lost(&outside);
    // Each two of them have everything, also those that had it by a snapshot.
    for away in (1..=NODES).map(NodeId) {
        let disk = cluster.crash(away);
        let expected = cluster.told.borrow().acknowledged.clone();
        let names = expected.keys().filter_map(|name| name.strip_suffix("-one")).map(|name| format!("{name}-undone"));
        let names = names.collect();
        wrong.extend(cluster.run(missing(outside.env(), cluster.network.clone(), expected)));
        wrong.extend(cluster.run(undone(outside.env(), cluster.network.clone(), names)));
        cluster.boot(away, disk);
        cluster.pass(Duration::from_secs(2));
    }
    wrong.append(&mut cluster.told.borrow_mut().violations);
    (wrong, cluster.network.0.snapshots.get(), cluster.told.borrow().acknowledged.len())
}

#[test]
fn who_missed_more_than_the_log_has_gets_everything() {
    let only = std::env::var("REPLICA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = only.map_or(0..SEEDS, |seed: u64| seed..seed + 1);
    let (mut with_snapshots, mut rows, count) = (0, 0, seeds.end - seeds.start);
    for seed in seeds {
        let (wrong, snapshots, acknowledged) = one_seed(seed, None);
        assert!(wrong.is_empty(), "seed {seed}, after {snapshots} snapshots: {wrong:?} of {acknowledged}");
        with_snapshots += u64::from(snapshots > 0);
        rows += acknowledged;
    }
    assert!(with_snapshots * 4 >= count * 3, "{with_snapshots} of {count} seeds had snapshots, with {rows} rows");
}

/// Who is elected may need the very replica for a majority that it has to help first: nothing of its own is committed then, and
/// what others promised before it is still open.
#[test]
fn who_is_elected_helps_others_before_it_serves() {
    for seed in 0..SEEDS {
        let mut cluster = Cluster::new(seed, 256 << 10, LOG_BYTES_MAX);
        let outside = cluster.start_clients();
        start_promiser(&cluster, outside.env(), seed);
        cluster.pass(Duration::from_millis(300));
        let late = NodeId(1 + (seed % u64::from(NODES)) as u32);
        let disk = cluster.crash(late);
        cluster.pass(Duration::from_secs(2));
        let leads = |node: &NodeId| cluster.nodes[node].1.tablets().raft().unwrap().transactions(TABLET).is_ok();
        let leader = cluster.nodes.keys().copied().find(leads).expect("two of three have a leader");
        cluster.crash(leader);
        let before = cluster.network.0.snapshots.get();
        cluster.boot(late, disk);
        cluster.pass(SETTLED);
        assert!(!leaders(&cluster.network).is_empty(), "seed {seed}: nobody serves");
        assert!(cluster.network.0.snapshots.get() > before, "seed {seed}: no snapshot was needed");
        cluster.end(&outside);
    }
}

#[test]
fn a_snapshot_keeps_to_its_rate_and_goes_on_where_it_broke_off() {
    const RATE: u64 = 32 << 10;
    const STEP: Duration = Duration::from_millis(10);
    let mut cluster = Cluster::new(1, 256 << 10, LOG_BYTES_MAX);
    let (late, network) = (NodeId(3), cluster.network.clone());
    let disk = cluster.crash(late);
    cluster.pass(Duration::from_secs(1));
    let transactions = leaders(&network)[0].1.transactions(TABLET).unwrap();
    cluster.run(async move {
        let mut random = Random::new(1, 0);
        for row in 0..64 {
            let value = (0..4096).map(|_| random.below(256) as u8).collect();
            let write = Write { key: user_key(&row.to_string()), kind: WriteKind::Put(value) };
            assert!(transactions.commit_one(Timestamp::MAX, vec![write], &[]).await.is_ok());
        }
        transactions.lsm().flush().await.unwrap();
    });
    // Tables that are merged meanwhile would be others.
    cluster.pass(Duration::from_secs(30));
    network.0.rate.set(Some(RATE));
    cluster.boot(late, disk);
    let tables = || -> Vec<Part> {
        let is_table = |part: &&Part| ![part::MANIFEST, part::END].contains(&part.file) && part.is_last();
        network.0.pieces.borrow().iter().filter(is_table).cloned().collect()
    };
    let mut took = Duration::ZERO;
    while tables().len() < 2 {
        cluster.pass(STEP);
        took += STEP;
    }
    assert!(took.as_secs_f64() >= tables()[0].length as f64 / RATE as f64, "a table in {took:?}");
    network.0.cut.borrow_mut().extend([1, 2].map(|other| (NodeId(other), late)));
    cluster.pass(SETTLED);
    assert_eq!(network.0.snapshots.get(), 0);
    network.0.cut.borrow_mut().clear();
    // A lost message would make the leader send the snapshot once more.
    network.0.healed.set(true);
    cluster.pass(Duration::from_secs(30));
    assert_eq!(network.0.snapshots.get(), 1);
    let files: Vec<u64> = tables().iter().map(|part| part.file).collect();
    assert!(files.len() > 2 && !files[2..].iter().any(|file| files[..2].contains(file)), "{files:?}");
}

/// Takes out of a manifest what transactions that are under way need.
fn forget_transactions(request: bytes::Bytes) -> bytes::Bytes {
    match Part::decode(request.clone()) {
        Ok(part) if part.file == part::MANIFEST && part.offset == 0 && part.is_last() => {
            let mut edit = Edit::decode(&part.bytes).unwrap();
            edit.attachment = Some(Vec::new());
            let mut bytes = Vec::new();
            edit.encode(&mut bytes);
            Part { length: bytes.len() as u64, bytes: bytes.into(), ..part }.encode()
        }
        _ => request,
    }
}

#[test]
fn a_snapshot_of_tables_alone_is_found_out() {
    let found = (0..40).any(|seed| !one_seed(seed, Some(forget_transactions)).0.is_empty());
    assert!(found, "replicas forgot what transactions had promised, and nobody noticed");
}
