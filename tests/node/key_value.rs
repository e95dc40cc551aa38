//! The key-value calls over `kv.records`, on one node and on three, all in this process.

use crate::{
    cluster::{CORES, NODES, PATIENCE, Plan},
    harness::{Folder, free_port},
};
use distdb::{
    Config, Node, Result,
    base::ids::{PartitionId, Seat, ShardId},
    config::NodeAddress,
    coordinator::Coordinator,
    shard::Shard,
};
use std::{
    io::{Read, Write},
    net::TcpStream,
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    thread,
    time::{Duration, Instant},
};

const MEMORY_BYTES: u64 = 128 << 20;
const KEY_BYTES_MAX: usize = (16 << 10) - 8;
const COLUMNS: &str =
    "partition_key bytea, clustering_key bytea, value bytea, PRIMARY KEY (partition_key, clustering_key)";

type Records = Vec<(Vec<u8>, Vec<u8>)>;

/// Running nodes, which stop before their folder goes.
pub struct Nodes {
    pub all: Vec<Node>,
    _folder: Folder,
}

fn config(folder: &Folder, number: usize) -> Config {
    let embedded = Config::embedded(folder.path().join(format!("data{number}")));
    Config { cores: CORES.into(), memory_bytes: MEMORY_BYTES, http_port: free_port(), ..embedded }
}

impl Nodes {
    pub fn single() -> Nodes {
        let folder = Folder::new();
        Nodes { all: vec![Node::start(config(&folder, 0)).unwrap()], _folder: folder }
    }

    pub fn cluster() -> Nodes {
        let plan = Plan::new();
        let join: Vec<_> = plan.ports.iter().map(|&port| NodeAddress { host: "127.0.0.1".into(), port }).collect();
        let start = |number: usize| {
            let (node_id, port, certs_dir) = (format!("node{number}"), plan.ports[number], Some(plan.certs()));
            let config = Config { node_id, port, certs_dir, join: join.clone(), ..config(&plan.folder, number) };
            thread::spawn(move || Node::start(config).unwrap())
        };
        let starting: Vec<_> = (0..NODES).map(start).collect();
        Nodes { all: starting.into_iter().map(|node| node.join().unwrap()).collect(), _folder: plan.folder }
    }

    /// Waits until every tablet is led where it is to stay, as a change of leaders fails the transactions that began before it.
    pub fn await_leaders(&self) {
        let is_settled = |it: Coordinator| async move {
            let (shard, topology) = (it.shard(), it.shard().control().topology());
            let own = Seat { node: shard.router().node(), core: shard.id() };
            let mut wanted =
                topology.tablets.iter().filter(|(_, it)| it.wanted.first().is_some_and(|it| it.seat == own));
            wanted.all(|(id, tablet)| !tablet.is_moving() && shard.tablets().get(*id).is_some())
        };
        let began = Instant::now();
        while !self.all.iter().all(|node| (0..CORES).all(|core| node.run_on(ShardId(core), is_settled).unwrap())) {
            assert!(began.elapsed() < PATIENCE, "the leaders do not come to rest");
            thread::sleep(Duration::from_millis(20));
        }
    }

    /// Each call of a test takes another node.
    pub fn any(&self) -> &Node {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        &self.all[NEXT.fetch_add(1, Ordering::Relaxed) as usize % self.all.len()]
    }

    pub fn sql(&self, script: &str) {
        self.any().client().unwrap().execute_script(script).unwrap_or_else(|error| panic!("{script}: {error:?}"));
    }

    pub fn count(&self, from: &str) -> i64 {
        self.any().client().unwrap().query(&format!("SELECT count(*) AS n FROM {from}"), &[]).unwrap()[0]
            .get("n")
            .unwrap()
    }

