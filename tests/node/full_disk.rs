//! A real file system that fills up. Needs the right to mount one; without it the test says so and does nothing.

use crate::{
    backup::done,
    cluster::{PATIENCE, Plan, start_all},
    harness::{Folder, Node},
};
use postgres::{Client, error::SqlState};
use std::{
    fs,
    io::Write,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

/// What is said where there can be none.
pub const NO_DISK: &str = "skipped: no file system could be made and mounted (it takes root and mkfs.ext4)";
/// The file system, and what of it is taken before the test fills the rest.
const DISK_BYTES: u64 = 176 << 20;
const BALLAST_BYTES: u64 = 32 << 20;
/// Rows of a statement.
const ROWS: i32 = 100;

/// A small file system of its own, in a file.
pub struct Disk {
    pub at: PathBuf,
}

impl Disk {
    /// `None` where mounting is not allowed.
    pub fn mount(under: &Path) -> Option<Disk> {
        let (image, at) = (under.join("image"), under.join("disk"));
        fs::File::create(&image).and_then(|file| file.set_len(DISK_BYTES)).expect("an image");
        fs::create_dir(&at).expect("a folder");
        let did = |command: &mut Command| command.output().is_ok_and(|output| output.status.success());
        let mounted = did(Command::new("mkfs.ext4").arg("-qF").arg(&image))
            && did(Command::new("mount").args(["-o", "loop"]).args([&image, &at]));
        mounted.then_some(Disk { at })
    }

    fn ballast(&self) -> PathBuf {
        self.at.join("ballast")
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        // What cannot be unmounted now is when the last process that uses it has ended.
        let _ = Command::new("umount").arg("-l").arg(&self.at).status();
    }
}

/// An expression for the text of a row, of two kilobytes that can't be compressed: tables would hold any number of others.
fn text(row: &str) -> String {
    let parts: Vec<String> = (0..60).map(|part| format!("md5(({row} * 60 + {part})::text)")).collect();
    parts.join(" || ")
}

/// Inserts until it fails for want of space; gives the first number that was not acknowledged.
fn fill(client: &mut Client, from: i32) -> i32 {
    let mut next = from;
    let insert = format!("INSERT INTO t SELECT n, {} FROM generate_series($1::int, $2::int) AS s(n)", text("n"));
    loop {
        match client.execute(&insert, &[&next, &(next + ROWS - 1)]) {
            Ok(count) => assert_eq!(count, ROWS as u64),
            Err(error) => {
                told_full(&error);
                return next;
            }
        }
        next += ROWS;
        assert!(next < 1_000_000, "the disk does not fill up");
    }
}

fn told_full(error: &postgres::Error) {
    let told = error.as_db_error().unwrap_or_else(|| panic!("{error:?}"));
    assert_eq!(told.code(), &SqlState::DISK_FULL, "{told:?}");
    assert!(told.hint().is_some_and(|hint| hint.contains("space")), "{told:?}");
    assert!(!told.message().contains("fd:"), "{told:?}");
}

/// Loads rows by COPY; what became of it.
fn copy(client: &mut Client, from: i32, count: i32) -> Result<u64, postgres::Error> {
    let mut writer = client.copy_in("COPY t FROM STDIN")?;
    let mut noise = 1u64;
    for number in from..from + count {
        // What can't be compressed: a table would hold the rest easily.
        let text: String = std::iter::repeat_with(|| {
            noise = noise.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            format!("{:016x}", noise ^ noise >> 29)
        })
        .take(125)
        .collect();
        // An error of the server comes with the end of the stream at the latest.
        if writeln!(writer, "{number}\t{text}").is_err() {
            break;
        }
    }
    writer.finish()
}

fn check(client: &mut Client, acknowledged: i64) {
    let row = client.query_one("SELECT count(*), count(DISTINCT a) FROM t", &[]).unwrap();
    assert_eq!((row.get::<_, i64>(0), row.get::<_, i64>(1)), (acknowledged, acknowledged));
    let wrong = format!("SELECT count(*) FROM t WHERE b <> {}", text("a::int8"));
    assert_eq!(client.query_one(&wrong, &[]).unwrap().get::<_, i64>(0), 0);
}

pub fn set_reserve(node: &Node, size: &str) {
    done(&["setting", "set", "disk-reserve", size, "--http-port", &node.http_port.to_string()]);
}

/// Fills the disk twice, and frees it with SQL alone.
fn fill_and_free(node: &Node) {
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE filler (a int PRIMARY KEY, b bytea); CREATE TABLE other (b bytea)").unwrap();
    let mut noise = vec![0; 100_000];
    std::io::Read::read_exact(&mut fs::File::open("/dev/urandom").unwrap(), &mut noise).unwrap();
    for freeing in ["TRUNCATE filler", "DROP TABLE filler"] {
        let (mut rows, mut refusals) = (0, 0);
        // The node first gives back what its log has taken.
        while refusals < 20 {
            match client.execute("INSERT INTO filler VALUES ($1, $2)", &[&rows, &noise]) {
                Ok(_) => (rows, refusals) = (rows + 1, 0),
                Err(error) => {
                    told_full(&error);
                    refusals += 1;
                    std::thread::sleep(Duration::from_millis(100));
                }
            }
            assert!(rows < 5000, "the disk does not fill up");
        }
        assert_eq!(client.query_one("SELECT count(*)::int FROM filler", &[]).unwrap().get::<_, i32>(0), rows);
        client.batch_execute(freeing).unwrap();
        let (freed, mut written) = (Instant::now(), 0);
        while written < 20 {
            match client.execute("INSERT INTO other VALUES ($1)", &[&noise]) {
                Ok(_) => written += 1,
                Err(error) => {
                    assert!(freed.elapsed() < PATIENCE, "{freeing} of {rows} rows frees nothing: {error:?}");
                    std::thread::sleep(Duration::from_millis(100));
                }
            }
        }
    }
}

#[test]
fn truncate_and_drop_free_the_disk_of_a_node() {
    let folder = Folder::new();
    let Some(disk) = Disk::mount(folder.path()) else { return eprintln!("{NO_DISK}") };
    fill_and_free(&Node::start(disk.at.join("data"), &[]).unwrap());
}

#[test]
fn a_node_at_its_reserve_is_ready_and_builds_no_index() {
    let folder = Folder::new();
    let node = Node::start(folder.path().join("data"), &[]).unwrap();
    let mut client = node.connect();
    let schema = "CREATE TABLE m (a int PRIMARY KEY, b int) WITH (replication = 'multi'); CREATE INDEX ON m (b)";
    schema.split(';').for_each(|statement| client.batch_execute(statement).unwrap());
    client.batch_execute("INSERT INTO m VALUES (1, 1)").unwrap();
    set_reserve(&node, "1000000GiB");
    let started = Instant::now();
    while client.batch_execute("CREATE INDEX ON m (b, a)").map_err(|error| told_full(&error)).is_ok() {
        assert!(started.elapsed() < PATIENCE, "the index is built in the reserve");
        client.batch_execute("DROP INDEX m_b_a_idx").unwrap();
        std::thread::sleep(Duration::from_millis(100));
    }
    assert_eq!(node.http("GET", "/ready").0, "HTTP/1.1 200 OK");
    client.batch_execute("TRUNCATE m").unwrap();
    client.batch_execute("DROP TABLE m").unwrap();
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn truncate_and_drop_free_the_disk_of_a_cluster() {
    let plan = Plan::new();
    let Some(disk) = Disk::mount(plan.folder.path()) else { return eprintln!("{NO_DISK}") };
    for name in ["data0", "data1", "data2"] {
        fs::create_dir(disk.at.join(name)).unwrap();
        std::os::unix::fs::symlink(disk.at.join(name), plan.folder.path().join(name)).unwrap();
    }
    fill_and_free(&start_all(&plan)[0]);
}

#[test]
#[ignore = "long: tests/soak.sh runs it"]
fn a_full_disk_stops_writes_until_there_is_room_and_loses_nothing() {
    let folder = Folder::new();
    let Some(disk) = Disk::mount(folder.path()) else {
        eprintln!("{NO_DISK}");
        return;
    };
    let data = disk.at.join("data");
    let start = || Node::start(data.clone(), &[]).unwrap_or_else(|log| panic!("the node did not start:\n{log}"));
    let mut node = start();
    let mut client = node.connect();
    client.batch_execute("CREATE TABLE t (a int PRIMARY KEY, b text)").unwrap();
    set_reserve(&node, "0");
    let allocated = Command::new("fallocate").args(["-l", &BALLAST_BYTES.to_string()]).arg(disk.ballast()).status();
    assert!(allocated.is_ok_and(|status| status.success()));

    let mut next = fill(&mut client, 0);
    check(&mut client, next.into());
    told_full(&copy(&mut client, 10_000_000, 30_000).unwrap_err());
    check(&mut client, next.into());
    assert!(node.is_alive());

    // The same after a kill in this state: it starts, all is there, and it is still full.
    node.kill();
    node = start();
    client = node.connect();
    check(&mut client, next.into());
    next = fill(&mut client, next);
    check(&mut client, next.into());

    // With room again writes go on, without a restart.
    fs::remove_file(disk.ballast()).unwrap();
    let freed = Instant::now();
    let insert = format!("INSERT INTO t VALUES ($1, {})", text("$1::int"));
    while let Err(error) = client.execute(&insert, &[&next]) {
        told_full(&error);
        assert!(freed.elapsed() < Duration::from_secs(30), "writes do not go on");
        std::thread::sleep(Duration::from_millis(50));
    }
    check(&mut client, i64::from(next) + 1);
    let (code, log) = node.terminate();
    assert_eq!(code, Some(0), "{log}");
    node = start();
    check(&mut node.connect(), i64::from(next) + 1);
}
