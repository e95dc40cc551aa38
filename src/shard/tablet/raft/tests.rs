//! Three simulated nodes with a replica each: messages get lost, repeated, late and overtaken, links break, nodes crash with
//! their unsynced writes. What was acknowledged stays, and readers see it.

mod network;

pub use network::Network;
use network::{Wire, Wires};

use super::{
    Ailing, Ailment, Kind, Link, Options, Replicas, Turn,
    due::TURNS,
    part::{self, Part},
};
use crate::{
    base::{
        ids::{IndexId, NodeId, PartitionId, ShardId, StorageId, TabletId, TransactionId},
        key,
        sqlstate::SqlState,
        time::Timestamp,
        write::{Write, WriteKind},
    },
    catalog::Catalog,
    env::{
        Env, TaskClass,
        signal::Signal,
        sim::{Disk, Faults, Node, Random, Simulation},
    },
    error::{Effect, Error},
    replication::raft::{self, Duties, Event, Index, ReplicaId, Term},
    rpc,
    shard::{self, Shard},
    storage::{log, lsm},
    txn::{self, ReadView, Sequencer, Whole},
};
use bytes::Bytes;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    path::PathBuf,
    pin::Pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

pub const NODES: u32 = 3;
pub const TABLET: TabletId = TabletId::FIRST_REPLICATED;
const STEPS_MAX: u64 = 4_000_000;
const SEEDS: u64 = 8;
/// When a client takes a node for dead that does not answer: what it runs there does not end when the node crashes.
pub const GONE_AFTER: Duration = Duration::from_millis(400);

pub struct Cluster {
    simulation: Simulation,
    pub network: Network,
    pub nodes: BTreeMap<NodeId, (Node, Shard)>,
    seed: u64,
    /// How large a log grows before replicas let go of some.
    kept_bytes_max: u64,
    /// What a leader keeps in memory for others.
    log_bytes_max: usize,
    pub told: Rc<RefCell<Told>>,
    pub stop: Rc<Cell<bool>>,
}

impl Cluster {
    pub fn new(seed: u64, kept_bytes_max: u64, log_bytes_max: usize) -> Cluster {
        let wires = Wires {
            nodes: RefCell::default(),
            cut: RefCell::default(),
            random: RefCell::new(Random::new(seed, 500)),
            dropped: Cell::new(0),
            healed: Cell::new(false),
            snapshots: Cell::new(0),
            pieces: RefCell::default(),
            rate: Cell::new(None),
            meddler: Cell::new(None),
        };
        let mut cluster = Cluster {
            simulation: Simulation::new(seed),
            network: Network(Rc::new(wires)),
            nodes: BTreeMap::new(),
            seed,
            kept_bytes_max,
            log_bytes_max,
            told: Rc::default(),
            stop: Rc::default(),
        };
        for node in 1..=NODES {
            cluster.boot(NodeId(node), Disk::new());
        }
        cluster
    }

    pub fn boot(&mut self, id: NodeId, disk: Disk) {
        let node = self.simulation.node(disk);
        let mut mailbox = rpc::connect(1);
        let sequencer = Arc::new(Sequencer::following(1, id.0 as u16));
        let small = lsm::Options {
            memtable_bytes: 24 << 10,
            table_bytes: 64 << 10,
            block_bytes: 1 << 10,
            ..lsm::Options::new("/data/lsm", 1 << 20)
        };
        let options = shard::Options {
            id: ShardId(0),
            node_name: "test".into(),
            zone: None,
            mailbox: mailbox.remove(0),
            sequencer: sequencer.clone(),
            log: log::Options { segment_bytes: 64 << 10, ..log::Options::new(PathBuf::from("/data/log")) },
            lsm: small.clone(),
            transactions: txn::Options {
                buffer_bytes_max: 3 << 10,
                in_doubt_after: Duration::from_millis(300),
                ..txn::Options::default()
            },
            temporary_folder: PathBuf::from("/data/temporary"),
            statements_bytes_max: 16 << 20,
            system_catalog: &shard::tests::SYSTEM_CATALOG,
            bind_rules: shard::tests::bind_rules,
            replication: Some(Options {
                node: id,
                raft: Arc::new(raft::Options { log_bytes_max: self.log_bytes_max, ..raft::Options::default() }),
                tick: Duration::from_millis(10),
                dir: PathBuf::from("/data/tablets"),
                lsm: small,
                keep_every: Duration::from_millis(200),
                kept_bytes_max: self.kept_bytes_max,
                transfer_bytes_per_second_max: None,
            }),
            catalog: Arc::new(Catalog::bootstrap(1)),
            encode_all: false,
        };
        let env = node.env();
        // Somebody tells all of them what time it is.
        let (clock, telling) = (env.clone(), sequencer);
        let telling = async move {
            loop {
                clock.sleep(Duration::from_millis(1)).await;
                telling.observe(Timestamp::from_millis(clock.wall_micros() as u64 / 1000));
            }
        };
        env.spawn(TaskClass::Background, telling).detach();
        let opening = async move {
            let shard = Shard::open(env, options).await?;
            let members: Vec<ReplicaId> = (1..=NODES).map(ReplicaId::first).collect();
            if let Some(replicas) = shard.tablets().raft() {
                replicas.host(TABLET, &members).await?;
            }
            Ok::<Shard, crate::error::Error>(shard)
        };
        let opened = self.simulation.block_on(&node.env(), STEPS_MAX, opening);
        let shard = opened.unwrap_or_else(|| panic!("node {id} halts: {:?}", node.halt_reason())).unwrap();
        let replicas = shard.tablets().raft().unwrap().clone();
        replicas.connect(Rc::new(Wire { network: self.network.clone(), from: id }));
        self.network.0.nodes.borrow_mut().insert(id, (node.env(), replicas));
        self.nodes.insert(id, (node, shard));
    }

