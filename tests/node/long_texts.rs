//! Texts as long as programs generate them: lists, literals and scripts run within the node's memory.

use crate::{
    harness::{Folder, Node},
    plans::rows,
    sql::state,
};

const MEMORY_BYTES: u64 = 512 << 20;

fn start(folder: &Folder) -> Node {
    let node = folder.start_with(&["--memory", "512MiB"]).unwrap();
    node.connect().batch_execute("CREATE TABLE t (a int PRIMARY KEY, b text DEFAULT 'none')").unwrap();
    node
}

fn list(count: usize, member: impl Fn(usize) -> String) -> String {
    (0..count).map(member).collect::<Vec<String>>().join(", ")
}

#[test]
fn lists_of_100_000_members_and_long_literals_run() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    let values = list(100_000, |n| if n % 2 == 0 { format!("({n}, 'row {n}')") } else { format!("({n}, DEFAULT)") });
    assert_eq!(client.execute(&format!("INSERT INTO t VALUES {values}"), &[]).unwrap(), 100_000);
    let odd = list(100_000, |n| (2 * n + 1).to_string());
    for condition in [format!("a IN ({odd})"), format!("a = ANY (ARRAY[{odd}])")] {
        let found = rows(&mut client, &format!("SELECT count(*), max(b) FROM t WHERE {condition}"));
        assert_eq!(found, ["50000|none"]);
    }
    let values = list(100_000, |n| format!("({n})"));
    assert_eq!(
        rows(&mut client, &format!("SELECT count(*), sum(n) FROM (VALUES {values}) v (n)")),
        ["100000|4999950000"]
    );
    client.batch_execute(&format!("INSERT INTO t VALUES (-1, '{}')", "x".repeat(10 << 20))).unwrap();
    assert_eq!(rows(&mut client, "SELECT length(b) FROM t WHERE a = -1"), [(10 << 20).to_string()]);
    let most = node.resident_bytes_max();
    assert!(most < MEMORY_BYTES + (64 << 20), "{most} bytes");
}

#[test]
fn mistakes_in_the_middle_of_a_long_list_are_found() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    for (wrong, code) in
        [("(1 2)", "42601"), ("(1, 'a', 3)", "42601"), ("(nosuch, 'a')", "42703"), ("('x', 'a')", "22P02")]
    {
        let values = list(10_000, |n| if n == 5_000 { wrong.to_owned() } else { format!("({n}, 'é')") });
        assert_eq!(state(&mut client, &format!("INSERT INTO t VALUES {values}")), code, "{wrong}");
    }
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t"), ["0"]);
}

#[test]
fn a_long_script_is_checked_first_and_holds_one_tree_at_a_time() {
    let folder = Folder::new();
    let node = start(&folder);
    let mut client = node.connect();
    let script = format!("INSERT INTO t VALUES (1); COMMIT; {}", "SELECT 1;".repeat(20_000));
    assert_eq!(state(&mut client, &format!("{script} SELECT 1 1")), "42601");
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t"), ["0"]);
    let before = node.resident_bytes_max();
    assert_eq!(rows(&mut client, &script).len(), 20_000);
    // All of its trees would take 300 MiB.
    let growth = node.resident_bytes_max().saturating_sub(before);
    assert!(growth < 64 << 20, "{growth} bytes");
    // A missing feature is no syntax error: the statements before it run.
    assert_eq!(state(&mut client, "INSERT INTO t VALUES (2); COMMIT; CREATE USER app SYSID 7"), "0A000");
    assert_eq!(rows(&mut client, "SELECT count(*) FROM t"), ["2"]);
}