    /// Runs a call on the core that leads a key, which `owner_of` must name on one of the nodes.
    fn on_owner<T: Send + 'static>(
        &self,
        key: &[u8],
        call: impl AsyncFn(&Shard, &[u8]) -> Result<T> + Clone + Send + 'static,
    ) -> Result<T> {
        let began = Instant::now();
        loop {
            for node in &self.all {
                let (call, own_key) = (call.clone(), key.to_vec());
                match node.run_on(node.owner_of(key), move |it| async move { call(it.shard(), &own_key).await })? {
                    Err(error) if error.message().ends_with("is owned by another core") => {}
                    outcome => return outcome,
                }
            }
            assert!(began.elapsed() < PATIENCE, "no core leads the key");
            thread::sleep(Duration::from_millis(5));
        }
    }

    fn act(&self, action: &str) {
        let mut stream = TcpStream::connect(("127.0.0.1", self.all[0].config().http_port)).unwrap();
        let path = format!("/cluster/actions/{action}&table=kv.records&wait=true");
        write!(stream, "POST {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(answer.starts_with("HTTP/1.1 200"), "{action}: {answer}");
    }
}

pub fn state<T>(outcome: Result<T>) -> String {
    outcome.err().map_or("ok".into(), |error| error.state().as_str().into())
}

fn numbered(count: u64) -> Records {
    (0..count).map(|number| (number.to_be_bytes().to_vec(), format!("value {number}").into_bytes())).collect()
}

fn put_all(node: &Node, records: &Records) {
    node.batch(records.iter().map(|(key, value)| (key, Some(value)))).unwrap();
}

async fn scan_bucket(shard: &Shard, key: &[u8]) -> Result<Records> {
    let mut found = Vec::new();
    let visit = |key: &[u8], value: &[u8]| {
        found.push((key.to_vec(), value.to_vec()));
        true
    };
    shard.local_scan(shard.key_value_partition(key), b"", visit).await.map(|()| found)
}

async fn delete_bucket(shard: &Shard, key: &[u8]) -> Result<()> {
    shard.local_delete_range(shard.key_value_partition(key), b"", None).await
}

fn bucket_of(node: &Node, key: &[u8]) -> PartitionId {
    let key = key.to_vec();
    node.run_on(ShardId(0), move |it| async move { it.shard().key_value_partition(&key) }).unwrap()
}