    pub fn crash(&mut self, id: NodeId) -> Disk {
        let (node, shard) = self.nodes.remove(&id).unwrap();
        self.network.0.nodes.borrow_mut().remove(&id);
        let disk = node.crash();
        drop(shard);
        disk
    }

    /// Runs a client next to some node until it is done.
    pub fn run<T: 'static>(&self, work: impl Future<Output = T> + 'static) -> T {
        let (node, _) = self.nodes.values().next().unwrap();
        let seed = self.seed;
        self.simulation.block_on(&node.env(), STEPS_MAX, work).unwrap_or_else(|| panic!("seed {seed} hangs"))
    }

    /// Lets time pass.
    pub fn pass(&self, time: Duration) {
        let (node, _) = self.nodes.values().next().unwrap();
        let env = node.env();
        self.run(async move { env.sleep(time).await });
    }
}

pub fn user_key(name: &str) -> Vec<u8> {
    [&key::prefix(StorageId(100), IndexId::PRIMARY, PartitionId(0)), name.as_bytes()].concat()
}

/// What clients know.
#[derive(Default)]
pub struct Told {
    /// Acknowledged writes by name, and the value.
    pub acknowledged: BTreeMap<String, u64>,
    /// A counter that only grows: the greatest value acknowledged.
    counter: u64,
    reads: u64,
    unknown: u64,
    pub violations: Vec<String>,
}

/// Whoever leads on some node, as a client finds it.
pub fn leaders(network: &Network) -> Vec<(Env, Replicas)> {
    let nodes = network.0.nodes.borrow();
    nodes.values().filter(|(_, replicas)| replicas.transactions(TABLET).is_ok()).cloned().collect()
}

/// Writes and reads with whoever says that it leads, until it is told to stop.
async fn client(env: Env, network: Network, number: u64, told: Rc<RefCell<Told>>, stop: Rc<Cell<bool>>, seed: u64) {
    let mut random = Random::new(seed, 900 + number);
    let mut serial = 0;
    while !stop.get() {
        env.sleep(Duration::from_micros(200 + random.below(2000))).await;
        let leaders = leaders(&network);
        if leaders.is_empty() {
            continue;
        }
        let (_, replicas) = leaders[random.below(leaders.len() as u64) as usize].clone();
        if random.below(3) == 0 {
            let known = told.borrow().counter;
            let reading = async {
                replicas.confirm(TABLET).await.ok()?;
                let transactions = replicas.transactions(TABLET).ok()?;
                let view = ReadView::at(transactions.sequencer().last());
                transactions.get(&view, &user_key("counter")).await.ok()
            };
            let Some(Some(found)) = env.timeout(GONE_AFTER, reading).await else { continue };
            let found = found.map_or(0, |bytes| u64::from_be_bytes(bytes.try_into().unwrap()));
            let mut told = told.borrow_mut();
            told.reads += 1;
            if found < known {
                told.violations.push(format!("read {found} after {known} was acknowledged"));
            }
            continue;
        }
        let Ok(transactions) = replicas.transactions(TABLET) else { continue };
        serial += 1;
        let name = format!("{number}-{serial}");
        let own =
            Write { key: user_key(&name), kind: WriteKind::Insert(vec![serial as u8; random.below(400) as usize]) };
        // Only one client counts: its writes follow one another.
        let counts = number == 0;
        let next = told.borrow().counter + 1 + told.borrow().unknown;
        let count = Write { key: user_key("counter"), kind: WriteKind::Put(next.to_be_bytes().to_vec()) };
        let writes = if counts { vec![own, count] } else { vec![own] };
        let Some(committed) = env.timeout(GONE_AFTER, transactions.commit_one(Timestamp::MAX, writes, &[])).await
        else {
            told.borrow_mut().unknown += u64::from(counts);
            continue;
        };
        match committed {
            Ok(Whole::Committed(_)) => {
                let mut told = told.borrow_mut();
                told.acknowledged.insert(name, serial);
                if counts {
                    told.counter = next;
                }
            }
            Ok(Whole::Locked(_)) => {}
            Err(txn::Failure::Duplicate { .. } | txn::Failure::OfRow(..)) => {
                told.borrow_mut().violations.push(format!("{name} was there already"));
            }
            Err(txn::Failure::Error(error)) => {
                if error.effect() == Effect::Unknown && counts {
                    told.borrow_mut().unknown += 1;
                }
            }
        }
    }
}

