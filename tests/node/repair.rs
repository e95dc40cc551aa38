//! Damaged files and full disks under real processes.

use crate::{
    backup::{done, files, flip, refused},
    cluster::{PATIENCE, Plan, start_all},
    full_disk::{Disk, NO_DISK, set_reserve},
    harness::{Folder, Node},
};
use postgres::{Client, error::SqlState};
use serde_json::Value;
use std::{
    fs,
    io::Write,
    os::unix::fs::FileExt,
    path::{Path, PathBuf},
    time::{Duration, Instant},
};

const ROWS: i32 = 60_000;

fn await_that(what: &str, mut holds: impl FnMut() -> bool) {
    let began = Instant::now();
    while !holds() {
        assert!(began.elapsed() < PATIENCE, "never: {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn get(node: &Node, path: &str) -> Value {
    serde_json::from_str(&node.http("GET", path).1).expect("JSON")
}

fn may_stop(node: &Node) -> bool {
    get(node, "/cluster/safe_to_stop")["safe_to_stop"] == true
}

/// The sum of a metric over all cores.
pub fn metric(node: &Node, name: &str) -> u64 {
    let (text, prefix) = (node.http("GET", "/metrics").1, format!("distdb_{name}{{"));
    let values = text.lines().filter(|line| line.starts_with(&prefix)).filter_map(|line| line.rsplit(' ').next());
    values.map(|value| value.parse::<u64>().expect("a number")).reduce(|sum, value| sum + value).expect(name)
}

fn set_scrub_rate(node: &Node, rate: &str) -> String {
    done(&["setting", "set", "scrub-rate", rate, "--http-port", &node.http_port.to_string()])
}

fn load(client: &mut Client) {
    client.batch_execute("CREATE TABLE big (k int PRIMARY KEY, v text)").unwrap();
    client.batch_execute(&format!("INSERT INTO big SELECT g, md5(g::text) FROM generate_series(1, {ROWS}) g")).unwrap();
    client.batch_execute("VACUUM").unwrap();
}

/// Reads all rows, which are sent while they are read, and then aggregates them.
fn check(client: &mut Client) {
    let mut keys: Vec<i32> = client.query("SELECT k, v FROM big", &[]).unwrap().iter().map(|row| row.get(0)).collect();
    keys.sort_unstable();
    assert!(keys.into_iter().eq(1..=ROWS));
    let sum: i64 = client.query_one("SELECT sum(length(v)) FROM big", &[]).unwrap().get(0);
    assert_eq!(sum, 32 * i64::from(ROWS));
}

/// Flips a bit in the data of each large SSTable, and returns the files with their contents.
fn damage_tables(data: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let size = |path: &PathBuf| fs::metadata(path).map_or(0, |it| it.len() as usize);
    let tables: Vec<PathBuf> = files(data, ".table").into_iter().filter(|path| size(path) > 64 << 10).collect();
    assert!(!tables.is_empty());
    for path in &tables {
        // In place: a running node would go on reading a file that was replaced.
        let (file, offset, mut byte) =
            (fs::File::options().read(true).write(true).open(path).unwrap(), size(path) as u64 * 2 / 3, [0]);
        file.read_exact_at(&mut byte, offset).unwrap();
        file.write_all_at(&[byte[0] ^ 0x10], offset).and_then(|()| file.sync_all()).unwrap();
    }
    tables.into_iter().filter_map(|path| Some((path.clone(), fs::read(path).ok()?))).collect()
}

#[test]
fn damaged_replicas_are_rebuilt_while_clients_get_their_answers() {
    let plan = Plan::new();
    let mut nodes = start_all(&plan);
    let (mut client, data) = (nodes[0].connect(), plan.folder.path().join("data2"));
    assert!(set_scrub_rate(&nodes[0], "0").contains("scrub-rate         off"));
    load(&mut client);

    // Reads find the damage of leaders, and the scrub that of followers.
    let damaged = damage_tables(&data);
    check(&mut client);
    await_that("a read has led to a repair", || metric(&nodes[2], "replica_repairs_total") > 0);
    set_scrub_rate(&nodes[0], "16MiB");
    await_that("the damaged files are gone", || {
        check(&mut client);
        damaged.iter().all(|(path, bytes)| fs::read(path).ok().as_ref() != Some(bytes))
    });
    assert!(metric(&nodes[2], "scrub_damaged_files_total") > 0);
    await_that("all is well", || get(&nodes[2], "/health")["status"] == "ok" && may_stop(&nodes[0]));
    assert_eq!(metric(&nodes[2], "damaged_files"), 0);

    // No tree of the node can be opened, not even the system tablet's.
    assert_eq!(nodes.pop().unwrap().terminate().0, Some(0));
    let port = nodes[0].http_port.to_string();
    assert!(refused(&["status", "--safe-to-stop", "--http-port", &port]).contains("node2 does not answer"));
    assert!(done(&["status", "--http-port", &port]).contains("no: node2 does not answer"));
    let is_replica = |path: &PathBuf| path.components().any(|part| part.as_os_str() == "tablets");
    let manifests: Vec<PathBuf> = files(&data, ".manifest").into_iter().filter(is_replica).collect();
    manifests.iter().for_each(|path| flip(path, 41));
    nodes.push(plan.start(2).join().unwrap());
    await_that("all trees are rebuilt", || {
        check(&mut client);
        may_stop(&nodes[0])
    });
    assert!(get(&nodes[2], "/health")["repaired_replicas"].as_u64() >= Some(manifests.len() as u64 - 1));
    done(&["status", "--safe-to-stop", "--http-port", &port]);
    nodes.remove(0).kill();
    let mut client = nodes[1].connect();
    await_that("the others have taken over", || client.batch_execute("SELECT count(*) FROM big").is_ok());
    check(&mut client);
}

#[test]
fn a_single_node_reports_what_its_scrub_finds() {
    let folder = Folder::hashed();
    let node = folder.start();
    let mut client = node.connect();
    load(&mut client);
    // The automatic ANALYZE could find the damage before the scrub. The restart then empties the block cache.
    let analyzed = "SELECT FROM pg_stats WHERE tablename = 'big'";
    await_that("the table is analyzed", || !client.query(analyzed, &[]).unwrap().is_empty());
    drop(client);
    assert_eq!(node.terminate().0, Some(0));
    let node = folder.start();
    done(&["setting", "set", "scrub-interval", "1", "--http-port", &node.http_port.to_string()]);
    let damaged = damage_tables(&folder.path().join("data"));
    await_that("the scrub has found all", || metric(&node, "damaged_files") == damaged.len() as u64);
    let health = get(&node, "/health");
    assert!(health["status"] == "degraded" && health["scrub"]["damaged_files_found"] == damaged.len(), "{health}");
    assert!(health["troubles"].to_string().contains(damaged[0].0.to_str().unwrap()), "{health}");
    let error = node.connect().query("SELECT sum(length(v)) FROM big", &[]).unwrap_err();
    assert_eq!(error.code(), Some(&SqlState::DATA_CORRUPTED));
    assert!(!may_stop(&node));
}

#[test]
fn a_cluster_with_full_disks_serves_reads_and_recovers_without_a_restart() {
    let plan = Plan::new();
    let Some(disk) = Disk::mount(plan.folder.path()) else { return eprintln!("{NO_DISK}") };
    for name in ["data1", "data2"] {
        fs::create_dir(disk.at.join(name)).unwrap();
        std::os::unix::fs::symlink(disk.at.join(name), plan.folder.path().join(name)).unwrap();
    }
    let mut nodes = start_all(&plan);
    let mut client = nodes[0].connect();
    await_that("all replicas are there", || may_stop(&nodes[0]));
    set_reserve(&nodes[0], "0");
    let mut ballast = fs::File::create(disk.at.join("ballast")).unwrap();
    while ballast.write_all(&[1; 64 << 10]).is_ok() {}
    let insert =
        |client: &mut Client, id: i64| client.execute("INSERT INTO kept VALUES ($1, 0, repeat('x', 20000))", &[&id]);
    let (rows, refusal) = (0..).find_map(|id| Some((id, insert(&mut client, id).err()?))).unwrap();
    let refusal = refusal.as_db_error().unwrap();
    assert!(refusal.code() == &SqlState::DISK_FULL && refusal.message().contains("disk of node"), "{refusal:?}");

    // The oracle's reservation of epochs runs out meanwhile.
    std::thread::sleep(Duration::from_secs(4));
    for node in &nodes {
        assert_eq!(node.connect().query_one("SELECT count(*) FROM kept", &[]).unwrap().get::<_, i64>(0), rows);
        assert_eq!(get(node, "/ready")["ready"], true);
    }
    assert!(get(&nodes[0], "/cluster/safe_to_stop")["reasons"].to_string().contains("is full"));
    assert!(metric(&nodes[1], "disk_full") + metric(&nodes[2], "disk_full") > 0);

    ballast.set_len(0).unwrap();
    await_that("the replicas are back", || may_stop(&nodes[0]));
    let (_, log) = nodes.remove(0).terminate();
    assert!(!log.contains("ERROR"), "{log}");
    let mut client = nodes[0].connect();
    await_that("writes go on", || insert(&mut client, rows).is_ok());
    let (_, log) = nodes.remove(0).terminate();
    assert!(log.matches("ERROR").count() < 40, "{log}");
}