fn the_calls_and_sql_share_the_table(nodes: &Nodes) {
    let odd = [vec![], vec![0], vec![0, 0xFF], vec![0xFF], vec![0; KEY_BYTES_MAX], vec![0xFF; KEY_BYTES_MAX]];
    let mut records: Records = numbered(300).into_iter().chain(odd.map(|key| (key.clone(), key))).collect();
    records.sort();
    put_all(nodes.any(), &records);
    assert!(nodes.any().scan("", usize::MAX).unwrap() == records);
    assert!(nodes.any().scan(&records[100].0, 7).unwrap() == records[100..107]);
    for (key, value) in records.iter().filter(|(key, _)| key.len() != 8 || key[7] < 10) {
        assert!(nodes.any().get(key).unwrap().as_ref() == Some(value));
        assert!(nodes.on_owner(key, async |shard, key| shard.local_get(key).await).unwrap().as_ref() == Some(value));
    }
    let too_long = vec![1; KEY_BYTES_MAX + 1];
    assert_eq!(state(nodes.any().batch([(&b"k"[..], Some("lost")), (&too_long, None)])), "54000");
    assert_eq!(nodes.any().get("k").unwrap(), None);

    assert_eq!(nodes.count("kv.records WHERE clustering_key = ''"), 306);
    nodes.sql(
        "INSERT INTO kv.records VALUES ('s', '', 'of sql'), ('s', 'c', 'hidden'), ('t', 'c', 'x'), ('u', '', NULL)",
    );
    nodes.sql("UPDATE kv.records SET value = 'longest' WHERE length(partition_key) > 1000");
    assert_eq!(nodes.any().get(vec![0; KEY_BYTES_MAX]).unwrap(), Some(b"longest".to_vec()));
    assert_eq!(nodes.any().scan("s", 2).unwrap(), [(b"s".to_vec(), b"of sql".to_vec()), (vec![0xFF], vec![0xFF])]);
    assert_eq!((nodes.any().get("t").unwrap(), nodes.any().get("u").unwrap()), (None, None));
    nodes.any().delete("s").unwrap();
    assert!(nodes.on_owner(b"s", scan_bucket).unwrap().iter().all(|(key, _)| key != b"s"));
    assert_eq!(nodes.count("kv.records WHERE partition_key = 's'"), 1);

    nodes.on_owner(b"l", async |shard, key| shard.local_batch_unsynced([(key, Some(&b"local"[..]))]).await).unwrap();
    assert_eq!(nodes.count("kv.records WHERE value = 'local'"), 1);
    let (before, in_bucket) = (nodes.any().scan("", 1000).unwrap(), nodes.on_owner(b"l", scan_bucket).unwrap());
    nodes.on_owner(b"l", delete_bucket).unwrap();
    let rest: Records = before.into_iter().filter(|record| !in_bucket.contains(record)).collect();
    assert!(nodes.any().scan("", 1000).unwrap() == rest && nodes.any().get("l").unwrap().is_none());

    // A batch of one core, which in a cluster leads several tablets.
    let keys: Vec<Vec<u8>> = numbered(300).into_iter().map(|(key, _)| key).collect();
    let own = nodes.on_owner(b"l", async move |shard, key| {
        shard.local_get(key).await?;
        let own: Vec<&[u8]> = keys.iter().map(Vec::as_slice).filter(|key| shard.owns(key)).collect();
        shard.local_batch(own.iter().map(|key| (*key, Some(&b"own"[..])))).await?;
        let all = shard.local_batch(keys.iter().map(|key| (key.as_slice(), None))).await;
        Ok((own.len() as i64, state(all)))
    });
    assert_eq!(own.unwrap(), (nodes.count("kv.records WHERE value = 'own'"), "55000".into()));
}

fn the_calls_follow_schema_changes(nodes: &Nodes) {
    let local_put = async |shard: &Shard, key: &[u8]| shard.local_put(key, b"local").await;
    nodes.sql("TRUNCATE kv.records");
    assert_eq!(nodes.any().scan("", 10).unwrap(), []);
    nodes.any().batch([("a", Some("1")), ("b", Some("2"))]).unwrap();
    nodes.sql("CREATE UNIQUE INDEX by_value ON kv.records (value)");
    nodes.any().batch([("a", Some("3")), ("b", None), ("c", Some("0")), ("c", Some("2"))]).unwrap();
    assert_eq!(state(nodes.any().batch([("d", Some("4")), ("e", Some("3"))])), "23505");
    assert_eq!(
        ["1", "2", "3", "4"].map(|value| nodes.count(&format!("kv.records WHERE value = '{value}'"))),
        [0, 1, 1, 0]
    );
    assert_eq!([state(nodes.on_owner(b"a", local_put)), state(nodes.on_owner(b"a", delete_bucket))], ["55000"; 2]);
    assert_eq!(nodes.on_owner(b"a", async |shard, key| shard.local_get(key).await).unwrap(), Some(b"3".to_vec()));

    nodes.sql("DROP INDEX kv.by_value; ALTER TABLE kv.records ADD COLUMN n int DEFAULT 7");
    nodes.sql("UPDATE kv.records SET n = 8");
    nodes.any().batch([("a", Some("5")), ("f", Some("6"))]).unwrap();
    assert_eq!(nodes.count("kv.records WHERE value = '5' AND n = 8 OR value = '6' AND n = 7"), 2);
    nodes.sql("ALTER TABLE kv.records DROP COLUMN n");
    nodes.on_owner(b"a", local_put).unwrap();
    assert_eq!(nodes.count("kv.records WHERE value = 'local'"), 1);

    // A write waits for the transaction that has locked the table, and then maintains its new index.
    let mut client = nodes.any().client().unwrap();
    client.execute_script("BEGIN; CREATE INDEX late ON kv.records USING HASH (value)").unwrap();
    thread::scope(|scope| {
        let put = scope.spawn(|| nodes.any().put("g", "waited").unwrap());
        thread::sleep(Duration::from_millis(300));
        assert!(!put.is_finished());
        client.execute_script("COMMIT").unwrap();
    });
    assert_eq!(nodes.count("kv.records WHERE value = 'waited'"), 1);

    for change in ["ALTER TABLE kv.records RENAME COLUMN value TO other", "DROP TABLE kv.records"] {
        nodes.sql(change);
        let states = [state(nodes.any().get("a")), state(nodes.any().put("a", "")), state(nodes.any().scan("", 1))];
        assert_eq!(states, ["55000"; 3], "{change}");
    }
    for options in ["", "PARTITION BY RANGE (partition_key) WITH (bounds = '{m}')"] {
        nodes.sql(&format!("DROP TABLE IF EXISTS kv.records; CREATE TABLE kv.records ({COLUMNS}) {options}"));
        let records: Records = (b'a'..=b'z').map(|letter| (vec![letter], vec![letter; 2])).collect();
        put_all(nodes.any(), &records);
        assert_eq!(nodes.count("kv.records WHERE partition_key = 'q' AND clustering_key = ''"), 1);
        assert_eq!(nodes.any().get("q").unwrap(), Some(b"qq".to_vec()));
        assert_eq!(nodes.on_owner(b"q", scan_bucket).unwrap(), records, "such a table has one bucket");
    }
}