impl Cluster {
    /// Starts clients, on a node of their own, which does not crash.
    pub fn start_clients(&self) -> Node {
        let outside = self.simulation.node(Disk::new());
        for number in 0..4 {
            let client =
                client(outside.env(), self.network.clone(), number, self.told.clone(), self.stop.clone(), self.seed);
            outside.env().spawn(TaskClass::Query, client).detach();
        }
        outside
    }

    /// Everything heals: the cluster must serve again, and have all that it acknowledged.
    pub fn end(&self, outside: &Node) {
        let missing = self.lost(outside);
        let (told, seed) = (self.told.borrow(), self.seed);
        assert!(
            missing.is_empty(),
            "seed {seed}: {} of {} are lost: {missing:?}",
            missing.len(),
            told.acknowledged.len()
        );
        assert!(told.violations.is_empty(), "seed {seed}: {:?}", told.violations);
    }
}

impl Cluster {
    /// Everything heals and clients stop: gives what was acknowledged and is not there.
    pub fn lost(&self, outside: &Node) -> Vec<String> {
        self.network.0.cut.borrow_mut().clear();
        self.network.0.healed.set(true);
        self.pass(Duration::from_secs(2));
        self.stop.set(true);
        self.pass(Duration::from_millis(300));
        let (network, expected) = (self.network.clone(), self.told.borrow().acknowledged.clone());
        self.run(missing(outside.env(), network, expected))
    }
}

/// The names that whoever leads does not have.
pub async fn missing(env: Env, network: Network, expected: BTreeMap<String, u64>) -> Vec<String> {
    loop {
        for (_, replicas) in leaders(&network) {
            if replicas.confirm(TABLET).await.is_err() {
                continue;
            }
            let Ok(transactions) = replicas.transactions(TABLET) else { continue };
            let view = ReadView::at(transactions.sequencer().last());
            let mut missing = Vec::new();
            for name in expected.keys() {
                let Ok(found) = transactions.get(&view, &user_key(name)).await else { continue };
                if found.is_none() {
                    missing.push(name.clone());
                }
            }
            return missing;
        }
        env.sleep(Duration::from_millis(20)).await;
    }
}

fn one_seed(seed: u64) -> (usize, u64, u64) {
    let mut cluster = Cluster::new(seed, 256 << 10, 8 << 20);
    let mut random = Random::new(seed, 600);
    let outside = cluster.start_clients();
    cluster.pass(Duration::from_millis(500));
    for _ in 0..8 {
        let victim = NodeId(1 + random.below(NODES.into()) as u32);
        match random.below(3) {
            0 => {
                let disk = cluster.crash(victim);
                cluster.pass(Duration::from_millis(random.below(600)));
                cluster.boot(victim, disk);
            }
            1 => {
                let other = NodeId(1 + random.below(NODES.into()) as u32);
                cluster.network.0.cut.borrow_mut().push((victim, other));
            }
            _ => {
                let others = (1..=NODES).map(NodeId).filter(|other| *other != victim);
                let pairs: Vec<_> = others.flat_map(|other| [(victim, other), (other, victim)]).collect();
                cluster.network.0.cut.borrow_mut().extend(pairs);
            }
        }
        cluster.pass(Duration::from_millis(random.below(700)));
        if random.below(2) == 0 {
            cluster.network.0.cut.borrow_mut().clear();
        }
    }
    cluster.end(&outside);
    let told = cluster.told.borrow();
    (told.acknowledged.len(), told.reads, cluster.network.0.dropped.get())
}