/// Writers and readers check each other while the partitions of their keys are split and merged.
fn the_calls_follow_moves(nodes: &Nodes) {
    let keys = (0u32..).map(|number| number.to_be_bytes().to_vec());
    let keys: Vec<Vec<u8>> = keys.filter(|key| bucket_of(&nodes.all[0], key).0 < 3).take(24).collect();
    let (together, alone) = keys.split_at(12);
    let (is_over, rounds) = (AtomicBool::new(false), AtomicU64::new(0));
    let numbers = || (1u64..).take_while(|_| !is_over.load(Ordering::Acquire)).map(|number| number.to_be_bytes());
    nodes.any().batch(keys.iter().map(|key| (key, Some([0; 8])))).unwrap();
    thread::scope(|scope| {
        let batches = scope.spawn(|| {
            for number in numbers() {
                nodes.any().batch(together.iter().map(|key| (key, Some(number)))).unwrap();
                assert_eq!(nodes.any().get(&together[usize::from(number[7]) % 12]).unwrap(), Some(number.to_vec()));
            }
        });
        let scans = scope.spawn(|| {
            for _ in numbers() {
                let found = nodes.any().scan("", 100).unwrap();
                assert!(found.iter().map(|(key, _)| key).eq(&keys));
                assert!(found[..12].iter().all(|(_, value)| *value == found[0].1), "half of a batch: {found:?}");
            }
        });
        let locals = scope.spawn(|| {
            for (number, before) in numbers().zip((0u64..).map(u64::to_be_bytes)) {
                for key in alone {
                    assert!(nodes.on_owner(key, scan_bucket).unwrap().contains(&(key.clone(), before.to_vec())));
                    let put = async move |shard: &Shard, key: &[u8]| {
                        shard.local_batch_unsynced([(key, Some(&number[..]))]).await
                    };
                    nodes.on_owner(key, put).unwrap();
                    let found = nodes.on_owner(key, async |shard, key| shard.local_get(key).await);
                    assert_eq!(found.unwrap(), Some(number.to_vec()));
                }
                rounds.fetch_add(1, Ordering::Release);
            }
        });
        let moves = scope.spawn(|| {
            for action in ["merge_partitions?pid1=1&pid2=2", "split_partition?pid=0", "merge_partitions?pid1=1&pid2=2"]
            {
                nodes.act(action);
            }
        });
        let moved = moves.join();
        let until = rounds.load(Ordering::Acquire) + 2;
        while rounds.load(Ordering::Acquire) < until && !locals.is_finished() {
            thread::sleep(Duration::from_millis(10));
        }
        is_over.store(true, Ordering::Release);
        assert!([moved, batches.join(), scans.join(), locals.join()].iter().all(|ended| ended.is_ok()));
    });
    // Bucket 0 is cut in two now, and bucket 2 has moved.
    let in_bucket = |bucket| keys.iter().filter(move |key| bucket_of(&nodes.all[0], key) == PartitionId(bucket));
    let (cut, moved) = (in_bucket(0).next().unwrap(), in_bucket(2).next().unwrap());
    assert!(nodes.on_owner(cut, scan_bucket).unwrap().iter().map(|(key, _)| key).eq(in_bucket(0)));
    assert_eq!(state(nodes.on_owner(cut, delete_bucket)), "40001");
    nodes.on_owner(moved, delete_bucket).unwrap();
    assert_eq!(nodes.any().scan("", 100).unwrap().len(), keys.len() - in_bucket(2).count());
}