/// A log that could not take one write takes later ones again. What is durable then must not pass for what is not.
#[test]
fn a_replica_that_could_not_write_returns_to_service_when_there_is_room() {
    for seed in 0..6 {
        let mut cluster = Cluster::new(seed, u64::MAX, 8 << 20);
        let outside = cluster.start_clients();
        cluster.pass(Duration::from_millis(300));
        let victim = NodeId(1 + (seed % u64::from(NODES)) as u32);
        let ailing = |cluster: &Cluster| cluster.nodes[&victim].1.tablets().raft().unwrap().ailing();
        let full = Ailing { node: victim, tablet: TABLET, ailment: Ailment::DiskFull };
        cluster.nodes[&victim].0.disk().set_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
        for _ in 0..100 {
            cluster.pass(Duration::from_millis(100));
            if ailing(&cluster).contains(&full) {
                break;
            }
        }
        assert!(ailing(&cluster).contains(&full), "seed {seed}: the log was never full");
        cluster.pass(Duration::from_millis(500));
        cluster.nodes[&victim].0.disk().set_faults(Faults::default());
        if seed % 2 == 0 {
            cluster.pass(Duration::from_secs(2));
            assert_eq!(ailing(&cluster), [], "seed {seed}");
        } else {
            let disk = cluster.crash(victim);
            cluster.boot(victim, disk);
        }
        cluster.pass(Duration::from_millis(500));
        // The one that was away is needed for a majority now.
        let other = NodeId(1 + victim.0 % NODES);
        let disk = cluster.crash(other);
        cluster.pass(Duration::from_secs(1));
        cluster.boot(other, disk);
        cluster.end(&outside);
    }
}

/// The node of a leader may live on without it, and sleeping replicas do not miss it.
#[test]
fn a_sleeping_group_looks_for_its_leader_when_it_is_asked() {
    let cluster = Cluster::new(1, u64::MAX, 8 << 20);
    let all: Vec<Replicas> = cluster.nodes.values().map(|(_, shard)| shard.tablets().raft().unwrap().clone()).collect();
    // Nodes watch those with whom they share something.
    let (other, members) = (TabletId(TABLET.0 + 1), [1, 2, 3].map(ReplicaId::first));
    for replicas in all.clone() {
        cluster.run(async move { replicas.host(other, &members).await }).unwrap();
    }
    cluster.pass(Duration::from_secs(1));
    let sleeps = |replicas: &Replicas| replicas.replica(TABLET).unwrap().group.borrow().is_asleep();
    assert!(all.iter().all(sleeps), "nothing happens, and somebody is awake");
    let (led, others): (Vec<_>, Vec<_>) = all.into_iter().partition(|replicas| replicas.transactions(TABLET).is_ok());
    cluster.pass(Duration::from_secs(1));
    let leader = led[0].clone();
    cluster.run(async move { leader.remove(TABLET).await }).unwrap();
    cluster.pass(Duration::from_secs(5));
    assert!(others.iter().all(sleeps), "its node gives signs of life");
    assert!(others.iter().all(|replicas| replicas.transactions(TABLET).is_err()));
    cluster.pass(Duration::from_secs(1));
    assert!(others.iter().any(|replicas| replicas.transactions(TABLET).is_ok()));
}

#[test]
fn a_replica_that_finds_no_leader_says_so() {
    let mut cluster = Cluster::new(1, u64::MAX, 8 << 20);
    cluster.pass(Duration::from_secs(1));
    let ailing = |cluster: &Cluster| cluster.nodes[&NodeId(3)].1.tablets().raft().unwrap().ailing();
    let disks = [NodeId(1), NodeId(2)].map(|node| (node, cluster.crash(node)));
    cluster.pass(Duration::from_secs(10));
    assert_eq!(ailing(&cluster), [Ailing { node: NodeId(3), tablet: TABLET, ailment: Ailment::Leaderless }]);
    disks.into_iter().for_each(|(node, disk)| cluster.boot(node, disk));
    cluster.pass(Duration::from_secs(3));
    assert_eq!(ailing(&cluster), []);
}

/// It was elected, and heard of a later term, before anybody took its duties.
#[test]
fn who_is_replaced_as_soon_as_it_is_elected_does_not_serve() {
    let cluster = Cluster::new(1, u64::MAX, 8 << 20);
    cluster.pass(Duration::from_secs(1));
    let mut all = cluster.nodes.values().map(|(_, shard)| shard.tablets().raft().unwrap().clone());
    let follower = all.find(|replicas| replicas.transactions(TABLET).is_err()).unwrap();
    let replica = follower.replica(TABLET).unwrap();
    let (term, noop) = (Term(99), Index(replica.applied()));
    let events = vec![Event::BecameLeader { term, noop }, Event::SteppedDown { term }];
    follower.carry_out(&replica, &mut Duties { events, ..Duties::default() });
    cluster.pass(Duration::from_secs(1));
    assert!(follower.transactions(TABLET).is_err());
}

/// Each is looked after now and then, but few at a time.
#[test]
fn sleeping_replicas_have_their_turn() {
    let cluster = Cluster::new(1, u64::MAX, 8 << 20);
    let (_, replicas) = cluster.network.0.nodes.borrow().values().next().cloned().unwrap();
    let hosting = replicas.clone();
    cluster.run(async move {
        for number in 1..=20 {
            hosting.host(TabletId(TABLET.0 + number), &[ReplicaId::first(1)]).await.unwrap();
        }
    });
    cluster.pass(Duration::from_secs(5));
    let mut turn = Turn::default();
    let mut tablets = || replicas.due(&mut turn).iter().map(|replica| replica.tablet).collect::<Vec<_>>();
    let seen: Vec<Vec<TabletId>> = (0..TURNS).map(|_| tablets()).collect();
    assert!(seen.iter().all(|some| some.len() <= 21usize.div_ceil(TURNS)));
    assert!(seen.concat().into_iter().eq((0..=20).map(|number| TabletId(TABLET.0 + number))), "{seen:?}");
}

/// Whose session is gone must be missed as soon in a group that sleeps.
#[test]
fn a_sleeping_replica_is_looked_after_while_somebody_holds_something() {
    let cluster = Cluster::new(1, u64::MAX, 8 << 20);
    cluster.pass(Duration::from_secs(1));
    let (_, leader) = leaders(&cluster.network).remove(0);
    let transactions = leader.transactions(TABLET).unwrap();
    let times_due = || {
        assert!(leader.replica(TABLET).unwrap().group.borrow().is_asleep());
        let mut turn = Turn::default();
        (0..TURNS).filter(|_| !leader.due(&mut turn).is_empty()).count()
    };
    assert_eq!(times_due(), 1);
    let id = TransactionId(transactions.draw().0);
    let writing = leader.use_transactions(TABLET).unwrap();
    cluster.run(async move {
        let writer = writing.begin(id, 1, writing.sequencer().last(), None).unwrap();
        let write = Write { key: user_key("held"), kind: WriteKind::Put(vec![1]) };
        writing.write(&writer, vec![write], &[]).await.unwrap();
    });
    cluster.pass(Duration::from_secs(1));
    assert_eq!(times_due(), TURNS);
    transactions.abort(id);
    cluster.pass(Duration::from_secs(1));
    assert_eq!(times_due(), 1);
}

#[test]
fn what_a_majority_acknowledged_is_kept_and_read() {
    let only = std::env::var("REPLICA_SEED").ok().and_then(|seed| seed.parse().ok());
    let seeds = only.map_or(0..SEEDS, |seed: u64| seed..seed + 1);
    let (mut acknowledged, mut reads, mut dropped) = (0, 0, 0);
    for seed in seeds {
        let one = one_seed(seed);
        (acknowledged, reads, dropped) = (acknowledged + one.0, reads + one.1, dropped + one.2);
    }
    assert!(acknowledged > 50 && reads > 20 && dropped > 20, "{acknowledged} {reads} {dropped}");
}

#[test]
fn truncating_the_log_flushes_only_the_trees_that_need_its_old_part() {
    let cluster = Cluster::new(1, u64::MAX, 1 << 20);
    cluster.pass(Duration::from_secs(2));
    let (_, replicas) = leaders(&cluster.network).pop().unwrap();
    cluster.run(async move {
        let (transactions, log) = (replicas.transactions(TABLET).unwrap(), replicas.0.log.clone());
        replicas.let_go(log.end()).await.unwrap();
        let (before, flushes) = (log.end(), transactions.lsm().statistics().flushes);
        let write = Write { key: user_key("recent"), kind: WriteKind::Put(vec![1]) };
        transactions.commit_one(Timestamp::MAX, vec![write], &[]).await.unwrap();
        replicas.let_go(before).await.unwrap();
        assert_eq!(transactions.lsm().statistics().flushes, flushes);
        assert!(super::read_needed(replicas.env(), &replicas.0.options.dir).await.unwrap() <= Some(before));
        replicas.let_go(log.end()).await.unwrap();
        assert_eq!(transactions.lsm().statistics().flushes, flushes + 1);
        assert!(super::read_needed(replicas.env(), &replicas.0.options.dir).await.unwrap() > Some(before));
    });
}