#[test]
fn the_calls_on_one_node() {
    let nodes = Nodes::single();
    the_calls_and_sql_share_the_table(&nodes);
    the_calls_follow_schema_changes(&nodes);
}

#[test]
fn the_calls_in_a_cluster() {
    let nodes = Nodes::cluster();
    the_calls_and_sql_share_the_table(&nodes);
    the_calls_follow_schema_changes(&nodes);
}

#[test]
fn partitions_move_on_one_node() {
    the_calls_follow_moves(&Nodes::single());
}

#[test]
fn partitions_move_in_a_cluster() {
    the_calls_follow_moves(&Nodes::cluster());
}

#[test]
fn the_longest_value_fits_under_the_longest_key() {
    let (nodes, key) = (Nodes::single(), vec![0; KEY_BYTES_MAX]);
    let mut value = vec![7; MEMORY_BYTES as usize / 8];
    nodes.any().put(&key, &value).unwrap();
    assert!(nodes.any().scan("", 1).unwrap() == [(key.clone(), value.clone())]);
    value.push(7);
    assert_eq!(state(nodes.any().put("k", &value)), "54000");
}

#[test]
fn scripts_that_do_not_know_the_table_keep_working() {
    let nodes = Nodes::single();
    let (node, schemas) = (nodes.any(), "pg_namespace WHERE nspname = 'kv'");
    node.put("key", "value").unwrap();
    assert_eq!([nodes.count(schemas), nodes.count("pg_tables WHERE schemaname = 'kv'")], [0, 0]);
    assert_eq!(state(node.client().unwrap().execute_script(&format!("CREATE TABLE kv.records ({COLUMNS})"))), "42P07");
    for _ in 0..2 {
        nodes.sql("DROP SCHEMA IF EXISTS kv CASCADE; CREATE SCHEMA kv");
        assert_eq!(state(node.client().unwrap().execute_script("CREATE SCHEMA kv")), "42P06");
        nodes.sql("CREATE TABLE kv.records (id int PRIMARY KEY); INSERT INTO kv.records VALUES (1), (2)");
        assert_eq!([nodes.count(schemas), nodes.count("kv.records"), nodes.count("kv.records_1")], [1, 2, 1]);
    }
    let mut other = node.client_of("postgres").unwrap();
    for statement in ["DROP DATABASE distdb", "CREATE DATABASE distdb"] {
        other.execute_script(statement).unwrap();
        node.put("key", statement).unwrap();
        assert_eq!(node.scan("", 10).unwrap(), [(b"key".to_vec(), statement.as_bytes().to_vec())]);
    }
    assert_eq!([nodes.count(schemas), nodes.count("kv.records_1")], [0, 1]);
}
